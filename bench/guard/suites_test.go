package main

import (
	"errors"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/test/released"
	"github.com/consentd/consentd/internal/test/testlong"
)

func TestOnlyCIRequiresOtherPrograms(t *testing.T) {
	t.Setenv("PATH", t.TempDir())
	for ci, want := range map[string]int{"": len(comparisons) - 3, "true": len(comparisons)} {
		t.Setenv("CI", ci)
		if got := len(requiredComparisons(io.Discard)); got != want {
			t.Errorf("requiredComparisons() with CI=%q = %d rows, want %d", ci, got, want)
		}
	}
}

func TestWorkingTreeHasEverySuite(t *testing.T) {
	here := &side{tree: "../.."}
	for _, s := range slices.Concat(speedSuites, parallelSuites) {
		if !declares(t, here, s) {
			t.Errorf("%s has no benchmark %s: update the suite", s.pkg, s.pattern)
		}
	}
}

func TestLastReleaseHasEverySuite(t *testing.T) {
	testlong.SkipUnlessFull(t)
	tree, err := released.Sources(t.Context(), released.Last, t.TempDir())
	if errors.Is(err, released.ErrNoHistory) {
		t.Skip(err)
	} else if err != nil {
		t.Fatal(err)
	}

	release := &side{name: "the last release", tree: tree}
	for _, s := range speedSuites {
		if !declares(t, release, s) && !slices.ContainsFunc(unpairedBenchmarks, s.runs) {
			t.Errorf("the last release has no benchmark %s for %s: update formerDirs or "+
				"unpairedBenchmarks", s.pattern, s.pkg)
		}
	}
}

// declares reports whether a tree has the benchmark function of a suite.
func declares(t *testing.T, tree *side, s suite) bool {
	t.Helper()
	function, _, _ := strings.Cut(s.pattern, "/")
	declaration := "func " + strings.Trim(function, "^$") + "("

	files, err := filepath.Glob(filepath.Join(tree.tree, tree.dirOf(s.pkg), "*_test.go"))
	if err != nil {
		t.Fatal(err)
	}
	return slices.ContainsFunc(files, func(name string) bool {
		code, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		return strings.Contains(string(code), declaration)
	})
}

// TestMovedPackageKeepsItsName runs a benchmark from its former directory, and expects the result
// under the name that it has in the working tree.
func TestMovedPackageKeepsItsName(t *testing.T) {
	testlong.SkipUnlessFull(t)
	earlier := &side{name: "an earlier commit", tree: t.TempDir(), binaries: t.TempDir()}
	script := `echo 'module m' >go.mod && mkdir old &&
		echo 'package old; import "testing"; func BenchmarkGet(*testing.B) {}' >old/old_test.go`
	if _, err := output(t.Context(), earlier.tree, "sh", "-c", script); err != nil {
		t.Fatal(err)
	}
	formerDirs["internal/moved"] = "old"
	defer delete(formerDirs, "internal/moved")

	suites := []suite{{"internal/moved", "^BenchmarkGet$", "1x", "1"}}
	if err := earlier.link(t.Context(), suites, 0); err != nil {
		t.Fatal(err)
	}
	if got, err := earlier.run(t.Context(), suites, 1); err != nil || got["moved.Get"] == nil {
		t.Errorf("run() = %v, %v, want a result for moved.Get", got, err)
	}
}
