package lists

import "hash/crc32"

const (
	minRowNumber    = 1 << 48 // sets these numbers apart from other clients' lower row numbers
	rowChecksumBits = 16
)

// RowNumbers numbers the rows of an import for the server, in one pass over the input. The zero
// value is ready to use.
//
// The server stores no ids, so an undo reports only row numbers. Each number includes a checksum of
// all ids up to its row, which shows whether a file is the one that was imported. A checksum of a
// single id would reveal something about that id.
type RowNumbers struct{ checksum uint32 }

// Next returns the next row's number, given its 1-based position and its id.
func (n *RowNumbers) Next(position uint64, id string) uint64 {
	n.checksum = crc32.Update(n.checksum, crc32.IEEETable, []byte(id+"\n"))
	checksum := uint64(n.checksum >> (32 - rowChecksumBits))
	return minRowNumber + position<<rowChecksumBits + checksum
}

// RowPosition extracts the row's position from a row number.
func RowPosition(number uint64) uint64 {
	if number < minRowNumber {
		return number
	}
	return (number - minRowNumber) >> rowChecksumBits
}
