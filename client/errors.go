package client

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/apierrors"
	"github.com/consentd/consentd/internal/api/backend"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	statuspb "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/protoadapt"
)

// These errors, and those of package consent, are returned instead of an answer. Treat every error
// as a denial.
var (
	// ErrUnreachable is returned when no ready replica can be reached, and when a connection broke
	// before the answer arrived. It is a consent.ErrNotReady.
	ErrUnreachable = apierrors.ErrUnreachable
	// ErrInvalid is returned for a request with invalid fields. The message names the first invalid
	// field, and the status details list them all.
	ErrInvalid = apierrors.ErrInvalid
	// ErrUnknownPermission is returned for a permission that the tenant's policy doesn't declare.
	ErrUnknownPermission = apierrors.ErrUnknownPermission
	// ErrDeadlineTooShort is returned if a write asks to wait until it has taken effect everywhere,
	// but its deadline is too short for that. Only its opt-outs are recorded: see Write.
	ErrDeadlineTooShort = apierrors.ErrDeadlineTooShort
	// ErrUnauthenticated is returned for a call without a known token or certificate, and for an
	// unreadable token file.
	ErrUnauthenticated = apierrors.ErrUnauthenticated
	// ErrPermissionDenied is returned for a call that the caller's roles or tenants don't cover.
	ErrPermissionDenied = apierrors.ErrPermissionDenied
	// ErrTooLarge is returned if a message exceeds the RPC's size limit.
	ErrTooLarge = apierrors.ErrTooLarge
	// ErrUnimplemented is returned for a method that the server doesn't implement.
	ErrUnimplemented = apierrors.ErrUnimplemented
	// ErrInternal is returned for an internal error of the server.
	ErrInternal = apierrors.ErrInternal
	// ErrClosed is returned after Close.
	ErrClosed = errors.New("the client is closed: create a new one")
)

// errOutdated is returned if the server ignored a request's aliases or signals, and may therefore
// have missed an opt-out.
var errOutdated = apierrors.WithText(consent.ErrUpgrade, "the server is too old to support "+
	"aliases, privacy signals or point-in-time checks: upgrade the replicas and sidecars")

// errHTTPPort is the ErrUnimplemented for an address that serves the HTTP API instead of gRPC.
var errHTTPPort = apierrors.WithText(ErrUnimplemented, "this address has the HTTP API, not gRPC: "+
	"use the --listen address, not --http-listen")

const (
	// httpStatus is a substring of the error that gRPC reports on reaching a plain HTTP server.
	httpStatus = "unexpected HTTP status code"
	// httpPort is a substring of the error that consentd returns if a gRPC health check reaches
	// its HTTP port.
	httpPort = "this address has the HTTP API"
)

// errorsByCode maps gRPC codes to errors, for calls that failed without an answer from consentd.
var errorsByCode = map[codes.Code]error{
	codes.Canceled:          context.Canceled,
	codes.DeadlineExceeded:  context.DeadlineExceeded,
	codes.Internal:          ErrUnreachable,        // usually a broken stream
	codes.PermissionDenied:  ErrPermissionDenied,   // rejected by a proxy
	codes.ResourceExhausted: consent.ErrOverloaded, // a proxy's limit, or ENHANCE_YOUR_CALM
	codes.Unauthenticated:   ErrUnauthenticated,
	codes.Unavailable:       ErrUnreachable,
	codes.Unimplemented:     ErrUnimplemented,
}

// Error describes a failed call. It may originate in a replica, in gRPC or in the client itself,
// and uses the same reasons and statuses in each case. It wraps the matching sentinel from this
// package, package consent or package context, for use with errors.Is.
type Error struct {
	// Reason is a reason from docs/errors.md. It is empty if no replica was reached, the response
	// was lost, or the client is closed.
	Reason     string
	RetryAfter time.Duration // if non-zero, how long to wait before retrying

	status     *status.Status
	cause      error
	isComplete bool // consentd or this client wrote the status message, so use it as is
	recorded   recorded
}

// recorded describes what a failed write has recorded nevertheless.
type recorded struct {
	revision string                        // empty if nothing is known to be recorded
	form     *consentv1.RecordFormResponse // nil unless a server has handled a form
}

// recordedDespite returns what a write has recorded despite its error, which may be nil.
func recordedDespite(err error) recorded {
	if e, ok := errors.AsType[*Error](err); ok {
		return e.recorded
	}
	return recorded{}
}

// Error returns the cause of the error and a remedy.
func (e *Error) Error() string {
	message := e.status.Message()
	if e.isComplete || e.cause == nil || message == e.cause.Error() {
		return message
	}
	return fmt.Sprintf("%v (%s)", e.cause, apierrors.ConnectionCause(message))
}

// Unwrap returns the underlying error, or nil if this SDK version doesn't know the reason.
func (e *Error) Unwrap() error { return e.cause }

// GRPCStatus returns the original status with its details.
func (e *Error) GRPCStatus() *status.Status { return e.status }

// errorOf converts a gRPC status error to an *Error. Anything else, including nil and an existing
// *Error, is returned unchanged.
func errorOf(err error) error {
	var withStatus interface{ GRPCStatus() *status.Status }
	//nolint:errorlint // a wrapped *Error may belong to an earlier attempt
	if _, isError := err.(*Error); isError || !errors.As(err, &withStatus) {
		return err
	}

	e := statusError(withStatus.GRPCStatus())
	if apierrors.PinnedCluster(err) != "" {
		e.cause = apierrors.MarkOtherCluster(e.cause)
	}
	return e
}

// itemError converts a per-item status to an error. Even an OK status is an error, because the item
// has no result.
func itemError(s *statuspb.Status) error {
	if s.GetCode() == int32(codes.OK) {
		return errMismatch
	}
	return statusError(status.FromProto(s))
}

// errSilentConn is the ErrUnreachable of a call that was aborted because the replica was silent.
var errSilentConn = fmt.Errorf("%w", ErrUnreachable)

// largerThanMax identifies gRPC's error for an oversized message by its text. The status code isn't
// enough, because rate limits use the same one.
const largerThanMax = "larger than max"

// statusError converts a gRPC status to an *Error. A status without consentd's error details comes
// from gRPC or a proxy, so its cause is inferred from the code and message.
func statusError(s *status.Status) *Error {
	e := &Error{status: s, cause: errorsByCode[s.Code()]}
	if isAny(e.cause, context.DeadlineExceeded, context.Canceled) {
		e.Reason = apierrors.Of(e.cause).Reason.String()
	}

	if s.Code() == codes.Unavailable && strings.Contains(s.Message(), errSilent.Error()) {
		e.cause = errSilentConn
	}
	if s.Code() == codes.Unimplemented && strings.Contains(s.Message(), httpStatus) {
		e.cause = errHTTPPort
	}
	if s.Code() == codes.ResourceExhausted && strings.Contains(s.Message(), largerThanMax) {
		e.cause = ErrTooLarge
	}

	for _, detail := range s.Details() {
		switch detail := detail.(type) {
		case *errdetails.ErrorInfo:
			e.Reason = detail.GetReason()
			e.cause = causeOf(detail)
			e.isComplete = true
			e.recorded.revision = detail.GetMetadata()[apierrors.RevisionKey]
		case *consentv1.RecordFormResponse: // follows the ErrorInfo
			e.recorded = recorded{detail.GetRevision(), detail}
		case *errdetails.RetryInfo:
			e.RetryAfter = detail.GetRetryDelay().AsDuration()
		}
	}
	return e
}

// causeOf returns the sentinel error for a server's error reason, or nil if this SDK version
// doesn't know the reason.
func causeOf(info *errdetails.ErrorInfo) error {
	metadata := info.GetMetadata()
	if metadata[apierrors.LostWritesKey] != "" {
		return consent.ErrLostWrites
	}

	isStale := info.GetReason() == consentv1.ErrorReason_STALE.String()
	if isStale && metadata["reached"] != "" {
		if reached, err := consent.ParseRevision(metadata["reached"]); err == nil {
			return &backend.StaleError{Reached: reached}
		}
	}

	switch known := apierrors.Named(info.GetReason()); {
	case known == nil || known.Err == nil:
		return nil
	case metadata[apierrors.OtherClusterKey] != "":
		return apierrors.MarkOtherCluster(known.Err)
	default:
		return known.Err
	}
}

// asError converts err to an *Error, so that callers see one error type whether it came from a
// replica, the near cache or the client. It returns nil for nil.
func asError(err error) error {
	//nolint:errorlint // a wrapped *Error may belong to an earlier attempt
	if _, isError := err.(*Error); isError || err == nil {
		return err
	}
	return newError(err, err)
}

// classify returns the reason and the gRPC code of an error. The reason is 0 for errors that no
// replica returns.
func classify(err error) (consentv1.ErrorReason, codes.Code) {
	known := apierrors.Of(err)
	switch {
	case errors.Is(err, ErrClosed):
		return 0, codes.Canceled
	case known == nil:
		return 0, codes.Unknown
	case known.Reason == consentv1.ErrorReason_NOT_READY && errors.Is(err, ErrUnreachable):
		// ErrUnreachable wraps ErrNotReady, but originates in the client, so report no reason.
		return 0, codes.Unavailable
	default:
		return known.Reason, codes.Code(known.Code)
	}
}

// newError returns an *Error that wraps err and uses its message. Its Reason and gRPC code come
// from classify(reason).
func newError(reason, err error, details ...protoadapt.MessageV1) *Error {
	number, code := classify(reason)
	e := &Error{status: status.New(code, err.Error()), cause: err, isComplete: true}
	if number == 0 {
		return e
	}

	e.Reason = number.String()
	info := &errdetails.ErrorInfo{Domain: apierrors.Domain, Reason: e.Reason}
	stale, isStale := errors.AsType[*backend.StaleError](err)
	if isStale && number == consentv1.ErrorReason_STALE {
		info.Metadata = map[string]string{"reached": stale.Reached.String()}
	}
	if s, err := e.status.WithDetails(append(details, info)...); err == nil {
		e.status = s
	}
	return e
}

// invalid returns an ErrInvalid for a field of a request. The description must not quote the field,
// which may contain personal data.
func invalid(field, description string) error {
	violation := &errdetails.BadRequest_FieldViolation{Field: field, Description: description}
	return newError(ErrInvalid, apierrors.WithText(ErrInvalid, field+" "+description),
		&errdetails.BadRequest{FieldViolations: []*errdetails.BadRequest_FieldViolation{violation}})
}
