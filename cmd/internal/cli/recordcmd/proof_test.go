package recordcmd

import (
	"regexp"
	"strings"
	"testing"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
)

// TestGrantNamesMissingProof checks the incomplete-proof warning and runs the command that it
// suggests.
func TestGrantNamesMissingProof(t *testing.T) {
	t.Parallel()
	addr := clitest.StartServer(t)
	clitest.Must(t, addr, "policy", "apply", "--tenant", "proofs", clitest.WriteFile(t, "p.yaml", `
purposes:
  ads: {bases: [consent]}
  stats: {bases: [consent], proof_required: false}
  research: {bases: [consent], notice: {current: 3, min_material: 2}}
`))
	remedy := regexp.MustCompile(`(?m)^  consentd (record evidence .*)$`)
	values := strings.NewReplacer(
		"METHOD", "app", "SOURCE", "shop", "REFERENCE", "forms/1", "VERSION", "3")
	const whole = "--method app --source shop --proof forms/1"

	for _, tt := range []struct{ id, earlier, grant, want string }{
		{"1", "", "ads --method app --proof forms/1", "missing --source."},
		{"2", "", "ads", "missing --method, --source, --proof."},
		{"3", "", "research " + whole, "missing --notice-version."},
		{"4", "ads --method app --proof forms/1", "ads " + whole, "can't complete its proof"},
		{"5", "", "ads " + whole, ""},
		{"6", "", "stats", ""},
	} {
		run := func(command string) clitest.Result {
			return clitest.Ask(t, addr, strings.Fields(command)...)
		}
		grant := "record grant --tenant proofs " + tt.id + " "
		if tt.earlier != "" {
			run(grant + tt.earlier)
		}

		got := run(grant + tt.grant)
		found := remedy.FindStringSubmatch(got.Stderr)
		hasMessage := strings.Contains(got.Stderr, tt.want) && (found != nil) == (tt.want != "")
		code := cli.ExitDone
		if tt.earlier != "" {
			code = cli.ExitFailed // the repeated consent is ignored
		}
		if got.Code != code || !hasMessage {
			t.Errorf("record grant %s = %+v, want exit code %d and %q",
				tt.grant, got, code, tt.want)
		}
		if found == nil {
			continue
		}

		if got := run(values.Replace(found[1])); !strings.Contains(got.Stdout, "ALLOW CONSENT") {
			t.Errorf("%s = %+v, want ALLOW CONSENT", found[1], got)
		}
	}
}
