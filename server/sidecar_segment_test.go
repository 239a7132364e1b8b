package server

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/checkcore"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/proto/wire"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/metadata"
)

// TestSegmentSurvivesLostConnection drops a real connection with several chunks in flight. Each
// chunk has an opt-out at a different position, so that mismatched responses are detected.
func TestSegmentSurvivesLostConnection(t *testing.T) {
	const chunks, cutAt = 12, 3
	const chunkIDs = checkcore.MaxListIDs + 1
	r := newRig(t)
	r.write(t, eventOf("bob", consentv1.EventKind_EVENT_KIND_WITHDRAWN))

	replica := must[*Server](t)(New(Options{State: r.memory}))
	listener := &cuttingListener{Listener: must[net.Listener](t)(net.Listen("tcp", "127.0.0.1:0"))}
	served := make(chan error, 1)
	go func() { served <- replica.Serve(listener) }()
	t.Cleanup(func() {
		if err := errors.Join(replica.Drain(background(t)), <-served); err != nil {
			t.Error(err)
		}
	})

	var records atomic.Int32
	r.memory.failWith(func(call string) error {
		if call == "Record" && records.Add(1) == cutAt*chunkIDs {
			listener.cut()
		}
		return nil
	})

	upstream := must[*grpc.ClientConn](t)(grpc.NewClient("passthrough:///"+listener.Addr().String(),
		grpc.WithTransportCredentials(insecure.NewCredentials())))
	t.Cleanup(func() { upstream.Close() })
	_, conn := serve(t, Options{
		State: &memoryCache{State: r.memory, isCached: nothingCached}, Upstream: upstream,
	})

	stream := must[consentv1.PermissionService_CheckSegmentClient](t)(
		consentv1.NewPermissionServiceClient(conn).CheckSegment(background(t)))
	_ = stream.Send(&consentv1.CheckSegmentRequest{Message: &consentv1.CheckSegmentRequest_Segment{
		Segment: &consentv1.Segment{
			Permission: "recommendations/web", Form: consentv1.SegmentForm_SEGMENT_FORM_REASONS,
		},
	}})
	for i := range chunks {
		ids := make([]string, chunkIDs)
		for n := range ids {
			ids[n] = fmt.Sprintf("s%d", n)
		}
		ids[i] = "bob"

		list := packed(ids...)
		if i%2 == 1 {
			list = &consentv1.SubjectList{Ids: ids}
		}
		_ = stream.Send(&consentv1.CheckSegmentRequest{
			Message: &consentv1.CheckSegmentRequest_Subjects{Subjects: list},
		})
	}

	for i := range chunks {
		reply := must[*consentv1.CheckSegmentResponse](t)(stream.Recv())
		if at := slices.Index(reply.GetAnswers(), byte(consent.ReasonWithdrawn)); at != i {
			t.Errorf("response %d: opt-out position = %d, want %d", i, at, i)
		}
	}
	if records.Load() < chunks*chunkIDs {
		t.Errorf("replica read %d records, want at least %d", records.Load(), chunks*chunkIDs)
	}
}

// oneChunkStream is a fake CheckSegment stream with a single chunk.
type oneChunkStream struct {
	grpc.ServerStream
	ctx      context.Context
	received int
}

func (s *oneChunkStream) Context() context.Context { return s.ctx }

func (s *oneChunkStream) SendMsg(any) error { return nil }

func (s *oneChunkStream) RecvMsg(into any) error {
	s.received++
	switch chunk := into.(*wire.Chunk); s.received {
	case 1:
		chunk.Other = &consentv1.CheckSegmentRequest{
			Message: &consentv1.CheckSegmentRequest_Segment{
				Segment: &consentv1.Segment{Permission: "crm_storage"},
			},
		}
	case 2:
		const ids = checkcore.MaxListIDs + 1 // the pacer treats smaller lists as checks
		chunk.Packed, chunk.Lengths = strings.Repeat("a", ids), slices.Repeat([]uint32{1}, ids)
	default:
		return io.EOF
	}
	return nil
}

// TestReplicaPacesSegmentForSidecarsChecks checks that a replica throttles a segment if the request
// header shows that the sidecar is serving checks.
func TestReplicaPacesSegmentForSidecarsChecks(t *testing.T) {
	for hasChecks, header := range map[bool]metadata.MD{
		false: {}, true: {"consentd-during-checks": {"1"}},
	} {
		synctest.Test(t, func(t *testing.T) {
			service, _ := newCheck(t, 1)
			stream := &oneChunkStream{ctx: metadata.NewIncomingContext(t.Context(), header)}
			if err := service.checkSegment(nil, stream); err != nil {
				t.Fatal(err)
			}

			if got := service.pacer.HasChecks(); got != hasChecks {
				t.Errorf("pacer.HasChecks() = %t, want %t", got, hasChecks)
			}
			synctest.Wait() // wait for the pacer's goroutine
		})
	}
}
