package listcmd

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
)

// wantImport imports standard input, and compares the exit code and a part of standard error.
func wantImport(t *testing.T, addr, input, flags string, code int, stderr string) clitest.Result {
	t.Helper()
	args := append([]string{"import", "-", "--addr", addr}, strings.Fields(flags)...)
	got := clitest.Call{Args: args, Stdin: input}.Run(t)
	if got.Code != code || !strings.Contains(got.Stderr, stderr) {
		t.Errorf("import %s of %q = %+v, want exit code %d and %q", flags, input, got, code, stderr)
	}
	return got
}

func TestIgnoredOptOutFailsAfterTheOthers(t *testing.T) {
	t.Parallel()
	addr := startWithPolicy(t, replayPolicy)
	const list = "email\nanna@example.com\n"
	wantImport(t, addr, list, leftFlags, cli.ExitDone, "")
	resubscribe(t, addr, "newsletter/email", "anna@example.com", "ben@example.com")

	wantImport(t, addr, list+"ben@example.com\n", leftFlags, cli.ExitFailed, "--old-opt-outs")
	wantDecision(t, addr, "ben@example.com", "newsletter/email", "WITHDRAWN")

	wantImport(t, addr, list, leftFlags+"--old-opt-outs --new-opt-outs --at 2025-01-02",
		cli.ExitUsage, "can't be combined")
	wantImport(t, addr, list, leftFlags+"--old-opt-outs", cli.ExitDone, "")
	wantDecision(t, addr, "anna@example.com", "newsletter/email", "ALLOW")
}

func TestRetractedOptOutFailsUntilItIsResent(t *testing.T) {
	t.Parallel()
	addr := startWithPolicy(t, replayPolicy)
	const anna = "anna@example.com"
	const list = "email,unsubscribed_at\nanna@example.com,2025-01-02T10:00:00Z\n"
	wantImport(t, addr, list, newsletterFlags, cli.ExitDone, "")
	name, _ := clitest.FindEvent(t, addr, anna, "WITHDRAWN")
	clitest.Must(t, addr, "record", "retract", anna, name, "--reason", "wrong row")

	got := wantImport(t, addr, list, newsletterFlags+"--old-opt-outs", cli.ExitFailed,
		"1 row stays retracted")

	_, command, _ := strings.Cut(got.Stderr, "run: consentd ")
	command, _, _ = strings.Cut(command, "\n")
	clitest.Must(t, addr, strings.Fields(command)...)
	wantImport(t, addr, list, newsletterFlags, cli.ExitDone, "")
}

const smsPolicy = replayPolicy +
	"  offers: {bases: [consent], direct_marketing: true, channels: {sms: }}\n"

func TestDroppedPhoneNumberFails(t *testing.T) {
	t.Parallel()
	addr := startWithPolicy(t, smsPolicy)
	const list = "email,phone,notes\nanna@example.com,0171 1234567,no advertising\n"

	wantImport(t, addr, list, newsletterFlags, cli.ExitFailed, "--country")
	wantDecision(t, addr, "anna@example.com", "newsletter/email", "OBJECTED_MARKETING")
	wantImport(t, addr, list, newsletterFlags+"--country DE", cli.ExitDone, "")
}

func TestPlaceholderIsNoPhoneNumber(t *testing.T) {
	t.Parallel()
	addr := startWithPolicy(t, smsPolicy)
	list := func(phone string) string {
		return "email,phone,notes\nanna@example.com," + phone + ",no advertising\n" +
			"ben@example.com,+491711234567,\n"
	}
	const flags = newsletterFlags + "--all-rows withdrawn"

	for _, phone := range []string{"0", "000-000-0000", "(000) 000 0000", "0.0"} {
		wantImport(t, addr, list(phone), flags, cli.ExitDone, "")
	}
	wantImport(t, addr, list("123"), flags, cli.ExitFailed, "or empty the cell")
}

// TestOldOptOutsRepeatOnlyUndatedOnes imports a full export after an opt-out that had a date.
func TestOldOptOutsRepeatOnlyUndatedOnes(t *testing.T) {
	t.Parallel()
	addr := startWithPolicy(t, replayPolicy)
	const anna, list = "anna@example.com", "email\nanna@example.com\n"
	const dated = "--new-opt-outs --at 2025-01-02T10:00:00Z"
	wantImport(t, addr, list, leftFlags+dated, cli.ExitDone, "")
	consentOn(t, addr, anna, "2025-02-01T12:00:00Z")

	wantImport(t, addr, list, leftFlags+"--old-opt-outs", cli.ExitDone, "")
	wantDecision(t, addr, anna, "newsletter/email", "WITHDRAWN")
}

func TestSupersededNewOptOutNeedsZone(t *testing.T) {
	t.Parallel()
	addr := startWithPolicy(t, replayPolicy)
	resubscribe(t, addr, "newsletter/email", "anna@example.com")
	const list = "email\nanna@example.com\n"
	inNewYork := time.Now().UTC().Add(-5 * time.Hour).Format("2006-01-02T15:04:05")
	flags := leftFlags + "--new-opt-outs --at " + inNewYork

	wantImport(t, addr, list, flags, cli.ExitFailed, "add --timezone")
	wantImport(t, addr, "email\nben@example.com\n", flags, cli.ExitDone, "")

	const cara = "email\ncara@example.com\n"
	consentOn(t, addr, "cara@example.com", "2025-03-02T01:00:00Z")
	flags = leftFlags + "--new-opt-outs --at 2025-03-01"
	wantImport(t, addr, cara, flags, cli.ExitFailed, "add --timezone")
	wantImport(t, addr, cara, flags+" --timezone America/New_York", cli.ExitDone, "")
	wantDecision(t, addr, "cara@example.com", "newsletter/email", "WITHDRAWN")

	wantImport(t, addr, "email\nanna@example.com\n", leftFlags+"--new-opt-outs --at "+
		"2025-01-02T10:00:00Z", cli.ExitDone, "")
}

// withdrawalLine returns a line of a stream. more holds further members of the event.
func withdrawalLine(position int, id, more string) string {
	return fmt.Sprintf(`{"position": %d, "event": {"subject": "%s", "kind": "WITHDRAWN", `+
		`"scope": {"purposes": ["newsletter"]}%s}}`+"\n", position, id, more)
}

func TestFollowReportsIgnoredOptOut(t *testing.T) {
	t.Parallel()
	addr := startWithPolicy(t, replayPolicy)
	undated := withdrawalLine(1, "anna", `, "undated": true, "occurred_at": "2025-01-02T10:00:00Z"`)
	wantImport(t, addr, undated, "--follow", cli.ExitDone, "")
	resubscribe(t, addr, "newsletter/email", "anna", "ben")

	got := wantImport(t, addr, undated+withdrawalLine(2, "ben", ""), "--follow", cli.ExitFailed,
		"line 1 (position 1): the undated opt-out repeats")
	if got.Stdout != "1\n2\n" {
		t.Errorf("import --follow printed %q, want both positions", got.Stdout)
	}
	wantDecision(t, addr, "ben", "newsletter/email", "WITHDRAWN")
	wantImport(t, addr, undated, "--follow --old-opt-outs", cli.ExitDone, "")
}

func TestOtherEncoding(t *testing.T) {
	t.Parallel()
	const lukasz, inWindows1250 = "łukasz@example.com", "\xb3ukasz@example.com"

	for name, tt := range map[string]struct{ input, flags, ben string }{
		"list": {"email\n" + inWindows1250 + "\nben@example.com\n", leftFlags, "ALLOW"},
		"stream": {
			withdrawalLine(1, inWindows1250, "") + withdrawalLine(2, "ben@example.com", ""),
			"--follow ", "WITHDRAWN",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			addr := startWithPolicy(t, replayPolicy)
			resubscribe(t, addr, "newsletter/email", lukasz, "ben@example.com")

			wantImport(t, addr, tt.input, tt.flags, cli.ExitFailed, "--encoding windows-1252")
			wantDecision(t, addr, "ben@example.com", "newsletter/email", tt.ben)

			wantImport(t, addr, tt.input, tt.flags+"--encoding windows-1250", cli.ExitDone, "")
			wantDecision(t, addr, lukasz, "newsletter/email", "WITHDRAWN")
		})
	}
}

// TestEncodingRemedyMisreadsNoID adds the advised flag, although it is wrong for these inputs.
func TestEncodingRemedyMisreadsNoID(t *testing.T) {
	t.Parallel()
	addr := startWithPolicy(t, replayPolicy)
	const flag = "--encoding windows-1252 "

	mixed := "email\nmüller@example.com\nj\xf6rg@example.com\n"
	wantImport(t, addr, mixed, flag+leftFlags, cli.ExitFailed, "the file's encoding")

	polish := "email\n\xb3ukasz@example.com\nben@example.com\n"
	for _, more := range []string{"", "--column email", "--map subject=email"} {
		wantImport(t, addr, polish, flag+leftFlags+more, cli.ExitFailed, "the file's encoding")
	}
	wantDecision(t, addr, "ukasz@example.com", "newsletter/email", "NO_CONSENT")
}
