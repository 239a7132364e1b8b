package lists

import (
	"encoding/binary"
	"fmt"
	"math"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/table"
	"github.com/consentd/consentd/internal/test/testrapid"
	"pgregory.net/rapid"
)

// delimited returns rows as text, with quotes around each cell.
func delimited(rows [][]string, delimiter, lineEnd string) string {
	var b strings.Builder
	for _, cells := range rows {
		for i, cell := range cells {
			if i > 0 {
				b.WriteString(delimiter)
			}
			b.WriteString(`"` + strings.ReplaceAll(cell, `"`, `""`) + `"`)
		}
		b.WriteString(lineEnd)
	}
	return b.String()
}

// formats lists the file formats that saveAs supports.
var formats = []string{"commas", "carriage returns", "semicolons and a mark", "the delimiter named",
	"a title", "UTF-16", "a workbook", "shared texts"}

func saveAs(t *testing.T, format string, rows [][]string) string {
	t.Helper()
	switch format {
	case "carriage returns":
		return delimited(rows, ",", "\r")
	case "semicolons and a mark":
		return "\xef\xbb\xbf" + delimited(rows, ";", "\r\n")
	case "the delimiter named":
		return "sep=|\n" + delimited(rows, "|", "\n")
	case "a title":
		return "Everybody, as of today\n\n" + delimited(rows, ";", "\n")
	case "UTF-16":
		return inUTF16(delimited(rows, "\t", "\r\n"), binary.LittleEndian)
	case "a workbook":
		return oneSheet(sheetCells(1, rows)).pack(t)
	case "shared texts": // a shared string table, with a title row
		texts, data := []string{"<t>Everybody</t>"}, `<row><c t="s"><v>0</v></c></row><row/>`
		for _, cells := range rows {
			data += "<row>"
			for _, cell := range cells {
				data += fmt.Sprintf(`<c t="s"><v>%d</v></c>`, len(texts))
				texts = append(texts, "<t>"+escapeXML(cell)+"</t>")
			}
			data += "</row>"
		}
		w := oneSheet(data)
		w.sharedStrings = texts
		return w.pack(t)
	}
	return delimited(rows, ",", "\n")
}

// TestFileFormatsRoundTrip saves a random table in every format, and checks that the same rows are
// read, also after writing the list back.
func TestFileFormatsRoundTrip(t *testing.T) {
	// Blank cells differ between the formats: a sheet omits them.
	cell := rapid.StringMatching(`([a-zß€"'=@][a-z0-9 ,;|"=\t\n]{0,6}[a-zß€"])?`)
	testrapid.Check(t, func(rt *rapid.T) {
		rows := [][]string{{"E-Mail"}}
		for i := range rapid.IntRange(1, 4).Draw(rt, "columns") {
			rows[0] = append(rows[0], fmt.Sprintf("column, %d", i))
		}
		for i := range rapid.IntRange(0, 6).Draw(rt, "rows") {
			row := []string{fmt.Sprintf("%d@example.org", i)}
			for range rows[0][1:] {
				row = append(row, cell.Draw(rt, "cell"))
			}
			rows = append(rows, row)
		}
		format := rapid.SampledFrom(formats).Draw(rt, "format")
		r := openList(t, subjectsOnly, writeList(t, "list.csv", saveAs(t, format, rows)))
		var back strings.Builder
		w := table.NewCellWriter(&back, r.files[0].Delimiter, "\n")
		noError(t, w.WriteCells(r.Header()))
		for _, row := range readAll(t, r) {
			noError(t, w.WriteCells(row.Fields))
		}
		noError(t, w.Flush())
		for _, text := range []string{saveAs(t, format, rows), back.String()} {
			r := openList(t, subjectsOnly, writeList(t, "list.csv", text))
			equal(rt, format, append([][]string{r.Header()}, cellsOf(t, r)...), rows)
		}
	})
}

// FuzzSheet reads arbitrary sheet data, with shared strings and styles. It checks that the reader
// terminates, and that the rows are in order and can be written back.
func FuzzSheet(f *testing.F) {
	for _, seed := range []string{
		"", sheetRows(1, "Title") + sheetRows(3, "E-Mail;When", "a@example.org;2026-01-02"),
		`<row r="1"><c r="A1" t="s"><v>0</v></c></row><row r="2"><c r="A2" t="s"><v>1</v></c>` +
			`<c r="C2" s="1"><v>46167.5</v></c></row>`,
		`<row><c t="b"><v>1</v></c><c><f>A1</f></c></row>`,
		`<row r="7"><c r="XFD7"><v>1e308</v></c></row>`,
		`<row><c t="inlineStr"><is><r><t>_x0041_</t></r><rPh><t>x</t></rPh></is></c></row>`,
		"<row><c><v>&amp;&#1;</v>", "<!--",
	} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, rows string) {
		w := oneSheet(rows)
		w.sharedStrings = []string{"<t>E-Mail</t>", "<t>a@example.org</t>"}
		w.styles = `<xf numFmtId="22"/>`
		o := subjectsOnly
		o.Stdin = strings.NewReader(w.pack(t))
		r, err := Open([]string{"-"}, o)
		if err != nil {
			return
		}
		defer r.Close()
		fuzzRows(t, r, math.MaxInt)
	})
}
