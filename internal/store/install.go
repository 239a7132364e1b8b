package store

import (
	"errors"
	"fmt"
	"io"
	"runtime"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
)

// Restore atomically replaces the state with a snapshot. Readers use the old state until then.
// After an error, the old state is intact. The error is ErrSnapshot for an invalid stream, and
// context.Canceled after Interrupt or a concurrent Close.
//
// During the call, both states are on disk, but only one is in memory. Once the new ledger is
// written and verified, the old records are evicted, and reads are served from the old ledger.
//
// Entries applied during the call modify the old state, and are discarded with it.
func (s *Store) Restore(stream io.Reader) error {
	s.installing.Lock()
	defer s.installing.Unlock()

	old, number, err := s.beginInstall()
	if err != nil {
		return err
	}

	// Dropping the last reference deletes the old ledger, which must not delay later entries.
	defer old.ledger.releaseInBackground()

	restored, err := s.buildInPlaceOf(old, s.dir.ledgerPath(number), stream)
	if err != nil {
		return err
	}

	s.applying.Lock()
	defer s.applying.Unlock()
	s.state.Load().pendingRestore.discard() // a concurrent entry may have begun a restore
	return s.switchTo(number, restored)
}

// Interrupt aborts a running Restore, and makes later calls fail. Use it during shutdown if
// Restore's caller must return before Close is called.
func (s *Store) Interrupt() { s.interrupt() }

// beginInstall returns the current state with a reference to its ledger, and the number of the new
// ledger.
func (s *Store) beginInstall() (old *state, number uint64, err error) {
	s.applying.Lock()
	defer s.applying.Unlock()

	old, err = s.acquire()
	if err != nil {
		return nil, 0, err
	}

	// Discard any pending restore, because the snapshot replaces its underlying state.
	old.pendingRestore.discard()
	return old, s.dir.nextNumber(), nil
}

// buildInPlaceOf builds a state from a stream in a new directory. It evicts the old state's records
// to free memory.
func (s *Store) buildInPlaceOf(old *state, dir string, stream io.Reader) (_ *state, err error) {
	ctx := s.installCtx
	defer func() {
		// Skip the cleanup during shutdown. The next start removes the directory.
		if err != nil && ctx.Err() == nil {
			err = errors.Join(err, s.options.FS.RemoveAll(dir))
		}
	}()

	if err := s.writeLedger(ctx, dir, stream, nil); err != nil {
		return nil, err
	}

	old.memory.Evict(ledgerRecords{store: s, ledger: old.ledger})
	restored, err := s.openState(ctx, dir)
	if err != nil {
		runtime.GC() // free the partially loaded records
		return nil, errors.Join(err, old.memory.Reload(ctx, &s.applying))
	}
	return restored, nil
}

// errLedgerClosed is returned for an evicted record after its ledger was replaced or closed.
var errLedgerClosed = fmt.Errorf("%w: the read was interrupted by a snapshot install or shutdown",
	consent.ErrNotReady)

// ledgerRecords reads evicted records from the ledger. It implements recordmem.Source.
type ledgerRecords struct {
	store  *Store
	ledger *ledger
}

func (r ledgerRecords) Get(subject Key) (words []uint64, err error) {
	err = r.read(func() error {
		key := recordKey(nil, subject)
		value, err := get(r.ledger.db, key)
		if err != nil || value == nil {
			return err
		}

		words, err = decodeRecordValue(nil, key, value)
		return err
	})
	return words, err
}

func (r ledgerRecords) Scan(first, last uint64, f func(Key, []uint64)) error {
	const firstWordEnd = 1 + keyBytes/2
	lower := recordKey(nil, Key{first})
	upper := prefixEnd(recordKey(nil, Key{last})[:firstWordEnd])

	var words []uint64
	return r.read(func() error {
		return scan(r.ledger.db, lower, upper, func(key, value []byte) (err error) {
			if words, err = decodeRecordValue(words, key, value); err != nil {
				return err
			}
			f(decodeKey(key[1:]), words)
			return nil
		})
	})
}

// read calls f while holding the ledger open. An error from f means a lost record, and is fatal.
func (r ledgerRecords) read(f func() error) error {
	if r.store.closed.Load() || !r.ledger.acquire() {
		return errLedgerClosed
	}
	defer r.ledger.releaseInBackground() // don't make a check wait for the ledger to close

	if err := f(); err != nil {
		r.store.fail(err)
		return fmt.Errorf("%w: %w", consent.ErrNotReady, err)
	}
	return nil
}

// shouldReread reports whether a read failed on a state that a snapshot has since replaced.
func (s *Store) shouldReread(st *state, err error) bool {
	return err != nil && s.state.Load() != st
}

// unreadableRecord replaces an unreadable evicted record in methods that can't return an error. It
// opts out of everything to fail closed, because an absent record may allow a use.
func unreadableRecord() rules.Record {
	return rules.FoldHistory([]event.Event{
		{Kind: event.Withdrawn, OccurredAt: 1},
		{Kind: event.Suppressed, OccurredAt: 2},
		{Kind: event.Restricted, OccurredAt: 3},
	}, rules.FoldContext{})
}
