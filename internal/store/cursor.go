package store

import (
	"bytes"
	"fmt"

	"github.com/cockroachdb/pebble/v2"
)

// cursor reads ledger keys of one type in order, reusing a single iterator. It opens the iterator
// on the first read, and doesn't see later writes until it is closed.
type cursor struct {
	from   pebble.Reader
	prefix byte
	iter   *pebble.Iterator
}

// scanPrefix calls f for each key with the given prefix. Until the cursor is closed, each prefix
// must sort after all keys with the previous prefix.
func (c *cursor) scanPrefix(prefix []byte, f func(key, value []byte) error) (err error) {
	// The previous scan usually stopped at or beyond this prefix, which saves a seek.
	needsSeek := c.iter == nil || (c.iter.Valid() && bytes.Compare(c.iter.Key(), prefix) < 0)

	if c.iter == nil {
		bounds := pebble.IterOptions{
			LowerBound: []byte{c.prefix},
			UpperBound: []byte{c.prefix + 1},
		}
		if c.iter, err = c.from.NewIter(&bounds); err != nil {
			return fmt.Errorf("%w: %w", errLedger, err)
		}
	}
	if needsSeek {
		c.iter.SeekGE(prefix)
	}

	return visit(c.iter, c.iter.Valid(), func(key, value []byte) error {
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
