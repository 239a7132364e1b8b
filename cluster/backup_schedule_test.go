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
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testwait"
)

// backupTimes returns the times in the names of the backups in a directory, the oldest first.
func backupTimes(t *testing.T, dir string) (times []time.Time) {
	t.Helper()
	for _, name := range fileNames(t, dir) {
		text := strings.TrimSuffix(name[strings.LastIndex(name, "-")+1:], ".backup")
		at, err := time.Parse("20060102T150405Z", text)
		if err != nil {
			t.Errorf("%s isn't the name of a backup: %v", name, err)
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

// TestScheduledBackupsInSharedDirectory: one replica makes each backup, also across changes of the
// leader and restarts.
func TestScheduledBackupsInSharedDirectory(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		const every = 20 * time.Second
		c := newCluster(t, 3, 0, func(o *Options) {
			o.Backups = BackupSchedule{Dir: dir, Every: every, Keep: 100}
		})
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
			t.Errorf("backups of %s, want one every %s", times, every)
		}
		for i := 1; i < len(times); i++ {
			if since := times[i].Sub(times[i-1]); since < every || since > 2*every {
				t.Errorf("%s between two backups, want %s", since, every)
			}
		}
	})
}

// TestScheduledBackupsInLocalDirectories: after the loss of the leader's machine, the next leader
// makes a backup in its own directory.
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
		for range 2 {
			leader := c.leader()
			testwait.For(t, "a backup of "+leader, func() bool {
				return c.node(leader).Stats().LastBackup != (time.Time{})
			})
			if times := backupTimes(t, filepath.Join(root, leader)); len(times) != 1 {
				t.Errorf("%s has made the backups %s, want one", leader, times)
			}
			if len(c.running()) == 3 {
				c.stop(leader)
			}
		}
	})
}

// scheduledNode opens a cluster of one that makes a backup every second.
func scheduledNode(t *testing.T, dir string, keep int, log io.Writer) *Node {
	t.Helper()
	o := memoryOptions(t, vfs.NewMem())
	o.Backups = BackupSchedule{Dir: dir, Every: time.Second, Keep: keep}
	o.Logger = slog.New(slog.NewTextHandler(log, nil))
	return openNode(t, o)
}

// TestOldBackupsAreDeleted: only complete backups of this cluster count, and only they are deleted.
func TestOldBackupsAreDeleted(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	synctest.Test(t, func(t *testing.T) {
		n := scheduledNode(t, dir, 3, io.Discard)
		time.Sleep(2500 * time.Millisecond)
		prefix := "consentd-" + n.ClusterID()[:8] + "-"
		own := fileNames(t, dir)
		if len(own) != 3 {
			t.Fatalf("after 2.5 s there are %q", own)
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
			t.Errorf("%d of %d other files are left", got, len(others))
		}
		if len(made) != 3 || slices.Contains(made, own[2]) {
			t.Errorf("the backups %q are left, want the three newest", made)
		}
	})
}

// TestBackupDirectoryAppears: a missing directory is reported at a falling rate. Once it is
// mounted, it gets a backup.
func TestBackupDirectoryAppears(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "mount")
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		o := memoryOptions(t, vfs.NewMem())
		o.Backups = BackupSchedule{Dir: dir, Every: 24 * time.Hour, Keep: 2}
		// few heartbeats and promotions in more than an hour
		o.tuning.electionTimeout, o.tuning.promotionInterval = 10*time.Second, time.Minute
		o.Logger = slog.New(slog.NewTextHandler(&log, nil))
		n := openNode(t, o)
		time.Sleep(10 * time.Minute)
		synctest.Wait()
		if lines := strings.Count(log.String(), "create the directory, or mount it"); lines != 4 {
			t.Errorf("%d lines in ten minutes:\n%s", lines, log.String())
		}
		wantWarning(t, n, "scheduled backup to "+dir+" failed", "create the directory")
		if err := os.Mkdir(dir, 0o700); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Hour)
		if names := fileNames(t, dir); len(names) != 1 || n.Stats().LastBackup.IsZero() {
			t.Errorf("an hour later there are %q", names)
		}
		wantWarning(t, n)
		if got := strings.Count(log.String(), "scheduled backups recovered"); got != 1 {
			t.Errorf("logged the recovery %d times, want 1", got)
		}
	})
}

// wantWarning checks that the status has one warning with these texts, or none without texts.
func wantWarning(t *testing.T, n *Node, texts ...string) {
	t.Helper()
	status, err := n.Status(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	got := status.GetWarnings()
	if len(got) != min(len(texts), 1) {
		t.Fatalf("the status has the warnings %q, want one with %q", got, texts)
	}
	for _, text := range texts {
		if !strings.Contains(got[0], text) {
			t.Errorf("the status has the warning %q, want one with %q", got[0], text)
		}
	}
}
