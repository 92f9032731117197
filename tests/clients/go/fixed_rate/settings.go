package main

import (
	"context"
	"log"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// The default buffer.memory of Apache's producer.
const bufferBytes = 32 << 20

type settings struct {
	bootstrap, topic             string
	partitions, producers, keys  int
	rate, warmUpSeconds, seconds int
	recordBytes, batchBytes      int
	acks, lingerMs               int
	isIdempotent                 bool
}

func parseSettings(arguments []string) settings {
	values := map[string]string{}
	for _, argument := range arguments {
		key, value, _ := strings.Cut(argument, "=")
		values[key] = value
	}
	if values["command.config"] != "" {
		log.Fatal("TLS and SASL are not supported")
	}
	number := func(key string, least int) int {
		value, failed := strconv.Atoi(values[key])
		if failed != nil || value < least {
			log.Fatalf("the argument %s=N is needed, where N is at least %d", key, least)
		}
		return value
	}
	return settings{
		bootstrap:     values["bootstrap.servers"],
		topic:         values["topic"],
		partitions:    number("partitions", 1),
		producers:     number("producers", 1),
		keys:          number("keys", 0),
		rate:          number("rate", 1),
		warmUpSeconds: number("warm.up.seconds", 0),
		seconds:       number("seconds", 1),
		recordBytes:   number("record.bytes", numberBytes),
		batchBytes:    number("batch.size", 1),
		acks:          number("acks", -1),
		lingerMs:      number("linger.ms", 0),
		isIdempotent:  values["enable.idempotence"] == "true",
	}
}

func (s settings) client(options ...kgo.Opt) *kgo.Client {
	// Kafka names a new topic's leaders before they serve. By default the retry takes 5 s.
	retry := kgo.MetadataMinAge(100 * time.Millisecond)
	client, failed := kgo.NewClient(append(options, kgo.SeedBrokers(s.bootstrap), retry)...)
	check("creating a client", failed)
	return client
}

// producer returns a producer with the buffer, compression and requests in flight of Apache's.
func (s settings) producer(hook kgo.HookBrokerRead) *kgo.Client {
	options := []kgo.Opt{
		kgo.DefaultProduceTopic(s.topic),
		kgo.ProducerLinger(time.Duration(s.lingerMs) * time.Millisecond),
		kgo.ProducerBatchMaxBytes(int32(s.batchBytes)),
		kgo.ProducerBatchCompression(kgo.NoCompression()),
		kgo.MaxBufferedRecords(bufferBytes / s.recordBytes),
		kgo.WithHooks(hook),
	}
	if s.acks == 1 {
		options = append(options, kgo.RequiredAcks(kgo.LeaderAck()))
	}
	if !s.isIdempotent {
		options = append(options,
			kgo.DisableIdempotentWrite(), kgo.MaxProduceRequestsInflightPerBroker(5))
	}
	return s.client(options...)
}

// joinedConsumer returns a group member once it has its partitions.
func (s settings) joinedConsumer() *kgo.Client {
	assigned := make(chan struct{})
	notify := sync.OnceFunc(func() { close(assigned) })
	consumer := s.client(
		kgo.ConsumerGroup(s.topic),
		kgo.ConsumeTopics(s.topic),
		// The default of Apache's consumer. A newly assigned partition waits for the pending fetch.
		kgo.FetchMaxWait(500*time.Millisecond),
		kgo.OnPartitionsAssigned(func(_ context.Context, _ *kgo.Client, own map[string][]int32) {
			if len(own[s.topic]) > 0 {
				notify()
			}
		}),
	)
	select {
	case <-assigned:
	case <-time.After(timeout):
		log.Fatal("the consumer got no partitions")
	}
	return consumer
}
