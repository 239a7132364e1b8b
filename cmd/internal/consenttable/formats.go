package consenttable

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/consentd/consentd/internal/textfile"
)

// column is a column that the layout names.
type column struct {
	name, flag string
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
}

// newCellReader detects a file's format and returns a reader for it, or io.EOF if it is empty.
func newCellReader(lines *textfile.Lines, columns []column) (cellReader, error) {
	start, err := lines.Start()
	if err != nil {
		return nil, err
	}

	start = bytes.TrimSpace(start)
	switch {
	case bytes.HasPrefix(start, []byte("{")):
		return &jsonReader{lines: lines, columns: columns, isSet: make([]bool, len(columns))}, nil
	case bytes.HasPrefix(start, []byte("[")):
		return nil, errors.New("JSON arrays aren't supported: convert the file to JSON Lines, " +
			"such as with jq -c '.[]'")
	}

	firstLine, _, _ := strings.Cut(string(start), "\n")
	return newCSVReader(lines, delimiterOf(strings.TrimSpace(firstLine), columns), columns)
}

// delimiterOf returns the delimiter that yields the most matches between header and columns.
func delimiterOf(header string, columns []column) string {
	best, bestFound, bestWidth := ",", 0, 0
	for _, delimiter := range []string{",", "\t", ";", "|"} {
		for _, record := range textfile.Split([]textfile.Line{{Text: header}}, delimiter) {
			found := 0
			for _, c := range columns {
				found += min(1, len(positionsOf(c.name, record.Cells)))
			}

			// Break ties by column count, which only affects the columns listed in the error
			// message.
			if found > bestFound || found == bestFound && len(record.Cells) > bestWidth {
				best, bestFound, bestWidth = delimiter, found, len(record.Cells)
			}
		}
	}
	return best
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

// csvReader reads delimited text with a header.
type csvReader struct {
	records   *textfile.Records
	header    []string
	columns   []column
	positions []int // header index of each column
	isTSV     bool
}

func newCSVReader(lines *textfile.Lines, delimiter string, columns []column) (*csvReader, error) {
	r := &csvReader{
		records: textfile.NewRecords(lines, delimiter), columns: columns, isTSV: delimiter == "\t",
	}

	header, err := r.nextRecord()
	if err != nil {
		return nil, err
	}
	if header.Err != nil {
		return nil, fmt.Errorf("line %d: invalid header: %w", header.Line, header.Err)
	}
	r.header = header.Cells

	for i := range columns {
		c := &columns[i]
		switch positions := positionsOf(c.name, r.header); len(positions) {
		case 0:
			return nil, fmt.Errorf("line %d has no column %q: correct %s, or add a header as the "+
				"first line. Found: %s", header.Line, c.name, c.flag, quoteAll(r.header))
		case 1:
			r.positions = append(r.positions, positions[0])
			c.isSeen = true
		default:
			return nil, fmt.Errorf("line %d has %d columns named %q: rename or remove all but one",
				header.Line, len(positions), c.name)
		}
	}
	return r, nil
}

// nextRecord skips blank rows, and the repeated headers of concatenated files.
func (r *csvReader) nextRecord() (textfile.Record, error) {
	isFilled := func(cell string) bool { return strings.TrimSpace(cell) != "" }
	for {
		record, err := r.records.Next()
		if err != nil || record.Err != nil {
			return record, err
		}
		if slices.ContainsFunc(record.Cells, isFilled) && !slices.Equal(record.Cells, r.header) {
			return record, nil
		}
	}
}

func (r *csvReader) next(cells []string) (int, error) {
	record, err := r.nextRecord()
	switch {
	case err != nil:
		return 0, err
	case record.Err != nil:
		return record.Line, &problem{what: record.Err.Error(), remedy: exportAsCSV}
	case len(record.Cells) != len(r.header):
		return record.Line, &problem{
			what: fmt.Sprintf("the header has %d columns, but the row has %d", len(r.header),
				len(record.Cells)),
			remedy: "check that the export is complete, and has neither a footer nor unquoted " +
				"delimiters",
		}
	}

	for i, position := range r.positions {
		cells[i] = record.Cells[position]
	}
	if r.isTSV {
		return record.Line, r.checkTSV(record.Cells, cells[idColumn])
	}
	return record.Line, nil
}

const exportAsCSV = "export only the columns that you need, or use standard CSV or JSON Lines"

// checkTSV rejects a row whose meaning depends on the TSV dialect. pandas uses CSV-style quoting,
// whereas PostgreSQL and MySQL use backslash escapes and treat quotes as ordinary text.
func (r *csvReader) checkTSV(record []string, id string) error {
	// Two stray quotes would merge all rows between them into one cell.
	hidesRows := func(cell string) bool {
		return strings.Contains(cell, "\n") && strings.Contains(cell, "\t")
	}
	if slices.ContainsFunc(record, hidesRows) {
		return &problem{what: "a quoted cell may contain further rows", remedy: exportAsCSV}
	}

	if strings.Contains(id, `\`) && !isNull(id) {
		return &problem{
			column: r.columns[idColumn].name, what: "a backslash in the id may be an escape",
			remedy: exportAsCSV,
		}
	}
	return nil
}

// jsonReader reads one JSON object per line. A missing key is the same as null.
type jsonReader struct {
	lines   *textfile.Lines
	columns []column
	isSet   []bool // for each column, whether the current row has its key
}

func (r *jsonReader) next(cells []string) (int, error) {
	var line textfile.Line
	for !line.TooLong && strings.TrimSpace(line.Text) == "" {
		var err error
		if line, err = r.lines.Next(); err != nil {
			return 0, err
		}
	}
	if line.TooLong {
		return line.Number, &problem{
			what: textfile.ErrRowTooLong.Error(), remedy: "export only the columns that you need",
		}
	}

	object := gjson.Parse(line.Text)
	if !object.IsObject() || !gjson.Valid(line.Text) {
		return line.Number, &problem{
			what:   "invalid JSON object",
			remedy: "check that the export is complete, and has one object per line",
		}
	}

	clear(cells)
	clear(r.isSet)
	var err error
	for key, value := range object.ForEach {
		for i := range r.columns {
			if err == nil && isNamed(key.Str, r.columns[i].name) {
				cells[i], err = r.cellOf(i, value)
			}
		}
	}
	return line.Number, err
}

// cellOf returns the text of a column's value.
func (r *jsonReader) cellOf(i int, value gjson.Result) (string, error) {
	c := &r.columns[i]
	if r.isSet[i] {
		return "", &problem{column: c.name, what: "duplicate key", remedy: "remove one of the two"}
	}
	r.isSet[i], c.isSeen = true, true

	if value.Type == gjson.JSON {
		return "", &problem{
			column: c.name, what: "nested value", remedy: "flatten it in the export",
		}
	}
	return textfile.ValueText(value), nil
}
