package store

import (
	"bytes"
	"io"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// snapshotOf returns a store's snapshot stream.
func snapshotOf(tb testing.TB, s *Store) []byte {
	tb.Helper()
	snapshot, err := s.Snapshot()
	if err != nil {
		tb.Fatal(err)
	}
	defer func() {
		if err := snapshot.Close(); err != nil {
			tb.Error(err)
		}
	}()
	var stream bytes.Buffer
	n, err := snapshot.WriteTo(&stream)
	if err != nil || n != int64(stream.Len()) {
		tb.Fatalf("WriteTo() = %d, %v, want %d, nil", n, err, stream.Len())
	}
	return stream.Bytes()
}

func TestSnapshotIsPointInTime(t *testing.T) {
	t.Parallel()
	f := newFeeder(t, openStore(t, Options{}))
	feedMixed(f, 50)
	before := snapshotOf(t, f.store)
	snapshot, err := f.store.Snapshot()
	if err != nil {
		t.Fatal(err)
	}
	feedMixed(f, 50)
	var stream bytes.Buffer
	if _, err := snapshot.WriteTo(&stream); err != nil {
		t.Fatal(err)
	}
	if snapshot.Index() != 50 || !bytes.Equal(stream.Bytes(), before) {
		t.Errorf("snapshot Index() = %d, want 50 and contents unaffected by later writes",
			snapshot.Index())
	}
	if err := snapshot.Close(); err != nil {
		t.Error(err)
	}
}

// TestSnapshotsIncludeSyncedIndexes checks that a snapshot reports the last synced index, even if
// that index had no command.
func TestSnapshotsIncludeSyncedIndexes(t *testing.T) {
	t.Parallel()
	f := newFeeder(t, openStore(t, Options{}))
	f.write(nthKey(1), granted(0, "newsletter/email"))
	f.store.Advance(9)
	if synced, err := f.store.Sync(); synced != 9 || err != nil {
		t.Fatalf("Sync = %d, %v, want 9", synced, err)
	}
	snapshot, err := f.store.Snapshot()
	if err != nil || snapshot.Index() != 9 {
		t.Errorf("Snapshot() = index %d, %v, want index 9", snapshot.Index(), err)
	}
	if err := snapshot.Close(); err != nil {
		t.Error(err)
	}
}

// TestSnapshotOutlivesItsState checks that the ledger of a replaced state stays until the snapshot
// is closed.
func TestSnapshotOutlivesItsState(t *testing.T) {
	t.Parallel()
	o := Options{FS: vfs.NewMem(), Dir: "dir"}
	f := newFeeder(t, openStore(t, o))
	feedMixed(f, 20)
	snapshot, err := f.store.Snapshot()
	if err != nil {
		t.Fatal(err)
	}
	restore(t, f.store, f.store)
	old := snapshot.ledger
	if _, err := snapshot.WriteTo(io.Discard); err != nil {
		t.Error(err)
	}
	if err := snapshot.Close(); err != nil {
		t.Error(err)
	}
	<-old.closed
	if _, err := o.FS.Stat(old.dir); err == nil {
		t.Error("replaced ledger's directory still exists after closing the snapshot")
	}
}
