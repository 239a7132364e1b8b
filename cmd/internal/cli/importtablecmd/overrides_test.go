package importtablecmd_test

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
)

const (
	overridingFlags = "--answer analytics --chosen-at at --dry-run"
	noOverrides     = "no override found in today's answers"
	hiddenOptOuts   = " not counted: opt-outs behind another denial, such as a bounce or restriction"
)

// TestDryRunCountsOverrides previews a log that needs several comparisons. Only Anna's opt-out and
// the one under Ben's linked id end up overridden.
func TestDryRunCountsOverrides(t *testing.T) {
	t.Parallel()
	addr := startServer(t, policy)
	lines := []string{"id,analytics,at", "Anna@example.com,true," + monthsAgo(4),
		"cara,false," + monthsAgo(2)}
	for i := range 1200 {
		lines = append(lines, fmt.Sprintf("user-%d,true,%s", i, monthsAgo(3)))
	}
	for _, id := range []string{"anna@example.com", "ben", "cara", "dora"} {
		lines = append(lines, id+",true,"+monthsAgo(3))
	}
	args := command(writeTable(t, lines...), overridingFlags)

	wantLine := func(want, warning string) {
		t.Helper()
		got := clitest.Ask(t, addr, args...)
		if !strings.Contains(cli.OneLine(got.Stdout), "opt-outs: "+want+" dry run:") ||
			got.Stderr != warning {
			t.Errorf("import-table --dry-run = %+v, want only %q and %q", got, want, warning)
		}
	}
	wantLine(noOverrides, "")

	clitest.Must(t, addr, "record", "link", "ben", "ben@example.com", "--at", monthsAgo(9))
	clitest.Must(t, addr, "record", "withdraw", "dora", "analytics", "--at", monthsAgo(1))
	wantLine(noOverrides+hiddenOptOuts, "")

	for _, id := range []string{"anna@example.com", "ben@example.com", "cara"} {
		clitest.Must(t, addr, "record", "withdraw", id, "analytics", "--at", monthsAgo(6))
	}
	wantLine("analytics: would be overridden for 2 ids"+hiddenOptOuts,
		"consentd: warning: the import would override the opt-out from analytics for 2 ids\n")
	wantReasons(t, addr, map[string]string{"anna@example.com analytics": "WITHDRAWN"})
}

// TestDryRunWithOtherDenials previews consents that override a withdrawal, but allow nothing yet.
func TestDryRunWithOtherDenials(t *testing.T) {
	t.Parallel()
	addr := startServer(t, policy)
	for _, tt := range []struct{ id, block, flags, want string }{
		{"anna@example.com", "undeliverable --all", "--confirmed", noOverrides},
		{"ben@example.com", "restrict", "--confirmed", noOverrides},
		{"cara@example.com", "", "", "news/email: would be overridden for 1 id"},
	} {
		clitest.Must(t, addr, "record", "withdraw", tt.id, "news/email", "--at", monthsAgo(6))
		if tt.block != "" {
			clitest.Must(t, addr, strings.Fields("record "+tt.block+" "+tt.id)...)
		}

		path := writeTable(t, "id,ok,at", tt.id+",true,"+monthsAgo(3))
		got := clitest.Ask(t, addr,
			command(path, "--answer ok=news/email --chosen-at at --dry-run "+tt.flags)...)
		if want := tt.want + hiddenOptOuts; !strings.Contains(cli.OneLine(got.Stdout), want) ||
			strings.Contains(got.Stderr, "no effect") {
			t.Errorf("import-table --dry-run for %s = %+v, want %q", tt.id, got, want)
		}
	}
}

// TestDryRunWithoutReadRole uses a token that can read the policy, but no answers.
func TestDryRunWithoutReadRole(t *testing.T) {
	t.Parallel()
	callers := filepath.Join(t.TempDir(), "callers.yaml")
	token := clitest.WriteFile(t, "token", clitest.Run(t, "caller", "add", "migration", "--role",
		"policy,record", "--callers", callers).Stdout)
	addr := clitest.StartServer(t, "--policy", clitest.WriteFile(t, "policy.yaml", policy),
		"--callers", callers)
	clitest.Must(t, addr, "record", "withdraw", "anna", "analytics", "--at", monthsAgo(6),
		"--token-file", token)

	path := writeTable(t, "id,analytics,at", "anna,true,"+monthsAgo(3))
	got := clitest.Must(t, addr, append(command(path, overridingFlags), "--token-file", token)...)
	if want := "not checked, so the import may override some"; !strings.Contains(got, want) {
		t.Errorf("import-table --dry-run = %q, want %q", got, want)
	}
}
