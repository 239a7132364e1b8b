// Package project_test checks the repository as a whole: its directories, imports, names and links,
// and its API compatibility with earlier releases.
package project_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"
)

// TestMain runs the tests in the repository root, because their paths are relative to it.
func TestMain(m *testing.M) {
	if err := os.Chdir("../../.."); err != nil {
		log.Fatal(err)
	}
	os.Exit(m.Run())
}

// trackRoot tells Go's test cache about the directory change, which precedes its log of opened
// files. It would otherwise watch the wrong paths, and report a cached pass after an edit.
var trackRoot = sync.OnceFunc(func() { os.Chdir(".") })

const module = "github.com/consentd/consentd"

// sidecarLacks lists the packages that consentd-sidecar doesn't need and must not link.
var sidecarLacks = []string{
	module + "/store", module + "/cluster", module + "/lists", module + "/audit", module + "/people",
	module + "/console", module + "/bench", "github.com/hashicorp/raft",
	"github.com/cockroachdb/pebble", "time/tzdata",
}

// TestSidecarIsSmall checks that consentd-sidecar links neither the replica nor the other commands.
func TestSidecarIsSmall(t *testing.T) {
	packages, err := exec.Command("go", "list", "-buildvcs=false", "-deps",
		"./cmd/consentd-sidecar").Output()
	if err != nil {
		t.Fatal(err)
	}
	for name := range strings.FieldsSeq(string(packages)) {
		if slices.ContainsFunc(sidecarLacks, func(lacks string) bool { return isWithin(name, lacks) }) {
			t.Errorf("consentd-sidecar depends on %s, want no such dependency", name)
		}
	}
}

// TestRulesStartNoGoroutine checks the one purity rule that the linters can't express.
func TestRulesStartNoGoroutine(t *testing.T) {
	for _, file := range productFiles(goFiles(t), "consent") {
		for node := range ast.Preorder(file) {
			if start, ok := node.(*ast.GoStmt); ok {
				t.Errorf("found \"go %s\" in package consent, want no go statements",
					types.ExprString(start.Call))
			}
		}
	}
}

func isWithin(imported, tree string) bool {
	return imported == tree || strings.HasPrefix(imported, tree+"/")
}

// goFiles parses all Go files in the module, ignoring build constraints. The keys are paths
// relative to the repository root.
func goFiles(t *testing.T) map[string]*ast.File {
	t.Helper()
	files := map[string]*ast.File{}
	set := token.NewFileSet()
	err := filepath.WalkDir(".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if entry.IsDir() {
			if name != "." && isForeign(name) {
				return filepath.SkipDir
			}
			return nil
		}
		if filepath.Ext(name) != ".go" {
			return nil
		}
		file, err := parser.ParseFile(set, name, nil, 0)
		if err != nil {
			return err
		}
		files[filepath.ToSlash(name)] = file
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	return files
}

// isForeign reports whether dir is outside the module, because the go command ignores it or it
// contains another module.
func isForeign(dir string) bool {
	base := filepath.Base(dir)
	if strings.HasPrefix(base, ".") || strings.HasPrefix(base, "_") || base == "testdata" ||
		base == "node_modules" {
		return true
	}
	_, err := os.Stat(filepath.Join(dir, "go.mod"))
	return err == nil
}
