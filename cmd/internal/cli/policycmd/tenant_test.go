package policycmd_test

import (
	"strings"
	"testing"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/cmd/internal/cli/root"
	"github.com/consentd/consentd/internal/test/clitest"
)

func TestMain(m *testing.M) { clitest.Main(m, root.Main, root.Run) }

// TestTenantRemove checks that removing a tenant requires confirmation, and that its blocking
// events remain in effect.
func TestTenantRemove(t *testing.T) {
	t.Parallel()
	addr := clitest.StartServer(t)
	clitest.Must(t, addr, "policy", "apply", clitest.ShopPolicy, "--tenant", "old")
	proof := []string{
		"--notice-version", "3", "--method", "web_form", "--source", "checkout", "--proof",
		"forms/1",
	}
	for _, tenant := range []string{"old", "default"} {
		clitest.Must(
			t, addr,
			append(
				[]string{
					"record", "grant", "anna@example.com", "newsletter/phone", "--tenant", tenant,
				}, proof...,
			)...,
		)
		clitest.Must(t, addr, "record", "object", "bert@example.com", "newsletter", "--tenant",
			tenant)
	}
	history := clitest.Must(t, addr, "subject", "history", "anna@example.com")

	remove := []string{"tenant", "remove", "old", "--addr", addr}
	if got := clitest.Run(t, remove...); got.Code != cli.ExitUsage ||
		!strings.Contains(got.Stderr, "add --yes") {
		t.Errorf("tenant remove without --yes = %+v, want a usage error", got)
	}
	got := clitest.Run(t, append(remove, "--yes", "-o", "json")...)
	for _, kept := range []string{"has 2 ids with 2 events", "  1 blocking event, ",
		"  1 proof of consent, until ", "keep_proof_for"} {
		if !strings.Contains(got.Stderr, kept) {
			t.Errorf("tenant remove stderr = %q, want it to contain %q", got.Stderr, kept)
		}
	}
	if out := clitest.Decode[struct {
		Subjects      int
		EvidenceUntil *string `json:"evidence_until"`
	}](t, got.Stdout); got.Code != cli.ExitDone || out.Subjects != 2 || out.EvidenceUntil == nil {
		t.Errorf("tenant remove = %+v, want success with 2 subjects and evidence_until set", got)
	}
	if got := clitest.Ask(
		t, addr, "check", "bert@example.com", "newsletter/email", "--tenant", "old",
	); got.Code != cli.ExitDenied {
		t.Errorf("check of an objector after tenant removal = %+v, want ExitDenied", got)
	}
	if got := clitest.Must(
		t, addr, "subject", "history", "anna@example.com", "--tenant", "old",
	); strings.Contains(got, "GRANTED") {
		t.Errorf("subject history after tenant removal = %q, want no GRANTED event", got)
	}
	if got := clitest.Must(t, addr, "subject", "history", "anna@example.com"); got != history {
		t.Errorf("subject history in the other tenant =\n%s\nwant it unchanged:\n%s", got, history)
	}
	if got := clitest.Must(
		t, addr, "tenant", "remove", "old", "--yes",
	); !strings.Contains(got, "0 ids") {
		t.Errorf("second tenant remove = %q, want \"0 ids\"", got)
	}
	if got := clitest.Ask(t, addr, "tenant", "remove", "nobody",
		"--yes"); got.Code != cli.ExitFailed ||
		!strings.Contains(got.Stderr, `unknown tenant "nobody"`) {
		t.Errorf("tenant remove nobody = %+v, want an unknown tenant error", got)
	}
}

func TestTenantListShowsMistypedTenant(t *testing.T) {
	t.Parallel()
	addr := clitest.StartServer(t)
	clitest.Ask(t, addr, "record", "withdraw", "anna", "newsletter/email", "--tenant", "brnad")

	for format, want := range map[string]string{
		"table": "TENANT POLICY brnad no default yes",
		"json": `{ "tenants": [ { "name": "brnad", "has_policy": false }, ` +
			`{ "name": "default", "has_policy": true } ] }`,
	} {
		out := clitest.Must(t, addr, "tenant", "list", "-o", format)
		if got := strings.Join(strings.Fields(out), " "); got != want {
			t.Errorf("tenant list -o %s = %s, want %s", format, got, want)
		}
	}
}
