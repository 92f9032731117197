package main

import (
	"bytes"
	"crypto/rand"
	"encoding/binary"
	"sync/atomic"

	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	numberBytes = 4
	keyBytes    = 10
)

// A ledger makes the records, and compares what is read with what was sent. Only one goroutine may
// call verify.
type ledger struct {
	keys, producers int
	// The value of every record, whose first bytes are replaced by the record's number.
	content []byte
	seen    []bool
	// The last number read, by partition and producer.
	last []int
	// These sums are equal if each record was read at its acknowledged offset.
	acknowledgedChecksum atomic.Uint64
	readChecksum         uint64

	read, duplicated, reordered, corrupt int
}

func newLedger(s settings) *ledger {
	content := make([]byte, s.recordBytes)
	rand.Read(content)
	return &ledger{
		keys:      s.keys,
		producers: s.producers,
		content:   content,
		seen:      make([]bool, s.rate*(s.warmUpSeconds+s.seconds)),
		last:      make([]int, s.partitions*s.producers),
	}
}

func (l *ledger) record(number int) *kgo.Record {
	value := bytes.Clone(l.content)
	binary.BigEndian.PutUint32(value, uint32(number))
	return &kgo.Record{Key: l.keyOf(number), Value: value}
}

// keyOf returns a record's key, a zero-padded decimal number like loadgen's, or nil.
func (l *ledger) keyOf(number int) []byte {
	if l.keys == 0 {
		return nil
	}
	key := make([]byte, keyBytes)
	rest := int(hash(uint64(number))>>33) % l.keys
	for at := keyBytes - 1; at >= 0; at-- {
		key[at] = byte('0' + rest%10)
		rest /= 10
	}
	return key
}

func (l *ledger) acknowledge(record *kgo.Record) {
	l.acknowledgedChecksum.Add(checksum(record))
}

// verify counts a record that was read, and returns true if it is intact and new.
func (l *ledger) verify(record *kgo.Record) bool {
	l.read++
	if !l.isIntact(record) {
		l.corrupt++
		return false
	}
	number := numberOf(record)
	if l.seen[number] {
		l.duplicated++
		return false
	}
	l.seen[number] = true
	stream := int(record.Partition)*l.producers + number%l.producers
	if l.last[stream] > number {
		l.reordered++
	}
	l.last[stream] = number
	l.readChecksum += checksum(record)
	return true
}

func (l *ledger) isIntact(record *kgo.Record) bool {
	return len(record.Value) == len(l.content) &&
		bytes.Equal(record.Value[numberBytes:], l.content[numberBytes:]) &&
		numberOf(record) < len(l.seen) &&
		bytes.Equal(record.Key, l.keyOf(numberOf(record)))
}

func (l *ledger) verdict(acknowledged int) map[string]any {
	lost := 0
	for _, isSeen := range l.seen[:acknowledged] {
		if !isSeen {
			lost++
		}
	}
	misplaced := 0
	if lost == 0 && l.readChecksum != l.acknowledgedChecksum.Load() {
		misplaced = 1
	}
	return map[string]any{
		"acknowledged": acknowledged, "read_back": l.read, "lost": lost,
		"duplicated": l.duplicated, "reordered": l.reordered, "corrupt": l.corrupt,
		"misplaced": misplaced, "expired": 0, "unpromised": 0, "examples": []string{},
	}
}

func numberOf(record *kgo.Record) int {
	return int(binary.BigEndian.Uint32(record.Value))
}

func checksum(record *kgo.Record) uint64 {
	number := uint64(numberOf(record))
	return hash(hash(hash(number)+uint64(record.Partition)) + uint64(record.Offset))
}

// hash is two rounds of Fibonacci hashing.
func hash(value uint64) uint64 {
	once := value * 0x9E3779B97F4A7C15
	return (once ^ once>>32) * 0x9E3779B97F4A7C15
}
