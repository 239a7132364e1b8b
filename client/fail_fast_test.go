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

	"github.com/consentd/consentd/internal/ctxsleep"
	"github.com/consentd/consentd/internal/test/logtest"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// shortCheck makes a check with the deadline of a request for ads, and returns how long it took.
func shortCheck(t *testing.T, c *Client, deadline time.Duration) (took time.Duration, err error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), deadline)
	defer cancel()
	began := time.Now()
	_, err = c.Check(ctx, Question{Subject: anna, Permission: newsletter})
	return time.Since(began), err
}

// TestSidecarWithoutReplicas checks that a sidecar's STALE ends questions with a short deadline at
// once, and so does its health, which follows a moment later. The clock is synctest's: only waiting
// takes time.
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
							t.Fatalf("%s: error %v after %s", when, err, took)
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

// TestHiccups checks that questions outlast an interruption that ends before their deadline, if
// that has a chance: a tenth of the interruption so far is left. With a low staleness bound, a
// change of leader is one.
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
						t.Errorf("%s after the replicas became unready, with %s left: %v",
							tt.since, tt.deadline, err)
					}
					time.Sleep(10 * time.Second)
				}
			})
		})
	}
}

// TestFrozenReplicas checks that questions with a short deadline fail at once while all replicas
// are frozen and can't be connected to, except for one in a second. So does a near cache that has
// become stale. On one CPU, a question is sent while gRPC loses the connection of its stream.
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
				// Until the connections are closed as silent, and the near cache is stale.
				for range 50 {
					_, _ = shortCheck(t, c, 20*time.Millisecond)
					time.Sleep(40 * time.Millisecond)
				}
				slow, began := 0, time.Now()
				for time.Since(began) < 10*time.Second {
					took, err := shortCheck(t, c, 20*time.Millisecond)
					if err == nil {
						t.Fatal("a frozen replica answered")
					}
					if took > 0 {
						slow++
					}
					time.Sleep(10 * time.Millisecond)
				}
				if slow > 10 {
					t.Errorf("%d questions waited within ten seconds", slow)
				}
				for _, r := range replicas {
					r.freeze(false)
				}
				if longest := longestWait(t, time.Second, func() error {
					_, err := shortCheck(t, c, 20*time.Millisecond)
					return err
				}); longest > time.Second {
					t.Errorf("the replicas were back for %s before they were asked", longest)
				}
			})
		})
	}
}

// TestHangingQuestions covers a server that answers health checks, but no questions.
func TestHangingQuestions(t *testing.T) {
	for _, tt := range []struct {
		name           string
		timeout        time.Duration
		unanswered     int           // questions in a row
		pause, patient time.Duration // before the next question, and its time if that is another
		failsAtOnce    bool
	}{
		{name: "three questions", timeout: 200 * time.Millisecond, unanswered: 3, failsAtOnce: true},
		{name: "the default time", timeout: defaultTimeout, unanswered: 3, failsAtOnce: true},
		{name: "two questions", timeout: time.Second, unanswered: 2},
		{name: "a short hiccup", timeout: 20 * time.Millisecond, unanswered: 10},
		{name: "a long one", timeout: 20 * time.Millisecond, unanswered: 30, failsAtOnce: true},
		{name: "a second later", timeout: 200 * time.Millisecond, unanswered: 3, pause: time.Second},
		{name: "a patient caller", timeout: 200 * time.Millisecond, unanswered: 3,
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
						t.Fatal("a hanging server answered")
					}
				}

				// The late answers close the circuit breaker, so a failure must come before them.
				if !tt.failsAtOnce {
					close(back)
				}
				time.Sleep(tt.pause)
				took, err := shortCheck(t, c, cmp.Or(tt.patient, tt.timeout))
				if took > 0 || errors.Is(err, ErrUnreachable) != tt.failsAtOnce ||
					!tt.failsAtOnce && err != nil {
					t.Fatalf("%v after %s, want a failure at once: %t", err, took, tt.failsAtOnce)
				}

				if tt.failsAtOnce {
					close(back)
					time.Sleep(time.Second)
				}
				for range 2 {
					if _, err := shortCheck(t, c, tt.timeout); err != nil {
						t.Errorf("after the outage: %v", err)
					}
				}
			})
		})
	}
}

// TestUnansweredQuestions checks that they are counted and logged, so that a silent denial of
// everybody is seen.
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
				t.Fatal("a server that is down answered")
			}
			c.Allowed(cancelled, anna, newsletter) // nobody needs the answer
		}
		ask()
		if got := c.Unanswered(); got != 3 {
			t.Errorf("%d unanswered questions, want 3", got)
		}
		ask()
		if c.Allowed(t.Context(), "", newsletter) || c.Unanswered() != 6 {
			t.Error("a visitor without an id is allowed, or an outage")
		}
		time.Sleep(unansweredInterval)
		ask()
		lines := log.Warnings()
		if len(lines) != 2 || !strings.Contains(lines[0], "count=1 ") ||
			!strings.Contains(lines[1], "count=6 ") {
			t.Errorf("logged %q, want lines for 1 and 6 questions", lines)
		}
	})
}

// TestNearCacheKeepsTimeout checks that questions of which the near cache knows nothing end in time
// while the replicas are frozen.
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
				t.Errorf("%s: error %v after %s", name, err, time.Since(began))
			}
		}
	})
}

// TestLateAnswersKeepTheBreakerClosed has a server whose answers all come after their deadlines.
func TestLateAnswersKeepTheBreakerClosed(t *testing.T) {
	resetCallPool(t)
	synctest.Test(t, func(t *testing.T) {
		c, replicas := dialMemory(t, oneAddress)
		replicas[0].question = func(ctx context.Context) error {
			return ctxsleep.For(ctx, 80*time.Millisecond)
		}
		for range 50 {
			if _, err := shortCheck(t, c, 20*time.Millisecond); !isTimeout(err) {
				t.Fatalf("%v, want a timeout", err)
			}
			time.Sleep(80 * time.Millisecond)
		}
	})
}

// TestStalledServersAreAvoided has one of three servers hang in each check.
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
			t.Errorf("no answer for %v", longest)
		}
	})
}
