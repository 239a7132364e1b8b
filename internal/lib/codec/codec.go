// Package codec provides field decoding and checksums for a replica's binary formats.
package codec

import (
	"cmp"
	"encoding/binary"
	"errors"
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

// ErrTruncated is a Reader's error when a field is incomplete.
var ErrTruncated = errors.New("unexpected end of data")

// Reader decodes fields from the front of Rest. After the first missing or invalid field, Err is
// set and all further fields are zero, so a decoder needs to check Err only once. Lengths are
// checked against Rest, so a corrupt length can't exhaust memory.
type Reader struct {
	Rest []byte
	Err  error
}

// Take returns the next n bytes without a copy, or nil if the reader fails. Appending to them
// doesn't overwrite the bytes that follow.
func (r *Reader) Take(n uint64) []byte {
	if r.Err != nil || n > uint64(len(r.Rest)) {
		r.Fail(ErrTruncated)
		return nil
	}

	text := r.Rest[:n:n]
	r.Rest = r.Rest[n:]
	return text
}

// Fail discards the remaining input, and records err unless an error is already set.
func (r *Reader) Fail(err error) {
	r.Err = cmp.Or(r.Err, err)
	r.Rest = nil
}

// Byte returns the next byte, or 0 if there is none.
func (r *Reader) Byte() byte {
	if text := r.Take(1); text != nil {
		return text[0]
	}
	return 0
}

// Uvarint reads a number as binary.AppendUvarint writes it.
func (r *Reader) Uvarint() uint64 {
	n, size := binary.Uvarint(r.Rest)
	if size <= 0 { // truncated, or overflows 64 bits
		r.Fail(ErrTruncated)
		return 0
	}

	r.Rest = r.Rest[size:]
	return n
}

// Varint reads a signed number as binary.AppendVarint writes it.
func (r *Reader) Varint() int64 {
	// The lowest bit is the sign. A negative number has its other bits inverted.
	zigzag := r.Uvarint()
	return int64(zigzag>>1) ^ -int64(zigzag&1)
}

// Bytes reads a length-prefixed byte string.
func (r *Reader) Bytes() []byte { return r.Take(r.Uvarint()) }

// Text reads a length-prefixed string.
func (r *Reader) Text() string { return string(r.Bytes()) }
