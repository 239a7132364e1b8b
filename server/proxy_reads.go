package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/answers"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/proto/wire"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/known/durationpb"
)

// A sidecar proxies the requests that it can't answer from its cache, and returns the replica's
// status unchanged. Reads through a sidecar are monotonic: a proxied request carries the local
// revision as its minimum, and a reply is held back until the local state has reached the reply's
// revision. The age of a reply is measured by the local clock from before the request was sent. A
// reply older than the local staleness bound is STALE.

// readRequest is a request with a consistency.
type readRequest interface {
	proto.Message
	GetConsistency() *consentv1.Consistency
}

// hasAge is a reply with the age of its state.
type hasAge interface {
	GetAge() *durationpb.Duration
}

// proxyRead sends a request to the upstream, and fills in the reply. The reply is at least as new
// as the local state.
func (c *core) proxyRead(
	ctx context.Context, method string, r readRequest, reply proto.Message,
) error {
	consistency, err := consistencyOf(r.GetConsistency())
	if err != nil {
		return err
	}
	view, err := c.view(ctx, consistency)
	if err != nil {
		return err
	}
	// If the read is a decision, the replica refuses it.
	return c.proxyReadAt(ctx, c.despiteLoss(view), method, r, reply)
}

// proxyReadAt is proxyRead with a view that meets the request's consistency.
func (c *core) proxyReadAt(
	ctx context.Context, view consent.View, method string, r readRequest, reply proto.Message,
) error {
	named := r.GetConsistency().GetAtLeast() != ""
	setAtLeast(r, c.token(view.Revision))
	return c.proxyFresh(ctx, view, named, reply, func(ctx context.Context) error {
		return c.invokeUpstream(ctx, method, r, reply)
	})
}

// proxyFresh calls the upstream, and adjusts the reply to the local clock and bound. named reports
// whether the caller named a revision.
func (c *core) proxyFresh(
	ctx context.Context, view consent.View, named bool, reply proto.Message,
	call func(context.Context) error,
) error {
	began := c.Now()
	if _, fresh := view.Age(began); !fresh {
		return consent.ErrStale
	}
	callCtx := ctx
	if _, ok := reply.(hasAge); ok { // a later reply would be too old
		var cancel context.CancelFunc
		callCtx, cancel = context.WithTimeout(ctx, view.Bound)
		defer cancel()
	}
	if err := call(callCtx); err != nil {
		// The caller knows neither of the revision that was added to the request, nor of the deadline.
		switch isLate := errors.Is(err, context.DeadlineExceeded) ||
			status.Code(err) == codes.DeadlineExceeded; {
		case isLate && ctx.Err() == nil:
			return consent.ErrStale
		// this process or the replica hasn't seen a restore yet
		case !isLate && !named && errorReason(err) == consentv1.ErrorReason_EPOCH_CHANGED.String():
			return consent.ErrNotReady
		}
		return err
	}
	if err := c.waitForRevision(ctx, reply, view.Bound-c.Now().Sub(began)); err != nil {
		return err
	}
	return c.adjustAge(reply, view.Bound, began)
}

// waitForRevision returns nil once the local state includes the revision of a reply. Otherwise a
// later answer from the cache could be older than this reply. If the changes don't arrive within
// the rest of the bound, the reply is STALE. The local state is stale by then too, because any new
// proof of freshness arrives after the changes.
func (c *core) waitForRevision(ctx context.Context, reply proto.Message, left time.Duration) error {
	versioned, ok := reply.(interface{ GetRevision() string })
	if !ok {
		return nil
	}
	reached, err := consent.ParseRevision(versioned.GetRevision())
	if err != nil || reached == (consent.Revision{}) {
		return err
	}
	waitCtx, cancel := context.WithTimeout(ctx, left)
	defer cancel()
	switch _, err = c.view(waitCtx, consent.Consistency{AtLeast: reached}); {
	case err == nil || ctx.Err() != nil:
		return cmp.Or(ctx.Err(), err)
	case errors.Is(err, consent.ErrEpoch): // a backup was restored meanwhile
		return consent.ErrNotReady
	default:
		return consent.ErrStale
	}
}

// setAtLeast sets the minimum revision of a request. The request belongs to the handler.
func setAtLeast(r readRequest, revision string) {
	message := r.ProtoReflect()
	field := message.Descriptor().Fields().ByName("consistency")
	consistency := (&consentv1.Consistency{
		Requirement: &consentv1.Consistency_AtLeast{AtLeast: revision},
	}).ProtoReflect()
	// keeps the fields of later versions
	consistency.SetUnknown(r.GetConsistency().ProtoReflect().GetUnknown())
	message.Set(field, protoreflect.ValueOfMessage(consistency))
}

// adjustAge replaces a reply's age by its age here and now, and its staleness bound by the local
// one. It subtracts the elapsed time from each cache_for, and limits it to the rest of the bound.
// It also sets allowed, which older replicas leave out.
//
// The replica's state was the newest one at a time no earlier than the age before the request was
// sent. A reply older than the bound returns consent.ErrStale.
func (c *core) adjustAge(reply proto.Message, bound time.Duration, began time.Time) error {
	aged, ok := reply.(hasAge)
	if !ok {
		return nil
	}
	now := c.Now()
	view := consent.View{
		Head: new(consent.Head), FreshAsOf: began.Add(-aged.GetAge().AsDuration()), Bound: bound,
	}
	age, fresh := view.Age(now)
	if aged.GetAge() == nil || !fresh {
		return consent.ErrStale
	}
	current := aged.GetAge()
	current.Seconds, current.Nanos = int64(age/time.Second), int32(age%time.Second)
	elapsed, left := answers.Elapsed(began, now), bound-age
	each := func(results []*consentv1.CheckResult) {
		for _, result := range results {
			if answer := result.GetAnswer(); answer != nil {
				answers.Receive(answer, elapsed, left)
			}
		}
	}
	switch reply := reply.(type) {
	case *consentv1.CheckResponse:
		reply.StalenessBoundMs = wire.ToMillis(bound)
		each(reply.GetResults())
	case *consentv1.BatchCheckResponse:
		reply.StalenessBoundMs = wire.ToMillis(bound)
		for _, item := range reply.GetItems() {
			each(item.GetResults())
		}
	case *consentv1.CheckSegmentResponse:
		reply.StalenessBoundMs = wire.ToMillis(bound)
		reply.CacheFor = answers.ReceiveCacheFor(reply.CacheFor, elapsed, left)
	case *consentv1.ExplainResponse:
		reply.StalenessBoundMs = wire.ToMillis(bound)
		for answer := range answers.Explained(reply) {
			answers.Receive(answer, elapsed, left)
		}
	}
	return nil
}

func (c *core) invokeUpstream(
	ctx context.Context, method string, request, reply proto.Message,
) error {
	ctx, err := c.withCredentials(ctx, method)
	if err != nil {
		return err
	}
	return retryRead(ctx, method, func(upstream *peer.Peer) error {
		return c.Upstream.Invoke(ctx, method, request, reply, proxyCallOptions(upstream)...)
	})
}

// maxReadAttempts is how many replicas a read is sent to if connections fail before a reply.
const maxReadAttempts = 3

// retryRead repeats a read on another replica if the connection of the first one fails. Calls that
// may change something aren't repeated here.
func retryRead(ctx context.Context, method string, call func(*peer.Peer) error) error {
	for attempt := 1; ; attempt++ {
		var upstream peer.Peer
		err := call(&upstream)
		lost := status.Code(err) == codes.Unavailable && errorReason(err) == "" &&
			wasSent(&upstream)
		if !lost || !methodAccess[method].reads || attempt == maxReadAttempts || ctx.Err() != nil {
			return convertProxyError(ctx, method, err, &upstream)
		}
	}
}

// proxyCallOptions accept replies of any size. The library fills in the peer as soon as it has a
// connection for the call.
func proxyCallOptions(upstream *peer.Peer) []grpc.CallOption {
	return []grpc.CallOption{grpc.MaxCallRecvMsgSize(math.MaxInt32), grpc.Peer(upstream)}
}

// proxyChunk sends a chunk of a segment to the upstream. Each chunk needs its own stream, because
// the minimum revision is set once per stream.
func (s *segment) proxyChunk(
	ctx context.Context, view consent.View, chunk *consentv1.CheckSegmentRequest,
) (*consentv1.CheckSegmentResponse, error) {
	request := proto.CloneOf(s.request)
	setAtLeast(request, s.token(view.Revision))
	first := &consentv1.CheckSegmentRequest{
		Message: &consentv1.CheckSegmentRequest_Segment{Segment: request},
	}
	reply := new(consentv1.CheckSegmentResponse)
	named := s.request.GetConsistency().GetAtLeast() != ""
	client := consentv1.NewPermissionServiceClient(s.Upstream)
	err := s.proxyFresh(ctx, view, named, reply, func(ctx context.Context) error {
		const method = consentv1.PermissionService_CheckSegment_FullMethodName
		return retryRead(ctx, method, func(upstream *peer.Peer) error {
			ctx, cancel := context.WithCancel(ctx)
			defer cancel()
			stream, err := client.CheckSegment(ctx, proxyCallOptions(upstream)...)
			if err != nil {
				return err
			}
			if err = stream.SendMsg(first); err == nil {
				err = stream.SendMsg(chunk)
			}
			if err != nil && !errors.Is(err, io.EOF) { // on io.EOF, receiving returns the cause
				return err
			}
			if err := stream.CloseSend(); err != nil {
				return err
			}
			if err := stream.RecvMsg(reply); err != nil {
				return err
			}
			// reads the end of the stream, without which the replica would count it as cancelled
			_, _ = stream.Recv()
			return nil
		})
	})
	return reply, err
}

// errNotConsidered is returned for the reply of a replica that ignores further ids or signals, and
// the denials in them.
var errNotConsidered = fmt.Errorf("the replica doesn't support also_known_as, signals or at, and "+
	"would ignore opt-outs: upgrade the replicas: %w", consent.ErrUpgrade)

// hasConsidered returns an error if a replica's reply doesn't consider all of a question.
func hasConsidered(reply *consentv1.Considered, alsoKnownAs []string, sent *wire.Signals) error {
	if wire.ConsideredOf(reply).Ignored(alsoKnownAs, sent) != nil {
		return errNotConsidered
	}
	return nil
}
