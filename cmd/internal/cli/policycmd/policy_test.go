package policycmd

import (
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/lib/yamlfile"
	"github.com/consentd/consentd/internal/test/clitest"
)

// TestPolicyFaults checks that every policy error is reported with FILE:LINE, without contacting a
// server.
func TestPolicyFaults(t *testing.T) {
	const file = "../../../consentd/e2e/testdata/policy_faulty.yaml"
	validated := clitest.Run(t, "policy", "validate", file)
	if validated.Code != cli.ExitFailed || validated.Stderr != "" {
		t.Errorf("policy validate of an invalid policy = %+v, want ExitFailed and empty stderr",
			validated)
	}
	applied := clitest.Run(t, "policy", "apply", file, "--addr", "127.0.0.1:1")
	if applied.Code != cli.ExitFailed || applied.Stdout != "" {
		t.Errorf("policy apply of an invalid policy = %+v, want ExitFailed and empty stdout",
			applied)
	}
	for _, location := range []string{file + ":6: ", file + ":8: ", file + ":9: "} {
		if !strings.Contains(validated.Stdout, location) ||
			!strings.Contains(applied.Stderr, location) {
			t.Errorf("validate output = %q, apply output = %q, want both to contain %q",
				validated.Stdout, applied.Stderr, location)
		}
	}
	out := clitest.Decode[validateOutput](t, clitest.Run(t, "policy", "validate", file, "-o",
		"json").Stdout)
	if out.Valid || len(out.Faults) != 3 || out.Faults[0].Line != 6 || out.Faults[0].Message == "" {
		t.Errorf("policy validate -o json = %+v, want 3 errors, the first on line 6", out)
	}
}

func TestPolicyValid(t *testing.T) {
	out := clitest.Decode[validateOutput](
		t, clitest.Run(t, "policy", "validate", clitest.ShopPolicy, "-o", "json").Stdout,
	)
	if !out.Valid || len(out.Faults) != 0 || out.Permissions[0] != "newsletter/email" {
		t.Errorf("policy validate = %+v, want a valid policy with newsletter/email first", out)
	}
	document, err := os.ReadFile(clitest.ShopPolicy)
	if err != nil {
		t.Fatal(err)
	}
	if got := (clitest.Call{
		Args: []string{"policy", "validate", "-"}, Stdin: string(document),
	}).Run(t); got.Code != cli.ExitDone {
		t.Errorf("policy validate from stdin = %+v, want success", got)
	}
	for _, text := range []string{"", "purposes: [", strings.Repeat("#", yamlfile.MaxBytes+1)} {
		if got := clitest.Run(
			t, "policy", "validate", clitest.WriteFile(t, "policy.yaml", text),
		); got.Code != cli.ExitFailed {
			t.Errorf("policy validate of %.20q = %+v, want ExitFailed", text, got)
		}
	}
}

func TestDryRunOfOneSubject(t *testing.T) {
	var text strings.Builder
	(&applyOutput{Changed: true, DryRun: true, Subjects: 1}).table(&text)
	if !strings.HasSuffix(text.String(), "(1 id examined)\n") {
		t.Errorf("table() = %q, want suffix %q", text.String(), "(1 id examined)\n")
	}
}

// TestPolicyVersions applies two policy versions and checks that policy show prints them verbatim.
func TestPolicyVersions(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	const stricter = "../../../consentd/e2e/testdata/policy_stricter.yaml"
	if got := clitest.Ask(
		t, addr, "policy", "apply", stricter, "--etag", "stale",
	); got.Code != cli.ExitFailed || !strings.Contains(got.Stderr, "ETAG_MISMATCH") {
		t.Errorf("policy apply with a stale etag = %+v, want ETAG_MISMATCH", got)
	}
	dry := clitest.Decode[applyOutput](
		t, clitest.Must(t, addr, "policy", "apply", stricter, "--dry-run", "-o", "json"),
	)
	if len(dry.Added) != 0 || !slices.Contains(dry.Removed, "newsletter/phone") ||
		slices.Contains(dry.Removed, "newsletter/email") {
		t.Errorf("policy apply --dry-run = %+v, want none added, newsletter/phone removed, "+
			"newsletter/email kept", dry)
	}
	first := clitest.Decode[applyOutput](
		t, clitest.Must(t, addr, "policy", "apply", stricter, "--dry-run", "--tenant", "new", "-o",
			"json"),
	)
	if !slices.Contains(first.Added, "newsletter/post") || len(first.Removed) != 0 {
		t.Errorf("dry run for a new tenant = %+v, want newsletter/post added and none removed",
			first)
	}
	applied := clitest.Ask(t, addr, "policy", "apply", stricter, "-o", "json")
	if !strings.Contains(applied.Stderr, "(checks for them will fail): ") ||
		!strings.Contains(applied.Stderr, "newsletter/phone") {
		t.Errorf("policy apply stderr = %q, want it to list the removed permissions",
			applied.Stderr)
	}
	out := clitest.Decode[applyOutput](t, applied.Stdout)
	if out.Version != 2 || !out.Changed || out.DryRun || out.ETag == "" || out.Revision == "" {
		t.Errorf("policy apply = %+v, want a change to version 2 with an etag and a revision", out)
	}
	for version, path := range map[string]string{"0": stricter, "1": clitest.ShopPolicy,
		"2": stricter} {
		want, err := os.ReadFile(path)
		if err != nil {
			t.Fatal(err)
		}
		if got := clitest.Must(t, addr, "policy", "show", "--version",
			version); got != string(want) {
			t.Errorf("policy show --version %s = %q, want the contents of %s", version, got, path)
		}
	}
	if got := clitest.Ask(t, addr, "policy", "show", "--version",
		"3"); got.Code != cli.ExitFailed ||
		!strings.Contains(got.Stderr, "UNKNOWN_VERSION") {
		t.Errorf("policy show --version 3 = %+v, want UNKNOWN_VERSION", got)
	}
	shown := clitest.Decode[map[string]any](t, clitest.Must(t, addr, "policy", "show", "-o",
		"json"))
	if shown["version"] != 2.0 || shown["etag"] != out.ETag {
		t.Errorf("policy show -o json = %v, want version 2 and etag %q", shown, out.ETag)
	}
}

func TestValidateWarnsOfUndocumentedInterest(t *testing.T) {
	const purpose = "purposes:\n  stats:\n    direct_marketing: false\n"
	const interest = "    bases: [legitimate_interest]\n"
	const dead = "warning: legitimate_interest never allows "

	for _, tt := range []struct{ name, settings, want string }{
		{"both missing", interest, "-:2: purposes.stats: " + dead +
			"stats (INTEREST_UNDOCUMENTED): missing assessment and notice_at_collection: true\n"},
		{"no notice", interest + "    assessment: LIA-1\n", "-:2: purposes.stats: " + dead +
			"stats (INTEREST_UNDOCUMENTED): missing notice_at_collection: true\n"},
		{
			"one channel",
			interest + "    notice_at_collection: true\n" +
				"    channels:\n      web: {assessment: LIA-1}\n      app:\n",
			"-:8: purposes.stats.channels.app: " + dead +
				"stats/app (INTEREST_UNDOCUMENTED): missing assessment\n",
		},
		{"documented", interest + "    assessment: LIA-1\n    notice_at_collection: true\n", ""},
		{"other basis", "    bases: [consent]\n", ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			got := clitest.Call{
				Args: []string{"policy", "validate", "-"}, Stdin: purpose + tt.settings,
			}.Run(t)
			_, warnings, _ := strings.Cut(got.Stdout, "\n")
			if got.Code != cli.ExitDone || warnings != tt.want {
				t.Errorf("policy validate = %+v, want exit code 0 and %q", got, tt.want)
			}
		})
	}
}

// TestUnclassifiedPurposes checks that validate and apply print one warning, and only to standard
// error.
func TestUnclassifiedPurposes(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	const interest = "assessment: LIA-1, notice_at_collection: true"

	for _, tt := range []struct{ name, purposes, want string }{
		{"consent", "a: {bases: [consent], channels: {web: , app: }}, 7: {bases: [consent]}",
			"a, 7"},
		{"interest", "a: {bases: [legitimate_interest], " + interest + "}", "a"},
		{"only gpc", "a: {bases: [consent], gpc: objection}", "a"},
		{"one channel", "a: {bases: [consent], channels: {web: {direct_marketing: true}, app: }}",
			"a"},
		{"all channels", "a: {bases: [consent], channels: {web: {direct_marketing: false}}}", ""},
		{"marketing", "a: {bases: [consent], direct_marketing: true, channels: {web: }}", ""},
		{"no marketing", "a: {bases: [consent], direct_marketing: false}", ""},
		{"profiling", "a: {bases: [consent], profiling_for_marketing: true}", ""},
		{"no profiling", "a: {bases: [consent], profiling_for_marketing: false}", ""},
		{"messages", "a: {bases: [consent], channels: {email: , web: }}", ""},
		{"contract", "a: {bases: [contract], necessary_for_contract: true}", ""},
	} {
		file := clitest.WriteFile(t, "policy.yaml", "purposes: {"+tt.purposes+"}")
		for _, args := range [][]string{
			{"policy", "validate", file},
			{"policy", "validate", file, "-o", "json"},
			{"policy", "apply", file, "--tenant", "unclassified", "--dry-run", "-o", "json"},
		} {
			got := clitest.Ask(t, addr, args...)
			_, listed, _ := strings.Cut(got.Stderr, "doesn't classify them: ")
			listed, _, _ = strings.Cut(listed, ".")
			isElsewhere := strings.Contains(got.Stdout, "classify") ||
				strings.Count(got.Stderr, "classify") > 1
			if got.Code != cli.ExitDone || listed != tt.want || isElsewhere {
				t.Errorf("%s: consentd %v = %+v, want success, and %q as the unclassified purposes",
					tt.name, args, got, tt.want)
			}
		}
	}
}
