// franz-go as producers and consumers; see tests/clients/pipeline.py.
//
//	pipeline BOOTSTRAP CLIENT...
package main

import (
	"context"
	"fmt"
	"log"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

type client map[string]string

func main() {
	for _, argument := range os.Args[2:] {
		fields := client{}
		for pair := range strings.SplitSeq(argument, ",") {
			name, value, _ := strings.Cut(pair, "=")
			fields[name] = value
		}
		if _, isProducer := fields["rate"]; isProducer {
			go fields.produce()
		} else {
			go fields.consume()
		}
	}
	select {}
}

func (c client) check(failed error) {
	if failed != nil {
		log.Fatal(c["id"], ": ", failed)
	}
}

func (c client) number(field string) int {
	number, failed := strconv.Atoi(c[field])
	c.check(failed)
	return number
}

func (c client) duration(field string) time.Duration {
	return time.Duration(c.number(field)) * time.Millisecond
}

func (c client) report(what string, record *kgo.Record, detail int64) {
	fmt.Println(what, c["id"], record.Partition, record.Offset, detail, time.Now().UnixMicro())
}

func (c client) connect(settings []kgo.Opt) *kgo.Client {
	connected, failed := kgo.NewClient(append(settings,
		kgo.SeedBrokers(strings.Split(os.Args[1], ",")...),
		kgo.ClientID(c["id"]),
		// Else a broker that dies while it is greeted ends the client: TLS might be missing.
		kgo.AlwaysRetryEOF(),
	)...)
	c.check(failed)
	return connected
}

func (c client) produce() {
	var settings []kgo.Opt
	if linger := c.duration("linger_ms"); linger != 0 {
		settings = append(settings, kgo.ProducerLinger(linger))
	}
	producer := c.connect(settings)
	for range time.Tick(time.Second / time.Duration(c.number("rate"))) {
		key := strconv.Itoa(rand.Int())
		if rand.N(100) < c.number("hot_percent") {
			key = "hot"
		}
		sent := time.Now()
		record := kgo.KeyStringRecord(key, strings.Repeat("x", 100))
		record.Topic = c["topic"]
		record.Timestamp = sent.Add(c.duration("clock_ms") - rand.N(c.duration("event_age_ms")+1))
		producer.Produce(context.Background(), record, func(record *kgo.Record, failed error) {
			c.check(failed)
			c.report("acked", record, sent.UnixMicro())
		})
		if c["after_record"] != "nothing" {
			c.check(producer.Flush(context.Background()))
		}
		if c["after_record"] == "close" {
			producer.Close()
			producer = c.connect(settings)
		}
	}
}

func (c client) consume() {
	settings := []kgo.Opt{kgo.ConsumerGroup(c["id"]), kgo.ConsumeTopics(c["topic"])}
	if c["start"] == "latest" {
		settings = append(settings, kgo.ConsumeStartOffset(kgo.NewOffset().AtEnd()))
	}
	if bytes := c.number("min_bytes"); bytes != 0 {
		settings = append(settings, kgo.FetchMinBytes(int32(bytes)))
	}
	consumer := c.connect(settings)
	for count := 0; ; {
		for record := range consumer.PollFetches(context.Background()).RecordsAll() {
			var sleep time.Duration
			if count++; count > c.number("prompt_records") {
				sleep = c.duration("sleep_ms")
			}
			c.report("got", record, sleep.Milliseconds())
			time.Sleep(sleep)
		}
	}
}
