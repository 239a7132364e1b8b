package xlsx

import (
	"archive/zip"
	"bufio"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strconv"
	"strings"
	"time"
	"unicode/utf16"
)

// Excel's size limits. Excel repairs or rejects a workbook that exceeds them.
const (
	maxRows      = 1 << 20 // per sheet
	maxCellUnits = 32767   // UTF-16 code units per cell
)

// Writer streams a workbook. Cells are strings, numbers or dates, never formulas. When a sheet is
// full, the rows continue on a new sheet with the same header.
type Writer struct {
	archive *zip.Writer
	sheet   *bufio.Writer // nil before the first row
	header  []string
	sheets  int
	rows    int // rows in the current sheet
	err     error
}

// NewWriter returns a workbook writer. The header may be nil.
func NewWriter(w io.Writer, header []string) *Writer {
	return &Writer{archive: zip.NewWriter(w), header: header}
}

// Write writes a row.
func (w *Writer) Write(cells []string) error {
	if w.err == nil && (w.sheet == nil || w.rows == maxRows) {
		w.err = w.openSheet()
	}
	if w.err == nil {
		w.err = w.writeRow(cells, 0)
	}
	return w.err
}

const (
	mainSpace = `xmlns="http://schemas.openxmlformats.org/spreadsheetml/2006/main"`
	partSpace = `xmlns="http://schemas.openxmlformats.org/package/2006/relationships"`
	relations = "http://schemas.openxmlformats.org/officeDocument/2006/relationships"
	partKind  = "application/vnd.openxmlformats-officedocument.spreadsheetml."
)

// openSheet starts the next sheet, with a bold, frozen header row.
func (w *Writer) openSheet() error {
	if err := w.closeSheet(); err != nil {
		return err
	}
	w.sheets++
	part, err := w.archive.Create(fmt.Sprintf("xl/worksheets/sheet%d.xml", w.sheets))
	if err != nil {
		return err
	}
	w.sheet, w.rows = bufio.NewWriterSize(part, 64<<10), 0
	pane := ""
	if w.header != nil {
		pane = `<pane ySplit="1" topLeftCell="A2" activePane="bottomLeft" state="frozen"/>`
	}
	fmt.Fprintf(w.sheet, `%s<worksheet %s><sheetViews><sheetView workbookViewId="0">%s</sheetView>`+
		`</sheetViews><cols><col min="1" max="%d" width="24" customWidth="1"/></cols><sheetData>`,
		xml.Header, mainSpace, pane, maxColumns)
	if w.header == nil {
		return nil
	}
	return w.writeRow(w.header, 1)
}

func (w *Writer) closeSheet() error {
	if w.sheet == nil {
		return nil
	}
	w.sheet.WriteString("</sheetData></worksheet>") //nolint:errcheck // Flush returns the error
	return w.sheet.Flush()
}

// writeRow writes a row with the given style index. Empty cells are omitted, so each cell has an
// explicit reference.
func (w *Writer) writeRow(cells []string, style int) error {
	w.rows++
	fmt.Fprintf(w.sheet, `<row r="%d">`, w.rows)
	for i, text := range cells {
		if text == "" {
			continue
		}
		if value, format := numberIn(text); value != "" && style == 0 {
			fmt.Fprintf(w.sheet, `<c r="%s%d" s="%d"><v>%s</v></c>`, columnName(i), w.rows, format, value)
			continue
		}
		if strings.Contains(text, "_x") { // Excel would decode it as an escape sequence
			text = escapedCharacter.ReplaceAllString(text, "_x005F$0")
		}
		w.sheet.WriteString(`<c r="` + columnName(i) + strconv.Itoa(w.rows) + //nolint:errcheck // as above
			`" s="` + strconv.Itoa(style) + `" t="inlineStr"><is><t xml:space="preserve">`)
		if err := xml.EscapeText(w.sheet, []byte(shorten(text))); err != nil {
			return err
		}
		w.sheet.WriteString("</t></is></c>") //nolint:errcheck // as above
	}
	_, err := w.sheet.WriteString("</row>")
	return err
}

// plainNumber matches numbers that a spreadsheet displays unchanged. It excludes leading zeros,
// which would be dropped, and long numbers, which would appear in scientific notation.
var plainNumber = regexp.MustCompile(
	`^(0|-?[1-9][0-9]{0,8}|-?(0|[1-9][0-9]{0,5})\.[0-9]{0,3}[1-9])$`)

// numberIn converts a number or date, as rendered by numberFormat.format, back to a cell value and
// style. It returns "" for any other text.
func numberIn(text string) (value string, style int) {
	// Style 2 is Excel's General format. Styles 3 to 5 match the date layouts below.
	const general, day = 2, 24 * 60 * 60
	if plainNumber.MatchString(text) {
		return text, general
	}
	for i, layout := range [...]string{time.DateOnly, "2006-01-02 15:04", time.DateTime} {
		if len(text) != len(layout) {
			continue
		}
		at, err := time.Parse(layout, text)

		// Keep a timestamp at midnight as a string. As a serial number, it would be read back as a
		// date without a time.
		isUnambiguous := i == 0 || at.Unix()%day != 0
		if err == nil && at.Year() > 1900 && isUnambiguous {
			const unixEpoch = 25569 // 1970-01-01 as a spreadsheet serial date
			return strconv.FormatFloat(unixEpoch+float64(at.Unix())/day, 'f', -1, 64), general + 1 + i
		}
	}
	return "", 0
}

// shorten truncates a string to the maximum cell length.
func shorten(text string) string {
	if len(text) <= maxCellUnits {
		return text
	}
	units := 0
	for i, c := range text {
		if units += utf16.RuneLen(c); units > maxCellUnits {
			return text[:i]
		}
	}
	return text
}

// columnName returns the letters of a column, such as AB for 27.
func columnName(index int) string {
	name := ""
	for n := index + 1; n > 0; n = (n - 1) / 26 {
		name = string(rune('A'+(n-1)%26)) + name
	}
	return name
}

// Close completes the workbook. It doesn't close the underlying writer.
func (w *Writer) Close() error {
	if w.err == nil && w.sheet == nil {
		w.err = w.openSheet()
	}
	if w.err == nil {
		w.err = w.closeSheet()
	}
	var kinds, sheets, parts strings.Builder
	for n := 1; n <= w.sheets; n++ {
		fmt.Fprintf(&kinds, `<Override PartName="/xl/worksheets/sheet%d.xml" ContentType="%s`+
			`worksheet+xml"/>`, n, partKind)
		fmt.Fprintf(&sheets, `<sheet name="List %d" sheetId="%[1]d" r:id="s%[1]d"/>`, n)
		fmt.Fprintf(&parts, `<Relationship Id="s%d" Type="%s/worksheet" `+
			`Target="worksheets/sheet%[1]d.xml"/>`, n, relations)
	}
	for _, part := range [][2]string{
		{"[Content_Types].xml", `<Types xmlns="http://schemas.openxmlformats.org/package/2006/` +
			`content-types"><Default Extension="rels" ContentType="application/vnd.openxmlformats-` +
			`package.relationships+xml"/><Default Extension="xml" ContentType="application/xml"/>` +
			`<Override PartName="/xl/workbook.xml" ContentType="` + partKind + `sheet.main+xml"/>` +
			`<Override PartName="/xl/styles.xml" ContentType="` + partKind + `styles+xml"/>` +
			kinds.String() + `</Types>`},
		{"_rels/.rels", `<Relationships ` + partSpace + `><Relationship Id="r1" Type="` + relations +
			`/officeDocument" Target="xl/workbook.xml"/></Relationships>`},
		{"xl/workbook.xml", `<workbook ` + mainSpace + ` xmlns:r="` + relations + `"><sheets>` +
			sheets.String() + `</sheets></workbook>`},
		{"xl/_rels/workbook.xml.rels", `<Relationships ` + partSpace + `>` + parts.String() +
			`<Relationship Id="styles" Type="` + relations + `/styles" Target="styles.xml"/>` +
			`</Relationships>`},
		{"xl/styles.xml", `<styleSheet ` + mainSpace + `><numFmts count="1"><numFmt numFmtId="164" ` +
			`formatCode="yyyy-mm-dd hh:mm:ss"/></numFmts><fonts count="2"><font><sz val="11"/>` +
			`<name val="Calibri"/></font><font><b/><sz val="11"/><name val="Calibri"/></font></fonts>` +
			`<fills count="2"><fill><patternFill patternType="none"/></fill><fill><patternFill ` +
			`patternType="gray125"/></fill></fills><borders count="1"><border/></borders>` +
			`<cellStyleXfs count="1"><xf/></cellStyleXfs><cellXfs count="6">` +
			`<xf numFmtId="49" xfId="0" applyNumberFormat="1"/><xf numFmtId="49" fontId="1" xfId="0" ` +
			`applyNumberFormat="1" applyFont="1"/><xf numFmtId="0" xfId="0"/>` +
			`<xf numFmtId="14" xfId="0" applyNumberFormat="1"/><xf numFmtId="22" xfId="0" ` +
			`applyNumberFormat="1"/><xf numFmtId="164" xfId="0" applyNumberFormat="1"/>` +
			`</cellXfs><cellStyles count="1"><cellStyle ` +
			`name="Normal" xfId="0" builtinId="0"/></cellStyles></styleSheet>`},
	} {
		if w.err != nil {
			break
		}
		var entry io.Writer
		if entry, w.err = w.archive.Create(part[0]); w.err == nil {
			_, w.err = io.WriteString(entry, xml.Header+part[1])
		}
	}
	return errors.Join(w.err, w.archive.Close())
}
