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

// runners are the commands that run the cases, in the folder of a project.
var runners = map[string][]string{
	"python":     {"/usr/bin/python3", "cases.py"}, // with the packages of the system
	"javascript": {"node", "cases.js"},
	"php":        {"php", "cases.php"},
}

// runner runs the cases in a project with the package of a language.
type runner struct {
	command []string
	project string
}

// install installs the package of a language from Git in an empty project, as its README says.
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
			t.Fatalf("%v\n%s", err, out)
		}
		t.Skipf("%s", out)
	}
	return runner{runners[language], project}
}

// missingTool is the exit code of install.sh without the tools of a language.
const missingTool = 127

// run returns the result of each call, by its path at the mock server.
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
		t.Fatalf("%v\n%s%s", err, out, errs.Bytes())
	}
	results := map[string]string{}
	if err := json.Unmarshal(out, &results); err != nil {
		t.Fatalf("%v in %s", err, out)
	}
	if len(results) < len(cases) {
		t.Fatalf("%d results of %d cases", len(results), len(cases))
	}
	return results
}

// timedPolicy makes answers have their optional fields.
const timedPolicy = `purposes:
  news: {bases: [consent], expires_after: 365d, ask_again_after: 90d}
  ads: {bases: [consent]}`

// TestJavaScript runs the tests that other languages don't have.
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
		t.Errorf("%v\n%s", err, out)
	}
}
