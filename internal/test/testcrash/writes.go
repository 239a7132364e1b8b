package testcrash

import (
	"path/filepath"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

// BeforeCommits returns a file system that calls f whenever the Pebble database in a directory is
// about to sync a write. All earlier writes are durable then, and this one isn't. So a CrashClone
// in f is a power loss between two writes.
func BeforeCommits(fs vfs.FS, dir string, f func()) vfs.FS {
	return errorfs.Wrap(fs, errorfs.InjectorFunc(func(op errorfs.Op) error {
		isSync := op.Kind == errorfs.OpFileSync || op.Kind == errorfs.OpFileSyncData
		isWAL := filepath.Dir(op.Path) == dir && filepath.Ext(op.Path) == ".log"
		if isSync && isWAL {
			f()
		}
		return nil
	}))
}
