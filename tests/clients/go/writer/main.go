// franz-go as a writer of numbers; see tests/clients/writer.py.
//
//	writer BOOTSTRAP TOPIC PARTITIONS
package main

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const pace = 10 * time.Millisecond

func main() {
	topic := os.Args[2]
	partitions, failed := strconv.Atoi(os.Args[3])
	check(failed)
	settings := []kgo.Opt{
		kgo.SeedBrokers(strings.Split(os.Args[1], ",")...),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
		// Else a broker that dies while it is greeted ends the client: TLS might be missing.
		kgo.AlwaysRetryEOF(),
	}
	if _, isDefault := os.LookupEnv("DEFAULT_SETTINGS"); !isDefault {
		// By default a leader that says nothing is waited for 20 s, a machine that is gone for 10 s,
		// who leads is asked every 5 s at most, and what failed is tried again after 250 ms.
		settings = append(settings,
			kgo.ProduceRequestTimeout(750*time.Millisecond),
			kgo.RequestTimeoutOverhead(250*time.Millisecond),
			kgo.DialTimeout(250*time.Millisecond),
			kgo.MetadataMinAge(100*time.Millisecond),
			kgo.RetryBackoffFn(func(int) time.Duration { return 100 * time.Millisecond }),
		)
	}
	sender, failed := kgo.NewClient(settings...)
	check(failed)

	ended := make(chan struct{})
	go func() {
		io.Copy(io.Discard, os.Stdin)
		close(ended)
	}()
	var lock sync.Mutex
	output := bufio.NewWriter(os.Stdout)
	told := func(record *kgo.Record, failed error) {
		check(failed)
		lock.Lock()
		defer lock.Unlock()
		fmt.Fprintln(output, record.Partition, string(record.Value), time.Now().UnixMicro())
	}
	flush := func() {
		lock.Lock()
		defer lock.Unlock()
		check(output.Flush())
	}
	due := time.NewTicker(pace)
	for number := 0; ; number++ {
		for partition := 0; partition < partitions; partition++ {
			sender.Produce(context.Background(), &kgo.Record{
				Topic:     topic,
				Partition: int32(partition),
				Value:     []byte(strconv.Itoa(number)),
			}, told)
		}
		flush()
		select {
		case <-ended:
			check(sender.Flush(context.Background()))
			flush()
			return
		case <-due.C:
		}
	}
}

func check(failed error) {
	if failed != nil {
		fmt.Fprintln(os.Stderr, "franz-go:", failed)
		os.Exit(1)
	}
}
