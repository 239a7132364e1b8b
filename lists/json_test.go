package lists

import (
	"encoding/json"
	"fmt"
	"io"
	"strconv"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/lib/textfile"
	"github.com/consentd/consentd/internal/test/testrapid"
	"pgregory.net/rapid"
)

var forAudit = Options{Format: Auto, Permission: "reco", DenialsOnly: true}

func TestIDsInJSON(t *testing.T) {
	var scores strings.Builder
	for i := range 2000 { // more than a table may have columns
		fmt.Fprintf(&scores, `"item%d": 1, `, i)
	}

	for _, tt := range []struct{ name, column, text, want string }{
		{"large integers", "", `{"user_id": 9007199254740993} {"user_id": 18446744073709551617}`,
			"9007199254740993 18446744073709551617"},
		{"a rounded float", "", `{"user_id": 9.06123456789e+17}`, "!"},
		{"missing ids", "", `{} {"n": 1} {"user_id": null, "n": 2} {"user_id": "7"}`, "! ! 7"},
		{"another name", "", `{"visitor_id": "a\/b\u00e9"}`, "a/bé"},
		{"the key of events", "", `{"subject": "c-1"}`, "c-1"},
		{"a nested id", "user.id", `{"user": {"id": 7}} {"user": null, "age": 2}`, "7 !"},
		{"a list as the id", "who", `{"who": [{"id": 7}]}`, "!"},
		{"a list of ids", "who", `{"who": ["a", "b"]}`, "!"},
		{"two ids", "who", `{"who": 7, "who": 8}`, "!"},
		{"an array", "who", "[\n {\"who\": 7},\n {\"who\": 8}\n]", "7 8"},
		{"a byte order mark", "who", textfile.BOM + `{"who": 7}` + "\r\n", "7"},
		{"an empty array", "who", " [\r\n]\n", ""},
	} {
		for _, o := range []Options{onlyIDs, forAudit} {
			o.Column = tt.column
			got, err := readIDs(o, writeList(t, "list.jsonl", tt.text))
			if got != tt.want || err != nil {
				t.Errorf("readIDs(%s, format %v) = %q, %v, want %q",
					tt.name, o.Format, got, err, tt.want)
			}
		}
	}

	o := onlyIDs
	o.Column = "who"
	path := writeList(t, "list.jsonl", `{"scores": {`+scores.String()+`"x": 1}, "who": 7}`)
	equal(t, "keys that are data", must[string](t)(readIDs(o, path)), "7")
}

func TestAuditScansNestedLists(t *testing.T) {
	const list = `{"user_id": 7, "prefs": [{"name": "unsubscribed"}]}`
	equal(t, "the row", outcomes(t, forAudit, list), "no")
}

func TestUnusableJSONTable(t *testing.T) {
	for text, want := range map[string]string{
		`{"count": 3}`:                         `no id key found among "count"`,
		"{\"user_id\": 1}\n{\"user_id\": 2\n":  "line 2: invalid JSON",
		"{\"user_id\": 1}\n{\"user_id\": NaN}": "line 2: invalid JSON",
	} {
		hasText(t, text, listError(t, onlyIDs, text), want)
	}
}

// TestLateKeyInStream reads a JSON key that appears only in the last row, which can happen because
// Spark omits null values.
func TestLateKeyInStream(t *testing.T) {
	const row = `{"user_id": 1}` + "\n"
	rows := textfile.SampleBytes/len(row) + 1
	o := onlyIDs
	o.FurtherColumns = []string{"device"}
	o.Stdin = strings.NewReader(strings.Repeat(row, rows) + `{"user_id": 2, "device": "d-2"}`)

	all := readAll(t, openList(t, o, "-"))
	equal(t, "rows", len(all), rows+1)
	equal(t, "aliases", all[rows].AlsoKnownAs, []string{"d-2"})
}

func TestJSONPartsInFolder(t *testing.T) {
	folder := writeFolder(t, "_SUCCESS", "", "_delta_log/0.json", `{"id": "commit"}`,
		"manifest.json", "[1, 2]", "part-0.json", `{"user_id": 1}`, "part-1.json", "",
		"part-2.jsonl", `{"n": 5, "user_id": 2}`)
	equal(t, "ids", must[string](t)(readIDs(onlyIDs, folder)), "1 2")
}

func anyJSON(depth int) *rapid.Generator[any] {
	kinds := []*rapid.Generator[any]{
		rapid.Just[any](nil), rapid.Bool().AsAny(), rapid.Int64().AsAny(), rapid.String().AsAny(),
	}
	if depth > 0 {
		inner := anyJSON(depth - 1)
		kinds = append(kinds, rapid.SliceOfN(inner, 0, 3).AsAny(),
			rapid.MapOfN(rapid.StringMatching("[a-z]{1,3}"), inner, 0, 3).AsAny())
	}
	return rapid.OneOf(kinds...)
}

// TestJSONLinesRoundTrip reads ids from objects with arbitrary other fields, and checks that each
// row is copied unchanged.
func TestJSONLinesRoundTrip(t *testing.T) {
	others := rapid.MapOfN(rapid.StringMatching("[a-z]{1,3}"), anyJSON(2), 0, 4)
	testrapid.Check(t, func(t *rapid.T) {
		ids := rapid.SliceOfN(rapid.Uint64Min(1), 1, 5).Draw(t, "ids")
		var text, copied strings.Builder
		for _, id := range ids {
			object := others.Draw(t, "others")
			object["user_id"] = id
			noError(t, json.NewEncoder(&text).Encode(object))
		}

		o := onlyIDs
		o.Column = "user_id"
		o.Stdin = strings.NewReader(text.String())
		r := must[*Reader](t)(Open([]string{"-"}, o))
		out := must[*Writer](t)(NewCopyWriter(textfile.JSONLinesFile{Writer: &copied}, r))
		for _, id := range ids {
			row := must[Row](t)(r.Next())
			noError(t, row.Err)
			equal(t, "id", row.Subject, strconv.FormatUint(id, 10))
			noError(t, out.Write(row))
		}

		_, err := r.Next()
		hasText(t, "after the last row", err, io.EOF.Error())
		noError(t, out.Flush())
		noError(t, r.Close())
		equal(t, "the copy", copied.String(), text.String())
	})
}
