package cluster

import (
	"errors"
	"os"
	"path/filepath"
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
