package lists

import (
	"errors"
	"io"
	"strings"
	"testing"
)

// writeRows writes all rows of a list, with the same values in the added columns.
func writeRows(t *testing.T, w *Writer, r *Reader, values ...string) {
	t.Helper()
	for _, row := range readAll(t, r) {
		noError(t, w.Write(row, values...))
	}
	noError(t, w.Flush())
}

// openAsSaved opens a list of ids, and names its encoding if it has the ü of Windows-1252.
func openAsSaved(t *testing.T, file string) *Reader {
	t.Helper()
	o := subjectsOnly
	if strings.Contains(file, "\xfc") {
		o.Encoding = "windows-1252"
	}
	return openList(t, o, writeList(t, "list.csv", file))
}

func TestWriter(t *testing.T) {
	for _, tt := range []struct{ name, file, value, want string }{
		{"written before", "id,Decision,name\n1,ALLOW,x\n", "=NO", "id,Decision,name\n1,'=NO,x\n"},
		{"plain", "id,name\n1,x\n", "ALLOW", "id,name,decision\n1,x,ALLOW\n"},
		{"unchanged", "\xef\xbb\xbfid;x\r\n1;\"a;b\"\r\n2;\"x\r\ny\"\r\n3;\"\"\"\"\r\n", "NO",
			"\xef\xbb\xbfid;x;decision\r\n1;\"a;b\";NO\r\n2;\"x\r\ny\";NO\r\n3;\"\"\"\";NO\r\n"},
		{"Windows-1252 becomes UTF-8 that spreadsheets know", "id;name\n1;M\xfcller\n", "DENY",
			"\xef\xbb\xbfid;name;decision\n1;Müller;DENY\n"},
		{"escaped formula", "id,name\n1,=A1\n", "=LINK()", "id,name,decision\n1,'=A1,'=LINK()\n"},
		{"ids without a header", "c1\nc2", "DENY", "subject,decision\nc1,DENY\nc2,DENY\n"},
		{"space is kept", "id,name\n1,\" x\"\n", "", "id,name,decision\n1,\" x\",\n"},
		{"a carriage return in a cell", "id,x\n1,a\rb\n", "", "id,x,decision\n1,\"a\rb\",\n"},
		{"one line without an end", "id,name", "", "id,name,decision\n"},
	} {
		r := openAsSaved(t, tt.file)
		var out strings.Builder
		writeRows(t, must[*Writer](t)(NewWriter(&out, r, "decision")), r, tt.value)
		equal(t, tt.name, out.String(), tt.want)
	}

	r := openList(t, subjectsOnly, writeList(t, "first.csv", "id,name,name\n1,x,y\n"),
		writeList(t, "second.csv", "Town;NAME;id\nUlm;z;2\n"))
	var out strings.Builder
	writeRows(t, must[*Writer](t)(NewWriter(&out, r, "decision")), r, "DENY")
	equal(t, "merged columns", out.String(),
		"id,name,name,Town,decision\n1,x,y,,DENY\n2,z,,Ulm,DENY\n")

	r = openList(t, subjectsOnly, writeList(t, "a.csv", "Email,=Name\na@example.com,=cmd()\n"))
	out.Reset()
	writeRows(t, must[*Writer](t)(NewWriter(&out, r, "reason")), r, "@sum")
	equal(t, "defused", out.String(), "Email,'=Name,reason\na@example.com,'=cmd(),'@sum\n")
}

func TestWriterErrors(t *testing.T) {
	r := openList(t, subjectsOnly, writeList(t, "list.csv", "id,Decision\n1,x,y\n"))
	if _, err := NewWriter(io.Discard, r, "reason", "decision"); err == nil {
		t.Error("NewWriter() with a conflicting column name succeeded, want an error")
	}
	w := must[*Writer](t)(NewWriter(io.Discard, r, "reason"))
	if err := w.Write(readAll(t, r)[0], "x"); !errors.Is(err, ErrUnsplit) {
		t.Errorf("Write(row with too many cells) = %v, want %v", err, ErrUnsplit)
	}
	if err := w.Write(Row{Fields: []string{"1", "x"}}); err == nil {
		t.Error("Write() without a value for the added column succeeded, want an error")
	}
	events := openList(t, Options{Format: NDJSON}, writeList(t, "list.ndjson", "{}"))
	if _, err := NewWriter(io.Discard, events); err == nil {
		t.Error("NewWriter() for a list without columns succeeded, want an error")
	}
}

// TestCopyWriter checks that a copy preserves the list's columns, delimiter and encoding.
func TestCopyWriter(t *testing.T) {
	for _, tt := range []struct{ name, file, want string }{
		{"plain", "id,name\n1,x\n", ""},
		{"Windows-1252", "id;name\r\n1;M\xfcller\r\n", ""},
		{"a byte order mark", "\xef\xbb\xbfid;name\n1;Müller\n", ""},
		{"UTF-16", "\xff\xfei\x00d\x00\n\x001\x00\n\x00", ""},
		{"formulas", "id,name\n1,=A1\n2,@SUM(A1)\n3,-2+cmd|' /C calc'!A0\n",
			"id,name\n1,'=A1\n2,'@SUM(A1)\n3,'-2+cmd|' /C calc'!A0\n"},
		{"formulas behind space", "id,x\n1,\" =A1\"\n2,\"\t=A1\"\n", "id,x\n1,' =A1\n2,'\t=A1\n"},
		{"numbers", "id,name\n1,+49 (0)171 392-01\n2,-4.5\n3,-4.91E+11\n4,-\n", ""},
		{"no header", "c1\nc2\n", ""},
	} {
		if tt.want == "" {
			tt.want = tt.file
		}
		r := openAsSaved(t, tt.file)
		var out strings.Builder
		writeRows(t, must[*Writer](t)(NewCopyWriter(&out, r)), r)
		equal(t, tt.name, out.String(), tt.want)
	}
}
