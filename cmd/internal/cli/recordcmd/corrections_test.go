package recordcmd_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/cmd/internal/cli/checkcmd"
	"github.com/consentd/consentd/internal/test/clitest"
)

const threeBasesPolicy = `purposes:
  news:
    direct_marketing: true
    bases: [consent]
    channels: {email: }
  repairs:
    direct_marketing: false
    bases: [contract]
    necessary_for_contract: true
  ranking:
    bases: [legitimate_interest]
    assessment: weighed
    notice_at_collection: true
`

const signUp = " news/email --method web_form --source web --proof forms/1"

// desk is a test helper that records events and runs checks in one tenant.
type desk struct {
	t            *testing.T
	addr, tenant string
}

func newDesk(t *testing.T, addr, tenant string) desk {
	t.Helper()
	d := desk{t: t, addr: addr, tenant: tenant}
	d.run("policy", "apply", clitest.WriteFile(t, "policy.yaml", threeBasesPolicy))
	return d
}

func (d desk) run(args ...string) string {
	d.t.Helper()
	return clitest.Must(d.t, d.addr, append(args, "--tenant", d.tenant)...)
}

func (d desk) record(line string) (revision string) {
	d.t.Helper()
	printed := d.run(strings.Fields("record " + line + " -o json")...)
	_, rest, _ := strings.Cut(printed, `"revision": "`)
	revision, _, _ = strings.Cut(rest, `"`)
	return revision
}

func (d desk) retract(subject, revision string) {
	d.t.Helper()
	d.run("record", "retract", subject, revision, "--reason", "mistake", "--author", "desk")
}

func (d desk) wantDecision(subject, permission, want string) {
	d.t.Helper()
	printed := clitest.Ask(d.t, d.addr, "check", subject, permission,
		"--tenant", d.tenant, "--fully-consistent", "-o", "json").Stdout

	got := clitest.Decode[checkcmd.Output](d.t, printed).Decisions[0]
	if *got.Decision != want {
		d.t.Errorf("check %s %s = %s (%s), want %s",
			subject, permission, *got.Decision, got.Reason, want)
	}
}

func TestExportLeavesOutRepeatedFacts(t *testing.T) {
	t.Parallel()
	addr := clitest.StartServer(t)
	here := newDesk(t, addr, "here")
	there := newDesk(t, addr, "there")

	here.record("grant anna" + signUp)
	here.retract("anna", here.record("set anna contract_active=true --source crm"))
	here.record("set anna contract_active=true --source crm")

	here.record("grant ben" + signUp)
	here.record("set ben birth_date=1990-01-01 --source crm")
	here.record("set ben birth_date=2025-01-01 --source desk")
	here.record("set ben birth_date=1990-01-01 --source crm")

	for _, subject := range []string{"anna", "ben"} {
		exported := here.run("subject", "export", subject, "-o", "json")
		if strings.Contains(strings.ToLower(exported), "withdrawn") {
			t.Errorf("subject export = %s, want no withdrawal", exported)
		}
		there.run("import", clitest.WriteFile(t, "export.json", exported))
	}
	there.wantDecision("anna", "news/email", "ALLOW")
	there.wantDecision("anna", "repairs", "DENY")
	there.wantDecision("ben", "news/email", "DENY")
}

func TestRetractionRevivesNoCorrectedFact(t *testing.T) {
	t.Parallel()
	d := newDesk(t, clitest.StartServer(t), "desk")

	d.record("grant anna" + signUp)
	wrong := d.record("set anna birth_date=1990-01-01 country=DE --source crm")
	d.wantDecision("anna", "news/email", "ALLOW")

	d.record("set anna birth_date=2025-01-01 --source desk")
	d.record("set anna birth_date=1990-01-01 country=AT --source crm")
	d.retract("anna", wrong)
	d.wantDecision("anna", "news/email", "DENY")
}

func TestRefusalAllowsNothingForLinkedID(t *testing.T) {
	t.Parallel()
	d := newDesk(t, clitest.StartServer(t), "desk")

	d.record("link anna device-1")
	d.record("object anna --all")
	d.record("lift-objection anna ranking --proof tickets/1")
	d.wantDecision("device-1", "ranking", "DENY")

	d.record("refuse anna news/email")
	d.wantDecision("device-1", "ranking", "DENY")
}

func TestIgnoredFormKeepsItsStart(t *testing.T) {
	t.Parallel()
	d := newDesk(t, clitest.StartServer(t), "desk")
	nextYear := time.Now().AddDate(1, 0, 0).Format(time.DateOnly)

	d.record("withdraw anna@example.com news/email --at 2024-01-01")
	d.run("import", clitest.WriteFile(t, "list.csv", "email\nanna@example.com\n"),
		"--permission", "news/email", "--all-rows", "granted", "--at", "2024-02-01",
		"--method", "web_form", "--source", "web", "--proof", "forms/1")
	now := time.Now().Format(time.RFC3339Nano)
	for _, rest := range []string{"valid_from=" + nextYear, "--at " + now} {
		line := "record grant anna@example.com --tenant desk" + signUp + " " + rest
		clitest.MustBeIgnored(t, d.addr, strings.Fields(line)...)
	}

	d.wantDecision("anna@example.com", "news/email", "DENY")
}

func TestLoginsDoNotGrowHistory(t *testing.T) {
	t.Parallel()
	d := newDesk(t, clitest.StartServer(t), "desk")

	for login := range 10 {
		d.record(fmt.Sprint("link anna device-1 --proof logins/", login))
	}

	history := d.run("subject", "history", "anna", "-o", "json")
	if got := strings.Count(history, `"logins/`); got != 2 {
		t.Errorf("history has %d logins, want 2 (the first and the last):\n%s", got, history)
	}
}
