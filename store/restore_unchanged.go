package store

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/consentd/consentd/consent"
)

// Most histories haven't changed since the backup, and so have nothing that a restore could lose.
// denialKeeper.merge would find that out with several iterators for each id, and a hash of each
// event. So the restored ledger is read side by side with the replaced one, and equal histories are
// recognized by their bytes.
//
// Skipping such an id altogether would be simpler. But the last release's replicas apply the same
// restore, and merge leaves traces even then: it may fold the record again, and the id counts
// towards the batch, whose end decides when linked records are merged. passUnchanged leaves the
// same traces.

// maxComparedBytes limits the copy of a history. A longer history is merged.
const maxComparedBytes = 1 << 20

// encodedHistory is a copy of the times and values of a subject's events, including retained ones.
// The indexes and ordinals are left out, because a restore changes them.
type encodedHistory struct {
	subject Key
	data    []byte
}

func (h *encodedHistory) reset(subject Key) { h.subject, h.data = subject, h.data[:0] }

func (h *encodedHistory) isTooLong() bool { return len(h.data) > maxComparedBytes }

// add appends the pair of an event.
func (h *encodedHistory) add(key, value []byte) {
	if !h.isTooLong() {
		h.data = binary.BigEndian.AppendUint64(h.data, uint64(eventTime(key)))
		h.data = appendBytes(h.data, value)
	}
}

// cursor reads the pairs of one type from a ledger, at ascending keys. It opens its iterator at the
// first read, and doesn't see later changes until it is closed.
type cursor struct {
	from   pebble.Reader
	prefix byte
	iter   *pebble.Iterator
}

// scanPrefix is the function of that name for a prefix of the cursor's type.
func (c *cursor) scanPrefix(prefix []byte, f func(key, value []byte) error) (err error) {
	if c.iter == nil {
		bounds := pebble.IterOptions{LowerBound: []byte{c.prefix}, UpperBound: []byte{c.prefix + 1}}
		if c.iter, err = c.from.NewIter(&bounds); err != nil {
			return fmt.Errorf("%w: %w", ErrLedger, err)
		}
	}

	return visit(c.iter, c.iter.SeekGE(prefix), func(key, value []byte) error {
		if !bytes.HasPrefix(key, prefix) {
			return errStop
		}
		return f(key, value)
	})
}

// close releases the iterator. The next read opens another.
func (c *cursor) close() error {
	iter := c.iter
	if iter == nil {
		return nil
	}
	c.iter = nil
	return closeIter(iter, nil)
}

// historyMatcher compares histories of the replaced ledger with those of the restored ledger.
type historyMatcher struct {
	replaced, restored encodedHistory
	positions          []eventPosition // of the restored events, without retained ones
	events, hashes     cursor          // in the restored ledger
	prefix             []byte          // scratch space
}

func newHistoryMatcher(restored pebble.Reader) *historyMatcher {
	return &historyMatcher{
		events: cursor{from: restored, prefix: prefixEvent},
		hashes: cursor{from: restored, prefix: prefixEvidence},
	}
}

// matches reports whether the restored ledger has exactly the events of m.replaced. It then sets
// m.positions.
func (m *historyMatcher) matches() (bool, error) {
	if m.replaced.isTooLong() {
		return false, nil
	}

	m.restored.reset(m.replaced.subject)
	m.positions = m.positions[:0]
	m.prefix = subjectPrefix(m.prefix[:0], m.replaced.subject)
	err := m.events.scanPrefix(m.prefix, func(key, value []byte) error {
		m.restored.add(key, value)
		if _, stored, _ := readEventHeader(value); stored.retainedUntil == 0 {
			m.positions = append(m.positions, positionOf(key))
		}

		if len(m.restored.data) > len(m.replaced.data) {
			return errStop
		}
		return nil
	})
	return err == nil && bytes.Equal(m.restored.data, m.replaced.data), err
}

// hasHashes reports whether the restored ledger has hashes of the subject's erased evidence.
func (m *historyMatcher) hasHashes() (found bool, err error) {
	m.prefix = appendKey(append(m.prefix[:0], prefixEvidence), m.replaced.subject)
	err = m.hashes.scanPrefix(m.prefix, func(_, _ []byte) error {
		found = true
		return errStop
	})
	return found, err
}

// refresh makes the matcher see the latest changes of the restored ledger. It also has to be called
// at the end.
func (m *historyMatcher) refresh() error { return errors.Join(m.events.close(), m.hashes.close()) }

// isUnchanged reports whether passUnchanged may take the place of merge for the current subject.
// history is all its events.
func (k *denialKeeper) isUnchanged(history []storedEvent) bool {
	_, isInBatch := k.txn.subjects[k.subject]
	switch {
	case k.mergesAll:
		return false
	case isInBatch:
		// A kept event of a linked id may have changed the subject, and the ledger doesn't show it.
		return false
	case len(k.backup) == 0, k.backup.FoldedBy() < consent.OldestRules:
		// Loading the history of such a record may change its events: see markStamped.
		return false
	case mayHaveEqualEvents(history):
		// Such an event may get the recordings of its twin.
		return false
	}

	matches, err := k.matcher.matches()
	k.txn.fail(err)
	return matches
}

// mayHaveEqualEvents reports whether two events of a history may have the same id.
func mayHaveEqualEvents(history []storedEvent) bool {
	const maxCompared = 16 // events of one time; it keeps the effort linear

	for i := range history {
		event := history[i].event
		if event.OccurredAt != history[i].at {
			return true // the history isn't in the order of the times in the ids
		}

		for j := i + 1; j < len(history) && history[j].at == history[i].at; j++ {
			other := history[j].event
			isAlike := other.Kind == event.Kind &&
				slices.Equal(other.Scope.Permissions, event.Scope.Permissions)
			if isAlike || j-i > maxCompared {
				return true
			}
		}
	}
	return false
}

// passUnchanged has the effect of merge on a subject whose history equals the backup's, and reads
// none of its events again.
func (k *denialKeeper) passUnchanged(
	tenant string, history []storedEvent, survivors []consent.Survivor,
) {
	txn := k.txn
	s := txn.subject(k.subject)

	// Each lookup of a hash opens an iterator, and most subjects have no hashes.
	hasHashes, err := k.matcher.hasHashes()
	txn.fail(err)
	s.evidenceRead, s.evidenceFound = true, hasHashes
	k.addLostSubmissions(s, tenant)

	// The commit of the batch uses the times of the last survivor.
	if n := len(survivors); n > 0 {
		last := &survivors[n-1]
		k.takeTimesOf(&last.Event, &history[last.Of])
	}

	if slices.ContainsFunc(history, lacksOwnTime) {
		s.history = slices.Clone(history)
		for i := range s.history {
			s.history[i].eventPosition = k.matcher.positions[i]
		}
		s.run.read = len(history)
		s.loaded = true
		txn.redateCopies(k.subject, s)
	}
	s.evidenceFound = true // as in merge
}
