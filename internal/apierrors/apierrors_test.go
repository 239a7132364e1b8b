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

// TestTableIsComplete compares the table with the enum, and both with the docs.
func TestTableIsComplete(t *testing.T) {
	page, err := os.ReadFile("../../docs/errors.md")
	if err != nil {
		t.Fatal(err)
	}
	documented := map[string]string{}
	for _, row := range documentedError.FindAllStringSubmatch(string(page), -1) {
		if Named(row[1]) == nil {
			t.Errorf("%s is documented, and never returned", row[1])
		}
		documented[row[1]] = row[2] + " | " + row[3]
	}

	for number, name := range consentv1.ErrorReason_name {
		known := Named(name)
		if known == nil {
			if number != 0 {
				t.Errorf("%s has no line in the table", name)
			}
			continue
		}

		want := fmt.Sprintf("%#q | %d | %s", known.Code, known.HTTP, retryAdvice(known.Repeat))
		if got := documented[name]; got != want {
			t.Errorf("docs/errors.md has %q for %s, want %q", got, name, want)
		}
	}
}

// retryAdvice returns the value of the Retry column in docs/errors.md.
func retryAdvice(repeat Repeat) string {
	switch {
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

// TestEachErrorIsFound: no line is hidden by one above it, whose error it wraps.
func TestEachErrorIsFound(t *testing.T) {
	for _, known := range Table {
		if known.Err == nil {
			continue
		}
		//nolint:errorlint // a line whose error this one wraps is the fault
		if found := Of(known.Err); found.Err != known.Err {
			t.Errorf("%v is taken for %s", known.Err, found.Reason)
		}
		if first := For(known.Reason); first.Status != known.Status {
			t.Errorf("%s has the statuses %v and %v", known.Reason, first.Status, known.Status)
		}
	}
	if found := Of(nil); found != nil {
		t.Errorf("no error is taken for %s", found.Reason)
	}
}

// TestFirstErrorCounts: what became of a write is said before the cause, and a cause before the
// deadline.
func TestFirstErrorCounts(t *testing.T) {
	both := errors.Join(consent.ErrNotReady, consent.ErrNotWritten)
	if got := Of(both).Reason; got != consentv1.ErrorReason_NOT_WRITTEN {
		t.Errorf("%v is %s", both, got)
	}
	if !Write.After(both) || !Question.After(both) || Doubt.After(both) {
		t.Errorf("%v may be repeated, and leaves no doubt", both)
	}
}
