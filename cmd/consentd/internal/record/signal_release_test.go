package record

import (
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testrace"
	"github.com/consentd/consentd/internal/test/testtcf"
)

// TestSignalsOfRelease040 records TC strings on a 0.4.0 replica, and records them again after an
// upgrade.
func TestSignalsOfRelease040(t *testing.T) {
	testrace.Skip(t)
	testlong.SkipUnlessFull(t)
	t.Parallel()
	data := filepath.Join(t.TempDir(), "data")
	policy := clitest.WriteFile(t, "policy.yaml", "tcf: {vendor: 755, consent: [1]}\n"+
		"purposes: {ads: {bases: [consent], tcf: [1], gpc: objection}}")
	accepts := func(subject string) []string {
		return []string{
			"record", "signal", subject, "--tc-string", testtcf.AcceptAll(yesterday).String(),
		}
	}

	old := clitest.Release("0.4.0").Replica(t, data, "--policy", policy)
	got := clitest.Ask(t, old.Addr, append(accepts("carl"), "--gpc")...)
	if got.Code != cli.ExitFailed || !strings.Contains(got.Stderr, "upgrade the replicas") {
		t.Errorf("record signal --gpc against 0.4.0 = %+v, want ExitFailed with an upgrade hint",
			got)
	}
	clitest.Must(t, old.Addr, accepts("anna")...)
	clitest.Must(t, old.Addr, accepts("ben")...)
	event, _ := clitest.FindEvent(t, old.Addr, "ben", "GRANTED")
	clitest.Must(t, old.Addr, "record", "retract", "ben", event, "--reason", "a test")
	old.Stop(t)

	addr := clitest.Plain.Replica(t, data, "--policy", policy).Addr
	clitest.Must(t, addr, accepts("anna")...)
	clitest.Must(t, addr, accepts("ben")...)
	end := testtcf.Day(yesterday).AddDate(0, 13, 0).Format(time.RFC3339)
	out := clitest.Must(t, addr, "check", "anna", "ads", "--wide")
	if !strings.Contains(out, end) {
		t.Errorf("check after replaying the TC string = %q, want expiry at %s", out, end)
	}
	if got := clitest.Ask(t, addr, "check", "ben", "ads"); got.Code != cli.ExitDenied {
		t.Errorf("check after replaying a retracted consent = %+v, want ExitDenied", got)
	}
}
