package e2e

// These tests check the code snippets in the docs and the examples linked from the client READMEs.

import (
	"fmt"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/test/testexec"
	"github.com/consentd/consentd/internal/test/testrace"
)

// fragments returns the fenced code blocks in a page that are tagged with language.
func fragments(t *testing.T, page, language string) []string {
	t.Helper()
	return sourceTree(checkout(t)).fragments(t, page, language)
}

func (s sourceTree) fragments(t *testing.T, page, language string) (blocks []string) {
	t.Helper()
	block := regexp.MustCompile("(?s)```" + language + "\n(.*?)```")
	for _, found := range block.FindAllStringSubmatch(s.read(t, page), -1) {
		blocks = append(blocks, found[1])
	}
	if len(blocks) == 0 {
		t.Fatalf("%s has no %s code blocks", page, language)
	}
	return blocks
}

// examplePrograms returns the paths of the example programs for a language's client package.
func examplePrograms(t *testing.T, language string) []string {
	t.Helper()
	paths, err := filepath.Glob(filepath.Join(checkout(t), "examples", "packages", language, "*"))
	if err != nil || len(paths) == 0 {
		t.Fatalf("found no %s examples: %v", language, err)
	}
	return paths
}

// mustRun runs a command in a directory and returns its output.
func mustRun(t *testing.T, folder, command string, args ...string) string {
	t.Helper()
	cmd := testexec.CommandContext(t.Context(), command, args...)
	cmd.Dir = folder
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("command %s failed: %v\n%s", cmd, err, out)
	}
	return string(out)
}

// TestTypesOfPythonExamples type-checks the Python examples and the README snippets.
func TestTypesOfPythonExamples(t *testing.T) {
	testrace.Skip(t)
	t.Parallel()
	folder := t.TempDir()
	lines := fragments(t, "clients/python/README.md", "python")
	writeProgram(t, folder, "readme.py", strings.Join(lines, "\n"))

	checkPythonTypes(t, "../../../examples/comparing", "../../../examples/packages/python", folder)
}

// TestPythonReadmeSnippets appends the README's snippets to its first program and runs the result.
func TestPythonReadmeSnippets(t *testing.T) {
	t.Parallel()
	python, program := lookRuntime(t, "/usr/bin/python3"), firstProgram(t, "python")
	for _, lines := range fragments(t, "clients/python/README.md", "python")[1:] {
		needsRemoteReplicas := strings.Contains(lines, "fallbacks=")
		needsOtherPolicy := strings.Contains(lines, "newsletter/email")
		if !needsRemoteReplicas && !needsOtherPolicy {
			program.text += lines
		}
	}

	got := mustRun(t, program.installWithServer(t), python, program.name)
	const want = "Chosen for you\n" +
		"Chosen for you, because of CONSENT\nNot counted: NO_CONSENT\n" + // check snippet
		"user-42\n" + // audience snippet
		"Chosen for you\nuser-42\n" // asyncio snippet
	if got != want {
		t.Errorf("README program output = %q, want %q", got, want)
	}
}

// javaScriptNames declares the application identifiers that the README snippets use.
const javaScriptNames = `
declare const consentd: import('consentd').Consentd, Consentd: typeof import('consentd').Consentd;
declare const customer: string, customers: string[], cookies: { visitor?: string };
declare const CONSENTD_URL: string, CONSENTD_TOKEN: string;
declare function send(customer: string): Promise<void>;
declare function showRecommendations(): void;
`

// TestTypesOfJavaScriptExamples type-checks the JavaScript examples and the README snippets.
func TestTypesOfJavaScriptExamples(t *testing.T) {
	t.Parallel()
	tsc, folder := lookRuntime(t, "tsc"), t.TempDir()
	installClient(t, "javascript", folder)

	// Wrap each snippet in an async function, so that it can use await and has its own scope.
	var readme strings.Builder
	for _, lines := range fragments(t, "clients/javascript/README.md", "javascript") {
		fmt.Fprintf(&readme, "(async () => {\n%s})();\n", lines)
	}
	files := map[string]string{
		"readme.js":  readme.String(),
		"names.d.ts": javaScriptNames,
		"node.d.ts":  readCheckout(t, "cmd/consentd/e2e/testdata/node.d.ts"),
	}
	for _, path := range examplePrograms(t, "javascript") {
		name := filepath.Base(path)
		files[name] = readCheckout(t, "examples/packages/javascript/"+name)
	}

	args := strings.Fields("--noEmit --strict --allowJs --checkJs --skipDefaultLibCheck " +
		"--target es2022 --lib es2022 --module commonjs")
	for name, text := range files {
		writeProgram(t, folder, name, text)
		args = append(args, name)
	}
	mustRun(t, folder, tsc, args...)
}

// TestTypesOfPHPExamples checks the syntax of the programs that the README links. PHP checks their
// types while other tests run them, but only with strict_types.
func TestTypesOfPHPExamples(t *testing.T) {
	t.Parallel()
	php := lookRuntime(t, "php")
	for _, path := range examplePrograms(t, "php") {
		mustRun(t, "", php, "-l", path)

		text := readCheckout(t, "examples/packages/php/"+filepath.Base(path))
		if !strings.Contains(text, "declare(strict_types=1);") {
			t.Errorf("%s is missing declare(strict_types=1)", path)
		}
	}
}

// phpNames defines the application identifiers that the README snippets use. It also makes PHP
// warnings fatal.
const phpNames = `
set_error_handler(fn (int $level, string $text): never => throw new ErrorException($text));
$customer = 'user-42';
$customers = [$customer];
function send(string $customer): void {}
`

// TestPHPReadmeSnippets appends the README's snippets to its first program and runs the result.
func TestPHPReadmeSnippets(t *testing.T) {
	t.Parallel()
	php, program := lookRuntime(t, "php"), firstProgram(t, "php")
	program.text += phpNames
	for _, lines := range fragments(t, "clients/php/README.md", "php")[1:] {
		if strings.Contains(lines, "fallbacks:") || strings.Contains(lines, "newsletter/email") {
			// This snippet needs remote hosts or another policy, so compile it without running it.
			lines = "if (false) {\n" + lines + "}\n"
		}
		program.text += lines
	}

	out := mustRun(t, program.installWithServer(t), php, program.name)
	if want := "Chosen for you, because of CONSENT"; !strings.Contains(out, want) {
		t.Errorf("README program output = %q, want it to contain %q", out, want)
	}
}

// goNames declares identifiers that the snippets in docs/sdk.md use without defining.
const goNames = `
import ("context"; "errors"; "net/http"; "slices"; "time")

var (
	ctx           context.Context
	c             *client.Client
	err           error
	answer        client.Answer
	ids           []string
	consentString string
	submittedAt   time.Time
	r             *http.Request
)

func send(string) {}
func personalize() {}
`

// TestTypesOfSDKPage type-checks the Go snippets in docs/sdk.md against the SDK.
func TestTypesOfSDKPage(t *testing.T) {
	testrace.Skip(t)
	t.Parallel()
	sourceTree(checkout(t)).checkSDKPage(t)
}

// checkSDKPage type-checks the Go snippets in the tree's docs/sdk.md against the checkout's SDK.
func (s sourceTree) checkSDKPage(t *testing.T) {
	t.Helper()
	goTool := lookRuntime(t, "go")

	// The first block contains the imports. Each remaining block is wrapped in a function.
	blocks := s.pageBlocks(t, "docs/sdk.md", "(")
	var source strings.Builder
	source.WriteString("package page\n" + blocks[0] + goNames)
	for _, lines := range blocks[1:] {
		lines = strings.ReplaceAll(lines, "{ ... }", "{}")
		fmt.Fprintf(&source, "\nfunc _() error {\n%sreturn nil\n}\n", lines)
	}

	positions := token.NewFileSet()
	file, err := parser.ParseFile(positions, "sdk.go", source.String(), 0)
	if err != nil {
		t.Fatalf("failed to parse the snippets: %v\n%s", err, &source)
	}

	openExport := func(path string) (io.ReadCloser, error) {
		export := mustRun(t, "", goTool, "list", "-export", "-f", "{{.Export}}", path)
		return os.Open(strings.TrimSpace(export))
	}
	config := types.Config{
		Importer: importer.ForCompiler(positions, "gc", openExport),
		Error: func(err error) {
			// Snippets are allowed to have unused variables.
			if !strings.Contains(err.Error(), "declared and not used") {
				t.Error(err)
			}
		},
	}
	_, _ = config.Check("page", positions, []*ast.File{file}, nil) // errors go to config.Error
}

// TestProxiesPageQuotesItsExamples checks that every config line quoted in docs/proxies.md appears
// in the corresponding example file.
func TestProxiesPageQuotesItsExamples(t *testing.T) {
	const page = "docs/proxies.md"
	yaml := fragments(t, page, "yaml")
	for example, lines := range map[string]string{
		"nginx.conf":   fragments(t, page, "nginx")[0],
		"Caddyfile":    fragments(t, page, "caddyfile")[0],
		"traefik.yaml": yaml[0],
		"envoy.yaml":   yaml[1],
	} {
		text := readCheckout(t, "examples/proxies/"+example)
		for line := range strings.Lines(lines) {
			line, _, _ = strings.Cut(line, " # ")
			if line = strings.TrimSpace(line); !strings.Contains(text, line+"\n") {
				t.Errorf("%s is missing the line %q quoted in %s", example, line, page)
			}
		}
	}
}
