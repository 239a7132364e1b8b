package store

import (
	"encoding/binary"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/cockroachdb/pebble/v2"
	"github.com/consentd/consentd/consent"
)

// meta is the metadata of the whole state.
type meta struct {
	applied     uint64
	epoch       uint64
	term        uint64        // the newest term that was started
	stamp       consent.Time  // the stamp of the newest entry
	horizon     uint64        // request ids of this second and earlier have expired
	bound       time.Duration // the staleness bound; 0 if not set yet
	formerBound formerBound
	hasKeyCheck bool // keyCheck is set
	keyCheck    [16]byte
	endedEpochs []uint64 // epochs that must never begin again, the newest last: see addEndedEpoch
}

// formerBound is the staleness bound before it was lowered, as long as a process may still answer
// within it. The zero formerBound stands for none.
type formerBound struct {
	bound     time.Duration
	loweredAt uint64 // log index
}

// loweredFormat is the first byte of metadata with a formerBound, which follows it. The first
// releases can't read it: see Command.Needs.
const loweredFormat = valueFormat + 1

// decodeMeta returns the zero meta for a nil value, as a new ledger has it.
func decodeMeta(value []byte) (meta, error) {
	if value == nil {
		return meta{}, nil
	}

	var former formerBound
	if value[0] == loweredFormat {
		in := fieldReader{rest: value[1:]}
		former = formerBound{in.milliseconds(), in.uint64()}
		value = append([]byte{valueFormat}, in.rest...)
	}

	in := readValue(value)
	m := meta{
		formerBound: former,
		applied:     in.uint64(), epoch: in.uint64(), term: in.uint64(),
		stamp: consent.Time(in.uint64()), horizon: in.uint64(),
		bound: in.milliseconds(),
	}

	// A check value and the ended epochs are multiples of 8 bytes. Without a check value, a zero
	// byte precedes the epochs.
	m.hasKeyCheck = len(in.rest) > 0 && len(in.rest)%8 == 0
	if m.hasKeyCheck {
		m.keyCheck = in.array()
	} else if len(in.rest) > 0 && in.byte() != 0 {
		in.fail(errors.New("it has neither a check value nor none"))
	}
	for in.err == nil && len(in.rest) > 0 {
		m.endedEpochs = append(m.endedEpochs, in.uint64())
	}
	return m, in.valueError("the metadata under", []byte{prefixMeta})
}

func (m *meta) encode() []byte {
	value := append(make([]byte, 0, 64), valueFormat)
	if f := m.formerBound; f != (formerBound{}) {
		value[0] = loweredFormat
		value = binary.LittleEndian.AppendUint64(value, uint64(f.bound.Milliseconds()))
		value = binary.LittleEndian.AppendUint64(value, f.loweredAt)
	}

	for _, n := range [...]uint64{
		m.applied, m.epoch, m.term, uint64(m.stamp), m.horizon, uint64(m.bound.Milliseconds()),
	} {
		value = binary.LittleEndian.AppendUint64(value, n)
	}

	if m.hasKeyCheck {
		value = append(value, m.keyCheck[:]...)
	} else if len(m.endedEpochs) > 0 {
		value = append(value, 0) // a separator, because two epochs are as long as a check value
	}
	for _, epoch := range m.endedEpochs {
		value = binary.LittleEndian.AppendUint64(value, epoch)
	}
	return value
}

// maxEndedEpochs is the number of ended epochs that are remembered. A late step of a restore
// arrives within its sender's timeout of half a minute. In that time few restores can end, because
// each needs its file's transfer and one round of the log for each step.
const maxEndedEpochs = 16

// addEndedEpoch records an epoch that was replaced or aborted, and must never begin again.
func (m *meta) addEndedEpoch(epoch uint64) {
	if epoch == 0 || m.hasEnded(epoch) {
		return
	}

	// Copies of the metadata share the array, so it isn't changed in place.
	dropped := max(0, len(m.endedEpochs)-maxEndedEpochs+1)
	m.endedEpochs = append(slices.Clone(m.endedEpochs[dropped:]), epoch)
}

func (m *meta) hasEnded(epoch uint64) bool { return slices.Contains(m.endedEpochs, epoch) }

// BeginEpoch durably sets the state's epoch and index. Revisions of the previous epoch are refused
// from then on, as after a restore. A pending restore is aborted.
//
// It is for a log that continues without the entries that followed this state in the old log, so
// that the same index would mean two things. The store must be opened again before anything is
// applied.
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

	// A cluster that continues from one replica may lack the newest writes. If the ledger records
	// no restores yet, the ended epoch shows that there was one.
	if st.recordsRestores {
		key := gapKey([]byte{prefixRestore}, st.restoreGap(consent.TimeOf(time.Now())))
		if err := st.ledger.db.Set(key, gapValue(0), pebble.NoSync); err != nil {
			return err
		}
	}

	st.meta.addEndedEpoch(st.meta.epoch)
	st.meta.applied, st.meta.epoch = index, epoch
	if err := st.ledger.db.Set([]byte{prefixMeta}, st.meta.encode(), pebble.Sync); err != nil {
		return err
	}
	if s.frozen != nil {
		return s.thaw(st)
	}
	return nil
}

// settings are immutable replicated values that are read without a lock.
type settings struct {
	keyCheck  [16]byte
	keyed     bool
	learners  learners
	nextDue   consent.Time
	agreement Agreement
}

// publishSettings publishes the state's settings if they have changed.
func (st *state) publishSettings(l learners) {
	now := &settings{
		keyCheck: st.meta.keyCheck, keyed: st.meta.hasKeyCheck, learners: l, nextDue: st.nextDue,
		agreement: st.agreement,
	}
	if old := st.settings.Load(); old == nil || !old.equal(now) {
		st.settings.Store(now)
	}
}

// equal doesn't compare the check values, because a check value never changes once it is set.
func (s *settings) equal(other *settings) bool {
	return s.keyed == other.keyed && s.nextDue == other.nextDue &&
		s.agreement == other.agreement && maps.Equal(s.learners, other.learners)
}

// Bound returns the cluster's staleness bound, or 0 before the first term start. It takes no lock.
func (s *Store) Bound() time.Duration { return s.Head().MaxStaleness }

// withBounds adds the staleness bounds to a head.
func (m *meta) withBounds(head consent.Head) *consent.Head {
	head.MaxStaleness, head.EverywhereWithin = m.bound, max(m.bound, m.formerBound.bound)
	return &head
}

// LoweredBound returns the log index at which the staleness bound was lowered, as long as a process
// may still answer within the former one, and otherwise 0.
func (s *Store) LoweredBound() uint64 {
	s.applying.Lock()
	defer s.applying.Unlock()
	return s.state.Load().meta.formerBound.loweredAt
}

// applyBound changes the staleness bound, or ends the time of the former one.
func (txn *entryTxn) applyBound(c *BoundCommand) Result {
	m := &txn.meta
	switch {
	case c.Bound == 0 && c.LoweredAt == m.formerBound.loweredAt:
		// No process answers within the former bound any more.
		m.formerBound = formerBound{}
	case c.Bound == 0:
		// The bound was changed again meanwhile, so the command is obsolete.
	case c.Bound != m.bound:
		// Processes may answer within the highest earlier bound until they learn of a lower one.
		m.formerBound = formerBound{max(m.bound, m.formerBound.bound), txn.index}
		m.bound = c.Bound
		if m.bound >= m.formerBound.bound {
			m.formerBound = formerBound{}
		}
	}
	return Result{Revision: txn.revision(), Stamp: txn.now}
}

// KeyCheck returns the check value of the cluster's pseudonym key, and whether it is set. The first
// term start sets it. KeyCheck takes no lock.
func (s *Store) KeyCheck() ([16]byte, bool) {
	now := s.state.Load().settings.Load()
	return now.keyCheck, now.keyed
}

// NextDue returns the time at which the next retained evidence is due. The first entry with that
// time or a later one removes it. NextDue takes no lock.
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

// Learners returns the sorted ids that stay learners, also of those that aren't members now.
func (s *Store) Learners() []string {
	return slices.Sorted(maps.Keys(s.state.Load().settings.Load().learners))
}

// applyMember records whether a member stays a learner.
func (txn *entryTxn) applyMember(c *MemberCommand) Result {
	_, before := txn.learners[c.ID]
	stays := c.StaysLearner && !c.Removed

	switch {
	case c.ID == "" || len(c.ID) > maxMemberID:
		return Result{Err: ErrMemberID}
	case stays && !before && len(txn.learners) >= maxLearners:
		return Result{Err: ErrTooManyMembers}
	case stays != before:
		txn.learners = maps.Clone(txn.learners)
		if stays {
			txn.learners[c.ID] = struct{}{}
			txn.set(learnerKey(nil, c.ID), nil)
		} else {
			delete(txn.learners, c.ID)
			txn.fail(txn.batch.Delete(learnerKey(nil, c.ID), nil))
		}
	}
	return Result{Revision: txn.revision(), Stamp: txn.now}
}

func readLearners(from pebble.Reader) (learners, error) {
	known := learners{}
	err := scanPrefix(from, []byte{prefixLearner}, func(key, _ []byte) error {
		id := string(key[1:])
		if id == "" || len(id) > maxMemberID {
			return fmt.Errorf("%w: the member %q", ErrLedger, id)
		}
		known[id] = struct{}{}
		return nil
	})
	return known, err
}
