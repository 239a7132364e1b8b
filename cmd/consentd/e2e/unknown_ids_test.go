package e2e

import (
	"fmt"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testlong"
)

// TestUnknownIDsWarning passes each command a list whose IDs are formatted differently from the
// recorded IDs. The warning appears only if the tenant has records.
func TestUnknownIDsWarning(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	addr := clitest.StartServer(t, "--policy", clitest.WriteFile(t, "p.yaml", changedIDsPolicy))
	commands := []string{
		"segment reco --in FILE", "audit FILE --permission reco",
		"import FILE --permission reco --all-rows withdrawn --dry-run",
	}
	want := func(t *testing.T, ids []string, warning string) {
		t.Helper()
		file := clitest.WriteFile(t, "ids.csv", "user_id\n"+strings.Join(ids, "\n")+"\n")
		for _, command := range commands {
			got := clitest.Ask(t, addr, strings.Fields(strings.Replace(command, "FILE", file, 1))...)
			if strings.HasPrefix(command, "import") {
				got.Stderr = strings.Replace(got.Stderr, "opted-out ids", "ids", 1)
			}
			warns := strings.Contains(got.Stderr, "ids look like")
			hasWarning := warns == (warning != "") && strings.Contains(got.Stderr, warning)

			// A large audience in which nobody is known is refused.
			isAudience := !strings.HasPrefix(command, "import")
			fails := isAudience && strings.Contains(warning, "1000 of 1000")
			if (got.Code != 0) != fails || !hasWarning {
				t.Errorf("%s = %+v, want warning %q, and failure: %t", command, got, warning, fails)
			}
		}
	}
	capitals := make([]string, 1500)
	for i := range capitals {
		capitals[i] = fmt.Sprintf("AB-%d", i)
	}

	want(t, capitals[:2], "") // the tenant has no records yet

	clitest.Must(t, addr, "record", "object", "ab-1", "reco")
	want(t, []string{"ab-0", "ab-1"}, "")
	want(t, capitals[:2], `no existing record for 2 of 2 ids (ids look like "AB-0", "AB-1").`)
	want(t, append([]string{"ab-1"}, capitals[:200]...), "no existing record for 200 of 201 ids")
	want(t, capitals, "no existing record for 1000 of 1000 sampled ids")

	// The warning is computed before the import creates records for the IDs.
	file := clitest.WriteFile(t, "left.csv", "user_id\nAB-1\n")
	got := clitest.Ask(t, addr, "import", file, "--permission", "reco", "--all-rows", "withdrawn")
	for _, text := range []string{"1 of 1 opted-out id (", "these opt-outs have no effect"} {
		if !strings.Contains(got.Stderr, text) {
			t.Errorf("import = %+v, want a warning with %q", got, text)
		}
	}
}

// TestSkippedChecksAreReported imports without the role that a safety check needs.
func TestSkippedChecksAreReported(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	addr, tokens := startWithCallers(t)
	clitest.Must(t, addr, "policy", "apply", clitest.WriteFile(t, "p.yaml", changedIDsPolicy),
		"--token-file", tokens["policy"])

	table := clitest.WriteFile(t, "left.csv", "id,referrer\n1,anna\n")
	consents := clitest.WriteFile(t, "new.csv", "user_id\nben\n")
	for _, tt := range []struct{ role, args, want string }{
		{
			"refuse", "import " + table + " --permission reco --all-rows withdrawn --column id",
			"skipped the check of the id format",
		},
		{
			"record", "import " + consents + " --permission reco --all-rows granted --at 2026-01-10" +
				checklistProof,
			"skipped the check for an earlier import",
		},
	} {
		got := clitest.Call{Args: strings.Fields(tt.args), Env: []string{
			"CONSENTD_ADDR=" + addr, "CONSENTD_TOKEN_FILE=" + tokens[tt.role],
		}}.Run(t)
		if got.Code != 0 || strings.Count(got.Stderr, tt.want) != 1 {
			t.Errorf("%s as %s = %+v, want success and one warning %q", tt.args, tt.role, got, tt.want)
		}
	}
}

// TestUncheckedReplaysAreReported repeats an undated opt-out with a role that can't read answers.
func TestUncheckedReplaysAreReported(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	addr, tokens := startWithCallers(t)
	clitest.Must(t, addr, "policy", "apply", clitest.WriteFile(t, "p.yaml", changedIDsPolicy),
		"--token-file", tokens["policy"])

	list := clitest.WriteFile(t, "left.csv", "user_id\nanna\nben\n")
	const warning = "still allowed in 2 rows with a repeated, undated opt-out (first at left.csv:2)"
	for i, tt := range []struct {
		role  string
		warns bool
	}{{"record", false}, {"record", true}, {"refuse", true}, {centreCaller, false}} {
		got := clitest.Ask(t, addr, "import", list, "--permission", "reco", "--all-rows",
			"withdrawn", "--column", "user_id", "--token-file", tokens[tt.role])
		if (got.Code != 0) != tt.warns || strings.Contains(got.Stderr, warning) != tt.warns {
			t.Errorf("import %d as %s = %+v, want failure and warning: %t",
				i, tt.role, got, tt.warns)
		}
	}
}
