package main

import (
	"math/bits"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A latency is rounded up to this many significant bits, which changes it by less than 1 %.
const latencyBits = 8

// The measurements since the last sample.
type meter struct {
	sent, published, received histogram
	requests                  atomic.Int64
}

// OnBrokerRead counts the responses to Produce requests.
func (m *meter) OnBrokerRead(
	_ kgo.BrokerMetadata, key int16, _ int, _, _ time.Duration, failed error,
) {
	if key == kmsg.Produce.Int16() && failed == nil {
		m.requests.Add(1)
	}
}

func (m *meter) take() map[string]any {
	return map[string]any{
		"sent":      m.sent.take(),
		"published": m.published.take(),
		"received":  m.received.take(),
		"requests":  m.requests.Swap(0),
	}
}

type histogram struct {
	lock   sync.Mutex
	counts map[uint64]uint64
}

func (h *histogram) add(latency time.Duration) {
	ns := uint64(max(latency, 0))
	ns |= 1<<max(bits.Len64(ns)-latencyBits, 0) - 1
	h.lock.Lock()
	defer h.lock.Unlock()
	if h.counts == nil {
		h.counts = map[uint64]uint64{}
	}
	h.counts[ns]++
}

// take empties the histogram, and returns its content as pairs of nanoseconds and count.
func (h *histogram) take() [][2]uint64 {
	h.lock.Lock()
	defer h.lock.Unlock()
	pairs := make([][2]uint64, 0, len(h.counts))
	for ns, count := range h.counts {
		pairs = append(pairs, [2]uint64{ns, count})
	}
	clear(h.counts)
	return pairs
}
