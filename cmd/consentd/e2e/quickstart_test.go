package e2e

import (
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testexec"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testnet"
	"github.com/consentd/consentd/internal/test/testrace"
)

// pageBlock matches either an indented command block or a program listing with its file name.
var pageBlock = regexp.MustCompile(
	"(?m)^(?:(?:    .*\n)+|.*(?i:save this as) `([A-Za-z.]+)`(?s:.*?)```[a-z]+\n(?s:(.*?\n))```\n)")

// TestReadme runs the commands of README.md that check a request and filter an audience.
func TestReadme(t *testing.T) {
	t.Parallel()
	runPage(t, "../README.md", "\n## Usage", "\n### Benchmark it", "",
		"DENY", "NO_CONSENT", `"is_final":true`, `"allowed":true`,
		"user-42\n", "2 ids: 1 allowed, 1 denied")
}

// TestReadmeProgram runs the README's program against the README's server.
func TestReadmeProgram(t *testing.T) {
	testrace.Skip(t)
	testlong.Skip(t)
	t.Parallel()
	program := writeProgram(t, t.TempDir(), "main.go", sourceTree(checkout(t)).readmeGoProgram(t))

	runPage(t, "../README.md", "\n## Usage", "\n### Filter", `go run -C "$CONSENTD" `+program,
		"Chosen for you")
}

// readmeGoProgram wraps the Go snippet of the tree's README in a program.
func (s sourceTree) readmeGoProgram(t *testing.T) string {
	t.Helper()
	return `package main
		import ("context"; "fmt"; "log"; "os"; "time"; "github.com/consentd/consentd/client")
		func main() {
			ctx := context.Background()
			c, err := client.Dial(ctx, os.Getenv("CONSENTD_ADDR"), client.WithTimeout(time.Minute))
			if err != nil { log.Fatal(err) }
		` + s.fragments(t, "README.md", "go")[0] + "}"
}

// TestReadmeBenchmark runs the README's benchmark briefly. Any verdict is accepted, because other
// tests keep the machine busy.
func TestReadmeBenchmark(t *testing.T) {
	testrace.Skip(t)
	testlong.Skip(t)
	t.Parallel()
	command := pageBlocks(t, "README.md", "consentd bench")[0]
	command = strings.TrimPrefix(strings.TrimSpace(command), "bin/")

	out, err := runScript(t, clitest.ShortDir(t), command+" --duration 3s --subjects 100")
	if !regexp.MustCompile(`\b(PASS|FAIL|UNDECIDED)\b`).MatchString(out) {
		t.Errorf("%s printed no verdict (error %v), want PASS, FAIL or UNDECIDED:\n%s",
			command, err, out)
	}
}

// quickstartRuntimes maps each language of the quickstart to a tool that its commands need.
var quickstartRuntimes = map[string]string{
	"Go": "go", "Python": "python3", "Java": "javac", "JavaScript": "npm", "PHP": "composer",
}

// quickstartOutput is what each program of the quickstart prints before the allowed id.
const quickstartOutput = "Chosen for you\nstatistics: off\nallowed: "

// quickstart returns the sections of the tree's quickstart that a user of a language follows.
func (s sourceTree) quickstart(t *testing.T, language string) (sections string) {
	t.Helper()
	const name = "docs/quickstart.md"
	page := s.inlineExamples(t, s.read(t, name))

	// The indented lines of the policy would be taken for commands.
	page = strings.Replace(page, s.fragments(t, name, "yaml")[0], "", 1)

	for _, heading := range []string{"1. Start a server", language, "3. See why"} {
		_, section, found := strings.Cut(page, "# "+heading+"\n")
		if !found {
			t.Fatalf("the quickstart has no section %q", heading)
		}
		section, _, _ = strings.Cut(section, "\n##")
		sections += section
	}
	return sections
}

// TestGettingStarted runs the quickstart in each language, and then the same program with the
// sidecar and the token of docs/checks.md. For Python, it continues to the end of the reading path.
func TestGettingStarted(t *testing.T) {
	testrace.Skip(t)
	t.Parallel()
	for language, runtime := range quickstartRuntimes {
		t.Run(language, func(t *testing.T) {
			t.Parallel()
			lookRuntime(t, runtime)
			page := sourceTree(checkout(t)).quickstart(t, language) +
				"\n    kill %1; wait\n\n" + readCheckout(t, "docs/checks.md") +
				rerunWithToken(t, language)
			wants := []string{
				quickstartOutput + "user-42\n", "ERASED",
				"NO_CONSENT", "ALLOW CONSENT", "WITHDRAWN", "OBJECTED_MARKETING",
				quickstartOutput + "user-45\n",
			}

			var last string
			if language == "Python" {
				page += readCheckout(t, "docs/events.md")

				// The copied worker needs the test's address too. runPageText substitutes that
				// address into the replacement part of this sed command.
				page = strings.Replace(page, "python3 outbox.py &",
					"sed -i.old 's/127[.]0[.]0[.]1:7436/127.0.0.1:7436/' outbox.py; python3 outbox.py &", 1)
				wants = append(wants, "user-7 is allowed", "order_updates/app  DENY")
				last = `for try in $(seq 600); do
					consentd check user-7 recommendations/web &>last &&
						echo user-7 is allowed && break
					sleep 0.1
				done
				echo '` + fragments(t, "docs/policy.md", "yaml")[0] + "' >policy.yaml\n" +
					strings.Join(pageBlocks(t, "docs/policy.md", "policy apply"), "") +
					"consentd check user-7 order_updates/app --fully-consistent"
			}
			runPageText(t, page, last+"\ntrue", wants...)
		})
	}
}

// rerunWithToken returns a command block that runs the quickstart's program with a new id, and with
// the client option that docs/checks.md lists for the language.
func rerunWithToken(t *testing.T, language string) string {
	t.Helper()
	row := regexp.MustCompile(`(?m)^\| [\w, ]*\b` + language + "\\b[\\w, ]* \\| `(.*token.*)` \\|$")
	option := row.FindStringSubmatch(readCheckout(t, "docs/checks.md"))
	if option == nil {
		t.Fatalf("docs/checks.md has no token option for %s", language)
	}

	program := map[string]struct{ file, edit, run string }{
		"Go":         {"shop.go", "s/client.WithTimeout/%s, &/", "go run shop.go"},
		"Python":     {"shop.py", "s/timeout=/%s, &/", "python3 shop.py"},
		"Java":       {"Shop.java", "s/[.]build()/%s&/", "rm classes/Shop*; java -cp classes Shop.java"},
		"JavaScript": {"shop.mjs", "s/timeout:/%s, &/", "node shop.mjs"},
		"PHP":        {"shop.php", "s/timeout:/%s, &/", "php shop.php"},
	}[language]
	return fmt.Sprintf("\n    sed -i.old -e s/user-42/user-45/g -e %q %s\n    %s\n\n",
		fmt.Sprintf(program.edit, option[1]), program.file, program.run)
}

// TestPagesQuoteTheirPrograms checks that snippets in the docs match the tested example programs.
func TestPagesQuoteTheirPrograms(t *testing.T) {
	block := regexp.MustCompile("(?s)```[a-z]+\n(.*?)```")
	indentation := regexp.MustCompile(`(?m)^[ \t]+`)
	for _, tt := range []struct{ page, heading, program string }{
		{"docs/comparing.md", "## 2. Report", "examples/comparing/compare.py"},
		{"docs/comparing.md", "## 5. Enforce", "examples/comparing/decide.py"},
	} {
		_, section, _ := strings.Cut(readCheckout(t, tt.page), tt.heading)
		quote := block.FindStringSubmatch(indentation.ReplaceAllString(section, ""))
		if quote == nil {
			t.Fatalf("%s has no code block under the heading %q", tt.page, tt.heading)
		}

		program := indentation.ReplaceAllString(readCheckout(t, tt.program), "")
		if !strings.Contains(program, quote[1]) {
			t.Errorf("%s is missing the snippet quoted in %s:\n%s", tt.program, tt.page, quote[1])
		}
	}
}

// TestComparing runs the commands in docs/comparing.md.
func TestComparing(t *testing.T) {
	testrace.Skip(t)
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

// runPage runs the commands and programs of a docs page in an empty directory, using free ports and
// this checkout's module. It runs the part between the markers from and until, followed by the
// script last. The output must contain the strings in wants, in order.
func runPage(t *testing.T, name, from, until, last string, wants ...string) {
	t.Helper()
	text, err := os.ReadFile("../../../docs/" + name)
	if err != nil {
		t.Fatal(err)
	}
	_, page, begins := strings.Cut(string(text), from)
	page, _, ends := strings.Cut(page, until)
	if !begins || !ends {
		t.Fatalf("%s is missing the marker %q or %q", name, from, until)
	}

	runPageText(t, page, last, wants...)
}

// runPageText is like runPage, but takes the page's contents.
func runPageText(t *testing.T, page, last string, wants ...string) {
	t.Helper()
	sourceTree(checkout(t)).runPageText(t, page, last, wants...)
}

// runPageText runs a page with the clients of the tree, and with the checkout's consentd.
func (s sourceTree) runPageText(t *testing.T, page, last string, wants ...string) {
	t.Helper()
	python := lookRuntime(t, "/usr/bin/python3")

	// The docs start this server in a separate terminal, so run it in the background.
	page = regexp.MustCompile(`(?m)^    \S*consentd serve --dev .*`).ReplaceAllString(page,
		"$0 >log 2>&1 &\n    until grep -qs 'is ready' log; do kill -0 $$! || exit; sleep 0.1; done")

	replica, api := testnet.FreeAddress(t), testnet.FreeAddress(t)
	page = strings.NewReplacer(
		"bin/", "",
		"127.0.0.1:7433", replica, "127.0.0.1:7436", api,
		"127.0.0.1:7434", testnet.FreeAddress(t), "127.0.0.1:7444", testnet.FreeAddress(t),
		"127.0.0.1:7533", testnet.FreeAddress(t), "127.0.0.1:7534", testnet.FreeAddress(t),
	).Replace(page)

	// Raise the examples' 50 ms check timeouts, which a busy machine may exceed.
	page = strings.NewReplacer(
		"timeout=0.05", "timeout=30", "timeout: 0.05", "timeout: 30", "timeout: 50 ", "timeout: 30000 ",
		"50*time.Millisecond", "30*time.Second", "ofSeconds(5)", "ofSeconds(30)",
	).Replace(page)

	folder := clitest.ShortDir(t)
	module := string(s)
	cmd := clitest.Plain.Command(t)
	bin := t.TempDir()
	for name, program := range map[string]string{"consentd": cmd.Path, "python3": python} {
		if err := os.Symlink(program, filepath.Join(bin, name)); err != nil {
			t.Fatal(err)
		}
	}
	script := "trap 'kill $(jobs -p); wait' EXIT\nPATH=" + bin + ":$PATH\n"
	for _, block := range pageBlock.FindAllStringSubmatch(page, -1) {
		name, program := block[1], block[2]
		if name == "" {
			script += regexp.MustCompile("(?m)^    ").ReplaceAllString(block[0], "")
			continue
		}

		path := writeProgram(t, folder, name, program)
		if filepath.Ext(path) == ".py" && module == checkout(t) {
			checkPythonTypes(t, path)
		}
	}

	shell := testexec.CommandContext(t.Context(), "bash", "-c", script+last)
	shell.Dir = folder
	shell.Env = append(
		slices.Clip(cmd.Env), "CONSENTD_ADDR="+replica, "CONSENTD_LISTEN="+replica,
		"CONSENTD_OPS_LISTEN=127.0.0.1:0", "PYTHONPATH="+module+"/clients/python",
		"CONSENTD="+module, "CONSENTD_URL=http://"+api,
	)
	shell.WaitDelay = time.Minute // in case leftover servers keep the output pipe open
	out, err := shell.CombinedOutput()
	if err != nil {
		t.Errorf("documented commands failed: %v", err)
	}
	rest := string(out)
	for _, want := range wants {
		_, after, found := strings.Cut(rest, want)
		if !found {
			t.Fatalf("output is missing %q, or has it out of order:\n%s", want, out)
		}
		rest = after
	}
}

// inlineExamples replaces each command that copies a quickstart program with the program itself,
// so that runPageText adapts its address and timeout.
func (s sourceTree) inlineExamples(t *testing.T, page string) string {
	t.Helper()
	command := regexp.MustCompile(`    cp "\$CONSENTD/(examples/quickstart/(.*))" \.\n`)
	for _, found := range command.FindAllStringSubmatch(page, -1) {
		program := "Save this as `" + found[2] + "`\n```text\n" + s.read(t, found[1])
		page = strings.Replace(page, found[0], program+"```\n", 1)
	}
	return page
}

func writeProgram(t *testing.T, folder, name, text string) (path string) {
	t.Helper()
	path = filepath.Join(folder, name)
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}
