package changefeed

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/apierrors"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/version"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/internal/fanout"
	"github.com/consentd/consentd/server/internal/tasks"
	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
	"go.uber.org/goleak"
	"google.golang.org/grpc"
	"google.golang.org/protobuf/proto"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const (
	testEpoch = 7
	testBound = 3 * time.Second
)

// fakeReplica is a replica with no tenants. Its log entries don't change any records.
type fakeReplica struct {
	Log // provides Fill, which is never called

	mu      sync.Mutex
	index   uint64
	waiters []chan struct{}
}

// advance appends a log entry and wakes all waiters.
func (r *fakeReplica) advance() {
	r.mu.Lock()
	defer r.mu.Unlock()

	r.index++
	for _, waiter := range r.waiters {
		close(waiter)
	}
	r.waiters = nil
}

func (r *fakeReplica) revision() consent.Revision {
	r.mu.Lock()
	defer r.mu.Unlock()
	return consent.Revision{Epoch: testEpoch, Index: r.index}
}

func (r *fakeReplica) Changes(
	consent.Revision, int, []backend.ChangedSubject,
) (backend.Changes, error) {
	return backend.Changes{To: r.revision()}, nil
}

func (r *fakeReplica) ChangedAfter(index uint64) (reached <-chan struct{}, leave func()) {
	r.mu.Lock()
	defer r.mu.Unlock()

	waiter := make(chan struct{})
	if r.index > index {
		close(waiter)
	} else {
		r.waiters = append(r.waiters, waiter)
	}
	return waiter, func() {}
}

func (*fakeReplica) ClusterBound() time.Duration { return testBound }
func (*fakeReplica) EntryID(uint64) uint64       { return 0 }
func (*fakeReplica) LostWrites() error           { return nil }
func (*fakeReplica) Migrating() error            { return nil }

func (r *fakeReplica) View(context.Context, consent.Consistency) (backend.View, error) {
	head := &backend.Head{Revision: r.revision()}
	return backend.View{Head: head, FreshAsOf: time.Now(), Bound: testBound}, nil
}

func newService(replica *fakeReplica) *Service {
	return New(Options{
		Log: replica, State: replica, Tasks: tasks.NewGroup(slog.New(slog.DiscardHandler)),
		Now: time.Now,
	})
}

const newestRules = uint32(version.NewestRules)

var startRequest = &consentv1.WatchRequest{
	Message: &consentv1.WatchRequest_Start{Start: &consentv1.WatchStart{Rules: newestRules}},
}

// memoryStream is an in-memory Watch stream that passes responses to the send callback.
type memoryStream struct {
	grpc.ServerStream
	ctx   context.Context
	asked chan *consentv1.WatchRequest
	send  func(*consentv1.WatchResponse) error
}

func (s *memoryStream) Context() context.Context { return s.ctx }

func (s *memoryStream) Send(m *consentv1.WatchResponse) error { return s.send(m) }

func (s *memoryStream) Recv() (*consentv1.WatchRequest, error) {
	select {
	case m, open := <-s.asked:
		if !open {
			return nil, io.EOF
		}
		return m, nil
	case <-s.ctx.Done():
		return nil, s.ctx.Err()
	}
}

// metricValue returns the value of a gauge or a counter.
func metricValue(t *testing.T, m prometheus.Metric) float64 {
	t.Helper()
	var out dto.Metric
	if err := m.Write(&out); err != nil {
		t.Fatal(err)
	}
	return out.GetGauge().GetValue() + out.GetCounter().GetValue()
}

// TestBlockedReader checks that a near cache is disconnected once a send has blocked for twice the
// staleness bound, and that the blocked goroutines exit with the stream.
func TestBlockedReader(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		replica := new(fakeReplica)
		service := newService(replica)
		ctx, cancel := context.WithCancel(t.Context())
		stream := &memoryStream{ctx: ctx, asked: make(
			chan *consentv1.WatchRequest, 1,
		), send: func(m *consentv1.WatchResponse) error {
			if m.GetSequence() < 3 {
				return nil
			}
			<-ctx.Done()
			return ctx.Err()
		}}
		stream.asked <- startRequest
		go func() {
			time.Sleep(time.Minute) // idle time doesn't count toward the timeout
			replica.advance()
		}()
		began := time.Now()
		if err := service.Watch(stream); !errors.Is(err, apierrors.ErrSlowReader) {
			t.Errorf("Watch() = %v, want ErrSlowReader", err)
		}
		if took := time.Since(began); took != time.Minute+2*testBound {
			t.Errorf("Watch() returned after %s, want %s", took, time.Minute+2*testBound)
		}
		if cut := metricValue(t, service.metrics.cutOff); cut != 1 {
			t.Errorf("cutOff metric = %v, want 1", cut)
		}
		cancel()
		service.tasks.Wait()
	})
}

func TestBlockedStreamDelaysNoOtherStream(t *testing.T) {
	const streams = 2 * fanout.MaxDirect

	synctest.Test(t, func(t *testing.T) {
		replica := new(fakeReplica)
		service := newService(replica)
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()

		// Half of the streams block on their first Changes message.
		var delivered atomic.Int64
		for i := range streams {
			stream := &memoryStream{ctx: ctx, asked: make(chan *consentv1.WatchRequest, 1)}
			stream.send = func(m *consentv1.WatchResponse) error {
				switch {
				case m.GetChanges() == nil:
				case i%2 == 0:
					<-ctx.Done()
				default:
					delivered.Add(1)
				}
				return ctx.Err()
			}
			stream.asked <- startRequest
			go func() { _ = service.Watch(stream) }()
		}

		for write := range 3 {
			time.Sleep(time.Second)
			replica.advance()
			synctest.Wait()
			if got := delivered.Swap(0); got != streams/2 {
				t.Errorf("write %d reached %d streams, want %d", write, got, streams/2)
			}
		}
	})
}

// TestPongFollowsUnsentChanges sends a ping before the stream has been notified of a new entry. The
// changes must be sent before the pong.
func TestPongFollowsUnsentChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		replica := new(fakeReplica)
		sent := make(chan *consentv1.WatchResponse, 10)
		stream := &memoryStream{ctx: t.Context(), asked: make(chan *consentv1.WatchRequest)}
		stream.send = func(m *consentv1.WatchResponse) error {
			sent <- m
			return nil
		}
		go func() { _ = newService(replica).Watch(stream) }()
		stream.asked <- startRequest
		<-sent // the initial reset message
		<-sent // the stream has caught up
		synctest.Wait()

		replica.mu.Lock()
		replica.index++
		replica.mu.Unlock()
		stream.asked <- &consentv1.WatchRequest{
			Message: &consentv1.WatchRequest_Ping{Ping: &consentv1.WatchPing{Id: 1}},
		}

		if first := <-sent; first.GetChanges().GetPosition() != 1 {
			t.Fatalf("first message after the ping = %v, want changes at position 1", first)
		}
		if pong := (<-sent).GetPong(); pong.GetPosition() != 1 || pong.GetAge() == nil {
			t.Errorf("pong = %v, want position 1 and an age", pong)
		}
	})
}

// TestBytesPerChange checks that a change costs at most 16 bytes on the wire, with one message per
// entry and including gRPC framing. There is at most one entry per millisecond, so at 10,000
// changes/s an entry holds at least ten changes.
func TestBytesPerChange(t *testing.T) {
	const entry, framing, most = 10, 9 + 5, 16 // framing: HTTP/2 frame header + gRPC header
	sent := 0
	r := &reader{
		service:  newService(new(fakeReplica)),
		position: consent.Revision{Epoch: testEpoch, Index: 1 << 34}, sequence: 1 << 34,
		sendTimer: time.AfterFunc(time.Hour, func() {}),
		stream: &memoryStream{send: func(m *consentv1.WatchResponse) error {
			sent += framing + proto.Size(m)
			return nil
		}},
	}
	defer r.sendTimer.Stop()
	r.numbersAt = r.position.Index
	const entries = 100
	for i := range entries {
		changes := backend.Changes{To: r.position}
		changes.To.Index++
		for n := range entry {
			changes.Subjects = append(changes.Subjects, backend.ChangedSubject{
				Tenant: 1, Bucket: uint32((i*entry+n)*7919*131) % event.Buckets,
			})
		}
		if err := r.sendChanges(&changes); err != nil {
			t.Fatal(err)
		}
	}
	if each := float64(sent) / entries / entry; each > most {
		t.Errorf("got %.1f bytes per change, want at most %d", each, most)
	} else {
		t.Logf("%.1f bytes per change", each)
	}
}
