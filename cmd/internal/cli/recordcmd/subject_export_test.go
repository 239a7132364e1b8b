package recordcmd_test

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/consentd/consentd/cmd/internal/backoffice/people"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/cmd/internal/cli/checkcmd"
	"github.com/consentd/consentd/cmd/internal/cli/recordcmd"
	"github.com/consentd/consentd/cmd/internal/cli/root"
	"github.com/consentd/consentd/internal/test/clitest"
)

func TestMain(m *testing.M) { clitest.Main(m, root.Main, root.Run) }

// TestExportPerson exports a person as HTML and JSON, and imports the JSON export and the JSON
// history into other tenants.
func TestExportPerson(t *testing.T) {
	t.Parallel()
	addr := clitest.StartShop(t)
	clitest.Must(t, addr, "record", "withdraw", "anna@example.com", "newsletter/email")
	clitest.Must(t, addr, "record", "grant", "anna@example.com", "recommendations/web",
		"--notice-version", "3", "--method", "web_form", "--source", "checkout", "--proof", "forms/3",
		"notice_hash="+strings.Repeat("ab", 32))
	for args, want := range map[string]string{
		"":                                       "You opted out of ",
		"--language de --timezone europe/berlin": "(Europe/Berlin)",
		"-o html --also customer-1001":           "customer-1001",
	} {
		line := append([]string{"subject", "export", "anna@example.com"}, strings.Fields(args)...)
		if got := clitest.Must(t, addr, line...); !strings.Contains(got, want) {
			t.Errorf("subject export %s = %q, want it to contain %q", args, got, want)
		}
	}
	want := answersOf(t, addr)
	for name, args := range map[string][]string{
		"exported": {"subject", "export", "anna@example.com", "-o", "json"},
		"printed":  {"subject", "history", "anna@example.com", "-o", "json"},
	} {
		tenant := "--tenant=" + name + "_person"
		clitest.Must(t, addr, "policy", "apply", clitest.ShopPolicy, tenant)
		file := clitest.WriteFile(t, "anna.json", clitest.Must(t, addr, args...))
		clitest.Must(t, addr, "import", file, tenant)
		if got := answersOf(t, addr, tenant); got != want {
			t.Errorf("decisions after importing the %s data =\n%s\nwant\n%s", name, got, want)
		}
	}
}

// answersOf returns Anna's decisions for all permissions, one per line.
func answersOf(t *testing.T, addr string, more ...string) string {
	t.Helper()
	got := clitest.Ask(t, addr,
		append(more, "check", "anna@example.com", "--fully-consistent", "-o", "json")...)
	var text strings.Builder
	for _, d := range clitest.Decode[checkcmd.Output](t, got.Stdout).Decisions {
		text.WriteString(d.Permission + " " + *d.Decision + " " + d.Reason + "\n")
	}
	return text.String()
}

// TestExportPeople exports a list of ids, and resumes the export with --skip.
func TestExportPeople(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	for _, id := range []string{"anna", "ben", "carla"} {
		clitest.Must(t, addr, "record", "withdraw", id, "newsletter/email")
	}
	list := clitest.WriteFile(t, "ids.txt", "anna\nundefined\nben\ncarla\n")
	got := clitest.Ask(t, addr, "subject", "export", "--ids", list)
	if lines := strings.Count(got.Stdout, "\n"); got.Code != cli.ExitFailed || lines != 3 ||
		!strings.Contains(got.Stderr, "ids.txt:2: ") ||
		!strings.Contains(got.Stderr, "failed to export 1 row") {
		t.Errorf("subject export --ids wrote %d lines, want 3 and an error for line 2; result: %+v",
			lines, got)
	}
	rest := clitest.Decode[people.Document](t,
		clitest.Must(t, addr, "subject", "export", "--ids", list, "--skip", "3"))
	if rest.Subject != "carla" || len(rest.Events) != 1 {
		t.Errorf("subject export --skip 3 = %+v, want carla with 1 event", rest)
	}
	strangers := clitest.WriteFile(t, "ids.txt", "carla\nnobody-1\nnobody-2\n")
	got = clitest.Ask(t, addr, "subject", "export", "--ids", strangers)
	if !strings.Contains(got.Stderr, "no record found for 2 of the exported ids") ||
		got.Code != cli.ExitDone {
		t.Errorf("subject export --ids = %+v, want success and a warning about 2 unknown ids", got)
	}
	got = clitest.Ask(t, addr, "subject", "export", "carla", "--also", "nobody-1")
	if !strings.Contains(got.Stderr, "no record found for nobody-1") ||
		strings.Contains(got.Stderr, "found for carla") {
		t.Errorf("subject export --also nobody-1 = %+v, want a missing record warning only for "+
			"nobody-1", got)
	}
	for _, tt := range []struct{ args, says string }{
		{"--ids " + list + " -o html", "use -o json with --ids"},
		{"anna --ids " + list, "--ids can't be combined"},
		{"anna --skip 3", "require --ids"},
		{"anna --language fr", "choose de or en"},
		{"anna -o xml", "choose html or json"},
		{"", "expected the person's id"},
	} {
		got := clitest.Ask(t, addr, append([]string{"subject", "export"},
			strings.Fields(tt.args)...)...)
		if got.Code != cli.ExitUsage || !strings.Contains(got.Stderr, tt.says) {
			t.Errorf("subject export %s = %+v, want a usage error containing %q",
				tt.args, got, tt.says)
		}
	}
}

// TestEraseWithReceipt erases two ids of a person in one command.
func TestEraseWithReceipt(t *testing.T) {
	t.Parallel()
	addr := clitest.StartShop(t)
	clitest.Must(t, addr, "record", "link", "anna@example.com", "1001")
	clitest.Must(t, addr, "record", "object", "1001", "--marketing", "--all")
	line := []string{"record", "erase", "anna@example.com", "1001", "-o", "json"}
	for _, dryRun := range []string{"--dry-run", "--dry-run=false"} {
		got := clitest.Ask(t, addr, append(line, dryRun)...)
		receipts := clitest.Decode[recordcmd.Output](t, got.Stdout).Receipts
		if got.Code != cli.ExitDone || len(receipts) != 2 ||
			receipts[0].Erased["ATTRIBUTES_SET"] == 0 ||
			receipts[0].MayHaveOtherIDs || strings.Contains(got.Stderr, "To erase their data") {
			t.Fatalf("record erase %s = %+v, want 2 receipts, attributes erased and no linked "+
				"ids left", dryRun, got)
		}
		var proofs, denials people.Kept
		for _, kept := range append(receipts[0].Kept, receipts[1].Kept...) {
			switch {
			case strings.Contains(kept.Law, "Sec. 7a UWG"):
				proofs = kept
			case kept.Events["OBJECTED"] > 0:
				denials = kept
			}
		}
		if proofs.Until == nil || proofs.Events["GRANTED"] == 0 || denials.Until != nil ||
			denials.Events["ERASED"] != 1 {
			t.Errorf("record erase %s: receipts = %+v, want proofs kept temporarily and opt-outs "+
				"indefinitely", dryRun, receipts)
		}
	}
	table := clitest.Must(t, addr, "record", "erase", "ben")
	if !strings.Contains(table, "ben      ERASED  none") {
		t.Errorf("record erase of an unknown id = %q, want a receipt with no erased events", table)
	}
}

// cancelingWriter cancels a command after it has written a given number of lines.
type cancelingWriter struct {
	strings.Builder
	lines  int
	cancel func()
}

func (w *cancelingWriter) Write(text []byte) (int, error) {
	if w.lines--; w.lines == 0 {
		w.cancel()
	}
	return w.Builder.Write(text)
}

// TestInterruptedExport checks that an interrupted export can be resumed with --skip.
func TestInterruptedExport(t *testing.T) {
	t.Parallel()
	addr := clitest.ShareServer(t)
	const all = 200
	var ids strings.Builder
	for n := range all {
		fmt.Fprintf(&ids, "person-%d\n", n)
	}
	args := []string{"subject", "export", "--ids", clitest.WriteFile(t, "ids.txt", ids.String())}
	ctx, cancel := context.WithCancel(t.Context())
	stdout, stderr := cancelingWriter{lines: 3, cancel: cancel}, new(strings.Builder)
	code := clitest.RunCommand(ctx, args, strings.NewReader(""), &stdout, stderr,
		func() []string { return clitest.SettingsFor(t, addr) })
	_, skip, found := strings.Cut(stderr.String(), "To resume, add --skip ")
	skip, _, _ = strings.Cut(skip, ",")
	if code != cli.ExitFailed || !found {
		t.Fatalf("interrupted export: exit code = %d, want ExitFailed and a --skip hint:\n%s",
			code, stderr)
	}
	whole := stdout.String() + clitest.Must(t, addr, append(args, "--skip", skip)...)
	n := 0
	for line := range strings.Lines(whole) {
		if want := fmt.Sprint("person-", n); clitest.Decode[people.Document](t,
			line).Subject != want {
			t.Fatalf("export line %d = %s, want subject %s", n, line, want)
		}
		n++
	}
	if n != all {
		t.Errorf("exported %d people, want %d", n, all)
	}
}
