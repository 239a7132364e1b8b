package client

import (
	"context"
	"errors"
	"io"
	"sync/atomic"
	"time"

	"github.com/consentd/consentd/client/internal/serverstate"
	"github.com/consentd/consentd/internal/api/apierrors"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/connectivity"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/status"
)

// errSilent is the error of calls that were aborted because their server was silent.
var errSilent error = unavailableError{apierrors.ErrSilent}

// unavailableError adds a gRPC status to an error.
type unavailableError struct{ error }

func (e unavailableError) Unwrap() error { return e.error }

// GRPCStatus returns the status Unavailable.
func (e unavailableError) GRPCStatus() *status.Status {
	return status.New(codes.Unavailable, e.Error())
}

// callKind says how failure detection treats the calls of a method.
type callKind uint8

const (
	// An ordinary call expects a response whenever it is blocked in a receive.
	ordinary callKind = iota
	// A bulk stream is monitored like an ordinary call, but loses its progress if it is aborted and
	// retried.
	bulk
	// An idle stream may be quiet for a long time. Its owner signals when it expects a response.
	idle
	// A change feed may also be quiet for a long time. If its server stops responding, it is
	// aborted only if another server is available. Otherwise it resumes when its server recovers.
	changes
)

var streamKinds = map[string]callKind{
	consentv1.PermissionService_StreamCheck_FullMethodName: idle,
	healthpb.Health_Watch_FullMethodName:                   idle,
	consentv1.WatchService_Watch_FullMethodName:            changes,
	consentv1.RecordService_ImportEvents_FullMethodName:    bulk,
	consentv1.ClusterService_BackUp_FullMethodName:         bulk,
	consentv1.ClusterService_Restore_FullMethodName:        bulk,
	consentv1.ClusterService_Merge_FullMethodName:          bulk,
}

func (k callKind) isLongLived() bool { return k == idle || k == changes }

// trackedCall is a call in flight. Its replica can abort it, which moves the call to another
// server without closing a connection. Reconnecting would add TLS handshakes to an overload.
type trackedCall struct {
	route     *route
	kind      callKind
	abort     context.CancelCauseFunc
	isWaiting atomic.Bool // the caller is waiting for a response
}

type callKey struct{}

// trackCall returns a new call, and a context that carries it to the picker.
func trackCall(ctx context.Context, kind callKind) (context.Context, *trackedCall) {
	call := &trackedCall{kind: kind}
	ctx, call.route = ensureRoute(ctx)
	call.route.isTracked.Store(true)
	ctx, call.abort = context.WithCancelCause(ctx)
	return context.WithValue(ctx, callKey{}, call), call
}

// abortedError replaces the error of an aborted call, which gRPC reports as canceled.
func abortedError(ctx context.Context, err error) error {
	if status.Code(err) == codes.Canceled && errors.Is(context.Cause(ctx), errSilent) {
		return errSilent
	}
	return err
}

// restoreMismatch returns the picker's cluster mismatch error if err is gRPC's copy of it, which
// has lost its type. gRPC would keep a status error, but would then fail wait-for-ready calls too.
func (c *shared) restoreMismatch(err error) error {
	policy := c.lbPolicy.Load()
	if err == nil || policy == nil {
		return err
	}

	if mismatch := policy.cluster.mismatch.Load(); mismatch != nil {
		if original := (unavailableError{*mismatch}); errors.Is(err, original.GRPCStatus().Err()) {
			return original
		}
	}
	return err
}

// trackUnary is an interceptor for unary calls.
func (c *shared) trackUnary(
	ctx context.Context, method string, request, reply any, conn *grpc.ClientConn,
	invoke grpc.UnaryInvoker, opts ...grpc.CallOption,
) error {
	ctx, call := trackCall(ctx, ordinary)
	defer call.abort(nil)

	call.isWaiting.Store(true)
	return c.restoreMismatch(abortedError(ctx, invoke(ctx, method, request, reply, conn, opts...)))
}

// trackStream is an interceptor for streams.
func (c *shared) trackStream(
	ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string,
	begin grpc.Streamer, opts ...grpc.CallOption,
) (grpc.ClientStream, error) {
	ctx, call := trackCall(ctx, streamKinds[method])
	release := grpc.OnFinish(func(error) { call.abort(nil) })

	s, err := begin(ctx, desc, conn, method, append([]grpc.CallOption{release}, opts...)...)
	if err != nil {
		defer call.abort(nil)
		return nil, c.restoreMismatch(abortedError(ctx, err))
	}
	return &trackedStream{s, ctx, call}, nil
}

type trackedStream struct {
	grpc.ClientStream
	ctx  context.Context
	call *trackedCall
}

// SendMsg returns io.EOF if the stream was aborted, as gRPC does for a broken stream. RecvMsg
// reports the cause.
func (s *trackedStream) SendMsg(m any) error {
	err := s.ClientStream.SendMsg(m)
	if err != nil && errors.Is(context.Cause(s.ctx), errSilent) {
		return io.EOF
	}
	return err
}

// RecvMsg keeps failure detection running while it waits.
func (s *trackedStream) RecvMsg(m any) error {
	if !s.call.kind.isLongLived() {
		s.call.isWaiting.Store(true)
		defer s.call.isWaiting.Store(false)
		s.call.route.replica().expectResponse()
	}
	return abortedError(s.ctx, s.ClientStream.RecvMsg(m))
}

// addCall registers a call that is sent to the replica.
func (r *replica) addCall(call *trackedCall) {
	r.mu.Lock()
	r.inFlight[call] = struct{}{}
	r.mu.Unlock()
	r.expectResponse()
}

func (r *replica) removeCall(call *trackedCall) {
	r.mu.Lock()
	defer r.mu.Unlock()
	delete(r.inFlight, call)
}

// describeCalls reports whether any of the replica's in-flight calls is waiting for a response, and
// whether any is a bulk stream.
func (r *replica) describeCalls() (hasWaiting, hasBulk bool) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for call := range r.inFlight {
		hasWaiting = hasWaiting || call.isWaiting.Load()
		hasBulk = hasBulk || call.kind == bulk
	}
	return hasWaiting, hasBulk
}

// abortCalls fails a Silent replica's calls with errSilent, so that they are retried elsewhere. If
// no other server is responsive, calls are aborted only after reconnecting has also failed, and
// change streams aren't aborted at all.
func (r *replica) abortCalls(s *servers) {
	hasAlternative := s.states.Any(serverstate.State.IsResponsive)
	if !hasAlternative && s.connectivity != connectivity.TransientFailure {
		return
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	for call := range r.inFlight {
		switch {
		case call.kind == changes && !hasAlternative:
		case call.kind == changes, call.kind == bulk:
			r.abortUnlessRecovering(call)
		default:
			call.abort(errSilent)
		}
	}
}

// recoveryGrace is how long to wait for a Silent connection to recover once another connection has
// responded.
const recoveryGrace = 50 * time.Millisecond

// abortUnlessRecovering aborts an expensive call if its connection is still silent after
// recoveryGrace. It waits even though another connection has responded, because both may lead to
// the same process, which may only have paused.
func (r *replica) abortUnlessRecovering(call *trackedCall) {
	m := r.monitor.Load()
	time.AfterFunc(recoveryGrace, func() {
		if m == nil || m.isQuiet() {
			call.abort(errSilent)
		}
	})
}
