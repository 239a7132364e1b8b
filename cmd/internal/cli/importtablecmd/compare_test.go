package importtablecmd_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testrapid"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc"
	"pgregory.net/rapid"
)

// comparison is the JSON output of --compare.
type comparison struct {
	Disagreeing, Unverified, Expired int

	Disagreements []struct {
		Permission, Table, Reason string
		Examples                  []struct{ Line int }
	}
}

// TestCompareFindsPlantedDifferences imports a random table, reverses some decisions, adds opt-outs
// that the import has missed, and checks that --compare reports exactly those differences.
func TestCompareFindsPlantedDifferences(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	addr := startServer(t, policy)
	server := clitest.SDK(t, addr, client.WithTimeout(clitest.Timeout))

	round := 0
	testrapid.Check(t, func(r *rapid.T) {
		round++
		id := func(person int) string { return fmt.Sprintf("p-%d-%d", round, person) }
		layouts := []layout{wideLayout, logLayout, timestampLayout}
		clicks, table := rapid.SampledFrom(layouts).Draw(r, "layout")(r, id)
		addEnds(r, &table)

		var file strings.Builder
		format := rapid.SampledFrom(dialects).Draw(r, "dialect")
		run := func(flags string) clitest.Result {
			file.Reset()
			format.write(&file, table)
			r.Logf("flags: %s %s\ntable:\n%s", table.flags, flags, &file)
			return clitest.Call{
				Args:  command("-", table.flags+" --timezone UTC -o json "+flags),
				Stdin: file.String(), Env: clitest.SettingsFor(t, addr),
			}.Run(t)
		}
		if got := run(""); got.Code != 0 {
			r.Fatalf("import-table = %+v, want exit code 0", got)
		}

		want := plantDifferences(r, server, clicks, id)
		dropOptOuts(r, server, &table, want)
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

		// A renewal would agree with a yes that has only expired.
		reason := reasonOf(t, server, id(c.person), c.permission)
		if reason == consent.ReasonExpired && c.permission == "ads" {
			continue
		}

		c.isYes = !reason.Allows()
		c.at = time.Now().Add(-time.Hour)
		planted = append(planted, c)
		reasons[key] = map[bool]string{true: "CONSENT", false: "WITHDRAWN"}[c.isYes]
	}
	writeClicks(t, server, planted, id)
	return reasons
}

// dropOptOuts revokes some rows of an imported table, as if the import had lost those opt-outs, and
// updates the expected disagreements.
func dropOptOuts(t *rapid.T, server *client.Client, e *export, want map[string]string) {
	for _, row := range e.rows {
		if row[1] == "terms" || rapid.IntRange(0, 3).Draw(t, "drop") != 0 {
			continue
		}
		row[slices.Index(e.header, "deleted")] = time.Now().Add(-time.Minute)

		id, revoked := row[0].(string), permissions
		if purpose, hasPurpose := row[1].(string); hasPurpose {
			revoked = []string{strings.Replace(purpose, "Statistik", "analytics", 1)}
		}
		for _, permission := range revoked {
			key := id + " " + permission
			want[key] = reasonOf(t, server, id, permission).String()
			if want[key] == "WITHDRAWN" {
				delete(want, key)
			}
		}
	}
}

func reasonOf(t *rapid.T, server *client.Client, id, permission string) consent.Reason {
	answer, err := server.Check(t.Context(), client.Question{Subject: id, Permission: permission})
	if err != nil {
		t.Fatal(err)
	}
	return answer.Reason
}

// variedPolicy has the bases and conditions that the templates lack.
const variedPolicy = `tcf: {publisher: true}
notice: {current: 3, min_material: 2}
purposes:
  banner: {bases: [consent], tcf: [1], expires_after: 6mo, forget_after: 6mo}
  visits: {bases: [consent], expires_after: 6mo, forget_after: 6mo}
  platform: {bases: [consent], profiled_ads_online: true, profiling_for_marketing: true}
  picks: {bases: [legitimate_interest], assessment: LIA-1, notice_at_collection: true,
    profiling_for_marketing: true}
  offers: {bases: [existing_customer], direct_marketing: true, channels: {email: }}
`

// TestCompareUnderEveryPolicy compares the opt-outs of people in many states. None may agree before
// the import, and no answer may disagree after it.
func TestCompareUnderEveryPolicy(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	documents := map[string]string{"varied": variedPolicy}
	for _, flag := range []string{
		"--for=ads", "--for=recommendations", "--for=newsletter", "--for=shop", "--country=DE,FR",
	} {
		documents[flag] = clitest.Run(t, "policy", "template", flag).Stdout
	}

	for name, document := range documents {
		t.Run(name, func(t *testing.T) {
			parsed, err := rules.ParsePolicy([]byte(document))
			if err != nil {
				t.Fatal(err)
			}
			addr := startServer(t, document)
			ids := recordStates(t, addr, parsed.Permissions[0].Name)

			const header = "id,purpose,ok,at"
			noes, yeses := []string{header}, []string{header}
			for _, p := range parsed.Permissions {
				noes = append(noes, "gone,"+p.Name+",f,"+monthsAgo(40))
				for _, id := range ids {
					noes = append(noes, id+","+p.Name+",f,"+monthsAgo(1))
				}
				if p.HasBasis(consent.BasisConsent) {
					yeses = append(yeses, "old,"+p.Name+",t,"+monthsAgo(40),
						"recent,"+p.Name+",t,"+monthsAgo(1))
				}
			}

			args := command(writeTable(t, noes...),
				"--purpose purpose --answer ok --chosen-at at --confirmed --notice-version 3")
			before := clitest.Ask(t, addr, append(args, "--compare", "-o", "json")...)
			got := clitest.Decode[comparison](t, before.Stdout)
			if want := len(noes) - 1; got.Disagreeing+got.Unverified != want {
				t.Errorf("--compare = %+v, want %d disagreeing or unverified", before, want)
			}

			args = append(args, writeTable(t, yeses...))
			clitest.Must(t, addr, args...)
			clitest.Must(t, addr, append(args, "--compare")...)
		})
	}
}

// recordStates records people whom different rules deny, and returns their ids.
func recordStates(t *testing.T, addr, permission string) (ids []string) {
	t.Helper()
	for _, line := range []string{
		"erase erased", "suppress suppressed", "restrict restricted",
		"object objector --all --marketing",
		"set child birth_date=" + monthsAgo(120)[:len(time.DateOnly)],
		"request asked " + permission, "invalidate invalid " + permission,
		"undeliverable bounced " + permission,
		"grant lapsed " + permission + " --method app --source app --proof forms/1",
	} {
		args := strings.Fields("record " + line + " --at " + monthsAgo(20))
		clitest.Must(t, addr, args...)
		ids = append(ids, args[2])
	}
	return append(ids, "stranger")
}

func TestCompareReport(t *testing.T) {
	t.Parallel()
	addr := startServer(t, policy)
	const flags = "--answer ads,picks --chosen-at at --value =none"
	rows := []string{"id,ads,picks,at", "old,t,," + monthsAgo(20), "cleared,t,," + monthsAgo(1)}
	clitest.Must(t, addr, command(writeTable(t, rows...), flags)...)

	rows[2] = "cleared,,,"
	clitest.Must(t, addr, "record", "restrict", "u6")
	for n := range 7 {
		rows = append(rows, fmt.Sprint("u", n, ",f,f,", monthsAgo(1)))
	}
	args := slices.Concat([]string{"import-table", writeTable(t, rows...)},
		strings.Fields("--compare --id id "+flags))

	const want = `PERMISSION  TABLE  DECISION  REASON               PEOPLE  LINES
ads         none   ALLOW     CONSENT              1       3
picks       no     ALLOW     LEGITIMATE_INTEREST  6       4, 5, 6, 7, 8, ...
ads         no     DENY      NO_CONSENT           6       4, 5, 6, 7, 8, ...

rows:           9 (0 skipped)
disagreements:  13 of 18 decisions
unverified:     2 opt-outs (2 RESTRICTED)
expired:        1 consent
not compared:   people who are missing from the table
`
	if got := clitest.Ask(t, addr, args...); got.Stdout != want || got.Code != cli.ExitDenied {
		t.Errorf("--compare = %+v, want exit code 3 and\n%s", got, want)
	}
	wantReasons(t, addr, map[string]string{"u1 picks": "ALLOW"})

	report := clitest.Ask(t, addr, append(args, "-o", "json")...).Stdout
	if got := clitest.Decode[comparison](t, report); got.Unverified != 2 || got.Expired != 1 {
		t.Errorf("--compare -o json = %s, want 2 unverified and 1 expired", report)
	}

	got := clitest.Ask(t, addr, append(args, "--value", "t=none", "--value", "f=no")...)
	if !strings.Contains(got.Stdout, "12 of 14 decisions") {
		t.Errorf("import-table --compare with only opt-outs mapped = %+v, want \"12 of 14 "+
			"decisions\"", got)
	}
}

func TestCompareQuotesFileNames(t *testing.T) {
	t.Parallel()
	path := clitest.WriteFile(t, "a\tb\nc.csv", "id,ads,at\nanna,f,"+monthsAgo(1))
	args := command(writeTable(t, "id,ads,at"), "--answer ads --chosen-at at --compare")

	got := clitest.Ask(t, startServer(t, policy), append(args, path)...)
	if want := `a\tb\nc.csv":2`; !strings.Contains(got.Stdout, want) {
		t.Errorf("--compare = %+v, want %s", got, want)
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
