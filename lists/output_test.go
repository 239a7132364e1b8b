package lists

import (
	"archive/zip"
	"bytes"
	"fmt"
	"io/fs"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/consentd/consentd/internal/lib/dates"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/google/go-cmp/cmp"
)

// writeBack reads a file, and writes its rows back with an added column.
func writeBack(t *testing.T, name, text string, added ...string) string {
	t.Helper()
	o := Options{Format: Auto, Permission: "newsletter/email", Undecided: true}
	if !utf8.ValidString(text) {
		o.Encoding = "windows-1252"
	}
	r, err := OpenFiles(t.Context(), []MemoryFile{{Name: name, Data: []byte(text)}}, o)
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	output, err := r.Output()
	if err != nil {
		t.Fatal(err)
	}
	isASCII := strings.IndexFunc(text, func(c rune) bool { return c > 127 }) < 0
	var out bytes.Buffer
	w, err := output.NewWriter(&out, isASCII, added...)
	if err != nil {
		t.Fatal(err)
	}
	for row, err := r.Next(); err == nil; row, err = r.Next() {
		if err := w.Write(append(output.Cells(row), added...)); err != nil {
			t.Fatal(err)
		}
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	return out.String()
}

func TestOutputKeepsTheForm(t *testing.T) {
	for _, tt := range []struct{ name, text, want string }{
		{
			"semicolons", "E-Mail;Name\r\na@example.org;Müller\r\n",
			"\ufeffE-Mail;Name\r\na@example.org;Müller\r\n",
		},
		{
			"ids", "Name,Email\n-Al,-al@example.org\nBo,=cmd()@example.org\n",
			"Name,Email\n'-Al,-al@example.org\nBo,'=cmd()@example.org\n",
		},
		{"ASCII", "Email,Name\na@example.org,=1+1\n", "Email,Name\na@example.org,'=1+1\n"},
		{
			"sums", "Email,A,B,C,D,E\na@example.org,-2+3,+2-3,-2.5,+49 171 234-567,-4.91E+11\n",
			"Email,A,B,C,D,E\na@example.org,'-2+3,'+2-3,-2.5,+49 171 234-567,-4.91E+11\n",
		},
		{
			"Windows-1252", "E-Mail;Name\na@example.org;M\xfcller\n",
			"E-Mail;Name\na@example.org;M\xfcller\n",
		},
	} {
		t.Run(tt.name, func(t *testing.T) {
			if diff := cmp.Diff(tt.want, writeBack(t, "list.csv", tt.text)); diff != "" {
				t.Errorf("writeBack() mismatch (-want +got):\n%s", diff)
			}
		})
	}
}

// TestOutputOfWorkbook writes a workbook and reads it back. String cells must remain strings, and
// the added column must produce no events.
func TestOutputOfWorkbook(t *testing.T) {
	cells := []string{"a@example.org", "=1+1", "0171 234", "Zoë_x0041_ <b>\"&", "a\r\nb"}
	data := `<row r="1"><c t="inlineStr"><is><t>E-Mail</t></is></c>`
	for _, name := range []string{"Formula", "Phone", "Name", "Lines"} {
		data += `<c t="inlineStr"><is><t>` + name + `</t></is></c>`
	}
	data += `</row><row r="2">`
	for _, cell := range cells {
		data += `<c t="inlineStr"><is><t>` + strings.ReplaceAll(escapeXML(cell), "_x", "_x005F_x") +
			`</t></is></c>`
	}
	first := writeBack(t, "list.xlsx", oneSheet(data+`</row>`).pack(t), "no")
	second := writeBack(t, "list.xlsx", first, "no")
	for _, text := range []string{first, second} {
		r, err := OpenFiles(t.Context(), []MemoryFile{{Name: "list.xlsx", Data: []byte(text)}}, Options{
			Format: Auto, Permission: "newsletter/email", Undecided: true,
		})
		if err != nil {
			t.Fatal(err)
		}
		row, err := r.Next()
		if err != nil {
			t.Fatal(err)
		}
		if diff := cmp.Diff(append(cells, "no"), row.Fields); diff != "" {
			t.Errorf("Next() fields mismatch (-want +got):\n%s", diff)
		}
		for _, q := range r.Questions() {
			if q.Column != "Formula" { // a formula cell may be flagged
				t.Errorf("Questions() includes column %s, want only Formula", q.Column)
			}
		}
		if len(row.Events) > 0 {
			t.Errorf("row.Events = %v, want none from the added column", row.Events)
		}
	}
}

// TestNumbersInWorkbook checks that numbers and dates are written as numeric cells, unless Excel
// would alter them.
func TestNumbersInWorkbook(t *testing.T) {
	for cell, isText := range map[string]bool{
		"10417": false, "-2.5": false, "0": false, "2024-05-25": false, "2024-05-25 10:11": false,
		"2024-05-25 10:11:00": false, "2024-05-25 00:00": true, "1899-05-25": true,
		"01067": true, "491711234567": true, "1.10": true, "-2+3": true, "-0": true,
	} {
		var out bytes.Buffer
		w, err := (&Output{isWorkbook: true, header: []string{"E-Mail", "Note"}}).NewWriter(&out, true)
		noError(t, err)
		noError(t, w.Write([]string{"a@example.org", cell}))
		noError(t, w.Close())
		archive := must[*zip.Reader](t)(zip.NewReader(bytes.NewReader(out.Bytes()), int64(out.Len())))
		sheet := must[[]byte](t)(fs.ReadFile(archive, "xl/worksheets/sheet1.xml"))
		equal(t, cell+" is a text", !bytes.Contains(sheet, []byte("<v>")), isText)
		r := openList(t, Options{Format: Auto, Permission: "newsletter/email", Undecided: true},
			writeList(t, "list.xlsx", out.String()))
		equal(t, "read again", readAll(t, r)[0].Fields[1], cell)
	}
}

// TestBoughtList checks that a purchased list produces only opt-out events, in every format.
func TestBoughtList(t *testing.T) {
	const table = "Email,Subscribed at,Unsubscribed at,Method\n" +
		"a@example.org,2024-05-25,,web_form\nb@example.org,2024-05-25,,\n" +
		"c@example.org,2024-05-25,,pre_ticked\nd@example.org,2024-05-25,2024-06-01,\n"
	const event = `{"subject": "%s@example.org", "kind": "EVENT_KIND_%s", ` +
		`"occurred_at": "2024-05-25T00:00:00Z", "scope": {"permissions": ["newsletter/email"]}}` + "\n"
	for text, o := range map[string]Options{
		table: {Format: Auto, Confirmed: true},
		table + "\n": {Format: CSV, Columns: map[string]string{
			"subject": "Email", "granted_at": "Subscribed at", "withdrawn_at": "Unsubscribed at",
			"method": "Method",
		}},
		fmt.Sprintf(event+event, "a", "GRANTED", "d", "WITHDRAWN"): {Format: NDJSON},
	} {
		o.Permission, o.Method = "newsletter/email", consentv1.Method_METHOD_BOUGHT_LIST
		var got []string
		for _, row := range readList(t, o, text) {
			noError(t, row.Err)
			for _, e := range row.Events {
				got = append(got, e.GetSubject()+" "+e.GetKind().String())
			}
		}
		equal(t, string(o.Format), got, []string{"d@example.org EVENT_KIND_WITHDRAWN"})
	}
}

// TestOptOutInBoughtList checks that a negative value in a purchased list is an opt-out, as in any
// other list. IgnoreBought moves the event to Row.Ignored.
func TestOptOutInBoughtList(t *testing.T) {
	for _, text := range []string{
		"Email;Opt-in\na@example.org;0", "Email;Einwilligung\na@example.org;nein",
		"Email;Newsletter\na@example.org;off", "Email;Consent\na@example.org;false",
		"Email;Phone consent\na@example.org;no", "Email;Status\na@example.org;unsubscribed",
		"Email;Consent;Method\na@example.org;no;web_form",
	} {
		o := Options{
			Format: Auto, Permission: "newsletter/email", Method: consentv1.Method_METHOD_BOUGHT_LIST,
		}
		equal(t, text+": events", len(readList(t, o, text+"\n")[0].Events), 1)
		o.IgnoreBought = true
		row := readList(t, o, text+"\n")[0]
		equal(t, text+": events and ignored", []int{len(row.Events), len(row.Ignored)}, []int{0, 1})
	}
}

// TestOptionsOfSingleLists reads two files with the same name. Per-list options mark only the
// second as a list of consents.
func TestOptionsOfSingleLists(t *testing.T) {
	const second = "list.csv (2)"
	file := func(id string) MemoryFile {
		return MemoryFile{Name: "list.csv", Data: []byte("E-Mail\n" + id + "@example.org\n")}
	}
	at, err := dates.ParseRange("2026-06-01", nil)
	if err != nil {
		t.Fatal(err)
	}
	r, err := OpenFiles(t.Context(), []MemoryFile{file("stranger"), file("reader")}, Options{
		Format: Auto, Permission: "newsletter/email", Undecided: true, Lists: map[string]Options{
			second: {AllRows: consentv1.EventKind_EVENT_KIND_GRANTED, At: at.Earliest},
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	defer r.Close()
	for i, schema := range r.Schemas() {
		if want := []string{"list.csv", second}[i]; schema.List != want || !schema.IsPlain {
			t.Errorf("schema List, IsPlain = %q, %t, want %q, true",
				schema.List, schema.IsPlain, want)
		}
	}
	for row, err := r.Next(); err == nil; row, err = r.Next() {
		if isGranted := len(row.Events) > 0; isGranted != (row.List == second) || row.Err != nil {
			t.Errorf("%s in %s: events = %v, error = %v, want events only in the second list and "+
				"no error", row.Subject, row.List, row.Events, row.Err)
		}
	}
}
