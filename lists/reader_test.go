package lists

import (
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
)

var subjectsOnly = Options{Format: CSV, SubjectsOnly: true}

func TestUnmarked(t *testing.T) {
	for _, unmarked := range []bool{false, true} {
		o := subjectsOnly
		o.Unmarked = unmarked
		r := openList(t, o, writeList(t, "list.csv", "id\n1\n1\n"))
		rows := readAll(t, r)
		if rows[1].Duplicate == unmarked || (r.Duplicates() == 0) != unmarked ||
			(len(r.seen) == 0) != unmarked {
			t.Errorf("Unmarked = %t: got rows %+v and %d tracked ids, want duplicate tracking "+
				"only if Unmarked is false", unmarked, rows, len(r.seen))
		}
	}
}

// TestOpenErrors checks that Open rejects invalid options.
func TestOpenErrors(t *testing.T) {
	good := writeList(t, "good.csv", "email,when\na@example.org,2020-01-02\n")
	mapped := func(permission string, fields ...string) Options {
		o := Options{Format: CSV, Permission: permission, Columns: map[string]string{}}
		for _, field := range fields {
			o.Columns[field] = "when"
		}
		return o
	}
	const news = "newsletter/email"
	for _, tt := range []struct {
		want string
		o    Options
	}{
		{"choose auto, mailchimp, csv or ndjson", Options{}},
		{"format ndjson doesn't support an id column", Options{Format: NDJSON, Column: "id"}},
		{"unknown encoding", Options{Format: CSV, SubjectsOnly: true, Encoding: "ebcdic"}},
		{"byte order mark", Options{Format: CSV, SubjectsOnly: true, Encoding: "utf-16"}},
		{"invalid delimiter", Options{Format: CSV, SubjectsOnly: true, Separator: `"`}},
		{`good.csv: column "id1" not found (available: "email", "when")`,
			Options{Format: CSV, SubjectsOnly: true, Column: "id1"}},
		{`column "OPTIN_TIME" not found`, mailchimpOptions},
		{"use one of subject, granted_at", mapped(news, "mood")},
		{"missing column name",
			Options{Format: CSV, Permission: news, Columns: map[string]string{"method": " "}}},
		{`field source: column "x" not found`,
			Options{Format: CSV, Permission: news, Columns: map[string]string{"source": "x"}}},
		{"can't both be mapped", mapped(news, "customer", "relationship")},
		{"choose one", Options{Format: CSV, Permission: news, Column: "email",
			Columns: map[string]string{"subject": "when"}}},
		{"require format csv", Options{Format: Mailchimp, Permission: news,
			Columns: map[string]string{"granted_at": "when"}}},
		{"no permission specified", mapped("", "granted_at")},
		{"no permission specified", mapped("", "granted_at", "customer")},
		{"undeliverable_at requires a channel", mapped("crm", "undeliverable_at")},
		{"mailchimp requires a channel", Options{Format: Mailchimp, Permission: "crm"}},
		{"from 1970 to 2248", Options{Format: CSV, Permission: news, At: now.AddDate(-100, 0, 0)}},
	} {
		hasText(t, "the options", openError(t, tt.o, good), tt.want)
	}
}

// TestUnreadablePaths opens files and directories that contain no readable list. Even one
// unreadable file is an error, because it may contain opt-outs.
func TestUnreadablePaths(t *testing.T) {
	good, empty := writeList(t, "good.csv", "id\n1\n"), writeList(t, "empty.csv", "")
	noZIP := writeList(t, "b.csv", "PK\x03\x04, and no ZIP")
	noError(t, os.WriteFile(filepath.Join(filepath.Dir(noZIP), "a.csv"), []byte("id\n1\n"), 0o600))
	packed := packZIP(t, "list.csv", subscribedHeader+"\nanna@example.org,,,,,,,,\n")
	damaged := writeList(t, "lists.zip", strings.Replace(packed, "anna@", "anne@", 1))
	noText := writeList(t, "list.csv", "id,M\xfcller\n1,x\n")
	from := subjectsOnly
	from.Stdin = strings.NewReader("id\n1")
	for _, tt := range []struct {
		want  string
		o     Options
		paths []string
	}{
		{"no list specified", subjectsOnly, nil},
		{"none.csv", subjectsOnly, []string{filepath.Join(t.TempDir(), "none.csv")}},
		{"empty.csv: the file is empty", subjectsOnly, []string{good, empty}},
		{"empty", Options{Format: NDJSON}, []string{empty}},
		{"can be read only once", subjectsOnly, []string{os.DevNull}},
		{"contains no lists", subjectsOnly, []string{t.TempDir()}},
		{"b.csv", subjectsOnly, []string{filepath.Dir(noZIP)}},
		{"unsupported extension .xml", mailchimpOptions,
			[]string{writeZIP(t, "xl/workbook.xml", "<x/>")}},
		{"campaigns.csv: no id or email column", mailchimpOptions,
			[]string{writeZIP(t, "campaigns.csv", "Title,Sent\n")}},
		{"list.csv: zip: checksum error", mailchimpOptions, []string{damaged}},
		{"line 1 isn't UTF-8",
			Options{Format: CSV, SubjectsOnly: true, Encoding: "utf-8"}, []string{noText}},
		{"standard input isn't available", subjectsOnly, []string{"-"}},
		{"only once", from, []string{"-", "-"}},
	} {
		hasText(t, "the paths", openError(t, tt.o, tt.paths...), tt.want)
	}
}

func TestFileChangesWhileRead(t *testing.T) {
	path := writeList(t, "list.csv", "id,name\n1,x\n")
	r := openList(t, subjectsOnly, path)
	noError(t, os.WriteFile(path, []byte("name,id\nx,1\n"), 0o600))
	_, err := r.Next()
	hasText(t, "the next row", err, "list.csv: the file's header changed")
}

func TestParseFormat(t *testing.T) {
	for name, want := range map[string]Format{"mailchimp": Mailchimp, "CSV": CSV} {
		equal(t, name, must[Format](t)(ParseFormat(name)), want)
	}
	if got, err := ParseFormat("xlsx"); err == nil {
		t.Errorf("ParseFormat(xlsx) = %q, want an error", got)
	}
}

func TestSameSubject(t *testing.T) {
	for given, want := range map[string]string{
		" Anna@Example.ORG ": "anna@example.org", "Customer 7": "Customer 7", "A@B@C": "A@B@C",
		"@Home": "@Home", "Ann a@x": "Ann a@x",
	} {
		equal(t, given, normalizeSubject(given), want)
	}
}

// TestMemoryIsBounded checks that reading a row of any length uses bounded memory, which is freed
// afterwards.
func TestMemoryIsBounded(t *testing.T) {
	const most, rows = 3 << 20, 20_000
	long := strings.Repeat("b", 200)
	for _, tt := range []struct {
		name, list string
		isKept     bool // measure the retained memory instead of all allocations
	}{
		{"one line", "id\n" + strings.Repeat("x", 8<<20), false},
		{"one line of quotes", "id\n" + strings.Repeat("\"x", 4<<20), false},
		{"many rows", "id,name\n" + strings.Repeat("1,\"a\n"+long+"\"\n", rows), true},
		{"a sheet", oneSheet(sheetRows(1, "id;name") + strings.Repeat(
			"<row><c><v>1</v></c><c><v>"+long+"</v></c></row>", rows)).pack(t), true},
	} {
		r := openList(t, subjectsOnly, writeList(t, "list.csv", tt.list))
		var before, after runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&before)
		var err error
		for err == nil {
			_, err = r.Next()
		}
		equal(t, tt.name, err.Error(), "EOF")
		runtime.GC()
		runtime.ReadMemStats(&after)
		grown := after.TotalAlloc - before.TotalAlloc
		if tt.isKept {
			grown = max(after.HeapAlloc, before.HeapAlloc) - before.HeapAlloc
		}
		if grown > most {
			t.Errorf("%s: reading used %d KiB, want at most %d KiB", tt.name, grown>>10, most>>10)
		}
	}
}
