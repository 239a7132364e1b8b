package e2e

// A program that follows the docs and examples of the last release must keep working.

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/test/released"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testrace"
)

// lastReleaseTree extracts the files of the last release. It skips the test without Git history.
func lastReleaseTree(t *testing.T) sourceTree {
	t.Helper()
	testlong.SkipUnlessFull(t)

	dir, err := released.Sources(t.Context(), released.Last, t.TempDir())
	if errors.Is(err, released.ErrNoHistory) {
		t.Skip(err)
	}
	if err != nil {
		t.Fatal(err)
	}
	return sourceTree(dir)
}

// TestQuickstartsOfLastRelease runs the last release's quickstart in each language, with that
// release's client and today's server.
func TestQuickstartsOfLastRelease(t *testing.T) {
	testrace.Skip(t)
	t.Parallel()
	last := lastReleaseTree(t)
	for language, runtime := range quickstartRuntimes {
		t.Run(language, func(t *testing.T) {
			t.Parallel()
			lookRuntime(t, runtime)

			// The page ends with a check that denies, and so exits with an error.
			last.runPageText(t, last.quickstart(t, language), "true",
				quickstartOutput+"user-42\n", "ERASED")
		})
	}
}

// TestSDKPageOfLastRelease type-checks the Go snippets of the last release's docs/sdk.md against
// today's SDK.
func TestSDKPageOfLastRelease(t *testing.T) {
	testrace.Skip(t)
	t.Parallel()
	lastReleaseTree(t).checkSDKPage(t)
}

// TestGoProgramsOfLastRelease compiles the last release's Go examples and documented programs
// against today's code. They are in a user's module, which can't import internal packages.
func TestGoProgramsOfLastRelease(t *testing.T) {
	testrace.Skip(t)
	t.Parallel()
	last := lastReleaseTree(t)
	files := last.goExamples(t)

	ads := last.fragments(t, "docs/ads.md", "go")
	files["ads/main.go"] = fmt.Sprintf(adServerProgram, ads[0], ads[1])
	files["quickstart/main.go"] = last.fragments(t, "docs/quickstart.md", "go")[0]
	files["readme/main.go"] = last.readmeGoProgram(t)

	// The ad server's module has the only other dependency of the examples.
	files["go.mod"] = last.read(t, "examples/adserver/go.mod")
	files["go.sum"] = last.read(t, "examples/adserver/go.sum") + readCheckout(t, "go.sum")

	user := t.TempDir()
	for name, text := range files {
		if err := os.MkdirAll(filepath.Join(user, filepath.Dir(name)), 0o700); err != nil {
			t.Fatal(err)
		}
		writeProgram(t, user, name, text)
	}

	goTool := lookRuntime(t, "go")
	mustRun(t, user, goTool, "mod", "edit", "-module=example.com/user",
		"-replace=github.com/consentd/consentd="+checkout(t))

	// Unlike go build, this command compiles the programs without linking them.
	mustRun(t, user, goTool, "list", "-mod=mod", "-export", "./...")
}

// goExamples returns the Go files that users copy from, by path. The examples of the SDK become
// ordinary files, so that they compile without the SDK's own tests.
func (s sourceTree) goExamples(t *testing.T) map[string]string {
	t.Helper()
	files := map[string]string{}
	for _, pattern := range []string{
		"client/*example_test.go", "client/consenttest/*example_test.go",
		"examples/adserver/*.go", "examples/latency/*.go", "examples/recommender/*.go",
		"examples/packages/go/*/*.go",
	} {
		paths, err := fs.Glob(os.DirFS(string(s)), pattern)
		if err != nil || len(paths) == 0 {
			t.Fatalf("Glob(%q) = %q, %v, want at least 1 file", pattern, paths, err)
		}
		for _, path := range paths {
			files[strings.Replace(path, "example_test.go", "example.go", 1)] = s.read(t, path)
		}
	}

	// Only the SDK's tests declare client.AtExit, with which the examples stop their server.
	const example = "client/example.go"
	files[example] = strings.ReplaceAll(files[example], "client.AtExit", "atExit") +
		"\nvar atExit []func() error\n"
	return files
}
