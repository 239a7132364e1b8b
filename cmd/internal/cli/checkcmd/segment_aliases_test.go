package checkcmd

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
)

// filters are the command lines that write the allowed rows of the input that follows them.
var filters = []string{
	"segment reco --keep-columns --in",
	"audit --permission reco --only allow --out -",
	"audit --permission reco --only allow --out - --format csv",
	"audit --permission reco --only allow --out - --format auto --all-rows granted --at 2025-01-01",
}

// TestAliasHidesNoOptOut lists an objector's alias in the row of "out", and none in that of "kept".
func TestAliasHidesNoOptOut(t *testing.T) {
	t.Parallel()
	addr := startWithObjectors(t, 412)
	for _, id := range []string{"x,y", "+16505550104"} {
		clitest.Must(t, addr, "record", "object", id, "reco")
	}

	many := numberedRows("d%d,", 300)
	table := func(kept, out string) string {
		return fmt.Sprintf("user_id,device\nkept,%s\nout,%s\n", csvCell(kept), csvCell(out))
	}
	for name, list := range map[string]string{
		"string_agg": table("411, 413", "411, 412"),
		"array_agg":  table(`{"a b@x.org",NULL}`, `{"a b@x.org",NULL,"x,y"}`),
		"hundreds":   table(many+"411", many+"412"),
		"phone":      table("(650) 555-0101", "d1;(650) 555-0104"),
		"JSON": `{"user_id":"kept","device":[411,null,"d1"]}` + "\n" +
			`{"user_id":"out","device":["d1","x,y"]}`,
	} {
		in := clitest.WriteFile(t, "list", list)
		for _, command := range filters {
			got := clitest.Ask(t, addr, append(strings.Fields(command), in, "--column", "user_id",
				"--also-column", "device", "--country", "US")...)
			rows := got.Stdout
			isFiltered := strings.Contains(rows, "kept") && !strings.Contains(rows, "out")
			if got.Code != cli.ExitDone || !isFiltered || strings.Contains(got.Stderr, "list:") {
				t.Errorf("%s: %s = %+v, want one allowed and one denied row", name, command, got)
			}
		}
	}
}

func TestWatchWithAliases(t *testing.T) {
	t.Parallel()
	addr := startWithObjectors(t, 412)
	list := clitest.WriteFile(t, "ids.csv", "uid,msisdn\n1,411;412\n2,"+numberedRows("d%d;", 20)+
		"\n3,(650) 555-0104\n4,d1\n4,9.06123E+17\n3.0,\n")
	w := startWatch(t, addr, "reco", "--ids", list, "--column", "uid",
		"--also-column", "msisdn", "--country", "US")
	defer w.end()
	w.want(t, "answer 1 OBJECTED", "answer 2 LEGITIMATE_INTEREST", "answer 3 LEGITIMATE_INTEREST",
		"answer 3.0 LEGITIMATE_INTEREST", "current")

	clitest.Must(t, addr, "record", "object", "d119", "reco")
	w.want(t, "change 2 OBJECTED event")
	clitest.Must(t, addr, "record", "object", "+16505550104", "reco")
	w.want(t, "change 3 OBJECTED event", "change 3.0 OBJECTED event")
}

func TestWatchDeniesPersonWithNewUnusableRow(t *testing.T) {
	t.Parallel()
	addr := startWithObjectors(t)
	const rows = "uid,dev\nv1,va\nv2,\n"
	list := clitest.WriteFile(t, "ids.csv", rows+"removed,\n")
	w := startWatch(t, addr, "reco", "--ids", list, "--column", "uid", "--also-column", "dev")
	defer w.end()
	w.waitFor(t, "current")

	changed := clitest.WriteFile(t, "ids.csv", rows+"v1,4.91711E+11\n")
	if err := os.Rename(changed, list); err != nil {
		t.Fatal(err)
	}
	w.want(t, "answer v1 NO_ID", "answer v2 LEGITIMATE_INTEREST", "current")
}

func TestSegmentWithoutUsableRows(t *testing.T) {
	t.Parallel()
	addr := startWithObjectors(t, 2)

	const rounded = "1.00213E+17,\n,d1\n"
	for _, tt := range []struct {
		rows, out, flags string
		want             int
	}{
		{rounded, "out.txt", "", cli.ExitFailed},
		{rounded, "out.csv", "--only allow", cli.ExitFailed},
		{rounded, "out.csv", "--keep-columns -o json", cli.ExitFailed},
		{"1,1.00213E+17\n", "out.txt", "--also-column device", cli.ExitFailed},
		{"1,d1,extra\n", "out.txt", "", cli.ExitFailed},
		{rounded, "out.csv", "--only all", cli.ExitDone},
		{rounded + "2,\n", "out.txt", "", cli.ExitDone},
		{",d1\n ,1.00213E+17\n", "out.txt", "--also-column device", cli.ExitDone},
		{"", "out.txt", "", cli.ExitDone},
	} {
		in := clitest.WriteFile(t, "in.csv", "user_id,device\n"+tt.rows)
		out := clitest.WriteFile(t, tt.out, "earlier")
		args := strings.Fields("segment reco --column user_id " + tt.flags)
		got := clitest.Ask(t, addr, append(args, "--in", in, "--out", out)...)

		text, _ := os.ReadFile(out)
		files, _ := os.ReadDir(filepath.Dir(out))
		isUntouched := string(text) == "earlier" && len(files) == 1
		if got.Code != tt.want || isUntouched != (tt.want == cli.ExitFailed) {
			t.Errorf("segment %s of %q = %+v with %s = %q, want exit code %d",
				tt.flags, tt.rows, got, tt.out, text, tt.want)
		}
	}

	for name, text := range map[string]string{"empty.json": "[]\n", "empty.csv": ""} {
		in, out := clitest.WriteFile(t, name, text), clitest.WriteFile(t, "out.txt", "earlier")
		clitest.Must(t, addr, "segment", "reco", "--in", in, "--out", out)
		if got, err := os.ReadFile(out); err != nil || len(got) > 0 {
			t.Errorf("output of segment for %s = %q, %v, want an empty file", name, got, err)
		}
	}
}

func TestCommandsWarnOfUnevenRows(t *testing.T) {
	t.Parallel()
	addr := startWithObjectors(t)
	in := clitest.WriteFile(t, "in.csv", "city,user_id,n\nBonn,1,\n\nFrankfurt,Main,2,\nKiel,3\n")
	const want = "2 rows have more or fewer cells than the header, first in line 4 of in.csv"

	for _, command := range filters {
		got := clitest.Ask(t, addr, append(strings.Fields(command), in, "--column", "user_id")...)
		if !strings.Contains(got.Stdout, "Kiel") || strings.Count(got.Stderr, want) != 1 {
			t.Errorf("%s = %+v, want the short row and %q", command, got, want)
		}
	}

	w := startWatch(t, addr, "reco", "--ids", in, "--column", "user_id")
	w.waitFor(t, "current")
	if got := w.end(); !strings.Contains(got.Stderr, want) {
		t.Errorf("watch = %+v, want %q", got, want)
	}
}

func TestNoIDIsTakenFromANote(t *testing.T) {
	t.Parallel()
	addr := startWithObjectors(t)
	in := clitest.WriteFile(t, "in.csv",
		"email,note\na@example.org,\n,b@example.org unsubscribed\n")

	for _, command := range filters {
		got := clitest.Must(t, addr, append(strings.Fields(command), in, "--column", "email")...)
		if want := "email,note\na@example.org,\n"; got != want {
			t.Errorf("%s = %q, want %q", command, got, want)
		}
	}

	w := startWatch(t, addr, "reco", "--ids", in, "--column", "email")
	defer w.end()
	w.want(t, "answer a@example.org LEGITIMATE_INTEREST", "current")
}

func TestSegmentOfZeroBytes(t *testing.T) {
	t.Parallel()
	addr := startWithObjectors(t)

	const warning = "warning: the input has zero bytes"
	for _, tt := range []struct{ in, out, flags, want string }{
		{"in.csv", "out.txt", "reco", warning},
		{"in.csv in.txt", "out.csv", "reco --only allow", warning},
		{"in.csv", "out.csv", "reco --keep-columns", warning},
		{"in.csv", "out.csv", "reco --only all", "check that the export succeeded"},
		{"in.csv in.txt", "out.CSV", "reco --only all -o json", "check that the export succeeded"},
		{"in.csv", "out.txt", "rceo", "UNKNOWN_PERMISSION"},
		{"in.csv.gz", "out.txt", "reco", "in.csv.gz has zero bytes"},
		{"in.csv in.ZIP", "out.txt", "reco", "in.ZIP has zero bytes"},
		{"in.xlsx", "out.csv", "reco --keep-columns", "in.xlsx has zero bytes"},
	} {
		out := clitest.WriteFile(t, tt.out, "earlier")
		args := append(strings.Fields("segment "+tt.flags), "--out", out)
		for name := range strings.FieldsSeq(tt.in) {
			args = append(args, "--in", clitest.WriteFile(t, name, ""))
		}
		got := clitest.Ask(t, addr, args...)

		wantCode := cli.ExitFailed
		if tt.want == warning {
			wantCode = cli.ExitDone
		}
		if got.Code != wantCode || !strings.Contains(got.Stderr, tt.want) {
			t.Errorf("%v = %+v, want exit code %d and %q", args, got, wantCode, tt.want)
		}

		text, _ := os.ReadFile(out)
		if isKept := string(text) == "earlier"; isKept != (wantCode == cli.ExitFailed) {
			t.Errorf("output of %v = %q, want it replaced only on success", args, text)
		}
	}
}

func TestCommandsWarnOfGroupedAliases(t *testing.T) {
	t.Parallel()
	addr := startWithObjectors(t, 12)
	in := clitest.WriteFile(t, "in.csv", "user_id,number\na,\"12,345\"\nb,\"13,345\"\n")
	const want = "thousands separator"

	for _, command := range filters {
		got := clitest.Ask(t, addr, append(strings.Fields(command), in, "--column", "user_id",
			"--also-column", "number")...)
		if strings.Contains(got.Stdout, "12,345") || strings.Count(got.Stderr, want) != 1 {
			t.Errorf("%s = %+v, want a denial of 12,345 and one %q", command, got, want)
		}
	}
}

// sharedIDRows returns rows that give the id "guest" over 70,000 aliases.
func sharedIDRows() string {
	rows := []byte("guest,d\n")
	for row := range 700 {
		rows = fmt.Appendf(rows, "guest,%s\n", numberedRows(fmt.Sprintf("d%d-%%d;", row), 100))
	}
	return string(rows)
}

func TestWatchDeniesPersonWithTooManyAliases(t *testing.T) {
	t.Parallel()
	addr := startWithObjectors(t)
	list := clitest.WriteFile(t, "ids.csv", "uid,dev\nguest,d\nv2,\n")
	w := startWatch(t, addr, "reco", "--ids", list, "--column", "uid", "--also-column", "dev")
	defer w.end()
	w.waitFor(t, "current")

	changed := clitest.WriteFile(t, "ids.csv", "uid,dev\n"+sharedIDRows()+"v2,\n")
	if err := os.Rename(changed, list); err != nil {
		t.Fatal(err)
	}
	w.want(t, "answer guest NO_ID", "answer v2 LEGITIMATE_INTEREST", "current")
}

// TestTooManyAliasesFailOnlyTheirRows has the rows of "guest" from line 14 on. The unusable rows
// before them use up the ten rows that segment names.
func TestTooManyAliasesFailOnlyTheirRows(t *testing.T) {
	t.Parallel()
	addr := startWithObjectors(t, 412)

	in := clitest.WriteFile(t, "in.csv", "user_id,device\nkept,411\n"+
		strings.Repeat("NULL,\n", 11)+sharedIDRows()+"out,412\nlast,413\n")
	ask := func(command string) clitest.Result {
		return clitest.Ask(t, addr, append(strings.Fields(command), in, "--column", "user_id",
			"--also-column", "device")...)
	}

	named := regexp.MustCompile(`in\.csv:14: (rejected: )?the id has over 70000 aliases`)
	for _, command := range filters[:3] {
		got := ask(command)
		isNamedOnce := named.MatchString(got.Stderr) && strings.Count(got.Stderr, " 70000 ") == 1
		if got.Code != cli.ExitDone || !isNamedOnce {
			t.Errorf("%s exits with %d and prints %.2000q, want success and only line 14", command,
				got.Code, got.Stderr)
		}
		rows := strings.Fields(got.Stdout)
		if want := []string{"user_id,device", "kept,411", "last,413"}; !slices.Equal(rows, want) {
			t.Errorf("%s wrote %.50q, want %q", command, rows, want)
		}
	}

	// An opt-out time needs only the ids of one row, so the limit doesn't apply.
	got := ask("segment reco --opt-out-times --in")
	if got.Code != cli.ExitDone || !strings.Contains(got.Stdout, "\nout,") {
		t.Errorf("--opt-out-times = %+v, want a time for the id \"out\"", got)
	}
}
