package tcf

import "strings"

const (
	// maxBytes is the maximum length of a consent string. In practice, they are less than half as
	// long.
	maxBytes = 8 << 10

	charBits = 6 // bits per base64url character
	invalid  = 0xff
)

// charValues is the base64url decoding table.
var charValues = func() (values [256]byte) {
	for i := range values {
		values[i] = invalid
	}
	const alphabet = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_"
	for i := range len(alphabet) {
		values[alphabet[i]] = byte(i)
	}
	return values
}()

// segment is a validated part of a consent string: a big-endian bit sequence in unpadded base64url.
type segment string

// newSegment validates a segment's characters, and strips the padding that some encoders add.
func newSegment(text string) (segment, error) {
	text = strings.TrimRight(text, "=")

	// OR the values together to avoid branches. Only an invalid character sets all bits.
	var all byte
	rest, v := text, &charValues
	for ; len(rest) >= 8; rest = rest[8:] {
		all |= v[rest[0]] | v[rest[1]] | v[rest[2]] | v[rest[3]] |
			v[rest[4]] | v[rest[5]] | v[rest[6]] | v[rest[7]]
	}
	for i := range len(rest) {
		all |= v[rest[i]]
	}

	if all == invalid {
		return "", errCharacter
	}
	return segment(text), nil
}

func (s segment) size() int { return len(s) * charBits }

// read returns 1 to 36 bits starting at offset at. The range must lie within the segment.
func (s segment) read(at, bits int) uint64 {
	first, skipped := at/charBits, at%charBits
	word := s.quad(first) << (wordBits - quadBits)
	if skipped+bits > quadBits {
		word |= s.quad(first+4) << (wordBits - 2*quadBits)
	}
	return word << (skipped & 7) >> ((wordBits - bits) & (wordBits - 1))
}

// quadBits is the number of bits in four characters.
const quadBits = 4 * charBits

// quad returns the bits of the four characters at index, padded with zeros past the end.
func (s segment) quad(index int) uint64 {
	if index+4 <= len(s) {
		return quadOf(string(s[index : index+4]))
	}

	var bits uint64
	for i := index; i < index+4; i++ {
		bits <<= charBits
		if i < len(s) {
			bits |= uint64(charValues[s[i]])
		}
	}
	return bits
}

func quadOf(four string) uint64 {
	v := &charValues
	return uint64(v[four[3]]) | uint64(v[four[2]])<<6 |
		uint64(v[four[1]])<<12 | uint64(v[four[0]])<<18
}

// bit returns one bit. Beyond the end of the segment it is false.
func (s segment) bit(at int) bool { return s.digit(uint(at)) == 1 }

// digit is like bit, but returns 0 or 1. A negative offset wraps around, and reads as 0.
func (s segment) digit(at uint) uint64 {
	char := at / charBits
	if char >= uint(len(s)) {
		return 0
	}
	return uint64(charValues[s[char]]) >> ((char*charBits + charBits - 1 - at) % 8) & 1
}

// listed reports whether the given bit, counting from 1, is set in the n-bit field at an offset.
func (s segment) listed(at, n, number int) bool {
	return number >= 1 && number <= n && s.bit(at+number-1)
}

// cursor reads a segment sequentially. Reading past the end returns zeros, and sets short.
type cursor struct {
	segment
	at    int
	short bool
}

func (c *cursor) take(bits int) int {
	at := c.at
	if c.skip(bits); c.short {
		return 0
	}
	return int(c.read(at, bits))
}

func (c *cursor) skip(bits int) {
	if c.at+bits > c.size() {
		c.short = true
		return
	}
	c.at += bits
}

// checkEnd marks the input as truncated if the cursor has moved past its end.
func (c *cursor) checkEnd() {
	if c.at > c.size() {
		c.at = c.size()
		c.short = true
	}
}
