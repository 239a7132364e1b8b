package cluster

import (
	"bytes"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testwait"
)

// backupTimes returns the timestamps in the backup file names in dir, oldest first.
func backupTimes(t *testing.T, dir string) (times []time.Time) {
	t.Helper()
	for _, name := range fileNames(t, dir) {
		text := strings.TrimSuffix(name[strings.LastIndex(name, "-")+1:], ".backup")
		at, err := time.Parse("20060102T150405Z", text)
		if err != nil {
			t.Errorf("failed to parse backup file name %s: %v", name, err)
		}
		times = append(times, at)
	}
	return times
}

func fileNames(t *testing.T, dir string) (names []string) {
	t.Helper()
	entries, err := os.ReadDir(dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, entry := range entries {
		names = append(names, entry.Name())
	}
	return names
}

// startBackups applies a policy, for which the first scheduled backup waits.
func startBackups(t *testing.T, n *Node) {
	t.Helper()
	put := backend.PolicyPut{Tenant: "shop", RequestID: newRequestID(t), Document: testPolicy(t)}
	if _, _, err := n.PutPolicy(t.Context(), put); err != nil {
		t.Fatal(err)
	}
}

// TestScheduledBackupsAfterDataLoss checks that a cluster without its data hides no older backup
// behind a newer file, and that a backup follows each restore.
func TestScheduledBackupsAfterDataLoss(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		o := memoryOptions(t, vfs.NewMem())
		file := makeBackup(t, o.PseudonymKeyFile, 3)
		o.Backups = BackupSchedule{Dir: dir, Every: time.Hour, Keep: 5}
		n := openNode(t, o)
		wantBackups := func(after string, want int) {
			t.Helper()
			synctest.Sleep(2 * time.Minute)
			names, last := fileNames(t, dir), n.Stats().LastBackup
			if len(names) != want || last.IsZero() != (want == 0) {
				t.Fatalf("backups after %s = %q, the last at %s, want %d", after, names, last, want)
			}
		}

		wantBackups("the start", 0)
		mustWrite(t, n, withdrawal(t, "anna"))
		wantBackups("an opt-out", 0)
		restoreInto(t, n, false, file)
		wantBackups("a restore", 1)
		restoreInto(t, n, true, file)
		wantBackups("a second restore", 2)
		mustWrite(t, n, withdrawal(t, "bert"))
		wantBackups("another opt-out", 2)
	})
}

// TestScheduledBackupsInSharedDirectory checks that exactly one replica takes each backup, even
// across leader changes and restarts.
func TestScheduledBackupsInSharedDirectory(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		const every = 20 * time.Second
		c := newCluster(t, 3, 0, func(o *Options) {
			o.Backups = BackupSchedule{Dir: dir, Every: every, Keep: 100}
		})
		startBackups(t, c.node(c.leader()))
		for range 3 {
			time.Sleep(every + every/2)
			leader := c.leader()
			c.stop(leader)
			c.start(leader)
			c.waitReady(leader)
		}
		time.Sleep(every)
		times := backupTimes(t, dir)
		if len(times) < 5 {
			t.Errorf("backup times = %s, want at least 5, one every %s", times, every)
		}
		for i := 1; i < len(times); i++ {
			if since := times[i].Sub(times[i-1]); since < every || since > 2*every {
				t.Errorf("interval between backups = %s, want %s to %s", since, every, 2*every)
			}
		}
	})
}

// TestScheduledBackupsInLocalDirectories checks that after a failover, the new leader takes a
// backup in its local directory.
func TestScheduledBackupsInLocalDirectories(t *testing.T) {
	root := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t, 3, 0, func(o *Options) {
			dir := filepath.Join(root, o.NodeID)
			if err := os.Mkdir(dir, 0o700); err != nil {
				t.Fatal(err)
			}
			o.Backups = BackupSchedule{Dir: dir, Every: time.Hour, Keep: 2}
		})
		startBackups(t, c.node(c.leader()))
		for range 2 {
			leader := c.leader()
			testwait.For(t, "a backup of "+leader, func() bool {
				return c.node(leader).Stats().LastBackup != (time.Time{})
			})
			if times := backupTimes(t, filepath.Join(root, leader)); len(times) != 1 {
				t.Errorf("backup times on %s = %s, want exactly one backup", leader, times)
			}
			if len(c.running()) == 3 {
				c.stop(leader)
			}
		}
	})
}

// scheduledNode opens a single-node cluster that takes a backup every second.
func scheduledNode(t *testing.T, dir string, keep int, log io.Writer) *Node {
	t.Helper()
	o := memoryOptions(t, vfs.NewMem())
	o.Backups = BackupSchedule{Dir: dir, Every: time.Second, Keep: keep}
	o.Logger = slog.New(slog.NewTextHandler(log, nil))
	n := openNode(t, o)
	startBackups(t, n)
	return n
}

// TestOldBackupsAreDeleted checks that retention only counts and deletes complete backups of this
// cluster.
func TestOldBackupsAreDeleted(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		n := scheduledNode(t, dir, 3, io.Discard)
		testwait.For(t, "a backup", func() bool { return !n.Stats().LastBackup.IsZero() })
		time.Sleep(2500 * time.Millisecond)
		prefix := "consentd-" + n.ClusterID()[:8] + "-"
		own := fileNames(t, dir)
		if len(own) != 3 {
			t.Fatalf("backups after 2.5s = %q, want 3 files", own)
		}
		whole, err := os.ReadFile(filepath.Join(dir, own[0]))
		if err != nil {
			t.Fatal(err)
		}
		o := memoryOptions(t, vfs.NewMem())
		foreign := compress(t, makeBackup(t, o.PseudonymKeyFile, 1))
		others := map[string][]byte{
			prefix + "20000101T000000Z.backup": foreign,
			prefix + "20000102T000000Z.backup": whole[:len(whole)-1],
			prefix + "20990101T000000Z.backup": whole[:len(whole)/2],
			prefix + "20000103.backup":         whole,
			"consentd-20000101T000000Z.backup": whole,
			"before-the-upgrade.backup":        whole,
		}
		for name, text := range others {
			if err := os.WriteFile(filepath.Join(dir, name), text, 0o600); err != nil {
				t.Fatal(err)
			}
		}
		time.Sleep(5 * time.Second)
		var made []string
		for _, name := range fileNames(t, dir) {
			if _, other := others[name]; !other {
				made = append(made, name)
			}
		}
		if got := len(fileNames(t, dir)) - len(made); got != len(others) {
			t.Errorf("got %d unrelated files after pruning, want %d", got, len(others))
		}
		if len(made) != 3 || slices.Contains(made, own[2]) {
			t.Errorf("backups after pruning = %q, want the 3 newest", made)
		}
	})
}

// TestBackupDirectoryAppears checks that a missing directory is logged with backoff, and that
// backups resume once the directory is mounted.
func TestBackupDirectoryAppears(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "mount")
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		o := memoryOptions(t, vfs.NewMem())
		o.Backups = BackupSchedule{Dir: dir, Every: 24 * time.Hour, Keep: 2}
		// Use long intervals to limit heartbeats and promotion checks during the simulated hour.
		o.tuning.electionTimeout, o.tuning.promotionInterval = 10*time.Second, time.Minute
		o.Logger = slog.New(slog.NewTextHandler(&log, nil))
		n := openNode(t, o)
		startBackups(t, n)
		synctest.Sleep(10 * time.Minute)
		if lines := strings.Count(log.String(), "create the directory, or mount it"); lines != 4 {
			t.Errorf("got %d missing-directory log lines in 10 minutes, want 4:\n%s",
				lines, log.String())
		}
		wantWarning(t, n, "scheduled backup to "+dir+" failed", "create the directory")
		if err := os.Mkdir(dir, 0o700); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Hour)
		if names := fileNames(t, dir); len(names) != 1 || n.Stats().LastBackup.IsZero() {
			t.Errorf("backups an hour after creating the directory = %q, want 1 file and "+
				"LastBackup set", names)
		}
		wantWarning(t, n)
		if got := strings.Count(log.String(), "scheduled backups recovered"); got != 1 {
			t.Errorf("logged the recovery %d times, want 1", got)
		}
	})
}

// wantWarning checks that the status has exactly one warning, containing all of texts. If texts is
// empty, it expects no warnings.
func wantWarning(t *testing.T, n *Node, texts ...string) {
	t.Helper()
	status, err := n.Status(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	got := status.GetWarnings()
	if len(got) != min(len(texts), 1) {
		t.Fatalf("Status() warnings = %q, want %d containing %q", got, min(len(texts), 1), texts)
	}
	for _, text := range texts {
		if !strings.Contains(got[0], text) {
			t.Errorf("Status() warning = %q, want it to contain %q", got[0], text)
		}
	}
}
