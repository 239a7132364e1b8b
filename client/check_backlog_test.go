package client

import (
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/lib/ctxsleep"
	"github.com/consentd/consentd/internal/test/testlong"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/proto/wire"
	"google.golang.org/grpc"
)

// queueingServer models a server's capacity in the simulated time of a synctest bubble.
type queueingServer struct {
	consentv1.UnimplementedPermissionServiceServer
	cost  time.Duration            // of a check; all streams share one CPU
	delay map[string]time.Duration // by subject; it takes no CPU time
	// latency is added to the delay of every subject, in nanoseconds. It can change during a test.
	latency atomic.Int64

	mu     sync.Mutex
	idleAt time.Time // when the CPU has worked off its queue

	asked      atomic.Int64 // number of checks and lists
	unary      atomic.Int64 // number of unary checks
	open, most atomic.Int64 // current and highest number of streams
}

// answerTime queues a check, and returns the time of its answer.
func (s *queueingServer) answerTime(subject string) time.Time {
	s.asked.Add(1)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.idleAt = time.Now().Add(max(time.Until(s.idleAt), 0) + s.cost)

	// Rounding up lets checks share a message.
	delay := s.delay[subject] + time.Duration(s.latency.Load())
	return s.idleAt.Add(delay + time.Millisecond - 1).Truncate(time.Millisecond)
}

// pause keeps the CPU busy for a while.
func (s *queueingServer) pause(d time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.idleAt = time.Now().Add(d)
}

// allow returns the answer to a check, which may have signals.
func allow(id uint64, q *consentv1.CheckRequest) *consentv1.StreamCheckResponse {
	reply := allowReply(id, q.GetPermissions()[0])
	if q.GetSignals() != nil {
		reply.GetCheck().Considered = wire.ConsideredAll(0, wire.SignalsOf(q.GetSignals())).Message()
	}
	return reply
}

func (s *queueingServer) Check(
	ctx context.Context, request *consentv1.CheckRequest,
) (*consentv1.CheckResponse, error) {
	s.unary.Add(1)
	err := ctxsleep.For(ctx, time.Until(s.answerTime(request.GetSubject())))
	return allow(0, request).GetCheck(), err
}

func (s *queueingServer) CheckSegment(stream consentv1.PermissionService_CheckSegmentServer) error {
	return new(memoryReplica).CheckSegment(queuedList{stream, s})
}

// queuedList delays each chunk like a check of its first id.
type queuedList struct {
	consentv1.PermissionService_CheckSegmentServer
	server *queueingServer
}

func (l queuedList) Recv() (*consentv1.CheckSegmentRequest, error) {
	message, err := l.PermissionService_CheckSegmentServer.Recv()
	if ids := message.GetSubjects(); ids != nil {
		first := string(ids.GetPacked()[:ids.GetLengths()[0]])
		err = ctxsleep.For(l.Context(), time.Until(l.server.answerTime(first)))
	}
	return message, err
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
		for _, q := range append([]*consentv1.StreamCheckRequest{message}, message.GetAlso()...) {
			at := s.answerTime(q.GetCheck().GetSubject())
			due[at] = append(due[at], allow(q.GetCorrelationId(), q.GetCheck()))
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

// bidRequest has the size of an ad server's signals.
var bidRequest = &Signals{
	TCString: strings.Repeat("C", 850), Vendors: slices.Repeat([]uint32{755}, 30),
}

// backlogTest sends checks to queueingServers, and counts the results.
type backlogTest struct {
	*testing.T
	clients []*Client // each check uses a random one
	signals *Signals  // of the checks that offer starts
	others  []*backlogTest

	callers          sync.WaitGroup
	answered, failed atomic.Int64
	rejected         atomic.Int64 // failures that name an overload
	lastError        atomic.Pointer[error]
}

var quietly = WithLogger(slog.New(slog.DiscardHandler))

// withBacklog runs a test with one client.
func withBacklog(t *testing.T, server *queueingServer, test func(*backlogTest)) {
	t.Helper()
	withFleet(t, server, 1, test)
}

// withFleet runs a test, which must not cause a unary call.
func withFleet(t *testing.T, server *queueingServer, clients int, test func(*backlogTest)) {
	t.Helper()
	resetCallPool(t)
	synctest.Test(t, func(t *testing.T) {
		dialer := fakeMemoryServer(t, func(g *grpc.Server) {
			consentv1.RegisterPermissionServiceServer(g, server)
		})
		b := &backlogTest{T: t}
		for range clients {
			b.clients = append(b.clients, dial(t, oneAddress, dialer, quietly))
		}
		test(b)
		b.wait()

		for _, c := range b.clients {
			c.Close()
			if !c.streams.window.TryAcquire(windowBytes) {
				t.Error("a part of the window is still taken after Close, want none")
			}
		}
	})

	if got := server.unary.Load(); got > 0 {
		t.Errorf("the backlog caused %d unary calls, want none", got)
	}
}

// another returns a group of callers with counts of its own, which uses the same clients. The test
// waits for them too.
func (b *backlogTest) another() *backlogTest {
	other := &backlogTest{T: b.T, clients: b.clients, signals: b.signals}
	b.others = append(b.others, other)
	return other
}

// wait waits for all groups of callers.
func (b *backlogTest) wait() {
	b.callers.Wait()
	for _, other := range b.others {
		other.wait()
	}
}

// setSidecar tells the first client whether its first server is a sidecar.
func (b *backlogTest) setSidecar(isSidecar bool) {
	for _, r := range b.clients[0].servers().replicas {
		r.isSidecar.Store(isSidecar && r.order == 0)
	}
}

// check runs one check, and returns its duration.
func (b *backlogTest) check(q Question, timeout time.Duration) time.Duration {
	ctx, cancel := context.WithTimeout(b.Context(), timeout)
	defer cancel()

	began := time.Now()
	q.Permission = newsletter
	_, err := b.clients[rand.N(len(b.clients))].Check(ctx, q)
	b.count(err)
	return time.Since(began)
}

func (b *backlogTest) count(err error) {
	if errors.Is(err, consent.ErrOverloaded) && strings.Contains(err.Error(), "overloaded") {
		b.rejected.Add(1)
	}
	if err != nil {
		b.failed.Add(1)
		b.lastError.Store(&err)
	} else {
		b.answered.Add(1)
	}
}

// offer starts a number of checks in each millisecond of a duration.
func (b *backlogTest) offer(subject string, perMilli int, duration, timeout time.Duration) {
	q := Question{Subject: subject, Signals: b.signals}
	for range duration / time.Millisecond {
		for range perMilli {
			b.callers.Go(func() { b.check(q, timeout) })
		}
		time.Sleep(time.Millisecond)
	}
}

// offerAndCancel is like offer, but each caller cancels its check long before the deadline.
func (b *backlogTest) offerAndCancel(subject string, perMilli int, duration, after time.Duration) {
	q := Question{Subject: subject, Permission: newsletter, Signals: b.signals}
	for range duration / time.Millisecond {
		ctx, cancel := context.WithCancel(b.Context())
		time.AfterFunc(after, cancel)
		for range perMilli {
			b.callers.Go(func() { b.clients[0].Check(ctx, q) })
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

// TestOverloadDoesNotCollapse offers bid requests at 1.5 times a capacity of 8,000 checks/s. The
// server also spends its time on checks whose callers have given up.
func TestOverloadDoesNotCollapse(t *testing.T) {
	testlong.Skip(t)
	const duration, capacity = 1250 * time.Millisecond, 10_000
	for _, tt := range []struct {
		clients   int
		isSidecar bool
	}{{1, true}, {1, false}, {10, false}, {30, false}} {
		clients := tt.clients
		withFleet(t, &queueingServer{cost: duration / capacity}, clients, func(b *backlogTest) {
			b.setSidecar(tt.isSidecar)
			b.signals = bidRequest
			b.offer(anna, 12, duration, 50*time.Millisecond)
			b.callers.Wait()
			if got := b.answered.Load(); got < capacity*8/10 {
				b.Errorf("%d clients got %d answers, want at least 80%% of %d", clients, got,
					capacity)
			}
			if b.rejected.Load() == 0 {
				b.Errorf("%d clients got no ErrOverloaded that says so", clients)
			}

			time.Sleep(50 * time.Millisecond) // the server works off the abandoned checks
			if took := b.check(Question{Subject: anna}, time.Second); took > 2*time.Millisecond {
				b.Errorf("Check() after the overload took %s, want at most 2ms", took)
			}
		})
	}
}

// TestStreamsAreLimited sends more huge checks than the window holds. A connection has only 1,024
// streams, and writes need some too.
func TestStreamsAreLimited(t *testing.T) {
	const checks, size = 600, maxCheckBytes / 2
	server := &queueingServer{delay: map[string]time.Duration{anna: 400 * time.Millisecond}}
	withBacklog(t, server, func(b *backlogTest) {
		b.signals = &Signals{TCString: strings.Repeat("C", size)}
		b.offer(anna, checks, time.Millisecond, defaultTimeout)
		synctest.Wait()
		if got := server.asked.Load() * size; got > awaitedBytes {
			b.Errorf("%d bytes are unanswered, want at most %d", got, awaitedBytes)
		}
		b.wantNoFailure()
	})

	// Fewer streams would each hold more plain checks than a server defers.
	if got := server.most.Load(); got < 4 || got > 10 {
		t.Errorf("the client had %d streams at once, want 4 to 10", got)
	}
}

// TestCanceledChecksAreLimited cancels twice as many huge checks as the client may hold. Some
// checks are still awaited, so no stream can end.
func TestCanceledChecksAreLimited(t *testing.T) {
	testlong.Skip(t)
	const size = maxCheckBytes * 3 / 4
	server := &queueingServer{delay: map[string]time.Duration{anna: 400 * time.Millisecond}}
	withBacklog(t, server, func(b *backlogTest) {
		b.signals = &Signals{TCString: strings.Repeat("C", size)}
		canceled := b.another()
		for range 2 * windowBytes / size / 50 {
			b.offer(anna, 1, time.Millisecond, defaultTimeout)
			canceled.offerAndCancel(anna, 50, time.Millisecond, time.Millisecond)
		}

		synctest.Wait()
		if got := server.asked.Load() * size; got > windowBytes {
			b.Errorf("%d bytes are unanswered, want at most %d", got, windowBytes)
		}
		b.wantNoFailure()
	})

	if got, want := server.most.Load(), int64(windowBytes/streamBytes+2); got > want {
		t.Errorf("the client had %d streams at once, want at most %d", got, want)
	}
}

// TestBidRequestsShareAStream has more bytes in flight than a caller may send by itself.
func TestBidRequestsShareAStream(t *testing.T) {
	server := &queueingServer{delay: map[string]time.Duration{anna: 20 * time.Millisecond}}
	withBacklog(t, server, func(b *backlogTest) {
		b.signals = bidRequest
		b.offer(anna, 20, 100*time.Millisecond, defaultTimeout)
		b.wantNoFailure()
	})
	if got := server.most.Load(); got != 1 {
		t.Errorf("the client had %d streams at once, want 1", got)
	}
}

// TestSendNeverBlocks overfills the window and the connection of a server that reads nothing.
func TestSendNeverBlocks(t *testing.T) {
	const timeout = 50 * time.Millisecond
	resetCallPool(t)
	synctest.Test(t, func(t *testing.T) {
		c, n := dialNetwork(t, oneAddress, quietly)
		n.replicas[0].freeze(true)

		b := &backlogTest{T: t, clients: []*Client{c}, signals: bidRequest}
		began := time.Now()
		b.offer(anna, 2*maxAwaitedChecks, time.Millisecond, timeout)
		b.callers.Wait()
		if took := time.Since(began); took > timeout {
			t.Errorf("the last check returned after %s, want %s", took, timeout)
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

		b.clients[0].Close()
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

	q := Question{Subject: anna, Permission: strings.Repeat("p", maxCheckBytes)}
	answer, err := c.Check(t.Context(), q)
	if unary := server.unary.Load(); err != nil || !answer.Allowed || unary != 1 {
		t.Errorf("Check() = %+v, %v with %d unary calls, want ALLOW with 1", answer, err, unary)
	}
}

// TestBacklogFailsOver has several streams to a server that answers no check.
func TestBacklogFailsOver(t *testing.T) {
	withPool(t, nil, func(p *poolTest) {
		p.check(Question{Subject: anna}, time.Second)
		p.servers[0].latency.Store(int64(time.Hour))
		p.offer(anna, 1000, time.Millisecond, 400*time.Millisecond)
		p.wantNoFailure()
	})
}
