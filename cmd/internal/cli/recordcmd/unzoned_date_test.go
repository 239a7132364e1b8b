package recordcmd

import (
	"fmt"
	"strings"
	"testing"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
)

func TestDateWithoutZone(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	policy := clitest.WriteFile(t, "policy.yaml", "purposes:\n  statistics: {bases: [consent]}\n")
	clitest.Must(t, addr, "policy", "apply", policy)
	const permission = "statistics"
	record := func(verb, id, at string) clitest.Result {
		args := append([]string{"record", verb, id, permission, "--method", "paper", "--source",
			"fair", "--proof", "scans/" + at[:10] + verb, "--at"}, strings.Fields(at)...)
		return clitest.Ask(t, addr, args...)
	}

	const day = "2026-07-10"
	for i, tt := range []struct {
		verb, at, thenVerb, thenAt string
		fails, isAllowed           bool
	}{
		{"grant", "2026-07-11T01:07:00Z", "withdraw", day, true, false},
		{"grant", "2026-07-11T12:07:00Z", "withdraw", day, false, true},
		{"grant", "2026-07-11T01:07:00Z", "withdraw", day + " --timezone UTC", false, true},
		{"grant", "2026-07-10T09:07:00Z", "withdraw", day, false, false},
		{"grant", "2026-07-10T09:07:00Z", "withdraw", "2026-07-10T00:00:00+02:00", false, false},
		{"withdraw", "2026-07-11T01:07:00Z", "withdraw", day, false, false},

		{"withdraw", "2026-07-09T23:37:00Z", "grant", day, true, false},
		{"withdraw", "2026-07-09T09:37:00Z", "grant", day, false, true},
		{"withdraw", "2026-07-09T23:37:00Z", "grant", day + " --timezone UTC", false, true},
		{"grant", "2026-07-09T23:37:00Z", "grant", day, false, true},
	} {
		id := fmt.Sprint("user-", i)
		record(tt.verb, id, tt.at)
		got := record(tt.thenVerb, id, tt.thenAt)
		isAllowed := clitest.Ask(t, addr, "check", id, permission).Code == cli.ExitDone
		if fails := got.Code != cli.ExitDone; fails != tt.fails || isAllowed != tt.isAllowed {
			t.Errorf("%+v: record = %+v, allowed = %t", tt, got, isAllowed)
		}
	}
}
