package listcmd

import (
	"bytes"
	"encoding/csv"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"github.com/consentd/consentd/cmd/internal/backoffice/listaudit"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/cmd/internal/cli/checkcmd"
	"github.com/consentd/consentd/internal/test/clitest"
)

// grantAndConfirm records confirmed consents that satisfy the example shop's policy.
func grantAndConfirm(t *testing.T, addr string, subjects ...string) {
	t.Helper()
	for _, subject := range subjects {
		clitest.Must(t, addr, "record", "grant", subject, "newsletter/email", "--notice-version",
			"3", "--method", "web_form", "--source", "form", "--proof", "forms/1", "--at",
			"2020-01-10T09:00:00Z")
		clitest.Must(
			t, addr, "record", "confirm", subject, "newsletter/email", "--at",
			"2020-01-10T09:05:00Z",
		)
	}
}

const statusList = "Email;Phone;Status;Confirmed;City\r\n" +

	"anna@example.com;+49 171 3920001;subscribed;2024-05-25 10:11:12;=HYPERLINK(\"x\")\r\n" +
	"berta@example.com;;unsubscribed;2024-05-25 10:11:12;München\r\n" +
	"carla@example.com;;subscribed;;München\r\n" +
	"dora@example.com;;bounced;;\r\n" +
	"dora@example.com;;;;\r\n" +
	"ANNA@example.com;;subscribed;2024-05-25 10:11:12;\r\n"

// TestAuditCountsDenials audits a list without --format. The list's blocking events apply in
// addition to the recorded events, but its consents are ignored.
func TestAuditCountsDenials(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	grantAndConfirm(t, addr, "berta@example.com", "carla@example.com", "dora@example.com")
	list := clitest.WriteFile(t, "list.csv", statusList)
	got := clitest.Ask(t, addr, "audit", list, "--permission", "newsletter/email")
	for _, want := range []string{"--format auto to use its consents too", "consentd import"} {
		if got.Code != cli.ExitDone || !strings.Contains(got.Stderr, want) {
			t.Errorf("audit exit code = %d, want 0 and %q on stderr:\n%s",
				got.Code, want, got.Stderr)
		}
	}
	for from, stdin := range map[string]string{list: "", "-": statusList} {
		got := clitest.Call{
			Args:  []string{"audit", from, "--permission", "newsletter/email", "-o", "json"},
			Stdin: stdin, Env: clitest.SettingsFor(t, addr),
		}.Run(t)
		out := clitest.Decode[AuditOutput](t, got.Stdout)
		want := map[string]int{"CONSENT": 1, "WITHDRAWN": 1, "UNDELIVERABLE": 1, "NO_CONSENT": 1}
		if out.Allowed != 1 || out.Rejected != 0 || out.Duplicates != 2 {
			t.Errorf("audit %s = %+v, want 1 allowed, 0 rejected, 2 duplicates", from, out)
		}
		for reason, rows := range want {
			if out.ByReason[reason] != rows {
				t.Errorf("audit %s: got %d rows with reason %s, want %d; all counts: %v",
					from, out.ByReason[reason], reason, rows, out.ByReason)
			}
		}
	}
}

// TestAuditWritesAllowedRows checks the --only allow output, which users import back into their
// marketing tool.
func TestAuditWritesAllowedRows(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	out := filepath.Join(t.TempDir(), "allowed.csv")
	clitest.Must(t, addr, "audit", clitest.WriteFile(t, "list.csv", statusList), "--permission",
		"newsletter/email", "--format", "auto", "--notice-version", "3", "--method", "web_form",
		"--source", "form", "--proof", "forms/1", "--at", "2024-06-01", "--only", "allow", "--out",
		out)
	text, err := os.ReadFile(out)
	if err != nil {
		t.Fatal(err)
	}
	const want = "Email;Phone;Status;Confirmed;City\r\n" +
		"anna@example.com;+49 171 3920001;subscribed;2024-05-25 10:11:12;" +
		"\"'=HYPERLINK(\"\"x\"\")\"\r\n"
	if string(text) != want {
		t.Errorf("audit --only allow wrote %q, want %q", text, want)
	}
}

// TestShopAuditAndImport audits the example lists, imports them twice and audits them again.
func TestShopAuditAndImport(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	list := []string{
		clitest.ShopLists, "--format", "mailchimp", "--permission", "newsletter/email",
		"--notice-version", "3", "-o", "json",
	}
	audited := filepath.Join(t.TempDir(), "audited.csv")

	before := clitest.Decode[AuditOutput](
		t, clitest.Must(t, addr, append([]string{"audit", "--out", audited}, list...)...),
	)
	if before.Rows != 81 || before.Rejected != 7 || before.Duplicates != 4 ||
		before.Allowed+before.Denied != 70 || before.Allowed == 0 {
		t.Errorf("audit = %+v, want 81 rows: 7 rejected, 4 duplicates, 70 decided, some allowed",
			before)
	}
	checkAudited(t, audited, before)

	unversioned := clitest.Ask(
		t, addr, "audit", clitest.ShopLists, "--format", "mailchimp", "--permission",
		"newsletter/email",
	)
	if unversioned.Code != cli.ExitDone ||
		!strings.Contains(unversioned.Stderr, "hint: add --notice-version N") {
		t.Errorf("audit without --notice-version = %+v, want success with a hint to add it",
			unversioned)
	}

	dry := clitest.Decode[ImportOutput](
		t, clitest.Must(t, addr, append([]string{"import", "--dry-run"}, list...)...),
	)
	first := clitest.Decode[ImportOutput](t, clitest.Must(t, addr,
		append([]string{"import"}, list...)...))
	second := clitest.Decode[ImportOutput](t, clitest.Must(t, addr,
		append([]string{"import"}, list...)...))
	for name, out := range map[string]ImportOutput{
		"dry run": dry, "import": first, "import again": second,
	} {
		if out.Rows != 81 || out.Rejected != 7 || len(out.Rejects) != 7 ||
			out.Written+out.Unchanged+out.Superseded+out.Rejected != out.Rows {
			t.Errorf("%s = %+v, want 7 rejected and counts that sum to 81 rows", name, out)
		}
	}
	if first.Written == 0 || first.Revision == "" || second.Written != 0 {
		t.Errorf("imports wrote %d and %d rows, want > 0 (with a revision) and 0",
			first.Written, second.Written)
	}

	auditedAgain := filepath.Join(t.TempDir(), "audited.csv")
	after := clitest.Decode[AuditOutput](
		t, clitest.Must(t, addr, append([]string{"audit", "--out", auditedAgain}, list...)...),
	)
	if diff := cmp.Diff(withoutTimes(t, audited), withoutTimes(t, auditedAgain)); diff != "" {
		t.Errorf("audit output file changed after the import (-before +after):\n%s", diff)
	}
	if diff := cmp.Diff(before, after); diff != "" {
		t.Errorf("audit summary changed after the import (-before +after):\n%s", diff)
	}
	for subject, reason := range map[string]string{
		"anna.berger@example.org":    "CONSENT",
		"markus.lehner@example.org":  "UNCONFIRMED",
		"otto.meier@example.org":     "UNPROVEN",
		"claudia.keller@example.net": "WITHDRAWN",
		"abuse.report@example.com":   "OBJECTED_MARKETING",
		"alt.firma@example.com":      "UNDELIVERABLE",
	} {
		out := clitest.Decode[checkcmd.Output](
			t, clitest.Ask(t, addr, "check", subject, "newsletter/email", "-o", "json").Stdout,
		)
		if got := out.Decisions[0].Reason; got != reason {
			t.Errorf("check %s: reason = %s, want %s", subject, got, reason)
		}
	}
}

// TestAuditInBatches audits a list that hasn't been imported, and needs several Explain calls.
func TestAuditInBatches(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	var list strings.Builder
	list.WriteString("Customer,Status,Confirmed\n")
	const rows = 250 + 5 // two full batches and a partial one
	for i := range rows {
		status := []string{"subscribed", "unsubscribed", "bounced"}[i%3]
		fmt.Fprintf(&list, "customer-%d,%s,2024-05-25 10:11:12\n", i+1, status)
	}
	list.WriteString("customer-undefined,subscribed,2024-05-25 10:11:12\n")
	out := filepath.Join(t.TempDir(), "audited.csv")
	args := []string{"audit", clitest.WriteFile(t, "list.csv", list.String()), "--permission",
		"newsletter/email", "--format", "auto", "--column", "Customer", "--notice-version", "3",
		"--method", "web_form", "--source", "form", "--proof", "forms/1", "--timezone", "UTC",
		"--out", out}
	clitest.Must(t, addr, args...)
	written := withoutTimes(t, out)
	if strings.Count(written, ",ALLOW,") != (rows+2)/3 ||
		strings.Count(written, ",REJECTED,") != 1 {
		t.Errorf("audit output = %s, want %d ALLOW rows and 1 REJECTED row", written, (rows+2)/3)
	}
}

var auditTime = regexp.MustCompile(`[0-9-]+T[0-9:.]+Z`)

// withoutTimes reads an audit output file and strips its timestamps. They vary between runs because
// an undated opt-out gets the current time.
func withoutTimes(t *testing.T, path string) string {
	t.Helper()
	return auditTime.ReplaceAllString(readFile(t, path), "")
}

func readFile(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// TestAuditKeepsOrder checks that row order is preserved across batches. Every third subject has
// consented, and every sixth is unsubscribed in the list.
func TestAuditKeepsOrder(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	const rows = 2_100 // spans several batches
	var events, list, want strings.Builder
	list.WriteString("Email,Unsubscribed\n")
	want.WriteString("Email,Unsubscribed\n")
	for i := range rows {
		subject, says := fmt.Sprintf("customer-%d@example.com", i), "no"
		if i%3 == 0 {
			for _, kind := range []string{"GRANTED", "CONFIRMED"} {
				fmt.Fprintf(&events, `{"subject": "%s", "kind": "EVENT_KIND_%s", `+
					`"occurred_at": "2024-01-01T00:00:00Z", "scope": {"permissions": `+
					`["newsletter/email"]}, "evidence": {"notice_version": 3, "method": `+
					`"METHOD_WEB_FORM", "source": "form", "reference": "forms/1"}}`+"\n",
					subject, kind)
			}
		}
		if i%6 == 0 {
			says = "yes"
		}
		fmt.Fprintf(&list, "%s,%s\n", subject, says)
		if i%6 == 3 {
			fmt.Fprintf(&want, "%s,%s\n", subject, says)
		}
	}
	clitest.Must(t, addr, "import", clitest.WriteFile(t, "e.ndjson", events.String()), "--format",
		"ndjson")
	out := filepath.Join(t.TempDir(), "allowed.csv")
	clitest.Must(t, addr, "audit", clitest.WriteFile(t, "list.csv", list.String()), "--permission",
		"newsletter/email", "--only", "allow", "--out", out)
	if diff := cmp.Diff(want.String(), readFile(t, out)); diff != "" {
		t.Errorf("audit --out file mismatch (-want +got):\n%s", diff)
	}
}

// checkAudited checks that an audit's output file matches its summary.
func checkAudited(t *testing.T, path string, out AuditOutput) {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	rows, err := csv.NewReader(
		bytes.NewReader(bytes.TrimPrefix(text, []byte("\xef\xbb\xbf"))),
	).ReadAll()
	if err != nil {
		t.Fatal(err)
	}
	header := rows[0]
	added := listaudit.Columns()
	if diff := cmp.Diff(added, header[len(header)-len(added):]); diff != "" {
		t.Errorf("audit columns mismatch (-want +got):\n%s", diff)
	}
	decisions := map[string]int{}
	decision, reason := slices.Index(header, "decision"), slices.Index(header, "reason")
	advice := slices.Index(header, "advice")
	for _, row := range rows[1:] {
		decisions[row[decision]]++
		if row[decision] == "DENY" && (row[reason] == "" || row[advice] == "") {
			t.Errorf("DENY row = %q, want a reason and advice", row)
		}
	}
	unsplit := out.Rows - len(rows) + 1
	if got := decisions["ALLOW"] + decisions["DENY"]; got != out.Allowed+out.Denied+
		out.Duplicates || decisions["REJECTED"]+unsplit != out.Rejected {
		t.Errorf("output file has decisions %v and omits %d malformed rows, want a match with "+
			"summary %+v", decisions, unsplit, out)
	}
}

func TestAuditOfRecords(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	clitest.Must(t, addr, "record", "set", "berta@example.com", "relationship=customer")
	list := clitest.WriteFile(t, "list.csv",
		"Name,Mail\nAnna,anna@example.com\nBerta,berta@example.com\nBerta,BERTA@example.com\n")
	got := clitest.Ask(t, addr, "audit", list, "--permission", "newsletter/post", "--column",
		"Mail")
	if got.Code != cli.ExitDone || !strings.Contains(got.Stdout, "LEGITIMATE_INTEREST  ALLOW") ||
		!strings.Contains(got.Stderr, "hint: add --out") ||
		!strings.Contains(got.Stderr, "only recorded events and the list") {
		t.Errorf("audit = %+v, want an ALLOW, an --out hint and a note about recorded events", got)
	}
	out := clitest.Decode[AuditOutput](
		t,
		clitest.Must(
			t, addr, "audit", list, "--permission", "newsletter/post", "--column", "Mail", "-o",
			"json",
		),
	)
	want := AuditOutput{Summary: listaudit.Summary{
		Rows: 3, Allowed: 1, Denied: 1, Duplicates: 1,
		ByReason: map[string]int{"LEGITIMATE_INTEREST": 1, "NO_RELATIONSHIP": 1},
	}}
	if diff := cmp.Diff(want, out); diff != "" {
		t.Errorf("audit output mismatch (-want +got):\n%s", diff)
	}
}

// TestRemainingText checks the remaining-time estimate in the progress line.
func TestRemainingText(t *testing.T) {
	t.Parallel()
	tests := []struct {
		done, total, part int64
		took              time.Duration
		want              string
	}{
		{done: 5, took: time.Minute, want: ""},
		{done: 5, total: 20, part: 5, took: 900 * time.Millisecond, want: ", 25 %"},
		{done: 5, total: 20, part: 5, took: 30 * time.Second, want: ", 25 %, 1m30s left"},
		{done: 15, total: 20, part: 5, took: 30 * time.Second, want: ", 75 %, 30s left"},
		{done: 21, total: 20, part: 5, took: 30 * time.Second, want: ", 100 %, 0s left"},
	}
	for _, tt := range tests {
		if got := cli.RemainingText(tt.done, tt.total, tt.part, tt.took); got != tt.want {
			t.Errorf("RemainingText(%d, %d, %d, %v) = %q, want %q",
				tt.done, tt.total, tt.part, tt.took, got, tt.want)
		}
	}
}
