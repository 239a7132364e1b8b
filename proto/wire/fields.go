package wire

import (
	"slices"
	"time"
	"unicode/utf8"

	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
)

// Wire types, the low three bits of a tag.
const (
	varintType = 0
	bytesType  = 2 // length-delimited: a string, a message, or packed numbers
)

// The functions below append one field to an encoded message, omitting default values.

func appendVarint(b []byte, field byte, n uint64) []byte {
	if n == 0 {
		return b
	}
	return protowire.AppendVarint(append(b, field<<3|varintType), n)
}

func appendString(b []byte, field byte, text string) []byte {
	if text == "" {
		return b
	}
	return appendRepeatedString(b, field, text)
}

// appendRepeatedString appends an element of a repeated field, which may be empty.
func appendRepeatedString(b []byte, field byte, text string) []byte {
	return append(protowire.AppendVarint(append(b, field<<3|bytesType), uint64(len(text))), text...)
}

// appendMessage appends a nested message that the generated code encodes.
func appendMessage(b []byte, field byte, m proto.Message) ([]byte, error) {
	b, at := beginMessage(b, field)
	b, err := proto.MarshalOptions{}.MarshalAppend(b, m)
	return endMessage(b, at), err
}

// encodable is the constraint for pointers to messages that can append their own encoding.
type encodable[M any] interface {
	*M
	append(to []byte) ([]byte, error)
}

// appendList appends a repeated message field.
func appendList[M any, P encodable[M]](b []byte, field byte, list []M) (_ []byte, err error) {
	for i := range list {
		var at int
		b, at = beginMessage(b, field)
		if b, err = P(&list[i]).append(b); err != nil {
			return b, err
		}
		b = endMessage(b, at)
	}
	return b, nil
}

func appendDuration(b []byte, field byte, d time.Duration) []byte {
	return appendTimestamp(b, field, int64(d/time.Second), int32(d%time.Second))
}

func appendTimestamp(b []byte, field byte, seconds int64, nanos int32) []byte {
	b, at := beginMessage(b, field)
	b = appendVarint(b, 1, uint64(seconds))
	b = appendVarint(b, 2, uint64(int64(nanos)))
	return endMessage(b, at)
}

// appendPacked appends a packed repeated varint field.
func appendPacked[N int32 | uint32](b []byte, field byte, numbers []N) []byte {
	if len(numbers) == 0 {
		return b
	}
	b, at := beginMessage(b, field)
	for _, n := range numbers {
		b = protowire.AppendVarint(b, uint64(int64(n)))
	}
	return endMessage(b, at)
}

// fieldSize returns the size of a length-delimited field with n bytes of content.
func fieldSize(n int) int {
	return 1 + protowire.SizeVarint(uint64(n)) + n
}

// beginMessage starts a nested message. Its fields are appended next, and then endMessage is
// called.
func beginMessage(b []byte, field byte) (grown []byte, at int) {
	b = append(b, field<<3|bytesType, 0)
	return b, len(b)
}

// endMessage fills in the length of the nested message that begins at an offset. The length usually
// takes one byte.
func endMessage(b []byte, at int) []byte {
	n := len(b) - at
	if n < 0x80 {
		b[at-1] = byte(n)
		return b
	}
	var length [8]byte
	size := len(protowire.AppendVarint(length[:0], uint64(n)))
	b = append(b, length[:size-1]...)
	copy(b[at-1+size:], b[at:at+n])
	protowire.AppendVarint(b[:at-1], uint64(n))
	return b
}

// fieldReader is the fast-path field decoder. If it sets r.slow, its result is invalid and the
// message must first be normalized by the generated code.
type fieldReader struct {
	left  string
	slow  bool
	field byte   // number of the current field
	seen  uint32 // bitset of field numbers, for detecting duplicates
}

// more reports whether there is another field.
func (r *fieldReader) more() bool { return len(r.left) > 0 && !r.slow }

// tag reads the next field's tag: number<<3 | wire type.
func (r *fieldReader) tag() byte {
	tag := r.left[0]
	r.left = r.left[1:]
	r.field = tag >> 3
	return tag
}

// once selects the slow path if the current field has occurred before. Protobuf merges multiple
// occurrences of a nested message, which the fast path doesn't implement.
func (r *fieldReader) once() {
	r.require(r.seen&(1<<r.field) == 0)
	r.seen |= 1 << r.field
}

func (r *fieldReader) varint() uint64 {
	var n uint64
	for i := 0; i < len(r.left) && i < 9; i++ {
		b := r.left[i]
		n |= uint64(b&0x7f) << (7 * i)
		if b < 0x80 {
			r.left = r.left[i+1:]
			return n
		}
	}
	if len(r.left) >= 10 && r.left[9] == 1 { // a tenth byte holds bit 63, as in negative numbers
		n |= 1 << 63
		r.left = r.left[10:]
		return n
	}
	r.slow = true
	return 0
}

// packedVarints appends packed numbers to a list.
func packedVarints[N int32 | uint32](r *fieldReader, list []N) []N {
	packed := fieldReader{left: r.lengthDelimited()}
	list = slices.Grow(list, len(packed.left))
	for packed.more() {
		if n := packed.left[0]; n < 0x80 { // fast path: id lengths usually fit in one byte
			list = append(list, N(n))
			packed.left = packed.left[1:]
		} else {
			list = append(list, N(packed.varint()))
		}
	}
	r.require(!packed.slow)
	return list
}

func (r *fieldReader) lengthDelimited() string {
	n := r.varint()
	if n > uint64(len(r.left)) {
		r.slow = true
		return ""
	}
	text := r.left[:n]
	r.left = r.left[n:]
	return text
}

func (r *fieldReader) utf8() string {
	text := r.lengthDelimited()
	r.require(utf8.ValidString(text))
	return text
}

// require falls back to the slow path if condition is false. The condition expression may itself
// read fields.
func (r *fieldReader) require(condition bool) {
	if !condition {
		r.slow = true
	}
}

// message decodes a nested message with the generated code.
func (r *fieldReader) message(m proto.Message) {
	r.require(proto.Unmarshal([]byte(r.lengthDelimited()), m) == nil && !HasUnknown(m))
}

// nested decodes the current field into a new generated message.
func nested[M any, P interface {
	*M
	proto.Message
}](r *fieldReader) P {
	r.once()
	m := P(new(M))
	r.message(m)
	return m
}

// secondsAndNanos decodes a google.protobuf.Timestamp or Duration.
func (r *fieldReader) secondsAndNanos() (seconds int64, nanos int32) {
	r.once()
	m := fieldReader{left: r.lengthDelimited()}
	for m.more() {
		switch m.tag() {
		case 1<<3 | varintType:
			seconds = int64(m.varint())
		case 2<<3 | varintType:
			nanos = int32(m.varint())
		default:
			m.slow = true
		}
	}
	r.require(!m.slow)
	return seconds, nanos
}

// duration decodes a google.protobuf.Duration.
func (r *fieldReader) duration() time.Duration {
	seconds, nanos := r.secondsAndNanos()
	return (&durationpb.Duration{Seconds: seconds, Nanos: nanos}).AsDuration()
}
