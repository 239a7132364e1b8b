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
	"github.com/consentd/consentd/internal/checkcore"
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

// replicaPolicy is the policy version of scripted replies, and tells them from the cache's.
const replicaPolicy = 42

// The contents of a sidecar's cache.
const (
	everythingCached = true
	nothingCached    = false
)

// segmentRig runs a segment on a sidecar in a synctest bubble. The test is both the caller and the
// replicas.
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
) (*consentv1.CheckSegmentResponse, consent.View, error) {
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

// send sends chunks with so many ids each, and waits until the sidecar is idle.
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

// want waits for the next reply, and compares its size and its source: "replica" or "cache".
func (r *segmentRig) want(size int, source string) *consentv1.CheckSegmentResponse {
	r.t.Helper()
	select {
	case err := <-r.result:
		r.t.Fatalf("the segment has ended with %v, want %d answers of the %s", err, size, source)
		return nil
	case reply := <-r.replies:
		isFromReplica := reply.GetPolicyVersion() == replicaPolicy
		if int(reply.GetSubjects()) != size || isFromReplica != (source == "replica") {
			r.t.Fatalf("%d answers, from a replica: %t, want %d of the %s",
				reply.GetSubjects(), isFromReplica, size, source)
		}
		synctest.Wait()
		return reply
	}
}

// wantEnd waits for the end of the segment without a further reply, and returns its error.
func (r *segmentRig) wantEnd() error {
	r.t.Helper()
	select {
	case reply := <-r.replies:
		r.t.Fatalf("%d further answers", reply.GetSubjects())
		return nil
	case err := <-r.result:
		return err
	}
}

// stream returns the sidecar's stream with a number from 0, which has to be its newest stream.
func (r *segmentRig) stream(number int) *scriptedStream {
	r.t.Helper()
	synctest.Wait()
	r.mu.Lock()
	defer r.mu.Unlock()
	if len(r.streams) != number+1 {
		r.t.Fatalf("the sidecar has opened %d streams, want %d", len(r.streams), number+1)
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

// scriptedStream is a stream to a replica that answers when the test says so.
type scriptedStream struct {
	grpc.ClientStream
	ctx        context.Context
	atLeast    string
	sizes      chan int // of the unanswered chunks
	outcomes   chan any // replies or an error
	halfClosed chan struct{}
	succeeded  atomic.Bool // the sidecar has read the stream to its end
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

// answer replies to the oldest unanswered chunk.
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
			t.Errorf("the stream asks for revision %q, want %q", replica.atLeast, r.revision(0))
		}
		for i, size := range sizes {
			if got, want := len(replica.sizes), min(pipelineDepth, len(sizes)-i); got != want {
				t.Fatalf("%d chunks are in flight after %d replies, want %d", got, i, want)
			}
			replica.answer(r.revision(0))
			r.want(size, "replica")
		}

		if err := r.wantEnd(); err != nil || !r.stream(0).succeeded.Load() {
			t.Errorf("error %v, and the replica's call has succeeded: %t", err,
				replica.succeeded.Load())
		}
	})
}

func TestSmallChunksKeepTheirPlace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newSegmentRig(t, everythingCached)
		r.send(3000, 999, 3001, 0)

		r.stream(0).answer(r.revision(0))
		r.want(3000, "replica")
		r.want(999, "cache")
		r.stream(1).answer(r.revision(0))
		r.want(3001, "replica")
		if err := r.wantEnd(); err == nil || !strings.HasPrefix(err.Error(), "subjects: ") {
			t.Errorf("an empty chunk ends with %v, want an invalid field", err)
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
			t.Errorf("%d chunks are in flight and %d unread, want 2 and 2", inFlight,
				len(r.requests))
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
			t.Errorf("error %v after %d streams, want an overload and none", err, len(r.streams))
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
			t.Errorf("error %v after %d streams, want STALE and none", err, len(r.streams))
		}
	})
}

// TestLaggingReplyIsDropped: the sidecar learns of an opt-out between two chunks, and the stream's
// replica doesn't.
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
			t.Errorf("the chunk is retried at %q, want %q and the end of the first stream",
				again.atLeast, r.revision(0))
		}
		again.answer(r.revision(0))
		if got := r.want(3001, "replica").GetRevision(); got != r.revision(0) {
			t.Errorf("revision %s, want %s", got, r.revision(0))
		}
	})
}

// TestReplyAheadOfTheSidecarIsHeldBack: the next answer from the cache would be older.
func TestReplyAheadOfTheSidecarIsHeldBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newSegmentRig(t, everythingCached)
		r.send(3000)
		r.stream(0).answer(r.revision(1))
		r.want(3000, "cache")
	})
}

// TestRepliesAgeInThePipeline: the caller is slow to take the first reply.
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
				t.Errorf("after %s: age %s and cache_for %s, want the age %s", pause, age, cacheFor,
					wantAge)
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
					t.Errorf("the answers took %s, want %s", took, tt.takes)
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
			t.Errorf("error %v after %s, want STALE after %s", err, took, testBound)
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
			t.Errorf("error %v, want the replica's status", err)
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
				t.Errorf("the segment is marked: %t, want %t", got, hasChecks)
			}
		})
	}
}

// TestSmallListsStayLocal sends chunks that are forwarded only once the segment is a job.
func TestSmallListsStayLocal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newSegmentRig(t, everythingCached)
		r.send(checkcore.MaxListIDs, minForwardedIDs)

		r.want(checkcore.MaxListIDs, "cache")
		r.stream(0).answer(r.revision(0))
		r.want(minForwardedIDs, "replica")
	})
}
