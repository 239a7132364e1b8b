package durable

import (
	"errors"
	"os"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// TestDirSurvivesPowerLoss checks that MakeDir makes a directory durable, both if it is new and if
// it was created earlier without an fsync.
func TestDirSurvivesPowerLoss(t *testing.T) {
	for name, before := range map[string]func(*vfs.MemFS) error{
		"new":      func(*vfs.MemFS) error { return nil },
		"unsynced": func(disk *vfs.MemFS) error { return disk.MkdirAll("a", 0o750) },
	} {
		t.Run(name, func(t *testing.T) {
			disk := vfs.NewCrashableMem()
			if err := before(disk); err != nil {
				t.Fatal(err)
			}
			dirs := map[string]string{"new": "a/b/c", "unsynced": "a"}
			if err := MakeDir(disk, dirs[name], 0o750); err != nil {
				t.Fatal(err)
			}
			if _, err := disk.CrashClone(vfs.CrashCloneCfg{}).Stat(dirs[name]); err != nil {
				t.Errorf("Stat(directory) after a crash = %v, want nil", err)
			}
		})
	}
}

func TestSyncedManifestKeepsName(t *testing.T) {
	disk := vfs.NewCrashableMem()
	fs := ManifestFS{disk}
	if err := MakeDir(fs, "db", 0o750); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"db/MANIFEST-000007", "db/other"} {
		f, err := fs.Create(name, vfs.WriteCategoryUnspecified)
		if err != nil {
			t.Fatal(err)
		}
		_, err = f.Write([]byte("x"))
		if err := errors.Join(err, f.Sync(), f.Sync(), f.Close()); err != nil {
			t.Fatal(err)
		}
	}
	after := disk.CrashClone(vfs.CrashCloneCfg{})
	if _, err := after.Stat("db/MANIFEST-000007"); err != nil {
		t.Errorf("Stat(synced manifest) after a crash = %v, want nil", err)
	}
	if _, err := after.Stat("db/other"); !errors.Is(err, os.ErrNotExist) {
		t.Errorf("Stat(db/other) after a crash = %v, want ErrNotExist because its directory "+
			"wasn't synced", err)
	}
}
