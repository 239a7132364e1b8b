package proxy

import (
	"context"
	"errors"
	"io"
	"math"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/api/checkcore"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/proto/wire"
	"github.com/consentd/consentd/server/internal/convert"
	"github.com/consentd/consentd/server/internal/readview"
	"github.com/consentd/consentd/server/internal/rpcerror"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
)

// replicaPolicy is the policy version in scripted replica responses. It distinguishes them from
// responses served from the cache.
const replicaPolicy = 42

// Values for the isCached argument of newSegmentRig.
const (
	everythingCached = true
	nothingCached    = false
)

// segmentRig runs a segment check on a sidecar in a synctest bubble. The test acts as both the
// client and the replicas.
type segmentRig struct {
	*fakeState
	grpc.ServerStream
	proxy    *Proxy
	isCached bool
	t        *testing.T
	ctx      context.Context

	requests chan wire.Chunk
	replies  chan *consentv1.CheckSegmentResponse
	result   chan error

	mu      sync.Mutex
	streams []*scriptedStream
}

func newSegmentRig(t *testing.T, isCached bool) *segmentRig {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	r := &segmentRig{
		fakeState: new(fakeState), isCached: isCached, t: t, ctx: ctx,
		requests: make(chan wire.Chunk, 100),
		replies:  make(chan *consentv1.CheckSegmentResponse),
		result:   make(chan error, 1),
	}
	r.proxy = newProxy(r.fakeState, scriptedReplicas{rig: r})

	go func() {
		defer cancel()
		r.result <- r.proxy.Segment(r, &consentv1.Segment{Permission: "crm_storage"}, r)
	}()
	t.Cleanup(r.proxy.tasks.Wait)
	synctest.Wait()
	return r
}

func (r *segmentRig) DecideLocally(
	ctx context.Context, _ *wire.Chunk, ids convert.IDList, _ bool,
) (*consentv1.CheckSegmentResponse, backend.View, error) {
	view, _ := r.View(ctx, consent.Consistency{})
	if !r.isCached {
		return nil, view, readview.ErrWouldBlock
	}
	return &consentv1.CheckSegmentResponse{Subjects: uint32(ids.Len())}, view, nil
}

func (r *segmentRig) Context() context.Context { return r.ctx }

func (r *segmentRig) RecvMsg(into any) error {
	select {
	case message, isOpen := <-r.requests:
		if !isOpen {
			return io.EOF
		}
		*into.(*wire.Chunk) = message
		return nil
	case <-r.ctx.Done():
		return r.ctx.Err()
	}
}

func (r *segmentRig) SendMsg(reply any) error {
	select {
	case r.replies <- reply.(*consentv1.CheckSegmentResponse):
		return nil
	case <-r.ctx.Done():
		return r.ctx.Err()
	}
}

// send sends one chunk for each size and waits until the sidecar is idle.
func (r *segmentRig) send(sizes ...int) {
	for _, size := range sizes {
		r.requests <- chunkOf(size, "a")
	}
	synctest.Wait()
}

func chunkOf(size int, id string) wire.Chunk {
	return wire.Chunk{
		Packed: strings.Repeat(id, size), Lengths: slices.Repeat([]uint32{uint32(len(id))}, size),
	}
}

// want waits for the next response and checks its size and its source ("replica" or "cache").
func (r *segmentRig) want(size int, source string) *consentv1.CheckSegmentResponse {
	r.t.Helper()
	select {
	case err := <-r.result:
		r.t.Fatalf("Segment() returned %v, want %d more results from the %s", err, size, source)
		return nil
	case reply := <-r.replies:
		isFromReplica := reply.GetPolicyVersion() == replicaPolicy
		if int(reply.GetSubjects()) != size || isFromReplica != (source == "replica") {
			r.t.Fatalf("got %d results (from replica: %t), want %d from the %s",
				reply.GetSubjects(), isFromReplica, size, source)
		}
		synctest.Wait()
		return reply
	}
}

// wantEnd waits for Segment to return and returns its error. Any further response fails the test.
func (r *segmentRig) wantEnd() error {
	r.t.Helper()
	select {
	case reply := <-r.replies:
		r.t.Fatalf("got %d more results, want the end of the stream", reply.GetSubjects())
		return nil
	case err := <-r.result:
		return err
	}
}

// stream returns the upstream stream with the given zero-based index, which must be the latest one.
func (r *segmentRig) stream(number int) *scriptedStream {
	r.t.Helper()
	synctest.Wait()
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.streams) != number+1 {
		r.t.Fatalf("sidecar opened %d streams, want %d", len(r.streams), number+1)
	}
	return r.streams[number]
}

type scriptedReplicas struct {
	grpc.ClientConnInterface
	rig *segmentRig
}

func (s scriptedReplicas) NewStream(
	ctx context.Context, _ *grpc.StreamDesc, _ string, _ ...grpc.CallOption,
) (grpc.ClientStream, error) {
	stream := &scriptedStream{
		ctx: ctx, sizes: make(chan int, 100), outcomes: make(chan any, 100),
		halfClosed: make(chan struct{}),
	}

	s.rig.mu.Lock()
	defer s.rig.mu.Unlock()
	s.rig.streams = append(s.rig.streams, stream)
	return stream, nil
}

// scriptedStream is a fake stream to a replica. The test controls its responses.
type scriptedStream struct {
	grpc.ClientStream
	ctx        context.Context
	atLeast    string
	sizes      chan int // sizes of the pending chunks
	outcomes   chan any // responses or an error
	halfClosed chan struct{}
	succeeded  atomic.Bool // set once the sidecar has read to EOF
}

func (s *scriptedStream) SendMsg(message any) error {
	if chunk, ok := message.(*wire.Chunk); ok {
		message = chunk.Message()
	}

	request := message.(*consentv1.CheckSegmentRequest)
	if segment := request.GetSegment(); segment != nil {
		s.atLeast = segment.GetConsistency().GetAtLeast()
	} else {
		s.sizes <- len(request.GetSubjects().GetLengths())
	}
	return nil
}

func (s *scriptedStream) CloseSend() error {
	close(s.halfClosed)
	return nil
}

func (s *scriptedStream) RecvMsg(into any) error {
	var end <-chan struct{}
	if s.isAnswered() {
		end = s.halfClosed
	}

	select {
	case outcome := <-s.outcomes:
		if err, isError := outcome.(error); isError {
			return err
		}
		proto.Merge(into.(proto.Message), outcome.(proto.Message))
		return nil
	case <-end:
		s.succeeded.Store(true)
		return io.EOF
	case <-s.ctx.Done():
		return status.FromContextError(s.ctx.Err()).Err()
	}
}

func (s *scriptedStream) isAnswered() bool { return len(s.sizes)+len(s.outcomes) == 0 }

// answer responds to the oldest pending chunk.
func (s *scriptedStream) answer(revision string) {
	s.outcomes <- &consentv1.CheckSegmentResponse{
		Subjects: uint32(<-s.sizes), Revision: revision, PolicyVersion: replicaPolicy,
		Age: durationpb.New(0), CacheFor: durationpb.New(time.Hour),
	}
	synctest.Wait()
}

func (s *scriptedStream) fail(err error) {
	s.outcomes <- err
	synctest.Wait()
}

func TestLargeChunksArePipelined(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newSegmentRig(t, everythingCached)
		sizes := []int{3000, 3001, 3002, 3003, 3004, 3005}
		r.send(sizes...)
		close(r.requests)

		replica := r.stream(0)
		if replica.atLeast != r.revision(0) {
			t.Errorf("upstream at_least revision = %q, want %q", replica.atLeast, r.revision(0))
		}
		for i, size := range sizes {
			if got, want := len(replica.sizes), min(pipelineDepth, len(sizes)-i); got != want {
				t.Fatalf("got %d chunks in flight after %d responses, want %d", got, i, want)
			}
			replica.answer(r.revision(0))
			r.want(size, "replica")
		}

		if err := r.wantEnd(); err != nil || !r.stream(0).succeeded.Load() {
			t.Errorf("Segment() = %v, upstream call succeeded = %t, want nil and true",
				err, replica.succeeded.Load())
		}
	})
}

func TestSmallChunksPreserveOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newSegmentRig(t, everythingCached)
		r.send(3000, 999, 3001, 0)

		r.stream(0).answer(r.revision(0))
		r.want(3000, "replica")
		r.want(999, "cache")
		r.stream(1).answer(r.revision(0))
		r.want(3001, "replica")
		if err := r.wantEnd(); err == nil || !strings.HasPrefix(err.Error(), "subjects: ") {
			t.Errorf("Segment(empty chunk) = %v, want a validation error for subjects", err)
		}
	})
}

func TestPipelineIsBoundedInBytes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newSegmentRig(t, nothingCached)
		for range pipelineDepth {
			r.requests <- chunkOf(maxPipelineBytes/2/64, strings.Repeat("a", 64))
		}
		if inFlight := len(r.stream(0).sizes); inFlight != 2 || len(r.requests) != 2 {
			t.Errorf("got %d chunks in flight and %d unread, want 2 and 2",
				inFlight, len(r.requests))
		}
	})
}

func TestOverloadedSidecarForwardsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newSegmentRig(t, nothingCached)
		if _, err := r.proxy.gate.AcquireLarge(t.Context(), math.MaxInt32); err != nil {
			t.Fatal(err)
		}
		r.send(3000)
		if err := r.wantEnd(); !errors.Is(err, consent.ErrOverloaded) || len(r.streams) > 0 {
			t.Errorf("Segment() = %v with %d upstream streams, want ErrOverloaded and 0 streams",
				err, len(r.streams))
		}
	})
}

func TestStaleSidecarForwardsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newSegmentRig(t, everythingCached)
		r.loseReplicas()
		time.Sleep(testBound)
		r.send(3000)
		if err := r.wantEnd(); !errors.Is(err, consent.ErrStale) || len(r.streams) > 0 {
			t.Errorf("Segment() = %v with %d upstream streams, want ErrStale and 0 streams",
				err, len(r.streams))
		}
	})
}

// TestLaggingReplyIsDropped checks that a chunk is retried if the replica's response is older than
// the sidecar's revision, since the response could miss an opt-out.
func TestLaggingReplyIsDropped(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newSegmentRig(t, nothingCached)
		before := r.revision(0)
		r.send(3000)
		r.advance()
		r.send(3001)

		lagging := r.stream(0)
		lagging.answer(before)
		r.want(3000, "replica")
		lagging.answer(before)

		again := r.stream(1)
		if again.atLeast != r.revision(0) || lagging.ctx.Err() == nil {
			t.Errorf("retry revision = %q, first stream error = %v, want %q and a canceled stream",
				again.atLeast, lagging.ctx.Err(), r.revision(0))
		}
		again.answer(r.revision(0))
		if got := r.want(3001, "replica").GetRevision(); got != r.revision(0) {
			t.Errorf("response revision = %s, want %s", got, r.revision(0))
		}
	})
}

// TestReplyAheadOfTheSidecarIsHeldBack checks that a replica response newer than the sidecar's
// revision isn't returned. Otherwise the next cached response would break monotonic reads.
func TestReplyAheadOfTheSidecarIsHeldBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newSegmentRig(t, everythingCached)
		r.send(3000)
		r.stream(0).answer(r.revision(1))
		r.want(3000, "cache")
	})
}

// TestRepliesAgeInThePipeline checks that the time a response spends queued behind a slow client
// counts toward its age.
func TestRepliesAgeInThePipeline(t *testing.T) {
	for _, pause := range []time.Duration{testBound / 4, testBound} {
		synctest.Test(t, func(t *testing.T) {
			r := newSegmentRig(t, nothingCached)
			r.send(3000, 3001)
			r.stream(0).answer(r.revision(0))
			r.stream(0).answer(r.revision(0))
			time.Sleep(pause)
			r.want(3000, "replica")

			wantAge := pause
			if pause == testBound {
				r.stream(1).answer(r.revision(0))
				wantAge = 0
			}
			reply := r.want(3001, "replica")
			age, cacheFor := reply.GetAge().AsDuration(), reply.GetCacheFor().AsDuration()
			if age != wantAge || cacheFor > testBound-wantAge {
				t.Errorf("after a %s pause: age = %s, cache_for = %s, want %s and at most %s",
					pause, age, cacheFor, wantAge, testBound-wantAge)
			}
		})
	}
}

func TestCacheAnswersLargeChunksInAnOutage(t *testing.T) {
	for name, tt := range map[string]struct {
		outage func(*scriptedStream)
		takes  time.Duration
	}{
		"the connection breaks": {
			func(s *scriptedStream) { s.fail(status.Error(codes.Unavailable, "EOF")) }, 0,
		},
		"the replica hangs": {func(*scriptedStream) {}, maxHedgeDelay},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newSegmentRig(t, everythingCached)
				r.loseReplicas()
				began := time.Now()
				r.send(3000, 3001, 3002)

				for i := range 3 {
					tt.outage(r.streams[len(r.streams)-1])
					r.want(3000+i, "cache")
				}
				if took := time.Since(began); took != tt.takes {
					t.Errorf("fallback to the cache took %s, want %s", took, tt.takes)
				}
			})
		})
	}
}

func TestForwardingResumesAfterBackoff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newSegmentRig(t, everythingCached)
		r.send(3000)
		r.want(3000, "cache")

		time.Sleep(forwardingBackoff)
		r.send(3001)
		r.stream(1).answer(r.revision(0))
		r.want(3001, "replica")
	})
}

func TestSlowReplicaIsAwaitedUntilTheBound(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newSegmentRig(t, nothingCached)
		r.loseReplicas()
		began := time.Now()
		r.send(3000, 3001)

		time.Sleep(testBound / 2)
		r.stream(0).answer(r.revision(0))
		r.want(3000, "replica")

		err := r.wantEnd()
		if took := time.Since(began); !errors.Is(err, consent.ErrStale) || took != testBound {
			t.Errorf("Segment() = %v after %s, want ErrStale after %s", err, took, testBound)
		}
	})
}

func TestReplicaStatusEndsTheSegment(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newSegmentRig(t, nothingCached)
		r.send(3000, 3001)

		refusal := rpcerror.Status(rpcerror.ErrOverloaded).Err()
		r.stream(0).fail(refusal)
		r.stream(1).fail(refusal)
		if err := r.wantEnd(); !errors.Is(err, refusal) {
			t.Errorf("Segment() = %v, want %v", err, refusal)
		}
	})
}

func TestSegmentIsMarkedDuringChecks(t *testing.T) {
	for _, hasChecks := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			r := newSegmentRig(t, everythingCached)
			if hasChecks {
				r.proxy.pacer.NoteCheck()
			}
			r.send(3000)

			header, _ := metadata.FromOutgoingContext(r.stream(0).ctx)
			atReplica := metadata.NewIncomingContext(t.Context(), header)
			if got := IsDuringChecks(atReplica); got != hasChecks {
				t.Errorf("IsDuringChecks() = %t, want %t", got, hasChecks)
			}
		})
	}
}

// TestSmallListsStayLocal checks that chunks are forwarded only once the segment is large enough to
// count as a bulk job.
func TestSmallListsStayLocal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newSegmentRig(t, everythingCached)
		r.send(checkcore.MaxListIDs, minForwardedIDs)

		r.want(checkcore.MaxListIDs, "cache")
		r.stream(0).answer(r.revision(0))
		r.want(minForwardedIDs, "replica")
	})
}
