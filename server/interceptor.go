package server

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"strings"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/apierrors"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/proto/wire"
	"github.com/consentd/consentd/server/callers"
	"github.com/consentd/consentd/server/internal/checkcount"
	"github.com/consentd/consentd/server/internal/limits"
	"github.com/consentd/consentd/server/internal/propagation"
	"github.com/consentd/consentd/server/internal/rpcerror"
	"github.com/consentd/consentd/server/internal/views"
	"github.com/grpc-ecosystem/go-grpc-middleware/v2/interceptors"
	"github.com/grpc-ecosystem/go-grpc-middleware/v2/interceptors/recovery"
	statuspb "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

// unaryInterceptor combines the metrics, admission and panic recovery of unary calls.
// grpc.ChainUnaryInterceptor would allocate a closure for each of them on every call. This
// interceptor allocates one closure in all.
func (c *sharedState) unaryInterceptor(metrics *callMetrics) grpc.UnaryServerInterceptor {
	reported := interceptors.UnaryServerInterceptor(metrics)
	recovered := recovery.UnaryServerInterceptor(
		recovery.WithRecoveryHandlerContext(c.tasks.HandlePanic))

	return func(
		ctx context.Context, request any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler,
	) (any, error) {
		run := func(ctx context.Context, request any) (any, error) {
			return c.runUnary(ctx, request, info, handler, recovered)
		}
		reply, err := reported(ctx, request, info, run)
		c.checkCounter.Unary(ctx, info.FullMethod, request, reply, err)
		if err != nil {
			return nil, err
		}

		// A write may have to wait until it is in effect everywhere. That wait holds no capacity,
		// and the metrics don't take it for a slow call.
		if _, isAwaited := propagation.Awaited(request); isAwaited {
			if err := c.propagation.Wait(ctx, reply); err != nil {
				return nil, c.callError(ctx, info.FullMethod, err)
			}
		}
		return reply, nil
	}
}

// runUnary runs a call's handler, if the caller may use it and the server has capacity. recovered
// turns a panic of the handler into an error.
func (c *sharedState) runUnary(
	ctx context.Context, request any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler,
	recovered grpc.UnaryServerInterceptor,
) (any, error) {
	method := info.FullMethod
	caller, err := c.authorizer.authorize(ctx, method)
	if err != nil {
		return nil, rpcerror.FitHeaders(rpcerror.Status(err)).Err()
	}

	held, err := c.admit(ctx, method, caller, request)
	if err != nil {
		return nil, rpcerror.FitHeaders(rpcerror.Status(err)).Err()
	}
	defer held.release()

	if caller != nil {
		ctx = nameCaller(ctx, method, caller)
	}
	reply, err := recovered(ctx, request, info, handler)
	if err != nil {
		return nil, c.callError(ctx, method, err)
	}

	c.logOperation(ctx, method, request)
	return reply, nil
}

// admit acquires capacity for a call. It refuses requests that are too large, or that the caller
// may not send.
func (c *sharedState) admit(
	ctx context.Context, method string, caller *callers.Caller, request any,
) (reservation, error) {
	var load *callerLoad
	if caller != nil {
		load = c.authorizer.loads.of(caller)
		requests, areChecks := requestsIn(request)
		load.requests.Add(float64(requests))

		// delay tests for a limit too, but a caller without a limit shouldn't pay for the clock.
		isLimited := areChecks && load.maxChecks.Load() > 0
		if isLimited && load.delay(c.Now(), requests) > 0 {
			load.refused.Inc()
			return reservation{}, errCallerOverloaded
		}
	}

	if err := c.checkRequest(ctx, method, caller, request); err != nil {
		return reservation{}, err
	}

	// Health and cluster status need no capacity, so that they work on an overloaded server.
	switch request := request.(type) {
	case *healthpb.HealthCheckRequest:
		c.nameCluster(ctx)
		return reservation{}, nil
	case *consentv1.GetClusterStatusRequest:
		return reservation{}, nil
	case *consentv1.WriteEventsRequest, *consentv1.RecordSignalRequest:
		// On a sidecar, a write that has to be in effect everywhere mostly waits, which is no load.
		if _, isAwaited := propagation.Awaited(request); isAwaited && c.Upstream != nil {
			return reservation{}, nil
		}

		// An opt-out must not get lost because the server is busy.
		if onlyDenies(request) {
			return c.admission.acquireAlways(), nil
		}
	case *wire.Question:
		if err := limits.CheckSize(request.Size()); err != nil {
			return reservation{}, err
		}
	}
	return c.admission.acquire(load)
}

// streamInterceptor combines the metrics, authorization and panic recovery of streams. Their
// handlers acquire capacity themselves, for each message.
func (c *sharedState) streamInterceptor(metrics *callMetrics) grpc.StreamServerInterceptor {
	reported := interceptors.StreamServerInterceptor(metrics)
	recovered := recovery.StreamServerInterceptor(
		recovery.WithRecoveryHandlerContext(c.tasks.HandlePanic))

	return func(
		service any, stream grpc.ServerStream, info *grpc.StreamServerInfo,
		handler grpc.StreamHandler,
	) (err error) {
		if checks := c.checkCounter.Stream(stream.Context(), info.FullMethod); checks != nil {
			stream = &countedStream{stream, checks}
			defer func() { checks.End(err) }()
		}

		return reported(service, stream, info, func(service any, stream grpc.ServerStream) error {
			handle := func(checked grpc.ServerStream) error {
				return recovered(service, checked, info, handler)
			}
			if err := c.runStream(stream, info.FullMethod, handle); err != nil {
				return c.callError(stream.Context(), info.FullMethod, err)
			}
			return nil
		})
	}
}

// countedStream is a stream whose checks are counted.
type countedStream struct {
	grpc.ServerStream
	checks *checkcount.Stream
}

func (s *countedStream) RecvMsg(request any) error {
	err := s.ServerStream.RecvMsg(request)
	s.checks.Received(request, err)
	return err
}

func (s *countedStream) SendMsg(response any) error {
	err := s.ServerStream.SendMsg(response)
	s.checks.Sent(response, err)
	return err
}

// runStream runs a stream's handler for a caller that may use it.
func (c *sharedState) runStream(
	stream grpc.ServerStream, method string, handle func(grpc.ServerStream) error,
) error {
	ctx := stream.Context()
	caller, err := c.authorizer.authorize(ctx, method)
	if err != nil {
		return err
	}
	if err := c.checkSameCluster(ctx); err != nil {
		return err
	}

	checked := &callerStream{ServerStream: stream, shared: c, ctx: ctx, method: method}
	if caller != nil {
		checked.caller = caller
		checked.load = c.authorizer.loads.of(caller)
		checked.ctx = context.WithValue(nameCaller(ctx, method, caller), callerKey{}, caller)
	}

	// Streams end when the server drains. Otherwise even a stream of health or reflection would
	// block Drain. Restore handles draining itself, because it completes a backup that has arrived.
	if method == consentv1.ClusterService_Restore_FullMethodName {
		err = handle(checked)
	} else {
		err = c.tasks.WhileAllowed(checked, func() error { return handle(checked) })
	}
	if err != nil {
		return err
	}

	c.logOperation(checked.ctx, method, nil)
	return nil
}

// checkSameCluster refuses a stream that a client began in one cluster, and continues in another.
func (c *sharedState) checkSameCluster(ctx context.Context) error {
	want := strings.Join(metadata.ValueFromIncomingContext(ctx, apierrors.ClusterHeader), "")
	if want == "" || c.ClusterID == nil {
		return nil
	}

	// A replica has no id while it waits for a cluster.
	own := c.ClusterID()
	if own == "" || own == want {
		return nil
	}
	return rpcerror.Invalid(apierrors.ClusterHeader, "the stream began in cluster %s, but this "+
		"server has cluster %s: correct the addresses, and start again after the last position",
		want, own)
}

// callError returns the error that ends a failed call. Its status fits into the reply's headers.
func (c *sharedState) callError(ctx context.Context, method string, err error) error {
	return rpcerror.FitHeaders(c.toStatus(ctx, method, err)).Err()
}

// toStatus returns the status for an error, and logs unexpected errors.
func (c *sharedState) toStatus(ctx context.Context, method string, err error) *status.Status {
	result := rpcerror.Status(err)

	// A bare "not ready" or "stale" gets its cause, if the server knows the cause.
	if result.Message() == consent.ErrNotReady.Error() {
		if cause := cmp.Or(views.LostWrites(c.State), c.Ready()); cause != nil {
			result = rpcerror.Status(rpcerror.WithText(consent.ErrNotReady, cause.Error()))
		}
	}
	if result.Message() == consent.ErrStale.Error() {
		result = cmp.Or(c.lossStatus(), c.migrationStatus(), result)
	}

	if result.Code() == codes.Internal {
		c.logInternalError(ctx, method, err)
	}
	return result
}

// logInternalError logs an error that ends as INTERNAL.
func (c *sharedState) logInternalError(ctx context.Context, method string, err error) {
	// A status without a reason comes from the gRPC library, as for an undecodable message. The
	// statuses of replicas have a reason.
	var withStatus interface{ GRPCStatus() *status.Status }
	if errors.As(err, &withStatus) && rpcerror.ReasonOf(err) == "" {
		c.Logger.LogAttrs(ctx, slog.LevelWarn, "received an invalid message",
			slog.String("method", method), slog.Any("error", err))
		return
	}

	c.Logger.LogAttrs(ctx, slog.LevelError, "call failed", slog.String("method", method),
		slog.Any("error", err))
}

// itemStatus returns the status of a question or row that fails while its call goes on.
func (c *sharedState) itemStatus(ctx context.Context, err error) *statuspb.Status {
	return c.toStatus(ctx, "item", err).Proto()
}
