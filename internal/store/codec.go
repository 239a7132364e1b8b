package store

import (
	"encoding/binary"
	"fmt"
	"math"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/lib/codec"
)

// Log entries, commands and ledger values consist of the fields below. Integers are little-endian,
// unless they are varints. Byte strings are length-prefixed.

// appendBytes appends a length-prefixed byte string.
func appendBytes[T string | []byte](dst []byte, text T) []byte {
	return append(binary.AppendUvarint(dst, uint64(len(text))), text...)
}

// appendBool appends one byte: 1 for true, and 0 for false.
func appendBool(dst []byte, b bool) []byte {
	if b {
		return append(dst, 1)
	}
	return append(dst, 0)
}

func appendUint64(dst []byte, n uint64) []byte { return binary.LittleEndian.AppendUint64(dst, n) }

func appendTime(dst []byte, t consent.Time) []byte { return appendUint64(dst, uint64(t)) }

// appendMilliseconds appends a duration in milliseconds, as eight bytes.
func appendMilliseconds(dst []byte, d time.Duration) []byte {
	return appendUint64(dst, uint64(d.Milliseconds()))
}

// fieldReader adds the store's field types to codec.Reader.
type fieldReader struct{ codec.Reader }

func readFields(data []byte) fieldReader { return fieldReader{codec.Reader{Rest: data}} }

// more reports whether fields remain. It is false after an error.
func (r *fieldReader) more() bool { return r.Err == nil && len(r.Rest) > 0 }

// valueError wraps the reader's error, if any, in errLedger. The message identifies the value by
// the item description and its key.
func (r *fieldReader) valueError(item string, key []byte) error {
	if r.Err == nil {
		return nil
	}
	return fmt.Errorf("%w: decoding %s %x: %w", errLedger, item, key, withErrFormat(r.Err))
}

func (r *fieldReader) uint64() uint64 {
	if text := r.Take(8); text != nil {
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
	b := r.Byte()
	if b > 1 {
		r.Fail(fmt.Errorf("invalid boolean %d", b))
	}
	return b == 1
}

// array reads 16 bytes, such as a request id.
func (r *fieldReader) array() (a [16]byte) {
	copy(a[:], r.Take(16))
	return a
}

func (r *fieldReader) time() consent.Time { return consent.Time(r.uint64()) }

func (r *fieldReader) key() Key {
	if text := r.Take(keyBytes); text != nil {
		return decodeKey(text)
	}
	return Key{}
}

// remainingKeys reads pseudonyms until the input ends.
func (r *fieldReader) remainingKeys() (keys []Key) {
	for r.more() {
		keys = append(keys, r.key())
	}
	return keys
}

// takeRest returns the remaining bytes, for a final field without a length prefix.
func (r *fieldReader) takeRest() []byte {
	rest := r.Rest
	r.Rest = nil
	return rest
}

// optionalBytes reads a byte string that follows marker. If the next byte isn't marker, it consumes
// nothing and returns nil.
func (r *fieldReader) optionalBytes(marker byte) []byte {
	if len(r.Rest) == 0 || r.Rest[0] != marker {
		return nil
	}
	r.Rest = r.Rest[1:]
	return r.Bytes()
}
