package store

import (
	"cmp"
	"fmt"

	"github.com/cockroachdb/pebble/v2"
)

// Agreement indicates whether a replica's state may differ from that of other replicas that have
// applied the same log.
//
// States may diverge after an upgrade from outdated rules: each replica applied a different part of
// the log with its old version, and the rules determine the events' timestamps. Refolding doesn't
// remove that difference. Each of these states is valid and contains all acknowledged writes, so
// one replica sends its state through the log as a restore, and all replicas switch to it at the
// same index.
type Agreement uint8

// The degrees of agreement, from best to worst.
const (
	// Settled is the normal case: identical logs have produced identical states.
	Settled Agreement = iota
	// Deviating means that the store has processed records or commands with outdated rules.
	Deviating
	// Migrated means that the entire state was written by a release with outdated rules.
	Migrated
)

// agreementKey returns the ledger key of the Agreement value. Storing the value in the ledger makes
// it change atomically with the state, and includes it in snapshots.
//
// For compatibility with release 0.4.0, which predates it, the key is formatted as an index entry
// for the nonexistent import 0. That release accepts such a key in a backup, and drops it on
// restore.
func agreementKey() []byte { return importedKey(0, make([]byte, eventKeyBytes)) }

// readAgreement reads a ledger's Agreement marker, which defaults to Settled.
func readAgreement(from pebble.Reader) (Agreement, error) {
	value, err := get(from, agreementKey())
	if err != nil || value == nil {
		return Settled, err
	}

	isValid := len(value) == 1 && Agreement(value[0]) <= Migrated
	if !isValid {
		return Settled, fmt.Errorf("%w: invalid replica divergence marker %x", errLedger, value)
	}
	return Agreement(value[0]), nil
}

// writeAgreement stores an agreement without a sync. Settled is stored as the absence of the key,
// so a settled state equals a state that never deviated.
func writeAgreement(to pebble.Writer, agreement Agreement) error {
	if agreement == Settled {
		return to.Delete(agreementKey(), pebble.NoSync)
	}
	return to.Set(agreementKey(), []byte{byte(agreement)}, pebble.NoSync)
}

// Agreement reports whether other replicas may have a different state. It takes no lock.
func (s *Store) Agreement() Agreement { return s.state.Load().settings.Load().agreement }

// SetAgreement durably overrides the Agreement marker. It is for callers that know which release
// wrote the state, or that no other replica exists. It returns errRestoring during a restore.
func (s *Store) SetAgreement(agreement Agreement) error {
	s.applying.Lock()
	defer s.applying.Unlock()

	return s.withState(func(st *state) error {
		// Refuse during a restore, because a restart would open the frozen copy of the ledger and
		// lose this write.
		if st.pendingRestore != nil {
			return errRestoring
		}

		writeErr := writeAgreement(st.ledger.db, agreement)
		syncErr := st.ledger.sync()
		if err := cmp.Or(writeErr, syncErr); err != nil {
			return fmt.Errorf("writing to the ledger: %w", err)
		}

		st.agreement = agreement
		st.publishSettings(st.settings.Load().learners)
		return nil
	})
}

// markDeviating records that the transaction's commands may have a different result on other
// replicas.
func markDeviating(txn *entryTxn) {
	txn.agreement = max(txn.agreement, Deviating)

	// A restore in progress applies these commands to the restored state too, so finishing it no
	// longer guarantees that all replicas have the same state.
	if restore := txn.state.pendingRestore; restore != nil {
		restore.resolvesDivergence = false
	}
}

// ReplacedSnapshot returns the state that a pending restore will replace, as of the restore's first
// step. Using this snapshot as the data to restore loses no write. ReplacedSnapshot must be called
// before the restore has received all its data. It returns errRestoreEnded if no restore of the
// epoch is pending.
//
// Store.Snapshot can't be used instead: if one restore directly follows another, that snapshot
// lacks the opt-outs that were written during the first restore.
func (s *Store) ReplacedSnapshot(epoch uint64) (*Snapshot, error) {
	s.applying.Lock()
	defer s.applying.Unlock()

	restore := s.state.Load().pendingRestore
	if restore == nil || restore.epoch != epoch {
		return nil, errRestoreEnded
	}

	// The builder may already have finished or failed, and closed the snapshot.
	snapshot := restore.replaced.snapshot
	if !snapshot.share() {
		return nil, errRestoreEnded
	}
	return snapshot, nil
}
