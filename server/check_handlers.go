package server

import (
	"context"
	"sync"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/proto/wire"
	"github.com/consentd/consentd/server/internal/readview"
	"google.golang.org/grpc"
)

// permissionDesc returns a PermissionService descriptor whose handlers use the message types of
// package wire. The handlers are bound to s so that each is built only once.
func permissionDesc(s *permissionService) *grpc.ServiceDesc {
	desc := consentv1.PermissionService_ServiceDesc

	// Copy the slices, because all servers share the generated descriptor.
	desc.Methods = append([]grpc.MethodDesc(nil), desc.Methods...)
	for i := range desc.Methods {
		switch method := &desc.Methods[i]; method.MethodName {
		case "Check":
			method.Handler = s.checkHandler()
		case "BatchCheck":
			method.Handler = s.batchCheckHandler()
		}
	}

	desc.Streams = append([]grpc.StreamDesc(nil), desc.Streams...)
	for i := range desc.Streams {
		switch stream := &desc.Streams[i]; stream.StreamName {
		case "StreamCheck":
			stream.Handler = s.streamCheck
		case "CheckSegment":
			stream.Handler = s.checkSegment
		}
	}

	return &desc
}

func (s *permissionService) checkHandler() grpc.MethodHandler {
	newQuestion := func() *wire.Question { return new(wire.Question) }
	release := func(*wire.Question) {}
	handle := func(ctx context.Context, q *wire.Question) (any, error) {
		return s.check(ctx, q, newResponse(q), readview.Blocking, nil)
	}

	const method = consentv1.PermissionService_Check_FullMethodName
	return newUnaryHandler(s, method, newQuestion, release, handle)
}

// batchCheckHandler returns a handler that pools its requests. No reference to a request outlives
// its call.
func (s *permissionService) batchCheckHandler() grpc.MethodHandler {
	pool := sync.Pool{New: func() any { return new(wire.BatchQuestions) }}
	newQuestions := func() *wire.BatchQuestions {
		return pool.Get().(*wire.BatchQuestions) //nolint:errcheck // set by Pool.New
	}
	release := func(q *wire.BatchQuestions) {
		q.Reset()
		pool.Put(q)
	}

	const method = consentv1.PermissionService_BatchCheck_FullMethodName
	return newUnaryHandler(s, method, newQuestions, release, s.batchCheck)
}

// newUnaryHandler returns the equivalent of a generated handler, for a method that takes a *Q and
// returns any message. It releases the request after the call.
func newUnaryHandler[Q any](
	s *permissionService, fullMethod string, newQuestion func() *Q, release func(*Q),
	handle func(context.Context, *Q) (any, error),
) grpc.MethodHandler {
	info := &grpc.UnaryServerInfo{Server: s, FullMethod: fullMethod}
	handler := func(ctx context.Context, question any) (any, error) {
		return handle(ctx, question.(*Q)) //nolint:errcheck // always a Q
	}

	return func(
		_ any, ctx context.Context, decode func(any) error, intercept grpc.UnaryServerInterceptor,
	) (any, error) {
		question := newQuestion()
		defer release(question)
		if err := decode(question); err != nil {
			return nil, err
		}
		return intercept(ctx, question, info, handler)
	}
}
