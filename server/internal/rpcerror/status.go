package rpcerror

import (
	"cmp"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/apierrors"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/protoadapt"
	"google.golang.org/protobuf/types/known/durationpb"
)

// retryDelays are the delays sent in google.rpc.RetryInfo. Most restores take seconds to minutes.
var retryDelays = map[consentv1.ErrorReason]time.Duration{
	consentv1.ErrorReason_OVERLOADED: 100 * time.Millisecond,
	consentv1.ErrorReason_RESTORING:  5 * time.Second,
}

// Status returns the status for an error, with exactly one google.rpc.ErrorInfo. A status that has
// an ErrorInfo already stays unchanged.
func Status(err error) *status.Status {
	if invalid, ok := errors.AsType[*InvalidError](err); ok {
		return invalidStatus(invalid)
	}
	if ev, ok := errors.AsType[*event.EventError](err); ok {
		return Status(Invalid(ev.Field, "%s", ev.Message))
	}
	if pol, ok := errors.AsType[*policy.Error](err); ok {
		return policyStatus(pol)
	}
	if public, ok := errors.AsType[*publicError](err); ok {
		return publicStatus(public)
	}
	if deadline, ok := errors.AsType[*ShortDeadlineError](err); ok {
		// Include the propagation time so that callers can adjust their deadline.
		return newStatusWithMetadata(consentv1.ErrorReason_DEADLINE_TOO_SHORT, deadline.Error(),
			map[string]string{"takes": deadline.Takes.String()})
	}

	// A consentd error takes precedence over any gRPC status that it wraps.
	known := Lookup(err)
	if s, ok := embeddedStatus(err); ok && known.Reason == consentv1.ErrorReason_INTERNAL {
		return s
	}
	return knownStatus(known, err)
}

// noQuorumMessages override the generic error messages when a write fails for lack of a leader.
var noQuorumMessages = map[consentv1.ErrorReason]string{
	consentv1.ErrorReason_NOT_WRITTEN: "not written: no leader is reachable, so the cluster may " +
		"have lost its quorum: run 'consentd cluster status', and try again",
	consentv1.ErrorReason_OUTCOME_UNKNOWN: "the outcome of the write is unknown: no leader is " +
		"reachable, so the cluster may have lost its quorum: run 'consentd cluster status', and " +
		"retry with the same request id",
}

func isLeaderless(err error) bool {
	return errors.Is(err, consent.ErrNoLeader) || errors.Is(err, consent.ErrUnreached)
}

func invalidStatus(err *InvalidError) *status.Status {
	violations := err.violations
	if err.omitted > 0 {
		lastField := violations[len(violations)-1].GetField()
		violations = append(slices.Clip(violations), omittedViolation(lastField, err.omitted))
	}
	return NewStatus(consentv1.ErrorReason_INVALID_ARGUMENT, err.Error(),
		&errdetails.BadRequest{FieldViolations: violations})
}

func policyStatus(err *policy.Error) *status.Status {
	var faults []*violation
	for _, fault := range err.Faults {
		faults = append(faults, &violation{Field: "document", Description: fault.String()})
	}
	return NewStatus(consentv1.ErrorReason_INVALID_POLICY,
		"invalid policy: fix the errors listed in the details",
		&errdetails.BadRequest{FieldViolations: faults})
}

// publicStatus returns a status that carries err's message, unless err maps to INTERNAL.
func publicStatus(err *publicError) *status.Status {
	reason := Lookup(err.error).Reason
	if reason == consentv1.ErrorReason_INTERNAL {
		return Status(err.error)
	}
	return NewStatus(reason, Truncate(err.Error()))
}

// knownStatus returns the status for an error listed in apierrors.Table. It uses the table's
// message, unless the error's own message can never contain a subject id.
func knownStatus(known *apierrors.Error, err error) *status.Status {
	requestTime, ok := errors.AsType[*backend.RequestTimeError](err)
	if ok && errors.Is(requestTime.Err, known.Err) {
		return NewStatus(known.Reason, requestTime.Error())
	}

	if errors.Is(known.Err, consent.ErrStale) {
		// Flag lost writes in the metadata, so that clients can tell them from ordinary staleness.
		if errors.Is(err, consent.ErrLostWrites) {
			// The second key keeps clients from asking their fallbacks, which may answer without
			// those writes.
			return newStatusWithMetadata(known.Reason, Truncate(err.Error()), map[string]string{
				apierrors.LostWritesKey:   "true",
				apierrors.OtherClusterKey: "true",
			})
		}
		if stale, ok := errors.AsType[*backend.StaleError](err); ok {
			return newStatusWithMetadata(known.Reason, stale.Error(),
				map[string]string{"reached": stale.Reached.String()})
		}
	}

	if message := noQuorumMessages[known.Reason]; message != "" && isLeaderless(err) {
		return NewStatus(known.Reason, message)
	}
	if namesNoSubject(known.Err) {
		return NewStatus(known.Reason, Truncate(err.Error()))
	}
	return NewStatus(known.Reason, known.Err.Error())
}

// namesNoSubject reports whether errors of this kind mention only replicas, imports and times, and
// never a subject id.
func namesNoSubject(kind error) bool {
	harmless := []error{
		consent.ErrUpgrade, consent.ErrStorageFull, consent.ErrPastUnknown, consent.ErrRestoring,
		consent.ErrLongHistory,
	}
	return slices.ContainsFunc(harmless, func(target error) bool { return errors.Is(kind, target) })
}

// embeddedStatus returns the gRPC status wrapped by err, which comes from either an upstream
// replica or grpc-go. In the latter case grpc-go has already responded, and the result is used only
// for metrics and logs.
func embeddedStatus(err error) (s *status.Status, ok bool) {
	var wrapper interface{ GRPCStatus() *status.Status }
	if !errors.As(err, &wrapper) {
		return nil, false
	}

	s = wrapper.GRPCStatus()
	for _, detail := range s.Details() {
		if _, hasInfo := detail.(*errdetails.ErrorInfo); hasInfo {
			return s, true
		}
	}
	return libraryStatus(s)
}

// libraryStatus adds an error reason to a grpc-go status if its code is recognized.
func libraryStatus(s *status.Status) (withReason *status.Status, ok bool) {
	switch s.Code() {
	case codes.NotFound:
		// The health service was asked about an unknown service.
		return Status(apierrors.ErrUnknownService), true

	case codes.InvalidArgument:
		// Of grpc-go's services, only server reflection validates requests.
		return Status(Invalid("message_request", "invalid server reflection request")), true

	case codes.ResourceExhausted:
		// grpc-go has no separate code for a message above the size limit.
		isTooLarge := strings.Contains(s.Message(), "larger than max") ||
			strings.Contains(s.Message(), "message too large")
		if isTooLarge {
			return NewStatus(consentv1.ErrorReason_MESSAGE_TOO_LARGE, s.Message()), true
		}
		// The cause is a proxy's limit, or HTTP/2's ENHANCE_YOUR_CALM.
		return Status(ErrOverloaded), true

	case codes.DeadlineExceeded:
		return NewStatus(consentv1.ErrorReason_DEADLINE_EXCEEDED, s.Message()), true

	case codes.Canceled, codes.Unavailable:
		// The caller's connection is gone.
		return NewStatus(consentv1.ErrorReason_CANCELLED, s.Message()), true

	default:
		return nil, false
	}
}

// Lookup returns err's entry in apierrors.Table. Unknown errors map to INTERNAL, whose message
// hides the cause.
func Lookup(err error) *apierrors.Error {
	return cmp.Or(apierrors.Of(err), apierrors.For(consentv1.ErrorReason_INTERNAL))
}

// Reason returns the consentd error reason in s, or "" if there is none.
func Reason(s *status.Status) string {
	for _, detail := range s.Details() {
		if info, ok := detail.(*errdetails.ErrorInfo); ok && info.GetDomain() == apierrors.Domain {
			return info.GetReason()
		}
	}
	return ""
}

// NewStatus returns a status with a reason's code and google.rpc.ErrorInfo, and additional details.
func NewStatus(
	reason consentv1.ErrorReason, message string, more ...protoadapt.MessageV1,
) *status.Status {
	return newStatusWithMetadata(reason, message, nil, more...)
}

func newStatusWithMetadata(
	reason consentv1.ErrorReason, message string, metadata map[string]string,
	more ...protoadapt.MessageV1,
) *status.Status {
	info := &errdetails.ErrorInfo{
		Domain:   apierrors.Domain,
		Reason:   reason.String(),
		Metadata: metadata,
	}
	details := append([]protoadapt.MessageV1{info}, more...)
	if delay, found := retryDelays[reason]; found {
		details = append(details, &errdetails.RetryInfo{RetryDelay: durationpb.New(delay)})
	}

	plain := status.New(codes.Code(apierrors.For(reason).Code), message)
	detailed, err := plain.WithDetails(details...)
	if err != nil {
		// A detail can't be encoded, so return only the code and the message.
		return plain
	}
	return detailed
}

// ReasonOf returns the reason in an error's status, or "" if the status didn't come from consentd.
func ReasonOf(err error) string { return Reason(status.Convert(err)) }
