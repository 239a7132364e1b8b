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

// TestTruncate: a shortened text has no half characters.
func TestTruncate(t *testing.T) {
	const limit = 10
	for text, want := range map[string]string{
		strings.Repeat("a", limit):       strings.Repeat("a", limit),
		strings.Repeat("a", limit+1):     strings.Repeat("a", limit) + "...",
		strings.Repeat("ä", limit):       strings.Repeat("ä", limit/2) + "...",
		"a" + strings.Repeat("ä", limit): "a" + strings.Repeat("ä", limit/2-1) + "...",
	} {
		if got := truncateTo(limit, text); got != want {
			t.Errorf("%q is shortened to %q, want %q", text, got, want)
		}
	}
}

// TestEveryErrorFitsIntoHeaders includes errors of replicas with another version.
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
		if n := HeaderBytes(s.Proto()); n > MaxHeaderBytes {
			t.Fatalf("%d bytes of headers", n)
		}
		if s.Code() != codes.InvalidArgument || Reason(s) != "INVALID_ARGUMENT" {
			t.Fatalf("%v lost its reason", s)
		}
		told := violationsOf(s)
		if faults > 0 && len(told) == 0 {
			t.Fatal("no fault is told")
		}
		if n := len(told); n < faults &&
			!strings.HasPrefix(told[n-1].GetDescription(), fmt.Sprint(faults-n+1, " more")) {
			t.Fatalf("the last of %d faults is %v", n, told[n-1])
		}
	})
}

// TestOmittedFaultsAreCountedOnce shortens a list that was shortened before.
func TestOmittedFaultsAreCountedOnce(t *testing.T) {
	all := make([]*errdetails.BadRequest_FieldViolation, 0, MaxViolations)
	for i := range MaxViolations {
		all = append(all, &errdetails.BadRequest_FieldViolation{
			Field: fmt.Sprintf("events[%d].subject", i),
		})
	}
	once := omitLast(all, 50)
	twice := omitLast(once, 11)
	if n, last := len(twice), twice[len(twice)-1]; n != 41 || last.GetField() != "events" ||
		!strings.HasPrefix(last.GetDescription(), "60 more errors not shown") {
		t.Errorf("%d violations, the last of which is %v", n, last)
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
