package checkcmd

import (
	"cmp"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
)

const deletionPolicy = `purposes:
  reco: {bases: [legitimate_interest, contract], assessment: a, notice_at_collection: true,
    necessary_for_contract: true, direct_marketing: false}
  stats: {bases: [consent], direct_marketing: false, expires_after: 30d}
  news: {bases: [consent], direct_marketing: true, channels: {email: {double_opt_in: true}}}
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
		"object '=x reco", "object 12.345 reco", "restrict ?", "restrict bo@bücher.example",
		"restrict +491713920001", "restrict held", "set client contract_active=true",
		"link partner partner@x.org", "set partner contract_active=true", "object partner reco",
		"grant old stats --at 2025-01-01T00:00:00Z" + proof,
		"withdraw again stats --at 2025-03-03T08:30:00.25Z", "grant again stats" + proof,
		"grant back news/email --at 2025-01-01T00:00:00Z" + proof,
		"refuse back news/email --at 2025-03-03T08:30:00Z",
		"grant back news/email" + proof + "0",
	} {
		clitest.Must(t, addr, strings.Fields("record "+event)...)
	}
	clitest.MustBeIgnored(t, addr, "record", "confirm", "back", "news/email")
	return addr
}

func TestDeletions(t *testing.T) {
	t.Parallel()
	env := clitest.SettingsFor(t, startWithDeletions(t))

	const aliases = "reco --also-column a"
	for name, tt := range map[string]struct {
		flags, header, rows, want string
		unanswered                string // the start of the error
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
		"confirmation that may be a replay": {
			flags: "news/email", rows: "back,\n", want: "back,2025-03-03T08:30:00.000Z,CONSENT\n",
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
		"international address": {
			flags: aliases, rows: "Bo@xn--bcher-kva.example,u1\n",
		},
		"part of an alias": {flags: aliases, rows: "u2,MacBook Pro (16)\n"},
		"literal cells": {
			flags: aliases, rows: "u2,12.345\n12345,\n'=x,\n=x,\nu3,'=1+1\n",
			want: "u2" + objected + "12.345" + objected + "''=x" + objected,
		},
		"phone number": {
			flags: "reco --also-column phone --country DE", header: "id,phone",
			rows: "u1,0171 3920001\n16,NA\n", want: "16" + objected,
		},
		"restricted marker": {flags: aliases, rows: "u1,?\n?,16\n"},
		"markers": {
			flags: aliases,
			rows: "unknown,u1\nunknown,c1\n(not set),u1\n(not set),c2\nNA,u1\nNA,c3\n-,u1\n-,c4\n" +
				"u1,[object Object]\nu1,[]\n",
			want: "u1" + objected,
		},
		"address with a name": {
			flags: aliases, rows: "16,\nAnna <anna@x.org>,held\nanna@x.org,\n",
			want: "16" + objected, unanswered: "3 ids got no answer (see in.csv:3)",
		},
		"list": {
			flags: aliases, rows: "held,\"c1,16\"\n16,\nanna@x.org,s=1;t=2\nu1,\n",
			want: "u1" + objected, unanswered: "got no answer (see in.csv:2)",
		},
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
			unanswered: "3 ids got no answer",
		},
		"unreadable customer": {
			flags: aliases, rows: "1.23457E+17,u1\n16,\n", want: "16" + objected,
			unanswered: "2 ids got no answer",
		},
		"most aliases": {
			flags: aliases, rows: strings.Repeat(numberedRows("guest,c%d\n", 1000), 2) +
				"guest,undefined\n",
		},
		"too many aliases": {
			flags: aliases, rows: "16,\nguest,u1\n" + numberedRows("guest,c%d\n", 1000),
			want: "16" + objected, unanswered: "1002 ids got no answer (see in.csv:3)",
		},
	} {
		in := clitest.WriteFile(t, "in.csv", cmp.Or(tt.header, "id,a")+"\n"+tt.rows)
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

// TestDeletionsKeepCase uses addresses that differ only in case, and belong to different people.
func TestDeletionsKeepCase(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	clitest.Must(t, addr, "policy", "apply",
		clitest.WriteFile(t, "policy.yaml", "keep_case: true\n"+deletionPolicy))
	for _, event := range []string{"object c1 reco", "object c4 reco", "restrict bo@x.org"} {
		clitest.Must(t, addr, strings.Fields("record "+event)...)
	}

	in := clitest.WriteFile(t, "in.csv",
		"id,a\nAnna@x.org,c1\nanna@x.org,c2\nBo@x.org,c3\nbo@x.org,c4\n")
	got := clitest.Ask(t, addr,
		"segment", "reco", "--deletions", "--column", "id", "--also-column", "a", "--in", in)
	if want := deletionsHeader + "Anna@x.org" + objected + "c1" + objected; got.Stdout != want {
		t.Errorf("segment = %+v, want the output %q", got, want)
	}
}

// TestDeletionsAfterRetractedErasure checks that a wrong erasure doesn't cost the data of the
// contract that it has removed.
func TestDeletionsAfterRetractedErasure(t *testing.T) {
	t.Parallel()
	addr := startWithDeletions(t)
	in := clitest.WriteFile(t, "in.csv", "id\nclient\n")
	deletions := func() string {
		return clitest.Ask(t, addr, "segment", "reco", "--deletions", "--in", in).Stdout
	}

	clitest.Must(t, addr, "record", "erase", "client")
	history := clitest.Ask(t, addr, "subject", "history", "--ids", in, "--column", "id")
	clitest.Must(t, addr, "record", "retract", "--reason", "bug", "--yes",
		"--events", clitest.WriteFile(t, "wrong.ndjson", history.Stdout))
	clitest.Must(t, addr, "record", "object", "client", "reco")
	if got := deletions(); got != deletionsHeader {
		t.Errorf("deletions after the retraction = %q, want none", got)
	}

	clitest.Must(t, addr, "record", "set", "client", "contract_active=false")
	if got, want := deletions(), deletionsHeader+"client"+objected; got != want {
		t.Errorf("deletions after the end of the contract = %q, want %q", got, want)
	}
}

func TestSegmentRejectsBinaryFileNames(t *testing.T) {
	t.Parallel()
	in := clitest.WriteFile(t, "in.csv", "id\nu1\n")
	for _, name := range []string{"o.xlsx", "o.ODS", "o.parquet", "o.numbers", "o.csv.gz"} {
		out := filepath.Join(t.TempDir(), name)
		got := clitest.Call{Args: []string{"segment", "reco", "--in", in, "--out", out}}.Run(t)
		if got.Code != cli.ExitUsage || !strings.Contains(got.Stderr, "ends in .csv") {
			t.Errorf("segment --out %s = %+v, want a usage error", name, got)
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
