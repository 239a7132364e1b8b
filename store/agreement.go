package store

import (
	"cmp"
	"fmt"

	"github.com/cockroachdb/pebble/v2"
)

// Agreement says whether a replica has the state that the others have after the same log.
//
// It may not if outdated rules were involved. Each replica has applied another part of the log with
// its old version, and the rules also decide which times the events get. Folding again doesn't
// remove that difference. Every such state is right, and has all acknowledged writes. So one
// replica sends its state through the log as a restore, which settles all of them at one index.
type Agreement uint8

// The degrees of agreement, from best to worst.
const (
	// Settled is the usual case: equal logs have made equal states.
	Settled Agreement = iota
	// Deviating means that the store has met records or commands of outdated rules.
	Deviating
	// Migrated means that all of the state is from a release with outdated rules.
	Migrated
)

// agreementKey returns the ledger's key for an agreement other than Settled. In the ledger, the
// agreement changes together with the state, and travels with a snapshot.
//
// The key looks like an event of the import 0, which doesn't exist. So the last release treats it
// rightly without knowing it: it accepts the key in a backup, and drops it in a restore.
func agreementKey() []byte { return importedKey(0, make([]byte, eventKeyBytes)) }

func readAgreement(from pebble.Reader) (Agreement, error) {
	value, err := get(from, agreementKey())
	if err != nil || value == nil {
		return Settled, err
	}
	if len(value) != 1 || Agreement(value[0]) > Migrated {
		return Settled, fmt.Errorf("%w: the agreement %x", ErrLedger, value)
	}
	return Agreement(value[0]), nil
}

func writeAgreement(to pebble.Writer, a Agreement) error {
	if a == Settled {
		return to.Delete(agreementKey(), pebble.NoSync)
	}
	return to.Set(agreementKey(), []byte{byte(a)}, pebble.NoSync)
}

// Agreement returns whether other replicas may have another state. It takes no lock.
func (s *Store) Agreement() Agreement { return s.state.Load().settings.Load().agreement }

// SetAgreement durably sets the agreement. The caller knows what the store can't: which release has
// left the state, or that there is no other replica. It returns ErrRestoring during a restore.
func (s *Store) SetAgreement(a Agreement) error {
	s.applying.Lock()
	defer s.applying.Unlock()

	return s.withState(func(st *state) error {
		if st.pendingRestore != nil {
			return ErrRestoring
		}
		if err := cmp.Or(writeAgreement(st.ledger.db, a), st.ledger.sync()); err != nil {
			return fmt.Errorf("writing to the ledger: %w", err)
		}

		st.agreement = a
		st.publishSettings(st.settings.Load().learners)
		return nil
	})
}

// deviate records that other replicas may not make the transaction's changes.
func (txn *entryTxn) deviate() {
	txn.agreement = max(txn.agreement, Deviating)
	if r := txn.state.pendingRestore; r != nil {
		r.settles = false // the restored state gets the command too
	}
}

// ReplacedSnapshot returns the state at the first step of a pending restore, before the stream is
// complete. If this state is the stream, the restore loses no write. It returns ErrRestoreEnded if
// no restore of the epoch is pending.
//
// Snapshot won't do: if one restore directly follows another, it lacks the opt-outs that were
// written during the first.
func (s *Store) ReplacedSnapshot(epoch uint64) (*Snapshot, error) {
	s.applying.Lock()
	defer s.applying.Unlock()

	r := s.state.Load().pendingRestore
	if r == nil || r.epoch != epoch || !r.replaced.snapshot.share() {
		return nil, ErrRestoreEnded
	}
	return r.replaced.snapshot, nil
}
