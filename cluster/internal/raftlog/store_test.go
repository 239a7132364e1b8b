package raftlog

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/internal/lib/codec"
	"github.com/consentd/consentd/internal/store"
	"github.com/consentd/consentd/internal/test/testcrash"
	"github.com/consentd/consentd/internal/test/testrapid"
	"github.com/google/go-cmp/cmp"
	"github.com/hashicorp/raft"
	"pgregory.net/rapid"
)

// quietLogger is a Pebble logger that discards its output. Fatalf panics instead of exiting the
// test process.
type quietLogger struct{}

func (quietLogger) Infof(string, ...any)  {}
func (quietLogger) Errorf(string, ...any) {}
func (quietLogger) Fatalf(format string, args ...any) {
	panic(fmt.Sprintf(format, args...))
}

func openLog(fs vfs.FS, onDamage func(error)) (*Store, error) {
	return Open(Options{FS: fs, Dir: "log", Logger: quietLogger{}, OnDamage: onDamage})
}

func openTestLog(t *testing.T, fs vfs.FS) *Store {
	t.Helper()
	s, err := openLog(fs, func(error) {})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := s.Close(); err != nil {
			t.Error(err)
		}
	})
	return s
}

func TestLogStoreKeepsEntries(t *testing.T) {
	s := openTestLog(t, vfs.NewMem())
	wantBounds(t, s, 0, 0)
	at := time.Unix(1_700_000_000, 123)
	logs := []*raft.Log{
		{Index: 7, Term: 2, Type: raft.LogCommand, Data: []byte("first"), AppendedAt: at},
		{Index: 8, Term: 3, Type: raft.LogNoop},
		{
			Index: 9, Term: 1 << 40, Type: raft.LogConfiguration, Data: []byte{0},
			Extensions: []byte("more"),
		},
	}
	if err := s.StoreLogs(logs); err != nil {
		t.Fatal(err)
	}
	wantBounds(t, s, 7, 9)
	for _, want := range logs {
		var got raft.Log
		if err := s.GetLog(want.Index, &got); err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(*want, got); diff != "" {
			t.Errorf("GetLog() mismatch (-want +got):\n%s", diff)
		}
	}
	for _, index := range []uint64{0, 6, 10} {
		if err := s.GetLog(index, new(raft.Log)); !errors.Is(err, raft.ErrLogNotFound) {
			t.Errorf("GetLog(%d) = %v, want %v", index, err, raft.ErrLogNotFound)
		}
	}
}

func TestLogStoreDeletesRanges(t *testing.T) {
	tests := []struct {
		name                    string
		lowest, highest         uint64
		first, last, gone, left uint64
	}{
		{"the beginning", 1, 4, 5, 10, 4, 5},
		{"from before the beginning", 0, 2, 3, 10, 1, 3},
		{"the end", 8, 10, 1, 7, 9, 7},
		{"past the end", 9, 99, 1, 8, 9, 8},
		{"everything", 1, 10, 0, 0, 5, 0},
		{"nothing", 11, 20, 1, 10, 11, 1},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			s := openTestLog(t, vfs.NewMem())
			for index := uint64(1); index <= 10; index++ {
				if err := s.StoreLog(&raft.Log{Index: index, Data: []byte("x")}); err != nil {
					t.Fatal(err)
				}
			}
			if err := s.DeleteRange(tt.lowest, tt.highest); err != nil {
				t.Fatal(err)
			}
			wantBounds(t, s, tt.first, tt.last)
			if err := s.GetLog(tt.gone, new(raft.Log)); !errors.Is(err, raft.ErrLogNotFound) {
				t.Errorf("GetLog(%d) = %v, want %v", tt.gone, err, raft.ErrLogNotFound)
			}
			if tt.left != 0 {
				if err := s.GetLog(tt.left, new(raft.Log)); err != nil {
					t.Errorf("GetLog(%d) = %v, want nil", tt.left, err)
				}
			}
		})
	}
}

func TestStableStore(t *testing.T) {
	fs := vfs.NewMem()
	s, err := openLog(fs, func(error) {})
	if err != nil {
		t.Fatal(err)
	}
	if value, err := s.Get([]byte("vote")); err != nil || len(value) != 0 {
		t.Errorf("Get(missing key) = %q, %v, want an empty value and no error", value, err)
	}
	if value, err := s.GetUint64([]byte("term")); err != nil || value != 0 {
		t.Errorf("GetUint64(missing key) = %d, %v, want 0, nil", value, err)
	}
	if err := errors.Join(
		s.Set([]byte("vote"), []byte("a")), s.SetUint64([]byte("term"), 5), s.Close(),
	); err != nil {
		t.Fatal(err)
	}
	s = openTestLog(t, fs)
	if value, err := s.Get([]byte("vote")); err != nil || string(value) != "a" {
		t.Errorf("Get(vote) after reopening = %q, %v, want %q", value, err, "a")
	}
	if value, err := s.GetUint64([]byte("term")); err != nil || value != 5 {
		t.Errorf("GetUint64(term) after reopening = %d, %v, want 5", value, err)
	}
	if _, err := s.GetUint64([]byte("vote")); !errors.Is(err, ErrDamaged) {
		t.Errorf("GetUint64(1-byte value) = %v, want %v", err, ErrDamaged)
	}
}

// The store may be called after Close, because Raft's shutdown doesn't wait for the goroutine that
// measures the log's age.
func TestLogStoreAfterClose(t *testing.T) {
	s, err := openLog(vfs.NewMem(), func(err error) {
		t.Errorf("unexpected call to OnDamage(%v)", err)
	})
	if err != nil {
		t.Fatal(err)
	}
	if err := errors.Join(s.Close(), s.Close()); err != nil {
		t.Fatal(err)
	}
	if err := s.GetLog(1, new(raft.Log)); !errors.Is(err, errLogClosed) {
		t.Errorf("GetLog() after Close = %v, want errLogClosed", err)
	}
	if err := s.StoreLog(&raft.Log{Index: 1}); !errors.Is(err, errLogClosed) {
		t.Errorf("StoreLog() after Close = %v, want errLogClosed", err)
	}
	if err := s.DeleteRange(1, 2); !errors.Is(err, errLogClosed) {
		t.Errorf("DeleteRange() after Close = %v, want errLogClosed", err)
	}
	if err := s.loadBounds(); !errors.Is(err, errLogClosed) { // Close can race with DeleteRange.
		t.Errorf("loadBounds() after Close = %v, want errLogClosed", err)
	}
}

// TestFlippedBits flips every bit of an entry in the database.
func TestFlippedBits(t *testing.T) {
	var reported error
	s, err := openLog(vfs.NewMem(), func(err error) { reported = err })
	if err != nil {
		t.Fatal(err)
	}
	defer s.Close()
	entry := appendEntry(nil, &raft.Log{
		Index: 41, Term: 3, Data: []byte("withdrawn"), AppendedAt: time.Unix(1, 0),
	})
	for bit := range len(entry) * 8 {
		damaged := bytes.Clone(entry)
		damaged[bit/8] ^= 1 << (bit % 8)
		if err := s.db.Set(entryKey(41), damaged, pebble.NoSync); err != nil {
			t.Fatal(err)
		}
		reported = nil
		err := s.GetLog(41, new(raft.Log))
		if !errors.Is(err, ErrDamaged) || !strings.Contains(err.Error(), "entry 41") {
			t.Fatalf("GetLog(41) with bit %d flipped = %v, want %v mentioning entry 41",
				bit, err, ErrDamaged)
		}
		if !errors.Is(reported, ErrDamaged) {
			t.Fatalf("OnDamage error with bit %d flipped = %v, want ErrDamaged", bit, reported)
		}
	}
	// A valid entry stored under the wrong index is also reported as corrupt.
	if err := s.db.Set(entryKey(42), entry, pebble.NoSync); err != nil {
		t.Fatal(err)
	}
	if err := s.GetLog(42, new(raft.Log)); !errors.Is(err, ErrDamaged) {
		t.Errorf("GetLog(entry stored under the wrong index) = %v, want %v", err, ErrDamaged)
	}
}

// TestFlippedFiles flips bits in Pebble's sstables.
func TestFlippedFiles(t *testing.T) {
	for seed := range uint64(20) {
		rng := rand.New(rand.NewPCG(seed, 2))
		fs := vfs.NewMem()
		s, err := openLog(fs, func(error) {})
		if err != nil {
			t.Fatal(err)
		}
		for index := uint64(1); index <= 50; index++ {
			if err := s.StoreLog(
				&raft.Log{Index: index, Term: 1, Data: randomBytes(rng, 200)},
			); err != nil {
				t.Fatal(err)
			}
		}
		if err := errors.Join(s.db.Flush(), s.Close()); err != nil {
			t.Fatal(err)
		}
		flipTable(t, fs, rng)
		if s, err = openLog(fs, func(error) {}); err != nil {
			continue // Open detected the corruption.
		}
		if err := s.Verify(1, func(*raft.Log) error { return nil }); err == nil {
			t.Errorf("seed %d: Verify() with a corrupt sstable succeeded, want an error", seed)
		}
		s.Close()
	}
}

// flipTable flips a bit in the first half of an sstable, which holds the entries.
func flipTable(t *testing.T, fs *vfs.MemFS, rng *rand.Rand) {
	t.Helper()
	names, err := fs.List("log")
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range names {
		if !strings.HasSuffix(name, ".sst") {
			continue
		}
		data, err := fs.UnsafeGetFileDataBuffer("log/" + name)
		if err != nil {
			t.Fatal(err)
		}
		data[rng.IntN(len(data)/2)] ^= 1 << rng.IntN(8)
		return
	}
	t.Fatal("no sstable found in the log directory")
}

func TestVerifyFindsHoles(t *testing.T) {
	s := openTestLog(t, vfs.NewMem())
	for _, index := range []uint64{3, 4, 6, 7} {
		if err := s.StoreLog(&raft.Log{Index: index}); err != nil {
			t.Fatal(err)
		}
	}
	if err := s.Verify(6, func(*raft.Log) error { return nil }); err != nil {
		t.Errorf("Verify(6) with a gap at index 5 = %v, want nil", err)
	}
	if err := s.Verify(1, func(*raft.Log) error { return nil }); !errors.Is(err, ErrDamaged) ||
		!strings.Contains(err.Error(), "entry 5") {
		t.Errorf("Verify(1) = %v, want ErrDamaged mentioning entry 5", err)
	}
}

// TestLogStoreSurvivesPowerLoss simulates repeated power losses, some of them during writes, and
// reopens the store from the surviving data each time.
func TestLogStoreSurvivesPowerLoss(t *testing.T) {
	const cycles = 50
	seed := testcrash.Seed(t)
	rng := rand.New(rand.NewPCG(seed, 1))
	w := &logWriter{fs: testcrash.NewDisk()}
	for cycle := range cycles {
		s, err := openLog(w.fs, func(err error) {
			t.Errorf("cycle %d: unexpected call to OnDamage(%v)", cycle, err)
		})
		if err != nil {
			t.Fatalf("cycle %d: openLog(): %v", cycle, err)
		}
		w.check(t, s, cycle)
		w.writeUntilCrash(t, s, rng)
		if t.Failed() {
			t.FailNow()
		}
	}
	t.Logf("%d power losses, %d entries kept, seed %d", cycles, w.kept.last, seed)
}

// logWriter writes entries whose contents are derived from their index, and tracks which entries
// must survive a crash.
type logWriter struct {
	fs *testcrash.Disk

	mu        sync.Mutex
	kept      logState // last acknowledged state
	truncated uint64   // entries up to this index may have been deleted
}

type logState struct{ last, term uint64 }

func (w *logWriter) check(t *testing.T, s *Store, cycle int) {
	t.Helper()
	first, last := s.Bounds()
	if last < w.kept.last || first > w.truncated+1 {
		t.Fatalf("cycle %d: log bounds = [%d, %d], want them to cover [%d, %d]",
			cycle, first, last, w.truncated+1, w.kept.last)
	}
	if term, err := s.GetUint64([]byte("term")); err != nil || term < w.kept.term {
		t.Fatalf("cycle %d: GetUint64(term) = %d, %v, want at least %d",
			cycle, term, err, w.kept.term)
	}
	if err := s.Verify(first, func(*raft.Log) error { return nil }); err != nil {
		t.Fatalf("cycle %d: Verify() = %v, want nil", cycle, err)
	}
	for index := first; index != 0 && index <= last; index++ {
		var l raft.Log
		if err := s.GetLog(index, &l); err != nil || !bytes.Equal(l.Data, dataOf(index)) {
			t.Fatalf("cycle %d: GetLog(%d) = %d bytes, %v, want the data that was written",
				cycle, index, len(l.Data), err)
		}
	}
	w.kept.last, w.truncated = last, max(first, 1)-1
}

// writeUntilCrash writes until a simulated power loss at a random point, then replaces the file
// system with its post-crash state.
func (w *logWriter) writeUntilCrash(t *testing.T, s *Store, rng *rand.Rand) {
	t.Helper()
	steps := make([]int, 1+rng.IntN(12))
	for i := range steps {
		steps[i] = rng.IntN(10)
	}
	crashAfter, cfg := rng.IntN(len(steps)+1), testcrash.Config(rng)
	reached, done := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(done)
		for i, step := range steps {
			if i == crashAfter {
				close(reached)
			}
			w.step(t, s, step)
		}
		if crashAfter == len(steps) {
			close(reached)
		}
	}()
	<-reached
	w.mu.Lock()
	kept := w.kept
	w.mu.Unlock()
	crashed := w.fs.CrashClone(cfg) // runs concurrently with the writer
	<-done
	if err := s.Close(); err != nil {
		t.Fatal(err)
	}
	w.fs, w.kept = crashed, kept
}

func (w *logWriter) step(t *testing.T, s *Store, step int) {
	t.Helper()
	w.mu.Lock()
	defer w.mu.Unlock()
	next := w.kept
	var err error
	switch step {
	case 0:
		next.term++
		err = s.SetUint64([]byte("term"), next.term)
	case 1:
		if w.kept.last > 20 {
			w.truncated = max(w.truncated, w.kept.last-20)
			first, _ := s.Bounds()
			err = s.DeleteRange(first, w.truncated)
		}
	default:
		logs := make([]*raft.Log, step)
		for i := range logs {
			next.last++
			logs[i] = &raft.Log{Index: next.last, Term: 1, Data: dataOf(next.last)}
		}
		w.mu.Unlock() // Allow a power loss during the write.
		err = s.StoreLogs(logs)
		w.mu.Lock()
	}
	if err != nil {
		t.Error(err)
	}
	w.kept = next
}

func dataOf(index uint64) []byte {
	return randomBytes(rand.New(rand.NewPCG(index, 3)), 1+int(index%700))
}

func randomBytes(rng *rand.Rand, n int) []byte {
	data := make([]byte, n)
	for i := range data {
		data[i] = byte(rng.Uint32())
	}
	return data
}

func wantBounds(t *testing.T, s *Store, first, last uint64) {
	t.Helper()
	gotFirst, err := s.FirstIndex()
	if err != nil {
		t.Fatal(err)
	}
	gotLast, err := s.LastIndex()
	if err != nil {
		t.Fatal(err)
	}
	if gotFirst != first || gotLast != last {
		t.Errorf("log bounds = [%d, %d], want [%d, %d]", gotFirst, gotLast, first, last)
	}
}

func TestEntryRoundTrip(t *testing.T) {
	testrapid.Check(t, func(t *rapid.T) {
		want := raft.Log{
			Index:      rapid.Uint64().Draw(t, "index"),
			Term:       rapid.Uint64().Draw(t, "term"),
			Type:       raft.LogType(rapid.Byte().Draw(t, "type")),
			Data:       nilIfEmpty(rapid.SliceOf(rapid.Byte()).Draw(t, "data")),
			Extensions: nilIfEmpty(rapid.SliceOf(rapid.Byte()).Draw(t, "extensions")),
		}
		var got raft.Log
		if err := decodeEntry(want.Index, appendEntry([]byte("x"), &want)[1:], &got); err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(want, got); diff != "" {
			t.Fatalf("decodeEntry() mismatch (-want +got):\n%s", diff)
		}
	})
}

func nilIfEmpty(b []byte) []byte {
	if len(b) == 0 {
		return nil
	}
	return b
}

func FuzzDecodeEntry(f *testing.F) {
	f.Add(uint64(1), appendEntry(nil, &raft.Log{Index: 1, Term: 1, Data: []byte("data")}))
	f.Add(uint64(2),
		appendEntry(nil, &raft.Log{Index: 2, Extensions: []byte("e"), AppendedAt: time.Unix(5, 0)}))
	f.Add(uint64(3), []byte{})
	f.Fuzz(func(t *testing.T, index uint64, entry []byte) {
		var l raft.Log
		// Append a valid checksum, so that the input reaches the rest of the decoder.
		sealed := codec.AppendChecksum(bytes.Clone(entry), 0, index)
		if err := decodeEntry(index, sealed, &l); err == nil && l.Index != index {
			t.Errorf("decodeEntry() returned index %d, want %d", l.Index, index)
		}
		if err := decodeEntry(index, entry, &l); err == nil &&
			!bytes.Equal(appendEntry(nil, &l), entry) {
			t.Log("input is a non-canonical encoding of a valid entry")
		}
	})
}

// An entry with a newer format version returns ErrFormat, regardless of which fields follow the
// version byte.
func TestNewerEntryVersionReturnsErrFormat(t *testing.T) {
	const index = 7
	entry := codec.AppendChecksum([]byte{entryVersion + 1}, 0, index)
	if err := decodeEntry(index, entry, nil); !errors.Is(err, store.ErrFormat) {
		t.Errorf("decodeEntry(newer version) = %v, want %v", err, store.ErrFormat)
	}
}

// Raft reuses one raft.Log across reads, so reading the phantom entry must reset every field.
func TestPhantomEntry(t *testing.T) {
	s := openTestLog(t, vfs.NewMem())
	if err := s.StoreLog(&raft.Log{Index: 9, Term: 2, Data: []byte("x")}); err != nil {
		t.Fatal(err)
	}
	s.SetPhantomEntry(8)
	var entry raft.Log
	for _, want := range []raft.Log{{Index: 9, Term: 2, Data: []byte("x")}, {Index: 8}} {
		if err := s.GetLog(want.Index, &entry); err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(want, entry); diff != "" {
			t.Errorf("GetLog(%d) mismatch (-want +got):\n%s", want.Index, diff)
		}
	}
	s.SetPhantomEntry(0)
	if err := s.GetLog(8, &entry); !errors.Is(err, raft.ErrLogNotFound) {
		t.Errorf("GetLog(8) after SetPhantomEntry(0) = %v, want %v", err, raft.ErrLogNotFound)
	}
}

func TestSyncTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &Store{}
		want := func(when string, want time.Duration) {
			t.Helper()
			if got := s.SyncTime(); got != want {
				t.Errorf("SyncTime() %s = %s, want %s", when, got, want)
			}
		}
		commit := func(took time.Duration) {
			if err := s.syncs.measure(func() error { time.Sleep(took); return nil }); err != nil {
				t.Error(err)
			}
		}
		want("before the first commit", 0)
		for range 10 {
			commit(time.Millisecond)
		}
		commit(time.Second)
		commit(time.Second)
		want("after two slow commits", time.Millisecond)
		commit(time.Second)
		want("after three slow commits", time.Second)
		go commit(time.Minute)
		time.Sleep(time.Millisecond)
		want("at the beginning of a commit", time.Second)
		time.Sleep(20 * time.Second)
		want("during a commit that hangs", 20*time.Second+time.Millisecond)
		time.Sleep(time.Minute)
		for range 3 {
			commit(time.Millisecond)
		}
		want("once the disk is fast again", time.Millisecond)
	})
}
