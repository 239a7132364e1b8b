package cluster

import (
	"bytes"
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// linklessFS refuses hard links, as Linux does on FAT and on many network file systems.
type linklessFS struct{ vfs.FS }

func (linklessFS) Link(from, to string) error {
	return &os.LinkError{Op: "link", Old: from, New: to, Err: syscall.EPERM}
}

func (linklessFS) wrap(fs vfs.FS) vfs.FS { return linklessFS{fs} }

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
	if got, err := parseKey(path, string(text)); err != nil || got != key {
		t.Errorf("the file has %x, %v", got, err)
	}
	if files, _ := os.ReadDir(dir); len(files) != 1 {
		t.Errorf("the directory has %v", files)
	}
}

// A restore keeps the replaced state as a checkpoint, for which Pebble links its tables.
func TestRestoreWithoutHardLinks(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, 0, func(o *Options) { o.FS = linklessFS{} })
	mustWrite(t, c.node("n1"), grant(t, "anna"))
	var backup bytes.Buffer
	if err := c.node("n1").BackUp(t.Context(), &backup); err != nil {
		t.Fatal(err)
	}
	for range 2 {
		mustWrite(t, c.node("n1"), withdrawal(t, "anna"))
		if _, err := c.node("n1").Restore(
			t.Context(), true, bytes.NewReader(backup.Bytes()),
		); err != nil {
			t.Fatal(err)
		}
	}
}
