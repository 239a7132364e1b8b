//go:build unix

package conformance_test

import (
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/test/clitest"
)

const (
	typo = "nothing/similar"

	// misspelledOptOut is the standard input of each command.
	misspelledOptOut = `{"subject": "cleo", "kind": "EVENT_KIND_WITHDRAWN", ` +
		`"occurred_at": "2026-01-10T09:00:00Z", "scope": {"permissions": ["` + typo + `"]}}` + "\n"
)

// TestAdviceForUnknownNames runs commands with a misspelled permission against a replica and a
// sidecar. Only a tenant without a policy may look like lost data.
func TestAdviceForUnknownNames(t *testing.T) {
	t.Parallel()
	replica := startReplica(t, clitest.Checked)
	clitest.Ask(t, replica.Addr, "record", "suppress", anna, "--tenant", "bare")
	sidecar := startSidecar(t, clitest.Checked, replica)

	ids := clitest.WriteFile(t, "ids.txt", anna+"\n")
	list := clitest.WriteFile(t, "list.csv", "email,status\nanna@example.com,subscribed\n")
	failing := [][]string{
		{"check", anna, typo},
		{"check", anna, typo, "--explain"},
		{"segment", typo, "--in", ids},
		{"audit", list, "--permission", typo},
		{"import", list, "--permission", typo},
		{"record", "use", anna, typo},
		append([]string{"record", "grant", anna, typo}, clitest.ProofArgs...),
	}

	for _, s := range []*server{replica, sidecar} {
		for _, args := range failing {
			wantAdvice(t, s, "default", args...)
			wantAdvice(t, s, "bare", args...)
			wantAdvice(t, s, "absent", args...)
		}
		for _, tenant := range []string{"bare", "absent"} {
			wantAdvice(t, s, tenant, "policy", "show")
			wantAdvice(t, s, tenant, "policy", "list")
			wantAdvice(t, s, tenant, "record", "signal", anna, "--gpc")
		}

		// An opt-out would create the absent tenant.
		for _, tenant := range []string{"default", "bare"} {
			wantAdvice(t, s, tenant, "record", "withdraw", anna, typo)
			wantAdvice(t, s, tenant, "import", "-", "--format", "ndjson")
			wantAdvice(t, s, tenant, "import", "-", "--follow")
		}
	}
}

// wantAdvice runs a command, and checks its advice. Only the default tenant has a policy.
func wantAdvice(t *testing.T, s *server, tenant string, args ...string) {
	t.Helper()
	got := clitest.Call{
		Args:  append([]string{"--addr", s.Addr, "--tenant", tenant}, args...),
		Stdin: misspelledOptOut,
	}.Run(t).Stderr
	warns := strings.Contains(got, "may have lost its data")
	namesTenant := strings.Contains(got, `tenant "`+tenant+`"`)

	switch {
	case !strings.Contains(got, "spelling"):
		t.Errorf("consentd %v in tenant %s = %q, want advice about spelling", args, tenant, got)
	case tenant == "default" && warns:
		t.Errorf("consentd %v = %q, want no warning of lost data", args, got)
	case tenant != "default" && (!warns || !namesTenant):
		t.Errorf("consentd %v = %q, want a warning of lost data in tenant %s", args, got, tenant)
	}
}
