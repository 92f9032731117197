package main

import (
	"context"
	"strings"
	"time"

	"github.com/IBM/sarama"
	"github.com/twmb/franz-go/pkg/sasl"
)

// scramClient gives Sarama, which has no SCRAM of its own, that of franz-go.
type scramClient struct {
	mechanism sasl.Mechanism
	session   sasl.Session
	isDone    bool
}

func (c *scramClient) Begin(_, _, _ string) error { return nil }

func (c *scramClient) Done() bool { return c.isDone }

func (c *scramClient) Step(challenge string) (_ string, err error) {
	var response []byte
	if c.session == nil {
		c.session, response, err = c.mechanism.Authenticate(context.Background(), "")
	} else {
		c.isDone, response, err = c.session.Challenge([]byte(challenge))
	}
	return string(response), err
}

type fixedToken string

func (token fixedToken) Token() (*sarama.AccessToken, error) {
	return &sarama.AccessToken{Token: string(token)}, nil
}

func saramaConfig(test *testCase) *sarama.Config {
	config := sarama.NewConfig()
	config.ClientID = test.ClientID
	config.Net.TLS.Config = test.tlsConfig()
	config.Net.TLS.Enable = test.CA != ""
	login := &config.Net.SASL
	login.Enable = test.Mechanism != ""
	login.Mechanism = sarama.SASLMechanism(test.Mechanism)
	login.User, login.Password = test.User, test.Password
	login.TokenProvider = fixedToken(test.Token)
	login.SCRAMClientGeneratorFunc = func() sarama.SCRAMClient {
		return &scramClient{mechanism: franzMechanism(test)}
	}
	config.Producer.RequiredAcks = sarama.WaitForAll
	config.Producer.Return.Successes = true
	config.Producer.Partitioner = sarama.NewManualPartitioner
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	config.Consumer.MaxWaitTime = poll
	config.Consumer.Retry.Backoff = poll
	if test.Persistent {
		config.Producer.Retry.Max = 600
	}
	return config
}

func saramaProduce(test *testCase) (int, error) {
	producer, err := sarama.NewSyncProducer(strings.Split(test.Bootstrap, ","), saramaConfig(test))
	if err != nil {
		return 0, err
	}
	defer producer.Close()
	return test.sendAll(func(partition int32, value string) error {
		_, _, err := producer.SendMessage(&sarama.ProducerMessage{
			Topic: test.Topic, Partition: partition, Value: sarama.StringEncoder(value)})
		return err
	})
}

type groupHandler struct {
	all  *received
	stop context.CancelFunc
}

func (groupHandler) Setup(sarama.ConsumerGroupSession) error { return nil }

func (groupHandler) Cleanup(sarama.ConsumerGroupSession) error { return nil }

func (h groupHandler) ConsumeClaim(
	session sarama.ConsumerGroupSession, claim sarama.ConsumerGroupClaim,
) error {
	for message := range claim.Messages() {
		session.MarkMessage(message, "")
		if h.all.add(message.Value) {
			h.stop()
		}
	}
	return nil
}

func saramaConsume(test *testCase) (int, error) {
	brokers := strings.Split(test.Bootstrap, ",")
	group, err := sarama.NewConsumerGroup(brokers, test.Group, saramaConfig(test))
	if err != nil {
		return 0, err
	}
	defer group.Close()
	running, stop := context.WithCancel(context.Background())
	defer stop()
	handler := groupHandler{newReceived(), stop}
	for running.Err() == nil {
		if err := group.Consume(running, []string{test.Topic}, handler); err != nil {
			if !test.Persistent {
				return 0, err
			}
			time.Sleep(poll)
		}
	}
	return handler.all.count, nil
}
