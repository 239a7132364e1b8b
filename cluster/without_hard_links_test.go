package cluster

import (
	"bytes"
	"os"
	"syscall"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"

	"github.com/consentd/consentd/internal/test/testlong"
)

// linklessFS doesn't support hard links, like FAT and many network file systems on Linux.
type linklessFS struct{ vfs.FS }

func (linklessFS) Link(from, to string) error {
	return &os.LinkError{Op: "link", Old: from, New: to, Err: syscall.EPERM}
}

func (linklessFS) wrap(fs vfs.FS) vfs.FS { return linklessFS{fs} }

// A restore saves the old state as a Pebble checkpoint, which normally hard-links the sstables.
func TestRestoreWithoutHardLinks(t *testing.T) {
	testlong.Skip(t)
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
