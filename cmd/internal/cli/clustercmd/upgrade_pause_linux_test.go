package clustercmd

import (
	"strings"
	"testing"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/lib/memlimit"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testrace"
)

// TestMigratedReplicaTakesOptOuts checks that a migrated replica accepts opt-outs while its state
// transfer is blocked, because another member lacks the memory for it.
func TestMigratedReplicaTakesOptOuts(t *testing.T) {
	testrace.Skip(t)
	testlong.SkipUnlessFull(t)
	t.Parallel()
	c := killedCluster(t, "0.4.0-pre")
	migrated, small := c.Members[0], c.Members[1]

	// Without a quorum, the transfer can't begin before the memory is full.
	small.Launch(t)
	small.Log.WaitMessage(t, "migrated records of an older version")
	limit := small.FillMemory(t)

	// A transfer may use half of the memory that a full replica keeps free.
	small.LimitDataSize(t, limit-uint64(memlimit.Reserve(int64(limit))/2))
	migrated.Start(t)
	migrated.Log.WaitMessage(t, "failed to send the records")

	addrs := map[string]string{
		"replica": migrated.Addr,
		"sidecar": clitest.Plain.Sidecar(t, migrated.Addr).Addr,
	}
	for name, addr := range addrs {
		optOut(t, addr, name)
		wantPauseExplained(t, addr)
	}

	small.Stop(t)
	startAll(t, c.Members[1:])
	epoch := epochOf(t, migrated.Addr)
	for name, addr := range addrs {
		wantEpoch(t, addr, epoch)
		clitest.CheckWithdrawn(t, addr, []string{lastOptOut, "bert", name})
	}
}

// wantPauseExplained checks that a server accepts an opt-out with --everywhere, and reports why
// checks are unavailable.
func wantPauseExplained(t *testing.T, addr string) {
	t.Helper()
	const cause = "the replicas were upgraded from an older release"

	got := clitest.Ask(t, addr, "record", "withdraw", "bert", "newsletter/email", "--everywhere")
	if got.Code != cli.ExitDone || !strings.Contains(got.Stderr, cause) {
		t.Errorf("record withdraw on %s = %+v, want success with warning %q", addr, got, cause)
	}
	got = clitest.Ask(t, addr, "check", "anna", "newsletter/email")
	if got.Code != cli.ExitFailed || !strings.Contains(got.Stdout+got.Stderr, cause) {
		t.Errorf("check on %s = %+v, want ExitFailed with %q", addr, got, cause)
	}
}
