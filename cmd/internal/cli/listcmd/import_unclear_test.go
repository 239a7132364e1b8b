package listcmd

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testlong"
)

const unclearPolicy = `purposes:
  reco: {bases: [consent], profiling_for_marketing: true, terminal_equipment: true}
  ads: {bases: [consent], terminal_equipment: true}
`

var tableProof = []string{"--method", "banner", "--source", "Bob's $HOME", "--proof", "export/1"}

func startTableServer(t *testing.T) (addr string) {
	t.Helper()
	return clitest.StartServer(t, "--policy", clitest.WriteFile(t, "policy.yaml", unclearPolicy))
}

// writeTable writes a table to a file whose name needs shell quoting. It replaces DAY with a recent
// date.
func writeTable(t *testing.T, table string) (path string) {
	t.Helper()
	day := time.Now().AddDate(0, -1, 0).Format(time.DateOnly)
	return clitest.WriteFile(t, "Bob's $table.csv", strings.ReplaceAll(table, "DAY", day))
}

var printedCommand = regexp.MustCompile(`\n  consentd (.*)\n`)

// splitPrintedCommand extracts the suggested command from stderr and splits it into arguments using
// the shell.
func splitPrintedCommand(t *testing.T, stderr string) []string {
	t.Helper()
	match := printedCommand.FindStringSubmatch(stderr)
	if match == nil {
		t.Fatalf("stderr = %q, want a suggested command", stderr)
	}

	words, err := exec.CommandContext(t.Context(), "sh", "-c", `printf '%s\n' `+match[1]).Output()
	if err != nil {
		t.Fatalf("failed to split command %q: %v", match[1], err)
	}
	return strings.Split(strings.TrimSuffix(string(words), "\n"), "\n")
}

func TestPrintedCommandImportsTable(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	for name, tt := range map[string]struct {
		table   string
		flags   []string
		command string
		note    string
		want    map[string]string // reasons keyed by "id permission"
	}{
		"unknown column": {
			table: "user_id,consent,updated_at,plan_status\n" +
				"u1,true,DAY 09:00,inactive\nu2,false,DAY 09:00,active\n",
			command: "import-table", note: `opt-outs in them: "plan_status"`,
			want: map[string]string{"u1 reco": "CONSENT", "u2 reco": "WITHDRAWN"},
		},
		"column per permission": {
			table: "user_id,reco,ads,beta,email_opt_in,updated_at\n" +
				"u1,t,f,t,f,DAY 09:00\nu2,f,t,t,t,DAY 09:00\nu3,,,t,t,DAY 09:00\n",
			command: "import-table", note: "permissions: reco, ads",
			want: map[string]string{
				"u1 reco": "CONSENT", "u1 ads": "WITHDRAWN", "u2 reco": "WITHDRAWN",
				"u2 ads": "CONSENT", "u3 reco": "NO_CONSENT",
			},
		},
		"row per purpose": {
			table: "user_id,what for,granted,updated_at\nu1,Reco,true,DAY 09:00\n" +
				"u1,ads,false,DAY 09:00\nu2,ads,true,DAY 09:00\nu2,\"a/b, test\",true,DAY 09:00\n",
			flags:   []string{"--column-means", "what for=nothing"},
			command: "import-table", note: `opt-outs for "a/b, test"`,
			want: map[string]string{
				"u1 reco": "CONSENT", "u1 ads": "WITHDRAWN", "u2 reco": "NO_CONSENT",
			},
		},
		"timestamps": {
			table: "user_id,purpose,granted_at,revoked_at\nu1,reco,DAY 09:00,\n" +
				"u1,ads,DAY 09:00,DAY 18:00\nu2,ads,DAY 09:00,\n",
			command: "import-table",
			want: map[string]string{
				"u1 reco": "CONSENT", "u1 ads": "WITHDRAWN", "u2 reco": "NO_CONSENT",
			},
		},
		"mapped log with statuses": {
			table: "user_id,purpose,consent_status,updated_at\nu1,reco,withdrawn,DAY 09:00\n" +
				"u1,reco,granted,DAY 10:00\nu2,reco,denied,DAY 09:00\nu3,ads,granted,DAY 09:00\n",
			flags:   []string{"--format", "csv", "--map", "granted_at=updated_at"},
			command: "import-table",
			want: map[string]string{
				"u1 reco": "CONSENT", "u2 reco": "WITHDRAWN", "u3 reco": "NO_CONSENT",
			},
		},
		"declared column with a comma": {
			table: "user_id,\"picks, ok\",updated_at,plan\n" +
				"u1,ja,DAY 09:00,pro\nu2,nein,DAY 09:00,pro\n",
			flags:   []string{"--column-means", "picks, ok=consent"},
			command: "import-table",
			want:    map[string]string{"u1 reco": "CONSENT", "u2 reco": "WITHDRAWN"},
		},
		"only opt-outs": {
			table: "user_id,opt_out,updated_at,plan\n" +
				"u1,true,DAY 09:00,pro\nu2,false,DAY 09:00,pro\n",
			command: "import-table",
			want:    map[string]string{"u1 reco": "WITHDRAWN", "u2 reco": "NO_CONSENT"},
		},
		"columns named after permissions": {
			table: "user_id;reco_consent;ads_opt_in;updated_at\nu1;1.0;0.0;DAY 09:00\n" +
				"u2;NaN;1.0;DAY 09:00\nu3;1.0;1.0;DAY 09:00\n",
			command: "import-table",
			want: map[string]string{
				"u1 reco": "CONSENT", "u1 ads": "WITHDRAWN", "u2 reco": "NO_CONSENT", "u2 ads": "CONSENT",
			},
		},
		"opt-out named after the permission": {
			table: "user_id,consent,reco_opt_out,updated_at\n" +
				"u1,true,true,DAY 09:00\nu2,true,false,DAY 09:00\n",
			command: "import",
			want:    map[string]string{"u1 reco": "WITHDRAWN", "u2 reco": "CONSENT"},
		},
		"invalid method": {
			table: "user_id,consent,method,plan,updated_at\n" +
				"u1,true,pre_ticked,pro,DAY 09:00\nu2,true,web_form,free,DAY 09:00\n",
			command: "import",
			want:    map[string]string{"u1 reco": "INVALIDATED", "u2 reco": "CONSENT"},
		},
		"only a time of creation": {
			table: "user_id,consent,plan,created_at\n" +
				"u1,false,pro,DAY 09:00\nu2,true,free,DAY 09:00\n",
			command: "import",
			want:    map[string]string{"u1 reco": "WITHDRAWN", "u2 reco": "CONSENT"},
		},
		"two columns of answers": {
			table: "user_id,consent,opt_out,updated_at,plan\n" +
				"u1,true,true,DAY 09:00,pro\nu2,true,false,DAY 09:00,pro\n",
			command: "import", note: `opt-outs in them: "plan"`,
			want: map[string]string{"u1 reco": "WITHDRAWN", "u2 reco": "CONSENT"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			addr := startTableServer(t)
			got := clitest.Run(t, slices.Concat([]string{
				"--addr", addr, "import", writeTable(t, tt.table), "--permission", "reco",
				"--timezone=UTC",
			}, tableProof, tt.flags)...)
			if got.Code != cli.ExitFailed || !strings.Contains(got.Stderr, tt.note) {
				t.Fatalf("import = %+v, want exit code 1 and %q", got, tt.note)
			}
			for question := range tt.want {
				wantReason(t, addr, question, "NO_CONSENT")
			}

			args := splitPrintedCommand(t, got.Stderr)
			if got := clitest.Run(t, args...); got.Code != cli.ExitDone || args[0] != tt.command {
				t.Fatalf("suggested command %q = %+v, want a successful %s", args, got, tt.command)
			}
			for question, reason := range tt.want {
				wantReason(t, addr, question, reason)
			}
		})
	}
}

func wantReason(t *testing.T, addr, question, want string) {
	t.Helper()
	got := clitest.Ask(t, addr, strings.Fields("check "+question)...).Stdout
	if !slices.Contains(strings.Fields(got), want) {
		t.Errorf("check %s = %s, want %s", question, got, want)
	}
}

func TestPrintedCommandNamesMissingParts(t *testing.T) {
	t.Parallel()
	addr := startTableServer(t)
	for table, want := range map[string][]string{
		"user_id,picks_ok,updated_at\nu1,true,DAY 09:00\n": {
			"--answer COLUMN", "Add --timezone", "Add the proof", "--dry-run", "--column-means",
		},
		"user_id,purpose,consent\nu1,ads,true\n":                         {"Add --at"},
		"user_id,purpose,consent,updated_at\nu1,ads,true,25.05.2024\n":   {"First export"},
		"user_id,purpose,consent,opt_out\nu1,ads,true,true\nu2,ads,,0\n": {"Combine them"},
	} {
		got := clitest.Ask(t, addr, "import", writeTable(t, table), "--permission", "reco",
			"--dry-run")
		for _, text := range want {
			if got.Code != cli.ExitFailed || !strings.Contains(got.Stderr, text) {
				t.Errorf("import of %q = %+v, want exit code 1 and %q", table, got, text)
			}
		}
	}
}

func TestAuditRefusesOtherPurposes(t *testing.T) {
	t.Parallel()
	addr := startTableServer(t)
	path := writeTable(t, "user_id,purpose,consent,updated_at\nu1,ads,true,DAY\n")
	audit := []string{"audit", path, "--permission", "reco", "--column-means", "purpose=nothing"}

	got := clitest.Ask(t, addr, append(audit, "--format", "auto")...)
	if got.Code != cli.ExitFailed || !strings.Contains(got.Stderr, "holds other purposes") {
		t.Errorf("audit = %+v, want exit code 1 and \"holds other purposes\"", got)
	}
	clitest.Must(t, addr, append(audit, "--format", "csv")...)
}

// TestNoNeedlessPrompts checks that these commands finish on a terminal without prompting.
func TestNoNeedlessPrompts(t *testing.T) {
	t.Parallel()
	addr := clitest.StartServer(t, "--policy", clitest.WriteFile(t, "policy.yaml",
		unclearPolicy+"  news: {bases: [consent], channels: {email: }}\n"))
	for _, tt := range []struct {
		command, table string
		want           int
	}{
		{"import --permission reco", "user_id,consent,updated_at\nu1,true,DAY\n", cli.ExitDone},
		{"import --permission news/email", "Email,Opt-in\na@example.com,DAY\n", cli.ExitDone},
		{"audit --permission news/email", "Email,Newsletter\na@example.com,yes\n", cli.ExitDone},
		{"import --permission reco", "user_id,consent,plan\nu1,true,pro\n", cli.ExitFailed},
	} {
		s := startSession(t, addr, append(strings.Fields(tt.command), writeTable(t, tt.table))...)
		s.typeKeys(t, "\x04") // EOF makes any prompt fail
		code, screen := s.end(t)
		if code != tt.want || strings.Contains(screen, "?") {
			t.Errorf("%s of %q = exit code %d, want %d without a prompt:\n%s", tt.command,
				tt.table, code, tt.want, screen)
		}
	}
}

// TestPrintedCommandFailsForAmbiguousTable uses ambiguous tables, where only the user knows whether
// u1 should be allowed. The suggested commands must fail if run without editing.
func TestPrintedCommandFailsForAmbiguousTable(t *testing.T) {
	testlong.Skip(t)
	t.Parallel()
	addr := startTableServer(t)

	for _, tt := range []struct{ file, table, note string }{
		{"", "user_id,consent_type,granted_at,revoked_at\nu1,terms,DAY 11:00,\nu2,picks,DAY 09:00,\n", "may hold purposes"},
		{"", "user_id,scope,consent,updated_at\nu1,tos,true,DAY 09:00\nu1,other,,DAY 09:00\n", "may hold purposes"},
		{"", "user_id,channel,consent,updated_at\nu1,email,true,DAY 09:00\nu2,sms,false,DAY 09:00\n", "may hold purposes"},
		{"", "user_id,consent,do_not_track,updated_at\nu1,true,true,DAY 09:00\n", "Replace MEANING"},
		{"", "user_id,consent,dnc,updated_at\nu1,true,true,DAY 09:00\n", "Replace MEANING"},
		{
			"", "user_id,purpose,consent,updated_at\nu1,reco,true,DAY 09:00\nu1,reco,meh,DAY 10:00\n" +
				"u2,ads,true,DAY 09:00\n", "Replace MEANING",
		},
		{
			"", "user_id,purpose,consent,expires_at,updated_at\nu1,reco,true,DAY 10:00,DAY 09:00\n" +
				"u2,ads,true,,DAY 09:00\n", `"expires_at"`,
		},
		{
			"", "user_id,purpose,channel,consent,updated_at\nu1,reco,email,true,DAY 09:00\n" +
				"u2,ads,web,true,DAY 09:00\n", `"channel"`,
		},
		{"opt_outs.csv", "user_id,consent,updated_at\nu1,true,DAY 09:00\n", "name or title"},
	} {
		path := writeTable(t, tt.table)
		if tt.file != "" {
			renamed := filepath.Join(filepath.Dir(path), tt.file)
			if err := os.Rename(path, renamed); err != nil {
				t.Fatal(err)
			}
			path = renamed
		}

		refused := clitest.Ask(t, addr, slices.Concat(
			[]string{"import", path, "--permission", "reco", "--timezone", "UTC"}, tableProof)...)
		if refused.Code != cli.ExitFailed || !strings.Contains(refused.Stderr, tt.note) {
			t.Errorf("import of %q = %+v, want exit code 1 and %q", tt.table, refused, tt.note)
			continue
		}
		copied := clitest.Ask(t, addr, splitPrintedCommand(t, refused.Stderr)...)
		if copied.Code == cli.ExitDone {
			t.Errorf("suggested command succeeded unedited, want it to fail:\n%s", refused.Stderr)
		}
	}
	wantReason(t, addr, "u1 reco", "NO_CONSENT")
}

// TestNewsletterWithTags imports a newsletter list in which a tag has the same name as a purpose.
func TestNewsletterWithTags(t *testing.T) {
	t.Parallel()
	addr := clitest.StartServer(t, "--policy", clitest.WriteFile(t, "policy.yaml",
		unclearPolicy+"  newsletter: {bases: [consent], direct_marketing: true}"))
	list := writeTable(t, "email,status,interest,optin_time\na@example.com,subscribed,ads,DAY 09:00\n"+
		"b@example.com,unsubscribed,ads,DAY 09:00\nc@example.com,subscribed,sports,DAY 09:00\n")

	clitest.Must(t, addr, append([]string{"import", list, "--permission", "newsletter"}, tableProof...)...)
	wantReason(t, addr, "b@example.com newsletter", "WITHDRAWN")
}
