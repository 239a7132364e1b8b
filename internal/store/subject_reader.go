package store

import (
	"bytes"
	"fmt"

	"github.com/cockroachdb/pebble/v2"
)

// subjectReader reads the events of many subjects, in key order. It keeps its iterator, because
// opening an iterator takes longer than reading a short history.
type subjectReader struct {
	eventIter *pebble.Iterator
	prefix    []byte // the common prefix of the keys that are being read
}

// maxSteps is the maximum number of keys for which calling Next is cheaper than a seek.
const maxSteps = 8

// newSubjectReader returns a reader that the caller must close.
func newSubjectReader(from pebble.Reader) (*subjectReader, error) {
	// Skip the large L6 bloom filters. The subjects are known to exist, so filters rarely save a
	// read.
	options := eventOptions
	options.UseL6Filters = false
	eventIter, err := from.NewIter(&options)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", errLedger, err)
	}
	return &subjectReader{eventIter: eventIter}, nil
}

// close closes the iterator. It returns err if that isn't nil, and otherwise any close error.
func (r *subjectReader) close(err error) error {
	return closeIter(r.eventIter, err)
}

// events is like scan, but visits one subject's events. Subjects must be in ascending order.
func (r *subjectReader) events(subject Key, f func(key, value []byte) error) error {
	r.prefix = subjectPrefix(r.prefix[:0], subject)
	return visit(r.eventIter, r.advance(), func(key, value []byte) error {
		if !bytes.HasPrefix(key, r.prefix) {
			return errStop
		}
		return f(key, value)
	})
}

// advance moves the iterator to the first key at or after r.prefix, and reports whether it exists.
func (r *subjectReader) advance() bool {
	iter := r.eventIter
	for steps := 0; steps < maxSteps && iter.Valid(); steps++ {
		if bytes.Compare(iter.Key(), r.prefix) >= 0 {
			return true
		}
		iter.Next()
	}

	// Check the error first, because a seek would clear it.
	return iter.Error() == nil && iter.SeekGE(r.prefix)
}
