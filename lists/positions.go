package lists

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/consentd/consentd/internal/lib/textfile"
)

// This file reads tables without a header, whose columns the caller names by position.

// positionPrefix is the prefix of generated column names.
const positionPrefix = "column "

// positionName returns the generated name of a column. The first one is "column 1".
func positionName(c column) string { return positionPrefix + strconv.Itoa(int(c)+1) }

// parsePosition returns the column that a name such as "2" or "column 2" stands for, or noColumn.
func parsePosition(name string) column {
	digits := strings.TrimPrefix(strings.TrimSpace(name), positionPrefix)
	position, err := strconv.Atoi(digits)
	if err != nil || position < 1 || digits != strconv.Itoa(position) {
		return noColumn
	}
	return column(position - 1)
}

// headerForPosition decides whether the first row is a header when the id column is given as a
// number. If in doubt, it treats the row as data, so that no person is dropped. firstData is the
// index of the first row with a contact, or -1.
func headerForPosition(name string, rows []textfile.Record, firstData int) headerCandidate {
	first, at := rows[0], parsePosition(name)
	if firstData > 0 {
		above := rows[firstData-1]
		named := slices.IndexFunc(above.Cells, equalName(name))
		if holdsContact(cellOf(rows[firstData], column(named))) {
			return headerCandidate{row: above, hasKnownColumn: true, hasDataBelow: true}
		}
	}

	hasName := slices.ContainsFunc(first.Cells, equalName(name))
	isNamedSo := hasName && (numbersColumns(first.Cells) || !isNumber(strings.TrimSpace(name)))
	if firstData != 0 && (isNamedSo || isNameOfIDs(at, rows)) {
		return headerCandidate{row: first, hasKnownColumn: true}
	}
	return headerCandidate{row: first, isData: true}
}

// isNameOfIDs reports whether the first cell of a column is a name such as user_id, rather than an
// id.
func isNameOfIDs(at column, rows []textfile.Record) bool {
	cells := make([]textfile.Record, len(rows))
	for i, row := range rows {
		cells[i].Cells = []string{cellOf(row, at)}
	}

	first := soleCell(cells[0])
	isAboveContacts := len(rows) > 1 && rowHoldsContact(cells[1]) && columnWord.MatchString(first)
	isName := isSubjectName(first) || beginsWithName(cells) || isAboveContacts
	return isName && !beginsWithLookalike(cells)
}

// cellOf returns a record's cell, or "" if the record lacks the column.
func cellOf(r textfile.Record, at column) string {
	if int(at) >= len(r.Cells) {
		return ""
	}
	return at.cell(r.Cells)
}

// numbersColumns reports whether a header consists of consecutive numbers from 0 or 1, as pandas
// writes for unnamed columns. Named columns may follow.
func numbersColumns(header []string) bool {
	if len(header) == 0 {
		return false
	}
	if len(header) > 1 && header[0] == "" { // skip the unnamed index column
		header = header[1:]
	}

	start := slices.Index([]string{"0", "1"}, header[0])
	for i, name := range header {
		mustCount := i <= start || isNumber(name)
		if mustCount && name != strconv.Itoa(start+i) {
			return false
		}
	}
	return start >= 0 && len(header) > start
}

// syntheticHeader generates column names for a table without a header from its first row.
func syntheticHeader(o *Options, cells []string) ([]string, error) {
	subject, err := findUnnamedSubject(o, cells)
	if err != nil {
		return nil, err
	}

	header := make([]string, len(cells))
	for i := range header {
		header[i] = positionName(column(i))
	}
	header[subject] = "subject"
	return header, nil
}

// findUnnamedSubject picks the id column of a headerless table, given its first row. In order of
// preference, it uses the position in Options.Column, the only column, the only email column, or
// the only phone column.
func findUnnamedSubject(o *Options, cells []string) (column, error) {
	switch at := parsePosition(o.Column); {
	case int(at) >= len(cells):
		return noColumn, fmt.Errorf("missing header row, and column %d is out of range "+
			"(maximum %d): check the position and the delimiter", at+1, len(cells))
	case at != noColumn:
		return at, nil
	}

	// Selecting columns by name requires a real header.
	readsByName := !o.SubjectsOnly && o.Format != Auto
	if o.Column != "" || readsByName {
		return noColumn, errNoHeader
	}
	if len(cells) == 1 {
		return 0, nil
	}

	isSubject := hasAddress
	if !slices.ContainsFunc(cells, hasAddress) {
		isSubject = looksLikePrefixedPhone
	}
	subject := slices.IndexFunc(cells, isSubject)
	if subject < 0 || slices.ContainsFunc(cells[subject+1:], isSubject) {
		return noColumn, errNoHeader
	}
	return column(subject), nil
}

// widenHeader extends a generated header to the longest row, for variable-length rows such as "user
// item item …". It does so only if the ids are in the first column, where a stray delimiter can't
// shift them.
func (f *file) widenHeader(head []textfile.Record) error {
	isUneven := slices.ContainsFunc(head, func(r textfile.Record) bool {
		return !isBlank(r) && len(r.Cells) != len(f.header)
	})
	if !f.noHeader || parsePosition(f.options.Column) != 0 || !isUneven {
		return nil
	}

	return f.eachRecord(func(r textfile.Record) bool {
		for len(f.header) < len(r.Cells) {
			f.header = append(f.header, positionName(column(len(f.header))))
		}
		return true
	})
}
