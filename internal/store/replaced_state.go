package store

import (
	"fmt"
	"sync"

	"github.com/cockroachdb/pebble/v2"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/rules/retention"
	"github.com/consentd/consentd/internal/store/internal/recordmem"
)

// Restoring a backup through the Raft log takes minutes. Withdrawals can't wait that long, so
// blocking events are still applied to the live state. After a crash, however, the replica must
// reapply the backup's chunks, and therefore all log entries since the restore began. It keeps a
// checkpoint of the ledger from that point (frozenLedger) to restart from.
//
// Keeping the blocking events only in memory would avoid the checkpoint, but every reader of the
// ledger would then have to consult both places.

// frozenLedger is a ledger checkpoint taken at the start of a restore. It is cheap, because it
// hard-links the sstables. The current-ledger marker points to it until the restore ends.
type frozenLedger struct {
	// live is the number of the ledger that continues to receive writes.
	live uint64
	// snapshot has the same content as the checkpoint. A replica that needs a Raft snapshot gets
	// this one instead of the live state, because it must also apply the log entries that carry the
	// backup.
	snapshot *Snapshot
}

// freeze checkpoints the ledger, so that a restart opens the checkpoint instead of the live ledger.
func (s *Store) freeze(st *state) error {
	if err := st.writeMeta(pebble.NoSync); err != nil {
		return err
	}

	live := s.dir.number
	number := s.dir.nextNumber()
	err := st.ledger.db.Checkpoint(s.dir.ledgerPath(number), pebble.WithFlushedWAL())
	if err != nil {
		return fmt.Errorf("copying the ledger for a restore: %w", err)
	}
	if err := s.dir.setCurrent(number); err != nil {
		return fmt.Errorf("updating the marker for the copied ledger: %w", err)
	}

	snapshot, err := st.snapshot()
	if err != nil {
		return err
	}
	s.frozen = &frozenLedger{live, snapshot}
	return nil
}

// thaw reverses freeze, so that a restart opens the live ledger.
func (s *Store) thaw(st *state) error {
	if err := st.ledger.sync(); err != nil {
		return fmt.Errorf("syncing the ledger after a restore: %w", err)
	}
	return s.setCurrentLedger(s.frozen.live)
}

// setCurrentLedger durably selects the ledger to open at the next startup. That makes the
// pre-restore checkpoint (s.frozen) obsolete, so it is removed in the background.
func (s *Store) setCurrentLedger(number uint64) error {
	before := s.dir.number
	if err := s.dir.setCurrent(number); err != nil {
		// It is now unknown which ledger a restart would open, so it isn't safe to continue.
		s.fail(fmt.Errorf("updating the ledger marker after a restore: %w", err))
		return err
	}

	// There is no frozen ledger when Store.Restore installs another replica's snapshot.
	if s.frozen == nil {
		return nil
	}

	// The previously selected ledger is the checkpoint, so delete it.
	err := s.frozen.snapshot.Close()
	s.frozen = nil
	s.restoring.Store(nil)
	s.inBackground(func() error { return s.options.FS.RemoveAll(s.dir.ledgerPath(before)) })
	return err
}

// inBackground runs a cleanup that would hold the apply lock for too long. The cleanup holds a
// ledger reference, which Close waits for, so it must not take the apply lock. Errors are only
// logged, because the next start removes leftover files.
func (s *Store) inBackground(cleanup func() error) {
	current := s.state.Load().ledger
	isOpen := current.acquire()
	go func() {
		if isOpen {
			defer current.release()
		}
		if err := cleanup(); err != nil {
			s.options.Logger.Warn("failed to remove obsolete files", "error", err)
		}
	}()
}

// replacedState is the state that a restore replaces, as it was when the restore began.
type replacedState struct {
	snapshot  *Snapshot
	tenants   map[string]*policy.Tenant
	retention *retention.State

	// The memory field is shared with the live state, so blocking events keep modifying it during
	// the restore. The records map keeps the pre-restore version of each modified record.
	memory  *recordmem.Memory
	mu      sync.Mutex // guards records
	records map[Key]rules.Record
}

// keep saves a subject's record unless a version is already saved. Call it before changing the
// record in memory.
func (r *replacedState) keep(key Key, before rules.Record) {
	r.mu.Lock()
	defer r.mu.Unlock()

	if _, isKept := r.records[key]; !isKept {
		r.records[key] = before
	}
}

// recordOf returns a subject's record as of the start of the restore. The caller must read the
// current record from memory first, so that any concurrent change is already saved in r.records.
func (r *replacedState) recordOf(key Key, current rules.Record) rules.Record {
	r.mu.Lock()
	defer r.mu.Unlock()

	if before, changed := r.records[key]; changed {
		return before
	}
	return current
}
