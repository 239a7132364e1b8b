package table

import (
	"errors"
	"slices"
	"strconv"
	"strings"

	"github.com/consentd/consentd/internal/lib/textfile"
	"github.com/consentd/consentd/internal/table/colname"
	"github.com/consentd/consentd/internal/table/idcell"
)

// maxHeaderRows limits the search for the header, which may follow titles, dates and notes.
const maxHeaderRows = 50

// ErrNoHeader is returned for a table that starts with data.
var ErrNoHeader = errors.New(
	"missing header row: add column names, such as email and name, or specify the position " +
		"of the id column")

// headerCandidate is a possible header of a table.
type headerCandidate struct {
	row            textfile.Record // the header, or the first row if there is none
	hasKnownColumn bool            // contains a known or requested id column
	isData         bool            // the row is data: there is no header
	isEven         bool            // all data rows have the same number of cells
	hasDataBelow   bool            // later rows contain addresses or phone numbers
	hasRowNames    bool            // data rows start with an unnamed row number
}

// findHeader finds the header in the first rows of a table. It is the first row above the data that
// names an id column or a column from the options. Otherwise it is the row with the most cells,
// because titles have fewer. It returns false if all rows are blank.
func findHeader(o *Options, rows []textfile.Record) (headerCandidate, bool) {
	rows = slices.DeleteFunc(slices.Clone(rows), IsBlank)
	if len(rows) == 0 {
		return headerCandidate{}, false
	}

	// The first row with an email address or phone number is data, so the header must precede it.
	firstData := slices.IndexFunc(rows, RowHoldsContact)
	above := rows
	if firstData >= 0 {
		above = rows[:firstData]
	}
	hasDataBelow := firstData > 0

	if o.NoHeader {
		return headerCandidate{row: rows[0], isData: true}, true
	}
	if ParsePosition(o.Column) != NoColumn {
		return headerForPosition(o.Column, rows, firstData), true
	}
	if firstData < 0 && namesFirstID(o.Column, rows) {
		return headerCandidate{row: rows[0], isData: true, hasKnownColumn: true}, true
	}
	if row, found := rowWithKnownColumn(o, above, firstData >= 0); found {
		return headerCandidate{row: row, hasKnownColumn: true, hasDataBelow: hasDataBelow}, true
	}
	if firstData == 0 {
		uneven := func(r textfile.Record) bool { return len(r.Cells) != len(rows[0].Cells) }
		return headerCandidate{
			row:    rows[0],
			isData: true,
			isEven: !slices.ContainsFunc(rows, uneven),
		}, true
	}

	isIDBesideIndex := len(rows[0].Cells) == 2 && SoleIDColumn(rows[0].Cells) != NoColumn
	if isIDBesideIndex {
		return headerCandidate{row: rows[0], hasDataBelow: hasDataBelow}, true
	}

	widest := widestRow(above, hasDataBelow)
	if CountFilled(widest.Cells) > 1 || widest.Err != nil {
		return headerCandidate{row: widest, hasDataBelow: hasDataBelow}, true
	}
	return singleColumnHeader(o, rows, firstData), true
}

// rowWithKnownColumn returns the first row that contains o.Column or, if that is unset, a known id
// column name.
func rowWithKnownColumn(o *Options, rows []textfile.Record, hasContacts bool) (
	textfile.Record, bool) {
	isKnown := colname.IsSubject
	if o.Column != "" {
		isKnown = colname.Equal(o.Column)
	}

	for i, row := range rows {
		if !slices.ContainsFunc(row.Cells, isKnown) {
			continue
		}

		// In a one-column list, a known column name such as "mail" may just be an id if an earlier
		// row is also a single word.
		mayBeID := !hasContacts && len(row.Cells) <= 1 &&
			slices.ContainsFunc(rows[:i], isSingleWord)
		if !mayBeID {
			return row, true
		}
	}
	return textfile.Record{}, false
}

// widestRow returns the row with the most non-empty cells. If hasDataBelow is false, the input may
// include data rows, so the search stops at the first row with at least two non-empty cells.
func widestRow(rows []textfile.Record, hasDataBelow bool) textfile.Record {
	widest := rows[0]
	for _, row := range rows[1:] {
		filled := CountFilled(widest.Cells)
		mayBeReplaced := widest.Err == nil && (hasDataBelow || filled <= 1)
		if mayBeReplaced && CountFilled(row.Cells) > max(1, filled) {
			widest = row
		}
	}
	return widest
}

// singleColumnHeader finds the header of a list that has one column of unknown name. firstData is
// the index of the first row with a contact, or -1.
func singleColumnHeader(o *Options, rows []textfile.Record, firstData int) headerCandidate {
	if o.Column == "" && beginsWithLookalike(rows) {
		return headerCandidate{row: rows[0], isData: true}
	}
	if beginsWithName(rows) {
		return headerCandidate{row: rows[0]}
	}

	// In a list of ids, treat a word in the first row as an id. Dropping a person is worse than
	// mistaking a header for an id.
	mayLackHeader := !o.ReadsAllColumns && o.Column == ""
	isFirstID := mayLackHeader && firstData == 1 && isSingleWord(rows[0])

	// If the list ends in an unbroken run of addresses or phone numbers, use the row above the run
	// as the header, and treat earlier rows as titles. Don't do so if an earlier row is a single
	// word, which may be an id.
	if firstData > 0 && !isFirstID {
		lacksContact := func(r textfile.Record) bool { return !RowHoldsContact(r) }
		onlyContactsFollow := !slices.ContainsFunc(rows[firstData:], lacksContact)
		if onlyContactsFollow && !slices.ContainsFunc(rows[:firstData-1], isSingleWord) {
			return headerCandidate{row: rows[firstData-1]}
		}
	}
	return headerCandidate{row: rows[0], isData: mayLackHeader}
}

// RowHoldsContact reports whether a row has an email address or a phone number.
func RowHoldsContact(r textfile.Record) bool {
	return slices.ContainsFunc(r.Cells, idcell.HoldsContact)
}

// isSingleWord reports whether a row is a single word, such as an id. Titles have several words.
func isSingleWord(r textfile.Record) bool {
	return CountFilled(r.Cells) == 1 && len(strings.Fields(strings.Join(r.Cells, ""))) == 1
}

// readHead reads up to maxHeaderRows lines. If the first line is a spreadsheet directive such as
// "sep=;", it skips that line and returns the delimiter in sep.
func readHead(lines *textfile.Lines) (head []textfile.Line, sep string, err error) {
	err = Each(lines.Next, func(l textfile.Line) bool {
		if l.Number == 1 {
			if sep = textfile.StatedDelimiter(l.Text); sep != "" {
				return true
			}
		}
		if l.TooLong || strings.TrimSpace(l.Text) != "" || len(head) > 0 {
			head = append(head, l)
		}
		return len(head) < maxHeaderRows
	})
	switch {
	case err != nil:
	case len(head) == 0:
		err = ErrEmpty
	case strings.ContainsRune(head[0].Text, 0):
		err = textfile.ErrNoText
	}
	return head, sep, err
}

// isBetterThan compares the headers that two delimiters produced.
func (h headerCandidate) isBetterThan(other headerCandidate) bool {
	switch {
	case (h.row.Err == nil) != (other.row.Err == nil):
		return h.row.Err == nil
	case h.hasKnownColumn != other.hasKnownColumn:
		return h.hasKnownColumn
	case h.hasKnownColumn && h.row.Line != other.row.Line:
		return h.row.Line < other.row.Line
	case h.hasDataBelow != other.hasDataBelow:
		return h.hasDataBelow
	case h.isEven != other.isEven:
		return h.isEven
	}
	return CountFilled(h.row.Cells) > CountFilled(other.row.Cells)
}

// headerForPosition decides whether the first row is a header when the id column is given as a
// number. If in doubt, it treats the row as data, so that no person is dropped. firstData is the
// index of the first row with a contact, or -1.
func headerForPosition(name string, rows []textfile.Record, firstData int) headerCandidate {
	first, at := rows[0], ParsePosition(name)
	if firstData > 0 {
		above := rows[firstData-1]
		named := slices.IndexFunc(above.Cells, colname.Equal(name))
		if idcell.HoldsContact(CellOf(rows[firstData], Column(named))) {
			return headerCandidate{row: above, hasKnownColumn: true, hasDataBelow: true}
		}
	}

	hasName := slices.ContainsFunc(first.Cells, colname.Equal(name))
	isNamedSo := hasName && (NumbersColumns(first.Cells) || !idcell.IsNumber(strings.TrimSpace(name)))
	if firstData != 0 && (isNamedSo || isNameOfIDs(at, rows)) {
		return headerCandidate{row: first, hasKnownColumn: true}
	}
	return headerCandidate{row: first, isData: true}
}

// isNameOfIDs reports whether the first cell of a column is a name such as user_id, rather than an
// id.
func isNameOfIDs(at Column, rows []textfile.Record) bool {
	cells := make([]textfile.Record, len(rows))
	for i, row := range rows {
		cells[i].Cells = []string{CellOf(row, at)}
	}

	first := soleCell(cells[0])
	isAboveContacts := len(rows) > 1 && RowHoldsContact(cells[1]) && columnWord.MatchString(first)
	isName := colname.IsSubject(first) || beginsWithName(cells) || isAboveContacts
	return isName && !beginsWithLookalike(cells)
}

// NumbersColumns reports whether a header consists of consecutive numbers from 0 or 1, as pandas
// writes for unnamed columns. Named columns may follow.
func NumbersColumns(header []string) bool {
	if len(header) == 0 {
		return false
	}
	if len(header) > 1 && header[0] == "" { // skip the unnamed index column
		header = header[1:]
	}

	start := slices.Index([]string{"0", "1"}, header[0])
	for i, name := range header {
		mustCount := i <= start || idcell.IsNumber(name)
		if mustCount && name != strconv.Itoa(start+i) {
			return false
		}
	}
	return start >= 0 && len(header) > start
}
