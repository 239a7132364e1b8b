package listcmd

import (
	"crypto/rand"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/cmd/internal/backoffice/importer"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/lib/wording"
	"github.com/consentd/consentd/internal/test/clitest"
)

const (
	replayPolicy = `purposes:
  reco: {bases: [consent], channels: {web: }}
  newsletter: {bases: [consent], direct_marketing: true, channels: {email: }}
`
	newsletterFlags = "--permission newsletter/email "
	leftFlags       = newsletterFlags + "--all-rows withdrawn "
)

func startWithPolicy(t *testing.T, policy string) (addr string) {
	t.Helper()
	return clitest.StartServer(t, "--policy", clitest.WriteFile(t, "policy.yaml", policy))
}

// resubscribe records a new consent for each id.
func resubscribe(t *testing.T, addr, permission string, ids ...string) {
	t.Helper()
	for _, id := range ids {
		clitest.Must(t, addr, "record", "grant", id, permission, "--method", "web_form",
			"--source", "settings", "--proof", "forms/"+rand.Text())
	}
}

// importIgnored imports a list, and returns its report of ignored opt-outs and its standard error.
func importIgnored(t *testing.T, addr, list, flags string) (importer.IgnoredOptOuts, string) {
	t.Helper()
	args := []string{"import", clitest.WriteFile(t, "list", list), "-o", "json"}
	got := clitest.Ask(t, addr, append(args, strings.Fields(flags)...)...)
	out := clitest.Decode[struct {
		Ignored importer.IgnoredOptOuts `json:"ignored_opt_outs"`
	}](t, got.Stdout)

	want := cli.ExitDone
	if out.Ignored != (importer.IgnoredOptOuts{}) && !strings.Contains(flags, "--old-opt-outs") {
		want = cli.ExitFailed
	}
	if got.Code != want {
		t.Fatalf("import %s of %q = %+v, want exit code %d", flags, list, got, want)
	}
	return out.Ignored, got.Stderr
}

// wantIgnored imports a list, and compares the number of reported rows and the first line.
func wantIgnored(t *testing.T, addr, list, flags string, rows, line int) (stderr string) {
	t.Helper()
	got, stderr := importIgnored(t, addr, list, flags)
	if got.Allowed != rows || got.Line != line || got.Unchecked != 0 {
		t.Errorf("import %s of %q = %+v, want %d rows from line %d", flags, list, got, rows, line)
	}

	want := fmt.Sprintf("still allowed in %s with an undated opt-out (first at list:%d)",
		wording.CountOf(rows, "row"), line)
	if rows > 0 && !strings.Contains(stderr, want) {
		t.Errorf("import %s of %q printed %q, want %q", flags, list, stderr, want)
	}
	if rows == 0 && strings.Contains(stderr, "unsubscribed_at") {
		t.Errorf("import %s of %q printed %q, want no advice", flags, list, stderr)
	}
	return stderr
}

// TestSecondOptOutIsReported repeats an undated opt-out after a consent, and follows the advice.
func TestSecondOptOutIsReported(t *testing.T) {
	t.Parallel()
	const event = `{"subject": "ID", "kind": "WITHDRAWN", "scope": {"purposes": ["newsletter"]}`

	for name, tt := range map[string]struct{ header, row, flags, advised string }{
		"addresses":   {"email", "ID", leftFlags, "unsubscribed_at"},
		"--at":        {"email", "ID", leftFlags + "--at 2025-01-02", "unsubscribed_at"},
		"--map":       {"email", "ID", leftFlags + "--map subject=email", "unsubscribed_at"},
		"date column": {"email,date", "ID,2025-01-02", leftFlags, "unsubscribed_at"},
		"status":      {"email,status", "ID,unsubscribed", newsletterFlags, "unsubscribed_at"},
		"objection":   {"email,status", "ID,objected", newsletterFlags, "unsubscribed_at"},
		"no messages": {"email,consent", "ID,false", "--permission reco/web", "withdrawn_at"},
		"NDJSON":      {"", event + "}", "", "occurred_at"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			addr := startWithPolicy(t, replayPolicy)
			permission := "newsletter/email"
			if tt.advised == "withdrawn_at" {
				permission = "reco/web"
			}
			rowOf := func(id string) string { return strings.Replace(tt.row, "ID", id, 1) }
			const anna = "Anna@example.com"

			list := tt.header + "\n" + rowOf("ben@example.com") + "\n" + rowOf(anna) + "\n"
			wantIgnored(t, addr, list, tt.flags, 0, 0)
			wantIgnored(t, addr, list, tt.flags, 0, 0)

			resubscribe(t, addr, permission, "anna@example.com")
			wantIgnored(t, addr, list, tt.flags+" --dry-run", 1, 3)
			if got, _ := importIgnored(t, addr, list, tt.flags+" --old-opt-outs"); got.Allowed != 1 {
				t.Errorf("ignored_opt_outs with --old-opt-outs = %+v, want 1 allowed", got)
			}
			stderr := wantIgnored(t, addr, list, tt.flags, 1, 3)
			if !strings.Contains(stderr, tt.advised) {
				t.Errorf("import printed %q, want the advice %s", stderr, tt.advised)
			}

			datedAt := func(at string) string {
				if tt.header == "" {
					return strings.Replace(event, "ID", anna, 1) + `, "occurred_at": "` + at + `"}`
				}
				return tt.header + "," + tt.advised + "\n" + rowOf(anna) + "," + at + "\n"
			}
			for _, step := range [][2]string{
				{"2025-01-02T10:00:00Z", "ALLOW"},
				{time.Now().UTC().Format(time.RFC3339Nano), "DENY"},
			} {
				wantIgnored(t, addr, datedAt(step[0]), tt.flags, 0, 0)
				got := clitest.Ask(t, addr, "check", anna, permission, "--fully-consistent")
				if !strings.Contains(got.Stdout, step[1]) {
					t.Errorf("check after an opt-out at %s = %+v, want %s", step[0], got, step[1])
				}
			}
		})
	}
}

func TestSecondMappedOptOutIsReported(t *testing.T) {
	t.Parallel()
	addr := startWithPolicy(t, replayPolicy)
	const flags = newsletterFlags + "--map subject=email --map withdrawn_at=gone"
	const list = "email,gone\nanna@example.com,"
	wantIgnored(t, addr, list+"yes", flags, 0, 0)
	resubscribe(t, addr, "newsletter/email", "anna@example.com")

	const want = "put the time in that column"
	if got := wantIgnored(t, addr, list+"yes", flags, 1, 2); !strings.Contains(got, want) {
		t.Errorf("import printed %q, want %q", got, want)
	}

	wantIgnored(t, addr, list+time.Now().UTC().Format(time.RFC3339Nano), flags, 0, 0)
	got := clitest.Ask(t, addr, "check", "anna@example.com", "newsletter/email")
	if !strings.Contains(got.Stdout, "WITHDRAWN") {
		t.Errorf("check after a dated opt-out = %+v, want WITHDRAWN", got)
	}
}

// TestSecondOptOutIsReportedWhileDenied repeats an opt-out for a person whose new consent doesn't
// allow yet, but will without another word from them.
func TestSecondOptOutIsReportedWhileDenied(t *testing.T) {
	t.Parallel()
	policy := strings.Replace(replayPolicy, "{email: }", "{email: {double_opt_in: true}}", 1)
	addr := startWithPolicy(t, policy)

	for _, kind := range []string{"withdrawn", "objected", "suppressed"} {
		for _, cause := range []string{"unconfirmed", "unproven", "bounced"} {
			id := kind + "." + cause + "@example.org"
			list, flags := "email\n"+id+"\n", newsletterFlags+"--all-rows "+kind
			grantAndConfirm(t, addr, id)
			wantIgnored(t, addr, list, flags, 0, 0)
			wantIgnored(t, addr, list, flags, 0, 0)

			if cause == "unproven" {
				clitest.Ask(t, addr, "record", "grant", id, "newsletter/email", "--proof", "f/2")
			} else {
				resubscribe(t, addr, "newsletter/email", id)
			}
			if cause == "bounced" {
				clitest.Must(t, addr, "record", "undeliverable", id, "channels=email")
			}
			wantIgnored(t, addr, list, flags, 1, 2)
		}
	}
}

// TestManyPendingConsentsAreReported has more consents than one response of the server lists.
func TestManyPendingConsentsAreReported(t *testing.T) {
	t.Parallel()
	policy := strings.Replace(replayPolicy, "{email: }", "{email: {double_opt_in: true}}", 1)
	addr := startWithPolicy(t, policy)

	const people = 250
	list := "email\n"
	for i := range people {
		list += fmt.Sprintf("p%d@example.org\n", i)
	}
	wantIgnored(t, addr, list, leftFlags, 0, 0)

	wantIgnored(t, addr, list, newsletterFlags+"--all-rows granted --new-consents --proof f/2 "+
		"--at "+time.Now().UTC().Format(time.RFC3339Nano), 0, 0)
	wantIgnored(t, addr, list, leftFlags, people, 2)
}

func TestRetractedOptOutIsReported(t *testing.T) {
	t.Parallel()
	addr := startWithPolicy(t, replayPolicy)
	const anna, list = "anna@example.com", "email\nanna@example.com\n"
	resubscribe(t, addr, "newsletter/email", anna)
	wantIgnored(t, addr, list, leftFlags, 0, 0)

	name, _ := clitest.FindEvent(t, addr, anna, "WITHDRAWN")
	clitest.Must(t, addr, "record", "retract", anna, name, "--reason", "wrong row")
	wantIgnored(t, addr, list, leftFlags, 1, 2)
}

func TestOnlyRowsThatLeaveAPersonAllowedAreReported(t *testing.T) {
	t.Parallel()
	addr := startWithPolicy(t, replayPolicy)
	withdrawal := func(id, purpose string) string {
		return fmt.Sprintf(`{"subject": %q, "kind": "WITHDRAWN", "scope": {"purposes": [%q]}}`+"\n",
			id, purpose)
	}

	// The list is older than the consent, and is imported for the first time.
	resubscribe(t, addr, "reco/web", "anna")
	wantIgnored(t, addr, withdrawal("anna", "reco"), "--at 2025-01-02", 0, 0)

	// Only one of a person's opt-outs is overridden.
	list := withdrawal("ben", "newsletter") + withdrawal("ben", "reco")
	wantIgnored(t, addr, list, "", 0, 0)
	resubscribe(t, addr, "reco/web", "ben")
	wantIgnored(t, addr, list, "", 1, 2)

	// A later objection denies the person, but the consent would apply again if it were lifted.
	wantIgnored(t, addr, list+`{"subject": "ben", "kind": "OBJECTED"}`, "", 1, 2)

	// A later row ends the consent.
	wantIgnored(t, addr, list+`{"subject": "ben", "kind": "WITHDRAWN"}`, "", 0, 0)

	// The consent is recorded under a linked id.
	list = ""
	for _, id := range []string{"cara", "dora", "emil"} {
		clitest.Must(t, addr, "record", "link", id, id+"-cookie")
		list += withdrawal(id, "reco")
	}
	wantIgnored(t, addr, list, "", 0, 0)
	resubscribe(t, addr, "reco/web", "dora-cookie")
	wantIgnored(t, addr, list, "", 1, 2)
}

// TestManyReplaysAreChecked needs several batches, each with more answers than a server compares.
func TestManyReplaysAreChecked(t *testing.T) {
	t.Parallel()
	var policy, list strings.Builder
	policy.WriteString(replayPolicy)
	for n := range 25 {
		fmt.Fprintf(&policy, "  other%d: {bases: [consent]}\n", n)
	}
	list.WriteString("email\n")
	for n := range 600 {
		fmt.Fprintf(&list, "p%d@example.com\n", n)
	}

	addr := startWithPolicy(t, policy.String())
	wantIgnored(t, addr, list.String(), leftFlags, 0, 0)
	resubscribe(t, addr, "newsletter/email", "p300@example.com", "p599@example.com")
	wantIgnored(t, addr, list.String(), leftFlags, 2, 302)
}

// TestOptOutInUppercase imports opt-outs from a permission that the policy spells in lowercase.
func TestOptOutInUppercase(t *testing.T) {
	t.Parallel()
	addr := startWithPolicy(t, replayPolicy)
	for id, tt := range map[string]struct{ list, flags string }{
		"anna": {"user_id\nanna\n", "--permission Reco/Web --all-rows withdrawn"},
		"ben":  {`{"subject":"ben","kind":"REFUSED","scope":{"permissions":["Reco/Web"]}}`, ""},
		"cara": {`{"subject":"cara","kind":"OBJECTED","scope":{"channels":["WEB"]}}`, ""},
	} {
		resubscribe(t, addr, "reco/web", id)
		wantIgnored(t, addr, tt.list, tt.flags, 0, 0)
		wantDecision(t, addr, id, "reco/web", "DENY")
	}
}

func wantDecision(t *testing.T, addr, id, permission, want string) {
	t.Helper()
	got := clitest.Ask(t, addr, "check", id, permission, "--fully-consistent")
	if !strings.Contains(got.Stdout, want) {
		t.Errorf("check %s %s = %+v, want %s", id, permission, got, want)
	}
}
