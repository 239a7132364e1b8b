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

// settle moves the ledger's content to the lowest level, where old events are.
func (f *passFixture) settle() {
	f.tb.Helper()
	if err := f.store.state.Load().ledger.compact(f.tb.Context()); err != nil {
		f.tb.Fatal(err)
	}
}

// wouldCompact calls ReclaimDisk, and reports whether that has begun a compaction. The compaction
// is canceled.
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

// mustShrink calls ReclaimDisk, and verifies that it leaves at most a tenth of an earlier size.
func (f *passFixture) mustShrink(before int64) {
	f.tb.Helper()
	if err := f.store.ReclaimDisk(f.tb.Context()); err != nil {
		f.tb.Fatal(err)
	}
	if after := f.tableBytes(); after > before/10 {
		f.tb.Errorf("the tables have %d bytes, and had %d before the deletions", after, before)
	}
	if f.wouldCompact() {
		f.tb.Error("the ledger is compacted again")
	}
}

// restart opens the store again, and waits until Pebble has read the statistics of its tables.
func (f *passFixture) restart() {
	f.tb.Helper()
	closeStore(f.tb, f.store)
	f.store = openStore(f.tb, f.store.options)

	testwait.For(f.tb, "the statistics of the tables", func() bool {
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
		t.Error("the ledger is compacted right after a deletion")
	}
	if !f.wouldCompact() {
		t.Error("the ledger isn't compacted after the deletions")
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
				t.Errorf("%s: the ledger is compacted", name)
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
		t.Error("each start compacts the ledger")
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
		t.Error("the ledger is compacted")
	}
}
