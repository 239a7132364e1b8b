package ask

import (
	"strings"
	"testing"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
)

// TestDetailsOnRequest checks that only flags add the times and the revision to an answer.
func TestDetailsOnRequest(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)

	for _, tt := range []struct {
		flag                  string
		hasTimes, hasRevision bool
	}{
		{"", false, false},
		{"--wide", true, true},
		{"--explain", false, true},
		{"--steps", false, true},
	} {
		got := clitest.Ask(t, addr, strings.Fields("check anna newsletter/email "+tt.flag)...)
		if got.Code != cli.ExitDenied ||
			strings.Contains(got.Stdout, "NEXT CHANGE") != tt.hasTimes ||
			strings.Contains(got.Stdout, "CACHE FOR") != tt.hasTimes ||
			strings.Contains(got.Stderr, "revision") != tt.hasRevision {
			t.Errorf("check %s: %+v", tt.flag, got)
		}
	}
}
