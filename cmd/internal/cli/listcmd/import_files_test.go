package listcmd

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testbook"
)

const (
	mail       = "newsletter/email"
	withProofs = newsletterFlags + "--method web_form --source shop --proof lists/1 "
)

func grantAt(t *testing.T, addr, id, at string) {
	t.Helper()
	clitest.Must(t, addr, "record", "grant", id, mail, "--method", "web_form", "--source", "shop",
		"--proof", "forms/"+at, "--at", at)
}

func TestUnreadFileKeepsOnlyOptOuts(t *testing.T) {
	t.Parallel()
	const list = "email,status,subscribed_at\nanna@example.com,subscribed,2025-01-02\n" +
		"ben@example.com,unsubscribed,2025-01-02\n"

	for name, content := range map[string]string{
		"june.csv.bz2": "BZh91AY&SY", "june.pdf": "%PDF-", "june.csv": "email\nj\xf6rg@example.com\n",
		"numbers.csv": "1001\n1002\n", "june.xlsx": "PK\x03\x04",
	} {
		addr := startWithPolicy(t, replayPolicy)
		folder := filepath.Dir(clitest.WriteFile(t, "may.csv", list))
		if err := os.WriteFile(filepath.Join(folder, name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}

		for _, command := range []string{"audit --format auto ", "import "} {
			got := clitest.Ask(t, addr, append(strings.Fields(command+withProofs), folder)...)
			if got.Code != cli.ExitFailed || !strings.Contains(got.Stderr, name) {
				t.Errorf("%s beside %s = %+v, want a failure that names it", command, name, got)
			}
		}
		wantDecision(t, addr, "anna@example.com", mail, "NO_CONSENT")
		wantDecision(t, addr, "ben@example.com", mail, "WITHDRAWN")
	}
}

func TestSheetNameBesideNotesIsNoStatus(t *testing.T) {
	t.Parallel()
	addr := startWithPolicy(t, replayPolicy)
	book := testbook.Pack("/",
		testbook.Sheet{Name: "Form Responses 1", Rows: [][]string{
			{"email", "status", "subscribed_at"}, {"anna@example.com", "subscribed", "2025-01-02"},
		}},
		testbook.Sheet{Name: "Notes", Rows: [][]string{{"Exported on Monday"}}})

	wantImport(t, addr, book, withProofs, cli.ExitDone, "")
	wantDecision(t, addr, "anna@example.com", mail, "ALLOW")
}

func TestOptOutAtMidnightEndsItsDay(t *testing.T) {
	t.Parallel()
	addr := startWithPolicy(t, replayPolicy)
	const event = `{"subject": "%s", "kind": "WITHDRAWN", "scope": {"purposes": ["newsletter"]}, ` +
		`"occurred_at": "2025-03-14T00:00:00Z"}`

	for i, tt := range []struct{ list, flags, want string }{
		{"email,unsubscribed_at\n%s,2025-03-14 00:00:00\n", "--timezone Europe/Berlin", "WITHDRAWN"},
		{"email,unsubscribed_at\n%s,2025-03-14T01:00:00+01:00\n", "", "WITHDRAWN"},
		{"email,unsubscribed_at\n%s,2025-03-14T00:00:01Z\n", "", "ALLOW"},
		{"email,unsubscribed_at\n%s,2025-03-13 12:00:00\n", "", "ALLOW"}, // midnight UTC at the latest
		{event, "", "WITHDRAWN"},
		{"email\n%s\n", "--all-rows withdrawn --at 2025-03-14T00:00:00Z", "ALLOW"},
		{"email\n%s\n", "--all-rows withdrawn --at 2025-03-14T00:00:00Z --new-opt-outs", "ALLOW"},
	} {
		id := fmt.Sprintf("user%d@example.com", i)
		grantAt(t, addr, id, "2025-03-14T09:00:00Z")
		args := append([]string{"import", "-", "--addr", addr},
			strings.Fields(newsletterFlags+tt.flags)...)
		clitest.Call{Args: args, Stdin: fmt.Sprintf(tt.list, id)}.Run(t)
		wantDecision(t, addr, id, mail, tt.want)
	}
}

// TestRetractedMidnightStaysRetracted first stores the time that a row got before midnight ended
// its day.
func TestRetractedMidnightStaysRetracted(t *testing.T) {
	t.Parallel()
	addr := startWithPolicy(t, replayPolicy)

	for i, tt := range []struct{ cell, stored string }{
		{"2025-03-14 00:00:00", "2025-03-13T23:00:00Z"},
		{"2025-03-14 00:00", "2025-03-13T23:00:59.999Z"},
		{"2025-03-30 00:00:00", "2025-03-29T23:00:00Z"}, // a day of 23 hours
	} {
		id := fmt.Sprintf("user%d@example.com", i)
		grantAt(t, addr, id, "2025-01-02T09:00:00Z")
		wantImport(t, addr, fmt.Sprintf(`{"subject": %q, "kind": "WITHDRAWN", "occurred_at": %q, `+
			`"scope": {"permissions": [%q]}}`, id, tt.stored, mail), "", cli.ExitDone, "")
		name, _ := clitest.FindEvent(t, addr, id, "WITHDRAWN")
		clitest.Must(t, addr, "record", "retract", id, name, "--reason", "wrong row")

		wantImport(t, addr, "email,unsubscribed_at\n"+id+","+tt.cell+"\n",
			newsletterFlags+"--timezone Europe/Berlin", cli.ExitFailed, "stays retracted")
		wantDecision(t, addr, id, mail, "ALLOW")
	}
}

func TestFullExportEndsTheConsentOfItsRow(t *testing.T) {
	t.Parallel()
	for _, column := range []string{"subscribed_at", "signup_date", "created_at"} {
		t.Run(column, func(t *testing.T) { importNightly(t, column) })
	}
}

// importNightly imports the full exports of a person who leaves twice. column has his consent's
// time.
func importNightly(t *testing.T, column string) {
	t.Helper()
	addr := startWithPolicy(t, replayPolicy)
	const ben = "ben@example.com"
	nightly := func(status, since, want string) {
		t.Helper()
		list := "email,status," + column + "\n" + ben + "," + status + "," + since + "\n"
		wantImport(t, addr, list, withProofs+"--old-opt-outs", cli.ExitDone, "")
		wantDecision(t, addr, ben, mail, want)
	}
	wantOptOuts := func(want int) {
		t.Helper()
		history := clitest.Must(t, addr, "subject", "history", ben)
		if got := strings.Count(history, "WITHDRAWN"); got != want {
			t.Errorf("history has %d opt-outs, want %d:\n%s", got, want, history)
		}
	}

	wantImport(t, addr, "email\n"+ben+"\n", leftFlags+"--at 2025-02-01T10:00:00Z", cli.ExitDone, "")
	nightly("unsubscribed", "2025-01-02T09:00:00Z", "WITHDRAWN")
	wantOptOuts(1)

	nightly("subscribed", "2025-03-02T09:00:00Z", "ALLOW")
	nightly("unsubscribed", "2025-03-02T09:00:00Z", "WITHDRAWN")
	wantOptOuts(2)

	// The mailing tool doesn't know this consent yet.
	grantAt(t, addr, ben, "2025-04-02T09:00:00Z")
	nightly("unsubscribed", "2025-03-02T09:00:00Z", "ALLOW")
	wantOptOuts(2)

	grantAt(t, addr, ben, "2025-05-02T09:00:00.826Z")
	nightly("unsubscribed", "2025-05-02T09:00:00Z", "WITHDRAWN")
}

func TestFullExportRevivesNoRetractedOptOut(t *testing.T) {
	t.Parallel()
	addr := startWithPolicy(t, replayPolicy)
	const ben = "ben@example.com"
	const list = "email,status,subscribed_at\nben@example.com,unsubscribed,2025-01-02T09:00:00Z\n"
	grantAt(t, addr, ben, "2025-01-02T09:00:00Z")
	wantImport(t, addr, list, withProofs+"--old-opt-outs", cli.ExitDone, "")
	name, _ := clitest.FindEvent(t, addr, ben, "WITHDRAWN")
	clitest.Must(t, addr, "record", "retract", ben, name, "--reason", "wrong row")

	wantImport(t, addr, list, withProofs+"--old-opt-outs", cli.ExitFailed, "stays retracted")
	wantDecision(t, addr, ben, mail, "ALLOW")
}

func TestUnusablePhoneNumberPasses(t *testing.T) {
	t.Parallel()
	addr := startWithPolicy(t, replayPolicy)
	const list = "email,phone,notes\nanna@example.com,12345,no advertising\n" +
		"ben@example.com,0171 1234567,no advertising\n"

	wantImport(t, addr, list, newsletterFlags, cli.ExitDone, "--country")
	got := wantImport(t, addr, list, newsletterFlags+"--country DE", cli.ExitDone, "")
	if strings.Contains(got.Stderr, "phone number") {
		t.Errorf("import printed %q, want nothing about a number that no permission uses", got.Stderr)
	}
}

func TestOptOutsUnderTheNameOfMetadata(t *testing.T) {
	t.Parallel()
	addr := startWithPolicy(t, replayPolicy)

	for i, name := range []string{"_unsubscribed", "changelog", "notes.txt"} {
		id := fmt.Sprintf("user%d@example.com", i)
		folder := filepath.Dir(clitest.WriteFile(t, name, "email,unsubscribed_at\n"+id+",2025-03-01\n"))
		members := []byte("email,subscribed_at\n" + id + ",2025-01-02\n")
		if err := os.WriteFile(filepath.Join(folder, "members.csv"), members, 0o600); err != nil {
			t.Fatal(err)
		}

		clitest.Must(t, addr, append(strings.Fields("import "+withProofs), folder)...)
		wantDecision(t, addr, id, mail, "WITHDRAWN")
	}
}

func TestTodaysOptOutIsNoRetractedMidnight(t *testing.T) {
	t.Parallel()
	addr := startWithPolicy(t, replayPolicy)
	const anna = "anna@example.com"
	today := time.Now().UTC().Truncate(24 * time.Hour)
	grantAt(t, addr, anna, "2025-01-02T09:00:00Z")
	clitest.Must(t, addr, "record", "withdraw", anna, mail, "--at",
		today.Add(-time.Hour).Format(time.RFC3339))
	name, _ := clitest.FindEvent(t, addr, anna, "WITHDRAWN")
	clitest.Must(t, addr, "record", "retract", anna, name, "--reason", "wrong person")

	list := "email,unsubscribed_at\n" + anna + "," + today.Format(time.DateOnly) + "\n"
	args := strings.Fields("import - --timezone UTC " + newsletterFlags + "--addr " + addr)
	got := clitest.Call{Args: args, Stdin: list}.Run(t)
	if got.Code == cli.ExitDone { // it fails if the day has just ended
		wantDecision(t, addr, anna, mail, "WITHDRAWN")
	}
}

func TestMeaningOfNameIsStated(t *testing.T) {
	t.Parallel()
	addr := startWithPolicy(t, replayPolicy)
	const rows = "Email,Subscribed at\nanna@example.org,2026-05-25\n"

	for _, tt := range []struct{ file, flags, want string }{
		{"unsubscribes-removed.csv", "", `"unsubscribes-removed" marks every row as an opt-out`},
		{"bounces.csv", "", `"bounces" marks every row as a bounce`},
		{"no-calls.csv", "", `"no-calls" marks every row as an opt-out from another channel`},
		{"unsubscribed.csv", "--all-rows withdrawn", ""},
		{"subscribers.csv", "", ""},
	} {
		for _, command := range []string{"import --dry-run", "audit", "audit --format auto"} {
			args := append(strings.Fields(command+" "+newsletterFlags+tt.flags),
				clitest.WriteFile(t, tt.file, rows))
			got := clitest.Ask(t, addr, args...).Stderr

			hasAdvice := strings.Contains(got, "change the name")
			if !strings.Contains(got, tt.want) || hasAdvice != (tt.want != "") {
				t.Errorf("%s of %s printed %q, want %q", command, tt.file, got, tt.want)
			}
		}
	}
}
