package listcmd

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/internal/test/clitest"
)

// TestImportConsentTable imports a table with a boolean consent column and an updated_at column
// into a server that already has events for some of the people.
func TestImportConsentTable(t *testing.T) {
	t.Parallel()
	ago := func(months int) string {
		return time.Now().AddDate(0, -months, 0).UTC().Format(time.RFC3339)
	}
	proof := []string{"--method", "banner", "--source", "cmp", "--proof"}

	for name, tt := range map[string]struct {
		flags []string
		// again is the expected reason for a consent whose row was updated after an opt-out.
		again string
	}{
		"no flags":  {nil, "WITHDRAWN"},
		"with --at": {[]string{"--at", ago(1)}, "WITHDRAWN"},
		"mapped":    {[]string{"--map", "granted_at=updated_at"}, "CONSENT"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			addr := clitest.StartServer(t, "--policy", clitest.WriteFile(t, "policy.yaml",
				"purposes: {reco: {bases: [consent], expires_after: 13mo}}"))
			importRows := func(rows ...string) string {
				path := clitest.WriteFile(t, "users.csv",
					"user_id,consent,updated_at\n"+strings.Join(rows, "\n"))
				return clitest.Must(t, addr, slices.Concat(
					[]string{"import", path, "--permission", "reco"}, tt.flags,
					proof, []string{"export/1"})...)
			}
			wantAnswer := func(id, want string) {
				t.Helper()
				got := clitest.Ask(t, addr, "check", id, "reco").Stdout
				if !slices.Contains(strings.Fields(got), want) {
					t.Errorf("check %s = %q, want %s", id, got, want)
				}
			}

			for id, months := range map[string]int{"earlier": 9, "later": 3} {
				clitest.Must(t, addr, slices.Concat(
					[]string{"record", "grant", id, "reco", "--at", ago(months)},
					proof, []string{"clicks/1"})...)
			}

			table := []string{
				"old,true," + ago(48), "recent,true," + ago(2),
				"earlier,false," + ago(6), "later,false," + ago(6),
				"left,false," + ago(4), "left,true," + ago(8),
				"again,false," + ago(8), "again,true," + ago(4),
			}
			first := importRows(table...)
			if advisesMap := strings.Contains(first, `--map "granted_at=updated_at"`); advisesMap !=
				(name != "mapped") {
				t.Errorf("import output has --map hint = %t, want %t:\n%s",
					advisesMap, !advisesMap, first)
			}
			if out := importRows(table...); !strings.Contains(out, "8 (0 written") {
				t.Errorf("second import = %q, want 0 of 8 rows written", out)
			}
			for id, want := range map[string]string{
				"old": "EXPIRED", "recent": "CONSENT", "earlier": "WITHDRAWN", "later": "CONSENT",
				"left": "WITHDRAWN", "again": tt.again,
			} {
				wantAnswer(id, want)
			}

			// The next export contains a second opt-out, which must not be treated as a duplicate
			// of the first.
			importRows("later,false," + ago(2))
			wantAnswer("later", "WITHDRAWN")
		})
	}
}
