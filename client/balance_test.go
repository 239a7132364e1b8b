package client

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/test/testlong"
)

// wantImmediately fails if a question takes longer than two short retries, or doesn't end with the
// wanted error.
func wantImmediately(
	t *testing.T, when string, ask func(context.Context, *Client) error, c *Client, want error,
) {
	t.Helper()
	began := time.Now()
	if err := ask(t.Context(), c); !errors.Is(err, want) {
		t.Errorf("%s: error %v, want %v", when, err, want)
	}
	if took := time.Since(began); took > 50*time.Millisecond {
		t.Errorf("%s: it took %s", when, took)
	}
}

// TestQuestionsFailFastWithoutReplicas checks that questions fail at once while no replica is up,
// and succeed again as soon as one is back.
func TestQuestionsFailFastWithoutReplicas(t *testing.T) {
	testlong.Skip(t)
	everyWay := map[string][]Option{
		"stream": nil, "unary": {WithUnaryCalls()}, "near cache": {WithNearCache(nearBytes)},
	}
	for name, ask := range allCalls {
		if name == "write" || name == "segment" { // they wait for a replica
			continue
		}
		for way, opts := range everyWay {
			for _, target := range []string{eachReplica, oneAddress} {
				t.Run(fmt.Sprintf("%s/%s/%s", name, way, target), func(t *testing.T) {
					resetCallPool(t)
					synctest.Test(t, func(t *testing.T) {
						c, n := dialNetwork(t, target, opts...)
						wantImmediately(t, "before", ask, c, nil)
						n.setDown(true, 0, 1, 2)
						time.Sleep(defaultBound) // until the near cache is stale
						for i := range 20 {
							wantImmediately(t, fmt.Sprint("question ", i), ask, c, ErrUnreachable)
							time.Sleep(time.Duration(i) * 50 * time.Millisecond)
						}
						n.setDown(false, 0)
						if longest := longestWait(t, time.Second,
							func() error { return ask(t.Context(), c) }); longest > time.Second/2 {
							t.Errorf("a replica was back for %s before it was asked", longest)
						}
					})
				})
			}
		}
	}
}

// TestTheFirstQuestionAfterAnOutage checks that the first question fails fast too.
func TestTheFirstQuestionAfterAnOutage(t *testing.T) {
	resetCallPool(t)
	synctest.Test(t, func(t *testing.T) {
		c, n := dialNetwork(t, eachReplica)
		wantImmediately(t, "before", allCalls["check"], c, nil)
		n.setDown(true, 0, 1, 2)
		wantImmediately(t, "after", allCalls["check"], c, ErrUnreachable)
	})
}

// TestNearCacheFailsFastWithoutReplicas checks that without replicas a cached subject is answered,
// and any other fails at once.
func TestNearCacheFailsFastWithoutReplicas(t *testing.T) {
	resetCallPool(t)
	synctest.Test(t, func(t *testing.T) {
		c, n := dialNetwork(t, eachReplica, WithNearCache(nearBytes))
		wantImmediately(t, "before", allCalls["check"], c, nil)
		n.setDown(true, 0, 1, 2)
		time.Sleep(100 * time.Millisecond)
		wantImmediately(t, "held", allCalls["check"], c, nil)
		for name, q := range map[string]Question{
			"not held": {Subject: nobody, Permission: newsletter},
			"fully consistent": {
				Subject: anna, Permission: newsletter, Consistency: consent.Consistency{Full: true},
			},
		} {
			ask := func(ctx context.Context, c *Client) error {
				_, err := c.Check(ctx, q)
				return err
			}
			wantImmediately(t, name, ask, c, ErrUnreachable)
		}
	})
}

// TestRollingRestart checks that a replica that just came back replaces the last one that stops at
// once, although gRPC would still wait to dial it.
func TestRollingRestart(t *testing.T) {
	testlong.Skip(t)
	resetCallPool(t)
	synctest.Test(t, func(t *testing.T) {
		c, n := dialNetwork(t, eachReplica)
		for i := range 10 {
			gone, last := []int{i % 3, (i + 1) % 3}, (i+2)%3
			n.setDown(true, gone...)
			time.Sleep(time.Minute + time.Duration(i)*30*time.Millisecond)
			n.setDown(false, gone...)
			n.setDown(true, last)
			wantImmediately(t, fmt.Sprint("restart ", i), allCalls["check"], c, nil)
			n.setDown(false, last)
			time.Sleep(time.Minute)
		}
	})
}

// TestUnreadyReplicas checks that a question waits for a replica that is starting, but not for one
// that has been unready for long, like a sidecar without upstream.
func TestUnreadyReplicas(t *testing.T) {
	for way, opts := range map[string][]Option{"stream": nil, "unary": {WithUnaryCalls()}} {
		t.Run(way, func(t *testing.T) {
			resetCallPool(t)
			synctest.Test(t, func(t *testing.T) {
				c, n := dialNetwork(t, eachReplica, opts...)
				check := allCalls["check"]
				wantImmediately(t, "before", check, c, nil)
				n.setReady(t, false)
				time.AfterFunc(300*time.Millisecond, func() { n.setReady(t, true) })
				if err := check(t.Context(), c); err != nil {
					t.Errorf("a replica was ready soon: %v", err)
				}
				n.setReady(t, false)
				time.Sleep(2 * time.Second)
				for range 3 {
					wantImmediately(t, "long unready", check, c, ErrUnreachable)
					time.Sleep(100 * time.Millisecond)
				}
				n.setReady(t, true)
				synctest.Wait()
				wantImmediately(t, "ready again", check, c, nil)
			})
		})
	}
}

// TestDialRateDuringOutage checks that replicas are dialed only a few times a second, whatever the
// number of questions.
func TestDialRateDuringOutage(t *testing.T) {
	resetCallPool(t)
	synctest.Test(t, func(t *testing.T) {
		c, n := dialNetwork(t, oneAddress)
		n.setDown(true, 0)
		time.Sleep(time.Minute)
		n.mu.Lock()
		before := n.dials
		n.mu.Unlock()
		const seconds = 20
		for range seconds * 100 {
			wantImmediately(t, "away", allCalls["check"], c, ErrUnreachable)
			time.Sleep(10 * time.Millisecond)
		}
		n.mu.Lock()
		defer n.mu.Unlock()
		if got := n.dials - before; got > 10*seconds {
			t.Errorf("dialed %d times in %d seconds", got, seconds)
		}
	})
}
