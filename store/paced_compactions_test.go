package store

import (
	"math/rand/v2"
	"strings"
	"sync"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/google/go-cmp/cmp"
)

// tableWatcher notes whether compactions may rest when the last table of each category is created.
type tableWatcher struct {
	vfs.FS
	compactions *pacedCompactions

	mu      sync.Mutex
	mayRest map[vfs.DiskWriteCategory]bool
}

func (w *tableWatcher) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if strings.HasSuffix(name, ".sst") {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.mayRest[category] = w.compactions.mayRest()
	}
	return w.FS.Create(name, category)
}

// TestAwaitedCompactionsDontRest also notices if Pebble renames its categories.
func TestAwaitedCompactionsDontRest(t *testing.T) {
	watcher := &tableWatcher{FS: vfs.NewMem(), mayRest: map[vfs.DiskWriteCategory]bool{}}
	l, err := openLedger(watcher, "ledger", discardLogger, nil, func(err error) { t.Error(err) })
	if err != nil {
		t.Fatal(err)
	}
	defer l.release()
	watcher.compactions = l.compactions

	flush(t, l.db, 1)
	flush(t, l.db, 1)
	if err := l.compact(t.Context()); err != nil {
		t.Fatal(err)
	}

	want := map[vfs.DiskWriteCategory]bool{flushedTable: true, compactedTable: false}
	if diff := cmp.Diff(want, watcher.mayRest); diff != "" {
		t.Errorf("compactions may rest (-want +got):\n%s", diff)
	}
	if !l.compactions.mayRest() {
		t.Error("later compactions may not rest either")
	}
}

func TestCompactionsThatFallBehindDontRest(t *testing.T) {
	const flushes, size = 4, 64 << 10
	fs := &pacedCompactions{FS: vfs.NewMem(), maxBacklog: flushes * size}
	options := ledgerOptions(fs, discardLogger, func(err error) { t.Error(err) })
	options.DisableAutomaticCompactions = true
	db, err := pebble.Open("ledger", options)
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	fs.db.Store(db)

	for i := range flushes + 1 {
		flush(t, db, size)
		if got, want := fs.mayRest(), i < flushes; got != want {
			t.Errorf("after %d flushes, compactions may rest: %t", i+1, got)
		}
	}
}

// flush writes a table of a size to level 0.
func flush(t *testing.T, db *pebble.DB, size int) {
	t.Helper()
	incompressible := make([]byte, size)
	_, _ = rand.NewChaCha8([32]byte{}).Read(incompressible)

	if err := db.Set([]byte("key"), incompressible, pebble.NoSync); err != nil {
		t.Fatal(err)
	}
	if err := db.Flush(); err != nil {
		t.Fatal(err)
	}
}
