package recordcmd

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/rules/impact"
	"github.com/consentd/consentd/internal/test/clitest"
)

// TestRetract retracts an event using its identifier from the history, before and after a restore.
// A restore changes all event identifiers.
func TestRetract(t *testing.T) {
	t.Parallel()
	addr := clitest.StartServer(t)
	const anna = "anna@example.com"
	allowed := func(want int) {
		t.Helper()
		if got := clitest.Ask(t, addr, "check", anna, "newsletter/phone"); got.Code != want {
			t.Errorf("check exit code = %d, want %d:\n%s%s", got.Code, want, got.Stdout, got.Stderr)
		}
	}
	clitest.Must(t, addr, "record", "grant", anna, "newsletter/phone", "--at", "2026-01-02",
		"--notice-version", "3", "--method", "phone", "--source", "hotline", "--proof", "calls/7")
	clitest.Must(t, addr, "record", "withdraw", anna, "--all")
	allowed(cli.ExitDenied)
	name, _ := clitest.FindEvent(t, addr, anna, "WITHDRAWN")
	retract := []string{
		"record", "retract", anna, name, "--reason", "it was another Anna", "--author",
		"service desk",
	}
	dryRun := append(slices.Clone(retract), "--dry-run")
	if got := clitest.Ask(t, addr, dryRun...); got.Code != cli.ExitDone ||
		!strings.HasPrefix(got.Stdout, "APPLIED") ||
		!strings.Contains(got.Stdout, "newsletter/phone") {
		t.Errorf("record retract --dry-run = %+v, want APPLIED for newsletter/phone", got)
	}
	allowed(cli.ExitDenied)
	clitest.Must(t, addr, retract...)
	allowed(cli.ExitDone)
	if got := clitest.Ask(t, addr, dryRun...); !strings.Contains(got.Stderr,
		"was already retracted") {
		t.Errorf("second record retract = %+v, want \"was already retracted\"", got)
	}

	backup := filepath.Join(t.TempDir(), "backup")
	clitest.Must(t, addr, "cluster", "backup", backup)
	clitest.Must(t, addr, "cluster", "restore", backup, "--replace")
	got := clitest.Ask(t, addr, retract...)
	if got.Code != cli.ExitFailed || !strings.Contains(got.Stderr, "read again") {
		t.Errorf("record retract with a pre-restore event identifier = %+v, want a \"read "+
			"again\" error", got)
	}
	withdrawn, line := clitest.FindEvent(t, addr, anna, "WITHDRAWN")
	if withdrawn == name || !strings.Contains(line, `retracted_by="service desk"`) {
		t.Errorf("history line after the restore = %q, want a new identifier and retracted_by",
			line)
	}
	retraction, line := clitest.FindEvent(t, addr, anna, "RETRACTED")
	if !strings.Contains(line, "of="+withdrawn+` reason="it was another Anna"`) {
		t.Errorf("retraction history line = %q, want of=%s and the reason", line, withdrawn)
	}
	allowed(cli.ExitDone)
	clitest.Must(t, addr, "record", "retract", anna, retraction, "--reason",
		"it was Anna after all")
	allowed(cli.ExitDenied)
}

func TestRetractUsage(t *testing.T) {
	for _, tt := range []struct {
		args string
		says string
	}{
		{"", "expected the person's id"},
		{"anna", "missing event: specify its revision and position"},
		{"anna A/0 B/0 --reason x", "one event"},
		{"anna A/0", "--reason"},
		{"anna A/first --reason x", `invalid event "A/first"`},
		{"anna A/-1 --reason x", `invalid event "A/-1"`},
		{"anna A/4294967296 --reason x", `invalid event "A/4294967296"`},
	} {
		args := append([]string{"record", "retract"}, strings.Fields(tt.args)...)
		if got := clitest.Run(t, args...); got.Code != cli.ExitUsage ||
			!strings.Contains(got.Stderr, tt.says) {
			t.Errorf("record retract %s = %+v, want exit code %d with %q",
				tt.args, got, cli.ExitUsage, tt.says)
		}
	}
}

// startLinkedCustomers starts a server with two customers who were linked by mistake. Each is also
// linked with an address, and the second has objected.
func startLinkedCustomers(t *testing.T) (addr string) {
	t.Helper()
	addr = clitest.StartServer(t)
	for _, line := range []string{
		"set 6001 relationship=customer", "set n1@example.com relationship=customer",
		"set 6002 relationship=customer", "set n2@example.com relationship=customer",
		"link 6001 n1@example.com", "link 6002 n2@example.com",
		"object 6002 --marketing --all", "link 6001 6002",
	} {
		clitest.Must(t, addr, append([]string{"record"}, strings.Fields(line)...)...)
	}
	return addr
}

// expectLetters checks the exit code of a newsletter/post check for each subject.
func expectLetters(t *testing.T, addr string, codes map[string]int) {
	t.Helper()
	for subject, code := range codes {
		got := clitest.Ask(t, addr, "check", subject, "newsletter/post", "--fully-consistent")
		if got.Code != code {
			t.Errorf("check %s newsletter/post = %+v, want exit code %d", subject, got, code)
		}
	}
}

// TestUnlinkIDs removes a single link after a restore, when all links share the same revision.
func TestUnlinkIDs(t *testing.T) {
	t.Parallel()
	addr := startLinkedCustomers(t)
	expectLetters(t, addr, map[string]int{"6001": cli.ExitDenied, "n1@example.com": cli.ExitDenied})
	backup := filepath.Join(t.TempDir(), "backup")
	clitest.Must(t, addr, "cluster", "backup", backup)
	clitest.Must(t, addr, "cluster", "restore", backup, "--replace")

	unlink := []string{"record", "unlink", "6002", "6001", "-o", "json"}
	trial := clitest.Ask(t, addr, append(unlink, "--dry-run")...)
	expectLetters(t, addr, map[string]int{"6001": cli.ExitDenied})
	back := changeOutput{
		"6001", "newsletter/post", "DENY", "OBJECTED_MARKETING", "ALLOW", "LEGITIMATE_INTEREST",
	}
	const opened = "2 ids become allowed; 2 of them after an earlier opt-out: " +
		"6001 (newsletter/post), other linked ids (newsletter/post)\n"
	for _, got := range []clitest.Result{trial, clitest.Ask(t, addr, unlink...)} {
		out := clitest.Decode[Output](t, got.Stdout)
		if !slices.Contains(out.Changes, back) || len(out.Effects) != 1 ||
			*out.Opened != (impact.People{Number: 2, Refused: 2}) ||
			!strings.Contains(got.Stderr, opened) {
			t.Errorf("record unlink = %+v, want 1 effect and 2 opted-out people allowed again", got)
		}
	}
	expectLetters(t, addr, map[string]int{
		"6001": cli.ExitDone, "n1@example.com": cli.ExitDone,
		"6002": cli.ExitDenied, "n2@example.com": cli.ExitDenied,
	})
	if _, line := clitest.FindEvent(t, addr, "6002", "RETRACTED"); !strings.Contains(line,
		`reason="the ids belong to different people"`) {
		t.Errorf("retraction history line = %q, want the default unlink reason", line)
	}
	if again := clitest.Ask(t, addr, unlink...); again.Code != cli.ExitFailed ||
		!strings.Contains(again.Stderr, "isn't directly linked") {
		t.Errorf("second record unlink = %+v, want an \"isn't directly linked\" error", again)
	}
}

// TestUnlinkWithoutIDs unlinks a subject from all other ids. Earlier opt-outs still apply to those
// ids unless the link is retracted.
func TestUnlinkWithoutIDs(t *testing.T) {
	t.Parallel()
	addr := startLinkedCustomers(t)
	expectNoCheckAfterDryRun(t, addr, "record", "unlink", "6002")
	expectNoCheckAfterDryRun(t, addr, "record", "unlink", "6002", "6001")
	got := clitest.Ask(t, addr, "record", "unlink", "6002")
	if got.Code != cli.ExitDone || !strings.Contains(got.Stderr, "linked by mistake") {
		t.Errorf("record unlink 6002 = %+v, want success and a \"linked by mistake\" hint", got)
	}
	expectLetters(t, addr, map[string]int{"6001": cli.ExitDenied, "n2@example.com": cli.ExitDenied})
	name, _ := clitest.FindEvent(t, addr, "6002", "UNLINKED")
	clitest.Must(t, addr, "record", "retract", "6002", name, "--reason", "one link was wrong")
	expectLetters(t, addr, map[string]int{"6001": cli.ExitDenied, "n2@example.com": cli.ExitDenied})
	clitest.Must(t, addr, "record", "unlink", "6002", "6001", "--reason", "two people", "--author",
		"desk")
	expectLetters(t, addr, map[string]int{"6001": cli.ExitDone, "n2@example.com": cli.ExitDenied})

	if got := clitest.Ask(t, addr, "record", "unlink", "nobody"); strings.Contains(got.Stderr,
		"linked by mistake") {
		t.Errorf("record unlink of an unlinked id = %+v, want no \"linked by mistake\" hint", got)
	}
}

// TestUnlinkRefuses checks that unlink refuses to retract a link event that also includes other
// ids.
func TestUnlinkRefuses(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	clitest.Must(t, addr, "record", "link", "1001", "anna@example.com", "+491713920001")
	clitest.Must(t, addr, "record", "link", "1001", "1002")
	for args, fault := range map[string]string{
		"1001 nobody":                            "id 1 of 1 isn't directly linked",
		"1001 1002 nobody":                       "id 2 of 2",
		"anna@example.com 1002":                  "Pass a directly linked id",
		"1001 anna@example.com":                  "includes 2 other ids",
		"1001 anna@example.com Anna@Example.com": "includes 2 other ids",
		"1001 1002 --at 2026-01-10":              "--at isn't supported when unlinking specific ids",
		"1001 --reason mistake":                  "require ids after SUBJECT",
	} {
		got := clitest.Ask(t, addr, append([]string{"record", "unlink"},
			strings.Fields(args)...)...)
		if got.Code == cli.ExitDone || !strings.Contains(got.Stderr, fault) {
			t.Errorf("record unlink %s = %+v, want an error containing %q", args, got, fault)
		}
	}
	got := clitest.Ask(t, addr, "record", "unlink", "1001", "anna@example.com", "+491713920001")
	if got.Code != cli.ExitDone || !strings.Contains(got.Stderr, "still linked to other ids") {
		t.Errorf("record unlink of one of two links = %+v, want success and \"still linked to "+
			"other ids\"", got)
	}
	clitest.Must(t, addr, "record", "unlink", "1001", "1002")
	if got := clitest.Must(t, addr, "subject", "show", "1001"); strings.Contains(got, "linked") {
		t.Errorf("subject show after removing all links = %q, want no linked ids", got)
	}
}

// expectNoCheckAfterDryRun checks that a dry run doesn't suggest follow-up commands that only make
// sense after a real write.
func expectNoCheckAfterDryRun(t *testing.T, addr string, args ...string) {
	t.Helper()
	got := clitest.Ask(t, addr, append(args, "--dry-run")...)
	if got.Code != cli.ExitDone || !strings.Contains(got.Stdout, "APPLIED") ||
		strings.Contains(got.Stderr, "consentd check") ||
		strings.Contains(got.Stderr, "undo this") {
		t.Errorf("consentd %v --dry-run = %+v, want APPLIED without check or undo hints", args, got)
	}
}

// TestWritesForLinkedIDs checks when record reports that an opt-out also applies to linked ids.
func TestWritesForLinkedIDs(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	const note = `this opt-out applies to the linked ids too`
	clitest.Must(t, addr, "record", "link", "1001", "anna@example.com")
	for args, noted := range map[string]bool{
		"withdraw 1001 newsletter/email":                      true,
		"object anna@example.com --all":                       true,
		"undeliverable 1001 channels=email":                   false,
		"grant 1001 newsletter/email --at 2025-01-01":         false,
		"withdraw 1002 newsletter/email":                      false,
		"withdraw 1001 newsletter/post -o json":               true,
		"set 1001 guardian_authorised=false":                  true,
		"set 1001 newsletter/email guardian_authorised=false": true,
		"set 1001 guardian_authorised=true":                   false,
		"set 1002 guardian_authorised=false":                  false,
	} {
		got := clitest.Ask(t, addr, append([]string{"record"}, strings.Fields(args)...)...)
		if got.Code != cli.ExitDone || strings.Contains(got.Stderr, note) != noted {
			t.Errorf("record %s: has linked ids note = %t, want %t and exit code 0: %+v",
				args, strings.Contains(got.Stderr, note), noted, got)
		}
	}
	name, _ := clitest.FindEvent(t, addr, "1001", "LINKED")
	retract := []string{"record", "retract", "1001", name, "--reason", "it was another Anna"}
	expectNoCheckAfterDryRun(t, addr, retract...)
	clitest.Must(t, addr, retract...)
}
