package consenttable

import (
	"bytes"
	"compress/gzip"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/lib/dates"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/test/testbook"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testrace"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/google/go-cmp/cmp"
	"golang.org/x/text/encoding/unicode"
)

func testPolicy(tb testing.TB) *policy.Policy {
	tb.Helper()
	pol, err := rules.ParsePolicy([]byte(`purposes:
  ads: {bases: [consent]}
  analytics: {bases: [consent]}
  news: {bases: [consent], direct_marketing: true, double_opt_in: true, channels: {email: }}`))
	if err != nil {
		tb.Fatal(err)
	}
	return pol
}

var testEvidence = Evidence{Method: consentv1.Method_METHOD_APP, Source: "app", Proof: "p"}

// wideLayout, purposeLayout and timestampLayout return the three common table layouts.
func wideLayout() *Layout {
	return &Layout{
		ID: "id", Answers: []AnswerColumn{{Name: "ads"}}, ChosenAt: "at", Evidence: testEvidence,
	}
}

func purposeLayout() *Layout {
	return &Layout{
		ID: "id", Purpose: "purpose", Answers: []AnswerColumn{{Name: "ok"}}, ChosenAt: "at",
		Evidence: testEvidence,
	}
}

func timestampLayout() *Layout {
	return &Layout{
		ID: "id", Purpose: "purpose", GrantedAt: "from", RevokedAt: []string{"until"},
		Evidence: testEvidence,
	}
}

func with(l *Layout, change func(*Layout)) *Layout {
	change(l)
	return l
}

func writeFiles(tb testing.TB, texts ...string) (paths []string) {
	tb.Helper()
	dir := tb.TempDir()
	for i, text := range texts {
		path := filepath.Join(dir, fmt.Sprint("part-", i))
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			tb.Fatal(err)
		}
		paths = append(paths, path)
	}
	return paths
}

func readFiles(tb testing.TB, l *Layout, paths []string) (*Table, error) {
	tb.Helper()
	in := Input{Paths: paths, Progress: func(int, int64, int64) {}}
	return Read(tb.Context(), in, l, testPolicy(tb))
}

// readEvents returns a table's events in import order.
func readEvents(tb testing.TB, l *Layout, paths []string) (events []*consentv1.Event, err error) {
	tb.Helper()
	table, err := readFiles(tb, l, paths)
	if err != nil {
		return nil, err
	}
	defer table.Close()

	for _, answer := range []Answer{No, Yes} {
		for row, err := range table.Events(answer) {
			if err != nil {
				tb.Fatal(err)
			}
			events = append(events, row.GetEvents()...)
		}
	}
	return events, nil
}

// describe formats each event as one line.
func describe(events []*consentv1.Event) (lines []string) {
	for _, e := range events {
		line := fmt.Sprintf("%s %s %s %s", e.GetSubject(),
			strings.ToLower(strings.TrimPrefix(e.GetKind().String(), "EVENT_KIND_")),
			strings.Join(e.GetScope().GetPermissions(), "+"),
			e.GetOccurredAt().AsTime().Format("2006-01-02 15:04:05.999"))
		if e.GetUndated() {
			line += " undated"
		}
		lines = append(lines, line)
	}
	return lines
}

func gzipped(text string) string {
	var zipped bytes.Buffer
	w := gzip.NewWriter(&zipped)
	io.WriteString(w, text)
	w.Close()
	return zipped.String()
}

// TestExports parses the same three rows in each tool's export format.
func TestExports(t *testing.T) {
	const postgres = "id,ads,at\n7,t,2024-03-01 09:00:00.25+00\n8,f,2024-03-01 14:30:00.25+05:30\n9,,\n"
	utf16, _ := unicode.UTF16(unicode.LittleEndian, unicode.UseBOM).NewEncoder().String(postgres)

	for name, files := range map[string][]string{
		"PostgreSQL CSV": {postgres},
		"PostgreSQL text": {"id\tnote\tads\tat\n7\t5\" disk\\n\tt\t2024-03-01 09:00:00.25+00\n" +
			"8\t\\N\tf\t2024-03-01 01:00:00.25-08\n9\t\\N\t\\N\t\\N\n"},
		"PostgreSQL JSON": {`{"id":7,"ads":true,"at":"2024-03-01T09:00:00.25+00:00"}
{"id":8,"ads":false,"at":"2024-03-01T10:00:00.25+01:00","more":{"ads":true}}
{"id":9,"ads":null,"at":null}`},
		"MySQL": {"id\tads\tat\n7\t1\t2024-03-01 10:00:00.250000\n8\t0\t2024-03-01 10:00:00.250000\n" +
			"9\tNULL\t0000-00-00 00:00:00\n"},
		"MySQL BIT": {"id\tads\tat\n7\t\x01\t1709283600250\n8\t\\0\t1709283600250\n"},
		"BigQuery CSV": {"id,ads,at\n7,true,2024-03-01 09:00:00.25 UTC\n" +
			"8,false,2024-03-01 09:00:00.250000 UTC\n9,,\n"},
		"BigQuery JSON": {`{"id":"9"}
{"id":"7","ads":true,"at":"2024-03-01 09:00:00.25 UTC"}
{"at":"2024-03-01T10:00:00.250","ads":false,"id":"8"}`},
		"pandas CSV": {",id,ads,at\n0,7.0,True,2024-03-01 09:00:00.250000+00:00\n" +
			"1,8.0,False,2024-03-01 09:00:00.250000+00:00\n2,9.0,<NA>,NaT\n"},
		"pandas JSON": {`{"id":7.0,"ads":1.0,"at":1709283600250}
{"id":8.0,"ads":0.0,"at":1709283600250}
{"id":9.0,"ads":null,"at":null}`},
		"spreadsheet": {"\ufeffID; Ads ;At;Note, long\r\n7;TRUE;1709283600.25;\"a\r\nb\"\r\n;;;\r\n" +
			" 8 ;FALSE;1709283600250000;café\r\n9;;;\r\n\r\n"},
		"mongoexport": {`{"id":{"$oid":"7"},"ads":true,"at":{"$date":"2024-03-01T09:00:00.25Z"}}
{"id":{"$numberLong":"8"},"ads":false,"at":{"$date":{"$numberLong":"1709283600250"}}}`},
		"dotted dates": {"id;ads;at\n7;1;01.03.2024 10:00:00.25\n8;0;1.3.2024, 9:00:00.25 UTC\n"},
		"psql -A":      {strings.ReplaceAll(postgres+",,\n", ",", "|") + "(4 rows)\n"},
		"MySQL table": {"+--+--+--+\n| id | ads | at |\n+--+--+--+\n| 7 | 1 | 1709283600250 |\n" +
			"| 8 | 0 | 1709283600250 |\n+--+--+--+\n"},
		"sep line":   {"sep=^\n" + strings.ReplaceAll(postgres, ",", "^")},
		"title":      {"[Export] id; ads\n\"Consents\nas of,2024-03-01,\n,,\n" + postgres},
		"old Mac":    {strings.ReplaceAll(postgres, "\n", "\r")},
		"PowerShell": {utf16},
		"gzip":       {gzipped(postgres)},
		"concatenated": {gzipped("id,ads,at\n7,t,1709283600250\n") +
			gzipped("id,ads,at\n8,f,1709283600250\n")},
		"a narrow space": {"id,ads,at\n7,t,\"Mar 1, 2024, 10:00:00.25\u202fAM\"\n" +
			"8,f,\"Mar 1, 2024, 10:00:00.25\u202fAM\"\n"},
		"an order that a later row shows": {"id,ads,at\n7,t,3/1/2024 10:00:00.25\n" +
			"8,f,3/1/2024 10:00:00.25\n9,,3/21/2024 10:00\n"},
		"a workbook": {testbook.Pack("/", testbook.Sheet{Name: "Empty"}, testbook.Sheet{
			Name: "Users", Rows: [][]string{
				{"Consents"}, {"id", "ads", "at", "note"}, {"7", "t", "2024-03-01 10:00:00.25"},
				{testbook.Number("8"), "f", "2024-03-01 10:00:00.25"}, {"9"},
			}})},
		"several files": {"", "at,id,ads\n1709283600250,7,y\n", `{"id":8,"ads":"no","at":1709283600250}`},
	} {
		t.Run(name, func(t *testing.T) {
			l := with(wideLayout(), func(l *Layout) { l.Zone = time.FixedZone("", 3600) })
			events, err := readEvents(t, l, writeFiles(t, files...))
			if err != nil {
				t.Fatal(err)
			}

			want := []string{
				"8 withdrawn ads 2024-03-01 09:00:00.25", "7 granted ads 2024-03-01 09:00:00.25",
			}
			if diff := cmp.Diff(want, describe(events)); diff != "" {
				t.Errorf("readEvents() mismatch (-want +got):\n%s", diff)
			}
		})
	}
}

func TestEvents(t *testing.T) {
	exported := time.Date(2024, 5, 1, 0, 0, 0, 0, time.UTC)

	for name, tt := range map[string]struct {
		layout *Layout
		text   string
		want   []string
	}{
		"other columns mean nothing": {
			wideLayout(),
			"id,ads,at,status,unsubscribed,email_opt_in\n1,t,1709283600,inactive,true,\n" +
				"2,NULL,1709283600,,,true\n",
			[]string{"1 granted ads 2024-03-01 09:00:00"},
		},
		"last change": {
			with(wideLayout(), func(l *Layout) {
				l.ChosenAt, l.UpdatedAt = "", "at"
				l.Answers = []AnswerColumn{{Name: "ads"}, {"stats", "analytics"}}
			}),
			"id,ads,stats,at\n1,t,t,1709283600\n2,t,f,1709283600\n",
			[]string{
				"2 withdrawn analytics 2024-03-01 09:00:00",
				"1 granted ads+analytics 2024-03-01 09:00:00 undated",
				"2 granted ads 2024-03-01 09:00:00 undated",
			},
		},
		"rows without a time": {
			with(wideLayout(), func(l *Layout) { l.At = Interval{exported, exported.Add(time.Hour)} }),
			"id,ads,at\n1,t,\n2,f,\n",
			[]string{"2 withdrawn ads 2024-05-01 01:00:00", "1 granted ads 2024-05-01 00:00:00 undated"},
		},
		"an opt-out wins on its day": {
			with(wideLayout(), func(l *Layout) { l.Zone = time.UTC }),
			"id,ads,at\n1,f,2024-03-01\n1,t,2024-03-01\n",
			[]string{"1 withdrawn ads 2024-03-01 23:59:59.999", "1 granted ads 2024-03-01 00:00:00"},
		},
		"mapped and skipped purposes": {
			with(purposeLayout(), func(l *Layout) {
				l.Purposes = map[string][]string{"all": {"ads", "analytics"}, "analytics": nil, "": nil}
			}),
			"id,purpose,ok,at\n1,all,f,1709283600\n2,analytics,maybe,never\n,NULL,,\n3,ads,t,1709283600\n",
			[]string{"1 withdrawn ads+analytics 2024-03-01 09:00:00", "3 granted ads 2024-03-01 09:00:00"},
		},
		"a column of opt-outs": {
			with(wideLayout(), func(l *Layout) { l.Values = map[string]Answer{"true": No, "false": None} }),
			"id,ads,at\n1,True,1709283600\n2,false,1709283600\n3,NULL,1709283600\n",
			[]string{"1 withdrawn ads 2024-03-01 09:00:00"},
		},
		"timestamps": {
			timestampLayout(),
			"id,purpose,from,until\n1,ads,1709283600,\n2,ads,1709283600,1709287200\n3,ads,,1709287200\n" +
				"4,ads,,\n5,ads,1709283600,infinity\n6,ads,1709283600,9999-12-31 23:59:59\n",
			[]string{
				"2 withdrawn ads 2024-03-01 10:00:00", "3 withdrawn ads 2024-03-01 10:00:00",
				"1 granted ads 2024-03-01 09:00:00", "2 granted ads 2024-03-01 09:00:00",
				"5 granted ads 2024-03-01 09:00:00", "6 granted ads 2024-03-01 09:00:00",
			},
		},
		"double opt-in": {
			with(wideLayout(), func(l *Layout) {
				l.Confirmed = true
				l.Answers = []AnswerColumn{{Name: "ads"}, {"ads", "news/email"}}
			}),
			"id,ads,at\n1,t,1709283600\n",
			[]string{
				"1 granted ads+news/email 2024-03-01 09:00:00", "1 confirmed news/email 2024-03-01 09:00:00",
			},
		},
		"large ids keep their digits": {
			wideLayout(), `{"id":9007199254740993,"ads":false,"at":1709283600}`,
			[]string{"9007199254740993 withdrawn ads 2024-03-01 09:00:00"},
		},
		"embedded document": {
			with(wideLayout(), func(l *Layout) { l.Answers = []AnswerColumn{{"a.b.ads", "ads"}} }),
			`{"id":1,"a":{"id":2,"b":{"ads":false}},"ads":true,"at":1709283600}`,
			[]string{"1 withdrawn ads 2024-03-01 09:00:00"},
		},
		"a key with a dot": {
			with(wideLayout(), func(l *Layout) { l.ID = "user.id" }),
			`{"user":"Anna","user.id":1,"ads":false,"at":1709283600}
{"user.id":2,"user":["Ben"],"ads":false,"at":1709283600}`,
			[]string{"1 withdrawn ads 2024-03-01 09:00:00", "2 withdrawn ads 2024-03-01 09:00:00"},
		},
		"too few bars for a hidden row": {
			wideLayout(), "id|ads|at|note\n1|f|1709283600|\"a|b\nc|d\"\n",
			[]string{"1 withdrawn ads 2024-03-01 09:00:00"},
		},
		"only a header": {wideLayout(), "id,ads,at\n", nil},
	} {
		t.Run(name, func(t *testing.T) {
			events, err := readEvents(t, tt.layout, writeFiles(t, tt.text))
			if err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(tt.want, describe(events)); diff != "" {
				t.Errorf("readEvents() mismatch (-want +got):\n%s", diff)
			}
		})
	}
}

func TestInvalidTables(t *testing.T) {
	const wide, valid = "id,ads,at\n", "1,t,1709283600\n"
	zipped := gzipped(wide + strings.Repeat(valid, 100))

	for name, tt := range map[string]struct {
		layout *Layout // defaults to wideLayout
		text   string
		want   string
	}{
		"empty":          {nil, "\n", "the input is empty"},
		"no header":      {nil, valid, `line 1 has no column "id": correct --id`},
		"missing column": {nil, "id;at;ad\n", `no column "ads": correct --answer, or add a header as the first line. Found: "id", "at", "ad"`},
		"column twice":   {nil, "id,ads,ADS,at\n", `2 columns named "ads"`},
		"short row":      {nil, wide + valid + "2,f", "line 3: the header has 3 columns, but the row has 2"},
		"open quote":     {nil, wide + "\"1,t,1709283600\n", "line 2: unclosed quote"},
		"truncated gzip": {nil, zipped[:len(zipped)-4], "gzip data is truncated"},
		"workbook":       {nil, "PK\x03\x04", "not a valid zip file"},

		"TSV with quotes around rows": {
			nil, "id\tads\tat\tnote\n1\tt\t1709283600\t\"a\n1\tf\t1709283601\tb\"\n",
			"line 2: a quoted cell may contain further rows",
		},
		"bars with quotes around rows": {
			nil, "id|ads|at|note\n1|t|1709283600|\"a\n1|f|1709283601|b\"\n", "further rows",
		},
		"quote in the header":  {nil, "id|ads|at|\"note\n1|f|1709283601|b\"\n", "further rows"},
		"row above the header": {nil, valid + wide + valid, "line 1 is a row above the header"},
		"undated row above it": {nil, "1,f,\n" + wide + valid, "line 1 is a row above the header"},
		"wrong row count":      {nil, wide + valid + "(2 rows)\n", "but 1 came before it"},
		"first rows only":      {nil, wide + valid + "only showing top 1 row\n", "is complete"},
		"typo below a title":   {nil, "Export\nid,ad,at\n", `line 2 has no column "ads"`},

		"escaped quote":    {nil, "id,ads,at,n\n" + `1,f,1709283600,"a\"b"`, "backslash escapes"},
		"escaped line end": {nil, "id,ads,at,n\n1,f,1709283600,a\\\nb\n", "backslash escapes"},

		"zstd":     {nil, "\x28\xb5\x2f\xfd\n" + wide, "zstd -dc"},
		"HTML":     {nil, "<table>", "HTML and XML aren't supported"},
		"ObjectId": {nil, wide + "ObjectId(5f),f,1709283600\n", "--type=json"},

		"JSON below text": {nil, "# users\n" + `{"id":1}`, "line 1: invalid JSON object"},
		"code fence":      {nil, "```\n" + wide + valid + "```\n", "Markdown"},
		"JSON array":      {nil, `[{"id":1}]`, "JSON arrays aren't supported"},
		"truncated JSON":  {nil, `{"id":1,"ads":false,"at":17`, "line 1: invalid JSON object"},
		"two objects":     {nil, `{"id":1}{"id":2,"ads":false}`, "line 1: invalid JSON object"},
		"duplicate key":   {nil, `{"id":1,"ads":false,"ads":true}`, `column "ads": duplicate key`},
		"nested id":       {nil, `{"id":{"$oid":"5f","n":1}}`, `column "id": nested value`},
		"nested date":     {nil, `{"at":{"$date":{"$date":1709283600250}}}`, "nested value"},
		"embedded array": {
			with(wideLayout(), func(l *Layout) { l.Answers = []AnswerColumn{{"a.ads", "ads"}} }),
			`{"id":1,"a":[{"ads":false}]}`, `column "a.ads": a isn't an object`,
		},
		"double-encoded object": {
			with(wideLayout(), func(l *Layout) { l.Answers = []AnswerColumn{{"a.ads", "ads"}} }),
			`{"id":1,"a":"{\"ads\":false}"}`, `column "a.ads": a isn't an object`,
		},
		"misspelled key": {
			timestampLayout(), `{"id":1,"purpose":"ads","from":1709283600,"till":1709283601}`,
			`no row has the key "until"`,
		},

		"missing id": {nil, wide + "NULL,f,1709283600\n", `line 2, column "id": missing id`},
		"rounded id": {
			nil, wide + "9.06123E+17,f,1709283600\n", "a number that a tool has rounded",
		},
		"Latin-1 id":   {nil, wide + "j\xf6rg,f,1709283600\n", "line 2 isn't UTF-8"},
		"corrupted id": {nil, wide + "j\uFFFDrg,f,1709283600\n", "corrupted character"},
		"late Latin-1": {
			nil, gzipped(wide + strings.Repeat(valid, 10_000) + "j\xf6rg,f,1709283600\n"),
			"line 10002 isn't UTF-8",
		},
		"false as an empty cell": {nil, wide + valid + "2,,1709283600\n", "--value '=no'"},
		"zero time of Go":        {nil, wide + "1,f,0001-01-01T00:00:00Z\n", "placeholder time"},

		"unknown value": {
			nil, wide + valid + "2,it's off,1709283600\n3,it's off,1709283600\n",
			`line 3, column "ads": unknown value "it's off": declare all values of the column, as in ` +
				`--value 'it'\''s off=MEANING' with yes, no or none (and 1 more)`,
		},
		"address as a value": {nil, wide + "1,bo@example.com,1709283600\n", "unknown value (not shown)"},
		"undeclared boolean": {
			with(wideLayout(), func(l *Layout) { l.Values = map[string]Answer{"false": No} }),
			wide + valid, `unknown value "t"`,
		},
		"unknown purpose": {
			purposeLayout(), "id,purpose,ok,at\n1,news,f,1709283600\n",
			`line 2, column "purpose": unknown purpose "news": add --map news=news/email or --skip news`,
		},

		"no zone":          {nil, wide + "1,t,2024-03-01 09:00:00\n", "such as --timezone UTC"},
		"no time":          {nil, wide + "1,f,\n", `column "at": missing time`},
		"day or month":     {nil, wide + "1,t,01/03/2024 09:00Z\n", "day, month and year"},
		"day or year":      {nil, wide + "1,t,01-03-24 09:00Z\n", "day, month and year"},
		"dots and slashes": {nil, wide + "1,t,03/04/2026 09:00Z\n2,t,21.03.2026 09:00Z\n", "ambiguous"},
		"month first":      {nil, wide + "1,t,03.21.2024 09:00Z\n", "invalid time"},
		"no time in a log": {nil, wide + "1,f,\n", "missing time: export a time"},
		"spreadsheet day":  {nil, wide + "1,t,45352\n1,t,2024-03-01Z\n", "invalid time"},
		"no such day":      {nil, wide + "1,t,2024-02-30 09:00:00Z\n", "invalid time"},
		"no such hour":     {nil, wide + "1,t,2024-03-01 25:00:00Z\n", "invalid time"},
		"named zone":       {nil, wide + "1,t,2024-03-01 09:00:00 CST\n", "invalid time"},
		"future":           {nil, wide + "1,f,2124-03-01 09:00:00Z\n", "is in the future"},
		"placeholder time": {timestampLayout(), "id,purpose,from,until\n1,ads,1709283600,1970-01-01\n", "placeholder time"},

		"no proof": {
			with(wideLayout(), func(l *Layout) { l.Evidence = Evidence{Source: "app"} }),
			wide + valid, "add --method METHOD --proof REFERENCE",
		},
		"all rows": {nil, wide + strings.Repeat("1,?,\n", 2*maxInvalidRows), "invalid rows: 10000 or more"},
	} {
		t.Run(name, func(t *testing.T) {
			if tt.layout == nil {
				tt.layout = wideLayout()
			}
			_, err := readFiles(t, tt.layout, writeFiles(t, tt.text))
			if err == nil || !strings.Contains(err.Error(), tt.want) {
				t.Errorf("Read() = %v, want an error with %q", err, tt.want)
			}
		})
	}
}

func TestDoubtfulRows(t *testing.T) {
	layout := with(purposeLayout(), func(l *Layout) { l.Purposes = map[string][]string{"x": nil} })
	for text, want := range map[string]int{
		"id\tpurpose\tok\tat\n" + `EU\bo` + "\tads\tf\t1709283600": 1,
		"id,purpose,ok,at\n1.000,ads,f,1709283600":                 1,
		"id,purpose,ok,at\n1.000,x,f,1709283600":                   0,

		`{"id":"EU\\\\bo","purpose":"ads","ok":false,"at":1709283600}`: 0,
		`{"id":"1.002","purpose":"ads","ok":false,"at":1709283600}`:    1,
	} {
		table, err := readFiles(t, layout, writeFiles(t, text))
		if err != nil {
			t.Fatal(err)
		}
		if table.DoubtfulRows != want {
			t.Errorf("Read(%q).DoubtfulRows = %d, want %d", text, table.DoubtfulRows, want)
		}
		table.Close()
	}
}

// TestLargeTable reads a two-file table that is large enough to spill to disk.
func TestLargeTable(t *testing.T) {
	const rows = 20_000
	proof := func(n int) string { return fmt.Sprintf("%0500d", n) }
	var text strings.Builder
	for n := range rows {
		fmt.Fprintf(&text, "user-%d,t,1709283600,%s\n", n, proof(n))
	}
	const header = "id,ads,at,form\n"
	paths := writeFiles(t, header+"first,f,1709283600,\n", header+text.String())
	l := with(wideLayout(), func(l *Layout) { l.ProofColumn = "form" })

	table, err := readFiles(t, l, paths)
	if err != nil {
		t.Fatal(err)
	}
	defer table.Close()

	n, last := 0, uint64(0)
	for row, err := range table.Events(Yes) {
		if err != nil || row.GetEvents()[0].GetEvidence().GetReference() != proof(n) {
			t.Fatalf("Events() row %d = %v, %v, want the proof reference from the input row",
				n, row, err)
		}
		n, last = n+1, row.GetRow()
	}

	places, err := table.Locate([]uint64{last, last + 1})
	want := map[uint64]Place{last: {paths[1], rows + 1, fmt.Sprint("user-", rows-1)}}
	if diff := cmp.Diff(want, places); err != nil || diff != "" {
		t.Errorf("Locate() error = %v, mismatch (-want +got):\n%s", err, diff)
	}

	t.Setenv("TMPDIR", filepath.Join(t.TempDir(), "missing"))
	if _, err := readFiles(t, l, paths); err == nil || !strings.Contains(err.Error(), "set TMPDIR") {
		t.Errorf("Read() without a temporary directory = %v, want an error containing \"set "+
			"TMPDIR\"", err)
	}
}

// TestLatestAcrossPartitions gives each person a consent and an opt-out under IDs that differ only
// in case.
func TestLatestAcrossPartitions(t *testing.T) {
	testrace.Skip(t)
	testlong.Skip(t)
	const people = partitionAnswers
	text := bytes.NewBufferString("id,ads,at\n")
	for n := range people {
		fmt.Fprintf(text, "U%d@example.com,t,%d\nu%[1]d@example.com,f,1709283601\n", n,
			1709283600+n%3)
	}
	table, err := readFiles(t, wideLayout(), writeFiles(t, text.String()))
	if err != nil {
		t.Fatal(err)
	}
	defer table.Close()

	got := map[Answer]int{}
	err = table.EachLatest(t.Context(), func(_ *policy.Permission, batch []Latest) error {
		if len(batch) > people/2 {
			t.Errorf("len(batch) = %d, want at most %d", len(batch), people/2)
		}
		for _, latest := range batch {
			got[latest.Answer]++
		}
		return nil
	})
	if want := map[Answer]int{Yes: people / 3, No: people - people/3}; !cmp.Equal(got, want) {
		t.Errorf("EachLatest() = %v, %v, want %v", got, err, want)
	}
}

// FuzzParseNumeric compares parseNumeric with the date parser used for mailing lists.
func FuzzParseNumeric(f *testing.F) {
	for _, seed := range []string{"1709283600.25", "1709283600250000000", "20240301090000"} {
		f.Add(seed)
	}

	f.Fuzz(func(t *testing.T, text string) {
		got, isValid := parseNumeric(text)
		want, err := dates.NewColumn(dates.UnknownOrder).Read(text)
		isComparable := isValid && err == nil && got.Zone == want.Zone
		if isComparable && got.Clock.Sub(want.Clock).Abs() > time.Microsecond {
			t.Errorf("parseNumeric(%q) = %v, want %v", text, got, want)
		}
	})
}

func TestUnambiguousTimes(t *testing.T) {
	for cell, want := range map[string]string{
		"2024-03-14 10:00:00 -0600 CST": "2024-03-14 16:00:00",
		"2024-03-14 10:00:00 +0800 CST": "2024-03-14 02:00:00",
		"2024-04-25 9:05:00Z":           "2024-04-25 09:05:00",
		"2024/04/25 09:05:00 +02:00":    "2024-04-25 07:05:00",
		"14 Mar 2024 09:05:00 CET":      "2024-03-14 08:05:00",
		"2024-04-25T09:05:00.25-0330":   "2024-04-25 12:35:00.25",
		"2024-04-25 09:05:00.25 PM UTC": "2024-04-25 21:05:00.25",
	} {
		events, err := readEvents(t, wideLayout(), writeFiles(t, "id,ads,at\n7,f,"+cell+"\n"))
		if diff := cmp.Diff([]string{"7 withdrawn ads " + want}, describe(events)); diff != "" {
			t.Errorf("Read(%q) = %v, mismatch (-want +got):\n%s", cell, err, diff)
		}
	}
}

func TestEmptyArray(t *testing.T) {
	for _, text := range []string{"[]", "[\r\n]\r\n"} {
		table, err := readFiles(t, wideLayout(), writeFiles(t, text))
		if err != nil || table.Rows != 0 || len(table.Warnings) > 0 {
			t.Fatalf("Read(%q) = %+v, %v, want no rows and no warnings", text, table, err)
		}
		table.Close()
	}
}

func TestOptOutTimeIsNoConsentTime(t *testing.T) {
	for name, change := range map[string]func(*Layout){
		"column":  func(l *Layout) { l.GrantedAt = "unsubscribed_at" },
		"purpose": func(l *Layout) { l.Purposes = map[string][]string{"ads_opt_out": {"ads"}} },
	} {
		err := with(timestampLayout(), change).Validate()
		if err == nil || !strings.Contains(err.Error(), "--revoked-at") {
			t.Errorf("Validate() with a negative %s = %v, want the advice --revoked-at", name, err)
		}
	}
}

func TestEmptyColumnBesideNoIsUnanswered(t *testing.T) {
	layout := with(wideLayout(), func(l *Layout) {
		l.Answers = []AnswerColumn{{"ads", "ads"}, {"news", "news/email"}}
	})
	table, err := readFiles(t, layout, writeFiles(t, "id,ads,news,at\n1,f,,1709283600\n"))
	if err != nil {
		t.Fatalf("Read() = %v, want no error", err)
	}
	table.Close()
}

func TestNegativeNames(t *testing.T) {
	const (
		negative = "newsletter_opt_out optout OptedOut HasOptedOutOfEmail unsubscribed no_ads " +
			"do_not_sell DoNotCall donotemail donotbulkemail ads_disabled is_suppressed dnc " +
			"consent_withdrawn consent_revoked declined abgemeldet werbewiderspruch " +
			"keine_werbung désinscrit prefs.opt_out blocked noemail nomarketing"
		positive = "ok ads_ok consent newsletter_opt_in accepts_marketing subscribed granted " +
			"analytics personalization offers notifications allow_tracking value status " +
			"einwilligung consents.ads is_enabled consent_yes_no third_party_sharing news " +
			"necessary functional preferences statistics accepted choice answer state"
	)
	for names, wantsValues := range map[string]bool{negative: true, positive: false} {
		for name := range strings.FieldsSeq(names) {
			column := with(wideLayout(), func(l *Layout) {
				l.Answers[0] = AnswerColumn{name, "ads"}
			})
			purpose := with(purposeLayout(), func(l *Layout) {
				l.Purposes = map[string][]string{name: {"ads"}}
			})

			for _, l := range []*Layout{column, purpose} {
				if err := l.Validate(); (err != nil) != wantsValues {
					t.Errorf("Validate(%s) = %v, want an error: %t", name, err, wantsValues)
				}
				l.Values = map[string]Answer{"true": No}
				if err := l.Validate(); err != nil {
					t.Errorf("Validate(%s) with values = %v, want nil", name, err)
				}
			}
		}
	}

	own := with(wideLayout(), func(l *Layout) { l.Answers[0].Name = "price_drop_alerts" })
	if err := own.Validate(); err != nil {
		t.Errorf("Validate(a permission's own name) = %v, want nil", err)
	}
}

func TestSilentPipeCanBeInterrupted(t *testing.T) {
	pipe, writer := io.Pipe()
	defer writer.Close()
	ctx, cancel := context.WithCancel(t.Context())
	cancel()

	in := Input{Paths: []string{"-"}, Stdin: pipe}
	if _, err := Read(ctx, in, wideLayout(), testPolicy(t)); !errors.Is(err, context.Canceled) {
		t.Errorf("Read() = %v, want context.Canceled", err)
	}
}

// FuzzTable checks that a table that passes validation has only valid events.
func FuzzTable(f *testing.F) {
	f.Add("id,ads,at\n7,t,2024-03-01 09:00:00.25+00\n\"8\",0,1709283600\n")
	f.Add("id\tpurpose\tok\tat\n7\tads\tf\t2024-03-01T09:00:00Z\n8\tads\t\\N\t\\N\n")
	f.Add(`{"id":"\u00e9","purpose":"ads","from":1709283600250,"until":"2024-03-02 09:00:00 UTC"}`)
	f.Add("sep=|\nTitle\nid|ads|at\n--+--\n7|t|21.03.2025 9:00 UTC\n(1 row)\n")
	f.Add(`{"id":{"$oid":"5f"},"ads":false,"at":{"$date":{"$numberLong":"1709283600250"}}}`)
	f.Add(gzipped("id;ads;at\r\n7;TRUE;2024-03-01 09:00+01:00\r\n"))

	f.Fuzz(func(t *testing.T, text string) {
		paths := writeFiles(t, text)
		for _, layout := range []*Layout{wideLayout(), purposeLayout(), timestampLayout()} {
			events, _ := readEvents(t, layout, paths) // an invalid table yields no events
			for _, ev := range events {
				_, reason := consent.CheckableSubject(ev.GetSubject(), false)
				at := ev.GetOccurredAt().AsTime()
				latest := time.Now().AddDate(0, 0, 2)
				isTimeValid := at.After(event.MinTime.Std()) && at.Before(latest)
				if reason != "" || !isTimeValid || len(ev.GetScope().GetPermissions()) != 1 {
					t.Errorf("readEvents() returned %v, want a valid subject, a valid time and "+
						"one permission", ev)
				}
			}
		}
	})
}

// If a column's name and Layout.Zone disagree, an opt-out gets the later reading, and a consent the
// earlier one.
func TestZoneInColumnName(t *testing.T) {
	const table = "id,ads,at_utc\n7,f,2024-06-10 10:00:00\n8,t,2024-06-10 10:00:00\n"
	for hours, want := range map[int][]string{
		0:  {"7 withdrawn ads 2024-06-10 10:00:00", "8 granted ads 2024-06-10 10:00:00"},
		2:  {"7 withdrawn ads 2024-06-10 10:00:00", "8 granted ads 2024-06-10 08:00:00"},
		-5: {"7 withdrawn ads 2024-06-10 15:00:00", "8 granted ads 2024-06-10 10:00:00"},
	} {
		zone := time.FixedZone("", hours*60*60)
		l := with(wideLayout(), func(l *Layout) { l.ChosenAt, l.Zone = "at_utc", zone })
		events, err := readEvents(t, l, writeFiles(t, table))

		if diff := cmp.Diff(want, describe(events)); diff != "" {
			t.Errorf("Read() in UTC%+d = %v, mismatch (-want +got):\n%s", hours, err, diff)
		}
	}
}

func TestOptOutAtMidnight(t *testing.T) {
	const text = "id,ads,at\n7,t,2024-03-01 00:00:00Z\n8,f,2024-03-01 00:00:00Z\n"
	folder := filepath.Dir(writeFiles(t, text)[0])
	events, err := readEvents(t, wideLayout(), []string{folder})
	if err != nil {
		t.Fatal(err)
	}

	want := []string{"8 withdrawn ads 2024-03-01 23:59:59.999", "7 granted ads 2024-03-01 00:00:00"}
	if diff := cmp.Diff(want, describe(events)); diff != "" {
		t.Errorf("readEvents() mismatch (-want +got):\n%s", diff)
	}
}

func TestDirectoryWithMetadata(t *testing.T) {
	folder := t.TempDir()
	for name, text := range map[string]string{
		"a.csv":          "id,ads,at\n7,t,2024-03-01 09:00:00Z\n",
		"changelog.json": `{"id": 7, "ads": false, "at": "2024-04-01T09:00:00Z"}`,
		"README.txt":     "The nightly export\n",
		"README.md":      "# Export\n",
		"_SUCCESS":       "",
	} {
		if err := os.WriteFile(filepath.Join(folder, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}

	events, err := readEvents(t, wideLayout(), []string{folder})
	want := []string{"7 withdrawn ads 2024-04-01 09:00:00", "7 granted ads 2024-03-01 09:00:00"}
	if diff := cmp.Diff(want, describe(events)); err != nil || diff != "" {
		t.Errorf("readEvents() = %v, mismatch (-want +got):\n%s", err, diff)
	}
	if _, err := readEvents(t, wideLayout(), []string{folder, t.TempDir()}); err == nil {
		t.Error("readEvents() with an empty directory = nil, want an error")
	}
}
