package e2e

import (
	"encoding/json"
	"errors"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/consentd/consentd/cluster/chaos/released"
	"github.com/consentd/consentd/internal/test/clitest"
	"github.com/consentd/consentd/internal/test/testexec"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testnet"
	"github.com/consentd/consentd/internal/test/testrace"
	"github.com/consentd/consentd/internal/test/testrelease"
)

// comparedReleases lists the releases whose tests and outputs are compared with the current code.
var comparedReleases = testrelease.Compared("0.4.0")

func releasedSources(t *testing.T, commit string) (dir string) {
	t.Helper()
	testlong.SkipUnlessFull(t)
	dir, err := released.Sources(t.Context(), commit, t.TempDir())
	if errors.Is(err, released.ErrNoHistory) {
		t.Skip(err)
	}
	if err != nil {
		t.Fatal(err)
	}
	return dir
}

// TestReleasedClientTests runs each release's tests against the current client packages. The Go SDK
// examples also run against the current server. The other SDK tests are excluded because they use
// unexported names.
//
// The test isn't parallel, because the released tests have one-second timeouts, and this package's
// compilers and JVMs can starve a process of CPU time for that long.
func TestReleasedClientTests(t *testing.T) {
	testrace.Skip(t)
	for _, release := range comparedReleases {
		t.Run(release.Version, func(t *testing.T) {
			sources := releasedSources(t, release.Commit)
			replaceClientPackages(t, sources)
			amendReleasedTests(t, release, sources)
			overlay := writeOverlay(t, sources)

			t.Run("examples of the Go SDK", func(t *testing.T) {
				runReleasedTests(t, sources, overlay, "client", "Example")
			})
			t.Run("all languages", func(t *testing.T) {
				runReleasedTests(t, sources, overlay, "clients", releasedClientTests)
			})
		})
	}
}

// releasedClientTests matches the API tests in the clients directory. The other tests there cover
// timing on unreliable networks, or the repository itself.
const releasedClientTests = `^Test(Clients|SDK|Python|JavaScript|Java|` +
	`PHP(Ids|BadRows|Doubts|NamesFromRequests|ListsWithGaps))$`

// replaceClientPackages replaces the client packages in a release's sources with the current
// versions, keeping the release's tests.
func replaceClientPackages(t *testing.T, sources string) {
	t.Helper()
	today, old := filepath.Join("..", "..", "..", "clients"), filepath.Join(sources, "clients")

	for _, dir := range []string{"python/consentd", "php/src", "java/src/main"} {
		to := filepath.Join(old, dir)
		err := errors.Join(os.RemoveAll(to), os.CopyFS(to, os.DirFS(filepath.Join(today, dir))))
		if err != nil {
			t.Fatal(err)
		}
	}

	// The JavaScript package shares a directory with its tests.
	manifest := readText(t, filepath.Join(today, "javascript", "package.json"))
	files := clitest.Decode[struct{ Files []string }](t, manifest).Files
	if len(files) == 0 {
		t.Fatal("package.json has an empty \"files\" list")
	}
	for _, name := range append(files, "package.json") {
		writeText(t, filepath.Join(old, "javascript", name),
			readText(t, filepath.Join(today, "javascript", name)))
	}
}

const javaStreamTest = "clients/java/src/test/java/io/github/consentd/CheckStreamTest.java"

// amendment replaces text in a file of a release, if the file has that text.
type amendment struct{ file, old, new string }

// amendments are patches to released tests, for example where a test expects an error from a call
// that now succeeds. An amendment must never hide a failure or a changed result of a call that used
// to work.
var amendments = []amendment{
	// Since 0.5.0, large integers are valid IDs. Only large floats lose precision.
	{"clients/python/consentd_test.py", "1.5, 1 << 53,", "1.5, 2.0 ** 53,"},
	{"clients/python/consentd_test.py", "True, -1 << 53,", "True, -2.0 ** 53,"},
	// 0.5.0 rejected mappings and tables as segment input, although 0.4.0 accepted them.
	{
		"clients/python/tables_test.py", "for call in self.client.segment, self.client.reasons:",
		"for call in [self.client.reasons]:",
	},
	// Since 0.10.0, a check waits for room on a full stream. Single requests fed the overload.
	{
		"clients/python/stream_test.py", `[["stream"], ["stream"], ["single"]]`,
		`[["stream"], ["stream"], ["stream"]]`,
	},
	// Since 0.11.0, a negative number keeps a check off the stream only if it is a vendor.
	{
		javaStreamTest, `List.of(-1), List.of(1, -1), "x"`,
		`Json.object("vendors", List.of(-1)), Json.object("vendors", List.of(1, -1)), "x"`,
	},
	// Comparisons are dropped after a fixed one-second timeout, so on an overloaded machine the
	// test would wait for them forever. Since 0.7.0, the test includes its own workaround.
	{
		"clients/javascript/consentd.test.js", "by their results', async (t) => {\n  const",
		"by their results', async (t) => { const wait = setTimeout; " +
			"t.mock.method(globalThis, 'setTimeout', (f, ms) => wait(f, 30 * ms));\n  const",
	},
	// The bundling test hardcodes the package files that a bundler would discover.
	{
		"clients/javascript/consentd.test.js", "'server.js'].map(wrap)",
		"'server.js', 'delivery.js', 'form.js', 'stream.js', 'stream-lines.js'].map(wrap)",
	},
	// The package also exports FormError.
	{
		"clients/javascript/consentd.test.js", "Denied }, client)",
		"Denied, FormError: client.FormError }, client)",
	},
	// The current clients have no circuit breaker, so they send checks that used to fail fast.
	{
		"clients/cases.json", `the next ones fail at once",` + "\n" +
			`    "call": "allowed", "times": 6`,
		`each one fails", "call": "allowed", "times": 3`,
	},
	{
		"clients/javascript/consentd.test.js", "test('questions fail at once",
		"test.skip('questions fail at once",
	},
	{
		"clients/python/consentd_test.py", "class TestHangingServer(",
		"@unittest.skip('circuit breaker')\nclass TestHangingServer(",
	},
	// AtExit belongs to the SDK's internal tests. Without it, the server ends with the process.
	{"client/example_test.go", "client.AtExit = append(client.AtExit, ", "_ = ("},
}

// streamAmendments apply only to releases before 0.9.0. Later mock servers omit the header on
// purpose, to simulate a proxy.
var streamAmendments = []amendment{
	// The clients use a stream only if it has this header. Released servers send it, but these mock
	// servers don't.
	{
		"clients/python/stream_test.py", `HEAD = b"HTTP/1.1 200 OK\r\n`,
		`HEAD = b"HTTP/1.1 200 OK\r\nConnection: close\r\n`,
	},
	{
		"clients/javascript/stream.test.js", "if (this.buffers) return;",
		"if (this.buffers) return; response.setHeader('Connection', 'close');",
	},
	{javaStreamTest, `chunked\r\n" + headers`, `chunked\r\nConnection: close\r\n" + headers`},
	// Since 0.9.0, the clients don't time a stream's echo, so internal constructors take no limit.
	{javaStreamTest, "endpoint, LONG.toNanos()", "endpoint"},
	{javaStreamTest, "endpoint, -LONG.toNanos()", "endpoint"},
	{javaStreamTest, "@Test\n  void slowEchoIsRejected", "void slowEchoIsRejected"},
}

func amendReleasedTests(t *testing.T, release testrelease.Release, sources string) {
	t.Helper()
	patches := amendments
	if release.IsBefore("0.9.0") {
		patches = slices.Concat(amendments, streamAmendments)
	}

	for _, a := range patches {
		path := filepath.Join(sources, a.file)
		if _, err := os.Stat(path); err == nil {
			writeText(t, path, strings.ReplaceAll(readText(t, path), a.old, a.new))
		}
	}
}

// overlaidDir is the directory in the current module where a release's Go files are overlaid. A
// separate module couldn't reuse the current packages from the build cache.
const overlaidDir = "internal/released"

// writeOverlay writes a file for the go command's -overlay flag and returns its path. The overlay
// adds a release's external tests and test helpers to the current module.
func writeOverlay(t *testing.T, sources string) (path string) {
	t.Helper()
	root, err := filepath.Abs(filepath.Join("..", "..", ".."))
	if err != nil {
		t.Fatal(err)
	}
	helpers := strings.NewReplacer(
		`consentd/internal/test/`, `consentd/`+overlaidDir+`/internal/test/`)

	replace := map[string]string{}
	for _, pattern := range []string{
		"client/*example_test.go", "clients/*_test.go", "internal/test/*/*.go",
	} {
		names, err := fs.Glob(os.DirFS(sources), pattern)
		if err != nil || len(names) == 0 {
			t.Fatalf("no files in the release match %s: %v", pattern, err)
		}
		for _, name := range names {
			file := filepath.Join(sources, name)
			writeText(t, file, helpers.Replace(readText(t, file)))
			replace[filepath.Join(root, overlaidDir, name)] = file
		}
	}

	text, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		t.Fatal(err)
	}
	return clitest.WriteFile(t, "overlay.json", string(text))
}

// runReleasedTests builds a release's tests in dir against the current packages, and runs the tests
// that match pattern.
func runReleasedTests(t *testing.T, sources, overlay, dir, pattern string) {
	t.Helper()
	program := filepath.Join(t.TempDir(), "released.test")
	build := exec.CommandContext(t.Context(), "go", "test", "-c", "-buildvcs=false",
		"-vet=off", "-ldflags=-w", "-overlay", overlay, "-o", program,
		"github.com/consentd/consentd/"+overlaidDir+"/"+dir)
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("failed to compile the release's tests: %v\n%s", err, out)
	}

	// Set an explicit timeout. Otherwise a hung test would time out this package, and its output
	// would be lost.
	run := testexec.CommandContext(t.Context(), program,
		"-test.v", "-test.timeout=25m", "-test.run", pattern)
	run.Dir = filepath.Join(sources, dir)
	out, err := run.CombinedOutput()
	if err != nil || !strings.Contains(string(out), "--- PASS") {
		t.Fatalf("the release's tests did not pass: %v\n%s", err, out)
	}
	for line := range strings.Lines(string(out)) {
		if strings.Contains(line, "--- SKIP") {
			t.Log(strings.TrimSpace(line))
		}
	}
}

// releasedPrograms record a consent and a withdrawal with a client package, and print the answers.
// Their argument is the URL of the server.
var releasedPrograms = map[string][]string{
	"python": {"/usr/bin/python3", "-B", "-c", `
import os, sys
from consentd import Consentd

client, anna = Consentd(sys.argv[1], timeout=30), os.environ["SUBJECT"]
client.record(anna, "granted", "offers", evidence={
    "notice_version": 1, "method": "web_form", "source": "shop", "reference": "forms/1"})
print(client.check(anna, "offers").reason)
print(*client.segment("offers", ["stranger", anna]))
client.withdraw(anna, "offers")
print(client.check(anna, "offers").reason)
`},
	"javascript": {"node", "-e", `
const { Consentd } = require('./consentd.js');

(async () => {
  const client = new Consentd(process.argv[1], { timeout: 30000 });
  const anna = process.env.SUBJECT;
  await client.record(anna, 'granted', 'offers', { evidence: {
    notice_version: 1, method: 'web_form', source: 'shop', reference: 'forms/1' } });
  console.log((await client.check(anna, 'offers')).reason);
  for await (const id of client.segment('offers', ['stranger', anna])) console.log(id);
  await client.withdraw(anna, 'offers');
  await client.check(anna, 'offers').catch((denied) => console.log(denied.reason));
})();
`},
	"php": {"php", "-r", `
spl_autoload_register(fn ($name) => require 'src/' . basename(strtr($name, '\\', '/')) . '.php');

$client = new Consentd\Consentd($argv[1], timeout: 30);
$anna = getenv('SUBJECT');
$client->record($anna, 'granted', 'offers', evidence: [
    'notice_version' => 1, 'method' => 'web_form', 'source' => 'shop', 'reference' => 'forms/1']);
echo $client->check($anna, 'offers')->reason, "\n";
echo implode(' ', [...$client->segment('offers', ['stranger', $anna])]), "\n";
$client->withdraw($anna, 'offers');
try {
    $client->check($anna, 'offers');
} catch (Consentd\Denied $denied) {
    echo $denied->reason, "\n";
}
`},
}

// TestReleasedClientPackages runs each release's client packages against the current server.
func TestReleasedClientPackages(t *testing.T) {
	testrace.Skip(t)
	t.Parallel()
	for _, release := range comparedReleases {
		t.Run(release.Version, func(t *testing.T) {
			sources := releasedSources(t, release.Commit)
			api := testnet.FreeAddress(t)
			policy := clitest.WriteFile(t, "policy.yaml", "purposes: {offers: {bases: [consent]}}")
			clitest.Plain.Replica(t, filepath.Join(t.TempDir(), "data"),
				"--policy", policy, "--http-listen", api)

			for language, program := range releasedPrograms {
				t.Run(language, func(t *testing.T) {
					args := slices.Concat(program[1:], []string{"http://" + api})
					cmd := testexec.CommandContext(t.Context(), lookRuntime(t, program[0]), args...)
					cmd.Dir = filepath.Join(sources, "clients", language)
					cmd.Env = append(os.Environ(), "SUBJECT=anna-"+language)
					cmd.Stderr = t.Output()

					out, err := cmd.Output()
					want := "CONSENT\nanna-" + language + "\nWITHDRAWN\n"
					if err != nil || string(out) != want {
						t.Errorf("program output = %q, %v, want %q", out, err, want)
					}
				})
			}
		})
	}
}

func readText(t *testing.T, path string) string {
	t.Helper()
	text, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

func writeText(t *testing.T, path, text string) {
	t.Helper()
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
}
