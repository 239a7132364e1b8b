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

func TestDateWithoutZoneBehindAnotherDenial(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	const proof = " --method paper --source fair --proof scans/1"

	for i, tt := range [][2]string{
		{"grant %s newsletter/phone --at 2026-07-11T05:00:00Z" + proof, "withdraw %s newsletter/phone"},
		{"grant %s newsletter/phone --at 2026-07-11T05:00:00Z" + proof, "suppress %s"},
		{"withdraw %s newsletter/phone --at 2026-07-09T20:00:00Z", "grant %s newsletter/phone" + proof},
	} {
		args := func(command string) []string {
			return strings.Fields("record " + fmt.Sprintf(command, fmt.Sprint("user-", i)))
		}
		clitest.Must(t, addr, args(tt[0])...)
		clitest.Must(t, addr, args("restrict %s")...)

		got := clitest.Ask(t, addr, args(tt[1]+" --at 2026-07-10")...)
		if got.Code != cli.ExitFailed || !strings.Contains(got.Stderr, "has no time zone") {
			t.Errorf("record %s = %+v, want a failure that asks for the zone", tt[1], got)
		}
	}
}

func TestSaleOnDateWithoutZone(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)

	got := clitest.Ask(t, addr, "record", "set", "user-1", "last_sale=2023-05-05",
		"--at", "2023-05-05")
	if got.Code != cli.ExitDone {
		t.Errorf("record set = %+v, want success", got)
	}
}
