package textfile

import "errors"

// Problem classifies why a file can't be read as a list, so that the console can localize the error
// without matching on its text.
type Problem int

// The known problems. The zero Problem means that an error isn't classified.
const (
	Empty Problem = iota + 1
	TooLarge
	LegacyWorkbook
	OtherSpreadsheet
	PDF
	Image
	RTF
	VCard
	Compressed
	Encrypted
	ZIPWithoutLists
	UnreadableOptOuts
	OptOutsWithoutIDs
	DuplicateColumn
)

type problemError struct {
	error
	problem Problem
}

func (e *problemError) Unwrap() error { return e.error }

// Wrap classifies err as p, without changing its message.
func (p Problem) Wrap(err error) error { return &problemError{err, p} }

// ProblemOf returns the first classification in err's chain, or zero.
func ProblemOf(err error) Problem {
	if classified, found := errors.AsType[*problemError](err); found {
		return classified.problem
	}
	return 0
}
