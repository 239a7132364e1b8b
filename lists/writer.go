package lists

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/text/encoding/charmap"
	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"

	"github.com/consentd/consentd/lists/internal/textfile"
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
	isDefused bool  // the list's own cells are escaped too
}

// ErrUnsplit is returned by Writer.Write for a row whose Fields are nil, because it couldn't be
// split into columns.
var ErrUnsplit = errors.New("the row couldn't be split into columns, and can't be written back")

// NewWriter returns a writer for the rows of the reader, and writes the header. The names of the
// additional columns must differ from the list's own, unless the list has all of them: it is then
// the output of an earlier run, and their values are replaced.
func NewWriter(w io.Writer, r *Reader, extra ...string) (*Writer, error) {
	return newWriter(w, r, false, extra)
}

// NewDefusedWriter is like NewWriter, but also the list's own cells get a leading apostrophe if a
// spreadsheet would execute them as formulas.
func NewDefusedWriter(w io.Writer, r *Reader, extra ...string) (*Writer, error) {
	return newWriter(w, r, true, extra)
}

func newWriter(w io.Writer, r *Reader, isDefused bool, extra []string) (*Writer, error) {
	header := r.header
	if isDefused {
		header = escapeFormulas(header)
	}
	var positions []int
	for _, name := range extra {
		if at := slices.IndexFunc(r.header, equalName(name)); at >= 0 {
			positions = append(positions, at)
		}
	}
	if len(positions) > 0 && len(positions) < len(extra) {
		return nil, fmt.Errorf("the list has a column %q already: rename it", r.header[positions[0]])
	}
	if len(positions) == 0 {
		for i := range extra {
			positions = append(positions, len(header)+i)
		}
		header = slices.Concat(header, extra)
	}
	needsMark := slices.ContainsFunc(r.files,
		func(f *file) bool { return f.hasBOM || f.encoding != textfile.UTF8 })
	return (&Writer{isDefused: isDefused, extra: positions}).start(w, r, needsMark, header)
}

// start writes the byte order mark, if any, and the header, and returns the writer.
func (w *Writer) start(out io.Writer, r *Reader, needsMark bool, header []string) (*Writer, error) {
	if len(r.header) == 0 {
		return nil, errNoColumns
	}
	w.out, w.columns = bufio.NewWriterSize(out, textfile.SampleBytes), len(r.header)
	w.delimiter, w.lineEnd = r.files[0].delimiter, cmp.Or(r.files[0].lineEnd, "\n")
	if needsMark {
		w.out.WriteString(textfile.BOM) //nolint:errcheck // a bufio.Writer keeps its error
	}
	var err error
	if header != nil {
		err = w.write(header)
	}
	return w, err
}

// Write writes a row with the values of the additional columns. Values that a spreadsheet would
// execute as formulas get a leading apostrophe. The list's own cells only change if the writer is
// defused or copies.
func (w *Writer) Write(row Row, extra ...string) error {
	if row.Fields == nil {
		return ErrUnsplit
	}
	if len(row.Fields) != w.columns || len(extra) != len(w.extra) {
		return fmt.Errorf("a row of %d and %d cells doesn't fit a list of %d and %d columns",
			len(row.Fields), len(extra), w.columns, len(w.extra))
	}
	cells := slices.Clone(row.Fields)
	if w.isDefused {
		cells = escapeFormulas(cells)
	}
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
	return w.write(cells)
}

// Flush writes the buffered data. Call it after the last row.
func (w *Writer) Flush() error { return w.out.Flush() }

func (w *Writer) write(cells []string) error {
	for i, cell := range cells {
		if i > 0 {
			w.out.WriteString(w.delimiter) //nolint:errcheck // a bufio.Writer keeps its error
		}
		if strings.Contains(cell, w.delimiter) || strings.ContainsAny(cell, "\"\r\n") ||
			strings.TrimSpace(cell) != cell { // some tools trim unquoted space
			cell = `"` + strings.ReplaceAll(cell, `"`, `""`) + `"`
		}
		w.out.WriteString(cell) //nolint:errcheck // a bufio.Writer keeps its error
	}
	_, err := w.out.WriteString(w.lineEnd)
	return err
}

// NewCopyWriter returns a writer that copies rows of the list with its columns, delimiter and
// encoding. Files in several encodings are written as UTF-8. Cells that a spreadsheet would execute
// as formulas get a leading apostrophe. Numbers with a sign don't change.
func NewCopyWriter(w io.Writer, r *Reader) (*Writer, error) {
	encoding, needsMark, header := r.files[0].encoding, r.files[0].hasBOM, []string(nil)
	for _, f := range r.files {
		if f.encoding != encoding {
			encoding, needsMark = textfile.UTF8, true
		}
		if !f.noHeader {
			header = escapeFormulas(r.header)
		}
	}
	if encoded := newEncoder(w, encoding); encoded != nil {
		w, needsMark = encoded, false
	}
	return (&Writer{isDefused: true}).start(w, r, needsMark, header)
}

// newEncoder returns a writer of UTF-8 in another encoding, or nil for UTF-8. That of UTF-16 writes
// the byte order mark.
func newEncoder(w io.Writer, encoding string) *transform.Writer {
	switch encoding {
	case textfile.Windows:
		return transform.NewWriter(w, charmap.Windows1252.NewEncoder())
	case textfile.UTF16:
		return transform.NewWriter(w,
			unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder())
	}
	return nil
}

// escapeFormulas prevents spreadsheets from executing cells as formulas.
func escapeFormulas(cells []string) []string {
	text := slices.Clone(cells)
	for i, cell := range cells {
		if isFormula(cell) {
			text[i] = "'" + cell
		}
	}
	return text
}

// isFormula reports whether a spreadsheet would execute a cell. Numbers with a sign and phone
// numbers aren't formulas.
func isFormula(cell string) bool {
	trimmed := strings.TrimSpace(cell)
	if trimmed == "" {
		return false
	}
	switch trimmed[0] {
	case '=', '@':
		return true
	case '+', '-':
		return !signedCell.MatchString(trimmed)
	}
	return cell[0] == '\t' || cell[0] == '\r'
}

// signedCell matches what begins with a sign and is no sum: dashes, a number such as -4.91E+11, or
// a phone number.
var signedCell = regexp.MustCompile(
	`^(-+|[-+][0-9., \x{a0}]*([eE][-+0-9]+)?|\+[0-9 \x{a0}()./-]{7,})$`)
