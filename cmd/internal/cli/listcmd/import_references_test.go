package listcmd

import (
	"strings"
	"testing"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
)

// importSignUps imports a list of consents to newsletter/phone, whose columns follow the id's.
func importSignUps(t *testing.T, addr, list string, flags ...string) clitest.Result {
	t.Helper()
	args := []string{
		"import", clitest.WriteFile(t, "list.csv", "email,"+list),
		"--permission", "newsletter/phone", "--all-rows", "granted",
		"--method", "web_form", "--source", "shop", "--notice-version", "3",
	}
	return clitest.Ask(t, addr, append(args, flags...)...)
}

// undoArgs returns the command that undoes an import.
func undoArgs(imported clitest.Result) []string {
	_, rest, _ := strings.Cut(imported.Stdout, "add --undo ")
	number, _, _ := strings.Cut(rest, ")")
	return []string{"import", "--undo", number}
}

func withdrawOn(t *testing.T, addr, day string) {
	t.Helper()
	clitest.Must(t, addr, "record", "withdraw", clitest.Subject, "--all", "--at", day)
}

func TestImportNamesIgnoredResubscribers(t *testing.T) {
	t.Parallel()
	addr := clitest.StartServer(t)
	const header = "consent_date,proof\n"
	first := header + clitest.Subject + ",2026-01-10,signup\n"
	importSignUps(t, addr, first)
	withdrawOn(t, addr, "2026-02-10")

	if got := importSignUps(t, addr, first); got.Code != cli.ExitDone || got.Stderr != "" {
		t.Errorf("import of the unchanged list = %+v, want success without a warning", got)
	}

	got := importSignUps(t, addr,
		header+"ben@example.com,2026-03-10,signup\n"+clitest.Subject+",2026-03-10,signup\n")
	isNamed := strings.Contains(got.Stderr, "list.csv:3") && !strings.Contains(got.Stderr, "csv:2")
	if !isNamed || !strings.Contains(got.Stderr, "--proof") {
		t.Errorf("import = %+v, want it to name line 3, and the remedy", got)
	}
	wantAnswer(t, addr, "WITHDRAWN")

	clitest.Must(t, addr, undoArgs(got)...)
	importSignUps(t, addr, "consent_date\n"+clitest.Subject+",2026-03-10\n", "--proof", "signup")
	wantAnswer(t, addr, "CONSENT")
}

func TestIgnoredConsentLosesNoOptOut(t *testing.T) {
	t.Parallel()
	addr := clitest.StartServer(t)
	const header = "consent_date,proof,unsubscribed_at\n"
	importSignUps(t, addr, header+clitest.Subject+",2026-01-10,signup,\n")

	got := importSignUps(t, addr, header+clitest.Subject+",2026-03-10,signup,2026-02-10\n")
	claimsLoss := strings.Contains(got.Stderr, "isn't recorded")
	if !strings.Contains(got.Stderr, "NO_EFFECT") || claimsLoss {
		t.Errorf("import = %+v, want an ignored consent, and no lost opt-out", got)
	}
}

// TestProofOfAWholeList subscribes a person again under one --proof, and moves the history to
// another server.
func TestProofOfAWholeList(t *testing.T) {
	t.Parallel()
	addr, other := clitest.StartServer(t), clitest.StartServer(t)
	const header = "consent_date\n"

	importSignUps(t, addr, header+clitest.Subject+",2026-01-10\n", "--proof", "signup")
	withdrawOn(t, addr, "2026-02-10")
	got := importSignUps(t, addr, header+clitest.Subject+",2026-03-10\n", "--proof", "signup")
	if got.Code != cli.ExitDone {
		t.Errorf("import = %+v, want success", got)
	}
	wantAnswer(t, addr, "CONSENT")

	ids := clitest.WriteFile(t, "ids.csv", "email\n"+clitest.Subject+"\n")
	history := clitest.Must(t, addr, "subject", "export", "--ids", ids, "--column", "email")
	if n := strings.Count(history, "shared_reference"); n != 1 {
		t.Errorf("history has %d shared references, want only the repeated one:\n%s", n, history)
	}
	clitest.Must(t, other, "import", clitest.WriteFile(t, "people.ndjson", history),
		"--format", "ndjson")
	wantAnswer(t, other, "CONSENT")
}

// TestCorrectedListAfterUndo imports a list whose dates were misread, and then the correct one.
func TestCorrectedListAfterUndo(t *testing.T) {
	t.Parallel()
	list := func(day string) string {
		return "consent_date,proof\n" + clitest.Subject + "," + day + ",forms/1\n"
	}

	for _, order := range []string{"undo first", "import first"} {
		t.Run(order, func(t *testing.T) {
			t.Parallel()
			addr := clitest.StartServer(t)
			withdrawOn(t, addr, "2026-01-01")
			undo := undoArgs(importSignUps(t, addr, list("2026-02-11")))

			if order == "undo first" {
				clitest.Must(t, addr, undo...)
			}
			importSignUps(t, addr, list("2026-11-02"))
			if order == "import first" {
				clitest.Must(t, addr, undo...)
			}

			// Only the correct date is after this opt-out.
			withdrawOn(t, addr, "2026-06-01")
			wantAnswer(t, addr, "CONSENT")
		})
	}
}
