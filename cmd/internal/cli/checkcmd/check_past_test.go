package checkcmd

import (
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
)

// TestCheckAt runs check --at for a time before a backdated withdrawal was recorded.
func TestCheckAt(t *testing.T) {
	t.Parallel()
	const bea, permission = "bea@example.com", "recommendations/web"
	addr := clitest.ShareServer(t)
	ago := func(d time.Duration) string { return cli.TimeText(time.Now().Add(-d)) }
	clitest.Must(t, addr, "record", "grant", bea, permission, "--method", "web_form", "--source",
		"form", "--proof", "forms/1", "--notice-version", "3", "--at", ago(2*time.Hour))
	at := time.Now()
	for time.Since(at) < 2*time.Millisecond { // let the clock advance
		time.Sleep(time.Millisecond)
	}
	withdrawn := ago(time.Hour)
	clitest.Must(t, addr, "record", "withdraw", bea, permission, "--at", withdrawn)
	check := func(flags ...string) clitest.Result {
		return clitest.Ask(t, addr, append([]string{"check", bea, permission}, flags...)...)
	}
	if now := check(); now.Code != cli.ExitDenied {
		t.Errorf("check without --at = %+v, want ExitDenied", now)
	}
	for _, flag := range []string{"--explain=false", "--explain", "--steps"} {
		got := check("--at", cli.TimeText(at), flag)
		later := "  In hindsight: DENY WITHDRAWN\n  Recorded later: withdrawn " + withdrawn +
			", entered on " + at.UTC().Format("2006-01-02T")
		first := "Answer as of " + cli.TimeText(at) + " (policy version 1, " +
			"consentd " + cli.NewVersion("devel", "unknown").Version + "):\n"
		if got.Code != cli.ExitDone || !strings.HasPrefix(got.Stdout, first) ||
			!strings.Contains(got.Stdout, later) {
			t.Errorf("check --at %s = %+v, want success with %q and %q", flag, got, first, later)
		}
	}
	all := clitest.Decode[struct {
		At, Release string
		Decisions   []struct {
			Permission    string
			Allowed       bool
			InHindsight   *hindsightOutput `json:"in_hindsight"`
			RecordedLater []any            `json:"recorded_later"`
		}
	}](t, clitest.Ask(t, addr, "check", bea, "--at", cli.TimeText(at), "-ojson").Stdout)
	for _, d := range all.Decisions {
		if d.Permission == permission && (!d.Allowed || d.InHindsight == nil ||
			d.InHindsight.Allowed || len(d.RecordedLater) != 1) {
			t.Errorf("decision = %+v, want allowed, denied in hindsight, and 1 event "+
				"recorded later", d)
		}
	}
	if len(all.Decisions) < 2 || all.At != cli.TimeText(at) ||
		all.Release != cli.NewVersion("devel", "unknown").Version {
		t.Errorf("check --at -o json = %+v, want at least 2 decisions, the time and the release",
			all)
	}
}

// TestCheckAtTimes checks that --at rejects future and invalid times, and reports how a bare date
// is interpreted.
func TestCheckAtTimes(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	for flags, want := range map[string]string{
		"--at 2062-01-10": "is in the future (read in UTC; change it with --timezone",
		"--at soon":       "soon",
		"--at 2026-03-15 --timezone Europe/Berlin": "--at 2026-03-15 is read as " +
			"2026-03-15T00:00:00+01:00",
	} {
		args := append([]string{"check", "bea@example.com"}, strings.Fields(flags)...)
		got := clitest.Ask(t, addr, args...)
		if got.Code == cli.ExitDone || !strings.Contains(got.Stderr, want) {
			t.Errorf("check %s = %+v, want a nonzero exit code and %q on stderr", flags, got, want)
		}
	}
}

// TestCheckAtBeforeFirstPolicy queries a consent that predates the tenant's first policy.
func TestCheckAtBeforeFirstPolicy(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	clitest.Must(t, addr, append([]string{
		"record", "grant", "bea@example.com", "recommendations/web", "--at", "2020-01-10T09:00:00Z",
	}, clitest.ProofArgs...)...)

	for at, want := range map[string]int{
		"2020-03-15T11:00:00Z": cli.ExitDone, "2020-01-09T11:00:00Z": cli.ExitDenied,
	} {
		got := clitest.Ask(t, addr, "check", "bea@example.com", "recommendations/web", "--at", at)
		if got.Code != want || strings.Contains(got.Stdout, "In hindsight") ||
			!strings.Contains(got.Stdout, "No policy existed at "+at) ||
			!strings.Contains(got.Stdout, "current policy version 1,") {
			t.Errorf("check --at %s = %+v, want exit code %d and \"No policy existed\"",
				at, got, want)
		}
	}
}

// TestCheckAtWithLaterBirthDate checks that a birth date recorded later leaves the historical
// decision unchanged and is reported in hindsight.
func TestCheckAtWithLaterBirthDate(t *testing.T) {
	t.Parallel()
	const lena, permission = "lena.young@example.com", "recommendations/web"
	addr := clitest.ShareServer(t)
	clitest.Must(t, addr, "record", "grant", lena, permission, "--method", "web_form", "--source",
		"form", "--proof", "forms/1", "--notice-version", "3")
	at := time.Now()
	for time.Since(at) < 2*time.Millisecond { // let the clock advance
		time.Sleep(time.Millisecond)
	}
	born := at.AddDate(-12, 0, 0).Format(time.DateOnly)
	clitest.Must(t, addr, "record", "set", lena, "birth_date="+born)
	got := clitest.Ask(t, addr, "check", lena, permission, "--at", cli.TimeText(at))
	const later = "  In hindsight: DENY MINOR_NO_GUARDIAN\n  Recorded later: attributes set "
	if got.Code != cli.ExitDone || !strings.Contains(got.Stdout, later) {
		t.Errorf("check --at = %+v, want success with %q", got, later)
	}
}
