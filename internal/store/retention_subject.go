package store

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/retention"
)

// maxDeletedKeys limits point deletions per subject and key type. Above the limit, retention skips
// the subject, and a purge uses a range deletion. Always using ranges would be simpler, but each
// range tombstone slows down reads until it is compacted.
const maxDeletedKeys = MaxUntestedEvents

// deletedSubject collects the ledger keys of a candidate for deletion.
type deletedSubject struct {
	key    Key
	record rules.Record // the record that checks use

	keys     [][]byte // ledger keys, including import and expiry index entries
	prefixes [][]byte // prefixes with more than maxDeletedKeys keys

	// isPlain is set if the history has no effect beyond what rules.Footprint reads from the
	// record. The record alone then determines whether the subject may be deleted.
	isPlain bool
	// hasUndatedConsent is set if the history contains a consent that was imported without a date.
	hasUndatedConsent bool
}

// deleteFrom adds the deletion of the subject to a batch.
func (s *deletedSubject) deleteFrom(batch *pebble.Batch) (err error) {
	for _, key := range s.keys {
		err = cmp.Or(err, batch.Delete(key, nil))
	}
	for _, prefix := range s.prefixes {
		err = cmp.Or(err, deletePrefix(batch, prefix))
	}
	return err
}

func deletePrefix(batch *pebble.Batch, prefix []byte) error {
	return batch.DeleteRange(prefix, prefixEnd(prefix), nil)
}

// deletionReader collects subjects' ledger keys, visiting subjects in ascending order. It reuses
// its iterators, because opening one takes longer than reading a short history.
type deletionReader struct {
	events, hashes, gaps *pebble.Iterator
	arena                eventArena
}

// newDeletionReader returns a reader that the caller must close.
func newDeletionReader(from pebble.Reader) (*deletionReader, error) {
	r := &deletionReader{}
	iterators := map[byte]**pebble.Iterator{
		prefixEvent:    &r.events,
		prefixEvidence: &r.hashes,
		prefixGap:      &r.gaps,
	}
	for prefix, iter := range iterators {
		var err error
		*iter, err = from.NewIter(&pebble.IterOptions{
			LowerBound: []byte{prefix},
			UpperBound: []byte{prefix + 1},
		})
		if err != nil {
			return nil, errors.Join(fmt.Errorf("%w: %w", errLedger, err), r.close())
		}
	}
	return r, nil
}

func (r *deletionReader) close() (err error) {
	for _, iter := range []*pebble.Iterator{r.events, r.hashes, r.gaps} {
		if iter != nil {
			err = closeIter(iter, err)
		}
	}
	return err
}

// read collects the ledger keys of an existing subject.
func (r *deletionReader) read(key Key, record rules.Record) (*deletedSubject, error) {
	s := &deletedSubject{
		key:     key,
		record:  record,
		keys:    [][]byte{recordKey(nil, key)},
		isPlain: true,
	}
	if record.HasLinks() {
		s.keys = append(s.keys, linksKey(nil, key))
	}

	var times []evidenceTime // event time and recording time of each event
	err := s.addKeys(r.events, subjectPrefix(nil, key), func(key, value []byte) error {
		r.arena.reset()
		stored, err := r.arena.add(key, value)
		if err != nil {
			return err
		}
		s.addEvent(key, stored)
		times = append(times, evidenceTime{stored.at, stored.recordedAt})
		return nil
	})
	if err != nil {
		return nil, err
	}

	// An undo or a restore leaves hashes of the events that it removes, to detect replays. A
	// subject with such hashes must not expire, because the events may have concerned any
	// permission.
	//
	// A future-dated event also has a hash, recognizable because its times match a stored event's.
	// That one is harmless: the server tolerates only minutes of clock skew, so a replay of the
	// event would have expired too.
	hashPrefix := appendKey([]byte{prefixEvidence}, key)
	err = s.addKeys(r.hashes, hashPrefix, func(key, value []byte) error {
		noted, err := decodeEvidence(key, value)
		s.isPlain = s.isPlain && len(noted) == 1 && slices.Contains(times, noted[0])
		return err
	})
	if err != nil {
		return nil, err
	}

	err = s.addKeys(r.gaps, subjectGapPrefix(key), func(_, _ []byte) error { return nil })
	return s, err
}

// addKeys collects the keys with the given prefix for deletion, and calls f for each. After
// maxDeletedKeys keys, it stops and records the prefix itself.
func (s *deletedSubject) addKeys(
	iter *pebble.Iterator, prefix []byte, f func(key, value []byte) error,
) error {
	// A bound keeps the iterator from stepping over the tombstones of the following subjects.
	iter.SetBounds(prefix, prefixEnd(prefix))

	count := 0
	return visit(iter, iter.SeekGE(prefix), func(key, value []byte) error {
		if count++; count > maxDeletedKeys {
			s.prefixes = append(s.prefixes, prefix)
			s.isPlain = false
			return errStop
		}
		s.keys = append(s.keys, bytes.Clone(key))
		return f(key, value)
	})
}

// addEvent adds the keys of an event's index entries, and notes whether the event prevents expiry.
func (s *deletedSubject) addEvent(key []byte, stored *storedEvent) {
	if number := stored.importedBy(); number != 0 {
		s.keys = append(s.keys, importedKey(number, key))
	}

	isRetained := stored.retainedUntil != 0
	if isRetained {
		s.keys = append(s.keys, dueKey(stored.retainedUntil, key))
	}

	// An event newer than the record prevents deletion, because expiry is computed from the
	// record's newest timestamp.
	isCovered := retention.IsPlain(stored.event) && stored.at <= s.record.Newest()
	s.isPlain = s.isPlain && isCovered && !isRetained
	s.hasUndatedConsent = s.hasUndatedConsent || retention.IsUndatedConsent(stored.event)
}

// addIndexesOfLongHistory adds the index keys of the events beyond deletionReader.read's limit.
// Only a purge needs them, so the daily retention pass avoids reading long histories in full.
func (s *deletedSubject) addIndexesOfLongHistory(from pebble.Reader) error {
	events := subjectPrefix(nil, s.key)
	if !slices.ContainsFunc(s.prefixes, func(p []byte) bool { return bytes.Equal(p, events) }) {
		return nil
	}

	var arena eventArena
	isListed := map[uint64]bool{0: true} // import numbers seen so far; 0 means no import
	return scanPrefix(from, events, func(key, value []byte) error {
		arena.reset()
		stored, err := arena.add(key, value)
		if err != nil {
			return err
		}

		if stored.retainedUntil != 0 {
			s.keys = append(s.keys, dueKey(stored.retainedUntil, key))
		}
		if number := stored.importedBy(); !isListed[number] {
			isListed[number] = true
			s.prefixes = append(s.prefixes, importedKey(number, events))
		}
		return nil
	})
}

// drop evicts deleted subjects from the cache.
func (c *historyCache) drop(subjects []Key) {
	c.mu.Lock()
	defer c.mu.Unlock()

	for _, key := range subjects {
		c.forget(key)
		delete(c.shared, key)
		delete(c.lengths, key)
		if c.building != nil && c.building.key == key {
			c.building = nil
		}
	}
}
