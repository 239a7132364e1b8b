package proxy

import (
	"context"
	"math"
	"sync"
	"time"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/proto/wire"
	"google.golang.org/grpc"
)

// pipelineDepth is the maximum number of chunks in flight.
const pipelineDepth = 4

// finishTimeout limits the wait for the replica's status after the last response.
const finishTimeout = time.Second

// chunkStream is a sidecar's pipelined CheckSegment stream to one replica.
//
// A gRPC stream blocks while it connects, sends and receives. A sidecar can't block there: it reads
// its caller's next chunks in the meantime, and answers from its cache if the replica is late. So
// both directions are queued. The cause of a failure isn't reported, because the sidecar retries
// the chunk in a separate call.
//
// Run needs a dedicated goroutine. One other goroutine may call the remaining methods.
type chunkStream struct {
	ctx    context.Context
	cancel context.CancelFunc

	chunks  chan *wire.Chunk
	replies chan *consentv1.CheckSegmentResponse
}

// newChunkStream returns a stream that inherits ctx's values but not its cancellation. The caller
// must call Finish or Cancel.
func newChunkStream(ctx context.Context) *chunkStream {
	s := &chunkStream{
		chunks:  make(chan *wire.Chunk, pipelineDepth),
		replies: make(chan *consentv1.CheckSegmentResponse, pipelineDepth),
	}
	s.ctx, s.cancel = context.WithCancel(context.WithoutCancel(ctx))
	return s
}

// Send queues a chunk, which must not change afterwards. It doesn't block if fewer than
// pipelineDepth chunks are in flight.
func (s *chunkStream) Send(chunk *wire.Chunk) { s.chunks <- chunk }

// Replies returns the responses in the order of the chunks. The channel is closed when the stream
// has ended or failed.
func (s *chunkStream) Replies() <-chan *consentv1.CheckSegmentResponse { return s.replies }

// Finish gracefully closes an idle stream, so that the replica records the call as successful.
func (s *chunkStream) Finish() {
	close(s.chunks)

	timer := time.AfterFunc(finishTimeout, s.cancel)
	context.AfterFunc(s.ctx, func() { timer.Stop() })
}

// Cancel ends the stream at once, and drops the chunks in flight.
func (s *chunkStream) Cancel() { s.cancel() }

// Run opens the stream with its first message, and returns when the stream has ended.
func (s *chunkStream) Run(replicas grpc.ClientConnInterface, first *consentv1.CheckSegmentRequest) {
	var sender sync.WaitGroup
	defer sender.Wait()
	defer s.cancel()
	defer close(s.replies)

	stream, err := consentv1.NewPermissionServiceClient(replicas).CheckSegment(s.ctx,
		grpc.ForceCodecV2(wire.NewCodec()), grpc.MaxCallRecvMsgSize(math.MaxInt32))
	if err != nil {
		return
	}

	sender.Go(func() { s.send(stream, first) })
	s.receive(stream)
}

// send sends the opening message and then the queued chunks. It needn't report errors, because they
// also terminate s.receive.
func (s *chunkStream) send(stream grpc.ClientStream, first *consentv1.CheckSegmentRequest) {
	if err := stream.SendMsg(first); err != nil {
		return
	}

	for {
		select {
		case <-s.ctx.Done():
			return
		case chunk, isOpen := <-s.chunks:
			if !isOpen {
				_ = stream.CloseSend() // never fails
				return
			}
			if err := stream.SendMsg(chunk); err != nil {
				return
			}
		}
	}
}

// receive queues the responses until the stream ends.
func (s *chunkStream) receive(stream consentv1.PermissionService_CheckSegmentClient) {
	for {
		reply, err := stream.Recv()
		if err != nil {
			return
		}

		select {
		case s.replies <- reply:
		case <-s.ctx.Done():
			return
		}
	}
}
