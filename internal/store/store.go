package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"

	"github.com/cockroachdb/pebble/v2"
	"github.com/cockroachdb/pebble/v2/vfs"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/lib/pacer"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/rules/retention"
	"github.com/consentd/consentd/internal/store/internal/recordmem"
)

// Options configure a store. The zero value opens an in-memory store, for tests.
type Options struct {
	Dir    string       // the store's own directory, created if missing
	FS     vfs.FS       // defaults to the OS file system, or an in-memory one if Dir is empty
	Logger *slog.Logger // slog.Default by default
	// Changes is the change log's capacity, in record changes of 16 bytes. It defaults to 262,144.
	Changes int
	// Rules is the set of supported rules versions, by default rules.KnownRules.
	Rules rules.RuleSet
	// Pseudonyms holds the cluster's secret key, which must be the same on all replicas.
	Pseudonyms Pseudonymizer
	// Pacer gives bulk work lower priority than checks. By default, nothing is paced. Apply is
	// paced only for throttled imports, whose entries are small: see Pacer.ImportLoop.
	Pacer *pacer.Pacer

	// The fields below let tests exercise the code for long histories with few events.

	// minSummarized overrides the history length from which the store uses summaries instead of
	// reading every event. The value unlimited disables summaries.
	minSummarized int
	// erasedAtOnce is the history length at which erasure becomes incremental.
	erasedAtOnce int
	// migrationBatch overrides the constant of the same name.
	migrationBatch int
}

// WithSummariesFrom returns options that summarize histories with at least the given number of
// events. It lets tests exercise the code for long histories with few events.
func (o Options) WithSummariesFrom(events int) Options {
	o.minSummarized = events
	return o
}

// withDefaults returns the options with a default for each field that isn't set.
func (o Options) withDefaults() Options {
	// Use an in-memory file system only if neither FS nor Dir is set.
	if o.FS == nil && o.Dir == "" {
		o.FS = vfs.NewMem()
	}
	o.FS = cmp.Or(o.FS, vfs.Default)
	o.Dir = cmp.Or(o.Dir, "store")

	o.Logger = cmp.Or(o.Logger, slog.Default())

	// Test ParsePolicy to detect unset Rules, because 0 is a valid rules version.
	if o.Rules.ParsePolicy == nil {
		o.Rules = rules.KnownRules()
	}

	o.Changes = cmp.Or(o.Changes, defaultChanges)
	o.minSummarized = cmp.Or(o.minSummarized, minSummarized)
	o.erasedAtOnce = cmp.Or(o.erasedAtOnce, MaxUntestedEvents)
	o.migrationBatch = cmp.Or(o.migrationBatch, migrationBatch)
	return o
}

// Store is the replicated state of one replica. All its methods are safe for concurrent use. Apply,
// Advance, the end of Restore and the start of Preview are mutually exclusive.
type Store struct {
	options Options
	dir     *storeDir
	fatal   fatalError
	closed  atomic.Bool
	applied appliedIndex

	// applying is held while the state is changed. Checks never take it.
	applying sync.Mutex

	// The installing mutex is held during Restore and Close. Lock it before the applying mutex.
	// Calling interrupt cancels installCtx, which aborts a running Restore.
	installing sync.Mutex
	installCtx context.Context
	interrupt  context.CancelFunc

	// lastHistoryRead is the result of LastHistoryRead.
	lastHistoryRead atomic.Pointer[Key]

	// state is the current state. A restore replaces it.
	state atomic.Pointer[state]

	// frozen is the ledger checkpoint that a restart would open while a backup is being restored
	// through the Raft log. It is nil at other times, and guarded by the applying mutex.
	frozen *frozenLedger

	// restoring publishes the pending restore, so that RestoreProgress needs no lock.
	restoring atomic.Pointer[pendingRestore]
}

// fatalError is the first error after which the store can't continue.
type fatalError struct {
	once     sync.Once
	ch       chan error    // receives the error, for the caller of Failed
	occurred chan struct{} // closed when err is set
	err      error         // valid after occurred is closed
}

// state holds everything that a restore replaces atomically.
type state struct {
	memory  *recordmem.Memory
	ledger  *ledger
	changes *changeLog
	head    atomic.Pointer[backend.Head]

	settings   atomic.Pointer[settings]
	retention  atomic.Pointer[retention.State]
	deletions  deletionCounter
	recordSum  atomic.Uint64
	checksums  atomic.Pointer[[]Checksum]
	recount    checksumRecount
	pseudonyms Pseudonymizer
	histories  historyCache

	// The fields below are guarded by Store.applying.
	meta      meta
	agreement Agreement
	requests  *requestSet
	nextDue   consent.Time // when the next retained evidence is due for removal
	// recordsRestores is set if the ledger tracks the time range whose events each restore removed:
	// see past_gaps.go.
	recordsRestores bool

	pendingRestore *pendingRestore // nil unless a backup is being restored through the Raft log
}

// publishInitial makes a new state's first Head visible to readers, and starts the change log at
// its revision.
func (st *state) publishInitial(head *backend.Head) {
	st.changes.reset(head)
	st.head.Store(head)
}

// tenants returns the published tenants by name. The map must not be changed.
func (st *state) tenants() map[string]*policy.Tenant { return st.head.Load().Tenants }

// Open opens the ledger, or creates a new one, and loads the records into memory. It returns
// errLedger if the ledger is damaged.
func Open(options Options) (*Store, error) { return OpenContext(context.Background(), options) }

// OpenContext is like Open, but ctx can cancel the loading. It has no effect on the open store.
func OpenContext(ctx context.Context, options Options) (*Store, error) {
	s := &Store{options: options.withDefaults()}
	s.options.FS = stepwiseRemoval{s.options.FS}
	s.installCtx, s.interrupt = context.WithCancel(context.Background())
	s.fatal.ch = make(chan error, 1)
	s.fatal.occurred = make(chan struct{})

	dir, err := openStoreDir(s.options.FS, s.options.Dir)
	if err != nil {
		return nil, err
	}
	s.dir = dir

	st, err := s.openState(ctx, dir.currentLedger())
	if err != nil {
		dir.close()
		return nil, err
	}
	s.install(st)
	return s, nil
}

// install makes a state the current state, and releases the state that it replaces.
func (s *Store) install(st *state) {
	replaced := s.state.Swap(st)
	s.applied.set(st.meta.applied)

	// replaced is nil when install is called from Open.
	if replaced != nil {
		replaced.ledger.discard()
	}
}

// fail reports the first fatal error. Later errors aren't logged, because Pebble retries forever.
func (s *Store) fail(err error) {
	s.fatal.once.Do(func() {
		s.fatal.err = err
		close(s.fatal.occurred)
		s.fatal.ch <- err
		s.options.Logger.Error("store failed", "error", err)
	})
}

// Failed returns a channel that receives the first fatal background error from the ledger, such as
// a failed flush or a corrupt block. The process must then exit, because the in-memory state may
// never become durable.
func (s *Store) Failed() <-chan error { return s.fatal.ch }

// Head returns the newest published head. Records read after it are at least as new.
func (s *Store) Head() *backend.Head { return s.state.Load().head.Load() }

// Applied returns the index up to which the log is applied and visible.
func (s *Store) Applied() uint64 { return s.applied.get() }

// LastHistoryRead returns the subject whose history was read last while applying the latest log
// entry, or nil. It takes no lock, so it can be used to diagnose a slow entry while that entry is
// being applied.
func (s *Store) LastHistoryRead() *Key { return s.lastHistoryRead.Load() }

// WaitApplied blocks until the log is applied and visible up to index. If the wait is interrupted,
// it returns the context's error or ErrClosed.
func (s *Store) WaitApplied(ctx context.Context, index uint64) error {
	return s.applied.wait(ctx, index)
}

// Record returns a copy of a subject's record, or nil if there is none. The copy is in buf if it
// fits. Record takes no lock, and reads the disk only while Restore loads a snapshot. If that read
// fails, Record fails closed by returning a record that opts out of everything.
func (s *Store) Record(key Key, buf *Buffer) rules.Record {
	for {
		st := s.state.Load()
		record := st.memory.Get(key, buf)
		if record != nil {
			return record
		}

		err := st.memory.Err()
		if err == nil {
			return nil
		}
		if !s.shouldReread(st, err) {
			return unreadableRecord()
		}
	}
}

// RecordOf is like Record, for a caller that interprets the record with a tenant from an earlier
// Head. It returns errRestored if a restore has replaced that tenant's state since. Epoch and
// record are read from the same state, so a concurrent restore is harmless. It returns
// consent.ErrNotReady if the record can't be read from disk.
func (s *Store) RecordOf(tenant *policy.Tenant, key Key, buf *Buffer) (rules.Record, error) {
	for {
		st := s.state.Load()
		if st.head.Load().Revision.Epoch != tenant.Epoch {
			return nil, errRestored
		}

		if record := st.memory.Get(key, buf); record != nil {
			// Reject the record if the tenant was purged and recreated. The pseudonyms are the
			// same, but the caller's name table no longer matches.
			isOfOtherTenant := rules.Record(record).Tenant() != tenant.Number
			if isOfOtherTenant && st.checkNotPurged(tenant) != nil {
				return nil, consent.ErrUnknownTenant
			}
			return record, nil
		}
		if err := st.memory.Err(); !s.shouldReread(st, err) {
			return nil, cmp.Or(err, st.checkNotPurged(tenant))
		}
	}
}

// RecordsOf is RecordOf for up to rules.BlockSize subjects, and faster than one call for each.
// Each record was current at some moment during the call.
func (s *Store) RecordsOf(tenant *policy.Tenant, keys []Key, into *rules.Block) error {
	for {
		st := s.state.Load()
		if st.head.Load().Revision.Epoch != tenant.Epoch {
			return errRestored
		}

		st.memory.GetBatch(keys, into)
		if err := st.memory.Err(); !s.shouldReread(st, err) {
			return cmp.Or(err, st.checkNotPurged(tenant))
		}
	}
}

// EachRecord calls f for every record of a tenant until f returns an error, and returns that error.
// It returns errRestored if a restore has replaced the tenant's state, and consent.ErrNotReady if a
// snapshot replaces it during the call. The record is valid only during the call. A concurrently
// changed record is passed in either version, and a new subject may be missed.
func (s *Store) EachRecord(tenant *policy.Tenant, f func(rules.Record) error) (err error) {
	st := s.state.Load()
	if st.head.Load().Revision.Epoch != tenant.Epoch {
		return errRestored
	}

	loop := s.options.Pacer.Loop()
	st.memory.Each(func(_ Key, words []uint64) bool {
		loop.Pace()
		if record := rules.Record(words); record.Tenant() == tenant.Number {
			err = f(record)
		}
		return err == nil
	})
	return cmp.Or(err, st.memory.Err())
}

// Sync makes the applied state durable, and returns its index. It may run concurrently with Apply.
func (s *Store) Sync() (applied uint64, err error) {
	// Hold the lock to write the applied index, but not for the sync, which would stall Apply.
	s.applying.Lock()
	st, err := s.acquire()
	if err != nil {
		s.applying.Unlock()
		return 0, err
	}
	defer st.ledger.release()

	// During a restore, a restart would open the checkpoint taken when the restore began, which is
	// already durable.
	if s.frozen != nil {
		applied = s.frozen.snapshot.Index()
		s.applying.Unlock()
		return applied, nil
	}

	applied = st.meta.applied
	err = st.writeMeta(pebble.NoSync)
	s.applying.Unlock()
	if err != nil {
		return 0, fmt.Errorf("syncing the ledger: %w", err)
	}

	if err := st.ledger.sync(); err != nil {
		return 0, fmt.Errorf("syncing the ledger: %w", err)
	}
	return applied, nil
}

// withState calls f with the current state, and keeps its ledger open during the call.
func (s *Store) withState(f func(*state) error) error {
	st, err := s.acquire()
	if err != nil {
		return err
	}
	defer st.ledger.release()
	return f(st)
}

// withTenant is like withState, but also looks up the named tenant. It returns
// consent.ErrUnknownTenant if there is none.
func (s *Store) withTenant(name string, f func(*state, *policy.Tenant) error) error {
	return s.withState(func(st *state) error {
		tenant, found := st.tenants()[name]
		if !found {
			return consent.ErrUnknownTenant
		}
		return f(st, tenant)
	})
}

// withSnapshot is like withState, but provides a ledger snapshot. It returns errRestored if a
// restore has replaced the tenant's state.
func (s *Store) withSnapshot(
	tenant *policy.Tenant, f func(st *state, pinned *pebble.Snapshot) error,
) error {
	return s.withState(func(st *state) error {
		if st.head.Load().Revision.Epoch != tenant.Epoch {
			return errRestored
		}

		pinned := st.ledger.db.NewSnapshot()
		defer pinned.Close() //nolint:errcheck // read-only
		if err := st.checkNotPurged(tenant); err != nil {
			return err
		}
		return f(st, pinned)
	})
}

// acquire returns the current state with a reference to its ledger. The caller must release it.
func (s *Store) acquire() (*state, error) {
	// Retry if a restore closes the ledger between Load and acquire.
	for !s.closed.Load() {
		if st := s.state.Load(); st.ledger.acquire() {
			return st, nil
		}
	}
	return nil, ErrClosed
}

// Close interrupts Restore, waits for the ledger's readers, and closes the ledger. In-memory
// records remain readable, unless Restore has evicted them. All other methods return ErrClosed.
func (s *Store) Close() error {
	s.Interrupt()
	s.installing.Lock()
	defer s.installing.Unlock()

	s.applying.Lock()
	defer s.applying.Unlock()
	if wasClosed := s.closed.Swap(true); wasClosed {
		return nil
	}
	s.applied.close()

	// Discard an unfinished restore. The next start replays it from the Raft log.
	st := s.state.Load()
	st.pendingRestore.discard()
	if s.frozen != nil {
		_ = s.frozen.snapshot.Close() // read-only
	}

	// The ledger closes once its other readers have released it too.
	flushErr := s.flush(st.ledger.db)
	st.ledger.release()
	<-st.ledger.closed

	s.dir.close()
	return errors.Join(flushErr, st.ledger.closeErr)
}

// flush writes the memtables to disk, so that the next start doesn't replay Pebble's log, which
// takes longer than reading sorted files. It gives up once the store has failed, because Pebble
// would retry forever.
func (s *Store) flush(db *pebble.DB) error {
	select {
	case <-s.fatal.occurred:
		return nil // already reported through Store.Failed
	default:
	}

	flushed, err := db.AsyncFlush()
	if err != nil {
		return fmt.Errorf("flushing the ledger: %w", err)
	}

	select {
	case <-flushed:
		return nil
	case <-s.fatal.occurred:
		return s.fatal.err
	}
}

// Stats holds a replica's storage statistics.
type Stats struct {
	Applied     uint64
	Tenants     int
	Subjects    int
	RecordBytes int    // the memory of records and index
	DiskBytes   uint64 // size of the ledger; 0 once the store is closed
	// Deleted counts the ids that retention and purges have deleted since this state was loaded.
	Deleted uint64
}

// Stats returns the current statistics.
func (s *Store) Stats() Stats {
	st := s.state.Load()
	stats := Stats{
		Applied:     s.Applied(),
		Tenants:     len(st.tenants()),
		Subjects:    st.memory.Len(),
		RecordBytes: st.memory.Bytes(),
		Deleted:     st.deletions.total.Load(),
	}

	// The in-memory records outlive the ledger, which may already be closed.
	if st.ledger.acquire() {
		defer st.ledger.release()
		stats.DiskBytes = st.ledger.db.Metrics().DiskSpaceUsage()
	}
	return stats
}
