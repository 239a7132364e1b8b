package recordcmd

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
)

// TestShowLinked checks that subject show lists a consent given under a linked id until that
// consent is withdrawn.
func TestShowLinked(t *testing.T) {
	t.Parallel()
	addr := clitest.StartShop(t)
	clitest.Must(t, addr, "record", "link", "1001", "anna@example.com")
	type shown struct {
		Pseudonym string
		Linked    []linkedOutput `json:"allowed_linked"`
	}
	show := func(id string) shown {
		return clitest.Decode[shown](t,
			clitest.Must(t, addr, "subject", "show", id, "--fully-consistent", "-o", "json"))
	}

	calls := linkedOutput{
		Permission: "newsletter/phone", Reason: "CONSENT",
		Pseudonym: show("anna@example.com").Pseudonym,
	}
	if got := show("1001"); !slices.Contains(got.Linked, calls) {
		t.Errorf("subject show -o json = %+v, want allowed_linked to contain %+v", got, calls)
	}
	_, table, _ := strings.Cut(clitest.Must(t, addr, "subject", "show", "1001"),
		"Allowed under linked ids:")
	if !strings.Contains(table, calls.Permission) {
		t.Errorf("linked ids table = %q, want it to contain %s", table, calls.Permission)
	}

	clitest.Must(t, addr, "record", "withdraw", "1001", calls.Permission)
	if got := show("1001"); slices.Contains(got.Linked, calls) {
		t.Errorf("subject show after the withdrawal = %+v, want no linked consent to "+
			"newsletter/phone", got)
	}
}

// TestLink links a customer number that has an objection to an email address, and then unlinks
// them.
func TestLink(t *testing.T) {
	t.Parallel()
	addr := clitest.StartShop(t)
	clitest.Must(t, addr, "record", "object", "1001", "--all")
	link := []string{"record", "link", "1001", "Anna@Example.com", "-o", "json"}
	calls := changeOutput{
		"Anna@Example.com", "newsletter/phone", "ALLOW", "CONSENT", "DENY", "OBJECTED_MARKETING",
	}
	for _, dryRun := range []string{"--dry-run", "--dry-run=false"} {
		out := clitest.Decode[Output](t, clitest.Must(t, addr, append(link, dryRun)...))
		if !slices.Contains(out.Changes, calls) || slices.ContainsFunc(out.Changes,
			func(c changeOutput) bool { return c.Subject == "1001" && c.From == "ALLOW" }) {
			t.Errorf("record link %s = %+v, want change %+v and no permission revoked for 1001",
				dryRun, out, calls)
		}
		denied := clitest.Ask(
			t, addr, "check", "anna@example.com", "newsletter/phone", "--fully-consistent",
		)
		if written := dryRun != "--dry-run"; (denied.Code == cli.ExitDenied) != written {
			t.Errorf("check after record link %s: denied = %t, want %t: %+v",
				dryRun, !written, written, denied)
		}
	}
	for id, isLinked := range map[string]bool{"anna@example.com": true, "1001": false} {
		got := clitest.Ask(t, addr, "check", id, "newsletter/phone", "--explain")
		const says = "Recorded under: a linked id, pseudonym "
		if strings.Contains(got.Stdout, says) != isLinked {
			t.Errorf("check %s --explain: mentions a linked id = %t, want %t:\n%s",
				id, !isLinked, isLinked, got.Stdout)
		}
	}
	for command, want := range map[string]string{
		"show": "linked with other ids:", "history": "linked with 1 other id",
	} {
		if got := clitest.Must(t, addr, "subject", command, "1001"); !strings.Contains(got, want) {
			t.Errorf("subject %s = %q, want it to contain %q", command, got, want)
		}
	}

	unlinked := clitest.Must(t, addr, "record", "unlink", "anna@example.com", "1001", "-o", "json")
	out := clitest.Decode[Output](t, unlinked)
	back := changeOutput{"anna@example.com", "newsletter/phone", "DENY", "OBJECTED_MARKETING",
		"ALLOW", "CONSENT"}
	if !slices.Contains(out.Changes, back) {
		t.Errorf("record unlink = %+v, want change %+v", out, back)
	}
	clitest.Must(t, addr, "check", "anna@example.com", "newsletter/phone", "--fully-consistent")
}

// TestReportsNewlyAllowedAndDenied checks that recording a link or an attribute reports the
// permissions that become allowed or denied.
func TestReportsNewlyAllowedAndDenied(t *testing.T) {
	t.Parallel()
	addr := clitest.StartShop(t)
	clitest.Must(t, addr, "record", "object", "1001", "--all")
	for _, test := range []struct{ args, says string }{
		{"link 1001 anna@example.com", "no longer allowed: " +
			"anna@example.com (newsletter/post, newsletter/phone)\n"},
		{"unlink 1001 anna@example.com", "1 person becomes allowed after an earlier opt-out: " +
			"anna@example.com (newsletter/post, newsletter/phone)\n"},
		{"set anna@example.com birth_date=2015-01-01",
			"no longer allowed: newsletter/post, newsletter/phone"},
		{"set anna@example.com birth_date=1980-01-01", "1 person becomes allowed"},
	} {
		for _, dryRun := range []string{"--dry-run", "--dry-run=false"} {
			got := clitest.Ask(t, addr, append(append([]string{"record"},
				strings.Fields(test.args)...), dryRun)...)
			if got.Code != cli.ExitDone || !strings.Contains(got.Stderr, test.says) {
				t.Errorf("record %s %s = %+v, want success and %q",
					test.args, dryRun, got, test.says)
			}
		}
	}
}

// TestEraseLinked erases one of two linked ids. The other id's data must remain stored and visible.
func TestEraseLinked(t *testing.T) {
	t.Parallel()
	addr := clitest.StartShop(t)
	clitest.Must(t, addr, "record", "link", "anna@example.com", "1001")
	const still = "To erase their data as well, run 'consentd record erase' for each linked id"
	if got := clitest.Ask(t, addr, "record", "erase", "1001"); got.Code != cli.ExitDone ||
		!strings.Contains(got.Stderr, still) {
		t.Errorf("record erase = %+v, want success and a hint to erase the linked ids", got)
	}
	own, linked, found := strings.Cut(clitest.Must(t, addr, "subject", "show", "anna@example.com"),
		"\nBlocking events of linked ids, which apply here too:\n")
	if !found || !strings.Contains(own, "newsletter/phone  GIVEN") ||
		strings.Contains(own, "erased") || strings.Contains(own, "WITHDRAWN") ||
		!strings.Contains(linked, "ERASED  everything") || strings.Contains(linked, "WITHDRAWN") {
		t.Errorf("subject show = own record %q, linked opt-outs %q, want the consent kept and "+
			"only a linked erasure", own, linked)
	}
	if got := clitest.Ask(t, addr, "record", "erase", "ben"); strings.Contains(got.Stderr, still) {
		t.Errorf("record erase of an unlinked id = %+v, want no hint about linked ids", got)
	}
}

// TestLinkArguments checks the argument validation of record link and the event that it writes.
func TestLinkArguments(t *testing.T) {
	t.Parallel()
	addr, records := startFakeRecords(t)
	got := clitest.Ask(t, addr, "record", "link", "1001", "YW5uYQ==", "a,b", "--at",
		"2026-01-10T09:00:00Z")
	event := records.last(t)
	if diff := cmp.Diff([]string{"YW5uYQ==", "a,b"}, event.GetLinked()); diff != "" ||
		got.Code != cli.ExitDone || event.GetScope() != nil || event.GetOccurredAt() == nil {
		t.Errorf("record link = %+v, event %v, want a dated event without a scope; linked ids "+
			"(-want +got):\n%s", got, event, diff)
	}
	for args, fault := range map[string]string{
		"1001":                   "expected the other ids",
		"1001 1001":              "can't link an id to itself",
		"1001 a b c d e f g h":   "the limit is 7",
		"1001 anna --all":        "unknown flag",
		"1001 anna --at 2999-01": "--at",
	} {
		got := clitest.Ask(t, addr, append([]string{"record", "link"}, strings.Fields(args)...)...)
		if got.Code != cli.ExitUsage || !strings.Contains(got.Stderr, fault) {
			t.Errorf("record link %s = %+v, want a usage error containing %q", args, got, fault)
		}
	}
	if n := len(records.requests); n != 1 {
		t.Errorf("got %d write requests, want 1", n)
	}
}

// TestChangedAddress covers customers who change their email address. The new address starts
// unconfirmed, because anyone could have entered it (BGH I ZR 164/09). An objection applies to the
// person rather than to one address (Art. 21(3) GDPR).
func TestChangedAddress(t *testing.T) {
	t.Parallel()
	server := clitest.Plain.Replica(t, filepath.Join(t.TempDir(), "data"))
	clitest.Must(t, server.Addr, "policy", "apply", clitest.WriteFile(t, "policy.yaml", `
purposes:
  newsletter:
    direct_marketing: true
    bases: [consent, existing_customer]
    double_opt_in: true
    channels: {email: }
`))
	run := func(line string) { clitest.Must(t, server.Addr, strings.Fields(line)...) }
	check := func(code int, line string) {
		t.Helper()
		args := append([]string{"check", "--fully-consistent"}, strings.Fields(line)...)
		if got := clitest.Ask(t, server.Addr, args...); got.Code != code {
			t.Errorf("check %s = %+v, want exit code %d", line, got, code)
		}
	}
	const sale = " relationship=customer address_from_sale=true opt_out_notice_given=true"
	const proof = " --method web_form --source checkout --proof forms/8812"

	// Berta consented under her old address. Checks for her new address include her customer number
	// as an alias.
	run("record grant berta.old@example.com newsletter/email" + proof)
	run("record confirm berta.old@example.com newsletter/email")
	check(cli.ExitDone, "berta.old@example.com newsletter/email --also 1002")
	check(cli.ExitDenied, "berta.new@example.com newsletter/email --also 1002 "+
		"--also berta.old@example.com")
	run("record link berta.new@example.com berta.old@example.com 1002")
	check(cli.ExitDenied, "berta.new@example.com newsletter/email")
	run("record grant berta.new@example.com newsletter/email" + proof)
	check(cli.ExitDenied, "berta.new@example.com newsletter/email")
	run("record confirm berta.new@example.com newsletter/email")
	check(cli.ExitDone, "berta.new@example.com newsletter/email")

	// Anna objected under her old address, and buys again under the new one.
	run("record set anna.old@example.com" + sale)
	check(cli.ExitDone, "anna.old@example.com newsletter/email --similar-goods")
	run("record object anna.old@example.com --marketing --all")
	run("record set anna.new@example.com" + sale)
	check(cli.ExitDone, "anna.new@example.com newsletter/email --similar-goods")
	check(cli.ExitDenied, "anna.new@example.com newsletter/email --similar-goods "+
		"--also anna.old@example.com")
	run("record link anna.new@example.com anna.old@example.com")
	check(cli.ExitDenied, "anna.new@example.com newsletter/email --similar-goods")
	run("record set anna.new@example.com" + sale)
	check(cli.ExitDenied, "anna.new@example.com newsletter/email --similar-goods")
}

// TestRevocationsNameEveryAllowedID revokes each kind of blocking event for a customer, who has a
// linked address. The dry run must count both ids, and the write must mention the linked one.
func TestRevocationsNameEveryAllowedID(t *testing.T) {
	t.Parallel()
	addr := clitest.StartConsumerShop(t)
	for _, tt := range []struct{ block, revoke, scope string }{
		{"object", "lift-objection", "offers/email"},
		{"suppress", "unsuppress", ""},
		{"restrict", "unrestrict", ""},
	} {
		id, address := tt.block, tt.block+"@example.com"
		record := func(verb, more string) clitest.Result {
			return clitest.Ask(t, addr,
				strings.Fields("record "+verb+" "+id+" "+tt.scope+" "+more)...)
		}
		clitest.RecordCustomer(t, addr, id)
		clitest.RecordCustomer(t, addr, address)
		record(tt.block, "--at 2024-02-10")

		got := record(tt.revoke, "--proof tickets/1 --dry-run")
		if !strings.Contains(got.Stderr, "1 person becomes allowed") ||
			!strings.Contains(got.Stdout, "(ALLOW EXISTING_CUSTOMER with --similar-goods)") {
			t.Errorf("record %s --dry-run = %+v, want the customer allowed", tt.revoke, got)
		}

		clitest.Must(t, addr, "record", "link", id, address, "--at", "2024-01-10")
		for _, dryRun := range []string{"--dry-run", ""} {
			got := record(tt.revoke, "--proof tickets/1 "+dryRun)
			if !strings.Contains(got.Stderr, "2 ids become allowed") ||
				!strings.Contains(got.Stderr, "other linked ids (offers/email") ||
				strings.Count(got.Stderr, "linked ids") != 1 {
				t.Errorf("record %s %s = %+v, want the linked id allowed", tt.revoke, dryRun, got)
			}
		}
	}
}
