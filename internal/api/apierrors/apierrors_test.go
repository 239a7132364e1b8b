package apierrors

import (
	"errors"
	"fmt"
	"os"
	"regexp"
	"testing"

	"github.com/consentd/consentd/consent"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// documentedError matches a row of docs/errors.md: the reason, the gRPC code, the first HTTP
// status, and whether to retry.
var documentedError = regexp.MustCompile(
	"(?m)^\\| `([A-Z_]+)` \\| (`[A-Z_]+` \\| \\d+)(?:, \\d+)? \\| ([a-z ]+) \\|")

// TestTableIsComplete checks that Table, the ErrorReason enum and docs/errors.md agree.
func TestTableIsComplete(t *testing.T) {
	page, err := os.ReadFile("../../../docs/errors.md")
	if err != nil {
		t.Fatal(err)
	}
	documented := map[string]string{}
	for _, row := range documentedError.FindAllStringSubmatch(string(page), -1) {
		if Named(row[1]) == nil {
			t.Errorf("docs/errors.md lists %s, which is missing from Table", row[1])
		}
		documented[row[1]] = row[2] + " | " + row[3]
	}

	for number, name := range consentv1.ErrorReason_name {
		known := Named(name)
		if known == nil {
			if number != 0 {
				t.Errorf("Named(%q) = nil, want a Table entry", name)
			}
			continue
		}

		want := fmt.Sprintf("%#q | %d | %s", known.Code, known.HTTP, retryAdvice(known))
		if got := documented[name]; got != want {
			t.Errorf("docs/errors.md has %q for %s, want %q", got, name, want)
		}
	}
}

// retryAdvice returns the value of the Retry column in docs/errors.md.
func retryAdvice(known *Error) string {
	switch repeat := known.Repeat; {
	case known.Reason == consentv1.ErrorReason_STORAGE_FULL: // only an operator can end it
		return "later"
	case repeat&Doubt != 0:
		return "same id"
	case repeat&Write != 0:
		return "yes"
	case repeat&Question != 0:
		return "checks"
	default:
		return "no"
	}
}

// TestEachErrorIsFound checks that no Table entry is shadowed by an earlier entry whose error it
// wraps.
func TestEachErrorIsFound(t *testing.T) {
	for _, known := range Table {
		if known.Err == nil {
			continue
		}
		//nolint:errorlint // a line whose error this one wraps is the fault
		if found := Of(known.Err); found.Err != known.Err {
			t.Errorf("Of(%v).Reason = %s, want the error's own entry (%s)",
				known.Err, found.Reason, known.Reason)
		}
		if first := For(known.Reason); first.Status != known.Status {
			t.Errorf("For(%s).Status = %v, want %v", known.Reason, first.Status, known.Status)
		}
	}
	if found := Of(nil); found != nil {
		t.Errorf("Of(nil) = %s, want nil", found.Reason)
	}
}

// TestJoinedErrorPrecedence checks the precedence of joined errors: a write's outcome ranks above
// its cause, and a cause ranks above a deadline error.
func TestJoinedErrorPrecedence(t *testing.T) {
	both := errors.Join(consent.ErrNotReady, consent.ErrNotWritten)
	if got := Of(both).Reason; got != consentv1.ErrorReason_NOT_WRITTEN {
		t.Errorf("Of(%v).Reason = %s, want NOT_WRITTEN", both, got)
	}
	if !Write.After(both) || !Question.After(both) || Doubt.After(both) {
		t.Errorf("After(%v) for Write, Question, Doubt = %t, %t, %t, want true, true, false",
			both, Write.After(both), Question.After(both), Doubt.After(both))
	}
}
