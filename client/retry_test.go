package client

import (
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/test/testlong"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

// underLoad runs and counts concurrent checks for the duration of the callback. Any failed check
// fails the test.
func underLoad(t *testing.T, c *Client, doing func(checks *atomic.Int64)) {
	t.Helper()
	var (
		callers sync.WaitGroup
		stop    atomic.Bool
		checks  atomic.Int64
	)
	for i := range 32 {
		subject := []string{anna, nobody}[i%2]
		callers.Go(func() {
			for !stop.Load() {
				answer, err := c.Check(context.Background(),
					Question{Subject: subject, Permission: newsletter})
				if err != nil || answer.Allowed != (subject == anna) {
					t.Errorf("Check(%s) = %+v, %v, want Allowed %t and no error",
						subject, answer, err, subject == anna)
					return
				}
				checks.Add(1)
			}
		})
	}
	doing(&checks)
	stop.Store(true)
	callers.Wait()
}

// waitForChecks waits until n more checks have completed.
func waitForChecks(t *testing.T, checks *atomic.Int64, n int64) {
	t.Helper()
	until := checks.Load() + n
	awaitNil(t, func() error {
		if t.Failed() || checks.Load() >= until {
			return nil
		}
		return errors.New("no more checks are answered")
	})
}

// TestReplicasDieUnderLoad kills and restarts three replicas, one at a time. No check may fail.
func TestReplicasDieUnderLoad(t *testing.T) {
	for name, opts := range map[string][]Option{"stream": nil, "unary": {WithUnaryCalls()}} {
		t.Run(name, func(t *testing.T) {
			r := readOnlyFixture(t, 3)
			underLoad(t, r.dial(t, opts...), func(checks *atomic.Int64) {
				for i := range 4 {
					one := r.servers[i%3]
					waitForChecks(t, checks, 100)
					one.kill()
					waitForChecks(t, checks, 100)
					r.servers[i%3] = r.serve(t, one.address)
				}
				waitForChecks(t, checks, 100)
			})
		})
	}
}

// TestReplicasDrainUnderLoad checks that no check fails during a rolling restart.
func TestReplicasDrainUnderLoad(t *testing.T) {
	r := readOnlyFixture(t, 2)
	underLoad(t, r.dial(t), func(checks *atomic.Int64) {
		for i := range 4 {
			one := r.servers[i%2]
			waitForChecks(t, checks, 100)
			one.stop(t)
			waitForChecks(t, checks, 100)
			r.servers[i%2] = r.serve(t, one.address)
			awaitNil(t, func() error { // wait for readiness before stopping the other replica
				return dial(t, one.address).Ready(t.Context())
			})
		}
	})
}

// TestStaleReplicasAreAvoided checks that the client moves from a stale replica to a fresh one and
// stays there.
func TestStaleReplicasAreAvoided(t *testing.T) {
	resetCallPool(t)
	stale := statusWithReason(t, codes.Unavailable, "STALE")
	synctest.Test(t, func(t *testing.T) {
		c, replicas := dialMemory(t, eachReplica)
		synctest.Wait() // wait for all replicas to connect
		q := Question{Subject: anna, Permission: newsletter}
		for _, r := range replicas {
			time.Sleep(minDrainInterval) // allow the stream to be replaced again
			asked := 0
			r.question = func(context.Context) error { asked++; return stale }
			for range 50 {
				if answer, err := c.Check(t.Context(), q); err != nil || !answer.Allowed {
					t.Fatalf("Check() with one stale replica = %+v, %v, want ALLOW", answer, err)
				}
			}
			if asked > 5 {
				t.Errorf("stale replica got %d requests, want at most 5", asked)
			}
			r.question = nil
		}
		for _, r := range replicas {
			r.stale.Store(status.Convert(stale))
		}
		if _, err := c.Check(t.Context(), q); !errors.Is(err, consent.ErrStale) {
			t.Errorf("Check() with all replicas stale = %v, want ErrStale", err)
		}
	})
}

// TestDeadlineKeepsTheCause checks that when a retry hits the deadline, the error includes the
// previous attempt's error.
func TestDeadlineKeepsTheCause(t *testing.T) {
	refused := statusWithReason(t, codes.ResourceExhausted, "OVERLOADED")
	synctest.Test(t, func(t *testing.T) {
		var attempts int
		attempt := func(ctx context.Context) error {
			if attempts++; attempts == 1 {
				return refused
			}
			<-ctx.Done()
			return status.FromContextError(ctx.Err()).Err()
		}
		unary := func(ctx context.Context, method string, _, _ any, _ *grpc.ClientConn,
			_ grpc.UnaryInvoker, _ ...grpc.CallOption) error {
			if method == consentv1.RecordService_BeginImport_FullMethodName {
				return nil
			}
			return attempt(ctx)
		}
		stream := func(ctx context.Context, _ *grpc.StreamDesc, _ *grpc.ClientConn, _ string,
			_ grpc.Streamer, _ ...grpc.CallOption) (grpc.ClientStream, error) {
			return nil, attempt(ctx)
		}
		c, err := Dial(t.Context(), oneAddress, WithoutWaiting(), WithUnaryCalls(), WithDialOptions(
			grpc.WithUnaryInterceptor(unary), grpc.WithStreamInterceptor(stream)))
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		calls := callsOf(c)
		calls["CheckPeople"] = func(ctx context.Context) error {
			for _, err := range c.CheckPeople(ctx, Segment{Permission: newsletter},
				peopleOf(anna, nobody)) {
				return err
			}
			return nil
		}
		calls["Import"] = func(ctx context.Context) error {
			_, err := importAll(ctx, c, withdrawals(1, nil), ImportOptions{})
			return err
		}
		for name, call := range calls {
			attempts = 0
			err := call(contextFor(t, 20*time.Second))
			if attempts < 2 || !errors.Is(err, context.DeadlineExceeded) ||
				!errors.Is(err, consent.ErrOverloaded) {
				t.Errorf("%s() after %d attempts = %v, want a retry and both DeadlineExceeded and "+
					"ErrOverloaded", name, attempts, err)
			}
			if strings.Count(err.Error(), "previous attempt:") != 1 {
				t.Errorf("%s() error = %q, want it to mention the previous attempt exactly once",
					name, err)
			}
		}
	})
}

// TestRetriesHaveABudget checks that retries are limited when all replicas reject every check.
func TestRetriesHaveABudget(t *testing.T) {
	testlong.Skip(t)
	for reason, code := range map[string]codes.Code{
		"OVERLOADED": codes.ResourceExhausted, "NOT_READY": codes.Unavailable,
	} {
		t.Run(reason, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, replicas := dialMemory(t, eachReplica, WithUnaryCalls())
				for _, r := range replicas {
					r.stale.Store(status.Convert(statusWithReason(t, code, reason)))
				}

				const checks = 2000
				var callers sync.WaitGroup
				for range checks {
					callers.Go(func() { c.Allowed(t.Context(), anna, newsletter) })
					time.Sleep(2 * time.Millisecond)
				}
				callers.Wait()
				if calls := callCount(replicas); calls > checks*13/10 {
					t.Errorf("got %d attempts for %d checks, want at most 1.3 per check",
						calls, checks)
				}

				// Writes are exempt from the retry budget, because a lost opt-out is worse than
				// extra load.
				var attempts atomic.Int64
				for _, r := range replicas {
					r.write = func(context.Context, *consentv1.WriteEventsRequest) error {
						if attempts.Add(1) > 4 {
							return nil
						}
						return statusWithReason(t, code, reason)
					}
				}
				if _, err := c.Write(t.Context(), withdrawal(anna)); err != nil {
					t.Error(err)
				}
			})
		})
	}
}
