package cluster

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
	"github.com/consentd/consentd/cluster/internal/datadir"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/test/testlong"
)

// erasedInLog returns the options of a crashed replica and the write that recorded Anna's consent.
// Her erasure is in the log but not in the ledger. The ledger contains the key check value only if
// isSynced is true.
func erasedInLog(t *testing.T, isSynced bool) (Options, backend.Write) {
	t.Helper()
	c := newCluster(t, 1, 0, nil)
	n := c.node(c.leader())
	form := grant(t, "anna")
	mustWrite(t, n, form)
	if isSynced {
		if _, err := n.store.Sync(); err != nil {
			t.Fatal(err)
		}
	}
	erase(t, n, "anna")

	c.crash("n1", vfs.CrashCloneCfg{})
	o := memoryOptions(t, c.replicas["n1"].fs)
	o.PseudonymKeyFile = c.keyPath()
	return o, form
}

func erase(t *testing.T, n *Node, subject string) {
	t.Helper()
	erasure := grant(t, subject)
	erasure.Events[0].Event = event.Event{Kind: event.Erased}
	mustWrite(t, n, erasure)
}

// offlineOf converts a replica's Options to OfflineOptions.
func offlineOf(o Options) OfflineOptions {
	return OfflineOptions{DataDir: o.DataDir, FS: o.FS, PseudonymKeyFile: o.PseudonymKeyFile}
}

// offline returns the offline options for a stopped replica.
func (c *testCluster) offline(id string) OfflineOptions {
	return OfflineOptions{DataDir: "data", FS: c.replicas[id].fs, PseudonymKeyFile: c.keyPath()}
}

// wantStillErased replays Anna's erased consent and verifies that it isn't recorded.
func wantStillErased(t *testing.T, n *Node, form backend.Write) {
	t.Helper()
	form.RequestID = newRequestID(t)
	mustWrite(t, n, form)
	for _, recorded := range historyOf(t, n, "anna") {
		if recorded.Event.Kind == event.Granted {
			t.Errorf("history contains grant %+v, want the replay of an erased consent to be "+
				"ignored", recorded)
		}
	}
}

// wantErasedAfterOffline runs BackUpStopped and ForceNewCluster, and verifies that both resulting
// clusters still ignore a replay of Anna's erased consent.
func wantErasedAfterOffline(t *testing.T, replica Options, o OfflineOptions, form backend.Write) {
	t.Helper()
	var backup bytes.Buffer
	if _, err := BackUpStopped(t.Context(), o, &backup); err != nil {
		t.Fatal(err)
	}
	empty := memoryOptions(t, vfs.NewMem())
	empty.PseudonymKeyFile = replica.PseudonymKeyFile
	restored := openNode(t, empty)
	restoreInto(t, restored, false, backup.Bytes())
	wantStillErased(t, restored, form)

	if _, _, err := ForceNewCluster(o, confirmAlways); err != nil {
		t.Fatal(err)
	}
	wantStillErased(t, openNode(t, replica), form)
}

// Replaying an erasure offline requires the pseudonym key, which is used to hash the erased
// consent.
func TestOfflineReplayUsesKey(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	replica, form := erasedInLog(t, true)
	wantErasedAfterOffline(t, replica, offlineOf(replica), form)
}

// By default, offline replay uses the key file from the replica's last run.
func TestOfflineFindsKey(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	replica, form := erasedInLog(t, true)
	wantErasedAfterOffline(t, replica, OfflineOptions{DataDir: "data", FS: replica.FS}, form)
}

// TestOfflineWithUnusableKeyFile makes the key file unusable after the replica has stopped. Offline
// operations fail only if the log contains unapplied writes.
func TestOfflineWithUnusableKeyFile(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	for name, spoil := range map[string]func(path string) error{
		"missing":            func(string) error { return nil },
		"of another cluster": NewKeyFile,
		"a pipe":             func(path string) error { return syscall.Mkfifo(path, 0o600) },
	} {
		// moveKey moves the key file and returns the updated options.
		moveKey := func(t *testing.T, replica Options) Options {
			t.Helper()
			old := replica.PseudonymKeyFile
			replica.PseudonymKeyFile = old + ".moved"
			if err := errors.Join(os.Rename(old, replica.PseudonymKeyFile), spoil(old)); err != nil {
				t.Fatal(err)
			}
			return replica
		}

		t.Run(name+", after a clean stop", func(t *testing.T) {
			replica, form := erasedInLog(t, true)
			n := openNode(t, replica)
			mustWrite(t, n, grant(t, "ben")) // ensures that the whole log is applied
			closeNode(t, n)

			o := OfflineOptions{DataDir: "data", FS: replica.FS}
			wantErasedAfterOffline(t, moveKey(t, replica), o, form)
		})

		for place, isSynced := range map[string]bool{"ledger": true, "log": false} {
			t.Run(name+", after a crash with the check value in the "+place, func(t *testing.T) {
				replica, _ := erasedInLog(t, isSynced)
				moveKey(t, replica)
				wantKeyRefused(t, OfflineOptions{DataDir: "data", FS: replica.FS})
			})
		}
	}
}

// wantKeyRefused verifies that offline operations fail with an error mentioning
// --pseudonym-key-file, and leave the data directory unchanged.
func wantKeyRefused(t *testing.T, o OfflineOptions) {
	t.Helper()
	before := filesOf(t, o.FS, "data")

	var backup bytes.Buffer
	_, err := BackUpStopped(t.Context(), o, &backup)
	wantError(t, err, datadir.ErrKeyUnusable, "--pseudonym-key-file")
	if backup.Len() > 0 {
		t.Errorf("failed BackUpStopped() wrote %d bytes, want 0", backup.Len())
	}

	_, _, err = ForceNewCluster(o, confirmAlways)
	wantError(t, err, datadir.ErrKeyUnusable, "--pseudonym-key-file")
	if after := filesOf(t, o.FS, "data"); after != before {
		t.Errorf("data directory changed; got:\n%s\nwant:\n%s", after, before)
	}
}

// An explicitly specified wrong key file is rejected, even if the replica's own key file is
// available.
func TestOfflineRefusesOtherKey(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	dir := t.TempDir()
	other := filepath.Join(dir, "other.key")
	damaged := filepath.Join(dir, "damaged.key")
	if err := errors.Join(NewKeyFile(other), os.WriteFile(damaged, []byte("x"), 0o600)); err != nil {
		t.Fatal(err)
	}
	keyFiles := map[string]string{
		"missing": filepath.Join(dir, "missing.key"), "a directory": dir,
		"damaged": damaged, "of another cluster": other,
	}

	for place, isSynced := range map[string]bool{"ledger": true, "log": false} {
		replica, _ := erasedInLog(t, isSynced)

		for name, keyFile := range keyFiles {
			t.Run(name+", with the check value in the "+place, func(t *testing.T) {
				o := offlineOf(replica)
				o.PseudonymKeyFile = keyFile
				wantKeyRefused(t, o)
			})
		}
	}
}

// A backup of a read-only disk works on a temporary copy, but must still find the key in the
// original data directory.
func TestBackUpReadOnlyDiskWithOwnKey(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	closeNode(t, openNode(t, Options{DataDir: dir, tuning: nodeTuning}))
	disk := errorfs.Wrap(vfs.Default, errorfs.InjectorFunc(func(op errorfs.Op) error {
		if strings.HasPrefix(op.Path, dir) && op.Kind.ReadOrWrite() == errorfs.OpIsWrite {
			return &os.PathError{Op: "open", Path: op.Path, Err: syscall.EROFS}
		}
		return nil
	}))

	var backup bytes.Buffer
	o := OfflineOptions{DataDir: dir, FS: disk}
	if _, err := BackUpStopped(t.Context(), o, &backup); err != nil {
		t.Fatal(err)
	}
}

func TestOfflineFlags(t *testing.T) {
	t.Parallel()
	for keyFile, want := range map[string]string{
		"":                    "--data-dir /data",
		"/data/pseudonym.key": "--data-dir /data",
		"/etc/pseudonym.key":  "--data-dir /data --pseudonym-key-file /etc/pseudonym.key",
	} {
		if got := offlineFlags("/data", keyFile); got != want {
			t.Errorf("offlineFlags(/data, %q) = %q, want %q", keyFile, got, want)
		}
	}
}
