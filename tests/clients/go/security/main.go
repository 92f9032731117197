// Runs the cases of tests/nodes/secured.py with a Go library; see tests/clients/security.py.
//
//	security franz-go|sarama
package main

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"
)

const (
	pace = 50 * time.Millisecond
	poll = 100 * time.Millisecond
)

type testCase struct {
	ID                                     int
	ClientID                               string `json:"client_id"`
	Action, Bootstrap, Topic, Group, Until string
	Mechanism, User, Password, Token       string
	CA, Certificate, Key                   string
	Records, Partitions, Padding           int
	Persistent                             bool
}

type action func(*testCase) (records int, err error)

var actions = map[string]action{
	"franz-go produce": franzProduce,
	"franz-go consume": franzConsume,
	"sarama produce":   saramaProduce,
	"sarama consume":   saramaConsume,
}

func main() {
	input, output := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	var outputLock sync.Mutex
	for {
		test := &testCase{}
		if input.Decode(test) != nil {
			return
		}
		go func() {
			records, err := actions[os.Args[1]+" "+test.Action](test)
			outcome := map[string]any{"id": test.ID, "records": records}
			if err != nil {
				outcome = map[string]any{"id": test.ID, "error": err.Error()}
			}
			outputLock.Lock()
			defer outputLock.Unlock()
			check(output.Encode(outcome))
		}()
	}
}

// tlsConfig returns nil if the case does not use TLS.
func (test *testCase) tlsConfig() *tls.Config {
	if test.CA == "" {
		return nil
	}
	authority, err := os.ReadFile(test.CA)
	check(err)
	config := &tls.Config{RootCAs: x509.NewCertPool()}
	config.RootCAs.AppendCertsFromPEM(authority)
	if test.Certificate != "" {
		pair, err := tls.LoadX509KeyPair(test.Certificate, test.Key)
		check(err)
		config.Certificates = []tls.Certificate{pair}
	}
	return config
}

func (test *testCase) sendAll(send func(partition int32, value string) error) (int, error) {
	count := 0
	for ; count < test.Records || test.mustContinue(); count++ {
		value := fmt.Sprintf("record-%d%s", count, strings.Repeat(" ", test.Padding))
		if err := send(int32(count%test.Partitions), value); err != nil {
			return count, err
		}
		if test.Until != "" {
			time.Sleep(pace)
		}
	}
	return count, send(0, fmt.Sprintf("end-%d", count))
}

func (test *testCase) mustContinue() bool {
	_, err := os.Stat(test.Until)
	return test.Until != "" && err != nil
}

// received holds the distinct records that a consumer has read.
type received struct {
	lock    sync.Mutex
	numbers map[int]bool
	count   int
}

func newReceived() *received { return &received{numbers: map[int]bool{}, count: -1} }

// add returns whether all records have been read.
func (r *received) add(value []byte) bool {
	kind, digits, _ := strings.Cut(strings.TrimSpace(string(value)), "-")
	number, err := strconv.Atoi(digits)
	check(err)
	r.lock.Lock()
	defer r.lock.Unlock()
	if kind == "end" {
		r.count = number
	} else {
		r.numbers[number] = true
	}
	return len(r.numbers) == r.count
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}
