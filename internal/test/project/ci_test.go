package project_test

import (
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/test/released"
	"github.com/consentd/consentd/internal/test/testexec"
	"github.com/consentd/consentd/internal/test/testlong"
)

func TestWorkflowRunsEveryStepOnce(t *testing.T) {
	testlong.Skip(t)
	list, err := testexec.Command(".ci/run", "--list").Output()
	if err != nil {
		t.Fatal(err)
	}
	names := func(pattern, text string) (found []string) {
		for _, match := range regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1) {
			found = append(found, strings.Fields(match[1])...)
		}
		slices.Sort(found)
		return found
	}

	want := names(`(?m)^([a-z-]+) `, string(list))
	got := names(`steps: (.+)`, readText(t, ".github/workflows/test.yml"))
	if len(got) == 0 || !slices.Equal(got, want) {
		t.Errorf("steps of the workflow = %q, want %q", got, want)
	}
}

// TestChecksNameExistingPaths finds the paths that a move has left behind. A linter's rule for a
// missing directory passes silently, and some of the commands run only before a release.
func TestChecksNameExistingPaths(t *testing.T) {
	const packageArgument = `\s\./(\w[\w/-]*)`
	for _, tt := range []struct{ file, pattern string }{
		{".golangci.yml", `\$\{config-path\}/([^"]+)`},
		{".golangci.yml", regexp.QuoteMeta(module) + `/([\w/]+)`},
		{".github/dependabot.yml", `- /(\S+)`},
		{".github/workflows/random.yml", packageArgument},
		{".github/workflows/test.yml", `'([\w/]+\.go)'`},
		{"tools/figures.sh", packageArgument},
		{"Makefile", packageArgument},
	} {
		paths := regexp.MustCompile(tt.pattern).FindAllStringSubmatch(readText(t, tt.file), -1)
		if len(paths) == 0 {
			t.Errorf("%s has no match for %s, want at least one path", tt.file, tt.pattern)
		}
		for _, match := range paths {
			found, err := filepath.Glob(filepath.Clean(match[1]))
			if err != nil || len(found) == 0 {
				t.Errorf("%s names %s, which doesn't exist", tt.file, match[1])
			}
		}
	}
}

func TestLastReleaseScript(t *testing.T) {
	out, err := testexec.Command("tools/last-release.sh").CombinedOutput()
	if got := strings.TrimSpace(string(out)); err != nil || got != released.Last {
		t.Errorf("tools/last-release.sh = %q, %v, want %q", got, err, released.Last)
	}
}
