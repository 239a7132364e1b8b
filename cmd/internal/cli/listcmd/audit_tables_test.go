package listcmd

import (
	"compress/gzip"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/test/clitest"
)

const tablesPolicy = `
purposes:
  reco: {bases: [legitimate_interest], assessment: LIA-1, notice_at_collection: true}
  service:
    direct_marketing: false
    channels:
      post: {bases: [legitimate_interest], assessment: LIA-1, notice_at_collection: true}
`

// startForTables returns the address of a server that allows every id, except that objectors are
// denied reco.
func startForTables(t *testing.T, objectors ...string) (addr string) {
	t.Helper()
	addr = clitest.ShareServer(t)
	clitest.Must(t, addr, "policy", "apply", clitest.WriteFile(t, "policy.yaml", tablesPolicy))
	for _, id := range objectors {
		clitest.Must(t, addr, "record", "object", "--", id, "reco")
	}
	return addr
}

// pipeTable runs a command with a table on its standard input.
func pipeTable(t *testing.T, addr, table, command string) clitest.Result {
	t.Helper()
	return clitest.Call{
		Args: strings.Fields(command), Stdin: table, Env: clitest.SettingsFor(t, addr),
	}.Run(t)
}

const filterForReco = "audit - --permission reco --only allow --out - "

func TestAuditKeepsEveryAllowedRow(t *testing.T) {
	t.Parallel()
	addr := startForTables(t, "12")
	const table = "user_id,score\n11,-0.5\n12,4\n11,3\n12,1\n11,3\n"

	for _, format := range []string{"", "--format csv"} {
		got := pipeTable(t, addr, table, filterForReco+format)
		if got.Stdout != "user_id,score\n11,-0.5\n11,3\n11,3\n" ||
			!strings.Contains(got.Stderr, "has the 3 rows") {
			t.Errorf("audit %s = %+v, want all 3 rows of id 11", format, got)
		}

		got = pipeTable(t, addr, table, "audit - --permission service/post --only allow --out - "+format)
		if got.Stdout != "user_id,score\n11,-0.5\n12,4\n" {
			t.Errorf("audit --permission service/post %s = %+v, want one row per id", format, got)
		}
	}
}

func TestAuditWithAliases(t *testing.T) {
	t.Parallel()
	addr := startForTables(t, "d-2", "e-19")
	table := "user_id,device\n1,\n2,\n2,d-2\n3,d-3\n4,\n4,9.06123E+17\n"
	for i := range 20 { // more aliases than fit in one request
		table += fmt.Sprintf("5,e-%d\n", i+10)
	}

	for _, format := range []string{"", "--format csv"} {
		got := pipeTable(t, addr, table, filterForReco+"--also-column device "+format)
		if got.Code != cli.ExitDone || got.Stdout != "user_id,device\n1,\n3,d-3\n" {
			t.Errorf("audit --also-column device %s = %+v, want only ids 1 and 3", format, got)
		}
	}
}

func TestCommandsRejectAmbiguousIDColumn(t *testing.T) {
	t.Parallel()
	addr := startForTables(t, "412")

	for _, command := range []string{
		filterForReco, filterForReco + "--format csv", "segment reco --in -", "watch reco --ids -",
		"import - --permission reco --all-rows objected",
	} {
		got := pipeTable(t, addr, "id,visitor_id\n1,411\n2,412\n", command+" --timeout 30s")
		if got.Code != cli.ExitFailed || got.Stdout != "" ||
			!strings.Contains(got.Stderr, `"id", "visitor_id"`) ||
			!strings.Contains(got.Stderr, "--column") {
			t.Errorf("%s = %+v, want an ambiguous column error that suggests --column",
				command, got)
		}
	}
}

func TestFirstImportWarnsAboutGuess(t *testing.T) {
	t.Parallel()
	addr := startForTables(t)
	const command = "import - --permission reco"
	const table = "customer_id,email,consent,updated_at\n411,a@example.com,true,2025-03-01\n"
	const warning = `in column "email", but "customer_id" may also contain ids. Set --column`

	optOuts := pipeTable(t, addr, strings.Replace(table, "true", "false", 1), command)
	if optOuts.Code != cli.ExitFailed || !strings.Contains(optOuts.Stderr, "--column") {
		t.Errorf("import of opt-outs = %+v, want exit code 1 and a --column hint", optOuts)
	}
	first := pipeTable(t, addr, table, command)
	if first.Code != cli.ExitDone || !strings.Contains(first.Stderr, warning) {
		t.Errorf("first import = %+v, want exit code 0 and %q", first, warning)
	}
	second := pipeTable(t, addr, table, command)
	if second.Code != cli.ExitDone || strings.Contains(second.Stderr, warning) {
		t.Errorf("second import = %+v, want exit code 0 and no warning", second)
	}
}

func TestCommandsReadTableWithoutHeader(t *testing.T) {
	t.Parallel()
	addr := startForTables(t)
	const flags = " --column 1 --delimiter ::"
	const table = "411::7::5\n412::7::1\n411::8::2\n"

	got := pipeTable(t, addr, "412::Bonn\n", "import - --permission reco --all-rows objected"+flags)
	if got.Code != cli.ExitDone {
		t.Fatalf("import = %+v, want success", got)
	}
	for command, want := range map[string]string{
		"segment reco --in -":          "411\n411\n",
		filterForReco + "--format csv": "411::7::5\n411::8::2\n",
	} {
		if got := pipeTable(t, addr, table, command+flags); got.Stdout != want {
			t.Errorf("%s = %+v, want stdout %q", command, got, want)
		}
	}
}

func TestReportsEscapeFormulas(t *testing.T) {
	t.Parallel()
	addr := startForTables(t, "=2+2", "-b", "'-c")
	const table = "user_id,name\n=1+1,=A1\n=2+2,\n-a,\n'-b,\n'-c,\n'-d,\n"
	const allowed = "=1+1\n-a\n'-d\n"

	got := pipeTable(t, addr, table, "segment reco --in - --column user_id")
	if got.Stdout != allowed {
		t.Errorf("segment = %+v, want stdout %q", got, allowed)
	}
	for _, command := range []string{
		"segment reco --in - --column user_id --only all",
		"audit - --permission reco --format csv",
	} {
		path := filepath.Join(t.TempDir(), "report.csv")
		got := pipeTable(t, addr, table, command+" --out "+path)
		text, err := os.ReadFile(path)
		if err != nil {
			t.Fatalf("failed to read the report of %s: %v (command result: %+v)", command, err, got)
		}

		report := string(text)
		hasFormula := strings.Contains(report, "\n=") || strings.Contains(report, ",=")
		if hasFormula || strings.Count(report, ",ALLOW,") != 3 {
			t.Errorf("report of %s = %q, want 3 ALLOW rows and no unescaped formula",
				command, report)
		}
		got = pipeTable(t, addr, report, "segment reco --in - --column 1")
		if got.Stdout != allowed {
			t.Errorf("segment on the output of %q = %+v, want stdout %q", command, got, allowed)
		}
	}
}

func packGzip(t *testing.T, text string) string {
	t.Helper()
	var packed strings.Builder
	w := gzip.NewWriter(&packed)
	_, err := io.WriteString(w, text)
	if err := errors.Join(err, w.Close()); err != nil {
		t.Fatalf("gzip compression failed: %v", err)
	}
	return packed.String()
}

func TestAuditKeepsJSONLines(t *testing.T) {
	t.Parallel()
	addr := startForTables(t, "9007199254740993")
	const allowed = `{"user_id":9007199254740992,"age":30,"address":{"city":"Bonn"}}` + "\n"
	input := packGzip(t, allowed+`{"user_id":9007199254740993}`+"\n"+`{"user_id":null}`)

	for _, format := range []string{"", "--format csv"} {
		out := filepath.Join(t.TempDir(), "allowed.jsonl")
		command := "audit - --permission reco --only allow --out " + out
		result := pipeTable(t, addr, input, command+" "+format)
		if got, err := os.ReadFile(out); string(got) != allowed || result.Code != cli.ExitDone {
			t.Errorf("audit %s wrote %q, %v, want %q: %+v", format, got, err, allowed, result)
		}
	}
}

func TestTruncatedGzipLeavesNoOutput(t *testing.T) {
	t.Parallel()
	addr := startForTables(t)
	packed := packGzip(t, strings.Repeat(strings.Repeat("u", 50)+"\n", 5000))
	out := filepath.Join(t.TempDir(), "allowed.csv")

	for _, command := range []string{
		"segment reco --in - --only all", "audit - --permission reco",
	} {
		got := pipeTable(t, addr, packed[:len(packed)-1], command+" --column 1 --out "+out)
		_, err := os.Stat(out)
		if got.Code != cli.ExitFailed || !strings.Contains(got.Stderr, "truncated") ||
			!errors.Is(err, fs.ErrNotExist) {
			t.Errorf("%s = %+v, Stat(output) = %v, want a truncation error and no file",
				command, got, err)
		}
	}
}
