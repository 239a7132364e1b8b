package store

import (
	"runtime"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/internal/lib/pacer"
	"github.com/google/go-cmp/cmp"
)

// tableWatcher records, for each write category, whether throttling was allowed when the latest
// sstable was created.
type tableWatcher struct {
	vfs.FS
	compactions *pacedCompactions

	mu          sync.Mutex
	mayThrottle map[vfs.DiskWriteCategory]bool
}

func (w *tableWatcher) Create(name string, category vfs.DiskWriteCategory) (vfs.File, error) {
	if strings.HasSuffix(name, ".sst") {
		w.mu.Lock()
		defer w.mu.Unlock()
		w.mayThrottle[category] = w.compactions.mayThrottle()
	}
	return w.FS.Create(name, category)
}

// TestAwaitedCompactionsAreNotThrottled checks that manual compactions aren't throttled. It also
// fails if Pebble renames its write categories.
func TestAwaitedCompactionsAreNotThrottled(t *testing.T) {
	watcher := &tableWatcher{FS: vfs.NewMem(), mayThrottle: map[vfs.DiskWriteCategory]bool{}}
	l, err := openLedger(watcher, "ledger", discardLogger, nil, func(err error) { t.Error(err) })
	if err != nil {
		t.Fatal(err)
	}
	defer l.release()
	watcher.compactions = l.compactions

	flush(t, l.db)
	flush(t, l.db)
	if err := l.compact(t.Context()); err != nil {
		t.Fatal(err)
	}

	want := map[vfs.DiskWriteCategory]bool{flushedTable: true, compactedTable: false}
	if diff := cmp.Diff(want, watcher.mayThrottle); diff != "" {
		t.Errorf("mayThrottle() by category mismatch (-want +got):\n%s", diff)
	}
	if !l.compactions.mayThrottle() {
		t.Error("mayThrottle() after compact() = false, want true")
	}
}

func TestLaggingCompactionsAreNotThrottled(t *testing.T) {
	fs := &pacedCompactions{FS: vfs.NewMem()}
	options := ledgerOptions(fs, discardLogger, func(err error) { t.Error(err) })
	options.DisableAutomaticCompactions = true
	db, err := pebble.Open("ledger", options)
	if err != nil {
		t.Fatal(err)
	}
	defer db.Close()
	fs.db.Store(db)

	for i := range maxPacedSublevels + 1 {
		flush(t, db)
		if got, want := fs.mayThrottle(), i < maxPacedSublevels; got != want {
			t.Errorf("mayThrottle() after %d flushes = %t, want %t", i+1, got, want)
		}
	}
}

// flush adds a sublevel with a tiny table to level 0.
func flush(t *testing.T, db *pebble.DB) {
	t.Helper()
	if err := db.Set([]byte("key"), nil, pebble.NoSync); err != nil {
		t.Fatal(err)
	}
	if err := db.Flush(); err != nil {
		t.Fatal(err)
	}
}

// besideChecks runs test in a synctest bubble, with two CPUs and a pacer under heavy check load.
func besideChecks(t *testing.T, test func(*testing.T, *pacer.Pacer)) {
	t.Helper()
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(2))
	synctest.Test(t, func(t *testing.T) {
		p := pacer.New()
		for range 1000 {
			p.NoteCheck()
		}
		synctest.Wait()
		test(t, p)
	})
}

func TestOnlyCompactionsAreThrottled(t *testing.T) {
	for _, test := range []struct {
		name      string
		category  vfs.DiskWriteCategory
		isAwaited bool
		rests     bool
	}{
		{"a compaction", compactedTable, false, true},
		{"an awaited compaction", compactedTable, true, false},
		{"a flush", flushedTable, false, false},
		{"the log", "pebble-wal", false, false},
	} {
		besideChecks(t, func(t *testing.T, p *pacer.Pacer) {
			t.Helper()
			fs := &pacedCompactions{FS: vfs.NewMem(), pacer: p}
			fs.keepsUp.Store(true)
			if test.isAwaited {
				defer fs.suspendThrottling()()
			}
			file, err := fs.Create("file", test.category)
			if err != nil {
				t.Fatal(err)
			}
			defer file.Close()

			time.Sleep(time.Millisecond) // simulate building a block
			began := time.Now()
			if _, err := file.Write([]byte("block")); err != nil {
				t.Fatal(err)
			}
			if rests := time.Since(began) > 0; rests != test.rests {
				t.Errorf("%s: throttled = %t, want %t", test.name, rests, test.rests)
			}
		})
	}
}

// TestOnlyImportsArePaced checks that, during a throttled import, only entries made up entirely of
// import writes are paced.
func TestOnlyImportsArePaced(t *testing.T) {
	imported := decodedCommand{Command: Command{Write: &WriteCommand{Import: true}}}
	withdrawal := decodedCommand{Command: Command{Write: &WriteCommand{}}}
	for _, test := range []struct {
		name    string
		entry   []decodedCommand
		isPaced bool
	}{
		{"an import", []decodedCommand{imported}, true},
		{"a withdrawal", []decodedCommand{withdrawal}, false},
		{"an import and a withdrawal", []decodedCommand{imported, withdrawal}, false},
		{"no write", []decodedCommand{{}}, false},
	} {
		besideChecks(t, func(t *testing.T, p *pacer.Pacer) {
			t.Helper()
			endWrite, err := p.BeginWrite(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			defer endWrite()

			s := &Store{options: Options{Pacer: p}}
			if isPaced := s.loopFor(test.entry) != (pacer.Loop{}); isPaced != test.isPaced {
				t.Errorf("loopFor(%s) paced = %t, want %t", test.name, isPaced, test.isPaced)
			}
		})
	}
}
