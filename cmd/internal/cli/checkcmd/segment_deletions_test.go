package checkcmd

import (
	"os"
	"strings"
	"testing"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
)

const deletionPolicy = `purposes:
  reco: {bases: [legitimate_interest, contract], assessment: a, notice_at_collection: true,
    necessary_for_contract: true, direct_marketing: false}
  stats: {bases: [consent], direct_marketing: false, expires_after: 30d}
`

const (
	deletionsHeader = "subject,delete_up_to,reason\n"
	// objected is the end of the line of an id that has objected.
	objected = "," + endOfTime + ",OBJECTED\n"
)

func startWithDeletions(t *testing.T) (addr string) {
	t.Helper()
	addr = clitest.ShareServer(t)
	clitest.Must(t, addr, "policy", "apply", clitest.WriteFile(t, "policy.yaml", deletionPolicy))

	const proof = " --method web_form --source shop --proof forms/1"
	for _, event := range []string{
		"object u1 reco", "object 16 reco", "object anna@x.org reco", "object =1+1 reco",
		"restrict held", "set client contract_active=true",
		"link partner partner@x.org", "set partner contract_active=true", "object partner reco",
		"grant old stats --at 2025-01-01T00:00:00Z" + proof,
		"withdraw again stats --at 2025-03-03T08:30:00.25Z", "grant again stats" + proof,
	} {
		clitest.Must(t, addr, strings.Fields("record "+event)...)
	}
	return addr
}

func TestDeletions(t *testing.T) {
	t.Parallel()
	env := clitest.SettingsFor(t, startWithDeletions(t))

	const aliases = "reco --also-column a"
	for name, tt := range map[string]struct {
		flags, rows, want string
		unanswered        string // the start of the error
	}{
		"repeated id": {flags: "reco", rows: "u1,\nu2,\nu1,\n", want: "u1" + objected},
		"no rows":     {flags: "reco"},
		"padded id": {
			flags: "reco", rows: " 16,\n", want: `" 16"` + objected + "16" + objected,
		},
		"formula":        {flags: "reco", rows: "=1+1,\n", want: "'=1+1" + objected},
		"linked account": {flags: "reco", rows: "partner@x.org,\n"},
		"new consent": {
			flags: "stats", rows: "again,\nold,\n",
			want: "again,2025-03-03T08:30:00.250Z,CONSENT\n",
		},
		"expired": {
			flags: "stats --delete-expired", rows: "old,\n",
			want: "old," + endOfTime + ",EXPIRED\n",
		},
		"shared cookie": {
			flags: aliases, rows: "u1,c1\nu2,c1\nu2,c2\n", want: "u1" + objected + "c1" + objected,
		},
		"other cookie of the customer": {
			flags: aliases, rows: "u2,c1\nu2,u1\n",
			want: "u2" + objected + "c1" + objected + "u1" + objected,
		},
		"restricted cookie":      {flags: aliases, rows: "u1,c1\nu1,held\n"},
		"contract of a customer": {flags: aliases, rows: "client,u1\nclient,c1\n"},
		"other spellings": {
			flags: aliases, rows: "Anna@x.org,\nanna@x.org,held\n16,\n16.0,held\n",
		},
		"part of an alias": {flags: aliases, rows: "u2,MacBook Pro (16)\n"},
		"missing ids": {
			flags: aliases,
			rows: "u1,undefined\nu2,undefined\nu2,NA\nNULL,u1\nNULL,c1\n" +
				"undefined,u1\nundefined,c1\n,u1\n",
			want: "u1" + objected,
		},
		"many requests": {
			flags: aliases, rows: numberedRows("n%d,c%[1]d\n", 6000) + "u1,\n",
			want: "u1" + objected,
		},
		"unreadable alias": {
			flags: aliases, rows: "16,\nu1,c1\nu1,1.23457E+17\n", want: "16" + objected,
			unanswered: "2 ids got no answer",
		},
		"unreadable customer": {
			flags: aliases, rows: "1.23457E+17,u1\n16,\n", want: "16" + objected,
			unanswered: "2 ids got no answer",
		},
		"most aliases": {
			flags: aliases, rows: strings.Repeat(numberedRows("guest,c%d\n", 1000), 2),
		},
		"too many aliases": {
			flags: aliases, rows: "16,\nguest,u1\n" + numberedRows("guest,c%d\n", 1000),
			want: "16" + objected, unanswered: "1002 ids got no answer (see in.csv:3)",
		},
	} {
		in := clitest.WriteFile(t, "in.csv", "id,a\n"+tt.rows)
		out := clitest.WriteFile(t, "out.csv", "earlier")
		args := strings.Fields("segment --deletions --column id " + tt.flags)
		got := clitest.Call{Args: append(args, "--in", in, "--out", out), Env: env}.Run(t)

		wantCode := cli.ExitDone
		if tt.unanswered != "" {
			wantCode = cli.ExitFailed
		}
		text, _ := os.ReadFile(out)
		if got.Code != wantCode || string(text) != deletionsHeader+tt.want ||
			!strings.Contains(got.Stderr, tt.unanswered) {
			t.Errorf("%s: segment = %+v with the output %q, want exit code %d, %q and %q",
				name, got, text, wantCode, tt.want, tt.unanswered)
		}
	}
}

func TestFailedDeletionsKeepTheOutput(t *testing.T) {
	t.Parallel()
	addr := startWithDeletions(t)

	const table = "id,a\nu1,\n"
	for _, tt := range []struct {
		flags, in, want string
		code            int
	}{
		{"reco --keep-columns", table, "--keep-columns applies", cli.ExitUsage},
		{"reco --only all", table, "--only applies", cli.ExitUsage},
		{"reco --opt-out-times", table, "different files", cli.ExitUsage},
		{"reco --deletions=false --delete-expired", table, "requires --deletions", cli.ExitUsage},
		{"rceo", table, "UNKNOWN_PERMISSION", cli.ExitFailed},
		{"rceo", "id,a\n", "UNKNOWN_PERMISSION", cli.ExitFailed},
		{"reco", "", "check that the export succeeded", cli.ExitFailed},
		{"reco", table + `u1,"c1,held"` + "\n", "in.csv:3 may hide a restriction", cli.ExitFailed},
		{"reco", table + "u1,c1,held\n", "in.csv:3 may hide a restriction", cli.ExitFailed},
	} {
		in, out := clitest.WriteFile(t, "in.csv", tt.in), clitest.WriteFile(t, "out.csv", "earlier")
		args := strings.Fields("segment --deletions --column id --also-column a " + tt.flags)
		got := clitest.Ask(t, addr, append(args, "--in", in, "--out", out)...)

		text, _ := os.ReadFile(out)
		if got.Code != tt.code || !strings.Contains(got.Stderr, tt.want) ||
			string(text) != "earlier" {
			t.Errorf("segment %s of %q = %+v with the output %q, want %d, %q and no change",
				tt.flags, tt.in, got, text, tt.code, tt.want)
		}
	}
}
