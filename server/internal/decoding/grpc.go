package decoding

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/consentd/consentd/internal/lib/pacer"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/proto/wire"
	"github.com/consentd/consentd/server/internal/listlimit"
	"google.golang.org/grpc"
	"google.golang.org/grpc/encoding"
	_ "google.golang.org/grpc/encoding/gzip" // decompresses up to transport.MaxMessageBytes
	"google.golang.org/grpc/mem"
	"google.golang.org/grpc/stats"
)

// Only the codec sees a gRPC request before it is decoded, but it isn't told the method, and
// grpc-go turns every codec error into INTERNAL. The server therefore decodes into a wrapper (the
// receiver type), which passes the method to the codec and carries any rejection back.

// receiver decodes the requests of one call, one at a time.
type receiver struct {
	limiter *Limiter
	method  string
	ctx     context.Context // the call's context
	decode  func(any) error // grpc-go's function, which calls limitingCodec.Unmarshal

	into    any   // the message that is being decoded
	refusal error // why the codec has refused the message, or nil
	failure error // why grpc-go couldn't read or decode the message, or nil

	job decodingJob // paces the current request; it is kept here to save an allocation
}

// receive decodes the next request, unless it is too large.
func (r *receiver) receive(into any) error {
	r.into = into
	r.refusal = nil
	r.failure = r.decode(r)
	r.into = nil

	if r.failure != nil {
		return r.failure
	}
	return r.refusal
}

// check returns an error if an encoded request is too large. It may overwrite parts of the request.
func (r *receiver) check(request []byte) error {
	err := r.limiter.check(r.method, request, (*listlimit.Schema).CountBinary)
	if err == nil || r.method != consentv1.PermissionService_StreamCheck_FullMethodName {
		return err
	}

	// Blank out oversized checks and count again, so that they don't fail the whole shared stream.
	blankLargeChecks(request)
	return r.limiter.check(r.method, request, (*listlimit.Schema).CountBinary)
}

// Codec returns the codec for the gRPC server.
func (l *Limiter) Codec() encoding.CodecV2 {
	return limitingCodec{wire.NewCodec(), l.options.Pacer}
}

// limitingCodec extends wire.Codec to decode into a receiver.
type limitingCodec struct {
	wire.Codec
	pacer *pacer.Pacer
}

// Unmarshal decodes a message. A rejection is stored in v's refusal field instead of returned.
func (c limitingCodec) Unmarshal(data mem.BufferSlice, v any) error {
	r, ok := v.(*receiver)
	if !ok {
		return c.Codec.Unmarshal(data, v)
	}
	if mayNeedPacing(r.method, data.Len()) {
		return c.unmarshalPaced(data, r)
	}
	if data.Len() <= maxUncountedBytes {
		return c.Codec.Unmarshal(data, r.into)
	}

	// The copy isn't pooled, because grpc-go's pool has no buffers between 32 KiB and 1 MiB.
	whole := data.Materialize()
	r.refusal = r.check(whole)
	if r.refusal != nil {
		return nil //nolint:nilerr // receive returns it
	}
	return c.Codec.Unmarshal(mem.BufferSlice{mem.SliceBuffer(whole)}, r.into)
}

// unmarshalPaced is Unmarshal for a request that may have lower priority than checks.
func (c limitingCodec) unmarshalPaced(data mem.BufferSlice, r *receiver) error {
	r.job = decodingJob{ctx: r.ctx, pacer: c.pacer, loop: c.pacer.Loop()}
	job := &r.job
	defer job.loop.End()

	whole := make([]byte, 0, data.Len())
	for _, piece := range data {
		whole = append(whole, piece.ReadOnlyData()...)
		job.loop.Pace()
	}
	job.begin(r.method, whole)

	r.refusal = r.check(whole)
	if r.refusal != nil {
		return nil // the error is reported through r.refusal
	}
	return wire.UnmarshalPaced(whole, r.into, job)
}

// LimitMethods returns a copy of service whose unary methods reject oversized requests.
func (l *Limiter) LimitMethods(service *grpc.ServiceDesc) *grpc.ServiceDesc {
	limited := *service
	limited.Methods = slices.Clone(service.Methods)
	for i, m := range service.Methods {
		method := "/" + service.ServiceName + "/" + m.MethodName
		limited.Methods[i].Handler = l.limitUnary(method, m.Handler)
	}
	return &limited
}

// limitUnary wraps a handler to enforce the request limits during decoding. Undecodable requests
// are counted as rejected.
func (l *Limiter) limitUnary(method string, handler grpc.MethodHandler) grpc.MethodHandler {
	// The receiver and its bound method are pooled, to save two allocations per check.
	type pooled struct {
		receiver
		bound func(any) error
	}
	pool := sync.Pool{New: func() any {
		p := &pooled{receiver: receiver{limiter: l, method: method}}
		p.bound = p.receive
		return p
	}}

	return func(
		service any, ctx context.Context, decode func(any) error,
		intercept grpc.UnaryServerInterceptor,
	) (any, error) {
		p := pool.Get().(*pooled) //nolint:errcheck // set by Pool.New
		p.ctx, p.decode = ctx, decode

		response, err := handler(service, ctx, p.bound, intercept)
		if p.failure != nil {
			l.options.Counter.Rejected(ctx, method, p.failure)
		}

		p.ctx, p.decode, p.failure = nil, nil, nil
		pool.Put(p)
		return response, InterceptRefusal(ctx, method, err, intercept)
	}
}

// InterceptRefusal passes a rejected request through the interceptor for authentication, metrics
// and status conversion. Other errors are returned unchanged.
func InterceptRefusal(
	ctx context.Context, method string, err error, intercept grpc.UnaryServerInterceptor,
) error {
	refusal, isRefused := errors.AsType[*refusedRequestError](err)
	if !isRefused {
		return err
	}

	refuse := func(context.Context, any) (any, error) { return nil, refusal.error }
	_, err = intercept(ctx, nil, &grpc.UnaryServerInfo{FullMethod: method}, refuse)
	return err
}

// LimitStreams wraps a stream interceptor to reject oversized request messages.
func (l *Limiter) LimitStreams(
	intercept grpc.StreamServerInterceptor,
) grpc.StreamServerInterceptor {
	return func(
		service any, stream grpc.ServerStream, info *grpc.StreamServerInfo,
		handler grpc.StreamHandler,
	) error {
		limited := &limitedStream{
			ServerStream: stream,
			receiver: receiver{
				limiter: l,
				method:  info.FullMethod,
				ctx:     stream.Context(),
				decode:  stream.RecvMsg,
			},
		}
		return intercept(service, limited, info, handler)
	}
}

// limitedStream enforces the request limits on each message it receives.
type limitedStream struct {
	grpc.ServerStream
	receiver receiver
}

// RecvMsg decodes the next request, unless it is too large.
func (s *limitedStream) RecvMsg(into any) error { return s.receiver.receive(into) }

// StatsHandler wraps h so that its payload events carry the decoded messages, not this package's
// wrapper type.
func StatsHandler(h stats.Handler) stats.Handler { return payloadStats{h} }

type payloadStats struct{ stats.Handler }

// HandleRPC implements stats.Handler.
func (h payloadStats) HandleRPC(ctx context.Context, event stats.RPCStats) {
	if received, ok := event.(*stats.InPayload); ok {
		if r, ok := received.Payload.(*receiver); ok {
			received.Payload = r.into
		}
	}
	h.Handler.HandleRPC(ctx, event)
}
