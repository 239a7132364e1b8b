package store

import (
	"bytes"
	"crypto/sha256"
	"encoding/binary"

	"github.com/cockroachdb/pebble/v2"
)

// Size returns the length of the stream that WriteTo writes. It reads the whole state, at a lower
// priority than checks. It calls progress with the running total after each key-value pair, and
// stops if that returns an error.
func (s *Snapshot) Size(progress func(bytes int64) error) (int64, error) {
	const endBytes = 1 + 8 + sha256.Size // trailer: empty key, key count, checksum
	size := int64(len(snapshotMagic) + endBytes)

	loop := s.ledger.pacer.Loop()
	err := scanState(s.pinned, s.meta.horizon, func(key, value []byte) error {
		size += sizeInStream(key) + sizeInStream(value)
		loop.Pace()
		return progress(size)
	})
	return size, err
}

// sizeInStream returns the size of a key or a value, with the length that precedes it.
func sizeInStream(field []byte) int64 {
	var length [binary.MaxVarintLen64]byte
	return int64(binary.PutUvarint(length[:], uint64(len(field))) + len(field))
}

// bytesPerIterator is how much scanInSteps reads with one iterator.
const bytesPerIterator = 1 << 20

// scanInSteps is like scan, but reopens its iterator periodically. An open iterator prevents the
// deletion of compacted tables, which could double the ledger's disk usage during a slow transfer.
func scanInSteps(from pebble.Reader, lower, upper []byte, f func(key, value []byte) error) error {
	for {
		var next []byte // the key at which the next iterator resumes
		read := 0
		err := scan(from, lower, upper, func(key, value []byte) error {
			if read >= bytesPerIterator {
				next = bytes.Clone(key)
				return errStop
			}
			read += len(key) + len(value)
			return f(key, value)
		})
		if err != nil || next == nil {
			return err
		}
		lower = next
	}
}
