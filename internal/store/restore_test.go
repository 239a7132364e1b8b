package store

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"io"
	"math/rand/v2"
	"testing"

	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/test/testcrash"
	"github.com/consentd/consentd/internal/test/testlong"
)

// restore installs a snapshot of the source store in the target store.
func restore(tb testing.TB, to, from *Store) {
	tb.Helper()
	if err := to.Restore(bytes.NewReader(snapshotOf(tb, from))); err != nil {
		tb.Fatal(err)
	}
}

func TestRestoreBringsTheWholeState(t *testing.T) {
	t.Parallel()
	f := newFeeder(t, openStore(t, Options{}))
	f.apply(Command{TermStart: &TermStart{Term: 3, CheckValue: [16]byte{9}, Epoch: 5}})
	feedMixed(f, 100)
	o := Options{FS: vfs.NewMem(), Dir: "dir"}
	other := openStore(t, o)
	newFeeder(t, other).write(nthKey(77), granted(0, "old/state"))
	restore(t, other, f.store)
	checkSame := func(when string) {
		t.Helper()
		if other.Applied() != f.store.Applied() ||
			other.Head().Revision != f.store.Head().Revision {
			t.Errorf("%s: applied %d, head %v; want %d, %v",
				when, other.Applied(), other.Head().Revision, f.store.Applied(),
				f.store.Head().Revision)
		}
		if stateHash(t, other) != stateHash(t, f.store) {
			t.Errorf("%s: state hash differs from the source store's", when)
		}
	}
	checkSame("after the restore")
	closeStore(t, other)
	other = openStore(t, o)
	checkSame("after a restart")
	names, err := o.FS.List(o.Dir)
	if err != nil || len(names) != 3 {
		t.Errorf("List(dir) = %v, %v, want a lock file, a marker and one ledger", names, err)
	}
	f.log = f.log[:f.index()]
	first := f.store
	c := f.command(nthKey(1), granted(0, "newsletter/email"))
	f.apply(c)
	if _, err := other.Apply(f.index(), f.log[f.index()-1]); err != nil {
		t.Fatal(err)
	}
	if stateHash(t, other) != stateHash(t, first) {
		t.Error("restored store diverged after applying the next entry")
	}
}

// TestRestoreRefusesDamage restores corrupt streams. The old state must be preserved, and no files
// may be left behind.
func TestRestoreRefusesDamage(t *testing.T) {
	t.Parallel()
	from := newFeeder(t, openStore(t, Options{}))
	feedMixed(from, 30)
	whole := snapshotOf(t, from.store)
	o := Options{FS: vfs.NewMem(), Dir: "dir"}
	f := newFeeder(t, openStore(t, o))
	f.write(nthKey(1), granted(0, "newsletter/email"))
	before := stateHash(t, f.store)
	refuse := func(what string, stream []byte) {
		t.Helper()
		if err := f.store.Restore(bytes.NewReader(stream)); !errors.Is(err, ErrSnapshot) {
			t.Fatalf("Restore(%s) = %v, want ErrSnapshot", what, err)
		}
	}
	for i := 0; i < len(whole); i += 1 + len(whole)/40 {
		refuse("truncated snapshot", whole[:i])
		altered := bytes.Clone(whole)
		altered[i] ^= 1 << (i % 8)
		refuse("altered", altered)
	}
	refuse("snapshot without its last byte", whole[:len(whole)-1])
	refuse("snapshot with a trailing byte", append(bytes.Clone(whole), 0))
	refuse("snapshot with an oversized length",
		append([]byte(snapshotMagic), 1, 'e', 0xff, 0xff, 0xff, 0xff, 0xff, 0x7f))
	if stateHash(t, f.store) != before || f.store.Applied() != 1 {
		t.Error("a failed Restore() modified the state")
	}
	names, err := o.FS.List(o.Dir)
	if err != nil || len(names) != 3 {
		t.Errorf("List(dir) = %v, %v, want a lock file, a marker and one ledger", names, err)
	}
	checkEffects(t, f.write(nthKey(1), eventAt(event.Withdrawn, 0, "newsletter/email")),
		event.Applied)
}

// TestRestoreWhileReading reads concurrently with restores. Each read must return a complete record
// from either the old or the new state.
func TestRestoreWhileReading(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	f := newFeeder(t, openStore(t, Options{}))
	const subjects = 50
	var commands []Command
	for i := range uint64(subjects) {
		commands = append(commands, f.command(nthKey(i), granted(0, "newsletter/email")))
	}
	f.apply(commands...)
	stream := snapshotOf(t, f.store)
	done := make(chan struct{})
	go func() {
		defer close(done)
		for range 5 {
			if err := f.store.Restore(bytes.NewReader(stream)); err != nil {
				t.Error(err)
			}
		}
	}()
	var buf Buffer
	for i := uint64(0); ; i++ {
		select {
		case <-done:
			return
		default:
		}
		if r := f.store.Record(nthKey(i%subjects), &buf); r.Validate() != nil || r.Index() != 1 {
			t.Fatalf("Record() during a restore = %x, want a valid record with index 1", r)
		}
		if _, _, err := f.store.History(
			nthKey(i%subjects), backend.HistoryPage{Limit: 1},
		); err != nil {
			t.Fatal(err)
		}
	}
}

// TestRestoredEventsHaveUniquePositions checks that index and ordinal uniquely identify each
// restored event in a history.
func TestRestoredEventsHaveUniquePositions(t *testing.T) {
	t.Parallel()
	from, stream := restoreSource(t)
	f := restoreTarget(t, Options{})
	f.stamp = from.stamp
	for _, c := range []RestoreCommand{
		{Piece: stream},
		{Step: RestoreVerify, Offset: uint64(len(stream)), Sum: sha256.Sum256(stream)},
		{Step: RestoreFinish},
	} {
		c.Epoch, c.Replace = restoredEpoch, true
		if r := f.apply(Command{Restore: &c, Writer: "v2"})[0]; r.Err != nil {
			t.Fatal(r.Err)
		}
	}
	shared := 0
	for i := range uint64(60) {
		checkSameExceptIndex(t, from.store, f.store, nthKey(i), f.index())
		seen := map[uint32]bool{}
		for _, e := range history(t, f.store, nthKey(i)) {
			if seen[e.Ordinal] {
				shared++
			}
			seen[e.Ordinal] = true
		}
	}
	if shared != 0 {
		t.Errorf("got %d events with duplicate positions, want 0", shared)
	}
	if !f.replaysAlike() {
		t.Error("replaying the log produced a different state")
	}
}

// TestPowerLossWhileRestoring checks that a store recovers either the old or the new state after a
// power loss.
func TestPowerLossWhileRestoring(t *testing.T) {
	t.Parallel()
	from := newFeeder(t, openStore(t, Options{}))
	feedMixed(from, 30)
	fs := testcrash.NewDisk()
	f := newFeeder(t, openStore(t, Options{FS: fs, Dir: "dir"}))
	feedMixed(f, 10)
	syncStore(t, f.store)
	old, restored := stateHash(t, f.store), stateHash(t, from.store)
	random := rand.New(rand.NewPCG(3, 4))
	var crashes []*testcrash.Disk
	stream := &crashingReader{text: snapshotOf(t, from.store), crash: func() {
		crashes = append(crashes,
			fs.CrashClone(vfs.CrashCloneCfg{UnsyncedDataPercent: random.IntN(101), RNG: random}))
	}}
	if err := f.store.Restore(stream); err != nil {
		t.Fatal(err)
	}
	for i, crash := range crashes {
		if stateHash(t, openStore(t, Options{FS: crash, Dir: "dir"})) != old {
			t.Errorf("crash %d of %d during the restore: recovered state differs from the "+
				"old state", i, len(crashes))
		}
	}
	last := openStore(t, Options{FS: fs.CrashClone(vfs.CrashCloneCfg{}), Dir: "dir"})
	if stateHash(t, last) != restored {
		t.Error("crash after the restore: recovered state differs from the restored state")
	}
}

// crashingReader returns its data in five parts, and calls crash before each read.
type crashingReader struct {
	text  []byte
	crash func()
	from  int
}

func (r *crashingReader) Read(dst []byte) (int, error) {
	r.crash()
	part := min(len(r.text)/5+1, len(dst), len(r.text)-r.from)
	copy(dst, r.text[r.from:r.from+part])
	r.from += part
	if part == 0 {
		return 0, io.EOF
	}
	return part, nil
}

// TestRestoreOfLongValues restores values that are longer than the reader's buffer and a block.
func TestRestoreOfLongValues(t *testing.T) {
	t.Parallel()
	f := newFeeder(t, openStore(t, Options{}))
	const length = 900_000 // policies are limited to 1 MiB
	comment := append([]byte("#"), bytes.Repeat([]byte("x"), length)...)
	for version := range 2 {
		f.mustPutPolicy(append(shopPolicy(t, version), comment...), "")
	}
	f.write(nthKey(1), granted(0, "newsletter/email"))
	to := openStore(t, Options{})
	restore(t, to, f.store)
	if stateHash(t, to) != stateHash(t, f.store) {
		t.Error("state hash after the restore differs from the source store's")
	}
}
