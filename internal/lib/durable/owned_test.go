package durable

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/consentd/consentd/internal/lib/fileowner"
)

// TestKeepOwnerSkipsSymlinkTargets follows a symlink in another user's directory as root. The
// symlink's target must remain owned by root.
func TestKeepOwnerSkipsSymlinkTargets(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("changing file ownership requires root")
	}
	const user = 65534
	dir, secret := t.TempDir(), filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(secret, nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if err := os.Chown(dir, user, user); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(filepath.Dir(secret), filepath.Join(dir, "link")); err != nil {
		t.Fatal(err)
	}
	disk := KeepOwner(vfs.Default, dir)
	for name, want := range map[string]int{"LOCK": user, filepath.Join("link", "secret"): 0} {
		path := filepath.Join(dir, name)
		lock, err := disk.Lock(path)
		if err != nil {
			t.Fatal(err)
		}
		if err := lock.Close(); err != nil {
			t.Fatal(err)
		}
		info, err := os.Stat(path)
		if err != nil {
			t.Fatal(err)
		}
		if got, _ := fileowner.Of(info); got != want {
			t.Errorf("owner of %s = uid %d, want %d", name, got, want)
		}
	}
}
