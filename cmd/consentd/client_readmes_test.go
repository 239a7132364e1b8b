package main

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
	"github.com/consentd/consentd/internal/test/testwait"
)

// readmeProgram matches the program in the README of a client, and the name of its file.
var readmeProgram = regexp.MustCompile("(?s)Save this as `([a-z.]+)`.*?```[a-z]+\n(.*?)```\n")

// readmePolicy matches the policy in the README of a client.
var readmePolicy = regexp.MustCompile(`echo '(.*)' >policy\.yaml`)

// clientProgram is a program for the package of a language, with the policy of its README.
type clientProgram struct{ language, name, text, policy string }

// readReadme returns the README of a client, and its policy.
func readReadme(t *testing.T, language string) (readme, policy string) {
	t.Helper()
	readme = readCheckout(t, "clients/"+language+"/README.md")
	found := readmePolicy.FindStringSubmatch(readme)
	if found == nil {
		t.Fatalf("the README for %s has no policy", language)
	}
	return readme, found[1]
}

// firstProgram returns the program that the README of a client has in full.
func firstProgram(t *testing.T, language string) clientProgram {
	t.Helper()
	readme, policy := readReadme(t, language)
	found := readmeProgram.FindStringSubmatch(readme)
	if found == nil {
		t.Fatalf("the README for %s has no program", language)
	}
	return clientProgram{language: language, name: found[1], text: found[2], policy: policy}
}

// exampleProgram returns a program that the README of a client copies from the examples.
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

// install saves the program for a server's HTTP address, and returns its folder.
func (p clientProgram) install(t *testing.T, api string) (folder string) {
	t.Helper()
	folder = t.TempDir()
	installClient(t, p.language, folder)

	// A busy machine can exceed the 50 ms that the READMEs give a check.
	local := strings.NewReplacer("127.0.0.1:7436", api,
		"timeout=0.05", "timeout=5", "timeout: 0.05", "timeout: 5", "timeout: 50 ", "timeout: 5000 ")
	writeProgram(t, folder, p.name, local.Replace(p.text))
	return folder
}

// installWithServer starts a server as the README describes it, and installs the program for it.
func (p clientProgram) installWithServer(t *testing.T) (folder string) {
	t.Helper()
	return p.install(t, p.startServer(t))
}

// installWithOutbox is installWithServer for a program that uses the outbox. It starts the worker.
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

// installClient makes the package of a language available to the programs in a folder.
func installClient(t *testing.T, language, folder string) {
	t.Helper()
	source, err := filepath.Abs("../../clients/" + language)
	if err != nil {
		t.Fatal(err)
	}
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

// TestFirstProgramsOfReadmes runs the first program of each README. clients/cases_test.go tests the
// packages themselves.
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
				t.Errorf("%v, and printed %q, want %q", err, out, tt.want)
			}
		})
	}
}

// TestServerForTests runs the program that starts a server for tests in other languages.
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
		t.Errorf("%s: %v\n%s", command, err, out)
	}
}

func TestPreferencePageInJavaScript(t *testing.T) {
	t.Parallel()
	node, page := nodeWithSQLite(t), testnet.FreeAddress(t)
	host, port, _ := strings.Cut(page, ":")
	program := exampleProgram(t, "javascript", "preferences.js")
	program.text = strings.ReplaceAll(program.text, "8000, '127.0.0.1'", port+", '"+host+"'")
	home := servePage(t, program.installWithOutbox(t, node), page, node, program.name)

	for _, save := range []struct {
		form url.Values
		want string
	}{
		{url.Values{"on": {"recommendations"}}, `{"recommendations":true,"statistics":false}`},
		{
			url.Values{"on": {"statistics"}, "was_on": {"recommendations"}},
			`{"recommendations":false,"statistics":true}`,
		},
	} {
		postPage(t, home, save.form)

		// The page shows a form at once, whether or not it is delivered.
		if got := postPage(t, home, nil); !strings.Contains(got, "was_on value="+save.form.Get("on")) {
			t.Errorf("after saving %v, the page is:\n%s", save.form, got)
		}
		testwait.For(t, "/allowed to be "+save.want, func() bool {
			return postPage(t, home+"allowed", nil) == save.want
		})
	}

	// A reload resends a yes, and the Back button reuses its token for a no.
	first, second := hiddenFields(t, home), hiddenFields(t, home)
	for i, save := range []struct {
		page url.Values
		on   string
		want bool
	}{
		{first, "recommendations", true}, {second, "", false}, {first, "recommendations", false},
		{second, "recommendations", true}, {second, "", false},
	} {
		save.page.Set("on", save.on)
		postPage(t, home, save.page)
		got := strings.Contains(postPage(t, home, nil), "was_on value=recommendations")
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
		t.Errorf("without a consent, the page is:\n%s", got)
	}
	yes := hiddenFields(t, home)
	yes.Set("recommendations", "on")
	postPage(t, home, yes)
	testwait.For(t, "a personalized page", func() bool {
		return strings.Contains(postPage(t, home, nil), "Chosen for you")
	})
	if got := postPage(t, home, url.Values{}); !strings.Contains(got, "bestsellers") {
		t.Errorf("after an unchecked box, the page is:\n%s", got)
	}
}

// servePage starts a program in a folder, and returns the URL of its page.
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

// postPage sends a form, or opens the page without one, and returns the page.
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
		t.Fatalf("%s: %s, %v\n%s", link, reply.Status, err, text)
	}
	return string(text)
}
