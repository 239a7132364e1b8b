package listcmd

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/consentd/consentd/cmd/internal/backoffice/importer"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
)

// TestImportStatusList imports a list with a status column, and checks the column preview and the
// summary.
func TestImportStatusList(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	list := clitest.WriteFile(t, "kontakte.csv", statusList)
	evidence := []string{"--permission", "newsletter/email", "--notice-version", "3", "--method",
		"web_form", "--source", "form", "--proof", "forms/1"}
	got := clitest.Ask(t, addr, append([]string{"import", list}, evidence...)...)
	for _, want := range []string{
		"kontakte.csv\n", "  contact       Email\n", "  status        Status\n",
		"  phone         Phone\n", "  not used      City\n",
		"anna@example.com: consent, confirmation\n",
		"the list says: 2 consents, 2 confirmations, 1 withdrawal, 1 undeliverable address\n",
		"6 (3 written",
	} {
		if !strings.Contains(got.Stdout, want) {
			t.Errorf("import output = %q, want it to contain %q", got.Stdout, want)
		}
	}
	// Carla's consent has no date.
	if got.Code != cli.ExitFailed ||
		!strings.Contains(got.Stderr, "1 row can't be used yet") ||
		!strings.Contains(got.Stderr, "\n  add --at DATE") {
		t.Errorf("import exit code = %d, want ExitFailed with 1 unusable row and an --at hint:\n%s",
			got.Code, got.Stderr)
	}

	bare := clitest.Ask(
		t, addr, "import", list, "--permission", "newsletter/email", "--method", "web_form",
		"--dry-run",
	)
	if !strings.Contains(bare.Stdout, "2 consents with incomplete proof.") ||
		!strings.Contains(bare.Stdout, "again with --source SOURCE --proof REFERENCE\n") {
		t.Errorf("import without --source and --proof = %+v, want an incomplete proof warning",
			bare)
	}

	again := append([]string{"import", list, "--at", "2026-12-01", "-o", "json"}, evidence...)
	out := clitest.Decode[ImportOutput](t, clitest.Must(t, addr, again...))
	if len(out.Lists) != 1 || out.Lists[0].File != "kontakte.csv" ||
		len(out.Lists[0].Examples) != 3 || len(out.Questions) > 0 {
		t.Errorf("import --at = %+v, want only kontakte.csv, with 3 examples and no questions", out)
	}
	if out.Events["GRANTED"] != 3 || out.Undated != 1 || out.Written != 1 {
		t.Errorf("import --at = %+v, want 3 GRANTED, 1 undated, 1 written", out)
	}
}

// TestImportQuestions checks that each error about missing information suggests the flag that
// supplies it.
func TestImportQuestions(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	grantAndConfirm(t, addr, "berta@example.com")
	tests := []struct {
		name, list, want string
	}{
		{"a bare list", "Email\nanna@example.com\nberta@example.com\n",
			"--all-rows KIND if all rows have the same status"},
		{
			"an unknown status",
			"Email,Status,Newsletter since\nanna@example.com,archived,2024-05-25\n" +
				"berta@example.com,unsubscribed,2024-05-25\n",
			"fill in ",
		},
		{"two columns",
			"Work,Home,Unsubscribed\na@example.com,b@example.com,yes\n" +
				"c@example.com,d@example.com,yes\n",
			"--column NAME"},
		{"an order of dates",
			"Email,Newsletter since\nanna@example.com,05/06/2024\ncarla@example.com,07/08/2024\n",
			"--date-order dmy"},
		{"an unknown column",
			"Email,Newsletter since,Xyz\nanna@example.com,2024-05-25,yes\nberta@example.com,2024-05-25,no\n",
			"/consentd-answers.yaml to define"},
		{"a denial of an unreadable address",
			"Email,Unsubscribed at\nberta@example.com,2024-05-25\nanna(at)example.com,2024-05-25\n",
			`correct the row: it has an opt-out`},
		{"consents without a date",
			"Email,Newsletter\nanna@example.com,yes\nberta@example.com,no\n", "--at DATE"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			got := clitest.Ask(
				t, addr, "import", clitest.WriteFile(t, "list.csv", tt.list), "--permission",
				"newsletter/email",
			)
			if got.Code != cli.ExitFailed || !strings.Contains(got.Stderr, tt.want) {
				t.Errorf("import exit code = %d, want ExitFailed and %q on stderr:\n%s",
					got.Code, tt.want, got.Stderr)
			}
		})
	}
	// An unambiguous opt-out is recorded even if another row has an unknown status.
	if got := clitest.Ask(
		t, addr, "check", "berta@example.com", "newsletter/email",
	); !strings.Contains(got.Stdout, "WITHDRAWN") {
		t.Errorf("check after a failed import = %+v, want WITHDRAWN", got)
	}
	bare := clitest.WriteFile(t, "bare.csv", tests[0].list)
	clitest.Must(t, addr, "import", bare, "--permission", "newsletter/email", "--all-rows",
		"withdrawn")
	if got := clitest.Ask(
		t, addr, "check", "anna@example.com", "newsletter/email",
	); !strings.Contains(got.Stdout, "WITHDRAWN") {
		t.Errorf("check after import --all-rows withdrawn = %+v, want WITHDRAWN", got)
	}
}

// TestImportNotes imports a directory with a list and free-text notes that mention an opt-out. The
// import fails and quotes that note until the user dismisses it in the answers file.
func TestImportNotes(t *testing.T) {
	t.Parallel()
	addr, folder := clitest.ShareServer(t), t.TempDir()
	for name, text := range map[string]string{
		"list.csv":  "Email,Status,Created\nann@example.com,subscribed,2024-05-25\nbob@example.com,not set,2024-05-25\n",
		"notes.txt": "3.11. buy stamps\n5.11. Ann called, wants no more mails\n",
	} {
		if err := os.WriteFile(filepath.Join(folder, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	got := clitest.Ask(t, addr, importArgs(folder)...)
	if got.Code != cli.ExitFailed || strings.Contains(got.Stderr, "stamps") ||
		!strings.Contains(got.Stderr, `"5.11. Ann called, wants no more mails" was skipped`) ||
		!strings.Contains(got.Stdout, "1 row with neither a consent nor an opt-out") {
		t.Errorf("import = %+v, want ExitFailed, only the opt-out note quoted, and 1 row without "+
			"a status", got)
	}
	answers := filepath.Join(folder, "consentd-answers.yaml")
	text, err := os.ReadFile(answers)
	if err != nil {
		t.Fatal(err)
	}
	filled := strings.Replace(string(text), "no more mails:", "no more mails: nothing", 1)
	if err := os.WriteFile(answers, []byte(filled), 0o600); err != nil {
		t.Fatal(err)
	}
	clitest.Must(t, addr, importArgs(folder)...)
}

// TestImportReportsUncoveredNames imports withdrawals with some misspelt names.
func TestImportReportsUncoveredNames(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	misspelt := clitest.WithdrawalLine(`"permissions": ["newsleter/email"]`)
	list := clitest.WriteFile(t, "list.ndjson",
		clitest.WithdrawalLine(`"permissions": ["newsletter/email"]`)+
			clitest.WithdrawalLine(`"channels": ["mail"]`)+misspelt+misspelt+
			clitest.WithdrawalLine(""))
	want := []importer.UncoveredName{
		{Kind: "permission", Name: "newsleter/email", Rows: 2, File: "list.ndjson", Line: 3},
		{Kind: "channel", Name: "mail", Rows: 1, File: "list.ndjson", Line: 2},
	}
	for _, more := range [][]string{{"--dry-run"}, nil} {
		args := append([]string{"import", list, "--format", "ndjson", "-o", "json"}, more...)
		got := clitest.Ask(t, addr, args...)
		if got.Code != cli.ExitUncovered {
			t.Fatalf("import exit code = %d, want ExitUncovered:\n%s", got.Code, got.Stderr)
		}
		out := clitest.Decode[ImportOutput](t, got.Stdout)
		if !slices.Equal(want, out.Uncovered) {
			t.Errorf("Uncovered = %v, want %v", out.Uncovered, want)
		}
		if out.Written != out.Rows {
			t.Errorf("Written = %d, want %d", out.Written, out.Rows)
		}
		for _, text := range []string{
			`the permission "newsleter/email", so this opt-out may have no effect: correct`,
			"(2 rows, first at list.ndjson:3)",
			`the channel "mail"`, "(1 row, ",
		} {
			if !strings.Contains(got.Stderr, text) {
				t.Errorf("import stderr = %q, want it to contain %q", got.Stderr, text)
			}
		}
	}
	sound := clitest.WriteFile(t, "sound.ndjson",
		clitest.WithdrawalLine(`"permissions": ["newsletter"]`))
	got := clitest.Ask(t, addr, "import", sound, "--format", "ndjson", "-o", "json")
	if got.Stderr != "" || strings.Contains(got.Stdout, "uncovered") {
		t.Errorf("import of a valid list = %+v, want no warnings or uncovered names", got)
	}
}

// TestUndatedFacts checks that importing attributes without a timestamp prints a single warning
// before any per-row messages.
func TestUndatedFacts(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	list := clitest.WriteFile(t, "list.csv",
		"Mail,Since,Kunde\nanna@example.com,2024-05-01,ja\nberta@example.com,2024-05-01,\n")
	args := []string{
		"import", list, "--format", "csv", "--permission", "newsletter/email", "--map",
		"granted_at=Since", "--map", "customer=Kunde",
	}
	const warning = "missing timestamp for customer"
	if got := clitest.Ask(t, addr, args...); got.Code != cli.ExitDone ||
		strings.Count(got.Stderr, warning) != 1 ||
		!strings.HasPrefix(got.Stderr, "warning: "+warning) {
		t.Errorf("import = %+v, want success and stderr starting with a single %q warning",
			got, warning)
	}
	if got := clitest.Ask(t, addr, append(args, "--at",
		"2024-06-01")...); got.Code != cli.ExitDone ||
		strings.Contains(got.Stderr, warning) {
		t.Errorf("import --at = %+v, want success without a missing timestamp warning", got)
	}
}

// TestImportKeepsWithdrawal checks that a future-dated opt-in is rejected both before and after a
// withdrawal.
func TestImportKeepsWithdrawal(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	soon := func(wait time.Duration) string {
		return time.Now().UTC().Add(wait).Format(time.DateTime)
	}
	exports := clitest.WriteFile(t, "subscribed.csv",
		"Courriel préféré,OPTIN_TIME,OPTIN_IP,CONFIRM_TIME,CONFIRM_IP\n"+
			"anna@example.com,"+soon(2*time.Hour)+",192.0.2.1,"+soon(3*time.Hour)+",192.0.2.1\n"+
			"berta@example.com,2019-05-25 10:11:12,192.0.2.1,,\n")
	args := []string{
		"import", exports, "--format", "mailchimp", "--permission", "newsletter/email",
		"--notice-version", "3", "--column", "Courriel préféré", "-o", "json",
	}
	for again := range 2 {
		got := clitest.Ask(t, addr, args...)
		out := clitest.Decode[ImportOutput](t, got.Stdout)
		if got.Code != cli.ExitDone || out.Written != 1-again || out.Rejected != 1 ||
			out.ByReason["FUTURE_TIME"] != 1 {
			t.Errorf("import %d = %+v, want %d written and 1 rejected with FUTURE_TIME:\n%s",
				again+1, out, 1-again, got.Stderr)
		}
		clitest.Must(t, addr, "record", "withdraw", "anna@example.com", "newsletter/email")
	}
	audit := clitest.Decode[AuditOutput](t, clitest.Must(t, addr,
		append([]string{"audit"}, args[1:]...)...))
	if audit.Rejected != 1 || audit.ByReason["UNCONFIRMED"] != 1 {
		t.Errorf("audit = %+v, want 1 rejected and 1 UNCONFIRMED", audit)
	}
}

// TestOptOutInInvalidRowApplies checks that import and audit apply a row's opt-out even if the
// consent in that row is invalid.
func TestOptOutInInvalidRowApplies(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	clitest.Must(t, addr, "record", "grant", "anna@example.com", "newsletter/phone",
		"--notice-version", "3", "--method", "phone", "--source", "calls", "--proof", "c/1", "--at",
		"2024-01-10T09:00:00Z")
	list := clitest.WriteFile(t, "list.csv",
		"Mail,Since,Until\nanna@example.com,05/06/2019,2025-02-03 10:11:12\n")
	got := clitest.Ask(t, addr, "import", list, "--format", "csv", "--permission",
		"newsletter/phone", "--column", "Mail", "--map", "granted_at=Since", "--map",
		"withdrawn_at=Until", "-o", "json")
	out := clitest.Decode[ImportOutput](t, got.Stdout)
	if got.Code != cli.ExitDone || out.Written != 1 || out.Partial != 1 || out.Rejected != 0 {
		t.Errorf("import = %+v, want success with 1 written, 1 partial, 0 rejected", out)
	}
	if !strings.Contains(
		got.Stderr, `list.csv:2: partly used (opt-out only): granted_at: `,
	) ||
		!strings.Contains(got.Stderr, "(UNREADABLE_TIME)") {
		t.Errorf("import stderr = %q, want line 2 reported as partly used with UNREADABLE_TIME",
			got.Stderr)
	}
	var keys []string
	for _, key := range regexp.MustCompile(`(?m)^  "(\w+)":`).FindAllStringSubmatch(
		got.Stdout, -1,
	) {
		keys = append(keys, key[1])
	}
	want := []string{
		"rows", "written", "unchanged", "superseded", "rejected", "by_reason", "revision",
		"number", "partial", "rejects", "lists", "events", "undated_consents",
		"addresses_from_sale",
	}
	if diff := cmp.Diff(want, keys); diff != "" {
		t.Errorf("import JSON keys mismatch (-want +got):\n%s", diff)
	}
	if got := clitest.Ask(
		t, addr, "check", "anna@example.com", "newsletter/phone",
	); got.Code != cli.ExitDenied || !strings.Contains(got.Stdout, "WITHDRAWN") {
		t.Errorf("check after the import = %+v, want WITHDRAWN", got)
	}

	gone := clitest.WriteFile(t, "gone.csv",
		"Email Address,OPTIN_TIME,UNSUB_TIME\nberta@example.com,never,2020-02-03 04:05:06\n")
	got = clitest.Ask(
		t, addr, "audit", gone, "--format", "mailchimp", "--permission", "newsletter/email", "-o",
		"json",
	)
	audit := clitest.Decode[AuditOutput](t, got.Stdout)
	if audit.ByReason["WITHDRAWN"] != 1 ||
		!strings.Contains(got.Stderr, "gone.csv:2: partly used") {
		t.Errorf("audit = %+v, want 1 WITHDRAWN and \"partly used\" on stderr:\n%s",
			audit, got.Stderr)
	}
}

// TestInvalidLists checks that invalid input is rejected before anything is written.
func TestInvalidLists(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	list := clitest.WriteFile(t, "list.csv", "Mail,Since\nanna@example.com,2024-05-01\n")
	empty := clitest.WriteFile(t, "empty.csv", "")
	mapped := []string{"--format", "csv", "--permission", "newsletter/email"}
	tests := []struct {
		name string
		args []string
		want string
	}{
		{
			"a file that isn't there", append([]string{"import", "nowhere.csv"}, mapped...),
			"nowhere.csv",
		},
		{"missing permission", []string{"import", list}, "--permission NAME"},
		{"an empty file", append([]string{"import", empty}, mapped...), "empty"},
		{
			"a column that isn't there",
			append([]string{"import", list, "--map", "granted_at=Opt-in"}, mapped...), "Opt-in",
		},
		{"a misspelt permission",
			[]string{
				"import", list, "--format", "csv", "--permission", "newsletter/mail", "--map",
				"granted_at=Since",
			},
			`no permission "newsletter/mail" (UNKNOWN_PERMISSION): did you mean newsletter/email?`},
		{"grant with a typo",
			[]string{"record", "grant", "anna@example.com", "crm_storage", "newsleter/email"},
			`no permission "newsleter/email" (UNKNOWN_PERMISSION): did you mean newsletter/email?`},
		{"segment with typo", []string{"segment", "crm_storag", "--in", list, "--column", "Mail"},
			`no permission "crm_storag" (UNKNOWN_PERMISSION): did you mean crm_storage? ` +
				"Available: "},
		{
			"audit with a typo", []string{"audit", list, "--permission", "newsletter/mail"},
			"newsletter/email",
		},
		{
			"another kind of file",
			[]string{"audit", list, "--format", "mailchimp", "--permission", "newsletter/email"},
			"Mailchimp",
		},
		{"no valid ids",
			append([]string{"import",
				clitest.WriteFile(t, "bad.csv", "Mail,Since\nanna@example.com,soon\n"), "--map",
				"granted_at=Since"}, mapped...), "all rows were rejected"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			got := clitest.Ask(t, addr, tt.args...)
			if got.Code != cli.ExitFailed || !strings.Contains(got.Stderr, tt.want) {
				t.Errorf("exit code = %d, stderr = %q, want ExitFailed and %q",
					got.Code, got.Stderr, tt.want)
			}
		})
	}
	if got := clitest.Ask(
		t, addr, "subject", "show", "anna@example.com",
	); !strings.Contains(got.Stderr, "nothing is recorded") {
		t.Errorf("subject show after the failed commands = %+v, want no record", got)
	}
}

// TestImportWithoutPolicy imports lists into a tenant that is awaiting a restore. Applying a policy
// would block the restore, so opt-outs must be recorded without a policy.
func TestImportWithoutPolicy(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	const waiting = "waits_for_restore"
	for _, tt := range []struct {
		name, list string
		more       []string
		code       int
		want       string
	}{
		{"denials", "Email\nanna@example.com\n", []string{"--all-rows", "withdrawn"},
			cli.ExitUncovered, "no policy, so this changes no decision until it has one"},
		{"consents too", "Email,Newsletter\nberta@example.com,no\nclara@example.com,yes\n",
			[]string{"--at", "2024-05-25"}, cli.ExitFailed, "before you import any consents"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			args := append([]string{"import", clitest.WriteFile(t, "list.csv", tt.list), "--tenant",
				waiting, "--permission", "newsletter/email"}, tt.more...)
			got := clitest.Ask(t, addr, args...)
			if got.Code != tt.code || !strings.Contains(got.Stderr, tt.want) {
				t.Errorf("import exit code = %d, want %d and %q on stderr:\n%s",
					got.Code, tt.code, tt.want, got.Stderr)
			}
		})
	}
	got := clitest.Must(t, addr, "subject", "show", "anna@example.com", "--tenant", waiting)
	if !strings.Contains(got, "WITHDRAWN") {
		t.Errorf("subject show = %q, want WITHDRAWN", got)
	}
}

// TestImportWithoutNoticeVersion checks that a proof is complete without a notice version, and that
// the import asks for the version only if the policy requires it.
func TestImportWithoutNoticeVersion(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	clitest.Must(t, addr, "policy", "apply", clitest.WriteFile(t, "policy.yaml", `
purposes:
  tips: {bases: [consent], channels: {email: }}
  news: {bases: [consent], notice: {current: 3, min_material: 2}, channels: {email: }}
`))
	list := clitest.WriteFile(t, "kontakte.csv", statusList)

	for permission, needsVersion := range map[string]bool{"tips/email": false, "news/email": true} {
		got := clitest.Must(t, addr, "import", list, "--permission", permission, "--dry-run",
			"--at", "2026-12-01", "--method", "web_form", "--source", "form", "--proof", "forms/1")

		asksForVersion := strings.Contains(got, "3 consents without a notice version")
		if asksForVersion != needsVersion || strings.Contains(got, "with incomplete proof") {
			t.Errorf("import for %s: has notice version warning = %t, want %t and no proof "+
				"warning:\n%s", permission, asksForVersion, needsVersion, got)
		}
	}
}
