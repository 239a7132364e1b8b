package apierrors

import (
	"errors"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/consentd/consentd/consent"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// TestTableIsComplete compares the table with the enum, and both with the docs.
func TestTableIsComplete(t *testing.T) {
	pages := map[bool]string{}
	for isHTTP, name := range map[bool]string{false: "grpc.md", true: "http.md"} {
		page, err := os.ReadFile("../../docs/" + name)
		if err != nil {
			t.Fatal(err)
		}
		pages[isHTTP] = string(page)
	}
	for number, name := range consentv1.ErrorReason_name {
		known := Named(name)
		if known == nil {
			if number != 0 {
				t.Errorf("%s has no line in the table", name)
			}
			continue
		}
		row := "(?m)^\\| `" + known.Code.String() + "` \\| .*`" + name + "`"
		if known.Err == nil {
			row = "`" + name + "`"
		}
		if !regexp.MustCompile(row).MatchString(pages[known.Err == nil]) {
			t.Errorf("the docs lack %s, or its code %s", name, known.Code)
		}
	}
	for _, row := range regexp.MustCompile("(?m)^\\| `[A-Z_]+` \\| (.*) \\|$").FindAllStringSubmatch(
		pages[false], -1) {
		for name := range strings.SplitSeq(row[1], ", ") {
			if Named(strings.Trim(name, "`")) == nil {
				t.Errorf("%s is documented, and never returned", name)
			}
		}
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
