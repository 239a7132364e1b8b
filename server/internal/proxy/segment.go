package proxy

import (
	"context"
	"errors"
	"io"
	"slices"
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
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/protobuf/proto"
)

// A sidecar's cache is optimized for single checks. It is half as fast per id as a replica, and
// rarely holds every record in a large chunk. A sidecar therefore forwards large chunks without
// consulting its cache, pipelining them on one stream. Trade-off: segments put load on the replicas
// even if their records are cached.
//
// The pipeline is only a prefetch. A prefetched response is used if it still meets the freshness
// rules for proxied reads when its turn comes. Otherwise the chunk is handled like a small one:
// from the cache if possible, or else by proxyChunk. This keeps errors and failover on one code
// path.
//
// Until a segment exceeds checkcore.MaxListIDs ids, it counts as a small list: its chunks are
// served from the cache, and misses are fetched. Beyond that, misses aren't fetched, so that a bulk
// job sending small chunks can't flush the cache.
//
// One stream per chunk would be simpler, but chunks could reach different replicas, which breaks
// monotonic reads, and one job would occupy several pacer slots.

const (
	// minForwardedIDs is the smallest chunk size for which forwarding is faster than cache lookups.
	minForwardedIDs = 1000
	// maxPipelineBytes is the total size of queued ids at which a sidecar stops reading ahead.
	maxPipelineBytes = 2 << 20

	// maxHedgeDelay is the longest wait for a replica's response before trying the cache.
	maxHedgeDelay = 100 * time.Millisecond
	// forwardingBackoff is how long to prefer the cache after it answers faster than a replica.
	forwardingBackoff = time.Second
)

// duringChecksHeader is set on a forwarded segment stream if the sidecar is also serving checks.
// The replica may share the sidecar's machine, so it throttles the segment as if it were serving
// those checks itself.
const duringChecksHeader = "consentd-during-checks"

// errUnusableResponse is returned when the pipeline fails or its response must be discarded. It
// never reaches API callers.
var errUnusableResponse = errors.New("no usable response from the pipeline")

// IsDuringChecks reports whether a segment comes from a sidecar that is answering checks.
func IsDuringChecks(ctx context.Context) bool {
	return metadata.ValueFromIncomingContext(ctx, duringChecksHeader) != nil
}

// SegmentCache answers the chunks of one segment from a sidecar's cache.
type SegmentCache interface {
	// DecideLocally answers a chunk from the cache. If the chunk must be forwarded, it returns
	// readview.ErrWouldBlock and a view that satisfies the segment's consistency requirement.
	DecideLocally(
		ctx context.Context, chunk *wire.Chunk, ids convert.IDList, isSmall bool,
	) (*consentv1.CheckSegmentResponse, backend.View, error)
}

// Segment answers the chunks on a stream in order, each from the cache or by a replica. The request
// is the stream's first message, which the handler has received and validated.
func (p *Proxy) Segment(
	caller grpc.ServerStream, request *consentv1.Segment, cache SegmentCache,
) error {
	segment := segmentProxy{Proxy: p, request: request, caller: caller, cache: cache}
	return segment.run(caller.Context())
}

// segmentProxy answers the chunks of a segment on a sidecar. It belongs to the handler's goroutine.
type segmentProxy struct {
	*Proxy
	request *consentv1.Segment
	caller  grpc.ServerStream
	cache   SegmentCache

	// queue contains the unanswered chunks, oldest first. The first inFlight of them are forwarded.
	queue    []*queuedChunk
	inFlight int
	// replica is nil when no chunks are in flight, so that an idle segment doesn't occupy a stream
	// on the connection shared with checks.
	replica      *chunkStream
	backoffUntil time.Time

	// reading receives the next message from the read-ahead goroutine. It is nil if none is
	// running.
	reading chan *queuedChunk
	// received is the total number of ids received. It is owned by the reading goroutine.
	received int
}

// queuedChunk is a message from the caller, or the error that ended its stream.
type queuedChunk struct {
	message wire.Chunk
	ids     convert.IDList
	isSmall bool // the segment has at most checkcore.MaxListIDs ids so far
	err     error

	// These fields are set when the chunk is forwarded.
	view     backend.View // the response must be at least as new as this view
	sentAt   time.Time
	response *consentv1.CheckSegmentResponse // nil until it has arrived
}

// run answers the caller's chunks in order.
func (p *segmentProxy) run(ctx context.Context) error {
	defer p.cancelPipeline()

	for {
		if len(p.queue) == 0 {
			p.queue = append(p.queue, p.nextChunk())
		}
		oldest := p.queue[0]
		if oldest.err != nil {
			return rpcerror.IgnoreEOF(oldest.err)
		}

		response, err := p.answer(ctx, oldest)
		if err != nil {
			return err
		}
		p.dequeue()

		if err := p.caller.SendMsg(response); err != nil {
			return err
		}
	}
}

// nextChunk waits for the caller's next message.
func (p *segmentProxy) nextChunk() *queuedChunk {
	if p.reading == nil {
		c := new(queuedChunk)
		c.err = p.receive(c)
		return c
	}

	c := <-p.reading
	p.reading = nil
	return c
}

// receive reads and validates the caller's next message.
func (p *segmentProxy) receive(c *queuedChunk) (err error) {
	if err := p.caller.RecvMsg(&c.message); err != nil {
		return err
	}

	c.ids, err = convert.ChunkIDs(&c.message)
	p.received += c.ids.Len()
	c.isSmall = p.received <= checkcore.MaxListIDs
	return err
}

// dequeue removes the oldest chunk. If it was the last one in flight, dequeue also closes the
// upstream stream.
func (p *segmentProxy) dequeue() {
	p.queue = slices.Delete(p.queue, 0, 1)
	if p.inFlight == 0 {
		return
	}

	p.inFlight--
	if p.inFlight == 0 {
		p.replica.Finish()
		p.replica = nil
	}
}

// cancelPipeline drops the responses to the chunks in flight. The chunks stay in the queue.
func (p *segmentProxy) cancelPipeline() {
	if p.replica != nil {
		p.replica.Cancel()
	}
	p.replica = nil
	p.inFlight = 0
}

// answer returns the response to the oldest queued chunk. As on a replica, admission capacity is
// reserved for one chunk at a time.
func (p *segmentProxy) answer(
	ctx context.Context, oldest *queuedChunk,
) (*consentv1.CheckSegmentResponse, error) {
	held, err := p.gate.AcquireList(ctx, oldest.ids.Len(), oldest.isSmall)
	if err != nil {
		return nil, err
	}
	defer held.Release()

	if p.inFlight == 0 && p.shouldForward(oldest) {
		if err := p.forward(ctx, oldest, readview.Blocking); err != nil {
			return nil, err
		}
	}
	if p.inFlight > 0 {
		return p.answerForwarded(ctx, oldest)
	}

	response, view, err := p.cache.DecideLocally(ctx, &oldest.message, oldest.ids, oldest.isSmall)
	if errors.Is(err, readview.ErrWouldBlock) {
		return p.proxyChunk(ctx, view, oldest.message.Message())
	}
	return response, err
}

// answerForwarded answers a chunk that was already sent to a replica. If it falls back to the cache
// or a new stream, it cancels the other chunks in flight, because their responses could reflect an
// older state than this one.
func (p *segmentProxy) answerForwarded(
	ctx context.Context, oldest *queuedChunk,
) (*consentv1.CheckSegmentResponse, error) {
	// Try the cache early if the replica is slow: during an outage, the cache is usable only until
	// its age exceeds the staleness bound.
	age, _ := oldest.view.Age(p.now())
	hedgeDelay := min(maxHedgeDelay, (oldest.view.Bound-age)/4)
	pipelineErr := p.awaitResponse(ctx, oldest, hedgeDelay)
	if pipelineErr == nil {
		return oldest.response, nil
	}
	isLate := errors.Is(pipelineErr, context.DeadlineExceeded)

	response, view, err := p.cache.DecideLocally(ctx, &oldest.message, oldest.ids, oldest.isSmall)
	if !errors.Is(err, readview.ErrWouldBlock) {
		if isLate {
			p.backoffUntil = p.now().Add(forwardingBackoff)
		}
		p.cancelPipeline()
		return response, err
	}

	untilStale := oldest.view.Bound - p.now().Sub(oldest.sentAt)
	if isLate && p.awaitResponse(ctx, oldest, untilStale) == nil {
		return oldest.response, nil
	}

	p.cancelPipeline()
	return p.proxyChunk(ctx, view, oldest.message.Message())
}

// awaitResponse waits until the oldest chunk's response is ready to send to the caller. On timeout,
// it returns context.DeadlineExceeded and may be called again.
func (p *segmentProxy) awaitResponse(
	ctx context.Context, oldest *queuedChunk, timeout time.Duration,
) error {
	waitCtx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	for oldest.response == nil {
		p.fillPipeline(ctx)

		select {
		case response, isOpen := <-p.replica.Replies():
			if !isOpen {
				return errUnusableResponse
			}
			oldest.response = response
		case next := <-p.reading:
			p.reading = nil
			p.queue = append(p.queue, next)
		case <-waitCtx.Done():
			return waitCtx.Err()
		}
	}

	// Discard a response that is older than this chunk's view. The stream enforces only the first
	// chunk's revision, so a lagging replica could miss an opt-out that the sidecar already serves.
	revision, err := consent.ParseRevision(oldest.response.GetRevision())
	required := oldest.view.Revision
	if err != nil || revision.Epoch != required.Epoch || revision.Index < required.Index {
		return errUnusableResponse
	}

	if err := p.waitForRevision(waitCtx, oldest.response, oldest.view.Bound); err != nil {
		return err
	}
	return p.adjustAge(oldest.response, oldest.view.Bound, oldest.sentAt)
}

// fillPipeline forwards queued chunks, then starts reading the next message if the pipeline has
// room. It stops at the first chunk that can't be forwarded yet, leaving it to be handled at the
// head of the queue.
func (p *segmentProxy) fillPipeline(ctx context.Context) {
	for _, c := range p.queue[p.inFlight:] {
		if !p.shouldForward(c) {
			return
		}
		if err := p.forward(ctx, c, readview.NonBlocking); err != nil {
			return
		}
	}

	bytes := 0
	for _, c := range p.queue {
		bytes += c.ids.Bytes()
	}
	hasRoom := len(p.queue) < pipelineDepth && bytes < maxPipelineBytes
	if !hasRoom || p.reading != nil {
		return
	}

	// The goroutine may stay blocked on the caller's next message until the call ends.
	reading := make(chan *queuedChunk, 1)
	p.reading = reading
	p.tasks.Go(func() {
		c := new(queuedChunk)
		c.err = p.tasks.Try(ctx, func() error { return p.receive(c) })
		reading <- c
	})
}

// shouldForward reports whether to send a chunk to a replica before trying the cache.
func (p *segmentProxy) shouldForward(c *queuedChunk) bool {
	isLarge := !c.isSmall && c.ids.Len() >= minForwardedIDs
	return c.err == nil && isLarge && !p.now().Before(p.backoffUntil)
}

// forward sends the first queued chunk that isn't in flight. It fails unless the sidecar has a
// fresh view that satisfies the segment's consistency requirement.
func (p *segmentProxy) forward(ctx context.Context, c *queuedChunk, mode readview.Mode) error {
	// Forward even if the tenant is unknown here, because this sidecar may just not follow it.
	view, _, err := p.views.Tenant(ctx, p.request.GetTenant(), p.request.GetConsistency(), mode)
	if err != nil && !errors.Is(err, consent.ErrUnknownTenant) {
		return err
	}
	now := p.now()
	if _, fresh := view.Age(now); !fresh {
		return consent.ErrStale
	}

	if p.replica == nil {
		if p.pacer.HasChecks() {
			ctx = metadata.AppendToOutgoingContext(ctx, duringChecksHeader, "1")
		}
		replica := newChunkStream(ctx)
		first := p.firstMessage(view)
		p.tasks.Go(func() { replica.Run(p.upstream, first) })
		p.replica = replica
	}

	c.view = view
	c.sentAt = now
	c.response = nil
	p.replica.Send(&c.message)
	p.inFlight++
	return nil
}

// firstMessage returns the opening message for an upstream stream, with view's revision as the
// minimum.
func (p *segmentProxy) firstMessage(view backend.View) *consentv1.CheckSegmentRequest {
	request := proto.CloneOf(p.request)
	setAtLeast(request, p.views.Token(view.Revision))
	return &consentv1.CheckSegmentRequest{
		Message: &consentv1.CheckSegmentRequest_Segment{Segment: request},
	}
}

// proxyChunk sends a chunk to a replica on a dedicated stream, and retries on another replica if
// the connection fails.
func (p *segmentProxy) proxyChunk(
	ctx context.Context, view backend.View, chunk *consentv1.CheckSegmentRequest,
) (*consentv1.CheckSegmentResponse, error) {
	first := p.firstMessage(view)
	response := new(consentv1.CheckSegmentResponse)
	call := func(ctx context.Context) error {
		const method = consentv1.PermissionService_CheckSegment_FullMethodName
		return retryRead(ctx, method, func(upstream *peer.Peer) error {
			return p.exchangeChunk(ctx, first, chunk, response, upstream)
		})
	}

	namesRevision := p.request.GetConsistency().GetAtLeast() != ""
	err := p.callFresh(ctx, view, namesRevision, response, call)
	return response, err
}

// exchangeChunk opens a stream to a replica, sends the first message of a segment and one chunk,
// and fills in the response.
func (p *Proxy) exchangeChunk(
	ctx context.Context, first, chunk *consentv1.CheckSegmentRequest,
	response *consentv1.CheckSegmentResponse, upstream *peer.Peer,
) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	client := consentv1.NewPermissionServiceClient(p.upstream)
	stream, err := client.CheckSegment(ctx, callOptions(upstream)...)
	if err != nil {
		return err
	}

	for _, message := range [...]*consentv1.CheckSegmentRequest{first, chunk} {
		err := stream.SendMsg(message)
		if errors.Is(err, io.EOF) {
			// The stream has ended, and RecvMsg returns the cause.
			break
		}
		if err != nil {
			return err
		}
	}
	if err := stream.CloseSend(); err != nil {
		return err
	}

	if err := stream.RecvMsg(response); err != nil {
		return err
	}

	// Read to EOF, or the replica would record the call as canceled.
	_, _ = stream.Recv()
	return nil
}
