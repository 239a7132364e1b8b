package store

import (
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/consent"
)

// TestChecksum applies one log to two stores, one of which starts anew in between. Both keep equal
// checksums after entries without commands. An event that only one of them has changes the
// checksum.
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
				t.Errorf("after a start there are the checksums %v", sums)
			}
		}
	}
	newest := func(s *Store) Checksum { return s.Checksums()[len(s.Checksums())-1] }
	if len(other.Checksums()) != keptChecksums || newest(one) != newest(other) ||
		newest(one) == one.Checksums()[0] {
		t.Errorf("the checksums are %v and %v", one.Checksums(), other.Checksums())
	}
	withdrawal := consent.Event{Kind: consent.Withdrawn}
	apply([]*Store{one}, f.command(nthKey(3), withdrawal))
	apply([]*Store{one, other})
	if newest(one).Sum == newest(other).Sum || newest(one).Index != newest(other).Index {
		t.Errorf("after a difference the checksums are %v and %v", newest(one), newest(other))
	}
	if !one.RecountChecksum() {
		t.Error("the checksum doesn't match the records")
	}
	one.state.Load().recordSum.Add(1)
	if one.RecountChecksum() || !one.RecountChecksum() || len(one.Checksums()) > 0 {
		t.Error("a wrong checksum isn't corrected")
	}
}

// TestRecountDuringWrites applies an entry after each record that the recount reads. The entries
// change and add records, before and behind the position of the scan.
func TestRecountDuringWrites(t *testing.T) {
	t.Parallel()
	const ids = 100
	for _, offset := range []uint64{0, 1} {
		f := newFeeder(t, openStore(t, Options{}))
		f.writeOld(grantsOf(0, ids, 1))
		st := f.store.state.Load()
		st.recordSum.Add(offset)

		var writes uint64
		wasRight := f.store.recountChecksum(func() {
			if !f.store.applying.TryLock() {
				t.Fatal("the scan holds the apply lock")
			}
			f.store.applying.Unlock()

			writes++
			f.write(nthKey(mix(writes)%(2*ids)), event(consent.Withdrawn, 0))
		})

		if wasRight != (offset == 0) || st.recordSum.Load() != st.sumRecords() {
			t.Errorf("off by %d: found right: %t; the sum is %x, want %x",
				offset, wasRight, st.recordSum.Load(), st.sumRecords())
		}
	}
}
