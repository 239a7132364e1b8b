// Package raftlog stores Raft's log, term and vote on disk, in a Pebble database.
package raftlog

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/internal/store"
	"github.com/hashicorp/raft"
)

// errLogClosed is returned after Close. Raft's goroutines may briefly keep using the log, and
// Pebble would panic on a closed database.
var errLogClosed = errors.New("the log is closed")

// The two kinds of keys: entries by index, and Raft's stable values (its term and its vote).
const (
	entryPrefix  = 'e'
	stablePrefix = 's'
	indexEnd     = entryPrefix + 1
)

// CurrentTermKey is the key under which Raft stores its term before it acts on it.
var CurrentTermKey = []byte("CurrentTerm")

// appliedKey stores the applied index: see Store.Applied.
var appliedKey = []byte("Applied")

const (
	logMemTableBytes = 16 << 20
	// logCacheBytes includes two memtables, because Pebble reserves their size in the cache.
	// Without room for blocks, every freshness proof would read and decompress the term from a file.
	logCacheBytes = 2*logMemTableBytes + 4<<20
)

// Store is Raft's log and stable store. Writes are synced before they return.
//
// It implements raft.LogStore, raft.MonotonicLogStore and raft.StableStore.
//
// Reads never wait for a write's disk I/O. The freshness proof reads the term, the bounds and the
// last entry, so a read that waited for a slow sync would fail checks. The locks that writers hold
// during I/O are, in lock order: entriesMu, mu for reading, and commitMu. Readers take only mu.
type Store struct {
	options   Options
	beforeAck func() error // called after each write that Raft may acknowledge
	saved     uint64       // the index last saved by SaveApplied

	encoder entryEncoder
	recent  recentEntries
	truncationGuard
	TermGuard

	phantomIndex atomic.Uint64 // see SetPhantomEntry

	commitMu sync.Mutex // serializes commits, which checkWAL relies on
	syncs    syncTimes

	// entriesMu serializes StoreLogs and Discard, including their updates of recent and bounds.
	// Otherwise Discard could publish bounds that lack a new entry, or that include an unsynced
	// one: Pebble's iterators see a batch before its sync.
	entriesMu sync.Mutex
	bounds    atomic.Pointer[indexRange]

	// mu is held for reading while db is in use, even during a sync. Only Close may lock it for
	// writing, because a waiting writer blocks all new readers.
	mu sync.RWMutex
	db *pebble.DB // nil once closed
}

// indexRange has the indexes of the oldest and the newest entry, 0 if there are none.
type indexRange struct{ first, last uint64 }

// Options configure a log.
type Options struct {
	FS        vfs.FS
	Dir       string
	Logger    pebble.Logger // receives Pebble's messages
	Retention Retention
	// Applied returns the applied index. It is nil if the log has no state machine.
	Applied func() uint64
	// OnDamage is called when an entry can't be read, and when Pebble fails in the background.
	OnDamage func(error)
}

// Open opens or creates a log.
func Open(o Options) (*Store, error) {
	if err := checkWAL(o.FS, o.Dir); err != nil {
		return nil, err
	}
	fs := &walKeepingFS{FS: o.FS, dir: o.Dir}
	db, err := store.OpenDatabase(o.Dir, databaseOptions(fs, o.Logger, o.OnDamage))
	if err != nil {
		return nil, fmt.Errorf("opening the log in %s: %w", o.Dir, err)
	}

	s := &Store{options: o, db: db}
	term, termErr := s.GetUint64(CurrentTermKey)
	if termErr != nil {
		termErr = fmt.Errorf("reading Raft's term: %w", termErr)
	}
	s.current.Store(term)

	if err := errors.Join(fs.removeKept(), termErr, s.loadBounds()); err != nil {
		return nil, errors.Join(err, db.Close())
	}
	return s, nil
}

// databaseOptions returns Pebble's options for a log.
func databaseOptions(fs vfs.FS, logger pebble.Logger, onDamage func(error)) *pebble.Options {
	return &pebble.Options{
		FS:                 fs,
		Logger:             logger,
		CacheSize:          logCacheBytes,
		FormatMajorVersion: pebble.FormatTableFormatV6,

		// Entries are short-lived, so with a large memtable many are truncated before being
		// flushed.
		MemTableSize: logMemTableBytes,

		EventListener: &pebble.EventListener{
			BackgroundError: func(err error) {
				onDamage(fmt.Errorf("log database: %w", store.WithCorruptFile(err)))
			},
			// Without this listener, Pebble would call Fatalf for a damaged block. With it, the
			// read returns the error.
			DataCorruption: func(info pebble.DataCorruptionInfo) {
				onDamage(fmt.Errorf("%w: %s: %w", ErrDamaged, info.Path, info.Details))
			},
		},
	}
}

// Size returns the log's size on disk in bytes, 0 once it is closed.
func (s *Store) Size() (bytes uint64) {
	_ = s.use(func() error {
		bytes = s.db.Metrics().DiskSpaceUsage()
		return nil
	})
	return bytes
}

// use calls f while holding the database open. It returns errLogClosed after Close.
func (s *Store) use(f func() error) error {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if s.db == nil {
		return errLogClosed
	}
	return f()
}

// Close closes the log. Calls after it return an error.
func (s *Store) Close() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.db == nil {
		return nil
	}

	err := s.db.Close()
	s.db = nil
	return err
}

// IsMonotonic makes Raft remove all entries when it installs a snapshot, so that the log never has
// a gap.
func (s *Store) IsMonotonic() bool { return true }

// FirstIndex returns the index of the oldest entry, 0 if there is none.
func (s *Store) FirstIndex() (uint64, error) {
	first, _ := s.Bounds()
	return first, nil
}

// LastIndex returns the index of the newest entry, 0 if there is none.
func (s *Store) LastIndex() (uint64, error) {
	_, last := s.Bounds()
	return last, nil
}

// Bounds returns the indexes of the oldest and the newest entry, 0 if there are none.
func (s *Store) Bounds() (first, last uint64) {
	bounds := s.bounds.Load()
	return bounds.first, bounds.last
}

// GetLog returns an entry, or raft.ErrLogNotFound. The newest entries come from memory.
func (s *Store) GetLog(index uint64, entry *raft.Log) error {
	if s.recent.get(index, entry) {
		return nil
	}

	encoded, err := s.get(entryKey(index))
	switch {
	case errors.Is(err, pebble.ErrNotFound):
		if isPhantom := index != 0 && index == s.phantomIndex.Load(); isPhantom {
			*entry = raft.Log{Index: index}
			return nil
		}
		return raft.ErrLogNotFound
	case errors.Is(err, errLogClosed):
		return err
	case err != nil:
		err = fmt.Errorf("entry %d can't be read: %w", index, store.WithCorruptFile(err))
	default:
		err = decodeEntry(index, encoded, entry)
	}

	// The entry exists, so any error means that the log is damaged.
	if err != nil {
		s.options.OnDamage(err)
	}
	return err
}

// SetPhantomEntry makes GetLog return a fake entry with term 0 if the given index is missing, so
// that Raft sees a conflict there (see package raftfix). An index of 0 turns this off.
func (s *Store) SetPhantomEntry(index uint64) { s.phantomIndex.Store(index) }

// StoreLog writes an entry.
func (s *Store) StoreLog(entry *raft.Log) error { return s.StoreLogs([]*raft.Log{entry}) }

// StoreLogs writes the entries atomically.
func (s *Store) StoreLogs(entries []*raft.Log) error {
	if len(entries) == 0 {
		return nil
	}

	s.entriesMu.Lock()
	defer s.entriesMu.Unlock()

	err := s.commitForAck(func(batch *pebble.Batch) error { return s.addEntries(batch, entries) })
	if err != nil {
		return fmt.Errorf("storing %d log entries from %d: %w", len(entries), entries[0].Index, err)
	}
	s.recent.add(entries)

	first, last := s.Bounds()
	s.bounds.Store(&indexRange{
		first: cmp.Or(first, entries[0].Index),
		last:  max(last, entries[len(entries)-1].Index),
	})
	return nil
}

// addEntries adds log entries to a batch. It also adds the applied index (see Applied), so that
// persisting it needs no extra sync.
func (s *Store) addEntries(batch *pebble.Batch, entries []*raft.Log) error {
	var value []byte
	for _, entry := range entries {
		var err error
		if value, err = s.encoder.append(value[:0], entry); err != nil {
			return err
		}
		if err := batch.Set(entryKey(entry.Index), value, nil); err != nil {
			return err
		}
	}

	if s.options.Applied == nil {
		return nil
	}
	applied := binary.BigEndian.AppendUint64(value[:0], s.options.Applied())
	return batch.Set(stableKey(appliedKey), applied, nil)
}

// SaveApplied persists the applied index once the whole log is applied. StoreLogs also persists it,
// but before its new entries are applied, so an idle log's last entry would otherwise look
// uncommitted after a crash. Only one goroutine may call SaveApplied.
func (s *Store) SaveApplied() error {
	applied := s.options.Applied()

	// Skip the extra sync while the log is busy. StoreLogs or a later call will save the index.
	if _, last := s.Bounds(); applied < last || applied == s.saved {
		return nil
	}

	if err := s.SetUint64(appliedKey, applied); err != nil {
		return err
	}
	s.saved = applied
	return nil
}

// Applied returns the applied index last saved by StoreLogs or SaveApplied. After a power failure,
// it may be ahead of the ledger, whose writes aren't synced.
func (s *Store) Applied() (uint64, error) { return s.GetUint64(appliedKey) }

// DeleteRange removes the entries in [lowest, highest]. When truncating the start of the log, it
// keeps the entries that followers need or that Retention covers.
func (s *Store) DeleteRange(lowest, highest uint64) error {
	// Retention applies only to truncation after a local snapshot. Deleting a conflicting suffix,
	// or the whole log after installing a snapshot, is required for correctness.
	first, last := s.Bounds()
	if truncatesFront := lowest <= first && highest < last; truncatesFront {
		highest = s.truncateAt(lowest, highest)
		if highest < lowest {
			return nil
		}
	}
	return s.Discard(lowest, highest)
}

// Discard removes entries at either end of the log, ignoring Retention.
func (s *Store) Discard(lowest, highest uint64) error {
	s.entriesMu.Lock()
	defer s.entriesMu.Unlock()
	s.recent.remove(lowest, highest)

	err := s.commit(func(batch *pebble.Batch) error {
		// The end key is exclusive, so append a zero byte to include highest.
		return batch.DeleteRange(entryKey(lowest), append(entryKey(highest), 0), nil)
	})
	if err != nil {
		return fmt.Errorf("removing log entries %d to %d: %w", lowest, highest, err)
	}
	return s.loadBounds()
}

// Reclaim deletes the entries before the given index, ignoring Retention. Pebble frees their space
// in the background. The entries must be covered by a snapshot. The newest entry is always kept.
func (s *Store) Reclaim(before uint64) error {
	first, last := s.Bounds()
	before = min(before, last)
	if before <= first {
		return nil
	}
	if err := s.Discard(first, before-1); err != nil {
		return err
	}

	// Flush to free the space: Pebble deletes tables only after the tombstone leaves the memtable.
	return s.use(func() error {
		_, err := s.db.AsyncFlush()
		return err
	})
}

// Set writes a value to Raft's stable store.
func (s *Store) Set(key, value []byte) error {
	return s.commitForAck(func(batch *pebble.Batch) error {
		return batch.Set(stableKey(key), value, nil)
	})
}

// Get returns the value for key from Raft's stable store, or nil if there is none.
func (s *Store) Get(key []byte) ([]byte, error) {
	value, err := s.get(stableKey(key))
	if errors.Is(err, pebble.ErrNotFound) {
		return nil, nil
	}
	return value, err
}

// SetUint64 writes a number to Raft's stable store. It rejects a decreasing term, which makes Raft
// panic.
func (s *Store) SetUint64(key []byte, value uint64) error {
	if bytes.Equal(key, CurrentTermKey) {
		onDisk, err := s.Advance(value)
		if err != nil {
			return err
		}
		// Skip the write if the term is unchanged, except for term 0, which a new log hasn't stored
		// yet.
		if onDisk && value != 0 {
			return s.runBeforeAck()
		}
	}

	set := func(batch *pebble.Batch) error {
		return batch.Set(stableKey(key), binary.BigEndian.AppendUint64(nil, value), nil)
	}
	// Raft writes term 0 at its first start. That isn't acknowledged to peers, so skip beforeAck.
	if value == 0 {
		return s.commit(set)
	}
	return s.commitForAck(set)
}

// ResetTerm sets the term to 0. It is only safe before this replica has voted or acknowledged
// entries.
func (s *Store) ResetTerm() error {
	s.current.Store(0)
	return s.SetUint64(CurrentTermKey, 0)
}

// GetUint64 returns the integer for key from Raft's stable store, or 0 if there is none.
func (s *Store) GetUint64(key []byte) (uint64, error) {
	value, err := s.Get(key)
	if err != nil || len(value) == 0 {
		return 0, err
	}
	if len(value) != 8 {
		return 0, fmt.Errorf("invalid %s in Raft's stable store: got %d bytes, expected 8: %w",
			key, len(value), ErrDamaged)
	}
	return binary.BigEndian.Uint64(value), nil
}

// Verify calls visit for each entry starting at from, and stops at the first error. It returns an
// error for a corrupt or missing entry, which would make Raft panic.
func (s *Store) Verify(from uint64, visit func(*raft.Log) error) error {
	first, last := s.Bounds()
	for index := max(from, first); index != 0 && index <= last; index++ {
		var entry raft.Log
		err := s.GetLog(index, &entry)
		if errors.Is(err, raft.ErrLogNotFound) {
			return fmt.Errorf("entry %d is missing between %d and %d: %w",
				index, first, last, ErrDamaged)
		}
		if err != nil {
			return err
		}

		if err := visit(&entry); err != nil {
			return err
		}
	}
	return nil
}

// loadBounds reads the indexes of the oldest and the newest entry from the database. The caller
// holds s.entriesMu, unless it is Open.
func (s *Store) loadBounds() error {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if s.db == nil {
		return errLogClosed
	}

	it, err := s.db.NewIter(&pebble.IterOptions{
		LowerBound: []byte{entryPrefix},
		UpperBound: []byte{indexEnd},
	})
	if err != nil {
		return err
	}

	var bounds indexRange
	if it.First() {
		bounds.first = indexOf(it.Key())
	}
	if it.Last() {
		bounds.last = indexOf(it.Key())
	}
	if err := errors.Join(it.Error(), it.Close()); err != nil {
		return fmt.Errorf("reading the log's first and last index: %w", store.WithCorruptFile(err))
	}

	s.bounds.Store(&bounds)
	return nil
}

// commit fills a batch, writes it, and waits until it is on disk.
func (s *Store) commit(fill func(*pebble.Batch) error) error {
	return s.use(func() error {
		batch := s.db.NewBatch()
		if err := fill(batch); err != nil {
			return errors.Join(err, batch.Close())
		}

		s.commitMu.Lock()
		defer s.commitMu.Unlock()
		err := s.syncs.measure(func() error { return commitSynced(batch) })
		return errors.Join(err, batch.Close())
	})
}

// commitSynced writes a batch and syncs it. Without the sync, a power failure could lose entries
// and votes that this replica has acknowledged.
func commitSynced(batch *pebble.Batch) error { return batch.Commit(pebble.Sync) }

// commitForAck is like commit, but also runs the beforeAck hook. It is used for writes that Raft
// may acknowledge to other replicas.
func (s *Store) commitForAck(fill func(*pebble.Batch) error) error {
	if err := s.commit(fill); err != nil {
		return err
	}
	return s.runBeforeAck()
}

// SetBeforeAck sets a hook that runs after a write is stored and before Raft can acknowledge it to
// other replicas. It must be called before Raft starts. The hook must not write entries.
func (s *Store) SetBeforeAck(f func() error) { s.beforeAck = f }

// runBeforeAck runs the beforeAck hook, if set.
func (s *Store) runBeforeAck() error {
	if s.beforeAck == nil {
		return nil
	}
	return s.beforeAck()
}

// get returns a copy of the value of a key.
func (s *Store) get(key []byte) ([]byte, error) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	if s.db == nil {
		return nil, errLogClosed
	}

	value, closer, err := s.db.Get(key)
	if err != nil {
		return nil, err
	}
	return slices.Clone(value), closer.Close()
}

func entryKey(index uint64) []byte {
	return binary.BigEndian.AppendUint64([]byte{entryPrefix}, index)
}

func indexOf(key []byte) uint64 { return binary.BigEndian.Uint64(key[1:]) }

func stableKey(key []byte) []byte { return append([]byte{stablePrefix}, key...) }

// Flush flushes the memtable to disk.
func (s *Store) Flush() error { return s.use(func() error { return s.db.Flush() }) }

// measuredCommits is the number of recent commits whose median duration SyncTime reports. With
// five, up to two outliers are ignored.
const measuredCommits = 5

// syncTimes tracks the latency of recent commits. Commits are serialized.
type syncTimes struct {
	mu      sync.Mutex
	newest  []time.Duration // at most measuredCommits, the oldest first
	started time.Time       // when the current commit began; zero if idle
}

// measure calls commit and records its duration.
func (s *syncTimes) measure(commit func() error) error {
	s.mu.Lock()
	s.started = time.Now()
	s.mu.Unlock()

	err := commit()

	s.mu.Lock()
	defer s.mu.Unlock()
	s.newest = append(s.newest, time.Since(s.started))
	s.newest = s.newest[max(0, len(s.newest)-measuredCommits):]
	s.started = time.Time{}
	return err
}

// SyncTime returns the current sync latency: the median of recent commits, or the elapsed time of
// the commit in progress if that is longer. It returns 0 before the first commit.
func (s *Store) SyncTime() time.Duration {
	syncs := &s.syncs
	syncs.mu.Lock()
	defer syncs.mu.Unlock()

	var median time.Duration
	if n := len(syncs.newest); n > 0 {
		median = slices.Sorted(slices.Values(syncs.newest))[(n-1)/2]
	}
	if syncs.started.IsZero() {
		return median
	}
	return max(median, time.Since(syncs.started))
}
