package xlsx

import (
	"archive/zip"
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/consentd/consentd/internal/lib/textfile"
)

// maxColumns is the maximum number of columns in a sheet.
const maxColumns = 16384

// Sheet is a worksheet in a workbook.
type Sheet struct {
	Name     string
	Hidden   bool
	Part     *zip.File
	Comments map[int]string // cell comments by row

	book        *Workbook
	merged      map[int][]mergedCell // keyed by first row
	hasRowMarks bool                 // some row may be hidden, colored or struck out
	usualColors map[string]bool      // decorative colors, such as row banding
}

// mergedCell is a cell that spans several rows or columns. Only its top-left cell stores the value.
type mergedCell struct {
	column, lastColumn, lastRow int
	value                       string
}

var mergedPattern = regexp.MustCompile(
	`<(?:\w+:)?mergeCell\s[^<>]*ref="([A-Z]+)([0-9]+):([A-Z]+)([0-9]+)"`)

// Scan makes a fast first pass over the sheet's XML to find merged cells and marks. It must precede
// reading the rows, because merged cells are declared after them.
func (s *Sheet) Scan(in io.Reader) error {
	s.merged = map[int][]mergedCell{}
	const longest = 200 // bytes carried over, in case an element straddles two reads
	buffer, kept := make([]byte, 64<<10), 0
	for {
		n, err := in.Read(buffer[kept:])
		text := buffer[:kept+n]
		s.hasRowMarks = s.hasRowMarks || s.mayHaveMarks(text)
		s.addMergedCells(text)

		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		kept = copy(buffer, text[max(0, len(text)-longest):])
	}
}

// mayHaveMarks reports whether a piece of the sheet's XML strikes out, hides or colors anything.
func (s *Sheet) mayHaveMarks(text []byte) bool {
	if bytes.Contains(text, []byte("strike")) || bytes.Contains(text, []byte("hidden=")) {
		return true
	}

	for {
		_, rest, hasStyle := bytes.Cut(text, []byte(` s="`))
		index, rest, isComplete := bytes.Cut(rest, []byte(`"`))
		if !hasStyle || !isComplete {
			return false
		}
		if s.book.styleOf(string(index)).color != "" {
			return true
		}
		text = rest
	}
}

// addMergedCells records the merged cells declared in a chunk of the sheet's XML.
func (s *Sheet) addMergedCells(text []byte) {
	if !bytes.Contains(text, []byte("mergeCell")) {
		return
	}

	for _, found := range mergedPattern.FindAllSubmatch(text, -1) {
		first, _ := strconv.Atoi(string(found[2]))
		last, _ := strconv.Atoi(string(found[4]))
		cell := mergedCell{
			column:     columnIndex(string(found[1])),
			lastColumn: columnIndex(string(found[3])),
			lastRow:    last,
		}
		if cell.column >= 0 {
			s.merged[first] = append(s.merged[first], cell)
		}
	}
}

// MergedColumns returns the number of columns that a merged cell spans, or 0 if there is none. The
// sheet may be nil.
func (s *Sheet) MergedColumns(line, column int) int {
	if s != nil {
		for _, cell := range s.merged[line] {
			if cell.column == column {
				return cell.lastColumn - column + 1
			}
		}
	}
	return 0
}

// HasMarks reports whether any row may be commented, struck out, hidden or colored.
func (s *Sheet) HasMarks() bool {
	return s.hasRowMarks || s.book.hasStruckOut || len(s.Comments) > 0
}

// FindMarks reports whether any row below the header is commented, struck out, hidden or colored,
// in the order of MarkNames. A color on all rows, or on alternating rows, is ignored as decoration.
func (s *Sheet) FindMarks(in io.Reader, header int) (found [len(MarkNames)]bool, err error) {
	total := 0
	colors := map[string]colorUse{}
	for rows := s.Rows(in, header+1); ; total++ {
		row, err := rows.Next()
		if errors.Is(err, io.EOF) {
			break
		}
		if err != nil {
			return found, err
		}

		for i, mark := range row.Marks {
			found[i] = found[i] || mark != ""
		}
		for _, color := range row.colors {
			use := colors[color]
			use.rows++
			use.evenRows += 1 - row.Line%2
			colors[color] = use
		}
	}

	found[colored] = false
	s.usualColors = map[string]bool{}
	for color, use := range colors {
		s.usualColors[color] = use.isDecoration(total)
		found[colored] = found[colored] || !s.usualColors[color]
	}
	return found, nil
}

// colorUse counts the rows that have a color.
type colorUse struct{ rows, evenRows int }

// isDecoration reports whether the color is applied to all rows or to alternating rows. It requires
// a minimum row count, because a short table can match by chance.
func (u colorUse) isDecoration(totalRows int) bool {
	isEverywhere := u.rows == totalRows && totalRows > 2
	isFrequent := u.rows > 3 && 3*u.rows > totalRows
	alternates := u.evenRows == 0 || u.evenRows == u.rows
	return isEverywhere || (isFrequent && alternates)
}

// Row is a row of a sheet.
type Row struct {
	Line  int
	Cells []string
	Marks [len(MarkNames)]string
	Err   error // why the row is invalid; Cells is then nil

	colors []string // distinct cell colors
}

// Indexes into Row.Marks and MarkNames, one for each way in which a user can flag a row.
const (
	comments  = iota
	struckOut // strikethrough in any cell
	hidden    // hidden manually or by a filter
	colored   // background or font color
)

// MarkNames are the headers of the virtual columns that hold a row's comments and formatting.
var MarkNames = [...]string{
	comments:  "Comments",
	struckOut: "Struck out",
	hidden:    "Hidden",
	colored:   "Colour",
}

// Rows reads the rows of a sheet as a stream.
type Rows struct {
	sheet   *Sheet
	decoder *sheetDecoder
	from    int // the first row to return
	line    int // the number of the last row

	header int                // header row; merged cells are expanded only below it
	merged map[int]mergedCell // the most recent merged cell in each column
}

// Rows returns a reader of the sheet's rows, starting at row number from.
func (s *Sheet) Rows(in io.Reader, from int) *Rows {
	return &Rows{sheet: s, decoder: newSheetDecoder(in), from: from}
}

// FillMerged makes Next repeat the value of a vertically merged cell in each row that it spans.
// Cells that start in the header row are excluded.
func (r *Rows) FillMerged(header int) { r.header, r.merged = header, map[int]mergedCell{} }

// Next returns the next row that isn't blank, or io.EOF after the last.
func (r *Rows) Next() (Row, error) {
	for {
		start, found, err := r.decoder.element("row", "sheetData")
		if err != nil {
			return Row{}, damagedError(err)
		}
		if !found {
			return Row{}, io.EOF
		}
		if err := r.advanceLine(start.attribute("r")); err != nil {
			return Row{}, damagedError(err)
		}

		// Read the attribute first, because readCells invalidates the tag.
		hiddenValue := start.attribute("hidden")
		row, err := r.readCells()
		if err != nil {
			return Row{}, damagedError(err)
		}
		row.Marks[comments] = r.sheet.Comments[r.line]
		if hiddenValue != "" && isSet(hiddenValue) {
			row.Marks[hidden] = "hidden"
		}

		isBlank := row.Err == nil && strings.TrimSpace(strings.Join(row.Cells, "")) == ""
		if r.line >= r.from && !isBlank {
			r.fill(&row)
			return row, nil
		}
	}
}

// advanceLine sets the current row number, or increments it if number is empty.
func (r *Rows) advanceLine(number string) error {
	r.line++
	if number == "" {
		return nil
	}

	n, err := strconv.Atoi(number)
	if err != nil || n < r.line {
		return fmt.Errorf("invalid row number %q after row %d", number, r.line-1)
	}
	r.line = n
	return nil
}

// fill copies the values of vertically merged cells into row.
func (r *Rows) fill(row *Row) {
	if r.merged == nil || row.Err != nil || row.Line == r.header {
		return
	}
	for column, cell := range r.merged {
		if row.Line > cell.lastRow {
			delete(r.merged, column)
			continue
		}
		for len(row.Cells) <= column {
			row.Cells = append(row.Cells, "")
		}
		row.Cells[column] = cmp.Or(row.Cells[column], cell.value)
	}
	for _, cell := range r.sheet.merged[row.Line] {
		if cell.lastRow > row.Line && cell.column < len(row.Cells) {
			cell.value = row.Cells[cell.column]
			r.merged[cell.column] = cell
		}
	}
}

// readCells reads the cells of a row. Sheets omit empty cells, so each cell has a reference with
// its column.
func (r *Rows) readCells() (Row, error) {
	row := Row{Line: r.line}
	size := 0
	for column := 0; ; column++ {
		start, found, err := r.decoder.element("c", "row")
		if err != nil || !found {
			return row, err
		}
		if ref := start.attribute("r"); ref != "" {
			column = columnIndex(ref)
			if column < 0 {
				return row, fmt.Errorf("invalid cell reference %q", ref)
			}
		}

		style := r.sheet.book.styleOf(start.attribute("s"))
		text, err := r.readCell(start.attribute("t"), style)
		if err != nil && !errors.Is(err, textfile.ErrUncalculated) {
			return row, err
		}

		// Consume an invalid row completely, so that the next row can be read.
		size += len(text)
		if size > textfile.RowBytes {
			err = textfile.ErrRowTooLong
		}
		row.Err = cmp.Or(err, row.Err)
		if row.Err != nil {
			row.Cells = nil
		} else if text != "" {
			r.addMarks(&row, style)
			row.setCell(column, text)
		}
	}
}

// styleOf returns the cell style at index. An empty index selects the first style.
func (w *Workbook) styleOf(index string) numberFormat {
	// Most cells have no style, and Atoi would allocate an error for each.
	if i, _ := strconv.Atoi(cmp.Or(index, "0")); i >= 0 && i < len(w.formats) {
		return w.formats[i]
	}
	return numberFormat{}
}

// addMarks records the current cell's strikethrough and color in row.
func (r *Rows) addMarks(row *Row, style numberFormat) {
	if r.decoder.struckOut || style.struckOut {
		row.Marks[struckOut] = "yes"
	}

	if color := style.color; color != "" && !slices.Contains(row.colors, color) {
		row.colors = append(row.colors, color)
		if !r.sheet.usualColors[color] {
			row.Marks[colored] = cmp.Or(row.Marks[colored], color)
		}
	}
}

// setCell sets a cell, padding the row with empty cells as needed.
func (r *Row) setCell(column int, text string) {
	for len(r.Cells) <= column {
		r.Cells = append(r.Cells, "")
	}
	r.Cells[column] = text
}

// columnIndex returns the column index from a cell reference, such as 27 for AB5, or -1 if it is
// invalid.
func columnIndex(ref string) int {
	column := 0
	for i := 0; i < len(ref); i++ {
		letter := ref[i] &^ ('a' - 'A')
		if letter < 'A' || letter > 'Z' {
			break
		}
		if column = column*26 + int(letter-'A') + 1; column > maxColumns {
			return -1
		}
	}
	return column - 1
}

// readCell returns the value of a cell, as it is displayed or was typed.
func (r *Rows) readCell(kind string, style numberFormat) (string, error) {
	value, formula, err := r.decoder.content("c")
	if err != nil {
		return "", err
	}
	if value == "" {
		if formula && kind != "str" {
			err = textfile.ErrUncalculated
		}
		return "", err
	}

	switch kind {
	case "s":
		n, err := strconv.Atoi(strings.TrimSpace(value))
		if err != nil || n < 0 || n >= len(r.sheet.book.sharedStrings) {
			return "", fmt.Errorf("invalid shared string index %q", value)
		}
		r.decoder.struckOut = r.sheet.book.struckStrings[n]
		return r.sheet.book.sharedStrings[n], nil
	case "b":
		switch word := strings.ToUpper(strings.TrimSpace(value)); word {
		case "0", "FALSE":
			return "FALSE", nil
		case "1", "TRUE":
			return "TRUE", nil
		}
	case "", "n":
		return style.format(strings.TrimSpace(value), r.sheet.book.date1904), nil
	}
	return value, nil
}
