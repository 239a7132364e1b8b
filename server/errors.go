package server

import (
	"cmp"
	"encoding/base64"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"sort"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/apierrors"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	statuspb "google.golang.org/genproto/googleapis/rpc/status"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/protoadapt"
	"google.golang.org/protobuf/types/known/anypb"
	"google.golang.org/protobuf/types/known/durationpb"
)

// Domain is the domain of every google.rpc.ErrorInfo of consentd.
const Domain = apierrors.Domain

// maxErrorMessage is the size limit of an error message in bytes. A status travels in the headers,
// of which many clients accept 8 KiB.
const maxErrorMessage = 1 << 10

const maxViolations = 100 // in the reply to one request

// retryDelays are in the RetryInfo of errors. Most restores take some seconds to minutes.
var retryDelays = map[consentv1.ErrorReason]time.Duration{
	consentv1.ErrorReason_OVERLOADED: 100 * time.Millisecond,
	consentv1.ErrorReason_RESTORING:  5 * time.Second,
}

// Errors with a text of the server's own. The text is public, so it has nothing of a request.
var (
	// errOverloaded is returned when more calls run than are admitted.
	errOverloaded = withText(
		consent.ErrOverloaded, "too many calls are running: wait, then try again",
	)
	// errTooLarge is returned for a check above its size limit.
	errTooLarge = withText(apierrors.ErrTooLarge,
		"the message is too large for a check, whose limit is 64 KiB: split it into several calls")
	// errNoPolicy is returned for the newest policy of a tenant that has records but no policy.
	errNoPolicy = withText(consent.ErrUnknownVersion, "this tenant has no policy yet: apply one")
	// errUnimplemented is returned for an unknown method or service.
	errUnimplemented = withText(apierrors.ErrUnimplemented,
		"unknown method: compare the versions of client and server")
	// errUnlogged is returned for a read of a person's record that can't be logged.
	errUnlogged = withText(consent.ErrNotReady, "this replica can't log who reads the record, so it "+
		"refuses the call: ask another replica, and check the program that reads this replica's log")
	// errDraining ends open streams when the server drains.
	errDraining = fmt.Errorf("the server is shutting down: %w", consent.ErrNotReady)
)

func withText(err error, text string) error { return public(apierrors.WithText(err, text)) }

// invalidError is a request with invalid fields.
type invalidError struct {
	violations []*errdetails.BadRequest_FieldViolation
	omitted    int // number of violations beyond the list
}

func (e *invalidError) Error() string {
	first := e.violations[0]
	return fmt.Sprintf("%s: %s", first.GetField(), first.GetDescription())
}

// add adds the violations in an error, with a prefix for their fields. It returns false for errors
// of another kind.
func (e *invalidError) add(part string, err error) bool {
	if event, ok := errors.AsType[*consent.EventError](err); ok {
		err = invalid(event.Field, "%s", event.Message)
	}
	bad, ok := errors.AsType[*invalidError](err)
	if !ok {
		return false
	}
	e.omitted += bad.omitted
	for _, v := range bad.violations {
		if len(e.violations) == maxViolations {
			e.omitted++
			continue
		}
		e.violations = append(e.violations, &errdetails.BadRequest_FieldViolation{
			Field: part + "." + v.GetField(), Description: v.GetDescription(),
		})
	}
	return true
}

// prefixField puts a part of the request before the fields in an error.
func prefixField(part string, err error) error {
	var bad invalidError
	if bad.add(part, err) {
		return &bad
	}
	return err
}

func invalid(field, format string, args ...any) error {
	violation := &errdetails.BadRequest_FieldViolation{
		Field: field, Description: fmt.Sprintf(format, args...),
	}
	return &invalidError{violations: []*errdetails.BadRequest_FieldViolation{violation}}
}

// statusOf returns the status for an error, with exactly one google.rpc.ErrorInfo. A status that
// has one already stays unchanged.
func statusOf(err error) *status.Status {
	var (
		bad         *invalidError
		policy      *consent.PolicyError
		event       *consent.EventError
		public      *publicError
		stale       *consent.StaleError
		deadline    *shortDeadlineError
		requestTime *consent.RequestTimeError
	)
	switch {
	case errors.As(err, &bad):
		violations := bad.violations
		if bad.omitted > 0 {
			field := violations[len(violations)-1].GetField()
			violations = append(slices.Clip(violations), omittedViolation(field, bad.omitted))
		}
		return newStatus(consentv1.ErrorReason_INVALID_ARGUMENT, bad.Error(),
			&errdetails.BadRequest{FieldViolations: violations})
	case errors.As(err, &event):
		return statusOf(invalid(event.Field, "%s", event.Message))
	case errors.As(err, &policy):
		faults := &errdetails.BadRequest{}
		for _, f := range policy.Faults {
			faults.FieldViolations = append(faults.FieldViolations,
				&errdetails.BadRequest_FieldViolation{Field: "document", Description: f.String()})
		}
		return newStatus(consentv1.ErrorReason_INVALID_POLICY,
			"the policy can't be used: fix the faults listed in the details", faults)
	case errors.As(err, &public):
		if known := lookupError(public.error); known.Reason != consentv1.ErrorReason_INTERNAL {
			return newStatus(known.Reason, truncate(public.Error()))
		}
		return statusOf(public.error)
	case errors.As(err, &deadline): // with the required time, so that callers can adjust theirs
		return infoStatus(consentv1.ErrorReason_DEADLINE_TOO_SHORT, deadline.Error(),
			map[string]string{"takes": deadline.takes.String()})
	}
	e := lookupError(err)
	// an error of consentd that wraps a status takes precedence
	if s, ok := embeddedStatus(err); ok && e.Reason == consentv1.ErrorReason_INTERNAL {
		return s
	}
	switch {
	case errors.As(err, &requestTime) && errors.Is(requestTime.Err, e.Err):
		return newStatus(e.Reason, requestTime.Error())
	case errors.Is(e.Err, consent.ErrStale) && errors.Is(err, consent.ErrLostWrites):
		return infoStatus(e.Reason, truncate(err.Error()), map[string]string{
			apierrors.LostWritesKey: "true",
		})
	case errors.Is(e.Err, consent.ErrStale) && errors.As(err, &stale):
		return infoStatus(e.Reason, stale.Error(),
			map[string]string{"reached": stale.Reached.String()})
	case errors.Is(e.Err, consent.ErrUpgrade), errors.Is(e.Err, consent.ErrStorageFull),
		errors.Is(e.Err, consent.ErrPastUnknown), errors.Is(e.Err, consent.ErrRestoring),
		errors.Is(e.Err, consent.ErrLongHistory): // they name replicas, imports and times, never subjects
		return newStatus(e.Reason, truncate(err.Error()))
	default:
		return newStatus(e.Reason, e.Err.Error())
	}
}

// embeddedStatus returns the gRPC status that an error wraps. It is a replica's reply to a proxied
// call, or an error of the gRPC library. The library has sent the caller its own status already,
// but metrics and log use the returned one.
func embeddedStatus(err error) (s *status.Status, ok bool) {
	var given interface{ GRPCStatus() *status.Status }
	if !errors.As(err, &given) {
		return nil, false
	}
	s = given.GRPCStatus()
	for _, detail := range s.Details() {
		if _, ok := detail.(*errdetails.ErrorInfo); ok {
			return s, true
		}
	}
	switch s.Code() {
	case codes.NotFound: // from the health service
		return statusOf(apierrors.ErrUnknownService), true
	case codes.InvalidArgument: // from server reflection
		return statusOf(invalid("message_request", "not a request for server reflection")), true
	case codes.ResourceExhausted:
		// the library has no separate code for a message above the size limit
		if !strings.Contains(s.Message(), "larger than max") &&
			!strings.Contains(s.Message(), "message too large") {
			return statusOf(errOverloaded), true // a proxy's limit, or HTTP/2's ENHANCE_YOUR_CALM
		}
		return newStatus(consentv1.ErrorReason_MESSAGE_TOO_LARGE, s.Message()), true
	case codes.DeadlineExceeded:
		return newStatus(consentv1.ErrorReason_DEADLINE_EXCEEDED, s.Message()), true
	case codes.Canceled, codes.Unavailable: // the caller's connection is gone
		return newStatus(consentv1.ErrorReason_CANCELLED, s.Message()), true
	default:
		return nil, false
	}
}

// lookupError returns the API's error for an error, which is INTERNAL for an unexpected one. Its
// message hides the cause, which is only logged.
func lookupError(err error) *apierrors.Error {
	return cmp.Or(apierrors.Of(err), apierrors.For(consentv1.ErrorReason_INTERNAL))
}

// publicError is an error about the cluster. Its message can't contain a subject's id, so callers
// get it unchanged if the error has a mapping.
type publicError struct{ error }

func (e *publicError) Unwrap() error { return e.error }

// public marks an error about the cluster. It returns nil for nil.
func public(err error) error {
	if err == nil {
		return nil
	}
	return &publicError{err}
}

func newStatus(
	reason consentv1.ErrorReason, message string, more ...protoadapt.MessageV1,
) *status.Status {
	return infoStatus(reason, message, nil, more...)
}

// infoStatus returns a status with metadata in its google.rpc.ErrorInfo.
func infoStatus(
	reason consentv1.ErrorReason, message string, metadata map[string]string,
	more ...protoadapt.MessageV1,
) *status.Status {
	details := append([]protoadapt.MessageV1{&errdetails.ErrorInfo{
		Domain: Domain, Reason: reason.String(), Metadata: metadata,
	}}, more...)
	if delay, found := retryDelays[reason]; found {
		details = append(details, &errdetails.RetryInfo{RetryDelay: durationpb.New(delay)})
	}
	s := status.New(codes.Code(apierrors.For(reason).Code), message)
	detailed, err := s.WithDetails(details...)
	if err != nil {
		return s
	}
	return detailed
}

// unknownPermission returns the error for a permission that the tenant's policy doesn't declare.
func unknownPermission(name string) error { return public(apierrors.UnknownPermission(name)) }

const (
	// maxErrorHeaders is the largest size of a status in the headers. Many clients accept 8 KiB of
	// headers, and report a call with more as INTERNAL, without the details. The rest is for the
	// headers of gRPC and of proxies.
	maxErrorHeaders = 6 << 10
	// Limits of each violation where some are omitted, so that several fit.
	maxFieldText, maxFaultText = 128, 384
	// moreFaults is the description of the last violation where faults are omitted. Errors of
	// policies use the same text.
	moreFaults = "%d more faults follow: fix these first"
)

// moreFaultsPattern finds the number in such a description.
var moreFaultsPattern = regexp.MustCompile(`(\d+) more faults follow`)

// fitHeaders shortens a status to the size that every client accepts. Of a long list of violations
// the first ones stay, and one more has the number of the others.
func fitHeaders(s *status.Status) *status.Status {
	full := s.Proto()
	if headerBytes(full) <= maxErrorHeaders {
		return s
	}
	short := &statuspb.Status{Code: full.GetCode(), Message: truncate(full.GetMessage())}
	for _, detail := range full.GetDetails() {
		fitted := fitDetail(detail, func(d *anypb.Any) bool {
			short.Details = append(short.Details, d)
			defer func() { short.Details = short.Details[:len(short.Details)-1] }()
			return headerBytes(short) <= maxErrorHeaders
		})
		if fitted != nil {
			short.Details = append(short.Details, fitted)
		}
	}
	return status.FromProto(short)
}

// fitDetail returns a detail with as many violations as fit, or nil if none do.
func fitDetail(detail *anypb.Any, fits func(*anypb.Any) bool) *anypb.Any {
	if fits(detail) {
		return detail
	}
	bad := new(errdetails.BadRequest)
	if detail.UnmarshalTo(bad) != nil {
		return nil
	}
	all := bad.GetFieldViolations()
	for _, v := range all {
		v.Field, v.Description =
			truncateTo(maxFieldText, v.GetField()), truncateTo(maxFaultText, v.GetDescription())
	}
	shortened := func(omitted int) *anypb.Any {
		packed, _ := anypb.New(&errdetails.BadRequest{FieldViolations: omitLast(all, omitted)})
		return packed // nil after an error
	}
	omitted := sort.Search(len(all), func(n int) bool { return fits(shortened(n)) })
	if omitted == len(all) {
		return nil
	}
	return shortened(omitted)
}

// omitLast returns the violations without the last ones, and one more with the number of these.
func omitLast(
	all []*errdetails.BadRequest_FieldViolation, omitted int,
) []*errdetails.BadRequest_FieldViolation {
	if omitted == 0 {
		return all
	}
	last, kept := all[len(all)-1], all[:len(all)-omitted]
	if match := moreFaultsPattern.FindStringSubmatch(last.GetDescription()); match != nil {
		if n, err := strconv.Atoi(match[1]); err == nil {
			omitted += n - 1 // the last one may itself stand for several
		}
	}
	return append(slices.Clip(kept), omittedViolation(last.GetField(), omitted))
}

// omittedViolation returns a violation with the number of omitted faults. Its field is the list or
// document that contains the given field.
func omittedViolation(field string, omitted int) *errdetails.BadRequest_FieldViolation {
	if end := strings.IndexAny(field, "[."); end > 0 {
		field = field[:end]
	}
	return &errdetails.BadRequest_FieldViolation{
		Field: field, Description: fmt.Sprintf(moreFaults, omitted),
	}
}

// headerBytes returns the size of a status in the headers, as HTTP/2 counts it: the escaped
// message, and the whole status in base64.
func headerBytes(s *statuspb.Status) int {
	const perHeader = 32
	total := len("grpc-message") + perHeader
	for _, b := range []byte(s.GetMessage()) {
		total++
		if b < ' ' || b > '~' || b == '%' {
			total += 2 // as %0A
		}
	}
	return total + len("grpc-status-details-bin") + perHeader +
		base64.RawStdEncoding.EncodedLen(proto.Size(s))
}

// truncate shortens a message to the limit for a status.
func truncate(text string) string { return truncateTo(maxErrorMessage, text) }

// truncateTo shortens a text to a number of bytes.
func truncateTo(limit int, text string) string {
	if len(text) <= limit {
		return text
	}
	for limit > 0 && !utf8.RuneStart(text[limit]) {
		limit--
	}
	return text[:limit] + "..."
}
