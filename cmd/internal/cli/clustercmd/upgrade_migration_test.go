package clustercmd

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/cluster"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/released"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testnet"
	"github.com/consentd/consentd/internal/test/testrace"
)

// lastOptOut is an id whose withdrawal is only in the logs of a killedCluster.
const lastOptOut = "withdraws-later"

// killedCluster prepares three replicas that were killed while they ran a release.
func killedCluster(t *testing.T, version string) *clitest.Cluster {
	t.Helper()
	dir := released.Unpack(t, version, "data.tar.gz")
	key := filepath.Join(dir, "pseudonym.key")
	c := clitest.Plain.RecordedCluster(t, filepath.Join(dir, "three"), key, 3)
	for _, m := range c.Members {
		m.Flags = append(m.Flags, clitest.ShortBound)
	}
	return c
}

// TestUpgradeWithDowntime upgrades each release that can't share a cluster with this version. Two
// replicas must serve without the third, and the third must adopt their state and their epoch.
func TestUpgradeWithDowntime(t *testing.T) {
	testrace.Skip(t)
	testlong.SkipUnlessFull(t)
	t.Parallel()
	for _, release := range released.Before(t, "0.7.0") {
		t.Run(release.Version, func(t *testing.T) {
			t.Parallel()
			c := killedCluster(t, release.Version)
			startAll(t, c.Members[:2])
			optOut(t, c.Members[0].Addr, "bert")
			epoch := epochOf(t, c.Members[0].Addr)

			startAll(t, c.Members[2:])
			for _, addr := range c.Addrs() {
				wantEpoch(t, addr, epoch)
				clitest.CheckWithdrawn(t, addr, []string{lastOptOut, "bert"})
			}
			wantSameState(t, c)
		})
	}
}

// TestSingleReplicaMigrates upgrades a single replica, adds two more, and restores an old backup.
// Only the restore changes the epoch, and checks succeed throughout.
func TestSingleReplicaMigrates(t *testing.T) {
	testlong.SkipUnlessFull(t)
	t.Parallel()
	c, backup := storiesCluster(t, "0.1.0", "stopped")
	m := c.Members[0]
	m.Flags = append(m.Flags, "--raft-listen", testnet.FreeAddress(t))
	m.Start(t)
	steady := startSteadyChecks(t, map[string]*client.Client{"n1": dialSDK(t, m.Addr)})
	wantMigratedChild(t, m.Addr)

	c.Add(t, "--join", m.Addr)
	c.Add(t, "--join", m.Addr)
	startAll(t, c.Members[1:])
	c.WaitStatus(t, m, "a cluster of three", clitest.Healthy(3, 3))
	wantEpoch(t, m.Addr, epochOfBackup(t, backup))

	clitest.Must(t, m.Addr, "cluster", "restore", backup, "--replace")
	for _, addr := range c.Addrs() {
		wantMigratedChild(t, addr)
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
	testlong.Skip(t)
	t.Parallel()

	// After the kill, the log ends with an event for an unmigrated record.
	for _, tt := range []struct{ key, data string }{
		{"inside", "killed"}, {"outside", "killed"}, {"absent", "stopped"},
	} {
		t.Run("the key "+tt.key, func(t *testing.T) {
			t.Parallel()
			c, _ := storiesCluster(t, "0.1.0", tt.data)
			m := c.Members[0]
			offline := []string{"--data-dir", m.Data}
			backupCode := cli.ExitDone
			switch tt.key {
			case "inside":
				backupCode = cli.ExitFailed
				if err := os.Rename(c.Key, filepath.Join(m.Data, "pseudonym.key")); err != nil {
					t.Fatal(err)
				}
				m.Flags = []string{"--node-id", m.ID}
			case "outside":
				offline = append(offline, "--pseudonym-key-file", c.Key)
			}

			backup := filepath.Join(t.TempDir(), "backup")
			got := clitest.Run(t, append([]string{"cluster", "backup", backup}, offline...)...)
			if got.Code != backupCode || !strings.Contains(got.Stdout, "is intact") {
				t.Fatalf("cluster backup = %+v, want a backup and exit code %d", got, backupCode)
			}
			got = clitest.Run(t, append([]string{"cluster", "force-new", "--yes"}, offline...)...)
			if got.Code != cli.ExitDone {
				t.Fatalf("cluster force-new = %+v, want success", got)
			}

			m.Start(t)
			wantMigratedChild(t, m.Addr)

			clitest.Must(t, m.Addr, "cluster", "restore", backup, "--replace", "--drop-denials")
			wantMigratedChild(t, m.Addr)
		})
	}
}

// wantMigratedChild checks the decisions for Leon, a child in the stories. A guardian authorized
// his consent to games, but not his later consent to ads, which release 0.1.0 wrongly allowed. His
// withdrawal is the last entry of the log.
func wantMigratedChild(t *testing.T, addr string) {
	t.Helper()
	wantDecision(t, addr, "leon", "ads", "DENY")
	wantDecision(t, addr, "leon", "games", "ALLOW")
	clitest.CheckWithdrawn(t, addr, []string{"leon"})
}

func epochOfBackup(t *testing.T, path string) uint64 {
	t.Helper()
	file, err := os.Open(path)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()

	info, err := cluster.Inspect(file)
	if err != nil {
		t.Fatal(err)
	}
	return info.Epoch
}

func startAll(t *testing.T, members []*clitest.Member) {
	t.Helper()
	for _, m := range members {
		m.Launch(t)
	}
	for _, m := range members {
		m.WaitReady(t)
	}
}

func optOut(t *testing.T, addr, id string) {
	t.Helper()
	clitest.Must(t, addr, "record", "withdraw", id, "newsletter/email")
}
