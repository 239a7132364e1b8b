//go:build unix

package datadir

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

func TestPrivateDirectories(t *testing.T) {
	d, err := Open(vfs.Default, t.TempDir(), "")
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()

	elsewhere := t.TempDir()
	err = errors.Join(os.Chmod(elsewhere, 0o755), os.Symlink(elsewhere, d.Join(SnapshotsDir)))
	for _, name := range []string{LogDir, LedgerDir, "ledger/ledger-000001", "lost+found"} {
		err = errors.Join(err, os.Mkdir(d.Join(name), 0o755), os.Chmod(d.Join(name), 0o755))
	}
	if err != nil {
		t.Fatal(err)
	}

	if err := errors.Join(d.MakePrivate(), d.FS().MkdirAll(d.Join("new"), 0o755)); err != nil {
		t.Fatal(err)
	}

	for name, want := range map[string]os.FileMode{
		LogDir:                 0o700,
		LedgerDir:              0o700,
		"ledger/ledger-000001": 0o700,
		"new":                  0o700,
		"lost+found":           0o755,
		SnapshotsDir:           0o755, // a symlink's target isn't the replica's
	} {
		info, err := os.Stat(filepath.Join(d.Path(), name))
		if err != nil {
			t.Fatal(err)
		}
		if got := info.Mode().Perm(); got != want {
			t.Errorf("mode of %s = %o, want %o", name, got, want)
		}
	}
}
