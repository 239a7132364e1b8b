package listcmd

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
)

const interestPolicy = replayPolicy + `  stats: {bases: [legitimate_interest], assessment: LIA-1,
    notice_at_collection: true, direct_marketing: false}
`

func TestAuditRefusesWorkbookName(t *testing.T) {
	t.Parallel()
	list := clitest.WriteFile(t, "list.csv", statusList)
	for _, name := range []string{"out.xlsx", "OUT.XLS", "out.ods", "out.xltx", "out.zip"} {
		got := clitest.Run(t, "audit", list, "--permission", "newsletter/email", "--out",
			filepath.Join(t.TempDir(), name))
		if got.Code != cli.ExitUsage || !strings.Contains(got.Stderr, "ends in .csv") {
			t.Errorf("audit --out %s = %+v, want a usage error", name, got)
		}
	}
}

func TestAuditEscapesFormulaID(t *testing.T) {
	t.Parallel()
	addr := startWithPolicy(t, interestPolicy)
	list := clitest.WriteFile(t, "list.csv", "user_id\n=SUM(A1:A9)\n-Ab7c\n")
	for _, only := range []string{"", "allow"} {
		got := clitest.Must(t, addr, "audit", list, "--permission", "stats", "--out", "-",
			"--only", only)
		if !strings.Contains(got, "\n'=SUM(A1:A9)") || !strings.Contains(got, "\n-Ab7c") {
			t.Errorf("audit --only %q wrote %q, want only the formula escaped", only, got)
		}
	}
}

func TestAuditOfUnknownIDs(t *testing.T) {
	t.Parallel()
	addr := startWithPolicy(t, interestPolicy)
	clitest.Must(t, addr, "record", "object", "known-7", "stats")
	rows := func(format string) (list string) {
		for n := range 200 {
			list += fmt.Sprintf(format+"\n", n)
		}
		return list
	}

	for name, tt := range map[string]struct {
		list, flags string
		fails       bool
	}{
		"unknown":         {"user_id\n" + rows("hash-%d"), "--permission stats", true},
		"confirmed":       {"user_id\n" + rows("hash-%d"), "--permission stats --new-ids", false},
		"known":           {"user_id\n" + rows("known-%d"), "--permission stats", false},
		"nobody consents": {"user_id\n" + rows("hash-%d"), "--permission reco/web", false},
		"the list's own opt-out": {
			"user_id,objected\nhash,yes\n" + rows("hash-%d,no"), "--permission stats", true,
		},
		"the list's own consents": {
			"email,consent\n" + rows("%d@example.com,yes"), newsletterFlags +
				"--format auto --at 2025-01-02 --method web_form --source shop --proof forms/1",
			false,
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			out := filepath.Join(t.TempDir(), "out.csv")
			args := []string{"audit", clitest.WriteFile(t, "list.csv", tt.list), "--out", out}
			got := clitest.Ask(t, addr, append(args, strings.Fields(tt.flags)...)...)

			_, err := os.Stat(out)
			isRefused := got.Code == cli.ExitFailed && strings.Contains(got.Stderr, "--new-ids")
			if isRefused != tt.fails || (err != nil) != tt.fails {
				t.Errorf("audit = %+v, Stat(out) = %v, want a refusal: %t", got, err, tt.fails)
			}
		})
	}
}

func TestRefusedAuditIsNotPrinted(t *testing.T) {
	t.Parallel()
	addr := startWithPolicy(t, interestPolicy)
	clitest.Must(t, addr, "record", "object", "known-7", "stats")
	var list strings.Builder
	list.WriteString("user_id\n")
	for n := range 20_000 {
		fmt.Fprintf(&list, "hash-%d\n", n)
	}
	audit := func(list string) clitest.Result {
		return clitest.Ask(t, addr, "audit", clitest.WriteFile(t, "list.csv", list),
			"--permission", "stats", "--only", "allow", "--out", "-")
	}

	if got := audit(list.String()); got.Code != cli.ExitFailed || got.Stdout != "" {
		t.Errorf("audit exits with %d after %d bytes, want a refusal without output",
			got.Code, len(got.Stdout))
	}
	if got := audit(list.String() + "known-7\n"); got.Stdout != list.String() {
		t.Errorf("audit with a denial wrote %d bytes, want %d", len(got.Stdout), list.Len())
	}
}

// TestAuditAppliesIgnoredOptOuts audits the lists whose import fails, because their opt-out has no
// effect.
func TestAuditAppliesIgnoredOptOuts(t *testing.T) {
	t.Parallel()
	const anna = "anna@example.com"

	for name, tt := range map[string]struct {
		list, flags, remedy string
		isRetracted         bool
	}{
		"repeated": {list: "email,status\nID,unsubscribed", remedy: "--old-opt-outs"},
		"retracted": {
			list: "email,status\nID,unsubscribed", remedy: "--old-opt-outs", isRetracted: true,
		},
		"retracted with a date": {
			list:   "email,unsubscribed_at\nID,2025-04-01T10:00:00Z",
			remedy: "--old-opt-outs", isRetracted: true,
		},
		"time without a zone": {
			list:  "email,status\nID,unsubscribed",
			flags: "--new-opt-outs --at 2025-03-01T17:00 ", remedy: "--timezone UTC",
		},
		"date without a zone": {
			list:  "email,status\nID,unsubscribed",
			flags: "--new-opt-outs --at 2025-03-01 ", remedy: "--timezone UTC",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			addr := startWithPolicy(t, replayPolicy)
			path := clitest.WriteFile(t, "list.csv", strings.Replace(tt.list, "ID", anna, 1))
			run := func(command, more string) string {
				flags := strings.Fields(newsletterFlags + tt.flags + more)
				return clitest.Ask(t, addr, append([]string{command, path}, flags...)...).Stdout
			}

			consentOn(t, addr, anna, "2025-03-02T01:00:00Z")
			run("import", "")
			if tt.isRetracted {
				event, _ := clitest.FindEvent(t, addr, anna, "WITHDRAWN")
				clitest.Must(t, addr, "record", "retract", anna, event, "--reason", "wrong row")
			} else if tt.flags == "" {
				resubscribe(t, addr, "newsletter/email", anna)
			}

			if got := run("import", "--dry-run"); !strings.Contains(got, "no answer would change") {
				t.Errorf("import --dry-run = %q, want no changes", got)
			}
			for _, format := range []string{"", "--format auto "} {
				if got := run("audit", format+"--only allow --out -"); strings.Contains(got, anna) {
					t.Errorf("audit %s= %q, want nobody allowed", format, got)
				}
			}
			got := run("audit", "--only allow --out - "+tt.remedy)
			if !strings.Contains(got, anna) {
				t.Errorf("audit %s = %q, want the person allowed", tt.remedy, got)
			}
		})
	}
}

func TestEmptyArray(t *testing.T) {
	t.Parallel()
	addr := startWithPolicy(t, interestPolicy)
	empty := clitest.WriteFile(t, "unsubscribed.json", "[]\n")
	other := clitest.WriteFile(t, "monday.json", `[{"email": "anna@example.com"}]`)

	for command, want := range map[string]string{
		"import EMPTY --format ndjson -o json":                                `"rows": 0`,
		"import EMPTY -o json " + leftFlags:                                   `"rows": 0`,
		"import EMPTY OTHER -o json " + leftFlags:                             `"rows": 1`,
		"import EMPTY -o json --column-means x=denial " + newsletterFlags:     `"rows": 0`,
		"import EMPTY -o json --map granted_at=since " + newsletterFlags:      `"rows": 0`,
		"audit EMPTY --out - --column email " + newsletterFlags:               "email,decision",
		"audit EMPTY OTHER --out - " + newsletterFlags:                        "email,decision",
		"audit EMPTY -o json --format csv --also-column x " + newsletterFlags: `"rows": 0`,
		"segment stats --in EMPTY --column id --keep-columns":                 "",
		"segment stats --in EMPTY --opt-out-times":                            "subject",
	} {
		args := strings.Fields(strings.NewReplacer("EMPTY", empty, "OTHER", other).Replace(command))
		got := clitest.Ask(t, addr, args...)
		if got.Code != cli.ExitDone || !strings.Contains(got.Stdout, want) {
			t.Errorf("%s = %+v, want success with %q", command, got, want)
		}
	}
}
