package textfile

import (
	"bufio"
	"errors"
	"io"
	"strings"
)

// Errors that affect only one record.
var (
	errUnclosedQuote   = errors.New("unclosed quote")
	errMalformedQuotes = errors.New(
		"unexpected text after a closing quote: quotes inside a cell must be doubled")
)

// maxSharedBytes is the maximum row size at which cells are substrings of their line. Cells of
// longer rows are copied, so that retaining an id doesn't keep the whole line in memory.
const maxSharedBytes = 1 << 10

// Whitespace is a delimiter that matches any run of spaces and tabs. Leading and trailing runs are
// ignored.
const Whitespace = " \t"

// Record is a row of a file, split into cells.
type Record struct {
	Line  int // line number where the record starts
	Cells []string
	End   string // the record's line terminator
	Err   error  // parse error; if set, Cells is nil
}

// Records splits lines into cells according to RFC 4180: quoted cells may contain delimiters,
// doubled quotes and line ends. encoding/csv isn't suitable, because a stray quote there consumes
// the rest of the file, with unbounded memory, and because it changes the line ends in cells.
type Records struct {
	lines     *Lines
	delimiter string

	first string   // see FirstLine
	width int      // cell count of the previous record, used as a capacity hint
	spare []string // preallocated space for later records' cells

	// The latest failed lookahead has this many unread lines. A quote that is open before any of
	// them would lead through the same lines to the same error.
	failedLines int
	failure     error
}

// NewRecords returns a reader that splits lines at delimiter.
func NewRecords(lines *Lines, delimiter string) *Records {
	return &Records{lines: lines, delimiter: delimiter}
}

// Split parses a sample of lines into records. A record that continues past the sample gets
// errUnclosedQuote.
func Split(lines []Line, delimiter string) []Record {
	nothing := bufio.NewReader(strings.NewReader(""))
	r := NewRecords(&Lines{in: nothing}, delimiter)
	r.lines.pushBack(lines)

	var records []Record
	for {
		next, err := r.Next()
		if err != nil {
			return records
		}
		records = append(records, next)
	}
}

// Next returns the next record, or io.EOF after the last. A stray quote invalidates only its own
// row, and reading resumes at the next line.
func (r *Records) Next() (Record, error) {
	first, err := r.lines.Next()
	if err != nil {
		return Record{}, err
	}
	r.first = first.Text
	r.failedLines = max(0, r.failedLines-1)
	if first.TooLong {
		return Record{Line: first.Number, Err: ErrRowTooLong}, nil
	}

	split := cellSplitter{delimiter: r.delimiter, cells: r.newCells()}
	split.add(first.Text)
	if split.state == quotedCell && r.failedLines > 0 {
		return Record{Line: first.Number, Err: r.failure}, nil
	}

	var further []Line
	end := first.End
	size := len(first.Text)
	for split.state == quotedCell { // the row continues in the next line
		more, err := r.lines.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return Record{}, err
		}

		further = append(further, more)
		size += len(more.Text)
		if more.TooLong || size > RowBytes {
			break
		}
		split.add(end + more.Text)
		end = more.End
	}

	if split.state == quotedCell || split.state == malformed {
		failure := errUnclosedQuote
		if split.state == malformed {
			failure = errMalformedQuotes
		}

		// The size limit says nothing about a row that starts later, and so is shorter.
		if len(further) > 0 && size <= RowBytes {
			r.failedLines, r.failure = len(further), failure
		}
		r.lines.pushBack(further)
		return Record{Line: first.Number, Err: failure}, nil
	}

	endsWithWhitespace := r.delimiter == Whitespace && split.state == cellStart
	if !endsWithWhitespace || len(split.cells) == 0 {
		split.finish()
	}
	if size > maxSharedBytes {
		for i, cell := range split.cells {
			split.cells[i] = strings.Clone(cell)
		}
	}

	r.width = len(split.cells)
	return Record{Line: first.Number, Cells: split.cells, End: end}, nil
}

// FirstLine returns the text of the line on which the latest record starts.
func (r *Records) FirstLine() string { return r.first }

// newCells returns an empty list with room for a record. Narrow records share an allocation.
func (r *Records) newCells() []string {
	const minCells = 32
	if len(r.spare) < r.width {
		r.spare = make([]string, max(r.width, minCells))
	}

	cells := r.spare[:0:r.width]
	r.spare = r.spare[r.width:]
	return cells
}

// splitState is the position of a cellSplitter within a cell.
type splitState uint8

const (
	cellStart splitState = iota
	unquotedCell
	quotedCell
	afterQuote
	malformed
)

// cellSplitter splits the lines of a row into cells.
type cellSplitter struct {
	delimiter string
	cells     []string
	state     splitState

	// The current cell is accumulated in pieces, with the last piece kept separately. Single-piece
	// cells, the common case, thus need no copy.
	earlier []byte
	last    string
}

// add splits a line of the row. Every line but the first must start with the line end of the
// previous one.
func (s *cellSplitter) add(text string) {
	for text != "" && s.state != malformed {
		switch s.state {
		case cellStart:
			text = s.startCell(text)
		case quotedCell:
			text = s.addQuoted(text)
		default:
			text = s.addUnquoted(text)
		}
	}
}

// startCell begins a new cell, and returns the remaining text. text must not be empty.
func (s *cellSplitter) startCell(text string) (rest string) {
	switch {
	case text[0] == '"':
		s.state = quotedCell
		return text[1:]
	case s.delimiter == Whitespace && (text[0] == ' ' || text[0] == '\t'):
		return text[1:]
	}
	s.state = unquotedCell
	return text
}

// addQuoted consumes quoted text up to the next quote, and returns the rest. A doubled quote is an
// escaped quote, and a lone one closes the cell.
func (s *cellSplitter) addQuoted(text string) (rest string) {
	before, rest, found := strings.Cut(text, `"`)
	s.addPiece(before)

	rest, isDoubled := strings.CutPrefix(rest, `"`)
	if isDoubled {
		s.addPiece(`"`)
	} else if found {
		s.state = afterQuote
	}
	return rest
}

// addUnquoted consumes text up to the next delimiter, and returns the rest. Text between a closing
// quote and the delimiter is an error.
func (s *cellSplitter) addUnquoted(text string) (rest string) {
	before, rest, found := s.cut(text)
	if s.state == afterQuote && before != "" {
		s.state = malformed
		return ""
	}

	s.addPiece(before)
	if found {
		s.finish()
	}
	return rest
}

// cut is strings.Cut at the delimiter.
func (s *cellSplitter) cut(text string) (before, rest string, found bool) {
	if s.delimiter != Whitespace {
		return strings.Cut(text, s.delimiter)
	}
	if at := strings.IndexAny(text, Whitespace); at >= 0 {
		return text[:at], text[at+1:], true
	}
	return text, "", false
}

// addPiece appends text to the current cell.
func (s *cellSplitter) addPiece(text string) {
	if text == "" {
		return
	}
	if s.last != "" {
		s.earlier = append(s.earlier, s.last...)
	}
	s.last = text
}

// finish ends a cell.
func (s *cellSplitter) finish() {
	cell := s.last
	if len(s.earlier) > 0 {
		cell = string(s.earlier) + s.last
	}
	s.cells = append(s.cells, cell)

	s.earlier = s.earlier[:0]
	s.last = ""
	s.state = cellStart
}
