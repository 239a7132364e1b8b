package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testnet"
)

// pageBlock matches the commands of a page, which are indented, and its programs with their names.
var pageBlock = regexp.MustCompile(
	"(?m)^(?:(?:    .*\n)+|.*(?i:save this as) `([a-z.]+)`(?s:.*?)```(?:go|python)\n(?s:(.*?\n))```\n)")

// TestReadme runs the first check and the first consent of README.md.
func TestReadme(t *testing.T) {
	t.Parallel()
	runPage(t, "../README.md", "\nStart a server", "\nNext, ",
		"consentd check anna@example.com newsletter/email\n",
		"DENY", "NO_CONSENT", "APPLIED", "ALLOW CONSENT", "ALLOW")
}

// TestQuickstart runs docs/quickstart.md.
func TestQuickstart(t *testing.T) {
	t.Parallel()
	runPage(t, "quickstart.md", "\n## 1. ", "\n## 4. ", "go run .\npython3 shop.py\n",
		"DENY", "NO_CONSENT", "APPLIED", `"allowed":true`, "personalized ad", "personalized ad",
		"WITHDRAWN", "contextual ad", "contextual ad")
}

// TestComparing runs docs/comparing.md.
func TestComparing(t *testing.T) {
	t.Parallel()
	runPage(t, "comparing.md", "", "\nOnly `visitor-1` gets",
		"consentd check visitor-3 ad_personalization --explain || true\n",
		"visitor-3 gets a personalized ad",
		"Difference(subject='visitor-2', permission='ad_personalization', own=True, reason='NO_CONSENT')",
		"Difference(subject='visitor-3', permission='ad_personalization', own=True, reason='WITHDRAWN')",
		`{decision="DENY",own="ALLOW",permission="ad_personalization",reason="NO_CONSENT"} 1`,
		"visitor-1 gets a personalized ad", "visitor-2 gets a contextual ad",
		"visitor-3 gets a contextual ad", "visitor-4 gets a contextual ad", "WITHDRAWN")
}

// runPage runs the commands and programs of a page in an empty folder, with other ports, and the
// module of this checkout. It begins at one text of the page and stops before another, and runs the
// last commands. The output has to contain the given texts, in this order.
func runPage(t *testing.T, name, from, until, last string, wants ...string) {
	t.Helper()
	python := lookRuntime(t, "/usr/bin/python3")
	text, err := os.ReadFile("../../docs/" + name)
	if err != nil {
		t.Fatal(err)
	}
	_, page, begins := strings.Cut(string(text), from)
	page, _, ends := strings.Cut(page, until)
	if !begins || !ends {
		t.Fatalf("the page lacks %q or %q", from, until)
	}
	replica := testnet.FreeAddress(t)
	page = strings.NewReplacer(
		"serve --dev --listen 127.0.0.1:7433",
		"serve --dev --listen "+replica+" >log 2>&1 &\n"+
			"    until grep -q 'is ready' log; do kill -0 $! || exit; sleep 0.1; done",
		"bin/", "",
		"127.0.0.1:7433", replica, "127.0.0.1:7436", testnet.FreeAddress(t),
		"127.0.0.1:7444", testnet.FreeAddress(t),
	).Replace(page)

	folder := clitest.ShortDir(t)
	module, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
	cmd := clitest.Plain.Command(t)
	if err := os.Symlink(cmd.Path, filepath.Join(folder, "consentd")); err != nil {
		t.Fatal(err)
	}
	script := "trap 'kill $(jobs -p); wait' EXIT\nPATH=$PWD:$PATH\n" +
		"python3() { " + python + " \"$@\"; }\n"
	for _, block := range pageBlock.FindAllStringSubmatch(page, -1) {
		switch {
		case strings.HasSuffix(block[1], ".go"):
			writeProgram(t, folder, block[1], block[2])
		case block[1] != "":
			checkPythonTypes(t, writeProgram(t, folder, block[1], block[2]))
			script += "python3 " + block[1] + "\n"
		case strings.Contains(block[0], "go run ."):
			script += "go run .\n"
		default:
			script += regexp.MustCompile("(?m)^    ").ReplaceAllString(block[0], "")
		}
	}
	script = strings.ReplaceAll(script+last, "go run .",
		"(cd '"+module+"' && go run '"+folder+"/main.go')")

	shell := exec.CommandContext(t.Context(), "bash", "-c", script)
	shell.Dir = folder
	shell.Env = append(
		slices.Clip(cmd.Env), "CONSENTD_ADDR="+replica, "CONSENTD_LISTEN="+replica,
		"CONSENTD_OPS_LISTEN=127.0.0.1:0", "PYTHONPATH="+module+"/clients/python",
	)
	shell.WaitDelay = time.Minute // for output, if the servers go on
	out, err := shell.CombinedOutput()
	if err != nil {
		t.Errorf("%v", err)
	}
	rest := string(out)
	for _, want := range wants {
		_, after, found := strings.Cut(rest, want)
		if !found {
			t.Fatalf("%q is missing in\n%s", want, out)
		}
		rest = after
	}
}

func writeProgram(t *testing.T, folder, name, text string) (path string) {
	t.Helper()
	path = filepath.Join(folder, name)
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}
