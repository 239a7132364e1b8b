// Driver is the Go client for bench/languages_test.go, using either the SDK or go-redis. That file
// describes the arguments and the protocol.
package main

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"log"
	"os"
	"strings"
	"sync/atomic"
	"time"

	"github.com/redis/go-redis/v9"
	"golang.org/x/sync/errgroup"

	"github.com/consentd/consentd/client"
)

// way identifies a client configuration: the call type, the server and the concurrency.
type way struct {
	Way     string `json:"way"` // call type: "check", "unary" or "redis"
	URL     string `json:"url"`
	Callers int    `json:"callers"`
}

type turn struct {
	way
	Positions []int `json:"positions"`
}

type result struct {
	Allowed     int64           `json:"allowed"`
	Nanoseconds []time.Duration `json:"nanoseconds"`
	Elapsed     time.Duration   `json:"elapsed"`
}

// A call performs one check against the server under test, and reports whether the id is allowed.
type call func(ctx context.Context, id string) (bool, error)

func main() {
	if err := serve(context.Background(), os.Args[1], os.Args[2]); !errors.Is(err, io.EOF) {
		log.Fatal(err)
	}
}

// serve reads JSON benchmark requests from standard input until EOF. It runs each one, and writes
// the result to standard output.
func serve(ctx context.Context, idsFile, permission string) error {
	text, err := os.ReadFile(idsFile) //nolint:gosec // the benchmark names its own file
	if err != nil {
		return err
	}
	ids := strings.Fields(string(text))

	calls := map[way]call{}
	turns, results := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	for {
		var t turn
		if err := turns.Decode(&t); err != nil {
			return err
		}
		if calls[t.way] == nil {
			if calls[t.way], err = t.connect(ctx, permission); err != nil {
				return err
			}
		}

		r, err := t.run(ctx, calls[t.way], ids)
		if err != nil {
			return err
		}
		if err := results.Encode(r); err != nil {
			return err
		}
	}
}

func (w way) connect(ctx context.Context, permission string) (call, error) {
	if w.Way == "redis" {
		path := strings.TrimPrefix(w.URL, "unix://")
		c := redis.NewClient(&redis.Options{Network: "unix", Addr: path, PoolSize: w.Callers})
		return func(ctx context.Context, id string) (bool, error) {
			flag, err := c.Get(ctx, id).Result()
			return flag == "1", err
		}, nil
	}

	var options []client.Option
	if w.Way == "unary" {
		options = append(options, client.WithUnaryCalls())
	}
	c, err := client.Dial(ctx, w.URL, options...)
	return func(ctx context.Context, id string) (bool, error) {
		answer, err := c.Check(ctx, client.Question{Subject: id, Permission: permission})
		return answer.Allowed, err
	}, err
}

// run checks the id at each index in t.Positions. It uses cancelable contexts, as a web server
// would.
func (t turn) run(ctx context.Context, ask call, ids []string) (result, error) {
	took := make([]time.Duration, len(t.Positions))
	var next, allowed atomic.Int64
	caller := func() error {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()

		for i := next.Add(1) - 1; i < int64(len(took)); i = next.Add(1) - 1 {
			began := time.Now()
			isAllowed, err := ask(ctx, ids[t.Positions[i]])
			took[i] = time.Since(began)
			if err != nil {
				return err
			}
			if isAllowed {
				allowed.Add(1)
			}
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
