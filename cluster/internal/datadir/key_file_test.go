package datadir

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

// TestFailedKeyFileLeavesNothing fails each step of writeKey. A leftover would be a copy of the
// secret, or an empty key file that refuses the next attempt.
func TestFailedKeyFileLeavesNothing(t *testing.T) {
	t.Parallel()
	for name, step := range map[string]errorfs.OpKind{
		"write": errorfs.OpFileWrite, "sync": errorfs.OpFileSync, "rename": errorfs.OpRename,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			disk := errorfs.Wrap(vfs.Default, errorfs.InjectorFunc(func(op errorfs.Op) error {
				if op.Kind == step {
					return errorfs.ErrInjected
				}
				return nil
			}))

			dir := t.TempDir()
			err := writeKey(linklessFS{disk}, filepath.Join(dir, "key"), [16]byte{1})
			if !errors.Is(err, errorfs.ErrInjected) {
				t.Errorf("the error is %v", err)
			}
			if files, err := os.ReadDir(dir); err != nil || len(files) > 0 {
				t.Errorf("the directory has %v (%v)", files, err)
			}
		})
	}
}

func TestKeyFileWithoutHardLinks(t *testing.T) {
	t.Parallel()
	dir, key := t.TempDir(), [16]byte{1}
	path := filepath.Join(dir, "key")
	if err := writeKey(linklessFS{vfs.Default}, path, key); err != nil {
		t.Fatal(err)
	}
	if err := writeKey(linklessFS{vfs.Default}, path, [16]byte{2}); !errors.Is(err, os.ErrExist) {
		t.Errorf("a second key returned %v", err)
	}
	text, _ := os.ReadFile(path)
	if got, err := ParseKey(path, string(text)); err != nil || got != key {
		t.Errorf("the file has %x, %v", got, err)
	}
	if files, _ := os.ReadDir(dir); len(files) != 1 {
		t.Errorf("the directory has %v", files)
	}
}

// linklessFS refuses hard links, as Linux does on FAT and on many network file systems.
type linklessFS struct{ vfs.FS }

func (linklessFS) Link(from, to string) error {
	return &os.LinkError{Op: "link", Old: from, New: to, Err: syscall.EPERM}
}
