package table

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"

	"github.com/consentd/consentd/internal/lib/textfile"
	"github.com/consentd/consentd/internal/table/colname"
)

// Writer writes a list back: its original columns, followed by additional ones. It uses the
// delimiter and line ends of the first file. The text is UTF-8. It starts with a byte order mark if
// any file had one or used another encoding, because spreadsheets read UTF-8 without a mark as
// Windows-1252.
type Writer struct {
	out       *bufio.Writer
	delimiter string
	lineEnd   string
	columns   int   // number of the list's own columns
	extra     []int // indexes of the additional columns, which the list may already have

	// escape is applied to the cells of the original columns.
	escape func(cell string) string
	// ids holds each list's id columns, which are escaped only where necessary.
	ids      []idColumns
	isReport bool // escape ids with EscapeID instead of copying them
	isJSON   bool // the rows are copied as JSON Lines
	escaped  int  // number of the list's own cells that were escaped

	// These buffers are reused for each row.
	cells []string
	line  []byte
}

// idColumns are the columns of a list that hold ids, as indexes in the common header.
type idColumns struct {
	indexes    []int
	areEscaped bool // the ids are already formula-escaped
}

func idColumnsOf(p *Parts) []idColumns {
	all := make([]idColumns, len(p.Files))
	for i, f := range p.Files {
		all[i] = idColumns{indexes: f.IDPositions(), areEscaped: isReport(f.Header)}
	}
	return all
}

// IDPositions returns the indexes in Parts.Header of the file's id and alias columns.
func (f *File) IDPositions() (indexes []int) {
	for _, c := range f.idColumns() {
		indexes = append(indexes, f.positions[c.Column])
	}
	return indexes
}

// NewCellWriter returns a writer that supports only WriteCells.
func NewCellWriter(w io.Writer, delimiter, lineEnd string) *Writer {
	out := bufio.NewWriterSize(w, textfile.SampleBytes)
	return &Writer{out: out, delimiter: delimiter, lineEnd: lineEnd}
}

// ErrUnsplit is returned by Writer.Write for a row whose Fields are nil, because it couldn't be
// split into columns.
var ErrUnsplit = errors.New("the row couldn't be split into columns, and can't be written back")

// NewWriter returns a writer for p's rows, and writes the header. If the list already has all the
// extra columns, from an earlier run, their values are overwritten. It is an error if the list has
// only some of them. Formulas are escaped with a leading apostrophe, and ids by EscapeID.
func NewWriter(w io.Writer, p *Parts, extra ...string) (*Writer, error) {
	header := EscapeFormulas(p.Header)
	var positions []int
	for _, name := range extra {
		if at := slices.IndexFunc(p.Header, colname.Equal(name)); at >= 0 {
			positions = append(positions, at)
		}
	}
	if len(positions) > 0 && len(positions) < len(extra) {
		return nil, fmt.Errorf("the list already has a column %q: rename it",
			p.Header[positions[0]])
	}
	if len(positions) == 0 {
		for i := range extra {
			positions = append(positions, len(header)+i)
		}
		header = slices.Concat(header, extra)
	}
	needsMark := slices.ContainsFunc(p.Files,
		func(f *File) bool { return f.traits.HasBOM || f.Encoding != textfile.UTF8 })
	out := &Writer{extra: positions, escape: escapeFormula, ids: idColumnsOf(p), isReport: true}
	return out.start(w, p, needsMark, header)
}

// start writes the byte order mark, if any, and the header, and returns the writer.
func (w *Writer) start(out io.Writer, p *Parts, needsMark bool, header []string) (*Writer, error) {
	if len(p.Header) == 0 {
		return nil, ErrNoColumns
	}
	w.out, w.columns = bufio.NewWriterSize(out, textfile.SampleBytes), len(p.Header)
	w.delimiter, w.lineEnd = p.Files[0].Delimiter, cmp.Or(p.Files[0].LineEnd, "\n")
	if needsMark {
		w.out.WriteString(textfile.BOM) //nolint:errcheck // a bufio.Writer keeps its error
	}
	var err error
	if header != nil {
		w.countEscaped(p.Header, header)
		err = w.WriteCells(header)
	}
	return w, err
}

// Write writes row with the extra column values. Values that a spreadsheet would evaluate are
// escaped with an apostrophe.
func (w *Writer) Write(row Row, extra ...string) error {
	if row.Fields == nil {
		return ErrUnsplit
	}
	if w.isJSON && len(row.Fields) == w.columns+1 {
		return w.writeObject(row.Fields[w.columns])
	}
	if w.isJSON || len(row.Fields) != w.columns || len(extra) != len(w.extra) {
		return fmt.Errorf("row has %d cells and %d extra values, expected %d and %d",
			len(row.Fields), len(extra), w.columns, len(w.extra))
	}

	cells := w.ownCells(&row)
	for i, value := range extra {
		if value != "" && strings.ContainsRune("=+-@\t\r", rune(value[0])) {
			value = "'" + value
		}
		if at := w.extra[i]; at < len(cells) {
			cells[at] = value
		} else {
			cells = append(cells, value)
		}
	}
	return w.WriteCells(cells)
}

// writeObject writes a JSON object on one line.
func (w *Writer) writeObject(object string) error {
	line := bytes.NewBuffer(w.line[:0])
	if err := json.Compact(line, []byte(object)); err != nil {
		return err
	}
	return w.writeLine(append(line.Bytes(), '\n'))
}

// writeLine writes a formatted row. Only whole rows are flushed, because after a failure a consumer
// could mistake a truncated id for another person's.
func (w *Writer) writeLine(line []byte) error {
	w.line = line
	if len(line) > w.out.Available() {
		if err := w.out.Flush(); err != nil {
			return err
		}
	}

	_, err := w.out.Write(line)
	return err
}

// ownCells returns a copy of the row's cells, escaped for output. The next call overwrites it.
func (w *Writer) ownCells(row *Row) []string {
	w.cells = append(w.cells[:0], row.Fields...)
	cells := w.cells
	for i, cell := range cells {
		cells[i] = w.escape(cell)
	}

	ids := w.ids[row.Part]
	for _, at := range ids.indexes {
		switch cell := row.Fields[at]; {
		case w.isReport && ids.areEscaped:
			cells[at] = EscapeData(cell)
		case w.isReport:
			cells[at] = EscapeID(cell)
		case cell == row.Subject || slices.Contains(row.AlsoKnownAs, cell):
			// A cell with just the id stays joinable, unless it could call a function. An address
			// with other text stays escaped.
			cells[at] = EscapeData(cell)
		}
	}

	w.countEscaped(row.Fields, cells)
	return cells
}

// countEscaped counts the cells that have gained an apostrophe.
func (w *Writer) countEscaped(original, written []string) {
	for i := range original {
		if len(written[i]) > len(original[i]) {
			w.escaped++
		}
	}
}

// EscapedCells returns how many of the list's own cells were escaped with an apostrophe so far,
// including those of the header.
func (w *Writer) EscapedCells() int { return w.escaped }

// Flush writes the buffered data. Call it after the last row.
func (w *Writer) Flush() error { return w.out.Flush() }

// WriteCells writes a row without escaping its cells.
func (w *Writer) WriteCells(cells []string) error {
	delimiter := w.delimiter
	if delimiter == textfile.Whitespace {
		delimiter = " "
		for len(cells) > 1 && cells[len(cells)-1] == "" { // drop the padding of a short row
			cells = cells[:len(cells)-1]
		}
	}

	line := w.line[:0]
	for i, cell := range cells {
		if i > 0 {
			line = append(line, delimiter...)
		}
		if w.needsQuotes(cell) {
			cell = `"` + strings.ReplaceAll(cell, `"`, `""`) + `"`
		}
		line = append(line, cell...)
	}
	return w.writeLine(append(line, w.lineEnd...))
}

// needsQuotes reports whether a cell would be read differently without quotes.
func (w *Writer) needsQuotes(cell string) bool {
	for i := range len(cell) { // for short cells, strings.ContainsAny is much slower
		if c := cell[i]; c == '"' || c == '\r' || c == '\n' {
			return true
		}
	}

	switch {
	case strings.TrimSpace(cell) != cell: // some tools trim unquoted space
		return true
	case w.delimiter == textfile.Whitespace:
		return cell == "" || strings.ContainsAny(cell, textfile.Whitespace)
	case len(w.delimiter) > 1: // also catches "a:" followed by the delimiter "::"
		return strings.Index(cell+w.delimiter, w.delimiter) < len(cell)
	}
	return strings.Contains(cell, w.delimiter)
}

// NewTableWriter is like NewCopyWriter for files that are parts of a single table. It returns an
// error if their formats or headers differ, and writes JSON as JSON Lines. Call it before reading
// the rows.
func NewTableWriter(w io.Writer, p *Parts, isData bool) (*Writer, error) {
	first := p.Files[0]
	if err := first.checkHeaderIsNoRow(); err != nil {
		return nil, err
	}
	for _, f := range p.Files[1:] {
		if f.shape() != first.shape() {
			return nil, fmt.Errorf("can't combine the files into one table: %s is %s, but %s is "+
				"%s: pass only matching files", first.FullName(), first.shape(), f.FullName(), f.shape())
		}
	}

	return NewCopyWriter(textfile.JSONLinesFile{Writer: w}, p, isData)
}

// checkHeaderIsNoRow returns an error if only the shape of the rows suggests that the first one is
// a header. A header is copied without a check, but it could be the row of a denied person.
func (f *File) checkHeaderIsNoRow() error {
	hasHeader := !f.NoHeader && !f.IsObjects
	if f.options.isColumnNamed() || !hasHeader {
		return nil
	}

	name := f.ids.Name
	isIDName := colname.IsSubject(name) || colname.NamesIDs(name) || f.ids.IsContact
	if isIDName || NumbersColumns(f.Head) {
		return nil
	}
	return fmt.Errorf("%s: %q may be a header or an id: name the id column with --column, or add "+
		"--no-header", f.FullName(), name)
}

// shape describes the format and the header of a file. JSON has no header, because any object may
// omit a key.
func (f *File) shape() string {
	format := fmt.Sprintf("%q-separated text", f.Delimiter)
	switch {
	case f.IsObjects:
		return "JSON"
	case f.Sheet != nil:
		format = "a workbook"
	}

	if f.NoHeader {
		return fmt.Sprintf("%s with %d-column rows and no header", format, len(f.Header))
	}
	return fmt.Sprintf("%s with the header %q", format, f.Header)
}

// NewCopyWriter returns a writer that copies rows, preserving the table's columns, delimiter and
// encoding. If the input encodings differ, it writes UTF-8. Cells that a spreadsheet would evaluate
// are escaped with an apostrophe, except for numbers and harmless ids such as -Ab7c_2xQ. If isData
// is set, because a program reads the copy, harmless text such as -inf is also left unescaped.
func NewCopyWriter(w io.Writer, p *Parts, isData bool) (*Writer, error) {
	_, wantsJSON := w.(textfile.JSONLinesFile)
	if wantsJSON && !slices.ContainsFunc(p.Files, func(f *File) bool { return !f.IsObjects }) {
		p.copiesJSON = true
		return (&Writer{isJSON: true}).start(w, p, false, nil)
	}

	encoding, needsMark, header := p.Files[0].Encoding, p.Files[0].traits.HasBOM, []string(nil)
	for _, f := range p.Files {
		if f.Encoding != encoding {
			encoding, needsMark = textfile.UTF8, true
		}
		if !f.NoHeader {
			header = EscapeFormulas(p.Header)
		}
	}
	if encoded := textfile.NewEncoder(w, encoding); encoded != nil {
		w, needsMark = encoded, false
	}

	out := &Writer{escape: escapeFormula, ids: idColumnsOf(p)}
	if isData {
		out.escape = EscapeData
	}
	return out.start(w, p, needsMark, header)
}

// ErrNoColumns is returned for input that is no table, such as a stream of events.
var ErrNoColumns = errors.New("can't write the list as a table: it has no columns")
