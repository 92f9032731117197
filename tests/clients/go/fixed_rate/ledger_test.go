package main

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kgo"
)

func TestEachViolationIsCounted(t *testing.T) {
	unchanged := func(*kgo.Record) {}
	for _, it := range []struct {
		name   string
		order  []int
		change func(*kgo.Record)
		want   map[string]int
	}{
		{"interleaved producers", []int{1, 0, 2}, unchanged, nil},
		{"missing", []int{0, 1}, unchanged, map[string]int{"lost": 1}},
		{"twice", []int{0, 1, 2, 2}, unchanged, map[string]int{"duplicated": 1}},
		{"swapped", []int{2, 1, 0}, unchanged, map[string]int{"reordered": 1}},
		{"offset", []int{0, 1, 2}, func(r *kgo.Record) { r.Offset++ },
			map[string]int{"misplaced": 1}},
		{"key", []int{0, 1, 2}, func(r *kgo.Record) { r.Key[0]++ },
			map[string]int{"corrupt": 1, "lost": 1}},
		{"value", []int{0, 1, 2}, func(r *kgo.Record) { r.Value[19]++ },
			map[string]int{"corrupt": 1, "lost": 1}},
	} {
		ledger := newLedger(settings{
			partitions: 1, producers: 2, keys: 9, rate: 3, seconds: 1, recordBytes: 20,
		})
		records := []*kgo.Record{ledger.record(0), ledger.record(1), ledger.record(2)}
		for _, record := range records {
			ledger.acknowledge(record)
		}

		it.change(records[2])
		for _, number := range it.order {
			ledger.verify(records[number])
		}

		verdict := ledger.verdict(len(records))
		for _, key := range []string{"lost", "duplicated", "reordered", "corrupt", "misplaced"} {
			if verdict[key] != it.want[key] {
				t.Errorf("%s: %s is %v", it.name, key, verdict[key])
			}
		}
	}
}
