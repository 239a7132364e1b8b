package store

import (
	"bytes"
	"cmp"
	"fmt"

	"github.com/cockroachdb/pebble/v2"
)

// subjectReader reads the links and events of many subjects. It keeps its iterators, because
// opening an iterator takes longer than reading a short history.
type subjectReader struct {
	linkIter, eventIter *pebble.Iterator
	access              accessPattern
	prefix              []byte // the common prefix of the keys that are being read
}

// accessPattern is the order in which a subjectReader visits subjects.
type accessPattern uint8

const (
	// scattered is for subjects in any order. Lookups use bloom filters to skip LSM levels.
	scattered accessPattern = iota
	// adjacent is for subjects in strictly ascending order that are mostly neighbors in the ledger.
	adjacent
)

// maxSteps is the maximum number of keys for which calling Next is cheaper than a seek.
const maxSteps = 8

// newSubjectReader returns a reader that the caller must close.
func newSubjectReader(from pebble.Reader, access accessPattern) (*subjectReader, error) {
	linkIter, err := from.NewIter(&pebble.IterOptions{
		LowerBound: []byte{prefixLinks}, UpperBound: []byte{prefixLinks + 1},
	})
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrLedger, err)
	}

	// Skip the large L6 bloom filters. The subjects are known to exist, so filters rarely save a
	// read.
	options := eventOptions
	options.UseL6Filters = false
	eventIter, err := from.NewIter(&options)
	if err != nil {
		return nil, closeIter(linkIter, fmt.Errorf("%w: %w", ErrLedger, err))
	}
	return &subjectReader{linkIter: linkIter, eventIter: eventIter, access: access}, nil
}

// close closes the iterators. It returns err if that isn't nil, and otherwise any close error.
func (r *subjectReader) close(err error) error {
	return closeIter(r.eventIter, closeIter(r.linkIter, err))
}

// each is like scan, but visits the keys that start with r.prefix.
func (r *subjectReader) each(iter *pebble.Iterator, f func(key, value []byte) error) error {
	if r.access == scattered {
		return visit(iter, iter.SeekPrefixGE(r.prefix), f)
	}

	return visit(iter, r.advance(iter), func(key, value []byte) error {
		if !bytes.HasPrefix(key, r.prefix) {
			return errStop
		}
		return f(key, value)
	})
}

// advance moves an iterator to the first key at or after r.prefix, and reports whether it exists.
func (r *subjectReader) advance(iter *pebble.Iterator) bool {
	for steps := 0; steps < maxSteps && iter.Valid(); steps++ {
		if bytes.Compare(iter.Key(), r.prefix) >= 0 {
			return true
		}
		iter.Next()
	}

	// Check the error first, because a seek would clear it.
	return iter.Error() == nil && iter.SeekGE(r.prefix)
}

// links returns a subject's links, which are zero if it has none.
func (r *subjectReader) links(subject Key) (links storedLinks, err error) {
	r.prefix = linksKey(r.prefix[:0], subject)
	err = r.each(r.linkIter, func(key, value []byte) (err error) {
		links, err = decodeLinksValue(key, value)
		return cmp.Or(err, errStop)
	})
	return links, err
}

// events is like scan, but visits one subject's events.
func (r *subjectReader) events(subject Key, f func(key, value []byte) error) error {
	r.prefix = subjectPrefix(r.prefix[:0], subject)
	return r.each(r.eventIter, f)
}

// shortHistory returns a subject's events. isShort is false if there are limit events or more, or
// if one of them is only retained as evidence.
func (r *subjectReader) shortHistory(
	subject Key, limit int,
) (events []storedEvent, isShort bool, err error) {
	isShort = true
	err = r.events(subject, func(key, value []byte) error {
		stored, err := decodeEventValue(key, value)
		if err != nil {
			return err
		}

		events = append(events, stored)
		if len(events) >= limit || stored.retainedUntil != 0 {
			isShort = false
			return errStop
		}
		return nil
	})
	return events, isShort, err
}
