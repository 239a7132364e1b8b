// Package raftlog stores Raft's log, term and vote on disk, in a Pebble database.
package raftlog

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/store"
	"github.com/hashicorp/raft"
)

// errLogClosed is returned after Close. Raft's own goroutines may outlive it for a moment, and
// Pebble panics if used then.
var errLogClosed = errors.New("the log is closed")

// The two kinds of keys: entries by index, and Raft's stable values (its term and its vote).
const (
	entryPrefix  = 'e'
	stablePrefix = 's'
	indexEnd     = entryPrefix + 1
)

// CurrentTermKey is the key under which Raft stores its term before it acts on it.
var CurrentTermKey = []byte("CurrentTerm")

// appliedKey is the key of the index that Store.Applied returns.
var appliedKey = []byte("Applied")

const (
	logCacheBytes    = 8 << 20
	logMemTableBytes = 16 << 20
)

// Store is Raft's log and stable store. What a call wrote is on disk when the call returns.
//
// It implements raft.LogStore, raft.MonotonicLogStore and raft.StableStore.
type Store struct {
	options   Options
	beforeAck func() error // see SetBeforeAck
	saved     uint64       // by SaveApplied

	recent recentEntries
	truncationGuard
	TermGuard

	phantomIndex atomic.Uint64 // see SetPhantomEntry

	commitMu sync.Mutex // lets one commit at a time wait for the disk: see checkWAL
	syncs    syncTimes

	// mu is held for reading while db is in use, and for writing to close it and to change first
	// and last.
	mu          sync.RWMutex
	db          *pebble.DB // nil once closed
	first, last uint64     // 0 if there are no entries
}

// Options configure a log.
type Options struct {
	FS        vfs.FS
	Dir       string
	Logger    pebble.Logger // receives Pebble's messages
	Retention Retention
	// Applied returns the index up to which the log is applied. nil is for a log that isn't.
	Applied func() uint64
	// OnDamage is called when an entry can't be read, and when Pebble fails in the background.
	OnDamage func(error)
}

// Open opens or creates a log.
func Open(o Options) (*Store, error) {
	dir, onDamage := o.Dir, o.OnDamage
	if err := checkWAL(o.FS, dir); err != nil {
		return nil, err
	}
	fs := &walKeepingFS{FS: o.FS, dir: dir}
	s := &Store{options: o}
	db, err := store.OpenDatabase(dir, &pebble.Options{
		FS: fs, Logger: o.Logger, CacheSize: logCacheBytes,
		// An entry is written, read once or never, and truncated: much of the log never has to
		// leave the memtable.
		MemTableSize: logMemTableBytes, FormatMajorVersion: pebble.FormatTableFormatV6,
		EventListener: &pebble.EventListener{
			BackgroundError: func(err error) {
				onDamage(fmt.Errorf("the log's database: %w", store.WithCorruptFile(err)))
			},
			// Without this listener, Pebble would call Fatalf for a damaged block. With it, the
			// read returns the error.
			DataCorruption: func(d pebble.DataCorruptionInfo) {
				onDamage(fmt.Errorf("%w: %s: %w", ErrDamaged, d.Path, d.Details))
			},
		},
	})
	if err != nil {
		return nil, fmt.Errorf("opening the log in %s: %w", dir, err)
	}
	s.db = db
	term, err := s.GetUint64(CurrentTermKey)
	if err != nil {
		err = fmt.Errorf("reading Raft's term: %w", err)
	}
	s.current.Store(term)
	if err := errors.Join(fs.removeKept(), err, s.loadBounds()); err != nil {
		return nil, errors.Join(err, db.Close())
	}
	return s, nil
}

// Size returns the log's size on disk in bytes, 0 once it is closed.
func (s *Store) Size() (bytes uint64) {
	_ = s.use(func() error { bytes = s.db.Metrics().DiskSpaceUsage(); return nil })
	return bytes
}

// use calls f while the database stays open, or returns errLogClosed.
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
	s.mu.RLock()
	defer s.mu.RUnlock()
	return s.first, s.last
}

// GetLog returns an entry, or raft.ErrLogNotFound. The newest on disk come from memory.
func (s *Store) GetLog(index uint64, l *raft.Log) error {
	if s.recent.get(index, l) {
		return nil
	}
	entry, err := s.get(entryKey(index))
	switch {
	case errors.Is(err, pebble.ErrNotFound) && index != 0 && index == s.phantomIndex.Load():
		*l = raft.Log{Index: index}
		return nil
	case errors.Is(err, pebble.ErrNotFound):
		return raft.ErrLogNotFound
	case errors.Is(err, errLogClosed):
		return err
	case err != nil:
		err = fmt.Errorf("entry %d can't be read: %w", index, store.WithCorruptFile(err))
	default:
		err = decodeEntry(index, entry, l)
	}
	if err != nil {
		s.options.OnDamage(err)
	}
	return err
}

// SetPhantomEntry makes GetLog return an entry of term 0 for a missing index, until
// SetPhantomEntry(0).
func (s *Store) SetPhantomEntry(index uint64) { s.phantomIndex.Store(index) }

// StoreLog writes an entry.
func (s *Store) StoreLog(l *raft.Log) error { return s.StoreLogs([]*raft.Log{l}) }

// StoreLogs writes all of the entries or none.
func (s *Store) StoreLogs(logs []*raft.Log) error {
	if len(logs) == 0 {
		return nil
	}
	if err := s.runBeforeAck(s.commit(func(b *pebble.Batch) error {
		var value []byte
		for _, l := range logs {
			value = appendEntry(value[:0], l)
			if err := b.Set(entryKey(l.Index), value, nil); err != nil {
				return err
			}
		}
		if s.options.Applied == nil {
			return nil
		}
		applied := binary.BigEndian.AppendUint64(value[:0], s.options.Applied())
		return b.Set(stableKey(appliedKey), applied, nil)
	})); err != nil {
		return fmt.Errorf("storing %d log entries from %d: %w", len(logs), logs[0].Index, err)
	}
	s.recent.add(logs)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.first == 0 {
		s.first = logs[0].Index
	}
	s.last = max(s.last, logs[len(logs)-1].Index)
	return nil
}

// SaveApplied stores the index up to which the log is applied, if that is all of it. Otherwise a
// crash would leave the last entry before a pause as one that a majority may not have. Only one
// goroutine may call it.
func (s *Store) SaveApplied() error {
	applied := s.options.Applied()
	if _, last := s.Bounds(); applied < last || applied == s.saved {
		return nil
	}
	if err := s.SetUint64(appliedKey, applied); err != nil {
		return err
	}
	s.saved = applied
	return nil
}

// Applied returns the index up to which the log was applied when it last stored entries, or at the
// last SaveApplied. A ledger that isn't synced may have lost a part of that in a power failure.
func (s *Store) Applied() (uint64, error) { return s.GetUint64(appliedKey) }

// DeleteRange removes the entries from lowest to highest. A truncation of the front spares the
// entries that are held or retained.
func (s *Store) DeleteRange(lowest, highest uint64) error {
	if first, last := s.Bounds(); lowest <= first && highest < last { // a snapshot covers them
		if highest = s.truncateAt(lowest, highest); highest < lowest {
			return nil
		}
	}
	return s.Discard(lowest, highest)
}

// Discard removes entries at either end of the log, whatever Retention would keep.
func (s *Store) Discard(lowest, highest uint64) error {
	s.recent.remove(lowest, highest)
	if err := s.commit(func(b *pebble.Batch) error {
		return b.DeleteRange(entryKey(lowest), append(entryKey(highest), 0), nil)
	}); err != nil {
		return fmt.Errorf("removing log entries %d to %d: %w", lowest, highest, err)
	}
	return s.loadBounds()
}

// Set writes a value of Raft's stable store.
func (s *Store) Set(key, value []byte) error {
	err := s.commit(func(b *pebble.Batch) error { return b.Set(stableKey(key), value, nil) })
	return s.runBeforeAck(err)
}

// Get returns a value of Raft's stable store, or nil if there is none.
func (s *Store) Get(key []byte) ([]byte, error) {
	value, err := s.get(stableKey(key))
	if errors.Is(err, pebble.ErrNotFound) {
		return nil, nil
	}
	return value, err
}

// SetUint64 writes a number of Raft's stable store. The term 0, which Raft writes at its first
// start, acknowledges nothing to other replicas. A term lower than the one before is an error, at
// which Raft ends the process.
func (s *Store) SetUint64(key []byte, value uint64) error {
	if bytes.Equal(key, CurrentTermKey) {
		switch known, err := s.Advance(value); {
		case err != nil:
			return err
		case known && value != 0:
			return s.runBeforeAck(nil)
		}
	}
	err := s.commit(func(b *pebble.Batch) error {
		return b.Set(stableKey(key), binary.BigEndian.AppendUint64(nil, value), nil)
	})
	if value == 0 {
		return err
	}
	return s.runBeforeAck(err)
}

// ResetTerm sets the term to 0, before this replica has acknowledged anything.
func (s *Store) ResetTerm() error {
	s.current.Store(0)
	return s.SetUint64(CurrentTermKey, 0)
}

// GetUint64 returns a number of Raft's stable store, or 0 if there is none.
func (s *Store) GetUint64(key []byte) (uint64, error) {
	value, err := s.Get(key)
	if err != nil || len(value) == 0 {
		return 0, err
	}
	if len(value) != 8 {
		return 0, fmt.Errorf("%s of Raft's stable store has %d bytes instead of 8: %w",
			key, len(value), ErrDamaged)
	}
	return binary.BigEndian.Uint64(value), nil
}

// Verify reads all entries from an index on, calls visit with each, and returns an error for the
// first one that is damaged or missing. Raft would panic. It stops at an error of visit.
func (s *Store) Verify(from uint64, visit func(*raft.Log) error) error {
	first, last := s.Bounds()
	for index := max(from, first); index != 0 && index <= last; index++ {
		var l raft.Log
		err := s.GetLog(index, &l)
		if errors.Is(err, raft.ErrLogNotFound) {
			err = fmt.Errorf("entry %d is missing between %d and %d: %w", index, first, last, ErrDamaged)
		} else if err == nil {
			err = visit(&l)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (s *Store) loadBounds() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.db == nil {
		return errLogClosed
	}
	it, err := s.db.NewIter(&pebble.IterOptions{
		LowerBound: []byte{entryPrefix}, UpperBound: []byte{indexEnd},
	})
	if err != nil {
		return err
	}
	s.first, s.last = 0, 0
	if it.First() {
		s.first = indexOf(it.Key())
	}
	if it.Last() {
		s.last = indexOf(it.Key())
	}
	if err := errors.Join(it.Error(), it.Close()); err != nil {
		return fmt.Errorf("looking for the ends of the log: %w", store.WithCorruptFile(err))
	}
	return nil
}

// commit writes a batch and waits until it is on disk.
func (s *Store) commit(fill func(*pebble.Batch) error) error {
	return s.use(func() error {
		b := s.db.NewBatch()
		if err := fill(b); err != nil {
			return errors.Join(err, b.Close())
		}
		s.commitMu.Lock()
		defer s.commitMu.Unlock()
		return errors.Join(s.syncs.measure(func() error { return b.Commit(pebble.Sync) }), b.Close())
	})
}

// SetBeforeAck sets a function that is called after each write that Raft may acknowledge to other
// replicas, and before Raft does. It has to be set before Raft runs.
func (s *Store) SetBeforeAck(f func() error) { s.beforeAck = f }

// runBeforeAck calls beforeAck after a successful write, and returns the error of either.
func (s *Store) runBeforeAck(err error) error {
	if err != nil || s.beforeAck == nil {
		return err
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

// Flush moves all entries from the memtable to the tables on disk, as Pebble does at times.
func (s *Store) Flush() error { return s.use(func() error { return s.db.Flush() }) }

// measuredCommits is how many commits count for SyncTime. With five, two slow ones in a row, as
// while the disk tidies up, change nothing.
const measuredCommits = 5

// syncTimes are the durations of the newest commits. One commit runs at a time.
type syncTimes struct {
	mu      sync.Mutex
	newest  []time.Duration // at most measuredCommits, the oldest first
	started time.Time       // start of the running commit; zero for none
}

// measure calls a function that commits, and records how long it takes.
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

// SyncTime returns how long the disk takes at present to store entries: the median of the newest
// commits, or the time that the running one has taken so far, if that is longer. It returns 0
// before the first commit.
func (s *Store) SyncTime() time.Duration {
	t := &s.syncs
	t.mu.Lock()
	defer t.mu.Unlock()
	var median time.Duration
	if n := len(t.newest); n > 0 {
		median = slices.Sorted(slices.Values(t.newest))[(n-1)/2]
	}
	if t.started.IsZero() {
		return median
	}
	return max(median, time.Since(t.started))
}
