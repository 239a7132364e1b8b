package lists

import (
	"cmp"
	"errors"
	"io"
	"slices"
	"strings"

	"github.com/consentd/consentd/internal/lib/textfile"
	"github.com/consentd/consentd/internal/table"
	"github.com/consentd/consentd/internal/table/xlsx"
)

// addedColumn is the name prefix of the columns that consentd adds to a list. They only reflect
// stored records, so they are ignored when the list is read again.
const addedColumn = "consentd: "

func isAddedColumn(name string) bool {
	name = strings.ToLower(strings.TrimSpace(name))
	return strings.HasPrefix(name, strings.TrimSpace(addedColumn))
}

// Output is the format for writing a list back: a workbook if the input was one, or else CSV with
// the input's delimiter and line ending. It holds no rows, so it can outlive the reader.
type Output struct {
	header     []string
	kept       []int // indexes of the original columns
	ids        []int // indexes of the id columns in header
	noHeader   bool
	isWorkbook bool
	encoding   string
	delimiter  string
	lineEnd    string
	isData     bool
}

// Output returns the format for writing the rows back. It fails for a list without columns.
func (r *Reader) Output() (*Output, error) {
	if len(r.parts.Header) == 0 {
		return nil, table.ErrNoColumns
	}
	first := r.files[0]
	o := &Output{
		isWorkbook: first.Sheet != nil,
		encoding:   first.Encoding,
		delimiter:  first.Delimiter,
		lineEnd:    cmp.Or(first.LineEnd, "\n"),
		noHeader:   true,
		isData:     r.IsDataTable(),
	}
	for _, f := range r.files {
		if f.Encoding != o.encoding {
			o.encoding = textfile.UTF8
		}
		o.noHeader = o.noHeader && f.NoHeader
	}
	for i, name := range r.parts.Header {
		if !isAddedColumn(name) {
			o.header, o.kept = append(o.header, name), append(o.kept, i)
		}
	}

	for _, f := range r.files {
		for _, at := range f.IDPositions() {
			if i := slices.Index(o.kept, at); i >= 0 && !slices.Contains(o.ids, i) {
				o.ids = append(o.ids, i)
			}
		}
	}
	return o, nil
}

// IsDataTable returns the result of [Reader.IsDataTable] for the list.
func (o *Output) IsDataTable() bool { return o.isData }

// Extension returns the output file extension: ".xlsx" or ".csv".
func (o *Output) Extension() string {
	if o.isWorkbook {
		return ".xlsx"
	}
	return ".csv"
}

// Cells returns the cells to write for row, or nil if the row couldn't be split into columns.
func (o *Output) Cells(row Row) []string {
	if row.Fields == nil {
		return nil
	}
	cells := make([]string, len(o.kept))
	for i, at := range o.kept {
		cells[i] = row.Fields[at]
	}
	return cells
}

// OutputWriter writes rows in the format of an Output.
type OutputWriter struct {
	book *xlsx.Writer // nil for CSV
	text *table.Writer
	end  io.Closer // flushes the encoder; nil for UTF-8
	ids  []int     // see Output.ids
}

// NewWriter returns a writer for the list's columns, followed by the added columns. In CSV, cells
// that a spreadsheet would evaluate are escaped with an apostrophe. Harmless ids such as -Ab7c_2xQ
// stay unchanged.
//
// CSV output keeps the list's encoding if no column is added, and is UTF-8 otherwise. Unless
// isASCII is set, UTF-8 output starts with a byte order mark, so that spreadsheets don't read it as
// Windows-1252.
func (o *Output) NewWriter(w io.Writer, isASCII bool, added ...string) (*OutputWriter, error) {
	header := slices.Clone(o.header)
	for _, name := range added {
		header = append(header, addedColumn+name)
	}
	if o.noHeader && len(added) == 0 {
		header = nil
	}

	if o.isWorkbook {
		return &OutputWriter{book: xlsx.NewWriter(w, header)}, nil
	}

	out := &OutputWriter{ids: o.ids}
	encoding := o.encoding
	if len(added) > 0 {
		encoding = textfile.UTF8
	}
	if encoded := textfile.NewEncoder(w, encoding); encoded != nil {
		w = encoded
		out.end = encoded
	} else if !isASCII {
		if _, err := io.WriteString(w, textfile.BOM); err != nil {
			return nil, err
		}
	}

	out.text = table.NewCellWriter(w, o.delimiter, o.lineEnd)
	if header == nil {
		return out, nil
	}
	err := out.Write(header)
	return out, err
}

// Write writes the cells of a row.
func (w *OutputWriter) Write(cells []string) error {
	if w.book != nil {
		return w.book.Write(cells)
	}

	escaped := table.EscapeFormulas(cells)
	for _, at := range w.ids {
		escaped[at] = table.EscapeData(cells[at])
	}
	return w.text.WriteCells(escaped)
}

// Close completes the file. It doesn't close the underlying writer.
func (w *OutputWriter) Close() error {
	if w.book != nil {
		return w.book.Close()
	}
	err := w.text.Flush()
	if w.end != nil {
		err = errors.Join(err, w.end.Close())
	}
	return err
}
