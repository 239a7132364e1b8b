package store

import (
	"bytes"
	"errors"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/consentd/consentd/consent"
)

// Most histories haven't changed since the backup, and so have nothing that a restore could lose.
// survivorKeeper.add would find that out with several iterators for each id, and a hash of each
// event. So the restored ledger is read side by side with the replaced one, and equal histories are
// recognized by their bytes.
//
// Such an id is skipped. But the last release's replicas apply the restores of their rules too, and
// there add leaves traces even then: it may fold the record again, and the id counts towards the
// batch, whose end decides when linked records are merged. passUnchanged leaves the same traces.

// maxCopiedBytes limits the copy of a history. A longer history isn't compared.
const maxCopiedBytes = 1 << 20

// historyCopy is a copy of the pairs of one subject's events, including retained ones.
type historyCopy struct {
	data []byte // each key and each value is preceded by its length
}

func (h *historyCopy) reset() { h.data = h.data[:0] }

func (h *historyCopy) add(key, value []byte) {
	h.data = appendBytes(appendBytes(h.data, key), value)
}

// each calls f for the pairs in order, until f returns an error.
func (h *historyCopy) each(f func(key, value []byte) error) error {
	for in := (fieldReader{rest: h.data}); len(in.rest) > 0; {
		if err := f(in.bytes(), in.bytes()); err != nil {
			return err
		}
	}
	return nil
}

// hasSameEvents reports whether two copies are equal, apart from the indexes and ordinals in their
// keys, which a restore changes.
func (h *historyCopy) hasSameEvents(other *historyCopy) bool {
	if len(h.data) != len(other.data) {
		return false
	}

	a, b := fieldReader{rest: h.data}, fieldReader{rest: other.data}
	for len(a.rest) > 0 {
		keyA, keyB := a.bytes(), b.bytes()
		hasSameTime := len(keyA) == eventKeyBytes && len(keyB) == eventKeyBytes &&
			eventTime(keyA) == eventTime(keyB)
		if !hasSameTime || !bytes.Equal(a.bytes(), b.bytes()) {
			return false
		}
	}
	return true
}

// backupReader reads the restored ledger for subjects in key order.
type backupReader struct {
	events, hashes, links cursor

	history historyCopy // the events of the subject that hasHistory has read last
	prefix  []byte      // scratch space
}

func newBackupReader(restored pebble.Reader) *backupReader {
	return &backupReader{
		events: cursor{from: restored, prefix: prefixEvent},
		hashes: cursor{from: restored, prefix: prefixEvidence},
		links:  cursor{from: restored, prefix: prefixLinks},
	}
}

// scan calls f for the pairs of a subject that have a cursor's type.
func (r *backupReader) scan(c *cursor, subject Key, f func(key, value []byte) error) error {
	r.prefix = appendKey(append(r.prefix[:0], c.prefix), subject)
	return c.scanPrefix(r.prefix, f)
}

// hasHistory reports whether a subject has exactly the events of a history.
func (r *backupReader) hasHistory(subject Key, history *historyCopy) (bool, error) {
	r.history.reset()
	err := r.scan(&r.events, subject, func(key, value []byte) error {
		r.history.add(key, value)
		if len(r.history.data) > len(history.data) {
			return errStop
		}
		return nil
	})
	return err == nil && r.history.hasSameEvents(history), err
}

// hasHashes reports whether a subject has hashes of erased evidence.
func (r *backupReader) hasHashes(subject Key) (found bool, err error) {
	err = r.scan(&r.hashes, subject, func(_, _ []byte) error {
		found = true
		return errStop
	})
	return found, err
}

// linksOf returns the links of a subject, or the zero value if it has none.
func (r *backupReader) linksOf(subject Key) (links storedLinks, err error) {
	err = r.scan(&r.links, subject, func(key, value []byte) (err error) {
		links, err = decodeLinksValue(key, value)
		return err
	})
	return links, err
}

// rewind makes the reader see the latest changes, and lets it begin at any subject. It also has to
// be called at the end.
func (r *backupReader) rewind() error {
	return errors.Join(r.events.close(), r.hashes.close(), r.links.close())
}

// passUnchanged has the effect of add for a subject whose history equals the backup's. It returns
// false, and changes nothing, for any other subject and in rare cases that it leaves to add.
func (k *survivorKeeper) passUnchanged(subject Key, copied *historyCopy) (isDone bool, err error) {
	if isEqual, err := k.backupReader.hasHistory(subject, copied); !isEqual {
		return false, err
	}
	if isSkipped, err := k.maySkip(subject); isSkipped || err != nil {
		return isSkipped, err
	}

	history, err := k.borrowEvents(copied)
	if err != nil || len(history) == 0 || len(history) >= k.chunkLength() {
		return false, err
	}

	txn := k.begin()
	for i := range history {
		if txn.isUndone(history[i].importedBy()) {
			return false, txn.err
		}
	}

	replaced, restored := k.recordsOf(subject)
	survivors := survivorsIn(k.borrowed.events, replaced, restored, 0, len(history))
	if len(survivors) == 0 && hasSameFacts(replaced, restored) {
		return true, txn.err
	}

	_, isInBatch := txn.subjects[subject]
	switch {
	case isInBatch:
		// A kept event of a linked id may have changed the subject, and the ledger doesn't show it.
		return false, txn.err
	case len(restored) == 0, restored.FoldedBy() < consent.OldestRules:
		// Loading the history of such a record may change its events: see markStamped.
		return false, txn.err
	case mayHaveEqualEvents(history):
		// Such an event may get the recordings of its twin.
		return false, txn.err
	}

	s, err := k.pendingSubjectOf(subject, restored)
	if s == nil {
		return false, err
	}
	txn.subjects[subject] = s

	// The commit of the batch uses the times of the last survivor.
	if n := len(survivors); n > 0 {
		last := &survivors[n-1]
		k.takeTimesOf(&last.Event, &history[last.Of])
	}
	k.refreshRecord(subject, s, k.tenants[replaced.Tenant()], history)

	if len(txn.subjects) >= k.keepBatch {
		return true, k.commit()
	}
	return true, txn.err
}

// maySkip reports whether a subject with an unchanged history needs nothing from the restore.
func (k *survivorKeeper) maySkip(subject Key) (bool, error) {
	if k.rules < consent.EighthRules {
		return false, nil
	}

	replaced, restored := k.recordsOf(subject)
	isCurrent := len(restored) > 0 && restored.FoldedBy() >= consent.OldestRules
	if !isCurrent || !hasSameFacts(replaced, restored) {
		return false, nil
	}

	// Hashes of erased evidence may have been copied, and they change what events mean.
	hasHashes, err := k.backupReader.hasHashes(subject)
	return !hasHashes && err == nil, err
}

// borrowEvents decodes the events of a history that aren't only retained. They are valid until the
// next call, and only while the copy stays as it is.
func (k *survivorKeeper) borrowEvents(copied *historyCopy) ([]storedEvent, error) {
	k.borrowed.reset()
	err := copied.each(func(key, value []byte) error {
		stored, err := k.borrowed.add(key, value)
		if err == nil && stored.retainedUntil != 0 {
			k.borrowed.removeLast()
		}
		return err
	})
	return k.borrowed.stored, err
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

// pendingSubjectOf returns what entryTxn.subject would add for a served record, without opening an
// iterator for its links. It returns nil if they are missing.
func (k *survivorKeeper) pendingSubjectOf(key Key, served consent.Record) (*pendingSubject, error) {
	served = slices.Clip(slices.Clone(served))
	if !served.HasLinks() {
		return &pendingSubject{before: served, record: served}, nil
	}

	stored, err := k.backupReader.linksOf(key)
	if err != nil || stored.own == nil {
		return nil, err
	}
	links := &linkState{stored: stored, others: stored.others, served: served}
	return &pendingSubject{before: served, record: stored.own, links: links}, nil
}

// refreshRecord does to the record of an unchanged history what add does: it adds the subject's
// hashes, and folds events without a time again.
func (k *survivorKeeper) refreshRecord(
	key Key, s *pendingSubject, tenant string, history []storedEvent,
) {
	txn := k.txn

	// Each lookup of a hash opens an iterator, and most subjects have no hashes.
	hasHashes, err := k.backupReader.hasHashes(key)
	txn.fail(err)
	s.hashesRead, s.hashesFound = true, hasHashes
	if hasHashes {
		k.addLostSubmissions(key, s, tenant)
	}

	// The transaction keeps a loaded history, so the borrowed events won't do.
	if slices.ContainsFunc(history, lacksOwnTime) {
		txn.fail(k.backupReader.history.each(func(key, value []byte) error {
			s.run.read++
			return txn.loadEvent(s, key, value)
		}))
		s.loaded = true
		redateReplays(txn, key, s)
	}
	s.assumeHashes()
}
