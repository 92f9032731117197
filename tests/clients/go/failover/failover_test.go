// Two producers under faults, with `go test` and franz-go. Only the idempotent one passes.
//
//	thalweg run --nodes 3 --topic numbers:1 --fault kill -- go test -count=1 -run Idempotent
package failover

import (
	"context"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	topic     = "numbers"
	writeTime = 20 * time.Second
	// The last record. It is written after all others are acknowledged, so no duplicate follows it.
	end = "end"
)

func TestAnIdempotentProducerWritesEachRecordOnce(t *testing.T) {
	producer := connect(t) // franz-go is idempotent by default.

	count := writeNumbers(t, producer)
	write(t, producer, end)

	values := readValues(t)
	for number, value := range values {
		if value != strconv.Itoa(number) {
			t.Fatalf("record %d is %s", number, value)
		}
	}
	if len(values) != count {
		t.Fatalf("read %d of %d records", len(values), count)
	}
}

func TestAProducerWithoutRetriesDeliversEveryRecord(t *testing.T) {
	producer := connect(t, kgo.DisableIdempotentWrite(), kgo.RecordRetries(0))

	writeNumbers(t, producer)
}

func connect(t *testing.T, options ...kgo.Opt) *kgo.Client {
	servers := strings.Split(os.Getenv("KAFKA_BOOTSTRAP_SERVERS"), ",")
	// By default, franz-go may wait 5 s before it looks for the new leader.
	options = append(options, kgo.SeedBrokers(servers...), kgo.MetadataMinAge(250*time.Millisecond))
	client, err := kgo.NewClient(options...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(client.Close)
	return client
}

// writeNumbers writes 0, 1, 2 and so on, and returns how many it wrote.
func writeNumbers(t *testing.T, producer *kgo.Client) int {
	t.Log("writing")
	count := 0
	for start := time.Now(); time.Since(start) < writeTime; count++ {
		write(t, producer, strconv.Itoa(count))
		time.Sleep(20 * time.Millisecond)
	}
	t.Logf("wrote %d records", count)
	return count
}

func write(t *testing.T, producer *kgo.Client, value string) {
	record := &kgo.Record{Topic: topic, Value: []byte(value)}
	if err := producer.ProduceSync(t.Context(), record).FirstErr(); err != nil {
		t.Fatalf("delivery failed: %v", err)
	}
}

func readValues(t *testing.T) (values []string) {
	consumer := connect(t, kgo.ConsumeTopics(topic))
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	for {
		fetches := consumer.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			t.Fatalf("after %d records: %v", len(values), err)
		}
		for _, record := range fetches.Records() {
			if string(record.Value) == end {
				return values
			}
			values = append(values, string(record.Value))
		}
	}
}
