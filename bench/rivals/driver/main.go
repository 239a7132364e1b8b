// Driver is the Go client for bench/languages_test.go, using the SDK, go-redis or etcd's client.
// That file describes the arguments and the protocol.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"log"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"time"
	"uuid"

	"golang.org/x/sync/errgroup"

	"github.com/consentd/consentd/client"
)

// way identifies a client configuration: the call type, the server and the concurrency.
type way struct {
	Way       string `json:"way"`
	URL       string `json:"url"`
	Callers   int    `json:"callers"`
	TokenFile string `json:"token_file"`
}

type turn struct {
	way
	Positions  []int `json:"positions"`
	Length     int   `json:"length"`
	NewEvery   int   `json:"new_every"`
	NewPercent int   `json:"new_percent"`
}

type result struct {
	Allowed     int64           `json:"allowed"`
	Nanoseconds []time.Duration `json:"nanoseconds"`
	Elapsed     time.Duration   `json:"elapsed"`
}

// A call sends one request about some ids. A read returns how many of them are allowed.
type call func(ctx context.Context, ids []string) (int, error)

// target is a server under test.
type target struct {
	measured call
	readBack call // set if the measured call is a write
}

// setup holds the values that the command line gives to all turns.
type setup struct {
	ids        []string
	permission string
	ca         client.TLSFiles
}

func main() {
	text, err := os.ReadFile(os.Args[1])
	if err != nil {
		log.Fatal(err)
	}
	s := setup{strings.Fields(string(text)), os.Args[2], client.TLSFiles{CA: os.Args[3]}}
	if err := serve(context.Background(), s); !errors.Is(err, io.EOF) {
		log.Fatal(err)
	}
}

// serve reads JSON benchmark requests from standard input until EOF. It runs each one, and writes
// the result to standard output.
func serve(ctx context.Context, s setup) (err error) {
	targets := map[way]*target{}
	turns, results := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	for {
		var t turn
		if err := turns.Decode(&t); err != nil {
			return err
		}
		if targets[t.way] == nil {
			if targets[t.way], err = t.connect(ctx, s); err != nil {
				return err
			}
		}

		r, err := t.run(ctx, targets[t.way], s.ids)
		if err != nil {
			return err
		}
		if err := results.Encode(r); err != nil {
			return err
		}
	}
}

func (w way) connect(ctx context.Context, s setup) (*target, error) {
	switch w.Way {
	case "redis", "mget":
		return w.connectToRedis(s)
	case "put":
		return w.connectToEtcd(5 * time.Second)
	case "put-failover":
		// A follower drops the writes that it forwards to a dead leader, so etcd needs a short
		// timeout to fail over quickly.
		return w.connectToEtcd(100 * time.Millisecond)
	default:
		return w.connectToConsentd(ctx, s)
	}
}

// run makes a call for each position. Writes are read back after the measurement.
func (t turn) run(ctx context.Context, server *target, ids []string) (result, error) {
	lists := make([][]string, len(t.Positions))
	for i, at := range t.Positions {
		lists[i] = slices.Clone(ids[at : at+max(1, t.Length)])
		for n := 0; t.NewEvery > 0 && n < len(lists[i]); n += t.NewEvery {
			lists[i][n] = uuid.New().String()
		}
		if at%100 < t.NewPercent {
			lists[i][0] = uuid.New().String()
		}
	}

	r, err := t.measure(ctx, server.measured, lists)
	if err != nil || server.readBack == nil {
		return r, err
	}
	stored, err := t.measure(ctx, server.readBack, lists)
	r.Allowed = stored.Allowed
	return r, err
}

// measure makes a call for each list. It uses cancelable contexts, as a web server would.
func (t turn) measure(ctx context.Context, ask call, lists [][]string) (result, error) {
	took := make([]time.Duration, len(lists))
	var next, allowed atomic.Int64
	caller := func() error {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()

		for i := next.Add(1) - 1; i < int64(len(took)); i = next.Add(1) - 1 {
			began := time.Now()
			found, err := ask(ctx, lists[i])
			took[i] = time.Since(began)
			if err != nil {
				return err
			}
			allowed.Add(int64(found))
		}
		return nil
	}

	var callers errgroup.Group
	began := time.Now()
	for range t.Callers {
		callers.Go(caller)
	}
	err := callers.Wait()
	return result{Allowed: allowed.Load(), Nanoseconds: took, Elapsed: time.Since(began)}, err
}
