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

func (in *fieldReader) take(n uint64) []byte {
	if in.err != nil || n > uint64(len(in.rest)) {
		in.fail(errTruncated)
		return nil
	}
	text := in.rest[:n:n]
	in.rest = in.rest[n:]
	return text
}

func (in *fieldReader) fail(err error) {
	in.err, in.rest = cmp.Or(in.err, err), nil
}

// valueError returns the error for a ledger value that the reader has failed to read, or nil.
func (in *fieldReader) valueError(item string, key []byte) error {
	if in.err == nil {
		return nil
	}
	return fmt.Errorf("%w: %s %x: %w", ErrLedger, item, key, withErrFormat(in.err))
}

// byte returns the next byte, or 0 if there is none.
func (in *fieldReader) byte() byte {
	if text := in.take(1); text != nil {
		return text[0]
	}
	return 0
}

func (in *fieldReader) uvarint() uint64 {
	n, size := binary.Uvarint(in.rest)
	if size <= 0 {
		in.fail(errTruncated)
		return 0
	}
	in.rest = in.rest[size:]
	return n
}

func (in *fieldReader) varint() int64 {
	n := in.uvarint()
	return int64(n>>1) ^ -int64(n&1) // the last bit is the sign
}

func (in *fieldReader) bytes() []byte { return in.take(in.uvarint()) }

func (in *fieldReader) uint64() uint64 {
	if text := in.take(8); text != nil {
		return binary.LittleEndian.Uint64(text)
	}
	return 0
}

// milliseconds reads a duration. A value that overflows becomes the longest duration.
func (in *fieldReader) milliseconds() time.Duration {
	const longest = math.MaxInt64 / int64(time.Millisecond)
	return time.Duration(min(in.uint64(), uint64(longest))) * time.Millisecond
}

func (in *fieldReader) bool() bool {
	b := in.byte()
	if b > 1 {
		in.fail(fmt.Errorf("%d is neither true nor false", b))
	}
	return b == 1
}

func (in *fieldReader) array() (a [16]byte) {
	copy(a[:], in.take(16))
	return a
}

func (in *fieldReader) time() consent.Time { return consent.Time(in.uint64()) }

func (in *fieldReader) key() Key {
	if text := in.take(keyBytes); text != nil {
		return decodeKey(text)
	}
	return Key{}
}
