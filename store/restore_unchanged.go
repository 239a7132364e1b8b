package store

import (
	"bytes"
	"errors"

	"github.com/cockroachdb/pebble/v2"
	"github.com/consentd/consentd/consent"
)

// Most histories haven't changed since the backup, and so have nothing that a restore could lose.
// survivorKeeper.add would find that out with several iterators for each id, and a hash of each
// event. So the restored ledger is read side by side with the replaced one, and equal histories are
// recognized by their bytes, and skipped.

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
	events, hashes cursor

	history historyCopy // the events of the subject that hasHistory has read last
	prefix  []byte      // scratch space
}

func newBackupReader(restored pebble.Reader) *backupReader {
	return &backupReader{
		events: cursor{from: restored, prefix: prefixEvent},
		hashes: cursor{from: restored, prefix: prefixEvidence},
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

// rewind makes the reader see the latest changes, and lets it begin at any subject. It also has to
// be called at the end.
func (r *backupReader) rewind() error {
	return errors.Join(r.events.close(), r.hashes.close())
}

// maySkip reports whether a subject needs nothing from the restore, given its history in the
// replaced state.
func (k *survivorKeeper) maySkip(subject Key, copied *historyCopy) (bool, error) {
	if isEqual, err := k.backupReader.hasHistory(subject, copied); !isEqual {
		return false, err
	}

	// Only a record without facts can have an old format here, and add may give it a newer one. All
	// replicas have to agree on that, so the limit doesn't rise with consent.OldestRules.
	replaced, restored := k.recordsOf(subject)
	isRecent := len(restored) > 0 && restored.FoldedBy() >= consent.SeventhRules
	if !isRecent || !hasSameFacts(replaced, restored) {
		return false, nil
	}

	// Hashes of erased evidence may have been copied, and they change what events mean.
	hasHashes, err := k.backupReader.hasHashes(subject)
	return !hasHashes && err == nil, err
}
