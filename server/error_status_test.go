package server

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/apierrors"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/internal/rpcerror"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

func TestStatusOf(t *testing.T) {
	_, policyError := rules.ParsePolicy([]byte(
		"purposes: {a: {bases: [wishful_thinking]}}\nnonsense: 1",
	))
	tests := []struct {
		err    error
		code   codes.Code
		reason string
	}{
		{consent.ErrStale, codes.Unavailable, "STALE"},
		{consent.ErrNotReady, codes.Unavailable, "NOT_READY"},
		{consent.ErrEpoch, codes.FailedPrecondition, "EPOCH_CHANGED"},
		{consent.ErrNotWritten, codes.Unavailable, "NOT_WRITTEN"},
		{consent.ErrOutcomeUnknown, codes.Unavailable, "OUTCOME_UNKNOWN"},
		{consent.ErrOverloaded, codes.ResourceExhausted, "OVERLOADED"},
		{consent.ErrRequestReused, codes.AlreadyExists, "REQUEST_ID_REUSED"},
		{consent.ErrRequestExpired, codes.FailedPrecondition, "REQUEST_ID_EXPIRED"},
		{consent.ErrRequestFuture, codes.FailedPrecondition, "REQUEST_ID_FUTURE"},
		{consent.ErrETag, codes.Aborted, "ETAG_MISMATCH"},
		{consent.ErrUpgrade, codes.FailedPrecondition, "UPGRADE_REPLICAS"},
		{consent.ErrUnknownTenant, codes.NotFound, "UNKNOWN_TENANT"},
		{consent.ErrUnknownVersion, codes.NotFound, "UNKNOWN_VERSION"},
		{rpcerror.NoPolicy(consent.ErrUnknownVersion, "shop"), codes.NotFound, "UNKNOWN_VERSION"},
		{consent.ErrStorageFull, codes.ResourceExhausted, "STORAGE_FULL"},
		{consent.ErrTooManyNames, codes.FailedPrecondition, "TOO_MANY_NAMES"},
		{consent.ErrTooManyLinks, codes.FailedPrecondition, "TOO_MANY_LINKS"},
		{policyError, codes.InvalidArgument, "INVALID_POLICY"},
		{&event.EventError{Field: "kind", Message: "no"}, codes.InvalidArgument,
			"INVALID_ARGUMENT"},
		{rpcerror.Invalid("subject", "no"), codes.InvalidArgument, "INVALID_ARGUMENT"},
		{rpcerror.UnknownPermission(new(policy.Tenant), "a/b"), codes.NotFound,
			"UNKNOWN_PERMISSION"},
		{&rpcerror.ShortDeadlineError{Left: time.Second, Takes: time.Minute}, codes.InvalidArgument,
			"DEADLINE_TOO_SHORT"},
		{rpcerror.ErrOverloaded, codes.ResourceExhausted, "OVERLOADED"},
		{apierrors.ErrFutureTime, codes.FailedPrecondition, "FUTURE_TIME"},
		{rpcerror.ErrCheckTooLarge, codes.ResourceExhausted, "MESSAGE_TOO_LARGE"},
		{rpcerror.ErrUnimplemented, codes.Unimplemented, "UNIMPLEMENTED"},
		{rpcerror.ErrDraining, codes.Unavailable, "NOT_READY"},
		{apierrors.ErrInternal, codes.Internal, "INTERNAL"},
		{context.Canceled, codes.Canceled, "CANCELLED"},
		{context.DeadlineExceeded, codes.DeadlineExceeded, "DEADLINE_EXCEEDED"},
		{errors.New("anna@example.org isn't there"), codes.Internal, "INTERNAL"},

		{errors.Join(consent.ErrNotWritten, consent.ErrNotReady), codes.Unavailable, "NOT_WRITTEN"},
		{errors.Join(context.DeadlineExceeded, consent.ErrOutcomeUnknown), codes.Unavailable,
			"OUTCOME_UNKNOWN"},

		{status.Error(codes.ResourceExhausted, "grpc: received message larger than max"),
			codes.ResourceExhausted, "MESSAGE_TOO_LARGE"},
		{status.Error(codes.ResourceExhausted,
			"stream terminated by RST_STREAM with error code: ENHANCE_YOUR_CALM"),
			codes.ResourceExhausted, "OVERLOADED"},
		{status.Error(codes.NotFound, "unknown service"), codes.NotFound, "UNKNOWN_SERVICE"},
		{status.Error(codes.Canceled, "context canceled"), codes.Canceled, "CANCELLED"},
		{status.Error(codes.DeadlineExceeded, "late"), codes.DeadlineExceeded, "DEADLINE_EXCEEDED"},
		{status.Error(codes.Unavailable, "transport is closing"), codes.Canceled, "CANCELLED"},
		{status.Error(codes.Internal, "failed to unmarshal"), codes.Internal, "INTERNAL"},
		{rpcerror.Status(consent.ErrStale).Err(), codes.Unavailable, "STALE"},
		{fmt.Errorf("%w (%w)", consent.ErrNotReady, status.Error(codes.Unavailable, "gone")),
			codes.Unavailable, "NOT_READY"},
		{fmt.Errorf("%w (%w)", consent.ErrNotReady, rpcerror.Status(consent.ErrEpoch).Err()),
			codes.Unavailable, "NOT_READY"},
	}
	for _, tt := range tests {
		t.Run(tt.reason, func(t *testing.T) {
			wantStatus(t, rpcerror.Status(tt.err), tt.code, tt.reason)
			wantStatus(t, rpcerror.Status(fmt.Errorf("asking: %w", tt.err)), tt.code, tt.reason)
		})
	}
}

// TestErrorsReachCallers checks that every known error survives a round trip through a gRPC status.
func TestErrorsReachCallers(t *testing.T) {
	for _, known := range apierrors.Table {
		if known.Err == nil {
			continue
		}
		s := rpcerror.Status(fmt.Errorf("asking: %w", known.Err))
		got, want := apierrors.Named(rpcerror.Reason(s)), known.Err
		if errors.Is(want, consent.ErrUnreached) { // returned when forwarding a call fails
			want = consent.ErrNoLeader
		}
		if got == nil || !errors.Is(got.Err, want) || s.Code() != codes.Code(known.Code) {
			t.Errorf("Status(%v) = %v, want a status that maps back to %v", known.Err, s, want)
		}
	}
}

func TestPolicyFaultsHaveLines(t *testing.T) {
	_, err := rules.ParsePolicy([]byte(
		"purposes:\n  a: {bases: [contract], necessary_for_contract: true}\nnonsense: 1\nmore: 2\n",
	))
	var violations []*errdetails.BadRequest_FieldViolation
	for _, detail := range rpcerror.Status(err).Details() {
		if bad, ok := detail.(*errdetails.BadRequest); ok {
			violations = bad.GetFieldViolations()
		}
	}

	if len(violations) != 2 {
		t.Errorf("field violations = %v, want 2", violations)
	}
	for i, v := range violations {
		line := fmt.Sprintf("line %d", i+3)
		if v.GetField() != "document" || !strings.Contains(v.GetDescription(), line) {
			t.Errorf("violation = %v, want field \"document\" and %s", v, line)
		}
	}
}

// violationsOf returns the violations in a status.
func violationsOf(s *status.Status) []*errdetails.BadRequest_FieldViolation {
	for _, detail := range s.Details() {
		if bad, ok := detail.(*errdetails.BadRequest); ok {
			return bad.GetFieldViolations()
		}
	}
	return nil
}

// wantFaults checks that s has a truncated list of violations, whose last entry reports how many
// were omitted.
func wantFaults(t *testing.T, s *status.Status, field string, faults int) {
	t.Helper()
	all := violationsOf(s)
	if len(all) < 10 {
		t.Fatalf("got %d violations, want at least 10", len(all))
	}
	last := all[len(all)-1]
	want := fmt.Sprintf("%d more errors not shown", faults-len(all)+1)
	if last.GetField() != field || !strings.Contains(last.GetDescription(), want) {
		t.Errorf("last of %d violations = %v, want field %q and a description containing %q",
			len(all), last, field, want)
	}
}

// TestRequestsWithManyFaults checks that an error with many violations fits in the test clients' 8
// KiB header limit.
func TestRequestsWithManyFaults(t *testing.T) {
	r := newRig(t)
	withoutSubject := make([]*consentv1.Event, maxEvents)
	for i := range withoutSubject {
		withoutSubject[i] = grant("", "crm_storage")
	}
	_, err := r.records.WriteEvents(background(t), &consentv1.WriteEventsRequest{
		Events: withoutSubject,
	})
	wantFaults(t, wantError(t, err, codes.InvalidArgument, "INVALID_ARGUMENT"), "events", maxEvents)

	const faults = 250
	document := "purposes:\n"
	for i := range faults {
		document += fmt.Sprintf("  purpose_%d: {bases: [wishful_thinking]}\n", i)
	}
	_, err = r.policies.PutPolicy(background(t), &consentv1.PutPolicyRequest{Document: document})
	wantFaults(t, wantError(t, err, codes.InvalidArgument, "INVALID_POLICY"), "document", faults)
}
