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
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/test/testlong"
)

// erasedInLog returns the options of a crashed replica, and Anna's form. Only the log has her
// erasure. The ledger has the check value of the key only if isSynced is true.
func erasedInLog(t *testing.T, isSynced bool) (Options, consent.Write) {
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
	erasure.Events[0].Event = consent.Event{Kind: consent.Erased}
	mustWrite(t, n, erasure)
}

// offlineOf returns the offline options for the replica with these options.
func offlineOf(o Options) OfflineOptions {
	return OfflineOptions{DataDir: o.DataDir, FS: o.FS, PseudonymKeyFile: o.PseudonymKeyFile}
}

// offline returns the offline options for a stopped replica.
func (c *testCluster) offline(id string) OfflineOptions {
	return OfflineOptions{DataDir: "data", FS: c.replicas[id].fs, PseudonymKeyFile: c.keyPath()}
}

// wantStillErased sends Anna's erased form again, and expects that it isn't recorded.
func wantStillErased(t *testing.T, n *Node, form consent.Write) {
	t.Helper()
	form.RequestID = newRequestID(t)
	mustWrite(t, n, form)
	for _, recorded := range historyOf(t, n, "anna") {
		if recorded.Event.Kind == consent.Granted {
			t.Errorf("the erased form is recorded again: %+v", recorded)
		}
	}
}

// wantErasedAfterOffline runs both offline operations, and expects that their results still
// recognize Anna's erased form.
func wantErasedAfterOffline(t *testing.T, replica Options, o OfflineOptions, form consent.Write) {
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

// TestOfflineReplayUsesKey replays an erasure, which hashes the erased form with the key.
func TestOfflineReplayUsesKey(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	replica, form := erasedInLog(t, true)
	wantErasedAfterOffline(t, replica, offlineOf(replica), form)
}

// TestOfflineFindsKey replays an erasure with the key file that the replica last ran with.
func TestOfflineFindsKey(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	replica, form := erasedInLog(t, true)
	wantErasedAfterOffline(t, replica, OfflineOptions{DataDir: "data", FS: replica.FS}, form)
}

// TestOfflineWithUnusableKeyFile changes the key file after the replica has stopped. That matters
// only if the log has writes that the ledger lacks.
func TestOfflineWithUnusableKeyFile(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	for name, spoil := range map[string]func(path string) error{
		"missing":            func(string) error { return nil },
		"of another cluster": NewKeyFile,
		"a pipe":             func(path string) error { return syscall.Mkfifo(path, 0o600) },
	} {
		// moveKey returns the options of the replica with its key in a new place.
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
			mustWrite(t, n, grant(t, "ben")) // the whole log is applied afterwards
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

// wantKeyRefused expects an error that names the flag, and an unchanged directory.
func wantKeyRefused(t *testing.T, o OfflineOptions) {
	t.Helper()
	before := filesOf(t, o.FS, "data")

	var backup bytes.Buffer
	_, err := BackUpStopped(t.Context(), o, &backup)
	wantError(t, err, ErrPseudonymKey, "--pseudonym-key-file")
	if backup.Len() > 0 {
		t.Errorf("%d bytes of a backup were written", backup.Len())
	}

	_, _, err = ForceNewCluster(o, confirmAlways)
	wantError(t, err, ErrPseudonymKey, "--pseudonym-key-file")
	if after := filesOf(t, o.FS, "data"); after != before {
		t.Errorf("the directory held %s before, and holds %s", before, after)
	}
}

// TestOfflineRefusesOtherKey names a wrong key file, although the replica's own is in its place.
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

// TestBackUpReadOnlyDiskWithOwnKey finds the key in the data directory, although the backup is made
// of a copy elsewhere.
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
			t.Errorf("with the key file %q: %q, want %q", keyFile, got, want)
		}
	}
}
