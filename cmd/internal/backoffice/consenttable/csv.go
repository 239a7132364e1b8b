package consenttable

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/consentd/consentd/internal/lib/textfile"
	"github.com/consentd/consentd/internal/table"
)

// csvReader reads delimited text with a header.
type csvReader struct {
	records   recordSource
	delimiter string
	header    []string
	columns   []column
	positions []int // header index of each column

	rows     int    // since the latest header, for comparison with a footer
	previous string // the first line of the previous record
}

var errNoColumn = errors.New("no column")

// recordSource is the records of a text file or a sheet, from the header on.
type recordSource interface {
	table.RecordSource
	FirstLine() string // see textfile.Records
}

func newCSVReader(records recordSource, delimiter string, columns []column) (*csvReader, error) {
	r := &csvReader{records: records, delimiter: delimiter, columns: columns}
	header, err := r.nextRecord()
	switch {
	case err != nil:
		return nil, err
	case header.Err != nil:
		return nil, fmt.Errorf("line %d: invalid header: %w", header.Line, header.Err)
	case r.mayHideRows(header):
		return nil, fmt.Errorf("line %d: %s: %s", header.Line, hiddenRows, exportAsCSV)
	}
	r.header = header.Cells

	for i := range columns {
		c := &columns[i]
		switch positions := positionsOf(c.name, r.header); len(positions) {
		case 0:
			return nil, fmt.Errorf("line %d has %w %q: correct %s, or add a header as the "+
				"first line. Found: %s", header.Line, errNoColumn, c.name, c.flag, quoteAll(r.header))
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

// nextRecord skips blank rows, borders, a correct row count, and the repeated headers of
// concatenated files.
func (r *csvReader) nextRecord() (textfile.Record, error) {
	for {
		r.previous = r.records.FirstLine()
		record, err := r.records.Next()
		if err != nil || record.Err != nil {
			return record, err
		}
		if len(record.Cells) == len(r.header) {
			r.rows++
		}

		isComplete := isFooter(record) &&
			strings.HasPrefix(record.Cells[0], fmt.Sprintf("(%d ", r.rows))
		switch {
		case isComplete, slices.Equal(record.Cells, r.header):
			r.rows = 0
		case hasText(record):
			return record, nil
		}
	}
}

func isFooter(record textfile.Record) bool {
	return len(record.Cells) == 1 && textfile.IsRowCount(record.Cells[0])
}

func (r *csvReader) next(cells []string) (int, error) {
	record, err := r.nextRecord()
	if err != nil {
		return 0, err
	}
	return record.Line, r.pick(cells, record)
}

const (
	hiddenRows  = "a quoted cell may contain further rows"
	exportAsCSV = "export only the columns that you need, or use JSON Lines or standard CSV, as " +
		"from psql -X --csv or sqlite3 -csv -header"
	exportUnescaped = `export JSON Lines, as with mysql -N --raw -e "SELECT JSON_OBJECT('id', ` +
		`id, ...) FROM ..." or psql -XAtc "SELECT row_to_json(t) FROM ... t"`
)

// pick copies the layout's columns from a record to cells. Any error is a *problem.
func (r *csvReader) pick(cells []string, record textfile.Record) error {
	if len(record.Cells) != len(r.header) {
		return r.whyMalformed(record)
	}
	if r.mayHideRows(record) {
		return &problem{what: hiddenRows, remedy: exportAsCSV}
	}

	for i, position := range r.positions {
		cells[i] = record.Cells[position]
	}
	return nil
}

func (r *csvReader) mayBeEscaped(cell string) bool {
	// PostgreSQL and MySQL write backslash escapes in TSV, and INTO OUTFILE does so in CSV too.
	return strings.Contains(cell, `\\`) || (r.delimiter == "\t" && strings.Contains(cell, `\`))
}

// whyMalformed explains a record that doesn't have the header's columns.
func (r *csvReader) whyMalformed(record textfile.Record) *problem {
	line := r.records.FirstLine()
	hasEscapes := strings.Contains(line, `\"`) || strings.Contains(line, `\`+r.delimiter) ||
		strings.HasSuffix(line, `\`) || strings.HasSuffix(r.previous, `\`)

	switch {
	case isFooter(record):
		return &problem{
			what:   fmt.Sprintf("the footer says %q, but %d came before it", line, r.rows),
			remedy: "check that the export is complete, and then remove the footer",
		}
	case hasEscapes:
		return &problem{what: "backslash escapes aren't supported", remedy: exportUnescaped}
	case record.Err != nil:
		return &problem{what: record.Err.Error(), remedy: exportAsCSV}
	}
	return &problem{
		what: fmt.Sprintf("the header has %d columns, but the row has %d", len(r.header),
			len(record.Cells)),
		remedy: "check that the export is complete, and has neither a footer nor unquoted " +
			"delimiters",
	}
}

// mayHideRows reports whether two stray quotes may have merged the rows between them into one cell.
// Database shells treat quotes as ordinary text when they separate cells by tabs or bars.
func (r *csvReader) mayHideRows(record textfile.Record) bool {
	hasRows := func(cell string) bool {
		return strings.Contains(cell, "\n") && strings.Contains(cell, r.delimiter)
	}
	if r.delimiter == "," || r.delimiter == ";" || !slices.ContainsFunc(record.Cells, hasRows) {
		return false
	}

	// Merged rows have the header's width only if the quotes enclose a whole row's delimiters.
	return strings.Count(strings.Join(record.Cells, ""), r.delimiter) >= len(r.header)-1
}
