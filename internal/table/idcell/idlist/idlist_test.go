package idlist

import (
	"encoding/json"
	"slices"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/test/testrapid"
	"pgregory.net/rapid"
)

var examples = []struct {
	cell, parts  string // the parts are joined by bars
	isWellFormed bool
}{
	{"a, b;c,,", "a|b|c", true},
	{`{"a b@x.org",NULL,"x,y",""}`, "a b@x.org|NULL|x,y", true},
	{"{{a,b},{c,d}}", "a|b|c|d", true},
	{`["\u00fc\/", 12, null, [" a"]]`, "ü/|12|null| a", true},
	{`['a', "b'c", 'd\'e', None]`, "a|b'c|d'e|None", true},
	{"[a]", "a", true},
	{"{}", "", true},
	{"[clan]bo, 't Hooft, chris', (650) 555-0101", "[clan]bo|'t Hooft|chris'|(650) 555-0101", true},
	{`{"id": 1}`, `"id": 1`, false},
	{"[{id=a}]", "id=a", false},
	{`["a", "b`, `["a"|"b`, false},
	{"{a,b", "a|b", false},
	{"a},{b", "a|b", false},
	{"[1 2]", "1 2", false},
	{"[a 7, 1 2]", "a 7|1 2", true},
	{"[a 7]", "a 7|a|7", true},
	{"[+49 30 123]", "+49 30 123", true},
	{"['a''b']", "'a''b'", false},
	{"(1, 2)", "(1|2)", false},
	{"${user}", "$|user", false},
	{"{a}b", "a|b", false},
}

func TestSplit(t *testing.T) {
	for _, tt := range examples {
		parts, isWellFormed := Split(tt.cell)
		if strings.Join(parts, "|") != tt.parts || isWellFormed != tt.isWellFormed {
			t.Errorf("Split(%q) = %q, %t, want %q, %t",
				tt.cell, parts, isWellFormed, tt.parts, tt.isWellFormed)
		}
	}
}

// postgresArray formats ids like PostgreSQL's array output.
func postgresArray(ids []string) string {
	items := slices.Clone(ids)
	for i, id := range ids {
		if strings.ContainsAny(id, "{},\"\\ \t") {
			items[i] = `"` + strings.NewReplacer(`\`, `\\`, `"`, `\"`).Replace(id) + `"`
		}
	}
	return "{" + strings.Join(items, ",") + "}"
}

func TestSplitRestoresExportedIDs(t *testing.T) {
	idsOf := func(t *rapid.T, pattern string) []string {
		return rapid.SliceOfN(rapid.StringMatching(pattern), 2, 20).Draw(t, "ids")
	}
	testrapid.Check(t, func(t *rapid.T) {
		joined := idsOf(t, `[a-c1@|']([a-c .'\\]{0,4}[aü1])?`)
		elements := idsOf(t, `[a{", \\]{0,3}[aü1][a{}", \t\\]{0,3}`)
		items := idsOf(t, `(?s).{0,4}[a<1].{0,4}`)
		array, _ := json.MarshalIndent(items, "", " ")
		separator := rapid.SampledFrom([]string{",", ", ", ";", " ; "}).Draw(t, "separator")

		for cell, want := range map[string][]string{
			strings.Join(joined, separator): joined,
			postgresArray(elements):         elements,
			string(array):                   items,
		} {
			got, isWellFormed := Split(cell)
			if !MayBeList(cell) || !isWellFormed || !slices.Equal(got, want) {
				t.Fatalf("Split(%q) = %q, %t, want %q, true", cell, got, isWellFormed, want)
			}
		}

		tuple := "Set(" + strings.Trim(string(array), "[]") + ")"
		for _, item := range items {
			if got := Pieces(tuple); !slices.Contains(got, item) {
				t.Fatalf("Pieces(%q) = %q, want %q among them", tuple, got, item)
			}
		}
	})
}

// FuzzSplit checks that no part is blank, and compares arrays of strings with encoding/json.
func FuzzSplit(f *testing.F) {
	for _, tt := range examples {
		f.Add(tt.cell)
	}
	f.Add(`["a", " ", "\ud83d\ude00"]`)

	isBlank := func(part string) bool { return strings.TrimSpace(part) == "" }
	f.Fuzz(func(t *testing.T, cell string) {
		cell = strings.TrimSpace(strings.ToValidUTF8(cell, "?"))
		if pieces := Pieces(cell); slices.ContainsFunc(pieces, isBlank) {
			t.Fatalf("Pieces(%q) = %q, want no blank piece", cell, pieces)
		}

		got, isWellFormed := Split(cell)
		if slices.ContainsFunc(got, isBlank) {
			t.Fatalf("Split(%q) = %q, want no blank part", cell, got)
		}

		var want []string
		if strings.Contains(cell, "null") || json.Unmarshal([]byte(cell), &want) != nil {
			return
		}
		if want = slices.DeleteFunc(want, isBlank); !isWellFormed || !slices.Equal(got, want) {
			t.Fatalf("Split(%q) = %q, %t, want %q, true", cell, got, isWellFormed, want)
		}
	})
}
