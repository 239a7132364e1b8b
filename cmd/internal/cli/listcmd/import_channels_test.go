package listcmd_test

import (
	"strings"
	"testing"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/cmd/internal/cli/root"
	"github.com/consentd/consentd/internal/test/clitest"
)

func TestMain(m *testing.M) { clitest.Main(m, root.Main, root.Run) }

// TestImportOtherChannels imports an email list that contains opt-outs from other channels.
func TestImportOtherChannels(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	evidence := []string{
		"--notice-version", "3", "--method", "web_form", "--source", "form", "--proof", "forms/1",
	}
	for _, permission := range []string{"newsletter/email", "newsletter/phone"} {
		clitest.Must(t, addr, append([]string{"record", "grant", "anna@example.com", permission},
			evidence...)...)
	}
	clitest.Must(t, addr, "check", "anna@example.com", "newsletter/phone")
	list := clitest.WriteFile(t, "list.csv", "E-Mail;Abgemeldet;Bemerkung\n"+
		"anna@example.com;;nicht anrufen\nberta@example.com;;Keine Post\ncarla@example.com;;kein Fax\n")
	preview := clitest.Ask(t, addr, "import", list, "--permission", "newsletter/email", "--dry-run")
	got := clitest.Ask(t, addr, "import", list, "--permission", "newsletter/email")
	for _, want := range []string{`anna@example.com: opt-out from phone`,
		`the list says: 1 opt-out from fax, 1 opt-out from phone, 1 opt-out from post`,
		`other channels:  1 opt-out from fax, 1 opt-out from phone, 1 opt-out from post`,
		"the policy has no permission for fax"} {
		if !strings.Contains(got.Stdout, want) {
			t.Errorf("import output = %q, want it to contain %q", got.Stdout, want)
		}
	}
	for _, result := range []clitest.Result{preview, got} {
		if result.Code != cli.ExitDone || result.Stderr != "" {
			t.Errorf("import exit code = %d, want 0 and empty stderr:\n%s",
				result.Code, result.Stderr)
		}
	}
	for permission, want := range map[string]bool{
		"newsletter/phone": true, "newsletter/email": false,
	} {
		got := clitest.Ask(t, addr, "check", "anna@example.com", permission)
		if strings.Contains(got.Stdout, "WITHDRAWN") != want {
			t.Errorf("check %s: withdrawn = %t, want %t: %+v", permission, !want, want, got)
		}
	}
}

// TestImportOtherIDs checks that a row's opt-out applies to both its email address and its phone
// number.
func TestImportOtherIDs(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	clitest.Must(t, addr, "record", "grant", "+491711234567", "newsletter/phone",
		"--notice-version", "3", "--method", "phone", "--source", "shop", "--proof", "calls/1")
	list := clitest.WriteFile(t, "list.csv",
		"E-Mail;Telefon;Abgemeldet\nanna@example.com;0171 1234567;ja\n")
	args := []string{"import", list, "--permission", "newsletter/email"}
	const want = "opt-out not recorded for the phone number in 1 row (first at list.csv:2)"
	if got := clitest.Ask(t, addr, args...); !strings.Contains(got.Stderr, want) {
		t.Errorf("import = %+v, want %q", got, want)
	}
	clitest.Must(t, addr, append(args, "--country", "DE")...)
	for _, question := range [][]string{
		{"anna@example.com", "newsletter/email"}, {"+491711234567", "newsletter/phone"},
	} {
		got := clitest.Ask(t, addr, append([]string{"check"}, question...)...)
		if !strings.Contains(got.Stdout, "WITHDRAWN") {
			t.Errorf("check %v = %+v, want WITHDRAWN", question, got)
		}
	}
}

// TestImportOfNationalNumbers imports a do-not-call list with numbers in national format. The
// import fails with a hint until --country is set.
func TestImportOfNationalNumbers(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	list := clitest.WriteFile(t, "list.csv", "Name;Telefon;Bemerkung\n"+
		"A;0171 3000005;bitte nicht anrufen\nB;0171 3000006;keine Werbung\nC;+491713000007;keine Werbung\n")
	args := []string{"import", list, "--permission", "newsletter/phone"}
	got := clitest.Ask(t, addr, args...)
	if got.Code == cli.ExitDone || !strings.Contains(got.Stderr, "add --country DE") ||
		strings.Contains(got.Stderr, "with an invalid id") {
		t.Errorf("import without --country: exit code = %d, want a failure that suggests "+
			"--country:\n%s", got.Code, got.Stderr)
	}
	clitest.Must(t, addr, append(args, "--country", "DE")...)
	for _, number := range []string{"+491713000005", "+491713000006", "+491713000007"} {
		if got := clitest.Ask(t, addr, "check", number, "newsletter/phone"); !strings.Contains(
			got.Stdout, "WITHDRAWN") && !strings.Contains(got.Stdout, "OBJECTED") {
			t.Errorf("check %s = %+v, want WITHDRAWN or OBJECTED", number, got)
		}
	}
}
