package server

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"runtime/debug"
	"strings"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/apierrors"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/proto/wire"
	"github.com/consentd/consentd/server/callers"
	"github.com/consentd/consentd/server/internal/rpcerror"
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
// grpc.ChainUnaryInterceptor would allocate a closure for each of them on every call, and this
// allocates one.
func (c *core) unaryInterceptor(m *callMetrics) grpc.UnaryServerInterceptor {
	reported := interceptors.UnaryServerInterceptor(m)
	recovered := recovery.UnaryServerInterceptor(recovery.WithRecoveryHandlerContext(c.handlePanic))
	return func(
		ctx context.Context, request any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler,
	) (any, error) {
		reply, err := reported(ctx, request, info, func(
			ctx context.Context, request any,
		) (any, error) {
			caller, err := c.authorizer.authorize(ctx, info.FullMethod)
			if err != nil {
				return nil, rpcerror.FitHeaders(rpcerror.Status(err)).Err()
			}
			held, err := c.admit(ctx, info.FullMethod, caller, request)
			if err != nil {
				return nil, rpcerror.FitHeaders(rpcerror.Status(err)).Err()
			}
			defer held.release()
			if caller != nil {
				ctx = nameCaller(ctx, info.FullMethod, caller)
			}
			reply, err := recovered(ctx, request, info, handler)
			if err != nil {
				return nil, rpcerror.FitHeaders(c.toStatus(ctx, info.FullMethod, err)).Err()
			}
			c.logOperation(ctx, info.FullMethod, request)
			return reply, nil
		})
		if err != nil {
			return nil, err
		}
		if write, ok := awaitedWriteOf(request); ok && waitsEverywhere(write) {
			if err := c.acknowledge(ctx, reply); err != nil {
				return nil, rpcerror.FitHeaders(c.toStatus(ctx, info.FullMethod, err)).Err()
			}
		}
		return reply, nil
	}
}

// admit acquires capacity for a call. It refuses requests that are too large, or that the caller
// may not send. Health and cluster status need no capacity, so that they work on an overloaded
// server.
func (c *core) admit(
	ctx context.Context, method string, caller *callers.Caller, request any,
) (held reservation, err error) {
	var load *callerLoad
	if caller != nil {
		load = c.authorizer.loads.of(caller)
		requests, areChecks := requestsIn(request)
		load.requests.Add(float64(requests))
		if areChecks && load.maxChecks.Load() > 0 && load.delay(c.Now(), requests) > 0 {
			load.refused.Inc()
			return held, errCallerOverloaded
		}
	}
	if err := c.checkRequest(ctx, method, caller, request); err != nil {
		return held, err
	}
	switch request := request.(type) {
	case *healthpb.HealthCheckRequest:
		c.nameCluster(ctx)
		return held, nil
	case *consentv1.GetClusterStatusRequest:
		return held, nil
	case *consentv1.WriteEventsRequest, *consentv1.RecordSignalRequest:
		// the call mostly waits, which is no load
		if write, _ := awaitedWriteOf(request); c.Upstream != nil && waitsEverywhere(write) {
			return held, nil
		}
		if onlyDenies(request) { // admitted whatever else runs
			c.admission.running.Add(1)
			return reservation{&c.admission, nil, 1}, nil
		}
	case *wire.Question:
		if err := checkSize(request.Size()); err != nil {
			return held, err
		}
	}
	return c.admission.acquire(load)
}

// streamInterceptor is the equivalent for streams. It also ends the streams of health and
// reflection, because each would block Drain. Restore handles draining itself, since a restore that
// has begun is completed. Streams acquire capacity for each message.
func (c *core) streamInterceptor(m *callMetrics) grpc.StreamServerInterceptor {
	reported := interceptors.StreamServerInterceptor(m)
	recovered := recovery.StreamServerInterceptor(
		recovery.WithRecoveryHandlerContext(c.handlePanic))
	return func(
		service any, stream grpc.ServerStream, info *grpc.StreamServerInfo,
		handler grpc.StreamHandler,
	) error {
		return reported(service, stream, info, func(service any, stream grpc.ServerStream) error {
			if err := c.runStream(stream, info.FullMethod, func(stream grpc.ServerStream) error {
				return recovered(service, stream, info, handler)
			}); err != nil {
				return rpcerror.FitHeaders(c.toStatus(stream.Context(), info.FullMethod, err)).Err()
			}
			return nil
		})
	}
}

// runStream runs a stream's handler for a caller that may use it.
func (c *core) runStream(
	stream grpc.ServerStream, method string, handle func(grpc.ServerStream) error,
) error {
	ctx := stream.Context()
	caller, err := c.authorizer.authorize(ctx, method)
	if err != nil {
		return err
	}
	want := strings.Join(metadata.ValueFromIncomingContext(ctx, apierrors.ClusterHeader), "")
	if want != "" && c.ClusterID != nil && c.ClusterID() != "" && c.ClusterID() != want {
		return rpcerror.Invalid(apierrors.ClusterHeader, "the stream began in cluster %s, but this server has "+
			"cluster %s: correct the addresses, and start again after the last position",
			want, c.ClusterID())
	}
	checked := &callerStream{ServerStream: stream, core: c, ctx: ctx, method: method}
	if caller != nil {
		checked.caller = caller
		checked.load = c.authorizer.loads.of(caller)
		checked.ctx = context.WithValue(nameCaller(ctx, method, caller), callerKey{}, caller)
	}
	if method == consentv1.ClusterService_Restore_FullMethodName {
		err = handle(checked)
	} else {
		err = c.whileAllowed(checked, func() error { return handle(checked) })
	}
	if err == nil {
		c.logOperation(checked.ctx, method, nil)
	}
	return err
}

// toStatus returns the status for an error, and logs unexpected errors. That of a server that isn't
// ready says why, and so does that of a cluster that has lost writes.
func (c *core) toStatus(ctx context.Context, method string, err error) *status.Status {
	s := rpcerror.Status(err)
	if s.Message() == consent.ErrNotReady.Error() {
		if why := cmp.Or(c.lostWrites(), c.Ready()); why != nil {
			s = rpcerror.Status(rpcerror.WithText(consent.ErrNotReady, why.Error()))
		}
	}
	if s.Message() == consent.ErrStale.Error() {
		s = cmp.Or(c.lossStatus(), c.migrationStatus(), s)
	}
	var library interface{ GRPCStatus() *status.Status }
	switch {
	case s.Code() != codes.Internal:
	// of the gRPC library, such as an undecodable message: errors of replicas have a reason
	case errors.As(err, &library) && errorReason(err) == "":
		c.Logger.LogAttrs(ctx, slog.LevelWarn, "received an invalid message",
			slog.String("method", method), slog.Any("error", err))
	default:
		c.Logger.LogAttrs(ctx, slog.LevelError, "call failed", slog.String("method", method),
			slog.Any("error", err))
	}
	return s
}

func (c *core) itemStatus(ctx context.Context, err error) *statuspb.Status {
	return c.toStatus(ctx, "item", err).Proto()
}

// handlePanic logs a panic with its stack, and returns the error for the caller. The process
// continues, because a call has no shared state that a panic could leave inconsistent.
func (c *core) handlePanic(ctx context.Context, value any) error {
	logPanic(ctx, c.Logger, "call panicked", value)
	return apierrors.ErrInternal
}

func logPanic(ctx context.Context, log *slog.Logger, message string, value any, more ...slog.Attr) {
	log.LogAttrs(ctx, slog.LevelError, message,
		append(more, slog.Any("panic", value), slog.String("stack", string(debug.Stack())))...)
}
