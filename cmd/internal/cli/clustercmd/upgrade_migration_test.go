package clustercmd

import (
	"crypto/sha256"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/cmd/internal/cli/checkcmd"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testrace"
	"github.com/consentd/consentd/internal/test/testrelease"
	"github.com/consentd/consentd/internal/test/testwait"
	"github.com/google/go-cmp/cmp"
)

// TestUpgradeFromAnOutdatedRelease checks that a rolling upgrade from an outdated release is
// rejected, but an upgrade with all replicas stopped succeeds. The old release's sidecar and CLI
// keep working.
func TestUpgradeFromAnOutdatedRelease(t *testing.T) {
	testrace.Skip(t)
	t.Parallel()
	for _, version := range []string{
		"0.1.0", "0.2.0", "0.3.0", "0.4.0-pre", "0.4.0", "0.5.0", "0.6.0",
	} {
		t.Run(version, func(t *testing.T) {
			t.Parallel()
			release := clitest.Release(version)
			c := release.Cluster(t, 3, clitest.ShortBound)
			sidecar := release.Sidecar(t, strings.Join(c.Addrs(), ","))
			optOut(t, release, sidecar.Addr, "anna")
			wantUpgradeRefused(t, c, c.Members[0])

			joiner := c.Add(t, "--join", c.Members[1].Addr, clitest.ShortBound)
			c.Members = c.Except(joiner.ID)
			wantStartRefused(t, *joiner)
			c.WaitStatus(t, c.Members[0], "no further member", clitest.Healthy(3, 3))

			stopAll(t, c.Members)
			startAllAs(t, c.Members[:2], clitest.Plain)
			optOut(t, release, c.Members[0].Addr, "bert")
			epoch := epochOf(t, c.Members[0].Addr)

			startAllAs(t, c.Members[2:], clitest.Plain)
			for _, addr := range append(c.Addrs(), sidecar.Addr) {
				wantEpoch(t, addr, epoch)
				clitest.CheckWithdrawn(t, addr, []string{"anna", "bert"})
			}
			wantSameState(t, c)
		})
	}
}

// TestUpgradeWithoutNotesIsRefused upgrades a 0.4.0 replica that has lost its members.rules file.
// Without that file, the data directory looks as if the last release had written it.
func TestUpgradeWithoutNotesIsRefused(t *testing.T) {
	testrace.Skip(t)
	t.Parallel()
	c := clitest.Release("0.4.0").Cluster(t, 3, clitest.ShortBound)
	m := c.Members[0]
	c.WaitStatus(t, m, "a cluster of three", clitest.Healthy(3, 3))

	m.Stop(t)
	if err := os.Remove(filepath.Join(m.Data, "members.rules")); err != nil {
		t.Fatal(err)
	}
	wantStartRefused(t, *m)
}

// wantUpgradeRefused checks that this version refuses to start on a member's data directory, and
// then restarts the member with its old binary.
func wantUpgradeRefused(t *testing.T, c *clitest.Cluster, m *clitest.Member) {
	t.Helper()
	m.Kill(t)
	before := fileSums(t, m.Data)
	wantStartRefused(t, *m)

	withoutJoin := *m
	withoutJoin.Flags = m.Flags[:slices.Index(m.Flags, "--bootstrap-expect")]
	wantStartRefused(t, withoutJoin)
	if diff := cmp.Diff(before, fileSums(t, m.Data)); diff != "" {
		t.Errorf("the rejected upgrade modified the data directory (-before +after):\n%s", diff)
	}

	m.Start(t)
	c.WaitStatus(t, m, "a cluster of three again", clitest.Healthy(3, 3))
}

// wantStartRefused starts this version as a member, expects it to exit, and returns its log.
func wantStartRefused(t *testing.T, m clitest.Member) string {
	t.Helper()
	m.Program = clitest.Plain
	m.Launch(t)
	select {
	case <-m.Log.Done:
	case <-time.After(clitest.Timeout):
		t.Fatalf("%s with flags %q is still running, want it to exit:\n%s",
			m.ID, m.Flags, m.Log.Text.String())
	}

	log := m.Log.Text.String()
	namesBothWays := strings.Contains(log, testrelease.Commit("0.7.0")) &&
		strings.Contains(log, "stop all replicas")
	if code := m.Wait(t); code == cli.ExitDone || !namesBothWays {
		t.Errorf("%s with flags %q: exit code = %d, want a failure that lists both upgrade "+
			"paths:\n%s", m.ID, m.Flags, code, log)
	}
	return log
}

func fileSums(t *testing.T, dir string) map[string][sha256.Size]byte {
	t.Helper()
	files := os.DirFS(dir)
	sums := map[string][sha256.Size]byte{}
	err := fs.WalkDir(files, ".", func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		contents, err := fs.ReadFile(files, path)
		sums[path] = sha256.Sum256(contents)
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return sums
}

// TestMigratedReplicaTakesOptOuts checks that a migrated replica accepts opt-outs while its state
// transfer is blocked. The voters restart on an older release, which rejects the transfer.
func TestMigratedReplicaTakesOptOuts(t *testing.T) {
	testrace.Skip(t)
	t.Parallel()
	c := clitest.Release("0.4.0-pre").Cluster(t, 3, "--max-staleness", "10s") // for --everywhere
	c.Add(t, "--learner", "--join", c.Members[0].Addr).Start(t)
	voters, migrated := c.Members[:3], c.Members[3]
	optOut(t, clitest.Plain, migrated.Addr, "anna")
	clitest.CheckWithdrawn(t, migrated.Addr, []string{"anna"})

	stopAll(t, c.Members)
	migrated.Program = clitest.Plain
	migrated.Launch(t)
	migrated.Log.WaitMessage(t, "migrated records of an older version")
	startAllAs(t, voters[:2], clitest.Release("0.6.0"))
	migrated.WaitReady(t)

	addrs := map[string]string{
		"replica":     migrated.Addr,
		"sidecar":     clitest.Plain.Sidecar(t, migrated.Addr).Addr,
		"old-sidecar": clitest.Release("0.1.0").StartSidecar(t, migrated.Addr).Addr,
	}
	for name, addr := range addrs {
		testwait.For(t, "the "+name+" to listen", func() bool {
			_, err := os.Stat(strings.TrimPrefix(addr, "unix://"))
			return err == nil
		})
		optOut(t, clitest.Plain, addr, name)

		got := clitest.Ask(t, addr, "check", "anna", "newsletter/email")
		refusal := "STALE"
		if name == "old-sidecar" {
			refusal = "NOT_READY" // this sidecar never had fresh data
		}
		if !strings.Contains(got.Stdout+got.Stderr, refusal) {
			t.Errorf("check on the %s = %+v, want %s", name, got, refusal)
		}
	}
	wantPauseExplained(t, addrs["replica"])
	wantPauseExplained(t, addrs["sidecar"])

	stopAll(t, voters[:2])
	startAllAs(t, voters, clitest.Plain)
	epoch := epochOf(t, migrated.Addr)
	for name, addr := range addrs {
		wantEpoch(t, addr, epoch)
		clitest.CheckWithdrawn(t, addr, []string{"anna", name})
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

// TestSingleReplicaMigrates upgrades a single replica, adds two more, and restores an old backup.
// Only the restore changes the epoch, and checks succeed throughout.
func TestSingleReplicaMigrates(t *testing.T) {
	t.Parallel()
	c := clitest.Release("0.1.0").NewCluster(t)
	m := c.Add(t, "--bootstrap-expect", "1")
	m.Start(t)
	recordChild(t, m.Addr)
	backup := filepath.Join(t.TempDir(), "backup")
	clitest.Must(t, m.Addr, "cluster", "backup", backup)
	epoch := epochOf(t, m.Addr)

	sidecar := clitest.Release("0.1.0").Sidecar(t, m.Addr)
	for range 3 { // warm the cache
		clitest.Must(t, sidecar.Addr, "check", "leon", "recommendations/web")
	}

	m.Stop(t)
	startAllAs(t, c.Members, clitest.Plain)
	steady := startSteadyChecks(t, map[string]*client.Client{"n1": dialSDK(t, m.Addr)})
	testwait.For(t, "the sidecar to drop the old record", func() bool {
		got := clitest.Ask(t, sidecar.Addr, "check", "leon", "recommendations/web")
		return got.Code == cli.ExitDenied
	})

	c.Add(t, "--join", m.Addr)
	c.Add(t, "--join", m.Addr)
	startAllAs(t, c.Members[1:], clitest.Plain)
	c.WaitStatus(t, m, "a cluster of three", clitest.Healthy(3, 3))
	wantEpoch(t, m.Addr, epoch)

	clitest.Must(t, m.Addr, "cluster", "restore", backup, "--replace")
	for _, addr := range c.Addrs() {
		waitChildDecision(t, addr)
	}
	steady.stop()

	var logs []*clitest.LogFollower
	for _, member := range c.Members {
		logs = append(logs, member.Log)
	}
	wantSameState(t, c)
	for _, log := range logs {
		if strings.Contains(log.Text.String(), "sending the records") {
			t.Errorf("unexpected state transfer in the replica log:\n%s", log.Text.String())
		}
	}
}

// TestOfflineCommandsOnOutdatedData runs an offline backup and force-new on data from the first
// release. Without the key, the migration is deferred to the next start or restore.
func TestOfflineCommandsOnOutdatedData(t *testing.T) {
	t.Parallel()
	outside := []string{"--pseudonym-key-file", clitest.NewKey(t, t.TempDir())}
	for name, tt := range map[string]struct {
		serveFlags, offlineFlags []string
		isKilled                 bool
	}{
		"the key inside":  {nil, nil, true},
		"the key outside": {outside, outside, true},
		"without the key": {outside, nil, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			m := clitest.Release("0.1.0").NewCluster(t).Add(t)
			m.Flags = slices.Concat(tt.serveFlags, []string{"--policy", clitest.CommonPolicy(t)})
			m.Start(t)
			recordChild(t, m.Addr)
			m.Stop(t)

			// After a kill, the log tail contains an event for an unmigrated record.
			m.Start(t)
			optOut(t, clitest.Plain, m.Addr, "leon")
			if tt.isKilled {
				m.Kill(t)
			} else {
				m.Stop(t)
			}

			backup := filepath.Join(t.TempDir(), "backup")
			for _, args := range [][]string{{"backup", backup}, {"force-new", "--yes"}} {
				command := []string{"cluster", args[0], args[1], "--data-dir", m.Data}
				got := clitest.Run(t, append(command, tt.offlineFlags...)...)
				if got.Code != cli.ExitDone {
					t.Fatalf("cluster %s = %+v, want success", args[0], got)
				}
			}

			m.Program = clitest.Plain
			m.Start(t)
			addr := m.Addr
			waitChildDecision(t, addr)
			clitest.CheckWithdrawn(t, addr, []string{"leon"})

			clitest.Must(t, addr, "cluster", "restore", backup, "--replace", "--drop-denials")
			waitChildDecision(t, addr)
			clitest.CheckWithdrawn(t, addr, []string{"leon"})
		})
	}
}

func stopAll(t *testing.T, members []*clitest.Member) {
	t.Helper()
	for _, m := range members {
		m.Stop(t)
	}
}

func startAllAs(t *testing.T, members []*clitest.Member, program clitest.Program) {
	t.Helper()
	for _, m := range members {
		m.Program = program
		m.Launch(t)
	}
	for _, m := range members {
		m.WaitReady(t)
	}
}

// optOut records a withdrawal using the given binary's CLI.
func optOut(t *testing.T, program clitest.Program, addr, id string) {
	t.Helper()
	got := program.Run(t, nil, "record", "withdraw", id, "newsletter/email", "--addr", addr)
	if got.Code != cli.ExitDone {
		t.Errorf("record withdraw %s = %+v, want success", id, got)
	}
}

// epochOf waits until a server answers a check, and returns the epoch of the answer.
func epochOf(t *testing.T, addr string) uint64 {
	t.Helper()
	var got clitest.Result
	testwait.For(t, "a response from "+addr, func() bool {
		got = clitest.Ask(t, addr, "check", "nobody", "newsletter/email", "--fully-consistent",
			"-o", "json")
		return got.Code == cli.ExitDenied
	})

	revision, err := consent.ParseRevision(clitest.Decode[checkcmd.Output](t, got.Stdout).Revision)
	if err != nil {
		t.Fatal(err)
	}
	return revision.Epoch
}

func wantEpoch(t *testing.T, addr string, want uint64) {
	t.Helper()
	if got := epochOf(t, addr); got != want {
		t.Errorf("epochOf(%s) = %x, want %x", addr, got, want)
	}
}
