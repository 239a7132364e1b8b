package testcrash

import (
	"path/filepath"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

// BeforeCommits wraps fs to call f just before the Pebble database in dir syncs a write. At that
// point only the earlier writes are durable, so calling CrashClone in f simulates a power loss
// between two writes.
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
