package listcmd

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/cmd/internal/backoffice/importer"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
)

// consentOn records a consent to the newsletter with a proof of its own.
func consentOn(t *testing.T, addr, id, at string) {
	t.Helper()
	clitest.Must(t, addr, "record", "grant", id, "newsletter/email", "--method", "web_form",
		"--source", "settings", "--proof", "forms/"+at, "--at", at)
}

// importCounts imports a list, which must succeed, and returns its counts.
func importCounts(t *testing.T, addr, list, flags string) importer.Counts {
	t.Helper()
	args := []string{"import", clitest.WriteFile(t, "list", list), "-o", "json"}
	out := clitest.Must(t, addr, append(args, strings.Fields(flags)...)...)
	return clitest.Decode[importer.Counts](t, out)
}

// TestNewOptOuts imports a second undated opt-out, which the server otherwise takes for a replay.
func TestNewOptOuts(t *testing.T) {
	t.Parallel()
	addr := startWithPolicy(t, replayPolicy)
	const event = `{"subject": "ID", "scope": {"permissions": ["newsletter/email"]}, "kind": `

	for name, tt := range map[string]struct{ list, flags string }{
		"addresses": {"email\nID", leftFlags},
		"mapped":    {"email\nID", leftFlags + "--map subject=email"},
		"objected":  {"email\nID", newsletterFlags + "--all-rows objected"},
		"status":    {"email,status\nID,unsubscribed", newsletterFlags + "--new-consents"},
		"refusal":   {event + `"REFUSED"}`, ""},
	} {
		t.Run(name, func(t *testing.T) {
			id := name + "@example.com"
			list := strings.Replace(tt.list, "ID", id, 1)
			listOf := func(day string) string { return tt.flags + " --new-opt-outs --at " + day }
			want := func(decision string) {
				t.Helper()
				wantDecision(t, addr, id, "newsletter/email", decision)
			}

			importCounts(t, addr, list, listOf("2025-01-01"))
			consentOn(t, addr, id, "2025-02-01T12:00:00Z")
			importCounts(t, addr, list, listOf("2025-02-01 --dry-run"))
			want("ALLOW")

			second := importCounts(t, addr, list, listOf("2025-02-01"))
			want("DENY")
			clitest.Must(t, addr, "import", "--undo", fmt.Sprint(second.Number))
			want("ALLOW")

			importCounts(t, addr, list, listOf("2025-02-01"))
			want("DENY")
			consentOn(t, addr, id, "2025-02-02T12:00:00Z")
			if rerun := importCounts(t, addr, list, listOf("2025-02-01")); rerun.Written != 0 {
				t.Errorf("the second import of a list = %+v, want nothing written", rerun)
			}
			want("ALLOW")
		})
	}
}

// TestNewOptOutsAreAdvised follows the advice for a list that was exported just now.
func TestNewOptOutsAreAdvised(t *testing.T) {
	t.Parallel()
	addr := startWithPolicy(t, replayPolicy)
	const anna, list = "anna@example.com", "email\nanna@example.com\n"
	importCounts(t, addr, list, leftFlags+"--at 2025-01-01")
	consentOn(t, addr, anna, "2025-02-01T12:00:00Z")
	got := wantIgnored(t, addr, list, leftFlags, 1, 2)
	if !strings.Contains(got, "--new-opt-outs") {
		t.Errorf("import printed %q, want the advice --new-opt-outs", got)
	}

	flags := leftFlags + "--new-opt-outs --at " + time.Now().Format(time.RFC3339)
	wantIgnored(t, addr, list, flags, 0, 0)
	wantDecision(t, addr, anna, "newsletter/email", "DENY")
}

func TestNewOptOutsRequirePastTime(t *testing.T) {
	t.Parallel()
	addr := startWithPolicy(t, replayPolicy)
	list := clitest.WriteFile(t, "list", "email\nanna@example.com\n")
	soon := time.Now().UTC().Add(time.Hour)

	for _, at := range []string{
		"", "--at " + soon.Format(time.DateOnly), "--at " + soon.Format(time.RFC3339),
	} {
		args := append([]string{"import", list, "--new-opt-outs"}, strings.Fields(leftFlags+at)...)
		got := clitest.Ask(t, addr, args...)
		if got.Code != cli.ExitUsage || !strings.Contains(got.Stderr, "requires --at") {
			t.Errorf("import --new-opt-outs %s = %+v, want an error about --at", at, got)
		}
	}
}

// TestNewOptOutsAreNotAdvised imports a list with consents, and an erasure.
func TestNewOptOutsAreNotAdvised(t *testing.T) {
	t.Parallel()
	addr := startWithPolicy(t, replayPolicy)
	const scope = `"scope": {"permissions": ["newsletter/email"]}}` + "\n"
	const export = `{"subject": "ID", "kind": "WITHDRAWN", ` + scope +
		`{"subject": "zoe", "kind": "GRANTED", ` + scope
	const erasure = `{"subject": "ID", "kind": "ERASED"}`

	for id, tt := range map[string]struct{ list, flags string }{
		"anna": {export, ""},
		"ben":  {erasure, ""},
		"cara": {erasure, "--new-opt-outs"},
	} {
		list := strings.Replace(tt.list, "ID", id, 1)
		importCounts(t, addr, list, "--at 2025-01-01")
		consentOn(t, addr, id, "2025-02-01T12:00:00Z")

		stderr := wantIgnored(t, addr, list, "--at 2025-03-01 "+tt.flags, 1, 1)
		if strings.Contains(stderr, "--new-opt-outs") {
			t.Errorf("import of %q printed %q, want no advice of --new-opt-outs", list, stderr)
		}
		wantDecision(t, addr, id, "newsletter/email", "ALLOW")
	}
}
