package server

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"sync/atomic"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/apierrors"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/internal/rpcerror"
	"github.com/consentd/consentd/server/internal/rpcmethod"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
)

// proxiedServices are proxied as a whole. They are registered from their descriptors under their
// own names, so that reflection, health and metrics are the same as on a replica.
var proxiedServices = []*grpc.ServiceDesc{
	&consentv1.RecordService_ServiceDesc, &consentv1.PolicyService_ServiceDesc,
	&consentv1.ClusterService_ServiceDesc, &consentv1.WatchService_ServiceDesc,
	&consentv1.CallerService_ServiceDesc,
}

// proxiedMethod proxies the calls of one method.
type proxiedMethod struct {
	*core
	rpcmethod.Method
	desc *grpc.StreamDesc
}

// proxiedService returns a service description with proxied methods.
func (c *core) proxiedService(like *grpc.ServiceDesc) (*grpc.ServiceDesc, error) {
	name := protoreflect.FullName(like.ServiceName)
	found, err := protoregistry.GlobalFiles.FindDescriptorByName(name)
	if err != nil {
		return nil, err
	}
	methods := found.(protoreflect.ServiceDescriptor).Methods() //nolint:errcheck // it is a service
	proxied := &grpc.ServiceDesc{ServiceName: like.ServiceName, Metadata: like.Metadata}
	for i := range methods.Len() {
		called, err := rpcmethod.Of(methods.Get(i))
		if err != nil {
			return nil, err
		}
		m := &proxiedMethod{core: c, Method: called}
		m.desc = &grpc.StreamDesc{
			StreamName: string(methods.Get(i).Name()), Handler: m.handleStream,
			ClientStreams: m.ClientStreams, ServerStreams: m.ServerStreams,
		}
		if m.ClientStreams || m.ServerStreams {
			proxied.Streams = append(proxied.Streams, *m.desc)
		} else {
			proxied.Methods = append(proxied.Methods, grpc.MethodDesc{
				MethodName: m.desc.StreamName, Handler: m.handle,
			})
		}
	}
	return proxied, nil
}

func (m *proxiedMethod) handle(
	_ any, ctx context.Context, decode func(any) error, //nolint:revive // the library's order
	interceptor grpc.UnaryServerInterceptor,
) (any, error) {
	request := m.Input.New().Interface()
	if err := decode(request); err != nil {
		return nil, err
	}
	return interceptor(ctx, request, &grpc.UnaryServerInfo{FullMethod: m.Name}, func(
		ctx context.Context, _ any,
	) (any, error) {
		reply := m.Output.New().Interface()
		if r, ok := request.(readRequest); ok {
			return reply, m.proxyRead(ctx, m.Name, r, reply)
		}
		// The replica only commits a write that has to be in effect everywhere, and acknowledge waits
		// here: at the replica each such call would occupy one of the connection's streams for as long
		// as the bound. The replica waits only while the cluster's bound is unknown here.
		switch write, ok := awaitedWriteOf(request); {
		case !ok || !waitsEverywhere(write):
		case m.everywhereWithin() <= 0:
			defer setWaitFor(write, consentv1.WaitFor_WAIT_FOR_COMMITTED) // nothing is left to wait for
		default:
			if err := m.checkWaitFor(ctx, write); err != nil {
				return nil, err
			}
			setWaitFor(write, consentv1.WaitFor_WAIT_FOR_COMMITTED)
			defer setWaitFor(write, consentv1.WaitFor_WAIT_FOR_EVERYWHERE)
		}
		err := m.invokeUpstream(ctx, m.Name, request, reply)
		if err == nil {
			m.waitForWrite(ctx, reply)
		}
		return reply, err
	})
}

// waitForWrite waits until the local state includes a write, for an eighth of the bound at most. A
// caller then usually reads its own writes, as on the replica. Only at_least guarantees it.
func (c *core) waitForWrite(ctx context.Context, reply proto.Message) {
	var written string
	switch reply := reply.(type) {
	case interface{ GetRevision() string }:
		written = reply.GetRevision()
	case *consentv1.PutPolicyResponse:
		written = reply.GetPolicy().GetRevision()
	}
	revision, err := consent.ParseRevision(written)
	if err != nil {
		return
	}
	_, _ = c.viewSoon(ctx, revision) // the write has succeeded in any case
}

// viewSoon returns the local view once it includes a revision. It waits for an eighth of the bound,
// and at most half of the time until the caller's deadline.
func (c *core) viewSoon(ctx context.Context, revision consent.Revision) (consent.View, error) {
	view, err := c.view(ctx, consent.Consistency{})
	if err != nil {
		return view, err
	}
	wait := c.despiteLoss(view).Bound / 8
	if deadline, ok := ctx.Deadline(); ok {
		wait = min(wait, deadline.Sub(c.Now())/2)
	}
	ctx, cancel := context.WithTimeout(ctx, wait)
	defer cancel()
	return c.view(ctx, consent.Consistency{AtLeast: revision})
}

func (m *proxiedMethod) handleStream(_ any, caller grpc.ServerStream) error {
	// a change stream is long-lived and mostly idle
	if m.Name != consentv1.WatchService_Watch_FullMethodName {
		held, err := m.admission.acquire(m.callerLoad(caller.Context()))
		if err != nil {
			return err
		}
		defer held.release()
	}
	ctx, err := m.withCredentials(caller.Context(), m.Name)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	var upstream peer.Peer
	replica, err := m.Upstream.NewStream(ctx, m.desc, m.Name, proxyCallOptions(&upstream)...)
	if err != nil {
		return convertProxyError(ctx, m.Name, err, &upstream)
	}
	var requestsDone atomic.Bool // the end of the requests was forwarded, or never will be
	m.streams.Go(func() {        // may stay blocked on the caller's next message until the call ends
		// on io.EOF, receiving returns the cause
		if err := ignoreEOF(m.forwardRequests(caller, replica, &requestsDone)); err != nil {
			cancel(err)
		}
	})
	// This cancels no call that has forwarded all its requests: a complete restore, for example,
	// can't be undone.
	defer context.AfterFunc(m.draining, func() {
		if requestsDone.CompareAndSwap(false, true) {
			cancel(rpcerror.ErrDraining)
		}
	})()
	var last proto.Message
	for last == nil || m.ServerStreams {
		reply := m.Output.New().Interface()
		if err := replica.RecvMsg(reply); errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return cmp.Or(context.Cause(ctx), convertProxyError(ctx, m.Name, err, &upstream))
		}
		if err := caller.SendMsg(reply); err != nil {
			return cmp.Or(context.Cause(ctx), err)
		}
		last = reply
	}
	m.waitForWrite(ctx, last)
	return nil
}

// forwardRequests forwards the caller's messages, and then the end of them.
func (m *proxiedMethod) forwardRequests(
	caller grpc.ServerStream, replica grpc.ClientStream, done *atomic.Bool,
) error {
	for {
		request := m.Input.New().Interface()
		switch err := caller.RecvMsg(request); {
		case errors.Is(err, io.EOF) && m.draining.Err() != nil:
			return rpcerror.ErrDraining
		case errors.Is(err, io.EOF) && done.CompareAndSwap(false, true): // or else it was cancelled
			return replica.CloseSend()
		case err != nil:
			return err
		}
		if err := replica.SendMsg(request); err != nil {
			return err
		}
	}
}

// A sidecar asks replicas with two credentials. Its own is for checks and the change stream, and
// comes from its connection. Every other call has the token of the sidecar's caller, so that the
// caller has the same rights as on a replica, and the history names the right one. Such a call is
// marked as forwarded: the connection then adds no token of the sidecar, and replicas ignore the
// sidecar's certificate.

// ownChecks are calls with the sidecar's own credential. It has checked the role of its caller.
var ownChecks = map[string]bool{
	consentv1.PermissionService_Check_FullMethodName:        true,
	consentv1.PermissionService_BatchCheck_FullMethodName:   true,
	consentv1.PermissionService_CheckSegment_FullMethodName: true,
}

// withCredentials returns the context for a call to a replica.
func (c *core) withCredentials(ctx context.Context, method string) (context.Context, error) {
	if ownChecks[method] {
		return ctx, nil
	}
	tokens := metadata.ValueFromIncomingContext(ctx, tokenHeader)
	switch {
	case len(tokens) == 0 && c.authorizer != nil:
		return nil, rpcerror.Public(fmt.Errorf("%w: a sidecar can't forward the caller's certificate: "+
			"send a token, or call a replica directly", errPermission))
	case len(tokens) > 0 && c.PlaintextUpstream:
		return nil, rpcerror.Public(fmt.Errorf("%w: this sidecar forwards no tokens, because it reaches "+
			"the replicas without TLS: start it with --upstream-tls-ca, or call a replica directly",
			errPermission))
	}
	md := metadata.MD{forwardedHeader: {"1"}}
	for _, name := range []string{tokenHeader, extraHeader, apierrors.ClusterHeader} {
		md.Set(name, metadata.ValueFromIncomingContext(ctx, name)...)
	}
	return metadata.NewOutgoingContext(ctx, md), nil
}

// convertProxyError returns the error for the caller of a proxied call. It is the replica's status
// if there is one. Otherwise it depends on the connection: without one the call can't have arrived,
// and with one it may have had an effect. No message has text from a request.
func convertProxyError(ctx context.Context, method string, err error, upstream *peer.Peer) error {
	code := status.Code(err)
	switch {
	case err == nil:
		return nil
	// the replica refused the sidecar's own credential, and its caller has done nothing wrong
	case ownChecks[method] && (code == codes.Unauthenticated || code == codes.PermissionDenied):
		return rpcerror.WithText(consent.ErrNotReady, "the replicas refuse this sidecar ("+
			status.Convert(err).Message()+"): correct its --upstream-token-file or --upstream-tls-cert")
	case errorReason(err) != "":
		return err
	case ctx.Err() != nil:
		return ctx.Err()
	}
	cause := apierrors.ConnectionCause(status.Convert(err).Message())
	switch changes, sent := !methodAccess[method].reads, wasSent(upstream); {
	case !changes && sent:
		return rpcerror.WithText(consent.ErrNotReady, "the replica didn't answer ("+cause+"): try again")
	case !changes:
		return rpcerror.WithText(consent.ErrNotReady, "no replica can be reached ("+cause+"): try again in a "+
			"moment")
	case sent:
		return rpcerror.WithText(consent.ErrOutcomeUnknown, "the connection ended before the replica "+
			"answered ("+cause+"), so the outcome is unknown: repeat the call, for a write with the "+
			"same request id")
	default:
		return rpcerror.WithText(consent.ErrNotWritten, "no replica can be reached ("+cause+"), so nothing "+
			"was done: try again")
	}
}

// wasSent reports whether a finished call was sent to a replica.
func wasSent(upstream *peer.Peer) bool { return upstream.Addr != nil || upstream.AuthInfo != nil }

// errorReason returns the reason in an error of consentd, or an empty string.
func errorReason(err error) string { return rpcerror.Reason(status.Convert(err)) }
