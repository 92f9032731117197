// franz-go's producers and a group of one consumer at a fixed rate, as the client of a comparison:
//
//	loadgen versus --preset pipeline --client-program fixed_rate --data-dir DIR
//
// loadgen/src/run/java/protocol.rs describes the arguments, the phases and the output.
package main

import (
	"context"
	"encoding/json"
	"io"
	"log"
	"os"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	// How long after the end of a schedule its overdue records are still sent.
	grace   = 100 * time.Millisecond
	timeout = time.Minute
	// The live heap has a few MiB, so by default the collector would run many times a second.
	gcPercent = 800
)

// The records from first up to end, the first of which is due at start.
type schedule struct {
	first, end int
	start      time.Time
	rate       int
}

func (s *schedule) due(number int) time.Time {
	return s.start.Add(time.Duration(number-s.first) * time.Second / time.Duration(s.rate))
}

type run struct {
	settings settings
	// Record n belongs to producer n modulo their count.
	producers []*kgo.Client
	admin     *kadm.Client
	ledger    *ledger
	meter     meter
	schedule  atomic.Pointer[schedule]
	// The number of records sent.
	records int
	// The sum of the consumer's positions.
	consumedOffsets atomic.Int64
}

func main() {
	log.SetFlags(0)
	log.SetPrefix("fixed_rate: ")
	debug.SetGCPercent(gcPercent)
	settings := parseSettings(os.Args[1:])
	r := &run{settings: settings, ledger: newLedger(settings)}
	r.schedule.Store(&schedule{rate: settings.rate})
	r.admin = kadm.NewClient(settings.client())
	for range settings.producers {
		r.producers = append(r.producers, settings.producer(&r.meter))
	}
	consumer := settings.joinedConsumer()
	var consuming sync.WaitGroup
	consuming.Go(func() { r.consume(consumer) })

	r.runPhase(settings.warmUpSeconds, io.Discard)
	r.runPhase(settings.seconds, os.Stdout)

	consumer.Close()
	consuming.Wait()
	_, failed := r.admin.DeleteGroup(context.Background(), settings.topic)
	check("deleting the group", failed)
	emit(os.Stdout, "verdict", r.ledger.verdict(r.records))
}

func check(action string, failed error) {
	if failed != nil {
		log.Fatalf("%s: %v", action, failed)
	}
}

func emit(out io.Writer, event string, value any) {
	check("printing", json.NewEncoder(out).Encode(map[string]any{event: value}))
}

// runPhase runs a new schedule and drains it.
func (r *run) runPhase(seconds int, out io.Writer) {
	// An idempotent producer retries forever, and ignores its context while a request is in doubt.
	watchdog := time.AfterFunc(time.Duration(seconds)*time.Second+2*timeout, func() {
		log.Fatal("records are still not acknowledged")
	})
	defer watchdog.Stop()
	emit(out, "begin", nil)
	rate := r.settings.rate
	phase := &schedule{
		first: r.records, end: r.records + rate*seconds, start: time.Now(), rate: rate,
	}
	r.schedule.Store(phase)
	var producing sync.WaitGroup
	producing.Go(func() { r.produce(phase) })
	for second := 1; second <= seconds; second++ {
		time.Sleep(time.Until(phase.start.Add(time.Duration(second) * time.Second)))
		emit(out, "second", r.meter.take())
	}
	emit(out, "end", nil)
	producing.Wait()
	r.drain()
	emit(out, "rest", r.meter.take())
}

func (r *run) produce(phase *schedule) {
	acknowledged := func(record *kgo.Record, failed error) {
		check("producing", failed)
		r.meter.published.add(time.Since(phase.due(numberOf(record))))
		r.ledger.acknowledge(record)
	}
	deadline := phase.due(phase.end).Add(grace)
	for ; r.records < phase.end && time.Until(deadline) > 0; r.records++ {
		due := phase.due(r.records)
		// An idle Go runtime sleeps for at least 1 ms. That delay counts as latency.
		time.Sleep(time.Until(due))
		producer := r.producers[r.records%len(r.producers)]
		producer.Produce(context.Background(), r.ledger.record(r.records), acknowledged)
		r.meter.sent.add(time.Since(due))
	}
}

// drain waits until all records are acknowledged and the consumer is at the end of the topic.
func (r *run) drain() {
	for _, producer := range r.producers {
		check("flushing", producer.Flush(context.Background()))
	}
	ends, failed := r.admin.ListEndOffsets(context.Background(), r.settings.topic)
	check("listing offsets", failed)
	check("listing offsets", ends.Error())
	var endOffsets int64
	ends.Each(func(end kadm.ListedOffset) { endOffsets += end.Offset })
	// With acks=1 the high watermarks may not cover all acknowledged records yet.
	wanted := max(endOffsets, int64(r.records))
	deadline := time.Now().Add(timeout)
	for r.consumedOffsets.Load() < wanted && time.Until(deadline) > 0 {
		time.Sleep(5 * time.Millisecond)
	}
	if r.consumedOffsets.Load() < endOffsets {
		log.Fatal("the consumer did not reach the end of the topic")
	}
}

func (r *run) consume(consumer *kgo.Client) {
	positions := make([]int64, r.settings.partitions)
	for {
		fetches := consumer.PollFetches(context.Background())
		now := time.Now()
		if fetches.IsClientClosed() {
			return
		}
		// The client recovers from these errors, or else the drain fails.
		fetches.EachError(func(_ string, _ int32, failed error) { log.Print("fetching: ", failed) })
		phase := r.schedule.Load()
		var advance int64
		fetches.EachRecord(func(record *kgo.Record) {
			if r.ledger.verify(record) {
				r.meter.received.add(now.Sub(phase.due(numberOf(record))))
			}
			advance += record.Offset + 1 - positions[record.Partition]
			positions[record.Partition] = record.Offset + 1
		})
		r.consumedOffsets.Add(advance)
	}
}
