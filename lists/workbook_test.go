package lists

import (
	"archive/zip"
	"bytes"
	"encoding/xml"
	"errors"
	"fmt"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/lib/textfile"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// workbookParts holds the XML fragments of a test workbook.
type workbookParts struct {
	styles        string // attributes of the cell styles, such as numFmtId="14"
	formats       string // <numFmt numFmtId="165" formatCode="dd.mm.yyyy hh:mm"/>
	fonts         string // <font><strike/></font>
	sharedStrings []string
	from          string // attributes of workbookPr
	sheets        []testSheet
}

type testSheet struct {
	name, state string
	data        string // the content of sheetData
	comments    string // the content of commentList
}

// oneSheet returns a workbook with a sheet called List.
func oneSheet(data string) workbookParts {
	return workbookParts{sheets: []testSheet{{name: "List", data: data}}}
}

func escapeXML(text string) string {
	var b strings.Builder
	if err := xml.EscapeText(&b, []byte(text)); err != nil {
		panic(err)
	}
	return b.String()
}

// pack returns the workbook as a ZIP.
func (w workbookParts) pack(t *testing.T) string {
	t.Helper()
	relation := func(id, kind, target string) string {
		return fmt.Sprintf(`<Relationship Id=%q Type="http://schemas.openxmlformats.org/`+
			`officeDocument/2006/relationships/%s" Target=%q/>`, id, kind, target)
	}
	related := func(all string) string { return "<Relationships>" + all + "</Relationships>" }
	relations, sheets := relation("s", "styles", "styles.xml"), ""
	parts := []string{
		"[Content_Types].xml", "<Types/>",
		"_rels/.rels", related(relation("w", "officeDocument", "xl/workbook.xml")),
		"xl/styles.xml", "<styleSheet><numFmts>" + w.formats + "</numFmts><fonts>" + w.fonts +
			`</fonts><fills><fill/><fill><patternFill patternType="solid"><fgColor rgb="FFFF00"/>` +
			`</patternFill></fill></fills><cellXfs><xf numFmtId="0"/>` + w.styles +
			"</cellXfs></styleSheet>",
	}
	if len(w.sharedStrings) > 0 {
		relations += relation("t", "sharedStrings", "/xl/sharedStrings.xml")
		parts = append(parts, "xl/sharedStrings.xml",
			"<sst><si>"+strings.Join(w.sharedStrings, "</si><si>")+"</si></sst>")
	}
	for i, s := range w.sheets {
		name := fmt.Sprintf("sheet%d.xml", i+1)
		sheets += fmt.Sprintf(`<sheet name=%q state=%q r:id=%q/>`, escapeXML(s.name), s.state, name)
		relations += relation(name, "worksheet", "worksheets/"+name)
		parts = append(parts, "xl/worksheets/"+name,
			"<worksheet><sheetData>"+s.data+"</sheetData></worksheet>")
		if s.comments != "" {
			parts = append(parts, "xl/worksheets/_rels/"+name+".rels",
				related(relation("c", "comments", "../comments-"+name)), "xl/comments-"+name,
				"<comments><commentList>"+s.comments+"</commentList></comments>")
		}
	}
	return packZIP(t, append(parts, "xl/_rels/workbook.xml.rels", related(relations),
		"xl/workbook.xml",
		"<workbook><workbookPr "+w.from+"/><sheets>"+sheets+"</sheets></workbook>")...)
}

func (w workbookParts) write(t *testing.T) string {
	t.Helper()
	return writeList(t, "list.xlsx", w.pack(t))
}

// sheetRows returns the sheet XML for rows of semicolon-separated strings, starting at row number
// from.
func sheetRows(from int, rows ...string) string {
	var cells [][]string
	for _, row := range rows {
		cells = append(cells, strings.Split(row, ";"))
	}
	return sheetCells(from, cells)
}

// sheetCells returns the sheet XML for rows. It omits empty cells, as spreadsheets do.
func sheetCells(from int, rows [][]string) string {
	var b strings.Builder
	for i, cells := range rows {
		fmt.Fprintf(&b, `<row r="%d">`, from+i)
		for j, cell := range cells {
			if cell != "" {
				fmt.Fprintf(&b,
					`<c r="%c%d" t="inlineStr"><is><t xml:space="preserve">%s</t></is></c>`, 'A'+j,
					from+i, escapeXML(cell))
			}
		}
		b.WriteString("</row>")
	}
	return b.String()
}

// cellsOf returns the cells of all rows, and fails the test if a row is invalid.
func cellsOf(t *testing.T, r *Reader) [][]string {
	t.Helper()
	var found [][]string
	for _, row := range readAll(t, r) {
		if row.Err != nil {
			t.Errorf("%s:%d: row.Err = %v, want nil", row.File, row.Line, row.Err)
		}
		found = append(found, row.Fields)
	}
	return found
}

// TestWorkbookCells checks that each cell type is read as its displayed or entered value.
func TestWorkbookCells(t *testing.T) {
	tests := []struct{ name, cell, want string }{
		{"shared text", `t="s"><v>1</v>`, "Müller & Söhne"},
		{"text in several formats", `t="s"><v>2</v>`, "東京 Tokio"},
		{"text of a formula", `t="str"><f>A1</f><v>x</v>`, "x"},
		{"an empty text of a formula", `t="str"><f>A1</f><v></v>`, ""},
		{"a line end in a text", `t="inlineStr"><is><t>one_x000D__x000a_two _x005F_x</t></is>`,
			"one\r\ntwo _x"},
		{"yes", `t="b"><v>1</v>`, "TRUE"},
		{"no", `t="b"><v>0</v>`, "FALSE"},
		{"yes as a word", `t="b"><v> true </v>`, "TRUE"},
		{"neither yes nor no", `t="b"><v>maybe</v>`, "maybe"},
		{"an error", `t="e"><v>#N/A</v>`, "#N/A"},
		{"a date of ISO 8601", `t="d"><v>2026-05-25T10:11:12</v>`, "2026-05-25T10:11:12"},
		{"a phone number", `><v>491713920007</v>`, "491713920007"},
		{"a phone number with an exponent", `><v>4.91713920007E+11</v>`, "491713920007"},
		{"a number of 17 digits", `><v>12345678901234567</v>`, "12345678901234567"},
		{"a rounded number", `><v>0.30000000000000004</v>`, "0.3"},
		{"a number with zeros before it", `s="3"><v>1713920007</v>`, "01713920007"},
		{"days that are no date", `s="4"><v>46167.5</v>`, "46167.5"},
		{"a date with minutes", `s="1"><v>46167.424305555556</v>`, "2026-05-25 10:11"},
		{"seconds behind minutes", `s="1"><v>46167.42444444444</v>`, "2026-05-25 10:11:12"},
		{"a time to the second", `s="5"><v>46167.424305555556</v>`, "2026-05-25 10:11:00"},
		{"a date in a column of times", `s="5"><v>46167</v>`, "2026-05-25"},
		{"a date in words", `s="2"><v>46167</v>`, "2026-05-25"},
		{"a date of the built-in format", `s="6"><v>46167</v>`, "2026-05-25"},
		{"a time of the built-in format", `s="7"><v>46167.75</v>`, "2026-05-25 18:00"},
		{"a time of day", `s="8"><v>0.75</v>`, "18:00:00"},
		{"the first date", `s="6"><v>1</v>`, "1900-01-01"},
		{"the last date", `s="6"><v>2958465</v>`, "9999-12-31"},
		{"no date", `s="6"><v>-5</v>`, "-5"},
	}
	data := sheetRows(1, "id;value")
	for _, tt := range tests {
		data += `<row><c><v>1</v></c><c ` + tt.cell + `</c></row>`
	}
	w := oneSheet(data)
	for i, format := range []string{"dd.mm.yyyy hh:mm", "[$-407]d. mmmm yyyy;@", "00000000000",
		"0.00 &quot;days&quot;", "yyyy-mm-dd h:mm:ss"} { // styles 1 to 5
		w.formats += fmt.Sprintf(`<numFmt numFmtId="%d" formatCode=%q/>`, 164+i, format)
		w.styles += fmt.Sprintf(`<xf numFmtId="%d"/>`, 164+i)
	}
	w.styles += `<xf numFmtId="14"/><xf numFmtId="22"/><xf numFmtId="20"/>`
	w.sharedStrings = []string{"<t>none</t>", "<t>Müller &amp; Söhne</t>",
		`<r><t>東京</t></r><rPh sb="0" eb="1"><t>とうきょう</t></rPh><r>` +
			`<t xml:space="preserve"> Tokio</t></r>`}
	for i, cells := range cellsOf(t, openList(t, subjectsOnly, w.write(t))) {
		equal(t, tests[i].name, cells[1], tests[i].want)
	}

	mac := oneSheet(sheetRows(1, "id;when") + `<row><c><v>1</v></c><c s="1"><v>44705</v></c></row>`)
	mac.from, mac.styles = `date1904="1"`, `<xf numFmtId="14"/>`
	equal(t, "a date of an old Mac", cellsOf(t, openList(t, subjectsOnly, mac.write(t))),
		[][]string{{"1", "2026-05-25"}})
}

// TestSheetMarks checks that strikethrough, hidden rows, highlighting and cell comments are exposed
// as extra columns.
func TestSheetMarks(t *testing.T) {
	row := func(line int, attribute string) string {
		return strings.ReplaceAll(sheetRows(line, "a@x.example;2024-01-02"), "<c", "<c "+attribute)
	}
	w := oneSheet(sheetRows(1, "Email;Newsletter since") + row(2, "") + row(3, `s="1"`) +
		row(4, `s="2"`) + row(5, "") + strings.Replace(row(6, ""), "<row", `<row hidden="1"`, 1) +
		row(7, `s="3"`))
	w.fonts = `<font/><font><strike/></font><font><strike val="0"/></font>`
	w.styles = `<xf fontId="1"/><xf fontId="2"/><xf fillId="1"/>`
	w.sheets[0].comments = `<comment ref="B4"><text><r><t>wants no </t></r><r><t>mail</t></r>` +
		`</text></comment><comment ref="A5"><text><t>customer</t></text></comment>`
	r := openList(t, exportOptions, w.write(t))
	equal(t, "columns", strings.Join(r.Header(), ","),
		"Email,Newsletter since,Comments,Struck out,Hidden,Colour")
	equal(t, "rows", outcomesOf(t, r),
		"agreed UNKNOWN_STATUS no UNKNOWN_STATUS UNKNOWN_STATUS UNKNOWN_STATUS")

	// A comment on a header cell may be a legend, in which case all rows are flagged for review.
	for comment, want := range map[string]string{
		"x = will keinen": "UNKNOWN_STATUS", "from the form": "agreed",
	} {
		w := oneSheet(sheetRows(1, "Email;Newsletter since", "a@x.example;2024-01-02"))
		w.sheets[0].comments = `<comment ref="B1"><text><t>` + comment + `</t></text></comment>`
		got := strings.Fields(outcomesOf(t, openList(t, exportOptions, w.write(t))))
		equal(t, comment, got[len(got)-1], want)
	}
}

// TestCellMarks checks that a row is held for review if all or part of a cell is struck out, and
// that a merged cell applies to every row it spans.
func TestCellMarks(t *testing.T) {
	const struck = `<r><rPr><strike/></rPr><t>Klein</t></r>`
	const plain, none = `t="inlineStr"><is><t>B</t></is>`, `t="inlineStr"><is></is>`
	for _, tt := range []struct{ name, cell, note, want string }{
		{"nothing", plain, none, "confirmed confirmed confirmed"},
		{"a part of a text", `t="inlineStr"><is><r><t>Bernd </t></r>` + struck + "</is>", none,
			"UNKNOWN_STATUS confirmed confirmed"},
		{"a shared text", `t="s"><v>0</v>`, none, "UNKNOWN_STATUS confirmed confirmed"},
		{"a merged denial", plain, `t="inlineStr"><is><t>keine Mails</t></is>`, "no no confirmed"},
	} {
		const person = "a@x.example;2024-01-02;2024-01-03"
		w := oneSheet(sheetRows(1, "E-Mail;Newsletter seit;Bestätigt am;Name;Notiz") +
			strings.TrimSuffix(sheetRows(2, person), "</row>") +
			`<c r="D2" ` + tt.cell + `</c><c r="E2" ` + tt.note + "</c></row>" +
			sheetRows(3, person, person) + `<mergeCells><mergeCell ref="E2:E3"/></mergeCells>`)
		w.fonts = `<font/><font><strike/></font><font><color rgb="FFFF0000"/></font>`
		w.styles = `<xf fontId="1"/><xf fontId="2"/>`
		w.sharedStrings = []string{struck}
		equal(t, tt.name, outcomesOf(t, openList(t, exportOptions, w.write(t))), tt.want)
	}
}

// TestWorkbookRows checks the row numbers. Titles, blank rows and notes outside the table aren't
// returned as rows.
func TestWorkbookRows(t *testing.T) {
	w := oneSheet(sheetRows(1, "Abmeldungen 2026") +
		sheetRows(4, "E-Mail;Name;Notes", "a@example.org;Anna", "; ") +
		sheetRows(9, "b@example.org;;x") + `<row r="10"><c r="A10"><f>B1</f></c></row>` +
		sheetRows(11, "c@example.org"))
	var got []string
	for _, row := range readAll(t, openList(t, subjectsOnly, w.write(t))) {
		got = append(got, fmt.Sprintf("%d %s %d %t", row.Line, row.Subject, len(row.Fields),
			row.Err != nil))
	}
	equal(t, "rows", strings.Join(got, ", "),
		"5 a@example.org 3 false, 9 b@example.org 3 false, 10  0 true, 11 c@example.org 3 false")
}

// TestWorkbookSheets checks that every sheet with a list is read, because opt-outs are often on a
// separate sheet. A hidden sheet with an ordinary name is skipped.
func TestWorkbookSheets(t *testing.T) {
	w := workbookParts{sheets: []testSheet{
		{name: "Read me", data: sheetRows(1, "Exported on Monday", "By nobody")},
		{name: "Subscribed", data: sheetRows(1, "E-Mail", "a@example.org")},
		{name: "Unsubscribed", data: sheetRows(1, "E-Mail;When", "b@example.org;2026-01-02")},
		{name: "Sums", data: sheetRows(1, "Month;Number", "May;17")},
		{name: "Customers", state: "hidden", data: sheetRows(1, "E-Mail", "c@example.org")},
		{name: "Abgemeldet", state: "hidden", data: sheetRows(1, "E-Mail", "d@example.org")},
		{name: "Die genug haben", state: "hidden", data: sheetRows(1, "E-Mail", "e@example.org")},
		{name: "Sheet8"},
	}}
	o := subjectsOnly
	o.Stdin = strings.NewReader(w.pack(t))
	for _, path := range []string{"-", w.write(t),
		writeZIP(t, "export/lists/list.xlsx", w.pack(t))} {
		r := openList(t, o, path)
		equal(t, path, strings.Join(subjects(t, r), " "),
			"a@example.org b@example.org d@example.org e@example.org")
		var left []string
		for _, name := range r.SkippedFiles() {
			_, sheet, _ := strings.Cut(name, ", sheet ")
			left = append(left, sheet)
		}
		equal(t, path, left, []string{`"Read me"`, `"Sums"`, `"Customers"`, `"Sheet8"`})
	}
	all := exportOptions
	all.At, all.AllRows = now, consentv1.EventKind_EVENT_KIND_GRANTED
	hasText(t, "consents in all sheets", openError(t, all, w.write(t)),
		`sheet "Subscribed" and list.xlsx, sheet "Unsubscribed"`)
}

// TestBrokenWorkbooks checks the error messages for invalid workbooks and ZIP bombs.
func TestBrokenWorkbooks(t *testing.T) {
	for _, tt := range []struct{ name, rows, want string }{
		{"a row that goes back", `<row r="2"/><row r="1"/>`, "damaged"},
		{"a cell without a column", `<row r="1"><c r="1"><v>1</v></c></row>`, "damaged"},
		{"a column too many", `<row r="1"><c r="ZZZZ1"><v>1</v></c></row>`, "damaged"},
		{"a text that isn't there", `<row r="1"><c r="A1" t="s"><v>7</v></c></row>`, "damaged"},
		{"a sheet that ends too early", `<row r="1"><c r="A1"><v>1</v>`, "damaged"},
		{"a sheet of nothing", ``, "empty"},
		{"an endless cell", "<row><c><v>" + strings.Repeat("x", 5*textfile.RowBytes), "longer than"},
	} {
		hasText(t, tt.name, openError(t, subjectsOnly, oneSheet(tt.rows).write(t)), tt.want)
	}
	document := writeZIP(t, "[Content_Types].xml", "", "_rels/.rels", "<Relationships/>")
	hasText(t, "a document", openError(t, subjectsOnly, document), "without sheets")

	for _, part := range []string{"xl/sharedStrings.xml", "list.csv"} {
		var packed bytes.Buffer
		w := zip.NewWriter(&packed)
		_, err := w.Create("[Content_Types].xml")
		_, rawErr := w.CreateRaw(&zip.FileHeader{Name: part, Method: zip.Deflate,
			UncompressedSize64: 80 << 20})
		noError(t, errors.Join(err, rawErr, w.Close()))
		hasText(t, "a bomb with "+part,
			openError(t, subjectsOnly, writeList(t, "bomb.zip", packed.String())),
			"over 100 times the file size")
	}
}

func TestWorkbookStylesAreLimited(t *testing.T) {
	book := oneSheet(sheetRows(1, "user_id", "1"))
	book.styles = strings.Repeat(`<xf fillId="1"/>`, 65_490)
	equal(t, "ids with Excel's maximum", must[string](t)(readIDs(onlyIDs, book.write(t))), "1")

	const tooMany = 100_001
	for name, flooded := range map[string]workbookParts{
		"cell styles":    {styles: strings.Repeat("<xf/>", tooMany)},
		"fonts":          {fonts: strings.Repeat("<font/>", tooMany)},
		"number formats": {formats: strings.Repeat("<numFmt/>", tooMany)},
	} {
		flooded.sheets = book.sheets
		err := openError(t, onlyIDs, flooded.write(t))
		hasText(t, name, err, "list.xlsx: the workbook has over 100000 styles")
	}
}
