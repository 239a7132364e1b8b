package main

import (
	"io"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testnet"
	"github.com/consentd/consentd/internal/test/testwait"
)

// readmeProgram matches the program in the README of a client, and the name of its file.
var readmeProgram = regexp.MustCompile("(?s)Save this as `([a-z.]+)`.*?```[a-z]+\n(.*?)```\n")

// readmePolicy matches the policy in the README of a client.
var readmePolicy = regexp.MustCompile(`echo '(.*)' >policy\.yaml`)

// readmeText is what the README of a client has of a program, and of the server for it.
type readmeText struct{ name, program, policy string }

// readReadme returns the first program after some text of a README.
func readReadme(t *testing.T, language, after string) readmeText {
	t.Helper()
	text, err := os.ReadFile("../../clients/" + language + "/README.md")
	if err != nil {
		t.Fatal(err)
	}
	_, rest, _ := strings.Cut(string(text), after)
	program := readmeProgram.FindStringSubmatch(rest)
	policy := readmePolicy.FindStringSubmatch(string(text))
	if program == nil || policy == nil {
		t.Fatalf("the README for %s has no program after %q, or no policy", language, after)
	}
	return readmeText{program[1], program[2], policy[1]}
}

// programAt returns the program for a server at an address.
func (r readmeText) programAt(api string) string {
	return strings.ReplaceAll(r.program, "127.0.0.1:7436", api)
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

// clientReadme is a README of clients, with a server as it describes. clients/cases_test.go tests
// the packages themselves.
type clientReadme struct {
	folder  string // with the program and its package
	program string // its name
}

// openReadme starts a server, and saves the program with its address, and the page's for itself.
func openReadme(t *testing.T, language, page string) clientReadme {
	t.Helper()
	readme, api := readReadme(t, language, ""), testnet.FreeAddress(t)
	clitest.Plain.Replica(t, filepath.Join(t.TempDir(), "data"), "--http-listen", api,
		"--policy", clitest.WriteFile(t, "policy.yaml", readme.policy))
	host, port, _ := strings.Cut(page, ":")
	folder := t.TempDir()
	installClient(t, language, folder)
	writeProgram(t, folder, readme.name,
		strings.ReplaceAll(readme.programAt(api), "8000, '127.0.0.1'", port+", '"+host+"'"))
	return clientReadme{folder, readme.name}
}

func TestPythonReadme(t *testing.T) {
	t.Parallel()
	python := lookRuntime(t, "/usr/bin/python3")
	readme := openReadme(t, "python", "")
	cmd := exec.CommandContext(t.Context(), python, readme.program)
	cmd.Dir, cmd.Env = readme.folder, append(os.Environ(), "PYTHONPATH="+readme.folder)
	if out, err := cmd.CombinedOutput(); err != nil || string(out) != "customer-1002\n" {
		t.Errorf("%v, and printed:\n%s", err, out)
	}
}

// TestServerForTests runs the program that docs/sdk.md has for tests in other languages.
func TestServerForTests(t *testing.T) {
	t.Parallel()
	runPage(t, "sdk.md", "**In other languages**", "\nAlso test", "", "http://127.0.0.1:")
}

func TestJavaScriptReadme(t *testing.T) {
	t.Parallel()
	node, page := lookRuntime(t, "node"), testnet.FreeAddress(t)
	readme := openReadme(t, "javascript", page)
	home := readme.serve(t, page, node, readme.program)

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
		if got := postPage(t, home+"allowed", nil); got != save.want {
			t.Errorf("after saving %v, %s is allowed, want %s", save.form, got, save.want)
		}
	}
}

func TestPHPReadme(t *testing.T) {
	t.Parallel()
	php, page := lookRuntime(t, "php"), testnet.FreeAddress(t)
	readme := openReadme(t, "php", page)
	home := readme.serve(t, page, php, "-S", page, readme.program)

	if got := postPage(t, home, nil); !strings.Contains(got, "bestsellers") {
		t.Errorf("without a consent, the page is:\n%s", got)
	}
	got := postPage(t, home, url.Values{"recommendations": {"on"}})
	if !strings.Contains(got, "Chosen for you") {
		t.Errorf("after the consent, the page is:\n%s", got)
	}
}

// serve starts the program, and returns the URL of its page.
func (r clientReadme) serve(t *testing.T, page, command string, args ...string) string {
	t.Helper()
	cmd := exec.Command(command, args...)
	cmd.Dir = r.folder
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		cmd.Process.Kill()
		cmd.Wait()
	})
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
