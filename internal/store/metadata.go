package store

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
)

// meta holds the store-wide metadata, which is persisted as one value in the ledger.
type meta struct {
	applied     uint64
	epoch       uint64
	term        uint64        // the newest term that was started
	stamp       consent.Time  // the newest log entry's timestamp
	horizon     uint64        // request ids up to and including this Unix second have expired
	bound       time.Duration // the staleness bound; 0 if not set yet
	formerBound formerBound
	hasKeyCheck bool // keyCheck is set
	keyCheck    [16]byte
	endedEpochs []uint64 // epochs that must not be reused, newest last
}

// formerBound is the previous staleness bound after it was lowered. It is zero once no process uses
// it anymore.
type formerBound struct {
	bound     time.Duration
	loweredAt uint64 // the log index of the command that lowered the bound
}

// The value of the metadata has one of two forms:
//
//	valueFormat | applied | epoch | term | stamp | horizon | bound | check value | ended epochs
//	loweredFormat | former bound | lowered at | applied | and so on
//
// Integers are 8 bytes long. The check value, an optional fingerprint of the pseudonym key, is 16
// bytes long. The second form is used while a lowered staleness bound propagates. The earliest
// releases can't read it: see Command.Needs.
const loweredFormat = valueFormat + 1

// decodeMeta decodes the result of meta.encode, or returns errLedger. It returns the zero meta for
// a nil value, because a new ledger has no metadata. An empty value is damaged.
func decodeMeta(value []byte) (meta, error) {
	if value == nil {
		return meta{}, nil
	}

	var m meta
	var reader fieldReader
	if len(value) > 0 && value[0] == loweredFormat {
		reader = readFields(value[1:])
		m.formerBound.bound = reader.milliseconds()
		m.formerBound.loweredAt = reader.uint64()
	} else {
		reader = readValue(value)
	}

	m.applied = reader.uint64()
	m.epoch = reader.uint64()
	m.term = reader.uint64()
	m.stamp = reader.time()
	m.horizon = reader.uint64()
	m.bound = reader.milliseconds()

	// The remaining length shows whether a check value is present: the check value and the epochs
	// are multiples of eight bytes, whereas a missing check value is encoded as one zero byte.
	m.hasKeyCheck = reader.more() && len(reader.Rest)%8 == 0
	if m.hasKeyCheck {
		m.keyCheck = reader.array()
	} else if reader.more() && reader.Byte() != 0 {
		reader.Fail(errors.New("invalid key check field"))
	}

	for reader.more() {
		m.endedEpochs = append(m.endedEpochs, reader.uint64())
	}
	return m, reader.valueError("the metadata", []byte{prefixMeta})
}

func (m *meta) encode() []byte {
	value := make([]byte, 0, 64)
	if m.formerBound == (formerBound{}) {
		value = append(value, valueFormat)
	} else {
		value = append(value, loweredFormat)
		value = appendMilliseconds(value, m.formerBound.bound)
		value = appendUint64(value, m.formerBound.loweredAt)
	}

	value = appendUint64(value, m.applied)
	value = appendUint64(value, m.epoch)
	value = appendUint64(value, m.term)
	value = appendTime(value, m.stamp)
	value = appendUint64(value, m.horizon)
	value = appendMilliseconds(value, m.bound)

	if m.hasKeyCheck {
		value = append(value, m.keyCheck[:]...)
	} else if len(m.endedEpochs) > 0 {
		value = append(value, 0) // padding, or two 8-byte epochs would be read as keyCheck
	}
	for _, epoch := range m.endedEpochs {
		value = appendUint64(value, epoch)
	}
	return value
}

// writeMeta writes the in-memory metadata to the ledger. The ledger's copy may be stale, because
// Advance updates the applied index only in memory.
func (st *state) writeMeta(durability *pebble.WriteOptions) error {
	return st.ledger.db.Set([]byte{prefixMeta}, st.meta.encode(), durability)
}

// maxEndedEpochs is the number of ended epochs that are remembered, so that a delayed restore
// command can't reuse one. Such a command arrives within its sender's 30-second timeout. Few
// restores can end in that time, because each needs a file transfer, and a Raft round for each
// step.
const maxEndedEpochs = 16

// addEndedEpoch records a replaced or aborted epoch, which must not be reused.
func (m *meta) addEndedEpoch(epoch uint64) {
	// Epoch 0 only occurs before the first term. No restore can use it, so it needn't be recorded.
	if epoch == 0 || m.hasEnded(epoch) {
		return
	}

	// Copy on write, because copies of the metadata share the backing array.
	dropped := max(0, len(m.endedEpochs)-maxEndedEpochs+1)
	m.endedEpochs = append(slices.Clone(m.endedEpochs[dropped:]), epoch)
}

func (m *meta) hasEnded(epoch uint64) bool { return slices.Contains(m.endedEpochs, epoch) }

// BeginEpoch durably sets the state's epoch and index. Revisions of the previous epoch are rejected
// from then on, as after a restore. A pending restore is aborted.
//
// Use it when starting a new Raft log from this state. The old log's later entries are discarded,
// so without a new epoch one index could denote two different entries. The store must be reopened
// before anything is applied.
func (s *Store) BeginEpoch(epoch, index uint64) error {
	s.applying.Lock()
	defer s.applying.Unlock()

	st, err := s.acquire()
	if err != nil {
		return err
	}
	defer st.ledger.release()

	if st.pendingRestore != nil {
		st.meta.addEndedEpoch(st.pendingRestore.epoch)
		st.pendingRestore.discard()
		st.pendingRestore = nil
	}

	// Record the time range in which writes may have been lost, because a cluster recovered from
	// one replica may lack the newest ones. If the ledger doesn't track restores yet, the ended
	// epoch added below indicates the loss instead.
	if st.recordsRestores {
		lost := restoreGap(&st.meta, st.recordsRestores, consent.TimeOf(time.Now()))
		key := gapKey([]byte{prefixRestore}, lost)
		if err := st.ledger.db.Set(key, gapValue(0), pebble.NoSync); err != nil {
			return err
		}
	}

	st.meta.addEndedEpoch(st.meta.epoch)
	st.meta.epoch = epoch
	st.meta.applied = index
	if err := st.writeMeta(pebble.Sync); err != nil {
		return err
	}

	// A pending restore makes restarts open a frozen copy of the ledger. It was aborted, so switch
	// back to the live ledger.
	if s.frozen != nil {
		return s.thaw(st)
	}
	return nil
}

// settings are immutable replicated values that are read without a lock.
type settings struct {
	keyCheck    [16]byte
	hasKeyCheck bool
	learners    learners
	nextDue     consent.Time
	agreement   Agreement
}

// publishSettings publishes the state's settings if they have changed. The caller supplies the
// learners, because the state has no other copy in memory.
func (st *state) publishSettings(learners learners) {
	next := &settings{
		keyCheck:    st.meta.keyCheck,
		hasKeyCheck: st.meta.hasKeyCheck,
		learners:    learners,
		nextDue:     st.nextDue,
		agreement:   st.agreement,
	}
	if old := st.settings.Load(); old == nil || !old.equal(next) {
		st.settings.Store(next)
	}
}

// equal doesn't compare the check values, because a check value never changes once it is set.
func (s *settings) equal(other *settings) bool {
	return s.hasKeyCheck == other.hasKeyCheck && s.nextDue == other.nextDue &&
		s.agreement == other.agreement && maps.Equal(s.learners, other.learners)
}

// Bound returns the cluster's staleness bound, or 0 before the first term start. It takes no lock.
func (s *Store) Bound() time.Duration { return s.Head().MaxStaleness }

// withBounds returns a copy of head with its staleness bounds set. Just after the bound is lowered,
// EverywhereWithin is still the previous bound, because a write may take that long to reach every
// process.
func (m *meta) withBounds(head backend.Head) *backend.Head {
	head.MaxStaleness = m.bound
	head.EverywhereWithin = max(m.bound, m.formerBound.bound)
	return &head
}

// LoweredBound returns the log index at which the staleness bound was lowered, or 0 once no process
// uses the previous bound.
func (s *Store) LoweredBound() uint64 {
	s.applying.Lock()
	defer s.applying.Unlock()
	return s.state.Load().meta.formerBound.loweredAt
}

// applyBound changes the staleness bound, or drops the former bound: see BoundCommand.
func applyBound(txn *entryTxn, c *BoundCommand) Result {
	m := &txn.meta
	switch {
	case c.Bound == 0 && c.LoweredAt == m.formerBound.loweredAt:
		// No process uses the previous bound anymore.
		m.formerBound = formerBound{}
	case c.Bound == 0:
		// The bound has since changed again, so the command is obsolete.
	case c.Bound != m.bound:
		// Processes may use an earlier bound until they receive the new one, so remember the
		// highest that may still be in use.
		m.formerBound = formerBound{max(m.bound, m.formerBound.bound), txn.index}
		m.bound = c.Bound

		// No transition is needed if the new bound is at least as high as every bound in use.
		if m.bound >= m.formerBound.bound {
			m.formerBound = formerBound{}
		}
	}
	return Result{Revision: txn.revision(), Stamp: txn.now}
}

// KeyCheck returns the fingerprint of the cluster's pseudonym key, and whether it is set. The first
// TermStart command sets it. KeyCheck takes no lock.
func (s *Store) KeyCheck() ([16]byte, bool) {
	current := s.state.Load().settings.Load()
	return current.keyCheck, current.hasKeyCheck
}

// NextDue returns when data must next be deleted, because retained evidence expires or an
// incremental erasure must continue. Deletion begins with the first log entry whose DueBy cutoff
// reaches that time. NextDue takes no lock.
func (s *Store) NextDue() consent.Time { return s.state.Load().settings.Load().nextDue }

const (
	maxMemberID = 64
	maxLearners = 1024
)

// learners are the ids of the members that stay learners. The map is immutable.
type learners map[string]struct{}

// StaysLearner reports whether a member isn't promoted automatically. It takes no lock.
func (s *Store) StaysLearner(id string) bool {
	_, stays := s.state.Load().settings.Load().learners[id]
	return stays
}

// Learners returns the sorted ids of the permanent learners, including ids that aren't currently
// members.
func (s *Store) Learners() []string {
	return slices.Sorted(maps.Keys(s.state.Load().settings.Load().learners))
}

// applyMember records whether a member stays a learner.
func applyMember(txn *entryTxn, c *MemberCommand) Result {
	_, isListed := txn.learners[c.ID]
	staysLearner := c.StaysLearner && !c.Removed

	// The map is copied before a change, because readers use it without a lock.
	switch {
	case !isValidMemberID(c.ID):
		return Result{Err: errMemberID}
	case staysLearner && !isListed:
		if len(txn.learners) >= maxLearners {
			return Result{Err: errTooManyMembers}
		}
		txn.learners = maps.Clone(txn.learners)
		txn.learners[c.ID] = struct{}{}
		txn.set(learnerKey(nil, c.ID), nil)
	case !staysLearner && isListed:
		txn.learners = maps.Clone(txn.learners)
		delete(txn.learners, c.ID)
		txn.fail(txn.batch.Delete(learnerKey(nil, c.ID), nil))
	}
	return Result{Revision: txn.revision(), Stamp: txn.now}
}

func isValidMemberID(id string) bool { return id != "" && len(id) <= maxMemberID }

// readLearners reads the learners from a ledger. Each is stored as a key with an empty value.
func readLearners(from pebble.Reader) (learners, error) {
	found := learners{}
	err := scanPrefix(from, []byte{prefixLearner}, func(key, _ []byte) error {
		id := string(key[1:])
		if !isValidMemberID(id) {
			return fmt.Errorf("%w: invalid member id %q", errLedger, id)
		}
		found[id] = struct{}{}
		return nil
	})
	return found, err
}
