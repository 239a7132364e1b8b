package testcrash

import (
	"errors"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/internal/test/testwait"
)

// TestPowerLossAtAnyTime repeatedly simulates power loss while the disk is in use.
func TestPowerLossAtAnyTime(t *testing.T) {
	disk := NewDisk()
	use := func() error {
		lock, err := disk.Lock("a")
		if err != nil {
			return err
		}
		if err := errors.Join(lock.Close(), disk.Link("a", "b")); err != nil {
			return err
		}
		file, err := disk.ReuseForWrite("b", "c", vfs.WriteCategoryUnspecified)
		if err != nil {
			return err
		}
		return file.Close()
	}
	var done atomic.Bool
	go func() {
		defer done.Store(true)
		for range 5000 {
			if err := use(); err != nil {
				t.Error(err)
				return
			}
		}
	}()
	go func() {
		for !done.Load() {
			disk.CrashClone(vfs.CrashCloneCfg{})
		}
	}()
	testwait.For(t, "the disk operations to finish", done.Load)
}
