package server

import (
	"cmp"
	"context"
	"errors"
	"io"
	"sync/atomic"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/apierrors"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/internal/auth"
	"github.com/consentd/consentd/server/internal/propagation"
	"github.com/consentd/consentd/server/internal/rpcerror"
	"github.com/consentd/consentd/server/internal/rpcmethod"
	"github.com/consentd/consentd/server/internal/transport"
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
	*sharedState
	rpcmethod.Method
	desc *grpc.StreamDesc
}

// proxiedService returns a service description with proxied methods.
func (c *sharedState) proxiedService(like *grpc.ServiceDesc) (*grpc.ServiceDesc, error) {
	name := protoreflect.FullName(like.ServiceName)
	found, err := protoregistry.GlobalFiles.FindDescriptorByName(name)
	if err != nil {
		return nil, err
	}
	methods := found.(protoreflect.ServiceDescriptor).Methods() //nolint:errcheck // it is a service

	service := &grpc.ServiceDesc{ServiceName: like.ServiceName, Metadata: like.Metadata}
	for i := range methods.Len() {
		method, err := rpcmethod.Of(methods.Get(i))
		if err != nil {
			return nil, err
		}

		proxy := &proxiedMethod{sharedState: c, Method: method}
		proxy.desc = &grpc.StreamDesc{
			StreamName:    string(methods.Get(i).Name()),
			Handler:       proxy.handleStream,
			ClientStreams: method.ClientStreams,
			ServerStreams: method.ServerStreams,
		}

		if method.ClientStreams || method.ServerStreams {
			service.Streams = append(service.Streams, *proxy.desc)
		} else {
			service.Methods = append(service.Methods, grpc.MethodDesc{
				MethodName: proxy.desc.StreamName, Handler: proxy.handle,
			})
		}
	}
	return service, nil
}

// handle is the grpc.MethodHandler of a unary method.
func (m *proxiedMethod) handle(
	_ any, ctx context.Context, decode func(any) error, //nolint:revive // the library's order
	interceptor grpc.UnaryServerInterceptor,
) (any, error) {
	request := m.Input.New().Interface()
	if err := decode(request); err != nil {
		return nil, err
	}

	forward := func(ctx context.Context, _ any) (any, error) { return m.forwardUnary(ctx, request) }
	return interceptor(ctx, request, &grpc.UnaryServerInfo{FullMethod: m.Name}, forward)
}

// forwardUnary sends a request to a replica, and returns the reply.
func (m *proxiedMethod) forwardUnary(ctx context.Context, request proto.Message) (any, error) {
	reply := m.Output.New().Interface()
	if read, ok := request.(readRequest); ok {
		return reply, m.proxyRead(ctx, m.Name, read, reply)
	}

	// A write may have to be in effect everywhere. After this function, the interceptor waits for
	// that if the request still asks for it.
	if write, isAwaited := propagation.Awaited(request); isAwaited {
		if m.views.EverywhereWithin() <= 0 {
			// The cluster's bound is unknown here. So the replica waits, and the interceptor won't.
			defer setWaitFor(write, consentv1.WaitFor_WAIT_FOR_COMMITTED)
		} else {
			// The replica only commits, and the interceptor waits. At the replica, each such call
			// would occupy one of the connection's streams for as long as the bound.
			if err := m.propagation.Check(ctx, write); err != nil {
				return nil, err
			}
			setWaitFor(write, consentv1.WaitFor_WAIT_FOR_COMMITTED)
			defer setWaitFor(write, consentv1.WaitFor_WAIT_FOR_EVERYWHERE)
		}
	}

	if err := m.invokeUpstream(ctx, m.Name, request, reply); err != nil {
		return reply, err
	}
	m.waitForWrite(ctx, reply)
	return reply, nil
}

// waitForWrite waits until the local state includes a write, for an eighth of the bound at most. A
// caller then usually reads its own writes, as on the replica. Only at_least guarantees it.
func (c *sharedState) waitForWrite(ctx context.Context, reply proto.Message) {
	var written string
	switch reply := reply.(type) {
	case interface{ GetRevision() string }:
		written = reply.GetRevision()
	case *consentv1.PutPolicyResponse:
		written = reply.GetPolicy().GetRevision()
	}

	// A reply without a revision has nothing to wait for.
	revision, err := consent.ParseRevision(written)
	if err != nil {
		return
	}

	_, _ = c.views.ViewSoon(ctx, revision) // the write has succeeded in any case
}

// handleStream is the grpc.StreamHandler of a method with a stream in either direction. It
// forwards requests in a goroutine, and replies itself.
func (m *proxiedMethod) handleStream(_ any, caller grpc.ServerStream) error {
	// A change stream needs no capacity, because it is long-lived and mostly idle.
	if m.Name != consentv1.WatchService_Watch_FullMethodName {
		held, err := m.gate.Acquire(caller.Context())
		if err != nil {
			return err
		}
		defer held.Release()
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

	// requestsDone is set by the first of two events: the end of the requests is forwarded, or the
	// server drains. So draining cancels no call that has all its requests. A complete restore, for
	// example, can't be undone.
	var requestsDone atomic.Bool

	// The goroutine may stay blocked on the caller's next message until the call ends. io.EOF means
	// that the replica's stream has ended, and forwardReplies then receives the cause.
	m.tasks.Go(func() {
		err := m.forwardRequests(caller, replica, &requestsDone)
		if rpcerror.IgnoreEOF(err) != nil {
			cancel(err)
		}
	})

	ignoreDraining := context.AfterFunc(m.tasks.Draining(), func() {
		if requestsDone.CompareAndSwap(false, true) {
			cancel(rpcerror.ErrDraining)
		}
	})
	defer ignoreDraining()

	last, err := m.forwardReplies(ctx, caller, replica, &upstream)
	if err != nil {
		// If the call was cancelled, the cause says more than the error that followed from it.
		return cmp.Or(context.Cause(ctx), err)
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
		err := caller.RecvMsg(request)
		if errors.Is(err, io.EOF) {
			return m.endRequests(replica, done)
		}
		if err != nil {
			return err
		}

		if err := replica.SendMsg(request); err != nil {
			return err
		}
	}
}

// endRequests tells the replica that the requests are complete, unless the server drains.
func (m *proxiedMethod) endRequests(replica grpc.ClientStream, done *atomic.Bool) error {
	if m.tasks.Draining().Err() != nil {
		return rpcerror.ErrDraining
	}
	if !done.CompareAndSwap(false, true) {
		// Draining has begun just now, and cancels the call itself.
		return nil
	}
	return replica.CloseSend()
}

// forwardReplies forwards the replica's messages, and returns the last message, if there is any.
func (m *proxiedMethod) forwardReplies(
	ctx context.Context, caller grpc.ServerStream, replica grpc.ClientStream, upstream *peer.Peer,
) (last proto.Message, err error) {
	// A method without a stream of replies has a single reply.
	for last == nil || m.ServerStreams {
		reply := m.Output.New().Interface()
		err := replica.RecvMsg(reply)
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return nil, convertProxyError(ctx, m.Name, err, upstream)
		}

		if err := caller.SendMsg(reply); err != nil {
			return nil, err
		}
		last = reply
	}
	return last, nil
}

// A sidecar asks replicas with two credentials. Its own credential is for checks and the change
// stream, and comes from its connection. Every other call has the token of the sidecar's caller. So
// the caller has the same rights as on a replica, and the history names the right caller. Such a
// call is marked as forwarded: the connection then adds no token of the sidecar, and replicas
// ignore the sidecar's certificate.

// ownChecks are the calls with the sidecar's own credential. The sidecar has checked the role of
// its caller.
var ownChecks = map[string]bool{
	consentv1.PermissionService_Check_FullMethodName:        true,
	consentv1.PermissionService_BatchCheck_FullMethodName:   true,
	consentv1.PermissionService_CheckSegment_FullMethodName: true,
}

// withCredentials returns the context for a call to a replica.
func (c *sharedState) withCredentials(ctx context.Context, method string) (context.Context, error) {
	if ownChecks[method] {
		return ctx, nil
	}

	headers, err := c.gate.ForwardedCredentials(ctx, c.PlaintextUpstream)
	if err != nil {
		return nil, err
	}
	cluster := metadata.ValueFromIncomingContext(ctx, apierrors.ClusterHeader)
	headers.Set(apierrors.ClusterHeader, cluster...)
	return metadata.NewOutgoingContext(ctx, headers), nil
}

// convertProxyError returns the error for the caller of a proxied call. It is the replica's status
// if there is one. No message has text from a request.
func convertProxyError(ctx context.Context, method string, err error, upstream *peer.Peer) error {
	if err == nil {
		return nil
	}

	code := status.Code(err)
	isRefused := code == codes.Unauthenticated || code == codes.PermissionDenied
	switch {
	case isRefused && ownChecks[method]:
		// The replica has refused the sidecar's own credential. The caller has done nothing wrong.
		return rpcerror.WithText(consent.ErrNotReady, "the replicas refuse this sidecar ("+
			status.Convert(err).Message()+"): correct its --upstream-token-file or "+
			"--upstream-tls-cert")
	case rpcerror.ReasonOf(err) != "":
		// Only a status of the replica has a reason.
		return err
	case ctx.Err() != nil:
		return ctx.Err()
	default:
		return upstreamConnectionError(method, err, transport.WasSent(upstream))
	}
}

// upstreamConnectionError returns the error for a proxied call whose connection has failed. A read
// can simply be repeated. Any other call may have had an effect, if it was sent.
func upstreamConnectionError(method string, err error, sent bool) error {
	cause := apierrors.ConnectionCause(status.Convert(err).Message())
	isRead := auth.IsReadOnly(method)

	switch {
	case isRead && sent:
		return rpcerror.WithText(consent.ErrNotReady,
			"the replica didn't answer ("+cause+"): try again")
	case isRead:
		return rpcerror.WithText(consent.ErrNotReady,
			"no replica can be reached ("+cause+"): try again in a moment")
	case sent:
		return rpcerror.WithText(consent.ErrOutcomeUnknown, "the connection ended before the "+
			"replica answered ("+cause+"), so the outcome is unknown: repeat the call, for a "+
			"write with the same request id")
	default:
		return rpcerror.WithText(consent.ErrNotWritten,
			"no replica can be reached ("+cause+"), so nothing was done: try again")
	}
}

// setWaitFor changes a request, which belongs to the handler.
func setWaitFor(r propagation.Write, value consentv1.WaitFor) {
	switch r := r.(type) {
	case *consentv1.WriteEventsRequest:
		r.WaitFor = value
	case *consentv1.RecordSignalRequest:
		r.WaitFor = value
	}
}
