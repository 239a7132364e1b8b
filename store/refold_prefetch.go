package store

import (
	"bytes"
	"fmt"
	"maps"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/consentd/consentd/consent"
)

// prefetchRefold reads the short histories that a refold needs, in key order. Otherwise the folds
// and merges would spend most of their time opening iterators. Prefetching doesn't affect the
// result.
func prefetchRefold(txn *entryTxn, subjects []Key) {
	// Prefetching is pointless if the transaction may not fill the cache.
	if !txn.recent.mayFill {
		return
	}

	var linked, unlinked []Key
	for _, key := range sortedKeys(slices.Clone(subjects)) {
		switch served := consent.Record(txn.state.memory.Get(key, &txn.recordBuf)); {
		case !served.NeedsRefold(txn.rules):
			// The refold skips this subject, so there is nothing to prefetch.
		case served.HasLinks():
			linked = append(linked, key)
		default:
			unlinked = append(unlinked, key)
		}
	}

	txn.fail(cacheGroups(txn, linked))
	txn.fail(prefetchAdjacent(txn, unlinked))
}

// sortedKeys sorts keys in place, and removes duplicates.
func sortedKeys(keys []Key) []Key {
	slices.SortFunc(keys, compareKeys)
	return slices.Compact(keys)
}

// prefetchAdjacent is like prefetchHistories, for sorted subjects that are mostly adjacent in the
// ledger.
func prefetchAdjacent(txn *entryTxn, subjects []Key) (err error) {
	reader, err := newSubjectReader(txn.reader, adjacent)
	if err != nil {
		return err
	}
	defer func() { err = reader.close(err) }()

	for _, key := range subjects {
		// An earlier command of the entry may have loaded the history.
		subject := txn.subject(key)
		if subject.loaded {
			continue
		}

		events, isShort, err := reader.shortHistory(key, txn.minSummarized)
		if err != nil {
			return err
		}
		if isShort {
			subject.history = withChanges(events, subject.changes)
			subject.run.read = len(events)
			subject.loaded = true
		}
	}

	txn.findHashes(subjects)
	return nil
}

// cacheGroups caches the short histories of the sorted subjects, and of the ids that are or were
// linked to them. Merging the records of linked ids reads each history many times.
func cacheGroups(txn *entryTxn, subjects []Key) (err error) {
	reader, err := newSubjectReader(txn.reader, scattered)
	if err != nil {
		return err
	}
	defer func() { err = reader.close(err) }()

	links, err := reader.linksOfGroups(subjects)
	if err != nil {
		return err
	}
	ids := slices.SortedFunc(maps.Keys(links), compareKeys)
	hasHashes, err := subjectsWithHashes(txn.reader, ids)
	if err != nil {
		return err
	}

	for _, key := range ids {
		// The history may already be cached, or indexed if it is long.
		if h := txn.recent.cached(key); h != nil && h.state != counted {
			continue
		}

		events, isShort, err := reader.shortHistory(key, txn.minSummarized)
		if err != nil {
			return err
		}
		if isShort {
			txn.recent.put(key, &recentHistory{
				state: decoded, asOf: txn.index - 1,
				events: events, links: links[key], hasHashes: hasHashes[key],
			})
		}
	}
	return nil
}

// linksOfGroups returns the links of the given subjects and of their linked ids.
func (r *subjectReader) linksOfGroups(subjects []Key) (_ map[Key]storedLinks, err error) {
	links := make(map[Key]storedLinks, len(subjects))
	var others []Key
	for _, key := range subjects {
		if links[key], err = r.links(key); err != nil {
			return nil, err
		}
		for _, other := range links[key].others {
			others = append(others, other.Key)
		}
	}

	for _, key := range sortedKeys(others) {
		if _, isRead := links[key]; isRead {
			continue
		}
		if links[key], err = r.links(key); err != nil {
			return nil, err
		}
	}
	return links, nil
}

// subjectsWithHashes reports which subjects have evidence hashes. The subjects must be sorted.
func subjectsWithHashes(from pebble.Reader, subjects []Key) (map[Key]bool, error) {
	iter, err := from.NewIter(&pebble.IterOptions{
		LowerBound: []byte{prefixEvidence}, UpperBound: []byte{prefixEvidence + 1},
	})
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrLedger, err)
	}

	found := map[Key]bool{}
	var prefix []byte
	for _, key := range subjects {
		prefix = appendKey(append(prefix[:0], prefixEvidence), key)
		if !iter.SeekGE(prefix) {
			break // no more hashes, or an error that closeIter reports
		}
		found[key] = bytes.HasPrefix(iter.Key(), prefix)
	}
	return found, closeIter(iter, nil)
}
