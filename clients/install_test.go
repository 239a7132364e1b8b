package clients_test

import (
	"bytes"
	"encoding/json"
	"encoding/pem"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"testing"

	"github.com/consentd/consentd/client/consenttest"
	"github.com/consentd/consentd/internal/test/testexec"
	"github.com/consentd/consentd/internal/test/testlong"
)

// runners maps each language to the command that runs the cases in a project directory.
var runners = map[string][]string{
	"python":     {"/usr/bin/python3", "cases.py"}, // uses the system packages
	"javascript": {"node", "cases.js"},
	"php":        {"php", "cases.php"},
}

// runner runs the cases in a project where one language's client is installed.
type runner struct {
	command []string
	project string
}

// install installs a language's client from Git into an empty project, following its README.
func install(t *testing.T, language string) runner {
	t.Helper()
	testlong.SkipUnlessFull(t)
	project := t.TempDir()
	if language == "java" {
		installJava(t)
		return runner{runners[language], project}
	}
	command := testexec.CommandContext(t.Context(), "./install.sh", language, project)
	if out, err := command.CombinedOutput(); err != nil {
		if os.Getenv("CI") == "true" || command.ProcessState.ExitCode() != missingTool {
			t.Fatalf("install.sh %s failed: %v\n%s", language, err, out)
		}
		t.Skipf("missing toolchain: %s", out)
	}
	return runner{runners[language], project}
}

// missingTool is the exit code of install.sh when a language's toolchain isn't installed.
const missingTool = 127

// run returns the result of each call, keyed by its path on the mock server.
func (r runner) run(t *testing.T, plain, secured *httptest.Server) map[string]string {
	t.Helper()
	cases, text := readCases(t)
	ca := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: secured.Certificate().Raw})
	for name, text := range map[string][]byte{
		"cases.json": text, "token": []byte("cd_example\n"), "ca.pem": ca,
	} {
		if err := os.WriteFile(filepath.Join(r.project, name), text, 0o600); err != nil {
			t.Fatal(err)
		}
	}
	args := append(slices.Clone(r.command[1:]), "cases.json", plain.URL, secured.URL)
	command := testexec.CommandContext(t.Context(), r.command[0], args...)
	command.Dir = r.project
	var errs bytes.Buffer
	command.Stderr = &errs
	out, err := command.Output()
	if err != nil {
		t.Fatalf("case runner failed: %v\n%s%s", err, out, errs.Bytes())
	}
	results := map[string]string{}
	if err := json.Unmarshal(out, &results); err != nil {
		t.Fatalf("failed to decode runner output %s: %v", out, err)
	}
	if len(results) < len(cases) {
		t.Fatalf("got %d results, want at least %d", len(results), len(cases))
	}
	return results
}

// timedPolicy sets expiry and ask-again periods so that responses include their optional fields.
const timedPolicy = `purposes:
  news: {bases: [consent], expires_after: 365d, ask_again_after: 90d}
  ads: {bases: [consent]}`

// TestJavaScript runs the JavaScript-specific tests.
func TestJavaScript(t *testing.T) {
	t.Parallel()
	testlong.SkipUnlessFull(t)
	node, err := exec.LookPath("node")
	if err != nil {
		if os.Getenv("CI") == "true" {
			t.Fatal(err)
		}
		t.Skip(err)
	}
	command := testexec.CommandContext(t.Context(), node, "--test",
		"javascript/consentd.test.js", "javascript/stream.test.js")
	command.Env = append(os.Environ(), "CONSENTD_URL="+consenttest.Start(t, timedPolicy).URL)
	if out, err := command.CombinedOutput(); err != nil {
		t.Errorf("node --test failed: %v\n%s", err, out)
	}
}
