package store

import (
	"cmp"
	"encoding/binary"
	"errors"
	"fmt"
	"hash/crc32"
	"math"
	"time"

	"github.com/consentd/consentd/consent"
)

// Log entries, commands and ledger values consist of the fields below. Integers are little-endian,
// unless they are varints. A text is preceded by its length.

var (
	errTruncated = errors.New("it ends too soon")
	castagnoli   = crc32.MakeTable(crc32.Castagnoli)
)

// appendBytes appends a text, preceded by its length.
func appendBytes(dst, text []byte) []byte {
	return append(binary.AppendUvarint(dst, uint64(len(text))), text...)
}

func appendBool(dst []byte, b bool) []byte {
	if b {
		return append(dst, 1)
	}
	return append(dst, 0)
}

func appendTime(dst []byte, t consent.Time) []byte {
	return binary.LittleEndian.AppendUint64(dst, uint64(t))
}

// fieldReader reads fields from the front of an encoded text. After the first missing field, all
// further ones are zero, and err is set. A length that exceeds the text allocates nothing.
type fieldReader struct {
	rest []byte
	err  error
}

// take returns the next n bytes without a copy, or nil if the reader fails. Appending to them
// doesn't overwrite the bytes that follow.
func (r *fieldReader) take(n uint64) []byte {
	if r.err != nil || n > uint64(len(r.rest)) {
		r.fail(errTruncated)
		return nil
	}

	text := r.rest[:n:n]
	r.rest = r.rest[n:]
	return text
}

// fail ends the reading. The reader keeps its first error.
func (r *fieldReader) fail(err error) {
	r.err = cmp.Or(r.err, err)
	r.rest = nil
}

// valueError returns the error for a ledger value that the reader has failed to read, or nil.
func (r *fieldReader) valueError(item string, key []byte) error {
	if r.err == nil {
		return nil
	}
	return fmt.Errorf("%w: %s %x: %w", ErrLedger, item, key, withErrFormat(r.err))
}

// byte returns the next byte, or 0 if there is none.
func (r *fieldReader) byte() byte {
	if text := r.take(1); text != nil {
		return text[0]
	}
	return 0
}

func (r *fieldReader) uvarint() uint64 {
	n, size := binary.Uvarint(r.rest)
	if size <= 0 {
		r.fail(errTruncated)
		return 0
	}

	r.rest = r.rest[size:]
	return n
}

// varint reads a signed number as binary.AppendVarint writes it.
func (r *fieldReader) varint() int64 {
	n := r.uvarint()
	return int64(n>>1) ^ -int64(n&1) // the lowest bit is the sign
}

// bytes reads a text that is preceded by its length.
func (r *fieldReader) bytes() []byte { return r.take(r.uvarint()) }

func (r *fieldReader) uint64() uint64 {
	if text := r.take(8); text != nil {
		return binary.LittleEndian.Uint64(text)
	}
	return 0
}

// milliseconds reads a duration. A value that overflows becomes the longest duration.
func (r *fieldReader) milliseconds() time.Duration {
	const longest = math.MaxInt64 / int64(time.Millisecond)
	return time.Duration(min(r.uint64(), uint64(longest))) * time.Millisecond
}

func (r *fieldReader) bool() bool {
	b := r.byte()
	if b > 1 {
		r.fail(fmt.Errorf("%d is neither true nor false", b))
	}
	return b == 1
}

// array reads 16 bytes, such as a request id.
func (r *fieldReader) array() (a [16]byte) {
	copy(a[:], r.take(16))
	return a
}

func (r *fieldReader) time() consent.Time { return consent.Time(r.uint64()) }

func (r *fieldReader) key() Key {
	if text := r.take(keyBytes); text != nil {
		return decodeKey(text)
	}
	return Key{}
}

// remainingKeys reads pseudonyms up to the end of the text.
func (r *fieldReader) remainingKeys() (keys []Key) {
	for len(r.rest) > 0 {
		keys = append(keys, r.key())
	}
	return keys
}

// takeRest returns all bytes that are left. The last field of a text needs no length.
func (r *fieldReader) takeRest() []byte {
	rest := r.rest
	r.rest = nil
	return rest
}

// optionalBytes reads a text that follows a marker. It returns nil and reads nothing if the next
// byte isn't that marker.
func (r *fieldReader) optionalBytes(marker byte) []byte {
	if len(r.rest) == 0 || r.rest[0] != marker {
		return nil
	}
	r.rest = r.rest[1:]
	return r.bytes()
}
