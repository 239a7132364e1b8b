package client

import (
	"cmp"
	"context"
	"errors"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/internal/lib/ctxsleep"
	"github.com/consentd/consentd/internal/test/logtest"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// shortCheck runs a check with a short deadline, as an ad server would, and returns its duration.
func shortCheck(t *testing.T, c *Client, deadline time.Duration) (took time.Duration, err error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), deadline)
	defer cancel()
	began := time.Now()
	_, err = c.Check(ctx, Question{Subject: anna, Permission: newsletter})
	return time.Since(began), err
}

// TestSidecarWithoutReplicas checks that requests with a short deadline fail immediately when a
// sidecar returns STALE, and also once its health check fails shortly afterwards. Under synctest,
// time advances only while waiting.
func TestSidecarWithoutReplicas(t *testing.T) {
	for way, opts := range map[string][]Option{"stream": nil, "unary": {WithUnaryCalls()}} {
		t.Run(way, func(t *testing.T) {
			resetCallPool(t)
			synctest.Test(t, func(t *testing.T) {
				c, n := dialNetwork(t, oneAddress, opts...)
				check := func(when string, answers bool) {
					t.Helper()
					for range 100 {
						took, err := shortCheck(t, c, 20*time.Millisecond)
						if took > 0 || (err == nil) != answers {
							t.Fatalf("%s: Check() = %v after %s, want an immediate return with "+
								"success = %t", when, err, took, answers)
						}
						time.Sleep(10 * time.Millisecond)
					}
				}
				check("before", true)
				n.replicas[0].stale.Store(
					status.Convert(statusWithReason(t, codes.Unavailable, "STALE")))
				check("stale", false)
				n.setReady(t, false)
				synctest.Wait()
				check("not ready", false)
				n.setReady(t, true)
				synctest.Wait()
				check("ready again", true)
			})
		})
	}
}

// TestHiccups checks that a request survives a brief outage that ends before its deadline. The
// client waits as long as the remaining time is at least a tenth of the outage so far. With a low
// staleness bound, a leader change causes such an outage.
func TestHiccups(t *testing.T) {
	for _, target := range []string{oneAddress, eachReplica} {
		t.Run(target, func(t *testing.T) {
			resetCallPool(t)
			synctest.Test(t, func(t *testing.T) {
				c, n := dialNetwork(t, target, WithMaxStaleness(250*time.Millisecond))
				for _, tt := range []struct{ since, deadline time.Duration }{
					{0, 20 * time.Millisecond}, {0, time.Second},
					{500 * time.Millisecond, 100 * time.Millisecond},
					{600 * time.Millisecond, 500 * time.Millisecond},
				} {
					n.setReady(t, false)
					synctest.Wait()
					time.Sleep(tt.since)
					time.AfterFunc(tt.deadline/4, func() { n.setReady(t, true) })
					if _, err := shortCheck(t, c, tt.deadline); err != nil {
						t.Errorf("Check() %s into a brief outage with a %s deadline = %v, want nil",
							tt.since, tt.deadline, err)
					}
					time.Sleep(10 * time.Second)
				}
			})
		})
	}
}

// TestFrozenReplicas checks that requests with a short deadline fail fast while all replicas are
// frozen and unreachable, except for one request per second. The same applies with a stale near
// cache. With GOMAXPROCS=1, a request is sent just as gRPC loses the stream's connection.
func TestFrozenReplicas(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	for way, opts := range map[string][]Option{
		"stream": nil, "unary": {WithUnaryCalls()}, "near cache": {WithNearCache(nearBytes)},
	} {
		t.Run(way, func(t *testing.T) {
			resetCallPool(t)
			synctest.Test(t, func(t *testing.T) {
				c, replicas := dialMemory(t, eachReplica, opts...)
				if _, err := shortCheck(t, c, 20*time.Millisecond); err != nil {
					t.Fatal(err)
				}
				for _, r := range replicas {
					r.freeze(true)
				}
				// Keep checking until the unresponsive connections are closed and the near cache is
				// stale.
				for range 50 {
					_, _ = shortCheck(t, c, 20*time.Millisecond)
					time.Sleep(40 * time.Millisecond)
				}
				slow, began := 0, time.Now()
				for time.Since(began) < 10*time.Second {
					took, err := shortCheck(t, c, 20*time.Millisecond)
					if err == nil {
						t.Fatal("Check() with all replicas frozen succeeded, want an error")
					}
					if took > 0 {
						slow++
					}
					time.Sleep(10 * time.Millisecond)
				}
				if slow > 10 {
					t.Errorf("%d checks blocked in 10s, want at most 10", slow)
				}
				for _, r := range replicas {
					r.freeze(false)
				}
				if longest := longestWait(t, time.Second, func() error {
					_, err := shortCheck(t, c, 20*time.Millisecond)
					return err
				}); longest > time.Second {
					t.Errorf("client took %s to use the recovered replicas, want at most 1s",
						longest)
				}
			})
		})
	}
}

// TestHangingQuestions covers a server that passes health checks but hangs on requests.
func TestHangingQuestions(t *testing.T) {
	for _, tt := range []struct {
		name           string
		timeout        time.Duration
		unanswered     int           // consecutive timeouts
		pause, patient time.Duration // next request's delay and timeout override
		failsAtOnce    bool
	}{
		{name: "three questions", timeout: 200 * time.Millisecond, unanswered: 3, failsAtOnce: true},
		{name: "the default time", timeout: defaultTimeout, unanswered: 3, failsAtOnce: true},
		{name: "two questions", timeout: time.Second, unanswered: 2},
		{name: "short outage", timeout: 20 * time.Millisecond, unanswered: 10},
		{name: "long outage", timeout: 20 * time.Millisecond, unanswered: 30, failsAtOnce: true},
		{name: "a second later", timeout: 200 * time.Millisecond, unanswered: 3, pause: time.Second},
		{name: "long timeout", timeout: 200 * time.Millisecond, unanswered: 3,
			patient: time.Second},
	} {
		t.Run(tt.name, func(t *testing.T) {
			resetCallPool(t)
			synctest.Test(t, func(t *testing.T) {
				c, replicas := dialMemory(t, oneAddress)
				if _, err := shortCheck(t, c, time.Second); err != nil {
					t.Fatal(err)
				}
				back := make(chan struct{})
				replicas[0].question = func(context.Context) error { <-back; return nil }
				for range tt.unanswered {
					if _, err := shortCheck(t, c, tt.timeout); err == nil {
						t.Fatal("Check() on a hung server succeeded, want an error")
					}
				}

				// Late responses close the circuit breaker, so hold them back if the check should
				// fail fast.
				if !tt.failsAtOnce {
					close(back)
				}
				time.Sleep(tt.pause)
				took, err := shortCheck(t, c, cmp.Or(tt.patient, tt.timeout))
				if took > 0 || errors.Is(err, ErrUnreachable) != tt.failsAtOnce ||
					!tt.failsAtOnce && err != nil {
					t.Fatalf("Check() = %v after %s, want an immediate return with "+
						"ErrUnreachable = %t", err, took, tt.failsAtOnce)
				}

				if tt.failsAtOnce {
					close(back)
					time.Sleep(time.Second)
				}
				for range 2 {
					if _, err := shortCheck(t, c, tt.timeout); err != nil {
						t.Errorf("Check() after the outage = %v, want nil", err)
					}
				}
			})
		})
	}
}

// TestUnansweredQuestions checks that failed checks are counted and logged, so that an outage
// doesn't silently deny everyone.
func TestUnansweredQuestions(t *testing.T) {
	resetCallPool(t)
	synctest.Test(t, func(t *testing.T) {
		log := new(logtest.Recorder)
		c, n := dialNetwork(t, oneAddress, WithLogger(log.Logger()))
		c.Allowed(t.Context(), anna, newsletter)
		n.setDown(true, 0)
		cancelled, cancel := context.WithCancel(t.Context())
		cancel()
		ask := func() {
			t.Helper()
			_, err := c.Check(t.Context(), Question{Subject: anna, Permission: newsletter})
			_, allErr := c.CheckAll(t.Context(), Question{Subject: anna}, newsletter)
			if err == nil || allErr == nil || c.Allowed(t.Context(), anna, newsletter) {
				t.Fatal("a check succeeded while the server was down, want an error")
			}
			c.Allowed(cancelled, anna, newsletter) // canceled checks aren't counted
		}
		ask()
		if got := c.Unanswered(); got != 3 {
			t.Errorf("Unanswered() = %d, want 3", got)
		}
		ask()
		if c.Allowed(t.Context(), "", newsletter) || c.Unanswered() != 6 {
			t.Error("Allowed(empty id) returned true or was counted in Unanswered(), want neither")
		}
		time.Sleep(unansweredInterval)
		ask()
		lines := log.Warnings()
		if len(lines) != 2 || !strings.Contains(lines[0], "count=1 ") ||
			!strings.Contains(lines[1], "count=6 ") {
			t.Errorf("warnings = %q, want two lines with count=1 and count=6", lines)
		}
	})
}

// TestNearCacheKeepsTimeout checks that near cache misses honor the timeout while the replicas are
// frozen.
func TestNearCacheKeepsTimeout(t *testing.T) {
	resetCallPool(t)
	synctest.Test(t, func(t *testing.T) {
		const timeout = 50 * time.Millisecond
		c, replicas := dialMemory(t, eachReplica, WithNearCache(nearBytes), WithTimeout(timeout))
		for _, r := range replicas {
			r.freeze(true)
		}
		q := Question{Subject: nobody, Permission: newsletter}
		known := q
		known.AlsoKnownAs = NewIDs("customer-7")
		for name, ask := range map[string]func() error{
			"Check":    func() error { _, err := c.Check(t.Context(), q); return err },
			"further":  func() error { _, err := c.Check(t.Context(), known); return err },
			"CheckAll": func() error { _, err := c.CheckAll(t.Context(), q, newsletter); return err },
			"BatchCheck": func() error {
				_, err := c.BatchCheck(t.Context(), []Question{q})
				return err
			},
		} {
			began := time.Now()
			if err := ask(); err == nil || time.Since(began) > timeout {
				t.Errorf("%s returned %v after %s, want an error within %s",
					name, err, time.Since(began), timeout)
			}
		}
	})
}

// TestLateAnswersKeepTheBreakerClosed checks that the circuit breaker stays closed if the server
// responds, even though every response misses its deadline.
func TestLateAnswersKeepTheBreakerClosed(t *testing.T) {
	resetCallPool(t)
	synctest.Test(t, func(t *testing.T) {
		c, replicas := dialMemory(t, oneAddress)
		replicas[0].question = func(ctx context.Context) error {
			return ctxsleep.For(ctx, 80*time.Millisecond)
		}
		for range 50 {
			if _, err := shortCheck(t, c, 20*time.Millisecond); !isTimeout(err) {
				t.Fatalf("Check() = %v, want a timeout", err)
			}
			time.Sleep(80 * time.Millisecond)
		}
	})
}

// TestStalledServersAreAvoided checks that the client fails over when one of three servers hangs on
// every check.
func TestStalledServersAreAvoided(t *testing.T) {
	resetCallPool(t)
	synctest.Test(t, func(t *testing.T) {
		c, replicas := dialMemory(t, eachReplica)
		synctest.Wait()
		answersLate(replicas, time.Hour, nil)
		if longest := longestWait(t, 5*time.Second, func() error {
			_, err := shortCheck(t, c, 20*time.Millisecond)
			return err
		}); longest > time.Second {
			t.Errorf("checks failed for %v, want recovery within 1s", longest)
		}
	})
}
