package store

import (
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/internal/rules/event"
)

// TestChecksum applies the same log to two stores, and restarts one of them midway. The checksums,
// which are recorded at empty entries, must match. An event applied to only one store must make
// them differ.
func TestChecksum(t *testing.T) {
	t.Parallel()
	o := Options{FS: vfs.NewMem(), Dir: "a"}
	one, other := openStore(t, o), openStore(t, Options{FS: vfs.NewMem(), Dir: "b"})
	index, stamp := uint64(0), firstStamp
	apply := func(to []*Store, commands ...Command) {
		t.Helper()
		stamp += second
		index++
		for _, s := range to {
			results, err := s.Apply(index, EncodeEntry(stamp, withRules(commands)))
			for _, r := range results {
				if err == nil {
					err = r.Err
				}
			}
			if err != nil {
				t.Fatal(err)
			}
		}
	}
	f := newFeeder(t, one)
	for i := range uint64(50) {
		both := []*Store{one, other}
		apply(both, f.command(nthKey(i%20), granted(0, benchPermissions[i%4])))
		if i%5 == 0 {
			apply(both)
		}
		if i == 30 {
			if err := one.Close(); err != nil {
				t.Fatal(err)
			}
			one = openStore(t, o)
			if sums := one.Checksums(); len(sums) > 0 {
				t.Errorf("Checksums() after a restart = %v, want none", sums)
			}
		}
	}
	newest := func(s *Store) Checksum { return s.Checksums()[len(s.Checksums())-1] }
	if len(other.Checksums()) != keptChecksums || newest(one) != newest(other) ||
		newest(one) == one.Checksums()[0] {
		t.Errorf("Checksums() = %v and %v, want equal newest checksums, several in the first list "+
			"and keptChecksums in the second", one.Checksums(), other.Checksums())
	}
	withdrawal := event.Event{Kind: event.Withdrawn}
	apply([]*Store{one}, f.command(nthKey(3), withdrawal))
	apply([]*Store{one, other})
	if newest(one).Sum == newest(other).Sum || newest(one).Index != newest(other).Index {
		t.Errorf("newest checksums of diverged stores = %v and %v, want different sums at the "+
			"same index", newest(one), newest(other))
	}
	if !one.RecountChecksum() {
		t.Error("RecountChecksum() = false, want true")
	}
	one.state.Load().recordSum.Add(1)
	if one.RecountChecksum() || !one.RecountChecksum() || len(one.Checksums()) > 0 {
		t.Error("RecountChecksum() didn't repair a corrupt checksum, want false, then true, and " +
			"empty Checksums()")
	}
}

// TestRecountDuringWrites applies an entry after each record that the recount reads. The entries
// update and add records on both sides of the scan position.
func TestRecountDuringWrites(t *testing.T) {
	t.Parallel()
	const ids = 100
	for _, offset := range []uint64{0, 1} {
		f := newFeeder(t, openStore(t, Options{}))
		f.writeInBatches(grantsOf(0, ids))
		st := f.store.state.Load()
		st.recordSum.Add(offset)

		var writes uint64
		wasRight := f.store.recountChecksum(func() {
			if !f.store.applying.TryLock() {
				t.Fatal("applying.TryLock() during the recount scan = false, want true")
			}
			f.store.applying.Unlock()

			writes++
			f.write(nthKey(mix(writes)%(2*ids)), eventAt(event.Withdrawn, 0))
		})

		if wasRight != (offset == 0) || st.recordSum.Load() != st.sumRecords() {
			t.Errorf("recountChecksum(checksum off by %d) = %t with sum %x, want %t with sum %x",
				offset, wasRight, st.recordSum.Load(), offset == 0, st.sumRecords())
		}
	}
}
