package importtable_test

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
)

const overridingFlags = "--answer analytics --chosen-at at --dry-run"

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

	wantLine := func(want string) {
		t.Helper()
		got := clitest.Ask(t, addr, args...)
		if !strings.Contains(cli.OneLine(got.Stdout), "opt-outs: "+want+" dry run:") ||
			got.Stderr != "" {
			t.Errorf("import-table --dry-run = %+v, want only %q", got, want)
		}
	}
	wantLine("nobody who had opted out would become allowed")

	clitest.Must(t, addr, "record", "link", "ben", "ben@example.com", "--at", monthsAgo(9))
	clitest.Must(t, addr, "record", "withdraw", "dora", "analytics", "--at", monthsAgo(1))
	wantLine("nobody who had opted out would become allowed")

	for _, id := range []string{"anna@example.com", "ben@example.com", "cara"} {
		clitest.Must(t, addr, "record", "withdraw", id, "analytics", "--at", monthsAgo(6))
	}
	wantLine("analytics: 2 people who had opted out would become allowed")
	wantReasons(t, addr, map[string]string{"anna@example.com analytics": "WITHDRAWN"})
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
