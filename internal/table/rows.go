package table

import (
	"errors"
	"io"
	"slices"
	"strings"

	"github.com/consentd/consentd/internal/lib/textfile"
	"github.com/consentd/consentd/internal/table/rowerr"
	"github.com/consentd/consentd/internal/table/xlsx"
)

// Rows iterates over the records below a file's header, without rulers and footers.
type Rows struct {
	records RecordSource
	file    *File
	width   int
	escaped []IDColumn // the columns whose spreadsheet escape, a leading ', is removed

	hasEnded bool // the row count footer was read
	line     int  // of the latest row
	isUneven bool // the latest row had more or fewer cells than the header
}

// Rows returns the rows in an inspected file's content. width is the number of the columns in
// Header that the file itself has.
func (f *File) Rows(in io.Reader, width int) (*Rows, error) {
	records, err := f.Records(in)
	if err != nil {
		return nil, err
	}
	rows := &Rows{records: records, file: f, width: width}
	if isReport(f.Header) {
		rows.escaped = f.idColumns()
	}
	if f.NoHeader || f.IsObjects {
		return rows, nil
	}

	head, err := records.Next()
	if err == nil && (head.Line != f.StartLine ||
		!slices.Equal(head.Cells[:min(len(head.Cells), len(f.Head))], f.Head)) {
		return nil, errChanged
	}
	return rows, changedIfEOF(err)
}

// Next returns the next row, or io.EOF after the last.
func (t *Rows) Next() (textfile.Record, error) {
	for {
		r, err := t.records.Next()
		if err != nil {
			return r, err
		}
		if t.isRow(r) {
			t.line, t.isUneven = r.Line, t.hasOtherWidth(r)
			return r, nil
		}
	}
}

// hasOtherWidth reports whether a record has more or fewer cells than the file's format requires.
func (t *Rows) hasOtherWidth(r textfile.Record) bool {
	f := t.file
	switch {
	case len(r.Cells) == t.width, r.Err != nil, IsBlank(r):
		return false
	case f.Sheet != nil:
		return false // a sheet omits the empty cells at the end of a row
	}

	// Rows that start with the id may have any length if there is no header: see widenHeader.
	return !f.NoHeader || ParsePosition(f.options.Column) != 0
}

// Unescape returns a row's cells with the ids unescaped, if the table is a report. It doesn't
// modify its argument.
func (t *Rows) Unescape(cells []string) []string {
	for i := range t.escaped {
		at := t.escaped[i].Column
		if id, isEscaped := UnescapeID(cells[at]); isEscaped {
			cells = slices.Clone(cells)
			cells[at] = id
		}
	}
	return cells
}

// lastObject returns the raw JSON of the latest row, or "" if the file isn't JSON.
func (t *Rows) lastObject() string {
	if objects, isJSON := t.records.(*objectReader); isJSON {
		return objects.text
	}
	return ""
}

// TrimCells removes the empty cells beyond a table's width, which spreadsheets add.
func TrimCells(cells []string, width int) []string {
	for len(cells) > width && cells[len(cells)-1] == "" {
		cells = cells[:len(cells)-1]
	}
	return cells
}

// PadCells adds empty cells to a row that is narrower than its table.
func PadCells(cells []string, width int) []string {
	return append(slices.Clip(cells), make([]string, max(0, width-len(cells)))...)
}

// RecordSource returns the records of a table, and io.EOF after the last.
type RecordSource interface {
	Next() (textfile.Record, error)
}

// Records returns the records of the table, starting with the header if it has one.
func (f *File) Records(in io.Reader) (RecordSource, error) {
	if f.Sheet != nil {
		sheet := &sheetRecords{rows: f.Sheet.Rows(in, f.StartLine), file: f}
		if !f.NoHeader {
			sheet.header = f.StartLine
		}
		sheet.rows.FillMerged(sheet.header)
		return sheet, nil
	}
	if f.IsObjects {
		return f.objects(in), nil
	}

	lines := f.Lines(in)
	for range f.StartLine - 1 {
		if _, err := lines.Next(); err != nil {
			return nil, changedIfEOF(err)
		}
	}
	return textfile.NewRecords(lines, f.Delimiter), nil
}

// EachRecord calls visit for each record below the header, until visit returns false.
func (f *File) EachRecord(visit func(textfile.Record) bool) error {
	return f.Read(func(in io.Reader) error {
		records, err := f.Records(in)
		if err != nil {
			return err
		}
		isHeader := !f.NoHeader && !f.IsObjects
		return Each(records.Next, func(r textfile.Record) bool {
			skipped := isHeader || IsBlank(r)
			isHeader = false
			return skipped || visit(r)
		})
	})
}

// Each calls visit for each item from next, until visit returns false or the items are exhausted.
func Each[T any](next func() (T, error), visit func(T) bool) error {
	for {
		item, err := next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil || !visit(item) {
			return err
		}
	}
}

// changedIfEOF maps io.EOF to errChanged. An early EOF means that the file has shrunk since it was
// inspected.
func changedIfEOF(err error) error {
	if errors.Is(err, io.EOF) {
		return errChanged
	}
	return err
}

// sheetRecords converts the rows of a sheet into records. A row's comments and formatting, such as
// strikethrough, become extra columns after the table's own.
type sheetRecords struct {
	rows   *xlsx.Rows
	file   *File
	header int // the header's line, or 0
}

// Next returns the next record, or io.EOF after the last.
func (s *sheetRecords) Next() (textfile.Record, error) {
	row, err := s.rows.Next()
	if err != nil {
		return textfile.Record{}, err
	}
	if row.Line == s.header {
		row.Marks = xlsx.MarkNames
	}
	if row.Err == nil && len(s.file.marks) > 0 {
		columns := s.file.marksAt
		row.Cells = PadCells(row.Cells, columns)
		marks := make([]string, len(s.file.marks))
		for at, i := range s.file.marks {
			marks[at] = row.Marks[i]
		}
		row.Cells = slices.Insert(row.Cells, columns, marks...)
	}
	return textfile.Record{Line: row.Line, Cells: row.Cells, Err: row.Err}, nil
}

// isRow reports whether a record below the header is data rather than a ruler or footer.
func (t *Rows) isRow(r textfile.Record) bool {
	f := t.file
	if IsBlank(r) {
		// An empty line is an empty cell only if there is one column.
		hasAllCells := len(r.Cells) >= t.width
		return f.options.KeepBlank && f.Sheet == nil && hasAllCells && !t.hasEnded
	}
	if len(r.Cells) != 1 {
		return true
	}

	switch text := r.Cells[0]; text[0] {
	case '(', 'o':
		t.hasEnded = textfile.IsRowCount(text)
		return !t.hasEnded
	case '-':
		return r.Line != f.StartLine+1 || f.NoHeader || !isRuler(r)
	case '+':
		return !isRuler(r)
	}
	return true
}

// TooManyCells returns the error for a row that is wider than its table.
func TooManyCells(cells, width int) error {
	return rowerr.New(rowerr.UnreadableRow, "the row has %d cells, expected %d", cells, width)
}

// JoinCells repairs a row with too many cells by rejoining text that was split at an unquoted ", ".
// It returns nil if the row isn't too long, or if the result has the wrong width.
func JoinCells(cells []string, columns int) []string {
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
