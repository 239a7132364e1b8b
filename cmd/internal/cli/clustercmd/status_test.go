package clustercmd

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testlong"
)

// TestStatusWarnsOfPartialAuthentication enables authentication with a rolling restart. The warning
// lasts from the first restart to the last, and --wait-healthy succeeds after each.
func TestStatusWarnsOfPartialAuthentication(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	c := clitest.Plain.Cluster(t, 3)
	callers := filepath.Join(c.Dir, "callers.yaml")
	added := clitest.Run(t, "caller", "add", "monitor", "--role", "observe", "--callers", callers)
	token := clitest.WriteFile(t, "monitor.token", added.Stdout)

	// A single address is enough, because each replica asks all members.
	wantWarning := func(want string) {
		t.Helper()
		out := clitest.Must(t, c.Members[0].Addr,
			"cluster", "status", "--wait-healthy", "--token-file", token, "-o", "json")

		warnings := clitest.Decode[clusterOutput](t, out).Warnings
		warnings = slices.DeleteFunc(warnings, func(warning string) bool {
			return !strings.Contains(warning, "authentication")
		})
		got, _, _ := strings.Cut(strings.Join(warnings, "\n"), ":")
		if got != want {
			t.Errorf("warnings = %q, want %q", warnings, want)
		}
	}

	wantWarning("")
	for i, want := range []string{
		"authentication is enabled on n1, but not on n2, n3",
		"authentication is enabled on n1, n2, but not on n3",
		"",
	} {
		m := c.Members[i]
		m.Stop(t)
		m.Flags = append(m.Flags, "--callers", callers)
		m.Start(t)
		wantWarning(want)
	}
}
