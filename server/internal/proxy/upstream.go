package proxy

import (
	"context"
	"math"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/apierrors"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/internal/auth"
	"github.com/consentd/consentd/server/internal/propagation"
	"github.com/consentd/consentd/server/internal/rpcerror"
	"github.com/consentd/consentd/server/transport"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
)

// usesSidecarCredentials are the methods that a sidecar calls with its own credentials, after
// authorizing the caller itself.
var usesSidecarCredentials = map[string]bool{
	consentv1.PermissionService_Check_FullMethodName:         true,
	consentv1.PermissionService_BatchCheck_FullMethodName:    true,
	consentv1.PermissionService_CheckSegment_FullMethodName:  true,
	consentv1.PermissionService_CheckDeletion_FullMethodName: true,
}

// withCredentials returns the context for a call to a replica.
func (p *Proxy) withCredentials(ctx context.Context, method string) (context.Context, error) {
	if usesSidecarCredentials[method] {
		return ctx, nil
	}

	headers, err := p.gate.ForwardedCredentials(ctx, method, p.isPlaintext)
	if err != nil {
		return nil, err
	}
	cluster := metadata.ValueFromIncomingContext(ctx, apierrors.ClusterHeader)
	headers.Set(apierrors.ClusterHeader, cluster...)
	return metadata.NewOutgoingContext(ctx, headers), nil
}

// convertError translates an upstream error for the caller, passing through the replica's status if
// there is one. The message never contains request data.
func convertError(ctx context.Context, method string, err error, upstream *peer.Peer) error {
	if err == nil {
		return nil
	}

	switch {
	case isRefusal(err) && usesSidecarCredentials[method]:
		// The replica rejected the sidecar's credentials, not the caller's.
		return rpcerror.WithText(consent.ErrNotReady, "the replicas rejected this sidecar's "+
			"credentials ("+
			status.Convert(err).Message()+"): correct its --upstream-token-file or "+
			"--upstream-tls-cert")
	case rpcerror.ReasonOf(err) != "":
		// A status with an error reason came from the replica, so pass it through.
		return err
	case ctx.Err() != nil:
		return ctx.Err()
	}

	failure := upstreamConnectionError(method, err, transport.WasSent(upstream))
	if apierrors.IsOtherCluster(err) {
		return apierrors.MarkOtherCluster(failure)
	}
	return failure
}

// isRefusal reports whether a replica rejected a call for its credentials.
func isRefusal(err error) bool {
	code := status.Code(err)
	return code == codes.Unauthenticated || code == codes.PermissionDenied
}

// upstreamConnectionError returns the error for a proxied call whose connection has failed. A read
// can simply be retried. Any other call may have had an effect, if it was sent.
func upstreamConnectionError(method string, err error, sent bool) error {
	cause := apierrors.ConnectionCause(status.Convert(err).Message())
	isRead := auth.IsReadOnly(method)

	switch {
	case isRead && sent:
		return rpcerror.WithText(consent.ErrNotReady,
			"the replica didn't respond ("+cause+"): try again")
	case isRead:
		return rpcerror.WithText(consent.ErrNotReady,
			"no replica can be reached ("+cause+"): try again in a moment")
	case sent:
		return rpcerror.WithText(consent.ErrOutcomeUnknown, "the connection was lost before the "+
			"replica responded ("+cause+"), so the outcome is unknown: retry the call, with the "+
			"same request id if it is a write")
	default:
		return rpcerror.WithText(consent.ErrNotWritten,
			"no replica can be reached ("+cause+"), so nothing was written: the cluster may have "+
				"lost its quorum; run 'consentd cluster status' against the replicas, and retry")
	}
}

// setWaitFor modifies a request in place. The handler owns the request.
func setWaitFor(r propagation.Write, value consentv1.WaitFor) {
	switch r := r.(type) {
	case *consentv1.WriteEventsRequest:
		r.WaitFor = value
	case *consentv1.RecordSignalRequest:
		r.WaitFor = value
	}
}

// invoke makes a unary call to a replica, with the right credentials.
func (p *Proxy) invoke(
	ctx context.Context, method string, request, response proto.Message,
) error {
	ctx, err := p.withCredentials(ctx, method)
	if err != nil {
		return err
	}
	return p.send(ctx, method, request, response)
}

// countRecords serves CountRecords to every caller that may check here, because commands verify the
// ids of a segment with it. It uses the sidecar's credentials, like a check. If those don't cover
// the tenant, the caller's token may.
func (p *Proxy) countRecords(ctx context.Context, request, response proto.Message) error {
	const method = consentv1.RecordService_CountRecords_FullMethodName
	if err := p.send(auth.AsOptional(ctx), method, request, response); !isRefusal(err) {
		return err
	}
	return p.invoke(ctx, method, request, response)
}

// send makes a unary call to a replica. It uses the sidecar's credentials, unless ctx has forwarded
// ones.
func (p *Proxy) send(ctx context.Context, method string, request, response proto.Message) error {
	return retryRead(ctx, method, func(upstream *peer.Peer) error {
		return p.upstream.Invoke(ctx, method, request, response, callOptions(upstream)...)
	})
}

// maxReadAttempts limits the attempts of a read whose connection fails before the response.
const maxReadAttempts = 3

// retryRead retries a read on another replica if its connection fails. Calls that may change
// something aren't retried here.
func retryRead(ctx context.Context, method string, call func(*peer.Peer) error) error {
	for attempt := 1; ; attempt++ {
		var upstream peer.Peer
		err := call(&upstream)

		// UNAVAILABLE without a reason means that the connection broke, because a replica's own
		// errors always have a reason.
		isLost := status.Code(err) == codes.Unavailable && rpcerror.ReasonOf(err) == "" &&
			transport.WasSent(&upstream)
		mayRetry := isLost && auth.IsReadOnly(method) && attempt < maxReadAttempts
		if !mayRetry || ctx.Err() != nil {
			return convertError(ctx, method, err, &upstream)
		}
	}
}

// callOptions accept responses of any size, and fill in upstream for transport.WasSent.
func callOptions(upstream *peer.Peer) []grpc.CallOption {
	return []grpc.CallOption{grpc.MaxCallRecvMsgSize(math.MaxInt32), grpc.Peer(upstream)}
}
