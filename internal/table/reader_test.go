package table

import (
	"encoding/csv"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/consentd/consentd/consent/subjectid"
	"github.com/consentd/consentd/internal/test/testbook"
	"github.com/consentd/consentd/internal/test/testrapid"
	"pgregory.net/rapid"
)

// writeFolder writes a directory. The entries alternate between names and contents. A content that
// starts with "->" is the target of a link.
func writeFolder(t *testing.T, entries ...string) string {
	t.Helper()
	folder := t.TempDir()
	for i := 0; i < len(entries); i += 2 {
		name := filepath.Join(folder, entries[i])
		noError(t, os.MkdirAll(filepath.Dir(name), 0o700))
		if target, isLink := strings.CutPrefix(entries[i+1], "->"); isLink {
			noError(t, os.Symlink(target, name))
		} else {
			noError(t, os.WriteFile(name, []byte(entries[i+1]), 0o600))
		}
	}
	return folder
}

var byID = Options{Column: "id"}

func TestEveryTableOfADirectoryIsRead(t *testing.T) {
	for name, entries := range map[string][]string{
		"clicks":        {"b.csv", "id,url,clicks\n2,/mugs,3\n"},
		"no extension":  {"0000_part_00", "id\n2\n"},
		"named notes":   {"notes.txt", "id\n2\n"},
		"an underscore": {"_late/part-0", "id\n2\n"},
		"a longer name": {"license-holders.json", `{"id": 2}`},
		"a ConfigMap": {
			"..2026_01/b.csv", "id\n2\n", "..data", "->..2026_01", "b.csv", "->..data/b.csv",
		},
		"a linked directory": {".store/b.csv", "id\n2\n", "june", "->.store"},
		"metadata": {
			"b.csv", "id\n2\n", "_SUCCESS", "", "_committed_1", `{"added": []}`, "b.csv.crc", "\x00",
			"SHA256SUMS", "abc  b.csv\n", "schema.json", `{"id": "int"}`, "done.flag", "",
			"_temporary/0/part-0.csv", "id\n3\n", "_delta_log/0.checkpoint.parquet", "PAR1",
			"README.md", "# Export", "_delta_log/0.json", "{}", "c.csv", "", "d.csv", "id\n",
		},
	} {
		r := openList(t, byID, writeFolder(t, append(entries, "+.csv", "id\n1\n")...))
		equal(t, name, idsOf(readAll(t, r)), "1 2")
	}
}

func TestUnreadFileFails(t *testing.T) {
	for name, content := range map[string]string{
		"b.csv.bz2": "BZh91AY&SY", "b.csv.1": "id\n2\n", "b.parquet": "PAR1", "b.pdf": "%PDF-",
		"other.csv": "title\nMay\n", "bare.csv": "2\n3\n", "summary.json": `{"count": 2}`,
		"broken.csv": "->gone.csv", "cycle": "->.",
	} {
		hasText(t, name, openError(t, byID, writeFolder(t, "a.csv", "id\n1\n", name, content)), name)
		hasText(t, name, openError(t, byID, writeZIP(t, "a.csv", "id\n1\n", name, content)), name)
	}
}

func TestSkippedTextIsNamed(t *testing.T) {
	r := openList(t, byID,
		writeFolder(t, "a.csv", "Export of May\nid\n1\n", "README.txt", "An export\n"))
	hasText(t, "notices", r.Notices(), "skipped README.txt")
	hasText(t, "notices", r.Notices(), "above the header in line 2 of a.csv")

	r = openList(t, byID, writeFolder(t, "a.csv", "\nid\n1\n", "_SUCCESS", ""))
	equal(t, "notices of an ordinary export", r.Notices(), nil)
}

func TestHiddenSheet(t *testing.T) {
	visible := testbook.Sheet{Name: "Customers", Rows: [][]string{{"id"}, {"1"}}}
	for _, name := range []string{"Unsubscribed", "Contacts", "Notes"} {
		hidden := testbook.Sheet{Name: name, Hidden: true, Rows: [][]string{{"id"}, {"2"}}}
		hasText(t, name, listError(t, byID, testbook.Pack("/", visible, hidden)), name+`" is hidden`)

		hidden.Rows = nil
		equal(t, name, idsOf(readList(t, byID, testbook.Pack(`\`, visible, hidden))), "1")
	}
}

func TestColumnIsRequiredOnlyForSeveral(t *testing.T) {
	hasText(t, "a table", listError(t, Options{}, "user_id,city\n1,Ulm\n"), `"user_id", "city"`)
	hasText(t, "JSON", listError(t, Options{}, `{"user_id": 1, "n": 2}`), `"user_id", "n"`)
	hasText(t, "no header", listError(t, Options{}, "a@x.org,Al\nb@x.org,Bo\n"), "2 columns")

	for list, want := range map[string]string{
		"user:7\nuser:8\n":                     "user:7 user:8",
		"+b/7kTqWmZrbXcPL==\n7/kTqWmZrbXcPL\n": "+b/7kTqWmZrbXcPL== 7/kTqWmZrbXcPL",
		"Handynummer\n+491713920001\n":         "+491713920001",
		"mobile_fan\nanna99\n":                 "mobile_fan anna99",
		`{"who": "c-1"}`:                       "c-1",
	} {
		equal(t, list, idsOf(readList(t, Options{}, list)), want)
	}
}

func TestValueOfACell(t *testing.T) {
	for cell, want := range map[string]string{
		`<c t="inlineStr"><v>7</v><is><t>7</t></is></c>`:              "7",
		`<c t="inlineStr"><is><t>7</t></is><v>7</v></c>`:              "7",
		`<c><v>7</v><extLst><ext><v>8</v><t>9</t></ext></extLst></c>`: "7",
		testbook.Number("1.003E3"):                                    "1003",
		testbook.Number("9.061234567890124E+17"):                      "!",
	} {
		book := testbook.Pack("/", testbook.Sheet{Name: "A", Rows: [][]string{{"id"}, {cell}}})
		equal(t, cell, idsOf(readList(t, byID, book)), want)
	}
}

// TestFormatsAgree writes one random table as CSV, JSON Lines and a workbook. A cell that is a
// number is stored as one where the format can.
func TestFormatsAgree(t *testing.T) {
	number := rapid.StringMatching(
		`[1-9][0-9]{0,19}(\.0)?|[1-9]\.[0-9]{14}[1-9]{1,2}E\+?1[5-9]|[1-9]\.[0-9][1-9]E\+2[0-2]`)
	text := rapid.OneOf(
		rapid.StringMatching(`[a-c0-2@.,;:'"= <&ü-]{0,8}`),
		rapid.SampledFrom([]string{"NULL", "al@example.com", "+49 171 3920001", "{a,b}", "007"}))
	o := Options{Column: "id", Aliases: []string{"alias"}}

	testrapid.Check(t, func(rt *rapid.T) {
		header := []string{"id", "alias", "end"}
		asText, asCells := [][]string{header}, [][]string{header}
		var asJSON, asCSV strings.Builder
		for range rapid.IntRange(1, 6).Draw(rt, "rows") {
			texts, cells, object := []string{}, []string{}, map[string]any{"end": "x"}
			for _, name := range header[:2] {
				value := text.Filter(func(s string) bool { return !strings.HasPrefix(s, "<c") }).
					Draw(rt, name)
				cell := value
				object[name] = value
				if rapid.Bool().Draw(rt, "is a number") {
					value = number.Draw(rt, name)
					cell, object[name] = testbook.Number(value), json.Number(value)
				}
				texts, cells = append(texts, value), append(cells, cell)
			}
			asText, asCells = append(asText, append(texts, "x")), append(asCells, append(cells, "x"))
			noError(rt, json.NewEncoder(&asJSON).Encode(object))
		}
		noError(rt, csv.NewWriter(&asCSV).WriteAll(asText))

		want := peopleIn(t, o, asCSV.String())
		equal(rt, "JSON Lines", peopleIn(t, o, asJSON.String()), want)
		book := testbook.Pack("/", testbook.Sheet{Name: "A", Rows: asCells})
		equal(rt, "the workbook", peopleIn(t, o, book), want)
	})
}

// peopleIn returns, for each row, the ids that the server would look up, or nil if it is unusable.
func peopleIn(t *testing.T, o Options, text string) (people []map[string]bool) {
	t.Helper()
	o.Stdin = strings.NewReader(text)
	for _, row := range readAll(t, openList(t, o, "-")) {
		var ids map[string]bool
		if row.Err == nil {
			ids = map[string]bool{fmt.Sprint("id ", subjectid.Restored(row.Subject)): true}
			for _, alias := range row.AlsoKnownAs {
				ids[subjectid.Restored(alias)] = true
			}
		}
		people = append(people, ids)
	}
	return people
}

// FuzzOpen checks that the reader terminates, and that every row fits the header.
func FuzzOpen(f *testing.F) {
	f.Add("Title\nid,n\n1,\"a\n2,b,c\n(2 rows)\n", "id", "n")
	f.Add(`[{"a": {"id": 1}, "n": [1, 2]}, {}]`, "a.id", "n")
	f.Add("1 2\r3\n\"", "1", "")
	f.Add(testbook.Pack("/", testbook.Sheet{Name: "A", Rows: [][]string{{"id"}, {"1"}}}), "", "")

	f.Fuzz(func(t *testing.T, text, column, alias string) {
		o := Options{Column: column, Aliases: strings.Fields(alias), Stdin: strings.NewReader(text)}
		r, err := Open([]string{"-"}, o)
		if err != nil {
			return
		}
		defer r.Close()

		r.UnusedIDColumns()
		for row, err := r.Next(); err == nil; row, err = r.Next() {
			r.GuessedAliases(&row)
			if row.Err == nil && len(row.Fields) != len(r.Header) {
				t.Fatalf("row = %q, want a cell for each of %q", row.Fields, r.Header)
			}
		}
	})
}
