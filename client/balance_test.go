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

// wantImmediately fails the test if a request takes longer than two short retries or doesn't return
// the expected error.
func wantImmediately(
	t *testing.T, when string, ask func(context.Context, *Client) error, c *Client, want error,
) {
	t.Helper()
	began := time.Now()
	if err := ask(t.Context(), c); !errors.Is(err, want) {
		t.Errorf("%s: got error %v, want %v", when, err, want)
	}
	if took := time.Since(began); took > 50*time.Millisecond {
		t.Errorf("%s: call took %s, want at most 50ms", when, took)
	}
}

// TestQuestionsFailFastWithoutReplicas checks that requests fail immediately while all replicas are
// down, and succeed again as soon as one recovers.
func TestQuestionsFailFastWithoutReplicas(t *testing.T) {
	testlong.Skip(t)
	everyWay := map[string][]Option{
		"stream": nil, "unary": {WithUnaryCalls()}, "near cache": {WithNearCache(nearBytes)},
	}
	for name, ask := range allCalls {
		if name == "write" || name == "segment" { // these calls wait for a replica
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
						time.Sleep(defaultBound) // let the near cache go stale
						for i := range 20 {
							wantImmediately(t, fmt.Sprint("question ", i), ask, c, ErrUnreachable)
							time.Sleep(time.Duration(i) * 50 * time.Millisecond)
						}
						n.setDown(false, 0)
						if longest := longestWait(t, time.Second,
							func() error { return ask(t.Context(), c) }); longest > time.Second/2 {
							t.Errorf("client took %s to use a recovered replica, want at "+
								"most 500ms", longest)
						}
					})
				})
			}
		}
	}
}

// TestFirstCheckInOutageFailsFast checks that even the first request of an outage fails fast.
func TestFirstCheckInOutageFailsFast(t *testing.T) {
	resetCallPool(t)
	synctest.Test(t, func(t *testing.T) {
		c, n := dialNetwork(t, eachReplica)
		wantImmediately(t, "before", allCalls["check"], c, nil)
		n.setDown(true, 0, 1, 2)
		wantImmediately(t, "after", allCalls["check"], c, ErrUnreachable)
	})
}

// TestNearCacheFailsFastWithoutReplicas checks that cache hits succeed and cache misses fail
// immediately while all replicas are down.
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

// TestRollingRestart checks that when the last connected replica stops, the client immediately
// fails over to a restarted replica, even though gRPC is still in reconnect backoff.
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

// TestUnreadyReplicas checks that a request waits for a replica that is starting. It fails fast if
// the replica has been unready for a long time, like a sidecar without an upstream.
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
					t.Errorf("Check() with briefly unready replicas = %v, want nil", err)
				}
				n.setReady(t, false)
				time.Sleep(2 * time.Second)
				for range 3 {
					wantImmediately(t, "during a long outage", check, c, ErrUnreachable)
					time.Sleep(100 * time.Millisecond)
				}
				n.setReady(t, true)
				synctest.Wait()
				wantImmediately(t, "ready again", check, c, nil)
			})
		})
	}
}

// TestDialRateDuringOutage checks that replicas are dialed only a few times per second, regardless
// of the request rate.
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
			t.Errorf("got %d dials in %d seconds, want at most 10 per second", got, seconds)
		}
	})
}
