package importtablecmd_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
)

const picksFlags = "--answer picks --chosen-at at "

// optOutTable writes a table in which every id has opted out of picks.
func optOutTable(t *testing.T, ids ...string) (path string) {
	t.Helper()
	rows := []string{"id,picks,at"}
	for _, id := range ids {
		rows = append(rows, `"`+id+`",f,`+monthsAgo(1))
	}
	return writeTable(t, rows...)
}

func TestDoubtfulIDsAreWritten(t *testing.T) {
	t.Parallel()
	addr := startServer(t, policy)
	doubtful := []string{
		"1.002", "12.345.678", "1001,0", "4711 0815", "7;1001", "[U:1:22202]", "2 fast", "hmm...",
		"___", "a│b", `EU\\bo`,
	}
	ids := append([]string{`EU\anna`}, doubtful...)
	path := optOutTable(t, ids...)

	for _, mode := range []string{"--dry-run", "--compare", "", "--compare"} {
		got := clitest.Ask(t, addr, command(path, picksFlags+mode+" -o json")...)
		count := fmt.Sprint(`"doubtful_rows": `, len(doubtful))
		if got.Code != cli.ExitFailed || !strings.Contains(got.Stdout, count) {
			t.Fatalf("import-table %s = %+v, want exit code 1 and %s", mode, got, count)
		}
		for i, id := range doubtful {
			if line := fmt.Sprintf("line %d,", i+3); !strings.Contains(got.Stderr, line) {
				t.Errorf("import-table %s = %+v, want %q for %q", mode, got, line, id)
			}
		}
	}
	for _, id := range ids {
		if got := clitest.Ask(t, addr, "check", id, "picks"); got.Code != cli.ExitDenied {
			t.Errorf("check %q = %+v, want DENY", id, got)
		}
	}

	for _, mode := range []string{"--dry-run", "", "--compare"} {
		got := clitest.Ask(t, addr, command(path, picksFlags+mode+" --literal-ids")...)
		if got.Code != 0 || got.Stderr != "" {
			t.Errorf("import-table --literal-ids %s = %+v, want a quiet success", mode, got)
		}
	}
}

// TestManyDoubtfulIDs has more doubtful rows than the number of invalid rows that ends validation.
func TestManyDoubtfulIDs(t *testing.T) {
	t.Parallel()
	var ids []string
	for n := range 11_000 {
		ids = append(ids, fmt.Sprint("7;", n))
	}
	path := optOutTable(t, append(ids, "1.002")...)

	got := clitest.Ask(t, startServer(t, policy), command(path, picksFlags+"--dry-run")...)
	for _, want := range []string{"(and 10990 more)", "line 11002,", "--literal-ids"} {
		if !strings.Contains(got.Stderr, want) || strings.Count(got.Stderr, "\n") > 20 {
			t.Errorf("import-table = %+v, want a short message with %q", got, want)
		}
	}
	if !strings.Contains(got.Stdout, "11001") || strings.Contains(got.Stdout, "passed") {
		t.Errorf("import-table = %+v, want 11001 rows and no claim of success", got)
	}
}

func TestLiteralIDsExcludeSureDamage(t *testing.T) {
	t.Parallel()
	addr := startServer(t, policy)
	path := optOutTable(t, "anna", "ObjectId(65f0)", "9.06123E+17", "NULL")

	got := clitest.Ask(t, addr, command(path, picksFlags+"--literal-ids")...)
	if got.Code != cli.ExitFailed || !strings.Contains(got.Stderr, "invalid rows: 3") {
		t.Errorf("import-table --literal-ids = %+v, want 3 invalid rows", got)
	}
	wantReasons(t, addr, map[string]string{"anna picks": "ALLOW"})
}

// TestDoubtfulFloatGrantsNothing imports a spreadsheet's 1000 and 2000, which are also floats.
func TestDoubtfulFloatGrantsNothing(t *testing.T) {
	t.Parallel()
	addr := startServer(t, policy)
	path := writeTable(t, "id,ads,at", "1,f,"+monthsAgo(2), "1.000,t,"+monthsAgo(1),
		"2.000,f,"+monthsAgo(1), "1.001,t,"+monthsAgo(1), "16.0,t,"+monthsAgo(1))

	got := clitest.Ask(t, addr, command(path, "--answer ads --chosen-at at")...)
	if got.Code != cli.ExitFailed || !strings.Contains(got.Stderr, "consents are left out") {
		t.Errorf("import-table = %+v, want exit code 1, and a note on the omitted consent", got)
	}
	wantReasons(t, addr, map[string]string{
		"1 ads": "WITHDRAWN", "2.000 ads": "WITHDRAWN", "1.001 ads": "ALLOW", "16 ads": "ALLOW",
	})
}

// TestPlaceholderStopsNoOtherRow also checks that only an opt-out of a placeholder is a failure.
func TestPlaceholderStopsNoOtherRow(t *testing.T) {
	t.Parallel()
	at := monthsAgo(1)
	for answer, want := range map[string]int{"f": cli.ExitFailed, "t": cli.ExitDone} {
		addr := startServer(t, policy)
		path := writeTable(t, "id,ads,at", "customer-undefined,"+answer+","+at,
			"anna,f,"+at, "ben,t,"+at)

		for _, flags := range []string{"--dry-run", "--literal-ids", "--compare"} {
			got := clitest.Ask(t, addr, command(path, "--answer ads --chosen-at at "+flags)...)
			if got.Code != want || !strings.Contains(got.Stderr, "line 2") {
				t.Errorf("import-table %s with the answer %s = %+v, want exit code %d, and line 2 "+
					"named", flags, answer, got, want)
			}
		}
		wantReasons(t, addr, map[string]string{"anna ads": "WITHDRAWN", "ben ads": "ALLOW"})
	}
}
