package rpcerror

import (
	"fmt"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/test/testrapid"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"pgregory.net/rapid"
)

// TestTruncate checks that truncation never splits a UTF-8 character.
func TestTruncate(t *testing.T) {
	const limit = 10
	for text, want := range map[string]string{
		strings.Repeat("a", limit):       strings.Repeat("a", limit),
		strings.Repeat("a", limit+1):     strings.Repeat("a", limit) + "...",
		strings.Repeat("ä", limit):       strings.Repeat("ä", limit/2) + "...",
		"a" + strings.Repeat("ä", limit): "a" + strings.Repeat("ä", limit/2-1) + "...",
	} {
		if got := truncateTo(limit, text); got != want {
			t.Errorf("truncateTo(%d, %q) = %q, want %q", limit, text, got, want)
		}
	}
}

// TestEveryErrorFitsIntoHeaders checks that any error is truncated to the header size limit,
// including errors from replicas running a different version.
func TestEveryErrorFitsIntoHeaders(t *testing.T) {
	testrapid.Check(t, func(t *rapid.T) {
		words := func(name string, most int) string {
			return strings.Repeat(rapid.SampledFrom([]string{
				"a", "ü", "%", "\n", "語",
			}).Draw(t, name),
				rapid.IntRange(0, most).Draw(t, name+" length"))
		}
		bad := &errdetails.BadRequest{}
		faults := rapid.IntRange(0, 100).Draw(t, "faults")
		field, description := words("field", 500), words("description", 1000)
		for range faults {
			bad.FieldViolations = append(bad.FieldViolations,
				&errdetails.BadRequest_FieldViolation{Field: field, Description: description})
		}
		s := FitHeaders(NewStatus(consentv1.ErrorReason_INVALID_ARGUMENT,
			words("message", 10_000), bad))
		if n := headerBytes(s.Proto()); n > maxHeaderBytes {
			t.Fatalf("headerBytes() = %d, want at most %d", n, maxHeaderBytes)
		}
		if s.Code() != codes.InvalidArgument || Reason(s) != "INVALID_ARGUMENT" {
			t.Fatalf("FitHeaders() = %v, want code and reason INVALID_ARGUMENT", s)
		}
		told := violationsOf(s)
		if faults > 0 && len(told) == 0 {
			t.Fatalf("FitHeaders() kept 0 of %d violations, want at least 1", faults)
		}
		if n := len(told); n < faults &&
			!strings.HasPrefix(told[n-1].GetDescription(), fmt.Sprint(faults-n+1, " more")) {
			t.Fatalf("last of %d violations = %v, want a count of the omitted violations",
				n, told[n-1])
		}
	})
}

// TestOmittedViolationsAreCountedOnce checks the count of omitted violations when a list is
// truncated twice.
func TestOmittedViolationsAreCountedOnce(t *testing.T) {
	all := make([]*errdetails.BadRequest_FieldViolation, 0, maxViolations)
	for i := range maxViolations {
		all = append(all, &errdetails.BadRequest_FieldViolation{
			Field: fmt.Sprintf("events[%d].subject", i),
		})
	}
	once := omitLast(all, 50)
	twice := omitLast(once, 11)
	if n, last := len(twice), twice[len(twice)-1]; n != 41 || last.GetField() != "events" ||
		!strings.HasPrefix(last.GetDescription(), "60 more errors not shown") {
		t.Errorf("omitLast() = %d violations ending in %v, want 41 ending in \"60 more errors not "+
			"shown\"", n, last)
	}
}

func violationsOf(s *status.Status) []*violation {
	for _, detail := range s.Details() {
		if list, ok := detail.(*errdetails.BadRequest); ok {
			return list.GetFieldViolations()
		}
	}
	return nil
}
