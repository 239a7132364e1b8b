package client

import (
	"context"
	"errors"
	"log/slog"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/ctxsleep"
	"github.com/consentd/consentd/internal/test/testlong"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/test/bufconn"
)

// queueingServer models a server's capacity in the simulated time of a synctest bubble.
type queueingServer struct {
	consentv1.UnimplementedPermissionServiceServer
	cost  time.Duration            // of a check; all streams share one CPU
	delay map[string]time.Duration // by subject; it takes no CPU time

	mu     sync.Mutex
	idleAt time.Time // when the CPU has worked off its queue

	unary      atomic.Int64 // number of unary checks
	open, most atomic.Int64 // current and highest number of streams
}

// answerTime queues a check, and returns the time of its answer.
func (s *queueingServer) answerTime(subject string) time.Time {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.idleAt = time.Now().Add(max(time.Until(s.idleAt), 0) + s.cost)

	// Rounding up lets checks share a message.
	return s.idleAt.Add(s.delay[subject] + time.Millisecond - 1).Truncate(time.Millisecond)
}

func (s *queueingServer) Check(
	ctx context.Context, request *consentv1.CheckRequest,
) (*consentv1.CheckResponse, error) {
	s.unary.Add(1)
	err := ctxsleep.For(ctx, time.Until(s.answerTime(request.GetSubject())))
	return allowReply(0, request.GetPermissions()[0]).GetCheck(), err
}

func (s *queueingServer) StreamCheck(stream consentv1.PermissionService_StreamCheckServer) error {
	s.mu.Lock()
	s.most.Store(max(s.most.Load(), s.open.Add(1)))
	s.mu.Unlock()
	defer s.open.Add(-1)

	var sending sync.Mutex
	var answering sync.WaitGroup
	defer answering.Wait()
	for {
		message, err := stream.Recv()
		if err != nil {
			return err
		}

		due := map[time.Time][]*consentv1.StreamCheckResponse{}
		for _, q := range append(message.GetAlso(), message) {
			at := s.answerTime(q.GetCheck().GetSubject())
			due[at] = append(due[at], allowReply(q.GetCorrelationId(), newsletter))
		}
		for at, replies := range due {
			answering.Go(func() {
				if ctxsleep.For(stream.Context(), time.Until(at)) == nil {
					sending.Lock()
					defer sending.Unlock()
					replies[0].Also = replies[1:]
					_ = stream.Send(replies[0]) // Recv reports a broken stream
				}
			})
		}
	}
}

// backlogTest sends checks to a queueingServer, and counts the results.
type backlogTest struct {
	*testing.T
	client *Client

	callers          sync.WaitGroup
	answered, failed atomic.Int64
	lastError        atomic.Pointer[error]
}

// withBacklog runs a test, which must not cause a unary call.
func withBacklog(t *testing.T, server *queueingServer, test func(*backlogTest)) {
	t.Helper()
	resetCallPool(t)
	synctest.Test(t, func(t *testing.T) {
		dialer := fakeMemoryServer(t, func(g *grpc.Server) {
			consentv1.RegisterPermissionServiceServer(g, server)
		})
		b := &backlogTest{
			T: t, client: dial(t, oneAddress, dialer, WithLogger(slog.New(slog.DiscardHandler))),
		}
		test(b)
		b.callers.Wait()
	})

	if got := server.unary.Load(); got > 0 {
		t.Errorf("the backlog caused %d unary calls, want none", got)
	}
}

// check runs one check, and returns its duration.
func (b *backlogTest) check(q Question, timeout time.Duration) time.Duration {
	ctx, cancel := context.WithTimeout(b.Context(), timeout)
	defer cancel()

	began := time.Now()
	q.Permission = newsletter
	if _, err := b.client.Check(ctx, q); err != nil {
		b.failed.Add(1)
		b.lastError.Store(&err)
	} else {
		b.answered.Add(1)
	}
	return time.Since(began)
}

// offer starts a number of checks in each millisecond of a duration.
func (b *backlogTest) offer(subject string, perMilli int, duration, timeout time.Duration) {
	for range duration / time.Millisecond {
		for range perMilli {
			b.callers.Go(func() { b.check(Question{Subject: subject}, timeout) })
		}
		time.Sleep(time.Millisecond)
	}
}

func (b *backlogTest) wantNoFailure() {
	b.Helper()
	b.callers.Wait()
	if failed := b.failed.Load(); failed > 0 {
		b.Errorf("%d checks failed, want none; the last error: %v", failed, *b.lastError.Load())
	}
}

// TestBurstSucceeds includes a server that needs longer for the burst than the staleness bound.
func TestBurstSucceeds(t *testing.T) {
	testlong.SkipUnlessFull(t)
	for name, server := range map[string]*queueingServer{
		"fast":    {cost: 10 * time.Microsecond},
		"slow":    {cost: 200 * time.Microsecond},
		"distant": {delay: map[string]time.Duration{anna: 150 * time.Millisecond}},
	} {
		t.Run(name, func(t *testing.T) {
			withBacklog(t, server, func(b *backlogTest) {
				b.offer(anna, 20_000, time.Millisecond, defaultTimeout)
				b.wantNoFailure()
			})
			if got := server.most.Load(); got > 10 {
				t.Errorf("the client had %d streams at once, want at most 10", got)
			}
		})
	}
}

// TestOverloadDoesNotCollapse offers 1.5 times a capacity of 25,000 checks/s.
func TestOverloadDoesNotCollapse(t *testing.T) {
	const duration, capacity = 400 * time.Millisecond, 10_000
	withBacklog(t, &queueingServer{cost: duration / capacity}, func(b *backlogTest) {
		b.offer(anna, 38, duration, 50*time.Millisecond)
		b.callers.Wait()
		if got := b.answered.Load(); got < capacity*9/10 {
			b.Errorf("%d checks were answered, want at least 90%% of %d", got, capacity)
		}

		err := *b.lastError.Load()
		if !errors.Is(err, consent.ErrOverloaded) || !strings.Contains(err.Error(), "overloaded") {
			b.Errorf("Check() under overload = %v, want an ErrOverloaded that says so", err)
		}
		if took := b.check(Question{Subject: anna}, time.Second); took > 2*time.Millisecond {
			b.Errorf("Check() after the overload took %s, want at most 2ms", took)
		}
	})
}

// TestShortDeadlineDoesNotWait fills the streams before any answer has shown the server's latency.
func TestShortDeadlineDoesNotWait(t *testing.T) {
	const deadline = 50 * time.Millisecond
	server := &queueingServer{delay: map[string]time.Duration{anna: 2 * deadline}}
	withBacklog(t, server, func(b *backlogTest) {
		b.offer(anna, 2000, time.Millisecond, deadline)
		if took := b.check(Question{Subject: anna}, deadline); took > rejectionPause {
			b.Errorf("Check() behind full streams took %s, want at most %s", took, rejectionPause)
		}
	})
}

// TestLongWaitDoesNotCollapse overloads a server until the wait exceeds the checks' deadline.
func TestLongWaitDoesNotCollapse(t *testing.T) {
	testlong.SkipUnlessFull(t)
	const duration, capacity = 2 * time.Second, 40_000
	withBacklog(t, &queueingServer{cost: duration / capacity}, func(b *backlogTest) {
		b.offer(anna, 40, duration, 600*time.Millisecond)
		b.callers.Wait()
		if got := b.answered.Load(); got < capacity*9/10 {
			b.Errorf("%d checks were answered, want at least 90%% of %d", got, capacity)
		}
	})
}

// TestHitsPassSlowMisses has misses that are answered late, and misses whose callers give up.
func TestHitsPassSlowMisses(t *testing.T) {
	const miss = "new-visitor"
	for _, timeout := range []time.Duration{50 * time.Millisecond, defaultTimeout} {
		server := &queueingServer{delay: map[string]time.Duration{miss: 1500 * time.Millisecond}}
		withBacklog(t, server, func(b *backlogTest) {
			for range 30 {
				b.offer(miss, 10, 10*time.Millisecond, timeout)
				if took := b.check(Question{Subject: anna}, timeout); took > time.Millisecond {
					b.Fatalf("a hit with a timeout of %s took %s, want at most 1ms", timeout, took)
				}
			}
		})
	}
}

// TestDistantServerKeepsItsThroughput needs 2,500 checks in flight, also with large checks.
func TestDistantServerKeepsItsThroughput(t *testing.T) {
	const callers, latency = 2500, 150 * time.Millisecond
	for _, subject := range []string{anna, strings.Repeat("x", 250)} {
		server := &queueingServer{delay: map[string]time.Duration{subject: latency}}
		withBacklog(t, server, func(b *backlogTest) {
			began := time.Now()
			for range callers {
				b.callers.Go(func() {
					b.check(Question{Subject: subject}, time.Second)
					b.check(Question{Subject: subject}, time.Second)
				})
			}
			b.wantNoFailure()
			if took := time.Since(began); took > 2*latency+5*time.Millisecond {
				b.Errorf("two checks for each caller took %s, want two round trips", took)
			}
		})
	}
}

// TestCloseEndsTheBacklog also checks the error of a check that times out while it waits.
func TestCloseEndsTheBacklog(t *testing.T) {
	server := &queueingServer{delay: map[string]time.Duration{anna: time.Hour}}
	withBacklog(t, server, func(b *backlogTest) {
		b.offer(anna, 5000, time.Millisecond, defaultTimeout)

		b.check(Question{Subject: anna}, 400*time.Millisecond)
		err := *b.lastError.Load()
		if !errors.Is(err, context.DeadlineExceeded) || !errors.Is(err, consent.ErrOverloaded) {
			b.Errorf("Check() behind a backlog = %v, want DeadlineExceeded and ErrOverloaded", err)
		}

		b.client.Close()
		synctest.Wait()
		if got := b.failed.Load(); got != 5001 {
			b.Errorf("%d checks have returned after Close, want 5001", got)
		}
	})
}

func TestOversizedCheckIsUnary(t *testing.T) {
	server := new(queueingServer)
	c := dial(t, fakeServer(t, func(g *grpc.Server) {
		consentv1.RegisterPermissionServiceServer(g, server)
	}))

	q := Question{Subject: anna, Permission: strings.Repeat("p", maxUnansweredBytes)}
	answer, err := c.Check(t.Context(), q)
	if unary := server.unary.Load(); err != nil || !answer.Allowed || unary != 1 {
		t.Errorf("Check() = %+v, %v with %d unary calls, want ALLOW with 1", answer, err, unary)
	}
}

// TestBacklogFailsOver has several streams to a server that answers no check.
func TestBacklogFailsOver(t *testing.T) {
	resetCallPool(t)
	synctest.Test(t, func(t *testing.T) {
		listeners := map[string]*bufconn.Listener{}
		for address, server := range map[string]*queueingServer{
			sidecar: {delay: map[string]time.Duration{anna: time.Hour}}, oneAddress: {},
		} {
			listeners[address] = bufconn.Listen(1 << 20)
			serveOn(t, listeners[address], health.NewServer(), func(g *grpc.Server) {
				consentv1.RegisterPermissionServiceServer(g, server)
			})
		}
		dialer := grpc.WithContextDialer(func(ctx context.Context, to string) (net.Conn, error) {
			return listeners[to].DialContext(ctx)
		})
		b := &backlogTest{
			T: t, client: dial(t, sidecar, WithFallback(oneAddress), WithDialOptions(dialer)),
		}
		synctest.Wait() // for both connections

		b.check(Question{Subject: "cached"}, time.Second)
		b.offer(anna, 1000, time.Millisecond, 400*time.Millisecond)
		b.wantNoFailure()
	})
}
