package checkcmd

import (
	"strings"
	"testing"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
)

// TestDetailsInPipe checks which flags include the times and the revision in piped output.
func TestDetailsInPipe(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)

	for _, tt := range []struct {
		flags                 string
		hasTimes, hasRevision bool
	}{
		{"", true, true},
		{"--wide", true, true},
		{"--wide=false", false, false},
		{"--gpc --vendor 12", false, false},
		{"--gpc --vendor 12 --wide", true, true},
		{"--explain", false, true},
		{"--steps", false, true},
	} {
		got := clitest.Ask(t, addr, strings.Fields("check anna newsletter/email "+tt.flags)...)
		if got.Code != cli.ExitDenied ||
			strings.Contains(got.Stdout, "NEXT CHANGE") != tt.hasTimes ||
			strings.Contains(got.Stdout, "CACHE FOR") != tt.hasTimes ||
			strings.Contains(got.Stderr, "revision") != tt.hasRevision {
			t.Errorf("check %s = %+v, want ExitDenied with times = %t, revision = %t",
				tt.flags, got, tt.hasTimes, tt.hasRevision)
		}
	}
}
