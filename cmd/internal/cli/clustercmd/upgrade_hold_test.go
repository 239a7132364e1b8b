package clustercmd

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/rules/version"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testlong"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

const holdFlag = "--hold-upgrade"

// TestHeldUpgradeAndRollbacks takes a cluster on the last release through a held upgrade, a rolling
// rollback, a second upgrade and finalization. Each restart is a kill -9 under load. Finally, a
// backup of the held upgrade is restored into the last release. No acknowledged withdrawal may be
// lost.
func TestHeldUpgradeAndRollbacks(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	c := clitest.LastRelease.Cluster(t, 3)
	first, last := c.Members[0], c.Members[2]
	c.WaitStatus(t, first, "a cluster of three", clitest.Healthy(3, 3))
	load := startRollingLoad(t, c.Addrs())

	crashInto := func(program clitest.Program, flags []string, members ...*clitest.Member) {
		t.Helper()
		for _, m := range members {
			m.Kill(t)
			m.Program = program
			m.Flags = append(cli.Without(m.Flags, []string{holdFlag}), flags...)
			m.Start(t)
			c.WaitStatus(t, m, "a cluster of three again", clitest.Healthy(3, 3))
			load.reconnect(t)
			load.waitWrites(t)
		}
	}
	hold := []string{holdFlag}

	crashInto(clitest.Plain, hold, c.Members...)
	putRolling(t, first, 1)
	clitest.Must(t, first.Addr, "cluster", "snapshot")
	wantUpgrade(t, first, version.OldestRules, "n1", "n2", "n3")

	crashInto(clitest.LastRelease, nil, c.Members...)

	// A single replica with --hold-upgrade holds the upgrade, even while that replica is down.
	crashInto(clitest.Plain, hold, first)
	wantUpgrade(t, last, version.OldestRules, "n1") // a replica of the last release shows the hold
	crashInto(clitest.Plain, nil, c.Members[1:]...)
	crashInto(clitest.Plain, hold, first)
	wantUpgrade(t, last, version.OldestRules, "n1")

	load.mutex.Lock()
	backedUp := slices.Clone(load.acknowledged)
	load.mutex.Unlock()
	backup := backUpWithLastRelease(t, first)

	clitest.Must(t, last.Addr, "cluster", "finalize-upgrade")
	crashInto(clitest.Plain, hold, last, first)
	wantUpgrade(t, first, version.NewestRules, "n1", "n3")
	clitest.Must(t, first.Addr, "cluster", "finalize-upgrade")
	putRolling(t, first, 2)

	acknowledged := load.stop()
	for _, m := range c.Members {
		clitest.CheckWithdrawn(t, m.Addr, acknowledged)
	}
	clitest.CheckWithdrawn(t, restoreIntoLastRelease(t, c, backup), backedUp)

	// The CLI of the last release would call new rules damage.
	got := clitest.LastRelease.Run(t, nil, "cluster", "backup", backup+"2", "--addr", first.Addr)
	isRefused := strings.Contains(got.Stderr, "this client is too old")
	wantRefused := version.OldestRules < version.NewestRules
	if isRefused != wantRefused || (got.Code == cli.ExitDone) == wantRefused {
		t.Errorf("cluster backup with the last release = %+v, want refused = %t", got, wantRefused)
	}
	wantSameState(t, c)
	t.Logf("%d writes acknowledged, none lost; %d checks, none failed", len(acknowledged),
		load.checks.Load())
}

// TestHoldAfterAnUpgrade sets --hold-upgrade after the upgrade has completed. The status must not
// claim that a rollback is possible.
func TestHoldAfterAnUpgrade(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	m := clitest.LastRelease.NewCluster(t).Add(t, "--bootstrap-expect", "1")
	m.Start(t)
	m.Stop(t)

	m.Program = clitest.Plain
	m.Start(t)
	clitest.Must(t, m.Addr, "record", "withdraw", "anna", "--all")
	m.Kill(t)

	m.Flags = append(m.Flags, holdFlag)
	m.Start(t)
	wantUpgrade(t, m, version.NewestRules, "n1")
}

// wantUpgrade checks the rules version that a member uses for writes, and its upgrade status in
// text and JSON.
func wantUpgrade(t *testing.T, m *clitest.Member, rules version.Rules, holders ...string) {
	t.Helper()
	service := consentv1.NewClusterServiceClient(clitest.Dial(t, m.Addr))
	status, err := service.GetClusterStatus(t.Context(), new(consentv1.GetClusterStatusRequest))
	if err != nil || version.Rules(status.GetRules()) != rules {
		t.Errorf("rules on %s = %d, %v, want %d", m.ID, status.GetRules(), err, rules)
	}

	// An upgrade can be held only if the release introduces new rules.
	wantHeld := rules < version.NewestRules
	line := "upgrade: finalized"
	if wantHeld {
		line = "upgrade: held by " + strings.Join(holders, ", ") + " ("
	}
	if got := clitest.Ask(t, m.Addr, "cluster", "status"); !strings.Contains(got.Stdout, line) {
		t.Errorf("status of %s = %+v, want %q", m.ID, got, line)
	}

	out := clitest.Decode[clusterOutput](t,
		clitest.Ask(t, m.Addr, "cluster", "status", "-o", "json").Stdout)
	if out.UpgradeHeld != wantHeld || !slices.Equal(out.UpgradeHolders, holders) {
		t.Errorf("upgrade_held = %t by %q, want %t by %q", out.UpgradeHeld, out.UpgradeHolders,
			wantHeld, holders)
	}
}

// backUpWithLastRelease takes a backup with the last release's CLI, and returns its path.
func backUpWithLastRelease(t *testing.T, m *clitest.Member) string {
	t.Helper()
	backup := filepath.Join(t.TempDir(), "consentd.backup")
	runLastRelease(t, "cluster", "backup", backup, "--addr", m.Addr)
	return backup
}

// restoreIntoLastRelease restores a cluster's backup into a new replica of the last release, and
// returns that replica's address.
func restoreIntoLastRelease(t *testing.T, c *clitest.Cluster, backup string) string {
	t.Helper()
	addr := "unix://" + filepath.Join(c.Dir, "old.sock")
	clitest.LastRelease.Start(t, addr, "serve", "--data-dir", t.TempDir(), "--listen", addr,
		"--ops-listen", "127.0.0.1:0", "--pseudonym-key-file", c.Key).WaitReady(t)
	runLastRelease(t, "cluster", "restore", backup, "--addr", addr)
	return addr
}

func runLastRelease(t *testing.T, args ...string) {
	t.Helper()
	if got := clitest.LastRelease.Run(t, nil, args...); got.Code != cli.ExitDone {
		t.Fatalf("%q with the last release = %+v, want exit code 0", args, got)
	}
}
