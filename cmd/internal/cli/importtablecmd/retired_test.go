package importtablecmd_test

import (
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
)

// TestSyncsWithARetiredPermission runs each command that a sync may use.
func TestSyncsWithARetiredPermission(t *testing.T) {
	const (
		stats   = "purposes:\n  stats: {bases: [consent], direct_marketing: false}\n"
		byEmail = ": {bases: [consent], direct_marketing: true, channels: {email: }}\n"
	)
	addr := startServer(t, stats+"  raffle"+byEmail)
	apply := func(document string) {
		clitest.Must(t, addr, "policy", "apply", clitest.WriteFile(t, "next.yaml", document))
	}

	// syncs returns commands that send an opt-out with the given time. The tables have consents.
	old := monthsAgo(2)
	syncs := func(permission, at string) map[string][]string {
		table := writeTable(t, "id,purpose,answer,at",
			"anna,"+permission+",yes,"+old, "ben,"+permission+",no,"+at, "cem,stats,yes,"+old)
		list := writeTable(t, "email,unsubscribed_at", "dora@example.com,"+at)
		line := clitest.WriteFile(t, "crm.ndjson", `{"subject":"emil","kind":"withdrawn",`+
			`"occurred_at":"`+at+`","scope":{"permissions":["`+permission+`"]}}`+"\n")
		return map[string][]string{
			"import-table":  command(table, "--purpose purpose --answer answer --chosen-at at"),
			"import a list": {"import", list, "--permission", permission},
			"import events": {"import", line, "--format", "ndjson"},
			"record":        {"record", "withdraw", "finn", permission, "--at", at},
		}
	}
	wantCode := func(want int, commands map[string][]string) {
		t.Helper()
		for name, args := range commands {
			if got := clitest.Ask(t, addr, args...); got.Code != want {
				t.Errorf("%s exits with %d, want %d:\n%s", name, got.Code, want, got.Stderr)
			}
		}
	}

	nightly := syncs("raffle/email", monthsAgo(1))
	wantCode(0, nightly)
	apply(stats)
	wantCode(0, nightly)
	clitest.Must(t, addr, append(nightly["import-table"], "--dry-run")...)
	clitest.Must(t, addr, append(nightly["import-table"], "--compare")...)

	// An edit moves a row's time past the removal. Its yes must not hold up the other answers.
	edited := time.Now().UTC().Format(time.RFC3339Nano)
	for _, timeFlag := range []string{"--updated-at", "--chosen-at"} {
		id := strings.Trim(timeFlag, "-")
		table := writeTable(t, "id,stats,raffle,at", id+",yes,yes,"+edited, "cem,no,yes,"+edited)
		layout := "--answer stats,raffle=raffle/email " + timeFlag + " at"
		clitest.Must(t, addr, command(table, layout)...)
		clitest.Must(t, addr, "check", id, "stats")
	}
	if got := clitest.Ask(t, addr, "check", "cem", "stats"); got.Code == 0 {
		t.Errorf("check after the opt-out = %s, want a denial", got.Stdout)
	}

	// The new permission may replace the retired one.
	apply(stats + "  offers" + byEmail)
	oldLinks := syncs("raffle/email", time.Now().UTC().Format(time.RFC3339Nano))
	wantCode(0, nightly)
	wantCode(cli.ExitUncovered, oldLinks)
	for name, args := range oldLinks {
		if got := clitest.Ask(t, addr, args...); !strings.Contains(got.Stderr, "replaces it") {
			t.Errorf("%s doesn't mention the successor:\n%s", name, got.Stderr)
		}
	}

	for _, id := range []string{"ben", "dora@example.com", "emil", "finn"} {
		clitest.Must(t, addr, "record", "withdraw", id, "offers/email")
	}
	wantCode(0, oldLinks)

	for name, args := range syncs("rafle/email", old) {
		got := clitest.Ask(t, addr, args...)
		if got.Code == 0 || strings.Contains(got.Stderr, "raffle/email") {
			t.Errorf("%s with a typo exits with %d, want an error that suggests no retired "+
				"name:\n%s", name, got.Code, got.Stderr)
		}
	}
}
