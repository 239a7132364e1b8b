package store

import (
	"bytes"
	"errors"
	"path/filepath"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/lib/durable"

	"github.com/cockroachdb/pebble/v2/vfs"
)

// TestLostMarker deletes the marker file that identifies the current ledger. Any existing ledger
// could then be current, so Open must neither create nor remove a ledger.
func TestLostMarker(t *testing.T) {
	t.Parallel()
	o := Options{FS: vfs.NewMem(), Dir: "dir", Logger: discardLogger}
	s := openStore(t, o)
	f := newFeeder(t, s)
	feedMixed(f, 10)
	// Restore once, so that the current ledger isn't the initial ledger.
	if err := s.Restore(bytes.NewReader(snapshotOf(t, s))); err != nil {
		t.Fatal(err)
	}
	state, ledger := stateHash(t, s), s.dir.currentLedger()
	closeStore(t, s)
	markers := map[string][]byte{}
	names, err := o.FS.List(o.Dir)
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range names {
		if path := o.FS.PathJoin(o.Dir, name); strings.HasPrefix(name, "marker."+markerName+".") {
			if markers[path], err = durable.ReadFile(o.FS, path); err != nil {
				t.Fatal(err)
			}
			if err := o.FS.Remove(path); err != nil {
				t.Fatal(err)
			}
		}
	}
	for range 2 {
		if s, err := Open(o); !errors.Is(err, errMissingMarker) ||
			!strings.Contains(err.Error(), "the store in "+o.Dir) ||
			!strings.Contains(err.Error(), filepath.Base(ledger)) {
			t.Fatalf("Open() without a marker = %v, %v, want errMissingMarker naming the "+
				"directory and ledger", s, err)
		}
	}
	for path, contents := range markers {
		writeFile(t, o.FS, path, contents)
	}
	if got := stateHash(t, openStore(t, o)); len(markers) == 0 || got != state {
		t.Errorf("state hash after restoring %d marker files = %x, want %x",
			len(markers), got, state)
	}
}
