package store

import (
	"encoding/binary"
	"errors"
	"io"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/rules/version"
	"github.com/consentd/consentd/internal/test/testcrash"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testwait"
	"github.com/google/go-cmp/cmp"
)

// TestPowerLoss simulates power loss at random points while entries are applied. The store must
// recover a consistent state at or after the last synced index.
func TestPowerLoss(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	const losses = 12
	random := rand.New(rand.NewPCG(1, 2))
	fs := testcrash.NewDisk()
	f := newFeeder(t, openStore(t, Options{FS: fs, Dir: "dir"}))
	type loss struct {
		fs     *testcrash.Disk
		synced uint64
	}
	var all []loss
	synced := uint64(0)
	for range losses {
		feedMixed(f, random.IntN(30))
		switch random.IntN(4) {
		case 0:
			synced = syncStore(t, f.store)
		case 1:
			if err := f.store.state.Load().ledger.db.Flush(); err != nil {
				t.Fatal(err)
			}
		}
		all = append(all,
			loss{
				fs.CrashClone(vfs.CrashCloneCfg{
					UnsyncedDataPercent: random.IntN(101), RNG: random,
				}), synced,
			})
	}
	hashes := f.stateHashes()
	for i, l := range all {
		s := openStore(t, Options{FS: l.fs, Dir: "dir"})
		if applied := s.Applied(); applied < l.synced || applied > f.index() {
			t.Fatalf("crash %d: Applied() = %d, want between %d and %d",
				i, applied, l.synced, f.index())
		}
		if stateHash(t, s) != hashes[s.Applied()] {
			t.Fatalf("crash %d: recovered state differs from the expected state at index %d",
				i, s.Applied())
		}
		f.applyLog(s, f.index())
		if stateHash(t, s) != hashes[f.index()] {
			t.Fatalf("crash %d: state diverged after replaying the log to index %d", i, s.Applied())
		}
	}
}

func syncStore(tb testing.TB, s *Store) uint64 {
	tb.Helper()
	applied, err := s.Sync()
	if err != nil {
		tb.Fatal(err)
	}
	return applied
}

// TestDamageIsDetected flips bits in the ledger's files. Opening and reading the store must either
// fail or yield the correct state for some log index.
func TestDamageIsDetected(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	fs := vfs.NewMem()
	o := Options{FS: fs, Dir: "dir"}
	s := openStore(t, o)
	f := newFeeder(t, s)
	feedMixed(f, 60)
	if err := s.state.Load().ledger.db.Flush(); err != nil {
		t.Fatal(err)
	}
	feedMixed(f, 20)
	dir := s.dir.currentLedger()
	closeStore(t, s)
	hashes := f.stateHashes()
	names, err := fs.List(dir)
	if err != nil {
		t.Fatal(err)
	}
	random := rand.New(rand.NewPCG(5, 6))
	flips, noticed := 0, 0
	for _, name := range names {
		if !strings.HasSuffix(name, ".sst") && !strings.HasSuffix(name, ".log") {
			continue
		}
		for range 15 {
			flips++
			damaged := vfs.NewMem()
			if _, err := vfs.Clone(fs, damaged, o.Dir, o.Dir); err != nil {
				t.Fatal(err)
			}
			flipBit(t, damaged, damaged.PathJoin(dir, name), random)
			if damageShows(t, damaged, hashes) {
				noticed++
			}
		}
	}
	if flips == 0 || noticed == 0 {
		t.Errorf("detected %d of %d bit flips, want at least 1", noticed, flips)
	}
}

// damageShows reports whether opening or reading a store fails. If neither does, its state must be
// among states.
func damageShows(t *testing.T, fs vfs.FS, states [][32]byte) bool {
	t.Helper()
	s, err := Open(Options{FS: fs, Dir: "dir", Logger: discardLogger})
	if err != nil {
		return true
	}
	defer func() { _ = s.Close() }()
	got, err := s.StateHash()
	if err != nil {
		return true
	}
	if !slices.Contains(states, got) {
		t.Error("undetected corruption: the state after a bit flip matches no log index")
	}
	return false
}

func flipBit(t *testing.T, fs vfs.FS, name string, random *rand.Rand) {
	t.Helper()
	file, err := fs.OpenReadWrite(name, vfs.WriteCategoryUnspecified)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = file.Close() }()
	info, err := file.Stat()
	if err != nil {
		t.Fatal(err)
	}
	if info.Size() == 0 {
		return
	}
	var b [1]byte
	at := random.Int64N(info.Size())
	if _, err := file.ReadAt(b[:], at); err != nil {
		t.Fatal(err)
	}
	b[0] ^= 1 << random.IntN(8)
	if _, err := file.WriteAt(b[:], at); err != nil {
		t.Fatal(err)
	}
}

// TestDamagedRecordsAreRefused writes invalid records directly to the ledger.
func TestDamagedRecordsAreRefused(t *testing.T) {
	t.Parallel()
	tests := []struct {
		name   string
		damage func(value []byte) []byte
	}{
		{"another checksum", func(v []byte) []byte { v[0] ^= 1; return v }},
		{"another word", func(v []byte) []byte { v[len(v)-1] ^= 1; return v }},
		{"half a word", func(v []byte) []byte { return v[:len(v)-4] }},
		{"half a word with its checksum", func(v []byte) []byte {
			v = v[:len(v)-4]
			sum := recordChecksum(recordKey(nil, nthKey(1)), v[recordChecksumBytes:])
			binary.LittleEndian.PutUint32(v, sum)
			return v
		}},
		{"no words", func([]byte) []byte {
			return appendRecordValue(nil, recordKey(nil, nthKey(1)), nil)
		}},
		{"nothing", func([]byte) []byte { return nil }},
		{"another's", func([]byte) []byte {
			return appendRecordValue(nil, recordKey(nil, nthKey(2)), []uint64{1, 2})
		}},
		{"invalid record", func([]byte) []byte {
			return appendRecordValue(nil, recordKey(nil, nthKey(1)), []uint64{
				1<<64 - 1, 1<<64 - 1, 1<<64 - 1,
			})
		}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			o := Options{FS: vfs.NewMem(), Dir: "dir"}
			s := openStore(t, o)
			newFeeder(t, s).write(nthKey(1), granted(0, "newsletter/email"))
			db, key := s.state.Load().ledger.db, recordKey(nil, nthKey(1))
			value, err := get(db, key)
			if err != nil {
				t.Fatal(err)
			}
			if err := db.Set(key, tt.damage(value), nil); err != nil {
				t.Fatal(err)
			}
			if _, err := s.StateHash(); !errors.Is(err, errLedger) {
				t.Errorf("StateHash = %v, want errLedger", err)
			}
			closeStore(t, s)
			if _, err := Open(
				Options{FS: o.FS, Dir: o.Dir, Logger: discardLogger},
			); !errors.Is(err, errLedger) {
				t.Errorf("Open = %v, want errLedger", err)
			}
		})
	}
}

// TestNewerValuesReturnErrFormat writes values in a newer format to the ledger. The error must
// match ErrFormat as well as errLedger, because an operator who suspects corruption would delete
// the data.
func TestNewerValuesReturnErrFormat(t *testing.T) {
	t.Parallel()
	record := recordKey(nil, nthKey(1))
	tests := []struct {
		name  string
		key   []byte
		raise func(value []byte) []byte
	}{
		{"record", record, func(value []byte) []byte {
			// The low bits of the first word hold the record format. Raise it beyond the newest
			// known format.
			words := []uint64{binary.LittleEndian.Uint64(value[recordChecksumBytes:]) +
				uint64(version.NewestFold) + 1}
			for rest := value[recordChecksumBytes+8:]; len(rest) > 0; rest = rest[8:] {
				words = append(words, binary.LittleEndian.Uint64(rest))
			}
			return appendRecordValue(nil, record, words)
		}},
		{"applied index", []byte{prefixMeta}, func(value []byte) []byte {
			value[0] = loweredFormat + 1
			return value
		}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			o := Options{FS: vfs.NewMem(), Dir: "dir", Logger: discardLogger}
			s := openStore(t, o)
			newFeeder(t, s).write(nthKey(1), granted(0, "newsletter/email"))
			if _, err := s.Sync(); err != nil {
				t.Fatal(err)
			}
			db := s.state.Load().ledger.db
			value, err := get(db, tt.key)
			if err != nil {
				t.Fatal(err)
			}
			closeStore(t, s)
			l, err := openLedger(o.FS, s.dir.currentLedger(), discardLogger, nil, func(err error) {
				t.Error(err)
			})
			if err != nil {
				t.Fatal(err)
			}
			if err := l.db.Set(tt.key, tt.raise(value), nil); err != nil {
				t.Fatal(err)
			}
			l.release()
			if _, err := Open(o); !errors.Is(err, ErrFormat) || !errors.Is(err, errLedger) {
				t.Errorf("Open = %v, want errLedger and ErrFormat", err)
			}
		})
	}
}

// TestNewerEventReturnsErrFormat decodes an event in a newer format. It calls the decoder directly,
// because events are read by history requests and not at startup.
func TestNewerEventReturnsErrFormat(t *testing.T) {
	t.Parallel()
	value := appendEventValue(nil, &storedEvent{event: &event.Event{Kind: event.Withdrawn}})
	ev := event.AppendEvent(nil, event.Event{Kind: event.Withdrawn})
	value[len(value)-len(ev)] = byte(version.NewestRules) + 2
	_, err := decodeEventValue(eventKey(nil, nthKey(1), eventPosition{}), value)
	if !errors.Is(err, ErrFormat) || !errors.Is(err, errLedger) {
		t.Errorf("decodeEventValue(newer format) = %v, want errLedger and ErrFormat", err)
	}
}

// TestLedgerOfAnotherFormatIsRefused checks that the error advises which version to run.
func TestLedgerOfAnotherFormatIsRefused(t *testing.T) {
	t.Parallel()
	o := Options{FS: vfs.NewMem(), Dir: "dir"}
	s := openStore(t, o)
	newFeeder(t, s).write(nthKey(1), granted(0, "newsletter/email"))
	value := s.state.Load().meta.encode()
	value[0]--
	if err := s.state.Load().ledger.db.Set([]byte{prefixMeta}, value, nil); err != nil {
		t.Fatal(err)
	}
	closeStore(t, s)
	_, err := Open(Options{FS: o.FS, Dir: o.Dir, Logger: discardLogger})
	if !errors.Is(err, ErrFormat) || !strings.Contains(err.Error(), "run that version") {
		t.Errorf("Open = %v, want ErrFormat", err)
	}
}

// TestCacheHoldsBlocks fills two memtables, whose memory Pebble reserves from the block cache. The
// cache must still have room for blocks, or the bloom filters cost more than they save.
func TestCacheHoldsBlocks(t *testing.T) {
	t.Parallel()
	db := openStore(t, Options{}).state.Load().ledger.db
	const values = 2_000
	value := make([]byte, 3*memTableBytes/values)
	for i := range uint64(values) {
		if err := db.Set(recordKey(nil, nthKey(i)), value, pebble.NoSync); err != nil {
			t.Fatal(err)
		}
	}
	if err := db.Flush(); err != nil {
		t.Fatal(err)
	}
	testwait.For(t, "a block cache hit", func() bool { // may race a compaction
		if _, err := get(db, recordKey(nil, nthKey(7))); err != nil {
			t.Fatal(err)
		}
		held := db.Metrics().BlockCache
		return held.Hits > 0 && held.Size > 0
	})
}

func TestPrefixEnd(t *testing.T) {
	t.Parallel()
	tests := []struct{ prefix, want []byte }{
		{[]byte{1}, []byte{2}}, {[]byte{1, 0xff}, []byte{2}},
		{[]byte{1, 0xff, 7}, []byte{1, 0xff, 8}}, {[]byte{0xff, 0xff}, nil},
	}
	for _, tt := range tests {
		if diff := cmp.Diff(tt.want, prefixEnd(tt.prefix)); diff != "" {
			t.Errorf("prefixEnd(%x) mismatch (-want +got):\n%s", tt.prefix, diff)
		}
	}
}

// brokenReader is a ledger that can't be read.
type brokenReader struct{ pebble.Reader }

func (brokenReader) Get([]byte) ([]byte, io.Closer, error) { return nil, nil, errBroken }

func (brokenReader) NewIter(*pebble.IterOptions) (*pebble.Iterator, error) { return nil, errBroken }

// TestReadErrorsAreReported checks that read errors are returned and not treated as missing data.
func TestReadErrorsAreReported(t *testing.T) {
	t.Parallel()
	var ledger brokenReader
	known := rules.KnownRules()
	for name, read := range map[string]func() error{
		"a policy": func() error { _, err := readPolicy(ledger, policyRef{1, 1}, 0); return err },
		"policies": func() error { _, err := policyVersions(ledger, 1, 0, 1, 0); return err },
		"the newest policy": func() error {
			_, err := readNewestPolicy(ledger, new(policy.Tenant), known)
			return err
		},
		"tenants":      func() error { _, err := readTenants(ledger, 0, known); return err },
		"learners":     func() error { _, err := readLearners(ledger); return err },
		"due evidence": func() error { _, err := readNextDue(ledger); return err },
		"requests":     func() error { _, err := readRequests(ledger, 0); return err },
		"records":      func() error { _, err := scanRecords(ledger, nil, nil); return err },
		"events": func() error {
			return scanEvents(ledger, subjectPrefix(nil, nthKey(1)), nil)
		},
	} {
		if err := read(); !errors.Is(err, errLedger) || !errors.Is(err, errBroken) {
			t.Errorf("reading %s: got %v, want errLedger and %v", name, err, errBroken)
		}
	}
}
