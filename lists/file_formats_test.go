package lists

import (
	"bytes"
	"compress/gzip"
	"encoding/binary"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/consentd/consentd/internal/table"
)

func inUTF16(text string, order binary.AppendByteOrder) string {
	var b []byte
	for _, unit := range utf16.Encode([]rune("\uFEFF" + text)) {
		b = order.AppendUint16(b, unit)
	}
	return string(b)
}

// subjects returns the subjects of all rows, and fails the test if a row is invalid.
func subjects(t *testing.T, r *Reader) []string {
	t.Helper()
	var found []string
	for _, row := range readAll(t, r) {
		if row.Err != nil {
			t.Errorf("%s:%d: row.Err = %v, want nil", row.File, row.Line, row.Err)
		}
		found = append(found, row.Subject)
	}
	return found
}

// TestSubjects reads lists with and without a header, including lists whose first id looks like a
// column name.
func TestSubjects(t *testing.T) {
	for _, tt := range []struct{ list, column, want string }{
		{"customer-1001\na@x.org\n", "", "customer-1001|a@x.org"},
		{"anna\nben\na@x.org\n", "", "anna|ben|a@x.org"},
		{"root\nadmin\nmail\nuser\n", "", "root|admin|mail|user"},
		{"c 1\nc 2\nc 3", "", "c 1|c 2|c 3"},
		{"Kundennummer\nc1\nc2\n", "", "c1|c2"},
		{"Kunden mit Newsletter\n\nKundennummer\nc1\nc2\n", "", "c1|c2"},
		{"a@x.org\nb@x.org", "", "a@x.org|b@x.org"},
		{"name,E-Mail-Adresse,id\nx,a@x.org,1", "", "a@x.org"},
		{"name,email,Id\nx,a@x.org,1", "id", "1"},
		{"ID,id\n1,2", "id", "2"},
		{"id\nokta|anna@x.org\ntenant1:anna@x.org\nmailto:anna@x.org", "id",
			"okta|anna@x.org|tenant1:anna@x.org|anna@x.org"},
		{"id\n Anna@X.org\n", "", " Anna@X.org"},
		{"Abmeldungen, Mai\nTelefon;Datum\n0171 3920002;2026-01-02\n", "Telefon", "0171 3920002"},
		{"Telefon;Datum\n+49 171 3920002;2026-01-02\n", "Telefon", "+49 171 3920002"},
		{"0171 3920002;2026-01-02\n", "", "0171 3920002"},
	} {
		o := subjectsOnly
		o.Column = tt.column
		got := subjects(t, openList(t, o, writeList(t, "ids.txt", tt.list)))
		equal(t, tt.list, strings.Join(got, "|"), tt.want)
	}
}

// TestFileFormats reads the same table in common file formats. TestFileFormatsRoundTrip covers the
// remaining formats.
func TestFileFormats(t *testing.T) {
	for _, tt := range []struct {
		name, content string
		line          int // line number of the first row
	}{
		{"carriage returns alone, others in quotes",
			"E-Mail,Notes\ra@x.org,\"one\r\ntwo\"\r\rb@x.org,x\r", 2},
		{"a header with another line ending", "E-Mail,Notes\na@x.org,\"one\ntwo\"\rb@x.org,x\r", 2},
		{"line ends of two systems", "E-Mail,Notes\n\n\na@x.org,one\rb@x.org,x\n", 4},
		{"one column with line ends of two systems", "E-Mail\n\na@x.org\rb@x.org\n", 3},
		{"the delimiter named in quotes", "\"sep=|\"\nE-Mail|Notes\na@x.org|one\nb@x.org|x\n", 3},
		{"titles with delimiters",
			"Abmeldungen;\r\nStand: heute;\r\n;\r\nE-Mail;Notes\r\na@x.org;1\r\nb@x.org;x\r\n", 5},
		{"titles with another delimiter",
			"Abmeldungen, Austritte, Sperren\n\nE-Mail;Notes\na@x.org;one, two\nb@x.org;x\n", 4},
		{"groups above the columns", "Kontakt,\nE-Mail,Notes\na@x.org,one\nb@x.org,x\n", 3},
		{"a title with a stray quote", "\"Abgang\" 2026\nE-Mail,Notes\na@x.org,1\nb@x.org,x\n", 3},
		{"empty rows", "E-Mail,Notes\n,\na@x.org,one\n , \nb@x.org,x\n,\n", 3},
		{"one column under a title", "Abmeldungen 2026\n\nE-Mail\na@x.org\nb@x.org\n", 4},
		{"an unknown name under a title", "Abmeldungen 2026\nWer\na@x.org\nb@x.org\n", 3},
		{"no header", "a@x.org,one\nb@x.org,x\n", 1},
		{"no header, and names", "\"Müller, Anna\";a@x.org\n\"Ott, Bea\";b@x.org\n", 1},
	} {
		rows := readList(t, subjectsOnly, tt.content)
		if len(rows) != 2 || rows[0].Subject != "a@x.org" || rows[1].Subject != "b@x.org" ||
			rows[0].Err != nil || rows[0].Line != tt.line {
			t.Errorf("%s: rows = %+v, want a@x.org and b@x.org, starting on line %d",
				tt.name, rows, tt.line)
		}
	}
}

// TestEncodingsAndDelimiters reads the same row from a file and from standard input.
func TestEncodingsAndDelimiters(t *testing.T) {
	const late = "Name;E-Mail\nM\xfcller;a@x.org\n"
	for _, tt := range []struct {
		name, file, encoding string
		delimiter            string
	}{
		{"Windows-1252", late, "windows-1252", ""},
		{"Mac Roman", "Name;E-Mail\nM\x9fller;a@x.org\n", "macintosh", ""},
		{"Latin-1", late, "latin1", ""},
		{"UTF-16", inUTF16("Name\tE-Mail\r\nMüller\ta@x.org\r\n", binary.BigEndian), "utf-16", ""},
		{"bars, said", "Name|E-Mail\nMüller|a@x.org\n", "", "|"},
		{"delimiters in quotes", "\"Name, Vorname, Titel\";E-Mail\nMüller;a@x.org\n", "", ""},
		{"empty lines before the header", "\n\nName,E-Mail\n\nMüller,a@x.org\n", "", ""},
		{"empty cells after the last", "Name,E-Mail\nMüller,a@x.org,,\n", "", ""},
	} {
		o := subjectsOnly
		o.Encoding, o.Separator, o.Stdin = tt.encoding, tt.delimiter, strings.NewReader(tt.file)
		for _, path := range []string{writeList(t, "list.csv", tt.file), "-"} {
			rows := readAll(t, openList(t, o, path))
			row, last := rows[0], rows[len(rows)-1].Line
			if row.Err != nil || row.Subject != "a@x.org" || row.Fields[0] != "Müller" ||
				last != strings.Count(tt.file, "\n") {
				t.Errorf("%s from %s: first row = %+v, last line = %d, want Müller, a@x.org and "+
					"all lines read", tt.name, path, row, last)
			}
		}
	}
}

// TestOtherEncodingIsRefusedFirst puts one foreign byte far into a file, in each kind of input.
func TestOtherEncodingIsRefusedFirst(t *testing.T) {
	const good = "email\na@x.org\n"
	list := good + strings.Repeat("b@x.org\n", 20_000) + "\xb3ukasz@x.org\n"

	var packed bytes.Buffer
	zipper := gzip.NewWriter(&packed)
	must[int](t)(io.WriteString(zipper, list))
	noError(t, zipper.Close())

	file := writeList(t, "b.csv", list)
	noError(t, os.WriteFile(filepath.Join(filepath.Dir(file), "a.csv"), []byte(good), 0o600))

	for name, tt := range map[string]struct{ path, stdin string }{
		"file":         {path: file},
		"folder":       {path: filepath.Dir(file)},
		"gzip":         {path: writeList(t, "b.csv.gz", packed.String())},
		"ZIP":          {path: writeZIP(t, "a.csv", good, "b.csv", list)},
		"pipe":         {"-", list},
		"gzipped pipe": {"-", packed.String()},
	} {
		o := subjectsOnly
		o.Stdin = strings.NewReader(tt.stdin)
		err := openError(t, o, tt.path)
		hasText(t, name, err, "line 20003 isn't UTF-8")

		o.Encoding, o.Stdin = "windows-1250", strings.NewReader(tt.stdin)
		ids := subjects(t, openList(t, o, tt.path))
		equal(t, name, ids[len(ids)-1], "łukasz@x.org")
	}
}

// TestUnsupportedFiles checks the error messages for files that aren't tables or have an
// unsupported encoding.
func TestUnsupportedFiles(t *testing.T) {
	for _, tt := range []struct{ name, content, want string }{
		{"an old workbook", "\xd0\xcf\x11\xe0\xa1\xb1\x1a\xe1\x00\x00", "save as .xlsx"},
		{"a web page", "\r\n<HTML><table><tr><td>a@example.org", "open the file in a spreadsheet"},
		{"a PDF", "%PDF-1.7\n", "export the list as CSV"},
		{"a photo", "\xff\xd8\xff\xe0\x00\x10JFIF", "use a CSV or .xlsx file"},
		{"gzip", "\x1f\x8b\x08\x00", "truncated or corrupt"},
		{"UTF-16", "i\x00d\x00\n\x00a\x00@\x00b\x00\n\x00", "--encoding utf-16le"},
		{"Cyrillic", "email,name\na@x.org,\xcd\xe0\xf1\xe0 \xc4\xee\xef\xf3\xf1\xea\xe0\n",
			"save the file as UTF-8"},
		{"a binary file", "\n\x00\x01\x02,\x03", "not a text file"},
		{"an empty file", "\n\r\n", "empty"},
		{"an empty file with a mark", "\xef\xbb\xbf", "empty"},
		{"a header that never ends", "\"id,name\n1,x\n", "invalid header in line 1"},
		{"a column that is there twice", "email,E-Mail\nx,y\n", "ambiguous id column"},
		{"no column of subjects", "a,b\n1,2\n", "email column found"},
	} {
		hasText(t, tt.name, listError(t, subjectsOnly, tt.content), tt.want)
	}
}

// TestNumericBools parses booleans that are written as floating-point numbers.
func TestNumericBools(t *testing.T) {
	for want, cells := range map[string]string{
		"true true": "1 1.0 1,00 1E+00", "false true": "0 0.0 0E+00",
		"false false": "10 00 1.5 1e1 0.1 2.0",
	} {
		for _, cell := range strings.Fields(cells) {
			yes, isBool := lookupBool(cell)
			equal(t, cell, fmt.Sprint(yes, isBool), want)
		}
	}
}

// TestSimilarColumnNames checks that FindColumn tolerates manually edited column names.
func TestSimilarColumnNames(t *testing.T) {
	for header, want := range map[string]column{
		"Email,Optin Time": 1, "optin time,optin_time,OPTIN_TIME": 2, "optin time,Optin_Time": 1,
		"Email,Opt": noColumn, "Optin Time 2,Name": noColumn,
	} {
		got := must[column](t)(table.FindColumn(strings.Split(header, ","), "OPTIN_TIME"))
		equal(t, header, got, want)
	}
	_, err := table.FindColumn([]string{"optin time", "optin-time"}, "OPTIN_TIME")
	hasText(t, "one of two columns", err, "2 times")
	equal(t, "no letters", must[column](t)(table.FindColumn([]string{"#", "%"}, "?")), noColumn)
}

// TestHeaderOnly reads a list without rows.
func TestHeaderOnly(t *testing.T) {
	phones := exportOptions
	phones.Permission = "newsletter/phone"
	equal(t, "addresses", outcomes(t, exportOptions, "E-Mail;Abgemeldet am\n"), "")
	equal(t, "phone numbers", outcomes(t, phones, "Telefon;Name;Abgemeldet am\n"), "")
}

// TestUnusableRows reads rows with no subject or with more cells than the header. Only their
// opt-outs are imported. Missing trailing cells are treated as empty.
func TestUnusableRows(t *testing.T) {
	for row, want := range map[string]string{
		"a@x.org,Anna,unsubscribed":                                    "no",
		"a@x.org,Anna,subscribed,2024-05-02 10:00":                     "agreed",
		"a@x.org,Anna,subscribed,2024-05-02 10:00,fed up with us":      "UNKNOWN_STATUS",
		"a@x.org,Anna,unsubscribed,2024-05-02 10:00,moved, no address": "no+UNREADABLE_ROW",
		"a@x.org,Berg, Anna,unsubscribed,2024-05-02 10:00,":            "no+UNREADABLE_ROW",
		"a@x.org,Anna,subscribed":                                      "NO_TIME",
		"fed up with us":                                               "UNKNOWN_STATUS",
		"unsubscribed":                                                 "UNKNOWN_STATUS",
		"\"a@x.org,":                                                   "UNREADABLE_ROW",
		",Anna,subscribed,2024-05-02 10:00,":                           "NO_SUBJECT",
	} {
		equal(t, row, outcomes(t, exportOptions, "Email,Name,Status,Date,Note\n"+
			"b@x.org,Bert,subscribed,2024-05-02 10:00,\n"+row+"\n"), "agreed "+want)
	}
}

// TestShortRows checks that a row with missing trailing cells is still flagged for review, and that
// a section title applies to the rows below it.
func TestShortRows(t *testing.T) {
	for list, want := range map[string]string{
		"Email,Newsletter since,Remark,Town\na@x.org,2024-01-05,,Leeds\nb@x.org,2024-01-06,fed up with us\n": "" +
			"agreed UNKNOWN_STATUS",
		"Email,Newsletter since\na@x.org,2024-01-05\n\nPlease do not write to these:\nb@x.org\n": "" +
			"agreed UNKNOWN_STATUS UNKNOWN_STATUS",
	} {
		equal(t, list, outcomes(t, exportOptions, list), want)
	}
}
