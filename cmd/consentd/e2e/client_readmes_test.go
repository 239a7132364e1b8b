package e2e

import (
	"io"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testexec"
	"github.com/consentd/consentd/internal/test/testnet"
	"github.com/consentd/consentd/internal/test/testrace"
	"github.com/consentd/consentd/internal/test/testwait"
)

// readmeProgram matches the file name and source of the example program in a client's README.
var readmeProgram = regexp.MustCompile("(?s)Save this as `([a-z.]+)`.*?```[a-z]+\n(.*?)```\n")

// readmePolicy matches the command that prints the policy in the README of a client.
var readmePolicy = regexp.MustCompile(`consentd (policy template .*) > policy\.yaml`)

// clientProgram is an example program for a client library, along with the policy from the
// library's README.
type clientProgram struct{ language, name, text, policy string }

// readReadme returns a client's README and the policy that it uses.
func readReadme(t *testing.T, language string) (readme, policy string) {
	t.Helper()
	readme = readCheckout(t, "clients/"+language+"/README.md")
	found := readmePolicy.FindStringSubmatch(readme)
	if found == nil {
		t.Fatalf("the README for %s has no policy", language)
	}
	return readme, clitest.Run(t, strings.Fields(found[1])...).Stdout
}

// firstProgram returns the example program that is inlined in a client's README.
func firstProgram(t *testing.T, language string) clientProgram {
	t.Helper()
	readme, policy := readReadme(t, language)
	found := readmeProgram.FindStringSubmatch(readme)
	if found == nil {
		t.Fatalf("the README for %s has no program", language)
	}
	return clientProgram{language: language, name: found[1], text: found[2], policy: policy}
}

// exampleProgram returns a program that a client's README tells users to copy from the examples
// directory.
func exampleProgram(t *testing.T, language, name string) clientProgram {
	t.Helper()
	readme, policy := readReadme(t, language)
	path := "examples/packages/" + language + "/" + name
	if !strings.Contains(readme, `    cp "$CONSENTD/`+path+`" .`) {
		t.Fatalf("the README for %s doesn't copy %s", language, path)
	}

	text := readCheckout(t, path)
	return clientProgram{language: language, name: name, text: text, policy: policy}
}

// install writes the program to a temporary directory, configured for the given HTTP address, and
// returns the directory.
func (p clientProgram) install(t *testing.T, api string) (folder string) {
	t.Helper()
	folder = t.TempDir()
	installClient(t, p.language, folder)

	// Raise the 50ms check timeout used in the READMEs, which a busy machine can exceed.
	local := strings.NewReplacer("127.0.0.1:7436", api,
		"timeout=0.05", "timeout=5", "timeout: 0.05", "timeout: 5", "timeout: 50 ", "timeout: 5000 ")
	writeProgram(t, folder, p.name, local.Replace(p.text))
	return folder
}

// installWithServer starts a server as described in the README and installs the program against
// that server.
func (p clientProgram) installWithServer(t *testing.T) (folder string) {
	t.Helper()
	return p.install(t, p.startServer(t))
}

// installWithOutbox is like installWithServer, but also starts the outbox worker.
func (p clientProgram) installWithOutbox(t *testing.T, runtime string) (folder string) {
	t.Helper()
	api := p.startServer(t)
	folder = p.install(t, api)

	outbox := exampleProgram(t, p.language, "outbox"+filepath.Ext(p.name))
	writeProgram(t, folder, outbox.name, strings.ReplaceAll(outbox.text, "127.0.0.1:7436", api))
	worker := testexec.Command(runtime, outbox.name)
	worker.Dir = folder
	if err := worker.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { kill(worker) })
	return folder
}

// startServer starts a server with the README's policy, and returns its HTTP address.
func (p clientProgram) startServer(t *testing.T) (api string) {
	t.Helper()
	api = testnet.FreeAddress(t)
	clitest.Plain.Replica(t, filepath.Join(t.TempDir(), "data"), "--http-listen", api,
		"--policy", clitest.WriteFile(t, "policy.yaml", p.policy))
	return api
}

// installClient makes a language's client library importable from the given directory.
func installClient(t *testing.T, language, folder string) {
	t.Helper()
	sourceTree(checkout(t)).installClient(t, language, folder)
}

func (s sourceTree) installClient(t *testing.T, language, folder string) {
	t.Helper()
	source := filepath.Join(string(s), "clients", language)
	link := map[string]string{
		"python": "consentd", "javascript": "node_modules/consentd", "php": "vendor/consentd",
	}[language]
	if language == "python" {
		source = filepath.Join(source, "consentd")
	}
	if err := os.MkdirAll(filepath.Dir(filepath.Join(folder, link)), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.Symlink(source, filepath.Join(folder, link)); err != nil {
		t.Fatal(err)
	}
	if language == "php" {
		writeProgram(t, folder, "vendor/autoload.php", `<?php spl_autoload_register(fn ($class) =>
			require __DIR__ . '/consentd/src' . strrchr(strtr($class, '\\', '/'), '/') . '.php');`)
	}
}

// TestFirstProgramsOfReadmes runs the first example in each client README. The libraries themselves
// are tested in clients/cases_test.go.
func TestFirstProgramsOfReadmes(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ language, command, want string }{
		{"python", "/usr/bin/python3", "Chosen for you\n"},
		{"javascript", "node", "Chosen for you\n"},
		{"php", "php", "Chosen for you\n"},
	} {
		t.Run(tt.language, func(t *testing.T) {
			t.Parallel()
			program := firstProgram(t, tt.language)
			cmd := testexec.CommandContext(t.Context(), lookRuntime(t, tt.command), program.name)
			cmd.Dir = program.installWithServer(t)

			if out, err := cmd.CombinedOutput(); err != nil || string(out) != tt.want {
				t.Errorf("running %s = %q, %v, want %q", program.name, out, err, tt.want)
			}
		})
	}
}

// TestServerForTests runs start_server.py, which starts a server for test suites written in other
// languages.
func TestServerForTests(t *testing.T) {
	t.Parallel()
	lookRuntime(t, "python3")
	command := pageBlocks(t, "clients/python/README.md", "start_server.py")[0]

	out, err := runScript(t, t.TempDir(), "set -e\n"+command, "CONSENTD="+checkout(t))
	if err == nil || !strings.Contains(out, "policy.yaml") {
		t.Errorf("%s = %q, %v, want an error about the missing policy", command, out, err)
	}

	const setup = "set -e; echo 'purposes: {ads: {bases: [consent]}}' >policy.yaml\n"
	out, err = runScript(t, t.TempDir(), setup+command, "CONSENTD="+checkout(t))
	if err != nil || !strings.Contains(out, "http://127.0.0.1:") {
		t.Errorf("runScript(%q) = %q, %v, want the server's URL", command, out, err)
	}
}

func TestPreferencePageInJavaScript(t *testing.T) {
	testrace.Skip(t)
	t.Parallel()
	node, page := lookRuntime(t, "node"), testnet.FreeAddress(t)
	host, port, _ := strings.Cut(page, ":")
	program := exampleProgram(t, "javascript", "preferences.js")
	program.text = strings.ReplaceAll(program.text, "8000, '127.0.0.1'", port+", '"+host+"'")
	home := servePage(t, program.installWithOutbox(t, node), page, node, program.name)

	for _, save := range []struct {
		form url.Values
		want string
	}{
		{url.Values{"on": {"recommendations/web"}}, `{"recommendations/web":true,"statistics":false}`},
		{
			url.Values{"on": {"statistics"}, "was_on": {"recommendations/web"}},
			`{"recommendations/web":false,"statistics":true}`,
		},
	} {
		postPage(t, home, save.form)

		// The page reflects a saved form immediately, even before the outbox delivers it.
		if got := postPage(t, home, nil); !strings.Contains(got, "was_on value="+save.form.Get("on")) {
			t.Errorf("page after saving %v = %q, want the saved choice checked", save.form, got)
		}
		testwait.For(t, "/allowed to be "+save.want, func() bool {
			return postPage(t, home+"allowed", nil) == save.want
		})
	}

	// Reloading the page resubmits a consent, and the Back button reuses the form token for an
	// opt-out.
	first, second := hiddenFields(t, home), hiddenFields(t, home)
	for i, save := range []struct {
		page url.Values
		on   string
		want bool
	}{
		{first, "recommendations/web", true}, {second, "", false}, {first, "recommendations/web", false},
		{second, "recommendations/web", true}, {second, "", false},
	} {
		save.page.Set("on", save.on)
		postPage(t, home, save.page)
		got := strings.Contains(postPage(t, home, nil), "was_on value=recommendations/web")
		if got != save.want {
			t.Errorf("checked after save %d (%v) = %t, want %t", i, save.page, got, save.want)
		}
	}
}

// hiddenFields loads a page, and returns its token and notice version.
func hiddenFields(t *testing.T, page string) url.Values {
	t.Helper()
	input := regexp.MustCompile(`name="?(token|notice)"? value="?([\w-]+)`)
	fields := url.Values{}
	for _, found := range input.FindAllStringSubmatch(postPage(t, page, nil), -1) {
		fields.Set(found[1], found[2])
	}
	if len(fields) != 2 {
		t.Fatalf("hiddenFields(%s) = %v, want a token and a notice", page, fields)
	}
	return fields
}

func TestSignUpFormInPHP(t *testing.T) {
	t.Parallel()
	php, page := lookRuntime(t, "php"), testnet.FreeAddress(t)
	program := exampleProgram(t, "php", "signup.php")
	home := servePage(t, program.installWithOutbox(t, php), page, php, "-S", page, program.name)

	if got := postPage(t, home, nil); !strings.Contains(got, "bestsellers") {
		t.Errorf("page without consent = %q, want it to contain bestsellers", got)
	}
	yes := hiddenFields(t, home)
	yes.Set("recommendations/web", "on")
	postPage(t, home, yes)
	testwait.For(t, "a personalized page", func() bool {
		return strings.Contains(postPage(t, home, nil), "Chosen for you")
	})
	if got := postPage(t, home, url.Values{}); !strings.Contains(got, "bestsellers") {
		t.Errorf("page after unchecking the box = %q, want it to contain bestsellers", got)
	}
}

// servePage starts a web server in the given directory and returns its URL.
func servePage(t *testing.T, folder, page, command string, args ...string) string {
	t.Helper()
	cmd := testexec.Command(command, args...)
	cmd.Dir = folder
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { kill(cmd) })
	home := "http://" + page + "/"
	testwait.For(t, "the page", func() bool {
		reply, err := http.Get(home)
		if err == nil {
			reply.Body.Close()
		}
		return err == nil
	})
	return home
}

// postPage submits form, or sends a GET request if form is nil. It returns the response body.
func postPage(t *testing.T, link string, form url.Values) string {
	t.Helper()
	send := func() (*http.Response, error) { return http.PostForm(link, form) }
	if form == nil {
		send = func() (*http.Response, error) { return http.Get(link) }
	}
	reply, err := send()
	if err != nil {
		t.Fatal(err)
	}
	defer reply.Body.Close()
	text, err := io.ReadAll(reply.Body)
	if err != nil || reply.StatusCode != http.StatusOK {
		t.Fatalf("request to %s = %s, %v, want 200 OK; body:\n%s", link, reply.Status, err, text)
	}
	return string(text)
}
