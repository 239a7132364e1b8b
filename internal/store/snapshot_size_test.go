package store

import (
	"errors"
	"io"
	"slices"
	"testing"

	"github.com/cockroachdb/pebble/v2"
)

func TestSnapshotSize(t *testing.T) {
	t.Parallel()
	f := newFeeder(t, openStore(t, Options{}))
	for _, entries := range []int{0, 1, 60} {
		feedMixed(f, entries)
		snapshot, err := f.store.Snapshot()
		if err != nil {
			t.Fatal(err)
		}

		size, sizeErr := snapshot.Size(func(int64) error { return nil })
		f.write(nthKey(1), granted(0, "newsletter/email"))
		written, writeErr := snapshot.WriteTo(io.Discard)
		if err := errors.Join(sizeErr, writeErr, snapshot.Close()); err != nil || size != written {
			t.Errorf("Size() = %d, want %d (error: %v)", size, written, err)
		}
	}
}

func TestScanInSteps(t *testing.T) {
	t.Parallel()
	db := openStore(t, Options{}).state.Load().ledger.db
	for _, key := range []byte("01234567") {
		if err := db.Set([]byte{key}, make([]byte, bytesPerIterator/2), pebble.NoSync); err != nil {
			t.Fatal(err)
		}
	}

	from := &iteratorCounter{Reader: db}
	var keys []byte
	err := scanInSteps(from, []byte("1"), []byte("7"), func(key, _ []byte) error {
		keys = append(keys, key...)
		return nil
	})
	if err != nil || !slices.Equal(keys, []byte("123456")) || from.reads != 3 {
		t.Errorf("scanInSteps() read %q with %d iterators, want \"123456\" with 3 (error: %v)",
			keys, from.reads, err)
	}
}
