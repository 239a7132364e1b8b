package main

// These tests check the lines of code on the pages that aren't whole programs, and the examples
// that the READMEs of the clients link.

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
)

// fragments returns the blocks of a page that are marked with a language.
func fragments(t *testing.T, page, language string) (blocks []string) {
	t.Helper()
	block := regexp.MustCompile("(?s)```" + language + "\n(.*?)```")
	for _, found := range block.FindAllStringSubmatch(readCheckout(t, page), -1) {
		blocks = append(blocks, found[1])
	}
	if len(blocks) == 0 {
		t.Fatalf("%s has no lines in %s", page, language)
	}
	return blocks
}

// examplePrograms returns the paths of the examples for the package of a language.
func examplePrograms(t *testing.T, language string) []string {
	t.Helper()
	paths, err := filepath.Glob(filepath.Join(checkout(t), "examples", "packages", language, "*"))
	if err != nil || len(paths) == 0 {
		t.Fatalf("there are no examples in %s: %v", language, err)
	}
	return paths
}

// mustRun runs a command in a folder, and returns its output.
func mustRun(t *testing.T, folder, command string, args ...string) string {
	t.Helper()
	cmd := testexec.CommandContext(t.Context(), command, args...)
	cmd.Dir = folder
	out, err := cmd.CombinedOutput()
	if err != nil {
		t.Fatalf("%s: %v:\n%s", cmd, err, out)
	}
	return string(out)
}

// TestTypesOfPythonExamples checks the programs that the pages link, and the README's lines.
func TestTypesOfPythonExamples(t *testing.T) {
	t.Parallel()
	folder := t.TempDir()
	lines := fragments(t, "clients/python/README.md", "python")
	writeProgram(t, folder, "readme.py", strings.Join(lines, "\n"))

	checkPythonTypes(t, "../../examples/comparing", "../../examples/packages/python", folder)
}

// TestLinesOfPythonReadme runs the README's lines after its first program.
func TestLinesOfPythonReadme(t *testing.T) {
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
		"Chosen for you, because of CONSENT\nNot counted: NO_CONSENT\n" + // checks
		"user-42\n" + // the audience
		"Chosen for you\nuser-42\n" // asyncio
	if got != want {
		t.Errorf("the program printed %q, want %q", got, want)
	}
}

// javaScriptNames declares what the lines in the README take from the application.
const javaScriptNames = `
declare const consentd: import('consentd').Consentd, Consentd: typeof import('consentd').Consentd;
declare const customer: string, customers: string[], cookies: { visitor?: string };
declare const CONSENTD_URL: string, CONSENTD_TOKEN: string;
declare function send(customer: string): Promise<void>;
declare function showRecommendations(): void;
`

// TestTypesOfJavaScriptExamples checks the programs that the README links, and its own lines.
func TestTypesOfJavaScriptExamples(t *testing.T) {
	t.Parallel()
	tsc, folder := lookRuntime(t, "tsc"), t.TempDir()
	installClient(t, "javascript", folder)

	// Each fragment is a function, so that it may use await and has names of its own.
	var readme strings.Builder
	for _, lines := range fragments(t, "clients/javascript/README.md", "javascript") {
		fmt.Fprintf(&readme, "(async () => {\n%s})();\n", lines)
	}
	files := map[string]string{
		"readme.js":  readme.String(),
		"names.d.ts": javaScriptNames,
		"node.d.ts":  readCheckout(t, "cmd/consentd/testdata/node.d.ts"),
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
			t.Errorf("%s lacks strict_types", path)
		}
	}
}

// phpNames defines what the lines in the README take from the application. A warning fails the run.
const phpNames = `
set_error_handler(fn (int $level, string $text): never => throw new ErrorException($text));
$customer = 'user-42';
$customers = [$customer];
function send(string $customer): void {}
`

// TestLinesOfPHPReadme runs the README's lines after its first program.
func TestLinesOfPHPReadme(t *testing.T) {
	t.Parallel()
	php, program := lookRuntime(t, "php"), firstProgram(t, "php")
	program.text += phpNames
	for _, lines := range fragments(t, "clients/php/README.md", "php")[1:] {
		if strings.Contains(lines, "fallbacks:") {
			// These lines name other machines, so PHP only compiles them.
			lines = "if (false) {\n" + lines + "}\n"
		}
		program.text += lines
	}

	out := mustRun(t, program.installWithServer(t), php, program.name)
	if want := "Chosen for you, because of CONSENT"; !strings.Contains(out, want) {
		t.Errorf("the program printed %q, want %q in it", out, want)
	}
}

// goNames declares what the lines in docs/sdk.md take from the application, or from each other.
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

// TestTypesOfSDKPage checks the Go lines of docs/sdk.md against the SDK.
func TestTypesOfSDKPage(t *testing.T) {
	t.Parallel()
	goTool := lookRuntime(t, "go")

	// The first block has the imports. Each other one becomes a function.
	blocks := pageBlocks(t, "docs/sdk.md", "(")
	var source strings.Builder
	source.WriteString("package page\n" + blocks[0] + goNames)
	for _, lines := range blocks[1:] {
		lines = strings.ReplaceAll(lines, "{ ... }", "{}")
		fmt.Fprintf(&source, "\nfunc _() error {\n%sreturn nil\n}\n", lines)
	}

	positions := token.NewFileSet()
	file, err := parser.ParseFile(positions, "sdk.go", source.String(), 0)
	if err != nil {
		t.Fatalf("%v in\n%s", err, &source)
	}

	openExport := func(path string) (io.ReadCloser, error) {
		export := mustRun(t, "", goTool, "list", "-export", "-f", "{{.Export}}", path)
		return os.Open(strings.TrimSpace(export))
	}
	config := types.Config{
		Importer: importer.ForCompiler(positions, "gc", openExport),
		Error: func(err error) {
			// A fragment may leave the use of a result to the reader.
			if !strings.Contains(err.Error(), "declared and not used") {
				t.Error(err)
			}
		},
	}
	_, _ = config.Check("page", positions, []*ast.File{file}, nil) // Error gets each fault
}

// TestProxiesPageQuotesItsExamples checks that each line on the page is in a complete example.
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
				t.Errorf("%s lacks the line %q of %s", example, line, page)
			}
		}
	}
}
