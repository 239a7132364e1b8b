package root

import (
	"strings"
	"testing"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
)

// TestRequireTenant checks that a server started with --require-tenant rejects commands that don't
// specify a tenant.
func TestRequireTenant(t *testing.T) {
	t.Parallel()
	addr := clitest.StartServer(t, "--require-tenant", "--tenant", "default")
	list := clitest.WriteFile(t, "list.csv", "Mail,Since\nanna@example.com,2026-01-10\n")
	settings := clitest.WriteFile(t, "consentd.yaml", "tenant: default\n")
	events := clitest.WriteFile(t, "events.ndjson", clitest.EventLines("s", 1))
	for _, args := range [][]string{
		{"record", "withdraw", "anna@example.com", "newsletter/email"},
		{"check", "anna@example.com", "newsletter/email"}, {"check", "anna@example.com"},
		{"check", "anna@example.com", "newsletter/email", "--explain"},
		{"subject", "show", "anna@example.com"}, {"subject", "history", "anna@example.com"},
		{"segment", "newsletter/email", "--in", list, "--column", "Mail"},
		{"audit", list, "--permission", "newsletter/email", "--column", "Mail"},
		{"import", events, "--format", "ndjson"},
		{"policy", "show"}, {"policy", "list"},
		{"policy", "apply", clitest.ShopPolicy, "--dry-run"},
		{"policy", "apply", clitest.ShopPolicy},
	} {
		got := clitest.Ask(t, addr, args...)
		if got.Code == cli.ExitDone || got.Code == cli.ExitDenied ||
			!strings.Contains(got.Stderr, "set --tenant") {
			t.Errorf("consentd %v without a tenant: exit code = %d, want a \"set --tenant\" "+
				"error:\n%s", args, got.Code, got.Stderr)
		}
		for _, named := range []clitest.Call{
			{Args: append([]string{"--tenant", "default"}, args...)},
			{Args: args, Env: []string{"CONSENTD_TENANT=default"}},
			{Args: append([]string{"--config", settings}, args...)},
		} {
			named.Env = append(named.Env, "CONSENTD_ADDR="+addr)
			if got := named.Run(t); got.Code != cli.ExitDone && got.Code != cli.ExitDenied {
				t.Errorf("Run(%+v): exit code = %d, want ExitDone or ExitDenied:\n%s",
					named, got.Code, got.Stderr)
			}
		}
	}
}

// TestRequireTenantWithPolicyFile checks that --policy needs an explicit --tenant when
// --require-tenant is set.
func TestRequireTenantWithPolicyFile(t *testing.T) {
	args := []string{"serve", "--data-dir", t.TempDir(), "--policy", clitest.ShopPolicy,
		"--require-tenant"}
	got := clitest.Run(t, args...)
	if got.Code != cli.ExitUsage || !strings.Contains(got.Stderr, "--tenant NAME") {
		t.Errorf("serve --require-tenant --policy: exit code = %d, want a usage error about "+
			"--tenant:\n%s", got.Code, got.Stderr)
	}
}

func TestWrongTimes(t *testing.T) {
	for args, want := range map[string]string{
		"--at 31.02.2026":           `--at: "31.02.2026" isn't a valid time: no such day`,
		"--at 05/06/2026":           "ambiguous day and month",
		"--at 2062-01-10":           "is in the future (read in UTC; change it with --timezone)",
		"--at 2062-01-10T00:00:00Z": "--at 2062-01-10T00:00:00Z is in the future: omit it",
		"--timezone Berlin":         `--timezone: unknown time zone "Berlin": use a name`,
		"--timezone +02:00":         "unknown time zone",
		"--timezone local":          "unknown time zone",
		"valid_from=2026-02-30":     "no such day",
	} {
		got := clitest.Run(t, append([]string{"record", "grant", "anna", "p"},
			strings.Fields(args)...)...)
		if got.Code != cli.ExitUsage || !strings.Contains(got.Stderr, want) {
			t.Errorf("record grant %s = exit code %d, stderr %q, want a usage error containing %q",
				args, got.Code, got.Stderr, want)
		}
	}
}

func TestByteSizes(t *testing.T) {
	for text, want := range map[string]cli.ByteSize{
		"16MiB": 16 << 20, "2GiB": 2 << 30, "20480KiB": 20 << 20,
	} {
		var got cli.ByteSize
		if err := got.Set(text); err != nil || got != want {
			t.Errorf("ByteSize.Set(%q) = %d, %v, want %d", text, got, err, want)
		}
		var again cli.ByteSize
		if err := again.Set(got.String()); err != nil || again != got {
			t.Errorf("%s: ByteSize.Set(%q) = %d, %v, want %d", text, &got, again, err, got)
		}
	}
	for _, text := range []string{
		"", "16", "MiB", "-1MiB", "0MiB", "1.5GiB", "16MB", "16 MiB", "9999999999GiB",
	} {
		var got cli.ByteSize
		if err := got.Set(text); err == nil {
			t.Errorf("ByteSize.Set(%q) = %d, want an error", text, got)
		}
	}
}
