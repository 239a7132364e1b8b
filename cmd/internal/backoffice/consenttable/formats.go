package consenttable

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/consentd/consentd/internal/lib/dates"
	"github.com/consentd/consentd/internal/lib/textfile"
	"github.com/consentd/consentd/internal/table"
)

// column is a column that the layout names.
type column struct {
	name, flag string
	zone       dates.ColumnZone
	// isSeen is set once the column appears in any file. JSON Lines files have no header, and
	// BigQuery omits null fields, so a misspelled name can be detected only after the last row.
	isSeen bool
}

// cellReader reads the rows of one file.
type cellReader interface {
	// next reads a row into cells, one per layout column, and returns its line number. It returns
	// io.EOF at the end of the file. For a malformed row it returns a *problem, and reading can
	// continue.
	next(cells []string) (line int, err error)
	// mayBeEscaped reports whether a cell may have escapes that next hasn't decoded.
	mayBeEscaped(cell string) bool
}

// newCellReader detects a file's format and returns a reader for it, or io.EOF if it is empty.
// titles is the number of lines with text that it skipped above the header.
func newCellReader(
	f *table.File, content io.Reader, parser *rowParser,
) (_ cellReader, titles int, _ error) {
	if f.Sheet != nil {
		return newSheetReader(f, content, parser)
	}

	lines := f.Lines(content)
	start, err := lines.Start()
	if err != nil {
		return nil, 0, err
	}
	columns, text := parser.columns, bytes.TrimSpace(start)
	objects := newJSONReader(lines, columns)
	if bytes.HasPrefix(text, []byte("{")) {
		return objects, 0, nil
	}

	// An API returns [] on a day without rows. Like a bare header, it isn't a failed export.
	if table.IsEmptyArray(start) {
		for i := range columns {
			columns[i].isSeen = true
		}
		return noRows{}, 0, nil
	}

	header := findHeader(string(start), columns)
	switch {
	case bytes.HasPrefix(text, []byte("```")):
		return nil, 0, errors.New("found a Markdown code block: remove the lines with ```")
	case header.found == len(columns):
	case bytes.HasPrefix(text, []byte("[")):
		return nil, 0, errors.New("JSON arrays aren't supported: convert the file to JSON Lines, " +
			"such as with jq -c '.[]'")
	case bytes.Contains(text, []byte("\n{\"")):
		return objects, 0, nil // the reader reports the lines above the first object
	}

	for range header.line - 1 {
		if _, err := lines.Next(); err != nil {
			return nil, 0, err
		}
	}
	rows, err := newCSVReader(textfile.NewRecords(lines, header.delimiter), header.delimiter, columns)
	if err != nil {
		return nil, 0, err
	}
	titles, err = countTitles(header.above, rows, parser)
	return rows, titles, err
}

// newSheetReader is like newCellReader for a workbook's sheet. Its header is the first row with the
// id column.
func newSheetReader(f *table.File, content io.Reader, parser *rowParser) (cellReader, int, error) {
	err := f.Inspect(&table.Options{Column: parser.columns[idColumn].name})
	switch {
	case errors.Is(err, table.ErrEmpty):
		return nil, 0, io.EOF
	case f.Sheet.Hidden:
		return nil, 0, f.HiddenError()
	case errors.Is(err, table.ErrNoHeader):
		return nil, 0, fmt.Errorf("%w %q: add a header", errNoColumn, parser.columns[idColumn].name)
	case err != nil:
		return nil, 0, err
	}

	records, err := f.Records(content)
	if err != nil {
		return nil, 0, err
	}
	rows, err := newCSVReader(sheetRecords{records, len(f.Header)}, ",", parser.columns)
	if err != nil {
		return nil, 0, err
	}

	above := f.Titles()
	for i := range above {
		above[i].Cells = table.PadCells(above[i].Cells, len(f.Header))
	}
	titles, err := countTitles(above, rows, parser)
	return rows, titles, err
}

// sheetRecords adds the empty cells that a sheet omits at the end of a row.
type sheetRecords struct {
	table.RecordSource
	width int
}

func (s sheetRecords) Next() (textfile.Record, error) {
	record, err := s.RecordSource.Next()
	if record.Err == nil {
		record.Cells = table.PadCells(record.Cells, s.width)
	}
	return record, err
}

func (sheetRecords) FirstLine() string { return "" }

// noRows reads a table without rows.
type noRows struct{}

func (noRows) next([]string) (int, error) { return 0, io.EOF }
func (noRows) mayBeEscaped(string) bool   { return false }

// headerPlace is a candidate for a file's header.
type headerPlace struct {
	delimiter    string
	line         int
	found, width int // the number of the layout's columns, and of all cells
	above        []textfile.Record
}

// findHeader returns the first line of a file's start that has all columns. If there is none, it
// returns the closest match, for the error message.
func findHeader(start string, columns []column) headerPlace {
	var lines []textfile.Line
	for i, text := range strings.Split(start, "\n") {
		text = strings.TrimSuffix(text, "\r")
		lines = append(lines, textfile.Line{Number: i + 1, Text: text, End: "\n"})
	}

	delimiters := []string{",", "\t", ";", "|"}
	if stated := textfile.StatedDelimiter(lines[0].Text); stated != "" {
		delimiters, lines = slices.Insert(delimiters, 0, stated), lines[1:]
	}

	best := headerPlace{delimiter: delimiters[0]}
	for _, delimiter := range delimiters {
		records := textfile.Split(lines, delimiter)
		for i, record := range records {
			next := headerPlace{delimiter, record.Line, 0, len(record.Cells), records[:i]}
			for _, c := range columns {
				next.found += min(1, len(positionsOf(c.name, record.Cells)))
			}

			rank := cmp.Or(next.found-best.found, best.line-next.line, next.width-best.width)
			if hasText(record) && (best.line == 0 || rank > 0) {
				best = next
			}
		}
	}
	return best
}

// countTitles counts the records above a header. It fails if one of them has an answer, as after
// sorting a file, because skipping that row could lose an opt-out.
func countTitles(above []textfile.Record, rows *csvReader, parser *rowParser) (n int, _ error) {
	var parsed row
	cells := make([]string, len(parser.columns))
	for _, record := range above {
		if hasText(record) {
			n++
		}
		if rows.pick(cells, record) != nil {
			continue
		}

		_ = parser.parse(&parsed, cells) // an answer counts even if its time is invalid
		if parsed.hasAnswer() {
			return 0, fmt.Errorf("line %d is a row above the header: move the header to the top",
				record.Line)
		}
	}
	return n, nil
}

// hasText reports whether a record is neither blank nor a border of the table.
func hasText(record textfile.Record) bool {
	if len(record.Cells) == 1 && textfile.IsRuler(record.Cells[0]) {
		return false
	}
	isFilled := func(cell string) bool { return strings.TrimSpace(cell) != "" }
	return record.Err != nil || slices.ContainsFunc(record.Cells, isFilled)
}

// isNamed reports whether a header cell or JSON key matches a column name. It ignores case, which
// varies between databases.
func isNamed(text, name string) bool { return strings.EqualFold(strings.TrimSpace(text), name) }

func positionsOf(name string, header []string) (positions []int) {
	for i, cell := range header {
		if isNamed(cell, name) {
			positions = append(positions, i)
		}
	}
	return positions
}
