// Package rownumber numbers the rows of an import for the server.
//
// The server stores no ids, so an undo reports only row numbers. Each number includes a checksum of
// all ids up to its row, which shows whether a file is the one that was imported. A checksum of a
// single id would reveal something about that id.
package lists

import "hash/crc32"

const (
	minRowNumber = 1 << 48 // sets these numbers apart from other clients' lower row numbers
	checksumBits = 16
)

// RowNumbers numbers the rows of one pass over the input. The zero value is ready to use.
type RowNumbers struct{ checksum uint32 }

// Next returns the next row's number, given its 1-based position and its id.
func (s *RowNumbers) Next(position uint64, id string) uint64 {
	s.checksum = crc32.Update(s.checksum, crc32.IEEETable, []byte(id+"\n"))
	return minRowNumber + position<<checksumBits + uint64(s.checksum>>(32-checksumBits))
}

// RowPosition extracts the row's position from a row number.
func RowPosition(number uint64) uint64 {
	if number < minRowNumber {
		return number
	}
	return (number - minRowNumber) >> checksumBits
}
