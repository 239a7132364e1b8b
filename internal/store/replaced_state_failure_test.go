package store

import (
	"errors"
	"sync/atomic"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/cockroachdb/pebble/v2/vfs/errorfs"
)

// TestCloseAfterFailedFreeze corrupts the metadata while freeze copies the ledger, so that only the
// final snapshot step fails.
func TestCloseAfterFailedFreeze(t *testing.T) {
	t.Parallel()
	var toDamage atomic.Pointer[pebble.DB]
	fs := errorfs.Wrap(vfs.NewMem(), errorfs.InjectorFunc(func(op errorfs.Op) error {
		if op.Kind != errorfs.OpMkdirAll {
			return nil
		}
		if db := toDamage.Swap(nil); db != nil {
			return db.Set([]byte{prefixMeta}, []byte{valueFormat}, pebble.NoSync)
		}
		return nil
	}))
	s := restoreTarget(t, Options{FS: fs, Dir: "dir"}).store

	st := s.state.Load()
	toDamage.Store(st.ledger.db)
	s.applying.Lock()
	err := s.freeze(st)
	s.applying.Unlock()
	if !errors.Is(err, errLedger) {
		t.Fatalf("freeze = %v, want %v", err, errLedger)
	}

	if err := s.Close(); err != nil {
		t.Errorf("Close() after a failed freeze = %v, want nil", err)
	}
}
