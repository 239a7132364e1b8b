// Package codec provides field decoding and checksums for a replica's binary formats.
package codec

import (
	"encoding/binary"
	"hash/crc32"
)

// ChecksumBytes is the size of a checksum.
const ChecksumBytes = 4

// Castagnoli is the polynomial of all checksums.
var Castagnoli = crc32.MakeTable(crc32.Castagnoli)

// AppendChecksum appends the checksum of dst[start:]. The checksum also covers number, which isn't
// stored, so that a log entry stored under the wrong index fails verification.
func AppendChecksum(dst []byte, start int, number uint64) []byte {
	return binary.LittleEndian.AppendUint32(dst, checksum(number, dst[start:]))
}

// Verify strips the checksum from data, and reports whether it is valid.
func Verify(number uint64, data []byte) ([]byte, bool) {
	if len(data) < ChecksumBytes {
		return nil, false
	}
	body := data[:len(data)-ChecksumBytes]
	return body, checksum(number, body) == binary.LittleEndian.Uint32(data[len(body):])
}

func checksum(number uint64, body []byte) uint32 {
	var prefix [8]byte
	binary.BigEndian.PutUint64(prefix[:], number)
	return crc32.Update(crc32.Checksum(prefix[:], Castagnoli), Castagnoli, body)
}

// Reader reads fields from the front of Rest. Once a field is missing or invalid, Short is true,
// and this field and all later fields are zero.
type Reader struct {
	Rest  []byte
	Short bool
}

// Take returns the next n bytes.
func (r *Reader) Take(n uint64) []byte {
	if n > uint64(len(r.Rest)) {
		r.fail()
		return nil
	}
	taken := r.Rest[:n:n]
	r.Rest = r.Rest[n:]
	return taken
}

// Byte reads a byte.
func (r *Reader) Byte() byte {
	if taken := r.Take(1); taken != nil {
		return taken[0]
	}
	return 0
}

// Uvarint reads an unsigned varint.
func (r *Reader) Uvarint() uint64 {
	v, n := binary.Uvarint(r.Rest)
	r.skip(n)
	return v
}

// Varint reads a signed varint.
func (r *Reader) Varint() int64 {
	v, n := binary.Varint(r.Rest)
	r.skip(n)
	return v
}

// Text reads a length-prefixed string.
func (r *Reader) Text() string { return string(r.Take(r.Uvarint())) }

// skip consumes an n-byte varint. n <= 0 indicates an invalid varint.
func (r *Reader) skip(n int) {
	if n <= 0 {
		r.fail()
		return
	}
	r.Rest = r.Rest[n:]
}

// fail sets Short and discards the remaining input, so that all later reads fail too.
func (r *Reader) fail() {
	r.Short = true
	r.Rest = nil
}
