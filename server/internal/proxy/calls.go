package proxy

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"sync/atomic"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/apierrors"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/internal/propagation"
	"github.com/consentd/consentd/server/internal/rpcerror"
	"github.com/consentd/consentd/server/transport"
	"google.golang.org/grpc"
	"google.golang.org/grpc/peer"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"
)

// proxiedServices lists the services whose methods are all forwarded. They are registered under
// their real names, so that reflection, health checks and metrics match a replica's.
var proxiedServices = []*grpc.ServiceDesc{
	&consentv1.RecordService_ServiceDesc, &consentv1.PolicyService_ServiceDesc,
	&consentv1.ClusterService_ServiceDesc, &consentv1.WatchService_ServiceDesc,
	&consentv1.CallerService_ServiceDesc,
}

// ServiceNames returns the full names of the services in Services.
func ServiceNames() []string {
	names := make([]string, len(proxiedServices))
	for i, service := range proxiedServices {
		names[i] = service.ServiceName
	}
	return names
}

// Services returns descriptors for the fully proxied services. They can be registered without a
// service implementation.
func (p *Proxy) Services() ([]*grpc.ServiceDesc, error) {
	var services []*grpc.ServiceDesc
	for _, like := range proxiedServices {
		service, err := p.proxiedService(like)
		if err != nil {
			return nil, fmt.Errorf("describing %s: %w", like.ServiceName, err)
		}
		services = append(services, service)
	}
	return services, nil
}

// proxiedMethod proxies the calls of one method.
type proxiedMethod struct {
	*Proxy
	transport.Method
	desc *grpc.StreamDesc
}

// proxiedService returns a service description with proxied methods.
func (p *Proxy) proxiedService(like *grpc.ServiceDesc) (*grpc.ServiceDesc, error) {
	name := protoreflect.FullName(like.ServiceName)
	found, err := protoregistry.GlobalFiles.FindDescriptorByName(name)
	if err != nil {
		return nil, err
	}
	//nolint:errcheck // always a service
	methods := found.(protoreflect.ServiceDescriptor).Methods()

	service := &grpc.ServiceDesc{ServiceName: like.ServiceName, Metadata: like.Metadata}
	for i := range methods.Len() {
		method, err := transport.MethodOf(methods.Get(i))
		if err != nil {
			return nil, err
		}

		proxied := &proxiedMethod{Proxy: p, Method: method}
		proxied.desc = &grpc.StreamDesc{
			StreamName:    string(methods.Get(i).Name()),
			Handler:       proxied.handleStream,
			ClientStreams: method.ClientStreams,
			ServerStreams: method.ServerStreams,
		}

		if method.ClientStreams || method.ServerStreams {
			service.Streams = append(service.Streams, *proxied.desc)
		} else {
			service.Methods = append(service.Methods, grpc.MethodDesc{
				MethodName: proxied.desc.StreamName,
				Handler:    proxied.handle,
			})
		}
	}
	return service, nil
}

// handle is the grpc.MethodHandler of a unary method.
func (m *proxiedMethod) handle(
	_ any, ctx context.Context, decode func(any) error, //nolint:revive // grpc-go's order
	interceptor grpc.UnaryServerInterceptor,
) (any, error) {
	request := m.Input.New().Interface()
	if err := decode(request); err != nil {
		return nil, err
	}

	forward := func(ctx context.Context, request any) (any, error) {
		return m.forwardUnary(ctx, request.(proto.Message)) //nolint:errcheck // always a message
	}
	return interceptor(ctx, request, &grpc.UnaryServerInfo{FullMethod: m.Name}, forward)
}

// forwardUnary sends a request to a replica, and returns the response.
func (m *proxiedMethod) forwardUnary(ctx context.Context, request proto.Message) (any, error) {
	response := m.Output.New().Interface()
	if r, isRead := request.(readRequest); isRead {
		return response, m.read(ctx, m.Name, r, response)
	}
	if m.Name == consentv1.RecordService_CountRecords_FullMethodName {
		return response, m.countRecords(ctx, request, response)
	}

	// For WAIT_FOR_EVERYWHERE, either the replica or this sidecar's interceptor waits for
	// propagation. The interceptor waits if wait_for is still EVERYWHERE when this function
	// returns.
	if write, isAwaited := propagation.Awaited(request); isAwaited {
		if m.views.EverywhereWithin() <= 0 || m.propagation.Check(ctx, write) != nil {
			// The replica waits if the sidecar doesn't know the staleness bound yet. It also
			// rejects a short deadline, so that it can record the opt-outs. Then reset wait_for,
			// so that the interceptor doesn't wait too.
			defer setWaitFor(write, consentv1.WaitFor_WAIT_FOR_COMMITTED)
		} else {
			// Ask the replica only to commit, and wait locally. Waiting on the replica would tie up
			// one of the connection's streams for the whole staleness bound.
			setWaitFor(write, consentv1.WaitFor_WAIT_FOR_COMMITTED)
			defer setWaitFor(write, consentv1.WaitFor_WAIT_FOR_EVERYWHERE)
		}
	}

	if err := m.invoke(ctx, m.Name, request, response); err != nil {
		// A failed write may have recorded opt-outs.
		m.waitForWritten(ctx, cmp.Or(rpcerror.FormOutcome(err).GetRevision(),
			rpcerror.Metadata(err, apierrors.RevisionKey)))
		return response, err
	}
	m.waitForWrite(ctx, response)
	return response, nil
}

// waitForWrite waits up to an eighth of the staleness bound for the local state to include a write.
// This provides best-effort read-your-writes consistency. Only at_least guarantees it.
func (p *Proxy) waitForWrite(ctx context.Context, response proto.Message) {
	switch response := response.(type) {
	case interface{ GetRevision() string }:
		p.waitForWritten(ctx, response.GetRevision())
	case *consentv1.PutPolicyResponse:
		p.waitForWritten(ctx, response.GetPolicy().GetRevision())
	}
}

// waitForWritten is like waitForWrite for a write's revision, which may be empty.
func (p *Proxy) waitForWritten(ctx context.Context, written string) {
	revision, err := consent.ParseRevision(written)
	if err != nil {
		return
	}

	_, _ = p.views.ViewSoon(ctx, revision) // the write has succeeded in any case
}

// handleStream is the grpc.StreamHandler for streaming methods. It forwards requests in a new
// goroutine and responses in the calling one.
func (m *proxiedMethod) handleStream(_ any, caller grpc.ServerStream) error {
	// Watch is exempt from the concurrency limit, because it is long-lived and mostly idle.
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
	replica, err := m.upstream.NewStream(ctx, m.desc, m.Name, callOptions(&upstream)...)
	if err != nil {
		return convertError(ctx, m.Name, err, &upstream)
	}

	// requestsDone is set when the last request has been forwarded or the server starts to drain,
	// whichever is first. It keeps a drain from canceling a call that the replica has fully
	// received, such as a restore that can no longer be undone.
	var requestsDone atomic.Bool

	// The goroutine may stay blocked on the caller's next message until the call ends. io.EOF means
	// that the replica's stream has ended, and forwardResponses then receives the cause.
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

	last, err := m.forwardResponses(ctx, caller, replica, &upstream)
	if err != nil {
		// If the call was canceled, the cause is more informative than the resulting error.
		return cmp.Or(context.Cause(ctx), err)
	}
	m.waitForWrite(ctx, last)
	return nil
}

// forwardRequests forwards the caller's messages, and then closes the sending side.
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

// endRequests half-closes the upstream stream, unless the server is draining.
func (m *proxiedMethod) endRequests(replica grpc.ClientStream, done *atomic.Bool) error {
	if m.tasks.Draining().Err() != nil {
		return rpcerror.ErrDraining
	}
	if !done.CompareAndSwap(false, true) {
		// A concurrent drain won the race and will cancel the call.
		return nil
	}
	return replica.CloseSend()
}

// forwardResponses forwards the replica's messages, and returns the last message, if there is any.
func (m *proxiedMethod) forwardResponses(
	ctx context.Context, caller grpc.ServerStream, replica grpc.ClientStream, upstream *peer.Peer,
) (last proto.Message, err error) {
	// Stop after one response unless the method is server-streaming.
	for last == nil || m.ServerStreams {
		response := m.Output.New().Interface()
		err := replica.RecvMsg(response)
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return nil, convertError(ctx, m.Name, err, upstream)
		}

		if err := caller.SendMsg(response); err != nil {
			return nil, err
		}
		last = response
	}
	return last, nil
}
