package proxy

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/proto/wire"
	"google.golang.org/grpc"
)

// hungReplica blocks each call until the stream's context ends.
type hungReplica struct {
	grpc.ClientConnInterface
	connects bool
}

func (r hungReplica) NewStream(
	ctx context.Context, _ *grpc.StreamDesc, _ string, _ ...grpc.CallOption,
) (grpc.ClientStream, error) {
	stream := hungStream{ctx: ctx}
	if !r.connects {
		return nil, stream.hang()
	}
	return stream, nil
}

type hungStream struct {
	grpc.ClientStream
	ctx context.Context
}

func (s hungStream) SendMsg(any) error { return s.hang() }
func (s hungStream) RecvMsg(any) error { return s.hang() }

func (s hungStream) hang() error {
	<-s.ctx.Done()
	return s.ctx.Err()
}

// TestHungReplicaBlocksNobody relies on synctest to detect deadlocks and leaked goroutines.
func TestHungReplicaBlocksNobody(t *testing.T) {
	cancelFull := func(s *chunkStream) {
		for range pipelineDepth {
			s.Send(new(wire.Chunk))
		}
		s.Cancel()
	}

	for name, tt := range map[string]struct {
		connects bool
		end      func(*chunkStream)
		takes    time.Duration
	}{
		"cancelled while connecting": {false, cancelFull, 0},
		"cancelled while sending":    {true, cancelFull, 0},
		"finished":                   {true, (*chunkStream).Finish, finishTimeout},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				// Canceling the caller's context doesn't close the stream.
				ctx, cancel := context.WithCancel(t.Context())
				s := newChunkStream(ctx)
				cancel()

				go s.Run(hungReplica{connects: tt.connects}, new(consentv1.CheckSegmentRequest))
				synctest.Wait()

				began := time.Now()
				tt.end(s)
				if _, isOpen := <-s.Replies(); isOpen || time.Since(began) != tt.takes {
					t.Errorf("Replies() open = %t after %s, want it closed after %s",
						isOpen, time.Since(began), tt.takes)
				}
			})
		})
	}
}
