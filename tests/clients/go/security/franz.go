package main

import (
	"context"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

func franzMechanism(test *testCase) sasl.Mechanism {
	switch test.Mechanism {
	case "PLAIN":
		return plain.Auth{User: test.User, Pass: test.Password}.AsMechanism()
	case "SCRAM-SHA-256":
		return scram.Auth{User: test.User, Pass: test.Password}.AsSha256Mechanism()
	case "SCRAM-SHA-512":
		return scram.Auth{User: test.User, Pass: test.Password}.AsSha512Mechanism()
	default:
		return oauth.Auth{Token: test.Token}.AsMechanism()
	}
}

func franzClient(test *testCase, options ...kgo.Opt) (*kgo.Client, error) {
	options = append(options, kgo.SeedBrokers(strings.Split(test.Bootstrap, ",")...),
		kgo.ClientID(test.ClientID), kgo.MetadataMinAge(poll))
	if config := test.tlsConfig(); config != nil {
		options = append(options, kgo.DialTLSConfig(config))
	}
	if test.Mechanism != "" {
		options = append(options, kgo.SASL(franzMechanism(test)))
	}
	if test.Persistent {
		options = append(options, kgo.AlwaysRetryEOF())
	}
	client, err := kgo.NewClient(options...)
	check(err)
	// A producer would retry a refused login for ever.
	return client, client.Ping(context.Background())
}

func franzProduce(test *testCase) (int, error) {
	client, err := franzClient(test, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	defer client.Close()
	if err != nil {
		return 0, err
	}
	return test.sendAll(func(partition int32, value string) error {
		record := &kgo.Record{Topic: test.Topic, Partition: partition, Value: []byte(value)}
		return client.ProduceSync(context.Background(), record).FirstErr()
	})
}

func franzConsume(test *testCase) (int, error) {
	client, err := franzClient(test, kgo.ConsumeTopics(test.Topic), kgo.ConsumerGroup(test.Group),
		kgo.DisableAutoCommit(), kgo.FetchMaxWait(poll))
	defer client.Close()
	if err != nil {
		return 0, err
	}
	all := newReceived()
	for isComplete := false; !isComplete; {
		fetches := client.PollFetches(context.Background())
		if err := fetches.Err(); err != nil && !test.Persistent {
			return 0, err
		}
		fetches.EachRecord(func(record *kgo.Record) { isComplete = all.add(record.Value) })
	}
	return all.count, client.CommitUncommittedOffsets(context.Background())
}
