package importtable_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"
	"pgregory.net/rapid"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testrapid"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// comparison is the JSON output of --compare.
type comparison struct {
	Disagreeing   int
	Disagreements []struct {
		Permission, Table, Reason string
		Examples                  []struct{ Line int }
	}
}

// TestCompareFindsPlantedDifferences imports a random table, reverses some decisions, and checks
// that --compare reports exactly those differences.
func TestCompareFindsPlantedDifferences(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	addr := startServer(t, strings.Replace(policy, ", expires_after: 13mo", "", 1))
	server, err := client.Dial(t.Context(), addr, client.WithTimeout(clitest.Timeout))
	if err != nil {
		t.Fatal(err)
	}
	defer server.Close()

	round := 0
	testrapid.Check(t, func(r *rapid.T) {
		round++
		id := func(person int) string { return fmt.Sprintf("p-%d-%d", round, person) }
		layouts := []layout{wideLayout, logLayout, timestampLayout}
		clicks, table := rapid.SampledFrom(layouts).Draw(r, "layout")(r, id)
		addEnds(r, &table)

		var file strings.Builder
		rapid.SampledFrom(dialects).Draw(r, "dialect").write(&file, table)
		r.Logf("flags: %s\ntable:\n%s", table.flags, &file)
		run := func(flags string) clitest.Result {
			return clitest.Call{
				Args:  command("-", table.flags+" --timezone UTC -o json "+flags),
				Stdin: file.String(), Env: clitest.SettingsFor(t, addr),
			}.Run(t)
		}
		if got := run(""); got.Code != 0 {
			r.Fatalf("import-table = %+v, want exit code 0", got)
		}

		want := plantDifferences(r, server, clicks, id)
		result := run("--compare")
		out := clitest.Decode[comparison](t, result.Stdout)

		got := map[string]string{}
		lines := strings.Split(file.String(), "\n")
		for _, d := range out.Disagreements {
			for _, example := range d.Examples {
				for person := range people {
					if strings.Contains(lines[example.Line-1], id(person)) {
						got[id(person)+" "+d.Permission] = d.Reason
					}
				}
			}
		}
		if diff := cmp.Diff(want, got); diff != "" || out.Disagreeing != len(want) {
			r.Fatalf("import-table --compare = %s, disagreements mismatch (-want +got):\n%s",
				result.Stdout, diff)
		}
		if code := min(1, len(want)) * cli.ExitDenied; result.Code != code {
			r.Fatalf("--compare = %+v, want exit code %d", result, code)
		}
	})
}

// addEnds adds a deletion time to some rows, and a past or future expiry time to some rows.
func addEnds(t *rapid.T, e *export) {
	e.header = append(e.header, "deleted", "until")
	e.flags += " --revoked-at deleted --expires-at until"

	ends := []any{nil, time.Now().AddDate(0, 0, -2), time.Now().AddDate(3, 0, 0)}
	for i := range e.rows {
		e.rows[i] = append(e.rows[i],
			rapid.SampledFrom([]any{nil, nil, nil, drawTime(t)}).Draw(t, "deleted"),
			rapid.SampledFrom(ends).Draw(t, "until"))
	}
}

// plantDifferences records events that reverse a random subset of the decisions, and returns the
// new reasons keyed by "id permission".
func plantDifferences(
	t *rapid.T, server *client.Client, clicks []click, id func(int) string,
) map[string]string {
	reasons := map[string]string{}
	var planted []click
	for _, c := range clicks {
		key := id(c.person) + " " + c.permission
		if reasons[key] != "" || !rapid.Bool().Draw(t, "plant") {
			continue
		}

		c.isYes = !server.Allowed(t.Context(), id(c.person), c.permission)
		c.at = time.Now().Add(-time.Hour)
		planted = append(planted, c)
		reasons[key] = map[bool]string{true: "CONSENT", false: "WITHDRAWN"}[c.isYes]
	}
	writeClicks(t, server, planted, id)
	return reasons
}

func TestCompareReport(t *testing.T) {
	t.Parallel()
	addr := startServer(t, policy)
	const flags = "--answer ads,picks --chosen-at at"
	rows := []string{"id,ads,picks,at", "old,t,," + monthsAgo(20), "cleared,t,," + monthsAgo(1)}
	clitest.Must(t, addr, command(writeTable(t, rows...), flags)...)

	rows[2] = "cleared,,,"
	for n := range 6 {
		rows = append(rows, fmt.Sprint("u", n, ",f,f,", monthsAgo(1)))
	}
	args := slices.Concat([]string{"import-table", writeTable(t, rows...)},
		strings.Fields("--compare --id id "+flags))

	const want = `PERMISSION  TABLE  DECISION  REASON               PEOPLE  LINES
ads         none   ALLOW     CONSENT              1       3
picks       no     ALLOW     LEGITIMATE_INTEREST  6       4, 5, 6, 7, 8, ...
ads         yes    DENY      EXPIRED              1       2

rows:           8 (0 skipped)
disagreements:  8 of 16 decisions
not compared:   people who are missing from the table
`
	if got := clitest.Ask(t, addr, args...); got.Stdout != want || got.Code != cli.ExitDenied {
		t.Errorf("--compare = %+v, want exit code 3 and\n%s", got, want)
	}
	wantReasons(t, addr, map[string]string{"u1 picks": "ALLOW"})

	got := clitest.Ask(t, addr, append(args, "--value", "t=none", "--value", "f=no")...)
	if !strings.Contains(got.Stdout, "6 of 12 decisions") {
		t.Errorf("import-table --compare with only opt-outs mapped = %+v, want \"6 of 12 "+
			"decisions\"", got)
	}
}

// TestCompareFailsOnCheckError checks that --compare fails if its checks fail. The table contains
// only opt-outs, so fail-closed denials could be mistaken for matches.
func TestCompareFailsOnCheckError(t *testing.T) {
	t.Parallel()
	addr := clitest.StartFake(t, func(s *grpc.Server) {
		consentv1.RegisterPolicyServiceServer(s, &faultyServer{})
	})
	path := writeTable(t, "id,ads,at", "anna,f,"+monthsAgo(1))

	got := clitest.Ask(t, addr, command(path, "--answer ads --chosen-at at --compare")...)
	if got.Code != cli.ExitFailed || got.Stdout != "" {
		t.Errorf("--compare = %+v, want exit code 1 and no report", got)
	}
}
