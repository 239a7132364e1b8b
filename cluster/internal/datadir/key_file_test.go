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

// TestFailedKeyFileLeavesNothing injects an error into each step of writeKey. A leftover file would
// either leak the secret or, if empty, block the next attempt.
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
				t.Errorf("writeKey() = %v, want ErrInjected", err)
			}
			if files, err := os.ReadDir(dir); err != nil || len(files) > 0 {
				t.Errorf("ReadDir() after a failed writeKey = %v, %v, want no files", files, err)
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
		t.Errorf("second writeKey() = %v, want ErrExist", err)
	}
	text, _ := os.ReadFile(path)
	if got, err := ParseKey(path, string(text)); err != nil || got != key {
		t.Errorf("ParseKey() = %x, %v, want %x", got, err, key)
	}
	if files, _ := os.ReadDir(dir); len(files) != 1 {
		t.Errorf("ReadDir() = %v, want only the key file", files)
	}
}

// linklessFS rejects hard links, as Linux does on FAT and many network file systems.
type linklessFS struct{ vfs.FS }

func (linklessFS) Link(from, to string) error {
	return &os.LinkError{Op: "link", Old: from, New: to, Err: syscall.EPERM}
}
