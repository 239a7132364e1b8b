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
// unless they are varints. Byte strings are length-prefixed.

var (
	errTruncated = errors.New("unexpected end of data")
	castagnoli   = crc32.MakeTable(crc32.Castagnoli)
)

// appendBytes appends a length-prefixed byte string.
func appendBytes(dst, text []byte) []byte {
	return append(binary.AppendUvarint(dst, uint64(len(text))), text...)
}

// appendBool appends one byte: 1 for true, and 0 for false.
func appendBool(dst []byte, b bool) []byte {
	if b {
		return append(dst, 1)
	}
	return append(dst, 0)
}

// appendTime appends t as eight bytes.
func appendTime(dst []byte, t consent.Time) []byte {
	return binary.LittleEndian.AppendUint64(dst, uint64(t))
}

// appendMilliseconds appends a duration in milliseconds, as eight bytes.
func appendMilliseconds(dst []byte, d time.Duration) []byte {
	return binary.LittleEndian.AppendUint64(dst, uint64(d.Milliseconds()))
}

// fieldReader decodes fields from a byte slice. After the first missing or invalid field, err is
// set and all further fields are zero, so a decoder needs to check err only once. The reader copies
// nothing, so a corrupt length can't exhaust memory.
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

// fail discards the remaining input, and records err unless an error is already set.
func (r *fieldReader) fail(err error) {
	r.err = cmp.Or(r.err, err)
	r.rest = nil
}

// valueError wraps the reader's error, if any, in ErrLedger. The message identifies the value by
// the item description and its key.
func (r *fieldReader) valueError(item string, key []byte) error {
	if r.err == nil {
		return nil
	}
	return fmt.Errorf("%w: decoding %s %x: %w", ErrLedger, item, key, withErrFormat(r.err))
}

// byte returns the next byte, or 0 if there is none.
func (r *fieldReader) byte() byte {
	if text := r.take(1); text != nil {
		return text[0]
	}
	return 0
}

// uvarint reads a number as binary.AppendUvarint writes it.
func (r *fieldReader) uvarint() uint64 {
	n, size := binary.Uvarint(r.rest)
	if size <= 0 { // truncated, or overflows 64 bits
		r.fail(errTruncated)
		return 0
	}

	r.rest = r.rest[size:]
	return n
}

// varint reads a signed number as binary.AppendVarint writes it.
func (r *fieldReader) varint() int64 {
	// The lowest bit is the sign. A negative number has its other bits inverted.
	zigzag := r.uvarint()
	return int64(zigzag>>1) ^ -int64(zigzag&1)
}

// bytes reads a length-prefixed byte string.
func (r *fieldReader) bytes() []byte { return r.take(r.uvarint()) }

// uint64 reads an eight-byte integer.
func (r *fieldReader) uint64() uint64 {
	if text := r.take(8); text != nil {
		return binary.LittleEndian.Uint64(text)
	}
	return 0
}

// milliseconds reads a duration, saturating on overflow.
func (r *fieldReader) milliseconds() time.Duration {
	const longest = math.MaxInt64 / int64(time.Millisecond)
	return time.Duration(min(r.uint64(), uint64(longest))) * time.Millisecond
}

// bool reads a value written by appendBool. Any byte other than 0 or 1 is an error.
func (r *fieldReader) bool() bool {
	b := r.byte()
	if b > 1 {
		r.fail(fmt.Errorf("invalid boolean %d", b))
	}
	return b == 1
}

// array reads 16 bytes, such as a request id.
func (r *fieldReader) array() (a [16]byte) {
	copy(a[:], r.take(16))
	return a
}

// time reads the result of appendTime.
func (r *fieldReader) time() consent.Time { return consent.Time(r.uint64()) }

// key reads a pseudonym.
func (r *fieldReader) key() Key {
	if text := r.take(keyBytes); text != nil {
		return decodeKey(text)
	}
	return Key{}
}

// remainingKeys reads pseudonyms until the input ends.
func (r *fieldReader) remainingKeys() (keys []Key) {
	for len(r.rest) > 0 {
		keys = append(keys, r.key())
	}
	return keys
}

// takeRest returns the remaining bytes, for a final field without a length prefix.
func (r *fieldReader) takeRest() []byte {
	rest := r.rest
	r.rest = nil
	return rest
}

// optionalBytes reads a byte string that follows marker. If the next byte isn't marker, it consumes
// nothing and returns nil.
func (r *fieldReader) optionalBytes(marker byte) []byte {
	if len(r.rest) == 0 || r.rest[0] != marker {
		return nil
	}
	r.rest = r.rest[1:]
	return r.bytes()
}
