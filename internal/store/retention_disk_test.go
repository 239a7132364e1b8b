package store

import (
	"context"
	"errors"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/internal/test/testwait"
)

// tableBytes returns the size of the ledger's tables, including the memtables' content.
func (f *passFixture) tableBytes() int64 {
	f.tb.Helper()
	db := f.store.state.Load().ledger.db
	if err := db.Flush(); err != nil {
		f.tb.Fatal(err)
	}
	return db.Metrics().Total().TablesSize
}

// settle compacts the ledger into the lowest level, where old events normally reside.
func (f *passFixture) settle() {
	f.tb.Helper()
	if err := f.store.state.Load().ledger.compact(f.tb.Context()); err != nil {
		f.tb.Fatal(err)
	}
}

// wouldCompact calls ReclaimDisk with a canceled context, and reports whether it tried to start a
// compaction.
func (f *passFixture) wouldCompact() bool {
	f.tb.Helper()
	ctx, cancel := context.WithCancel(f.tb.Context())
	cancel()

	err := f.store.ReclaimDisk(ctx)
	if err != nil && !errors.Is(err, context.Canceled) {
		f.tb.Fatal(err)
	}
	return err != nil
}

// mustShrink calls ReclaimDisk, and checks that the tables shrink to at most a tenth of the given
// size.
func (f *passFixture) mustShrink(before int64) {
	f.tb.Helper()
	if err := f.store.ReclaimDisk(f.tb.Context()); err != nil {
		f.tb.Fatal(err)
	}
	if after := f.tableBytes(); after > before/10 {
		f.tb.Errorf("table size after ReclaimDisk() = %d bytes, want at most a tenth of %d",
			after, before)
	}
	if f.wouldCompact() {
		f.tb.Error("wouldCompact() after ReclaimDisk = true, want false")
	}
}

// restart opens the store again, and waits until Pebble has read the statistics of its tables.
func (f *passFixture) restart() {
	f.tb.Helper()
	closeStore(f.tb, f.store)
	f.store = openStore(f.tb, f.store.options)

	testwait.For(f.tb, "the table statistics", func() bool {
		return f.store.state.Load().ledger.db.Metrics().Table.InitialStatsCollectionComplete
	})
}

func TestReclaimDiskWaitsForEndOfDeletions(t *testing.T) {
	t.Parallel()
	f := newPassFixture(t, Options{})
	f.addExpired(0, minCompactedDeletions)
	f.settle()
	before := f.tableBytes()

	f.mustDeleteExpired(minCompactedDeletions)
	if f.wouldCompact() {
		t.Error("wouldCompact() right after a deletion = true, want false")
	}
	if !f.wouldCompact() {
		t.Error("wouldCompact() once deletions have stopped = false, want true")
	}
	f.mustShrink(before)
}

func TestReclaimDiskIgnoresFewDeletions(t *testing.T) {
	t.Parallel()
	for name, ids := range map[string]struct{ expired, recent uint64 }{
		"a small number": {minCompactedDeletions - 1, 0},
		"a small share":  {minCompactedDeletions, (minCompactedDeletions + 1) * compactedShare},
	} {
		f := newPassFixture(t, Options{})
		f.addExpired(0, ids.expired)
		f.addRecent(ids.expired, ids.expired+ids.recent)
		f.mustDeleteExpired(int(ids.expired))

		for range 2 {
			if f.wouldCompact() {
				t.Errorf("%s: wouldCompact() = true, want false", name)
			}
		}
	}
}

func TestReclaimDiskAfterRestart(t *testing.T) {
	t.Parallel()
	const ids = 2 * minCompactedDeletions
	f := newPassFixture(t, Options{FS: vfs.NewMem()})
	f.addRecent(0, ids)
	f.settle()
	before := f.tableBytes()

	f.mustBeginPurge()
	if err := f.store.FinishPurges(t.Context(), f.commit); err != nil {
		t.Fatal(err)
	}
	f.restart()
	f.mustShrink(before)

	f.restart()
	if f.wouldCompact() {
		t.Error("wouldCompact() after a second restart = true, want false")
	}
}

func TestReclaimDiskIgnoresOtherTombstonesWithoutRetention(t *testing.T) {
	t.Parallel()
	f := &passFixture{feeder: newFeeder(t, openStore(t, Options{FS: vfs.NewMem()}))}
	f.addRecent(0, 10)
	f.settle()

	db := f.store.state.Load().ledger.db
	for n := range uint64(10 * minCompactedDeletions) {
		if err := db.Delete(subjectPrefix(nil, nthKey(n)), nil); err != nil {
			t.Fatal(err)
		}
	}
	f.restart()
	if f.wouldCompact() {
		t.Error("wouldCompact() without retention = true, want false")
	}
}
