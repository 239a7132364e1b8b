package lists

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/consentd/consentd/internal/lib/textfile"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// recordSource returns the records of a table, and io.EOF after the last.
type recordSource interface {
	Next() (textfile.Record, error)
}

// tableRows iterates over the rows of a table.
type tableRows struct {
	records       recordSource
	file          *file
	optOutColumns []column // opt-out columns that may list other people's addresses, in order

	subjects *subjectReader  // parses a row's id; nil while the columns are being analyzed
	escaped  []subjectReader // id columns whose spreadsheet escape (a leading ') is removed

	hasEnded bool // the row count footer was read
	isUneven bool // the last row had more or fewer cells than the header
}

// unevenRows counts the rows that are wider or narrower than their header. An unquoted delimiter or
// line break moves ids to other columns.
type unevenRows struct {
	count int
	file  string // of the first row
	line  int
}

func (u *unevenRows) add(row *Row) {
	if u.count == 0 {
		u.file, u.line = row.File, row.Line
	}
	u.count++
}

// warning describes the rows, or returns "" if there are none.
func (u *unevenRows) warning() string {
	if u.count == 0 {
		return ""
	}

	rows := "1 row has"
	if u.count > 1 {
		rows = fmt.Sprintf("%d rows have", u.count)
	}
	return fmt.Sprintf("%s more or fewer cells than the header, first in line %d of %s. An id in "+
		"the wrong column may hide an opt-out: quote the cells that contain a delimiter or a line "+
		"break", rows, u.line, u.file)
}

// isUneven reports whether a record has more or fewer cells than the file's format requires.
func (f *file) isUneven(rec textfile.Record) bool {
	switch {
	case len(rec.Cells) == f.width(), rec.Err != nil, isBlank(rec):
		return false
	case f.sheet != nil:
		return false // a sheet omits the empty cells at the end of a row
	}

	// Rows that start with the id may have any length if there is no header: see widenHeader.
	return !f.noHeader || parsePosition(f.options.Column) != 0
}

// width returns the number of columns in the table itself, excluding those derived from key=value
// directories and those that hold text beside the table.
func (f *file) width() int { return f.ownColumns() - f.beside }

func (t *tableRows) next(row *Row) error {
	for {
		rec, err := t.records.Next()
		if err != nil {
			return err
		}
		if t.isRow(rec) {
			t.isUneven = t.file.isUneven(rec)
			t.read(row, rec)
			row.addUnescapedIDs()
			row.LostOptOut = row.LostOptOut || t.file.hidesOptOut(row)
			return nil
		}
	}
}

// read parses rec into row, overwriting its contents.
func (t *tableRows) read(row *Row, rec textfile.Record) {
	*row = Row{Line: rec.Line}
	if rec.Err != nil {
		row.Err = unreadableRow(rec.Err)
		return
	}

	// If an unquoted comma has split a cell, rejoin it, and use only the row's opt-outs.
	width := t.file.width()
	cells := rec.Cells
	if joined := joinCells(cells, width); joined != nil {
		row.Fields = t.file.completeCells(joined)
		t.readDenials(row, tooManyCells(len(cells), width))
		if row.Err != nil {
			row.Subject = ""
			row.Fields = nil
		}
		return
	}

	for len(cells) > width && cells[len(cells)-1] == "" {
		cells = cells[:len(cells)-1] // spreadsheets add empty cells at the end
	}
	if beyond := len(cells) - t.file.ownColumns(); beyond > 0 {
		t.file.beyond = max(t.file.beyond, beyond)
		if t.file.options.SubjectsOnly {
			row.Err = tooManyCells(len(cells), width)
			return
		}
		row.Err = rowError(reasonLostDenial, "the row has %d extra cells, which may contain an "+
			"opt-out: name their columns in the header", beyond)
		return
	}

	cells = t.file.completeCells(cells)
	row.Fields = cells
	t.readCells(row, cells)
	if row.Err == nil && slices.ContainsFunc(row.Events, isConsent) && t.hasRemark(row) {
		row.keepDenials(errBesideAddress)
	}
}

func tooManyCells(cells, width int) error {
	return rowError(reasonUnreadableRow, "the row has %d cells, expected %d", cells, width)
}

// findOptOutColumns returns the opt-out columns, except those that record who made the change.
func findOptOutColumns(header []string) []column {
	isBy := func(word string) bool {
		return slices.Contains([]string{"by", "von", "durch", "par", "por", "da", "door"}, word)
	}

	var found []column
	for i, name := range header {
		p := parseName(name)
		const noWords = notWord | noWord | endedWord
		isNo := p.has(noWords) && p.isOnly(noWords|reachWords|wishWord)
		namesOptOut := p.has(denialWords) && p.isOnly(denialWords|otherWord|channelWords)

		// Skip columns such as "Unsubscribed by", which name whoever made the change.
		nameWords := strings.Fields(strings.ToLower(name))
		if (isNo || namesOptOut) && !slices.ContainsFunc(nameWords, isBy) {
			found = append(found, column(i))
		}
	}
	return found
}

// readCells reads a row with its aliases.
func (t *tableRows) readCells(row *Row, cells []string) {
	cells = unescapeIDs(t.file.withoutMissingMarks(cells), t.escaped)
	t.readByLayout(row, cells)
	if t.subjects == nil {
		return
	}

	for i := range t.subjects.aliases {
		ids, err := t.subjects.aliases[i].readAliases(cells)
		row.AlsoKnownAs = append(row.AlsoKnownAs, ids...)
		row.Err = cmp.Or(row.Err, err)
	}
}

// readByLayout reads a row with the file's layout. It also handles other people's addresses in an
// opt-out column, or in a note such as "anna@example.org wants no mail" in a row without an id.
// Such an opt-out is recorded for that address, not for the row's person.
func (t *tableRows) readByLayout(row *Row, cells []string) {
	t.file.layout.read(row, cells)
	mayNameOthers := row.Subject == "" || len(t.optOutColumns) > 0
	if t.file.options.SubjectsOnly || !mayNameOthers {
		return
	}

	var denials []*consentv1.Event
	own := slices.Clone(cells)
	for c, cell := range cells {
		_, isOptOutColumn := slices.BinarySearch(t.optOutColumns, column(c))
		if !isOptOutColumn && (row.Subject != "" || !deniesAddress(cell)) {
			continue
		}
		for _, address := range findAddresses(cell) {
			if own[c] = ""; normalizeSubject(address) == normalizeSubject(row.Subject) {
				return
			}
			b := eventBuilder{options: t.file.options, subject: address}
			denials = append(denials, b.addEvent(consentv1.EventKind_EVENT_KIND_WITHDRAWN, interval{}))
		}
	}
	if len(denials) == 0 {
		return
	}
	*row = Row{Line: row.Line, Fields: row.Fields}
	if t.file.layout.read(row, own); row.Err != nil {
		row.Err, row.LeftOut = nil, row.Err
	}
	if row.Subject == "" {
		row.Subject, row.LeftOut = denials[0].GetSubject(), nil
	}
	row.Events = append(row.Events, denials...)
}

// deniesAddress reports whether a cell contains both an address and an opt-out remark.
func deniesAddress(cell string) bool {
	if !strings.Contains(cell, "@") || isPlainAddress(strings.TrimSpace(cell)) {
		return false
	}
	p := words().parse(remarkBeside(cell))
	return p.remark("").denial != statusMissing
}

var errBesideAddress = rowError(reasonUnknownStatus, "the text next to the address may be an "+
	"opt-out: move it to a separate column")

// hasRemark reports whether the id cell has extra text next to the address or phone number. The
// row's consent is then ignored.
func (t *tableRows) hasRemark(r *Row) bool {
	subject, country := strings.TrimSpace(r.Subject), t.file.options.Country
	isAddress := strings.Contains(subject, "@")
	if !isAddress && !strings.HasPrefix(subject, "+") {
		return false
	}
	at := slices.IndexFunc(r.Fields, func(cell string) bool {
		if isAddress {
			return strings.Contains(cell, subject)
		}
		found, _ := findPhones(cell, country)
		return slices.Contains(found, subject)
	})
	if at < 0 || strings.TrimSpace(r.Fields[at]) == subject {
		return false
	}
	// If the whole cell parses as a phone number, extra text such as an extension isn't a remark.
	if _, err := parsePhone(r.Fields[at], country); err == nil {
		return false
	}
	remark := remarkBeside(r.Fields[at])
	return remark != "" && !deniesOthers(remark, t.file.options.channel())
}

// joinCells repairs a row with too many cells by rejoining text that was split at an unquoted ", ".
// It returns nil if the row isn't too long, or if the result has the wrong width.
func joinCells(cells []string, columns int) []string {
	if len(cells) <= columns {
		return nil
	}

	var joined []string
	for i, cell := range cells {
		if i > 0 && strings.HasPrefix(cell, " ") {
			joined[len(joined)-1] += "," + cell
		} else {
			joined = append(joined, cell)
		}
	}
	if len(joined) != columns {
		return nil
	}
	return joined
}

// readDenials reads a row that isn't reliable, such as one with too many cells. Only its opt-outs
// are used.
func (t *tableRows) readDenials(row *Row, why error) {
	t.readCells(row, row.Fields)
	row.keepDenials(why)
}

// keepDenials discards all of an unreliable row's events except its opt-outs.
func (r *Row) keepDenials(why error) {
	events := onlyDenials(r.Events)
	r.Events, r.Err, r.LeftOut = events, nil, why
	if len(events) == 0 {
		r.Events, r.Err, r.LeftOut = nil, why, nil
	}
	r.Undecided = len(events) > 0 && !slices.ContainsFunc(events,
		func(e *consentv1.Event) bool { return r.OtherChannel(e) == "" })
}
