package checkcmd

import (
	"encoding/csv"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testrapid"
	"pgregory.net/rapid"
)

const interestPolicy = `
purposes:
  reco: {bases: [legitimate_interest], assessment: LIA-1, notice_at_collection: true}
`

// startWithObjectors returns the address of a server that allows every id except objectors.
func startWithObjectors(t *testing.T, objectors ...int64) (addr string) {
	t.Helper()
	addr = clitest.ShareServer(t)
	clitest.Must(t, addr, "policy", "apply", clitest.WriteFile(t, "policy.yaml", interestPolicy))
	for _, id := range objectors {
		clitest.Must(t, addr, "record", "object", integer(id), "reco")
	}
	return addr
}

// missingID represents a null id.
const missingID = 0

// export describes how a tool formats a column of ids and an optional score column.
type export struct {
	column string // needed if there are several

	name         string
	header       string
	row          string // format args: 1-based row number, id
	footer       string // format arg: row count
	null         string
	number       func(int64) string
	mayBeRefused bool // the whole file may be rejected
}

func integer(id int64) string { return strconv.FormatInt(id, 10) }

// pythonFloat formats a number like Python's repr.
func pythonFloat(id int64) string {
	if id >= 1e16 {
		return strconv.FormatFloat(float64(id), 'e', -1, 64)
	}
	return strconv.FormatFloat(float64(id), 'f', 1, 64)
}

// rDouble formats a number like R: 15 digits in fixed or scientific notation, whichever is shorter.
func rDouble(id int64) string {
	mantissa, exponent, _ := strings.Cut(strconv.FormatFloat(float64(id), 'e', 14, 64), "e")
	scientific := strings.TrimSuffix(strings.TrimRight(mantissa, "0"), ".") + "e" + exponent
	if fixed := strconv.FormatFloat(float64(id), 'f', 0, 64); len(fixed) <= len(scientific) &&
		id < 1e15 {
		return fixed
	}
	return scientific
}

// javaDouble formats a number like Java's Double.toString.
func javaDouble(id int64) string {
	if id < 1e7 {
		return pythonFloat(id)
	}
	mantissa, exponent, _ := strings.Cut(strconv.FormatFloat(float64(id), 'e', -1, 64), "e+")
	if !strings.Contains(mantissa, ".") {
		mantissa += ".0"
	}
	return mantissa + "E" + strings.TrimPrefix(exponent, "0")
}

var exports = []export{
	{name: "pandas", header: "visitor_id\n", row: "%[2]s\n", null: `""`, number: pythonFloat},
	{name: "pandas with an index", column: "user_id",
		header: ",user_id,score\n", row: "%d,%s,0.5\n",
		number: pythonFloat},
	{name: "pandas with Int64", header: "uid\r\n", row: "%[2]s\r\n", null: "<NA>", number: integer},
	{name: "R's write.csv", column: "x",
		header: `"","x"` + "\n", row: `"%d",%s` + "\n", null: "NA",
		number: rDouble},
	{name: "R's write.table", column: "user_id",
		header: `"user_id" "score"` + "\n", row: `"%d" %s 0.5` + "\n",
		null: "NA", number: rDouble},
	{name: "psql", header: " distinct_id \n-------------\n", row: " %11[2]s\n",
		footer: "(%d rows)\n\n", number: integer},
	{name: "psql with columns", column: "user_id",
		header: " user_id | score \n---------+-------\n",
		row:    " %7[2]s |   0.5\n", footer: "(%d rows)\n\n", number: integer},
	{name: "psql -t", row: " %11[2]s\n", number: integer, mayBeRefused: true},
	{name: "psql -At", row: "%[2]s|0.5\n", number: integer, mayBeRefused: true},
	{name: "psql's COPY", row: "%[2]s\n", null: `\N`, number: integer},
	{name: "Spark", header: "user_pseudo_id\n", row: "%[2]s\n", null: `""`, number: javaDouble},
	{name: "Spark without a header", row: "%[2]s\n", null: `""`, number: javaDouble,
		mayBeRefused: true},
	{name: "Spark for Hive", row: "%[2]s\x010.5\n", null: `\N`, number: javaDouble,
		mayBeRefused: true},
}

func (e export) write(ids []int64) string {
	var text strings.Builder
	text.WriteString(e.header)
	for i, id := range ids {
		cell := e.null
		if id != missingID {
			cell = e.number(id)
		}
		fmt.Fprintf(&text, e.row, i+1, cell)
	}
	if e.footer != "" {
		fmt.Fprintf(&text, e.footer, len(ids))
	}
	return text.String()
}

// TestNoObjectorInExports runs segment on id lists in the export formats of common data tools.
// Every row must get a decision. Ids that objected must never be allowed, and the other valid ids
// must be allowed.
func TestNoObjectorInExports(t *testing.T) {
	t.Parallel()
	objectors := []int64{
		16, 1002, 100_000, 12_000_000, 12_345_678, 123_456_789_012_345, 1<<53 - 1, 1<<53 + 1,
		906_123_456_789_012_345,
	}
	others := []int64{1, 17, 1001, 12_345_679}
	addr := startWithObjectors(t, objectors...)
	someID := rapid.SampledFrom(slices.Concat(objectors, others, []int64{missingID}))
	decided := filepath.Join(t.TempDir(), "decided.csv")

	testrapid.Check(t, func(r *rapid.T) {
		ids := rapid.SliceOfN(someID, 1, 12).Draw(r, "ids")
		tool := rapid.SampledFrom(exports).Draw(r, "tool")

		list := tool.write(ids)
		args := []string{"segment", "reco", "--in", "-", "--only", "all", "--out", decided}
		if tool.column != "" {
			args = append(args, "--column", tool.column)
		}
		got := clitest.Call{Args: args, Stdin: list, Env: clitest.SettingsFor(t, addr)}.Run(t)
		if got.Code == cli.ExitFailed && tool.mayBeRefused {
			return
		}

		rows := readTable(r, decided)
		if got.Code != cli.ExitDone || len(rows) != len(ids) {
			r.Fatalf("%s: segment(%q) = %+v with rows %q, want success and one row per id",
				tool.name, list, got, rows)
		}
		for i, id := range ids {
			if isAllowed := rows[i][1] == "ALLOW"; isAllowed != slices.Contains(others, id) {
				r.Fatalf("%s: id %d allowed = %t, want %t; row: %q; input:\n%s",
					tool.name, id, isAllowed, !isAllowed, rows[i], list)
			}
		}
	})
}

// readTable returns the rows of a CSV file without its header.
func readTable(t rapid.TB, path string) [][]string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	rows, err := csv.NewReader(strings.NewReader(string(text))).ReadAll()
	if err != nil {
		t.Fatal(err)
	}
	return rows[1:]
}

func TestSegmentNamesFewUnusableRows(t *testing.T) {
	t.Parallel()
	list := clitest.WriteFile(t, "list.csv", "user_id\n7\n"+strings.Repeat("NA\n", 500))

	got := clitest.Ask(t, startWithObjectors(t), "segment", "reco", "--in", list, "--out", "-",
		"-o", "json")
	if got.Stdout != "7\n" || strings.Count(got.Stderr, "missing value") != maxNamedRows ||
		!strings.Contains(got.Stderr, "490 more rows") ||
		!strings.Contains(got.Stderr, `"unusable": 500`) {
		t.Errorf("segment = %+v, want id 7 allowed and %d of 500 unusable rows listed",
			got, maxNamedRows)
	}
}

func TestCommandsWarnAboutHashedIDs(t *testing.T) {
	t.Parallel()
	addr := startWithObjectors(t)
	list := clitest.WriteFile(t, "list.csv", "Email\n"+strings.Repeat("5d41402a", 8)+"\n")

	for _, args := range [][]string{
		{"segment", "reco", "--in", list},
		{"audit", list, "--permission", "reco"},
		{"import", list, "--permission", "reco", "--all-rows", "withdrawn"},
		{"subject", "export", "--ids", list},
	} {
		got := clitest.Ask(t, addr, args...)
		if got.Code != cli.ExitDone || !strings.Contains(got.Stderr, "are the same hashes") {
			t.Errorf("consentd %s = %+v, want success with a warning about hashed ids",
				args[0], got)
		}
	}
}

// TestRowsOfOnePersonInTwoSpellings checks that an opt-out in one row also applies to a row that
// spells the same id differently.
func TestRowsOfOnePersonInTwoSpellings(t *testing.T) {
	t.Parallel()
	addr := startWithObjectors(t, 1002)

	ids := clitest.WriteFile(t, "ids.csv", "user_id,other\n16,\n16.0,1002\n17,\n")
	got := clitest.Must(t, addr, "segment", "reco", "--in", ids, "--column", "user_id",
		"--also-column", "other")
	if got != "17\n" {
		t.Errorf("segment = %q, want only id 17", got)
	}

	left := clitest.WriteFile(t, "list.csv", "user_id,unsubscribed_at\n16,\n16.0,2025-02-01\n")
	got = clitest.Must(t, addr, "audit", left, "--permission", "reco", "--out", "-")
	if strings.Count(got, ",DENY,") != 2 {
		t.Errorf("audit output = %q, want 2 DENY rows", got)
	}
}

func TestWatchOfChangedID(t *testing.T) {
	t.Parallel()
	addr := startWithObjectors(t)
	w := startWatch(t, addr, "reco", "--ids", clitest.WriteFile(t, "ids.csv", "uid\n7\n16.0\n"))
	defer w.end()
	w.waitFor(t, "current")

	clitest.Must(t, addr, "record", "object", "16", "reco")
	got, began := w.next(t), time.Now()
	for got == "current" && time.Since(began) < clitest.Timeout { // skip heartbeats
		got = w.next(t)
	}
	if want := "change 16.0 OBJECTED event"; got != want {
		t.Errorf("watch line = %q, want %q", got, want)
	}
}

func TestSegmentToCSV(t *testing.T) {
	t.Parallel()
	addr := startWithObjectors(t, 2)
	list := clitest.WriteFile(t, "ids.csv", "user_id,n\n1,\n2,\n\"a,b\",\n=1+1,\n-7a,\n'-7b,\n")

	const allowed = ",ALLOW,LEGITIMATE_INTEREST\n"
	const all = "subject,decision,reason\n1" + allowed + "2,DENY,OBJECTED\n\"a,b\"" + allowed +
		"'=1+1" + allowed + "-7a" + allowed + "''-7b" + allowed
	for _, tt := range []struct {
		out, flags, want, message string
		code                      int
	}{
		{"a.csv", "--only allow", "subject\n1\n\"a,b\"\n'=1+1\n-7a\n'-7b\n", "before 1 id", 0},
		{"a.csv", "--only all", all, "", 0},
		{"a.txt", "--only ALL", all, "", 0},
		{"a.csv", "", "earlier", "choose the rows", cli.ExitUsage},
		{"a.CSV", "-o json", "earlier", "choose the rows", cli.ExitUsage},
		{"a.csv", "--only deny", "earlier", "must be allow or all", cli.ExitUsage},
		{"a.csv", "--only all --keep-columns", "earlier", "only the allowed", cli.ExitUsage},
	} {
		out := clitest.WriteFile(t, tt.out, "earlier")
		args := append(strings.Fields("segment reco --column user_id "+tt.flags),
			"--in", list, "--out", out)
		got := clitest.Ask(t, addr, args...)

		text, _ := os.ReadFile(out)
		if got.Code != tt.code || string(text) != tt.want ||
			!strings.Contains(got.Stderr, tt.message) {
			t.Errorf("segment %s = %+v with %s = %q, want %d, %q and %q",
				tt.flags, got, tt.out, text, tt.code, tt.message, tt.want)
		}
	}
}

func TestCommandsReadRepeatedInput(t *testing.T) {
	t.Parallel()
	addr := startWithObjectors(t, 2)
	first := clitest.WriteFile(t, "a,b.txt", "1\n2\n")
	second := clitest.WriteFile(t, "c.jsonl", `{"user_id": 3}`)

	got := clitest.Must(t, addr, "segment", "reco", "--in", first, "--in", second)
	if want := "1\n3\n"; got != want {
		t.Errorf("segment = %q, want %q", got, want)
	}

	got = clitest.Must(t, addr, "subject", "export", "--ids", first, "--ids", second)
	if people := strings.Count(got, "\n"); people != 3 {
		t.Errorf("subject export wrote %d people, want 3", people)
	}

	w := startWatch(t, addr, "reco", "--ids", first, "--ids", second)
	defer w.end()
	w.waitFor(t, "answer 2 OBJECTED")
	w.waitFor(t, "answer 3 LEGITIMATE_INTEREST")
	if err := os.Rename(clitest.WriteFile(t, "new", `{"user_id": 4}`), second); err != nil {
		t.Fatal(err)
	}
	w.waitFor(t, "answer 4 LEGITIMATE_INTEREST")
}

func TestOutputReplacesNoInput(t *testing.T) {
	t.Parallel()
	addr := startWithObjectors(t)
	first := clitest.WriteFile(t, "a.csv", "user_id\n1\n")
	second := clitest.WriteFile(t, "b.csv", "user_id\n2\n")

	for _, args := range [][]string{
		{"segment", "reco", "--in", second, "--in", first},
		{"segment", "reco", "--in", first, "--in", second},
		{"segment", "reco", "--in", filepath.Dir(second)},
		{"audit", filepath.Dir(second), "--permission", "reco"},
	} {
		got := clitest.Ask(t, addr, append(args, "--only", "allow", "--out", second)...)
		if got.Code != cli.ExitUsage || !strings.Contains(got.Stderr, "is an input file") {
			t.Errorf("consentd %q = %+v, want a usage error", args, got)
		}
	}
}
