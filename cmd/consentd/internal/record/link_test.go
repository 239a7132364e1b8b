package record

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
)

// TestShowLinked shows an id whose person has consented under another id, and then withdraws.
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
		t.Errorf("%+v lacks %+v", got, calls)
	}
	_, table, _ := strings.Cut(clitest.Must(t, addr, "subject", "show", "1001"),
		"Allowed under linked ids:")
	if !strings.Contains(table, calls.Permission) {
		t.Errorf("the table is %q", table)
	}

	clitest.Must(t, addr, "record", "withdraw", "1001", calls.Permission)
	if got := show("1001"); slices.Contains(got.Linked, calls) {
		t.Errorf("after the withdrawal: %+v", got)
	}
}

// TestLink links a customer with an address. One of them has an objection. Then the link is taken
// back.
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
			t.Errorf("%s: %+v", dryRun, out)
		}
		denied := clitest.Ask(
			t, addr, "check", "anna@example.com", "newsletter/phone", "--fully-consistent",
		)
		if written := dryRun != "--dry-run"; (denied.Code == cli.ExitDenied) != written {
			t.Errorf("%s: %+v", dryRun, denied)
		}
	}
	for id, isLinked := range map[string]bool{"anna@example.com": true, "1001": false} {
		got := clitest.Ask(t, addr, "check", id, "newsletter/phone", "--explain")
		const says = "Recorded under: a linked id, pseudonym "
		if strings.Contains(got.Stdout, says) != isLinked {
			t.Errorf("%s:\n%s", id, got.Stdout)
		}
	}
	for command, want := range map[string]string{
		"show": "linked with other ids:", "history": "linked with 1 other id",
	} {
		if got := clitest.Must(t, addr, "subject", command, "1001"); !strings.Contains(got, want) {
			t.Errorf("subject %s:\n%s", command, got)
		}
	}

	unlinked := clitest.Must(t, addr, "record", "unlink", "anna@example.com", "1001", "-o", "json")
	out := clitest.Decode[Output](t, unlinked)
	back := changeOutput{"anna@example.com", "newsletter/phone", "DENY", "OBJECTED_MARKETING",
		"ALLOW", "CONSENT"}
	if !slices.Contains(out.Changes, back) {
		t.Errorf("%+v", out)
	}
	clitest.Must(t, addr, "check", "anna@example.com", "newsletter/phone", "--fully-consistent")
}

// TestOpenedAndClosed checks that a link or a fact names the permissions that it opens or closes.
func TestOpenedAndClosed(t *testing.T) {
	t.Parallel()
	addr := clitest.StartShop(t)
	clitest.Must(t, addr, "record", "object", "1001", "--all")
	for _, test := range []struct{ args, says string }{
		{"link 1001 anna@example.com", "no longer allowed: newsletter/post for " +
			"anna@example.com, newsletter/phone for anna@example.com"},
		{"unlink 1001 anna@example.com", "1 person becomes allowed after an earlier opt-out: " +
			"newsletter/post for anna@example.com, newsletter/phone for anna@example.com"},
		{"set anna@example.com birth_date=2015-01-01",
			"no longer allowed: newsletter/post, newsletter/phone"},
		{"set anna@example.com birth_date=1980-01-01", "1 person becomes allowed"},
	} {
		for _, dryRun := range []string{"--dry-run", "--dry-run=false"} {
			got := clitest.Ask(t, addr, append(append([]string{"record"},
				strings.Fields(test.args)...), dryRun)...)
			if got.Code != cli.ExitDone || !strings.Contains(got.Stderr, test.says) {
				t.Errorf("%s %s: %+v", test.args, dryRun, got)
			}
		}
	}
}

// TestEraseLinked erases one of two accounts. The other one's data is still stored, and is shown.
func TestEraseLinked(t *testing.T) {
	t.Parallel()
	addr := clitest.StartShop(t)
	clitest.Must(t, addr, "record", "link", "anna@example.com", "1001")
	const still = "To erase their data as well, run 'consentd record erase' for each linked id"
	if got := clitest.Ask(t, addr, "record", "erase", "1001"); got.Code != cli.ExitDone ||
		!strings.Contains(got.Stderr, still) {
		t.Errorf("%+v", got)
	}
	own, linked, found := strings.Cut(clitest.Must(t, addr, "subject", "show", "anna@example.com"),
		"\nOpt-outs of linked ids, which apply here too:\n")
	if !found || !strings.Contains(own, "newsletter/phone  GIVEN") ||
		strings.Contains(own, "erased") || strings.Contains(own, "WITHDRAWN") ||
		!strings.Contains(linked, "ERASED  everything") || strings.Contains(linked, "WITHDRAWN") {
		t.Errorf("the customer's own record is\n%s\nand the other id's\n%s", own, linked)
	}
	if got := clitest.Ask(t, addr, "record", "erase", "ben"); strings.Contains(got.Stderr, still) {
		t.Errorf("a subject without links: %+v", got)
	}
}

// TestLinkArguments checks the ids and the events of a link.
func TestLinkArguments(t *testing.T) {
	t.Parallel()
	addr, records := startFakeRecords(t)
	got := clitest.Ask(t, addr, "record", "link", "1001", "YW5uYQ==", "a,b", "--at",
		"2026-01-10T09:00:00Z")
	event := records.last(t)
	if diff := cmp.Diff([]string{"YW5uYQ==", "a,b"}, event.GetLinked()); diff != "" ||
		got.Code != cli.ExitDone || event.GetScope() != nil || event.GetOccurredAt() == nil {
		t.Errorf("%+v\n%v\n%s", got, event, diff)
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
			t.Errorf("%s: %+v", args, got)
		}
	}
	if n := len(records.requests); n != 1 {
		t.Errorf("%d writes", n)
	}
}

// TestChangedAddress is the case of customers whose address changes. Anybody could have typed the
// new address in, so that it starts unconfirmed (BGH I ZR 164/09). An objection is a person's, and
// no address's (Art. 21(3) GDPR).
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
			t.Errorf("check %s: want exit code %d: %+v", line, code, got)
		}
	}
	const sale = " relationship=customer address_from_sale=true opt_out_notice_given=true"
	const proof = " --method web_form --source checkout --proof forms/8812"

	// Berta agreed by her old address. The new one is asked about together with her number.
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
