package store

import (
	"bytes"
	"errors"

	"github.com/cockroachdb/pebble/v2"
	"github.com/consentd/consentd/internal/rules/version"
)

// Most histories haven't changed since the backup. survivorKeeper.add would need several iterators
// per id and a hash per event to detect that, so both ledgers are instead scanned in lockstep, and
// byte-identical histories are skipped.

// maxCopiedBytes is the size of the largest history that is buffered for comparison with the
// backup.
const maxCopiedBytes = 1 << 20

// historyCopy buffers one subject's encoded events, including retained evidence.
type historyCopy struct {
	data []byte // length-prefixed keys and values
}

func (h *historyCopy) reset() { h.data = h.data[:0] }

func (h *historyCopy) add(key, value []byte) {
	h.data = appendBytes(appendBytes(h.data, key), value)
}

// each calls f for the pairs in order, until f returns an error.
func (h *historyCopy) each(f func(key, value []byte) error) error {
	for in := readFields(h.data); len(in.Rest) > 0; {
		if err := f(in.Bytes(), in.Bytes()); err != nil {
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

	a, b := readFields(h.data), readFields(other.data)
	for len(a.Rest) > 0 {
		keyA, keyB := a.Bytes(), b.Bytes()
		hasSameTime := len(keyA) == eventKeyBytes && len(keyB) == eventKeyBytes &&
			eventTime(keyA) == eventTime(keyB)
		if !hasSameTime || !bytes.Equal(a.Bytes(), b.Bytes()) {
			return false
		}
	}
	return true
}

// backupReader looks up subjects in the restored ledger. Lookups must be in key order.
type backupReader struct {
	events, hashes cursor

	history historyCopy // buffer for hasHistory
	prefix  []byte      // scratch space
}

func newBackupReader(restored pebble.Reader) *backupReader {
	return &backupReader{
		events: cursor{from: restored, prefix: prefixEvent},
		hashes: cursor{from: restored, prefix: prefixEvidence},
	}
}

// scan calls f for a subject's pairs under the cursor's key prefix.
func (r *backupReader) scan(c *cursor, subject Key, f func(key, value []byte) error) error {
	r.prefix = appendKey(append(r.prefix[:0], c.prefix), subject)
	return c.scanPrefix(r.prefix, f)
}

// hasHistory reports whether the subject's events in the restored ledger match history exactly.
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

// rewind closes the cursors, so that the next read sees the latest changes and may start at any
// subject. It must also be called after the last read.
func (r *backupReader) rewind() error {
	return errors.Join(r.events.close(), r.hashes.close())
}

// maySkip reports whether the restore can skip a subject, given its history in the replaced state.
func (k *survivorKeeper) maySkip(subject Key, copied *historyCopy) (bool, error) {
	if isEqual, err := k.backupReader.hasHistory(subject, copied); !isEqual {
		return false, err
	}

	// Don't skip a record from before VerbatimRules, because k.add may upgrade its format. Only
	// records without facts can still be that old. The cutoff isn't version.OldestFold, which
	// changes between releases, because all releases must skip the same records.
	replaced, restored := k.recordsOf(subject)
	isRecent := len(restored) > 0 && restored.FoldedBy() >= version.VerbatimRules
	if !isRecent || !hasSameFacts(replaced, restored) {
		return false, nil
	}

	// Don't skip a subject with evidence hashes: they may have been copied from the replaced state,
	// and they affect the fold.
	hasHashes, err := k.backupReader.hasHashes(subject)
	return !hasHashes && err == nil, err
}
