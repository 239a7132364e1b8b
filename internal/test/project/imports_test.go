// Package project_test checks the repository as a whole: its directories, imports, names and links,
// and the configuration of its checks.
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
	"path"
	"path/filepath"
	"regexp"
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
	module + "/internal/store", module + "/cluster", module + "/lists", module + "/bench",
	module + "/cmd/internal/backoffice", "github.com/hashicorp/raft",
	"github.com/cockroachdb/pebble", "time/tzdata",
}

// TestSidecarIsSmall checks that consentd-sidecar links neither the replica nor the other commands.
func TestSidecarIsSmall(t *testing.T) {
	sidecar := dependencies(t, "./cmd/consentd-sidecar")
	consentd := dependencies(t, "./cmd/consentd")

	for _, tree := range sidecarLacks {
		isInTree := func(name string) bool { return isWithin(name, tree) }
		if i := slices.IndexFunc(sidecar, isInTree); i >= 0 {
			t.Errorf("consentd-sidecar depends on %s, want no such dependency", sidecar[i])
		}
		if !slices.ContainsFunc(consentd, isInTree) {
			t.Errorf("consentd doesn't depend on %s either: update sidecarLacks", tree)
		}
	}
}

// dependencies returns the import paths of all packages that a program links.
func dependencies(t *testing.T, program string) []string {
	t.Helper()
	packages, err := exec.Command("go", "list", "-buildvcs=false", "-deps", program).Output()
	if err != nil {
		t.Fatal(err)
	}
	return strings.Fields(string(packages))
}

// TestRulesStartNoGoroutine checks the one purity rule that the linters can't express.
func TestRulesStartNoGoroutine(t *testing.T) {
	files := goFiles(t)
	for _, dir := range []string{"consent", "internal/rules", "internal/api/backend"} {
		for _, file := range productFiles(t, files, dir) {
			for node := range ast.Preorder(file) {
				if start, ok := node.(*ast.GoStmt); ok {
					t.Errorf("found \"go %s\" in package %s, want no go statements",
						types.ExprString(start.Call), file.Name)
				}
			}
		}
	}
}

// TestPackagesHaveAComment also covers the packages that have only tests, which the linters skip.
func TestPackagesHaveAComment(t *testing.T) {
	hasComment := map[string]bool{}
	for name, file := range goFiles(t) {
		dir := path.Dir(name)
		hasComment[dir] = hasComment[dir] || documentsPackage(file)
	}

	for dir, ok := range hasComment {
		if !ok {
			t.Errorf("%s has no package comment: add one that states the package's job", dir)
		}
	}
}

// documentsPackage reports whether a file has the package comment. A library's comment
// begins with the package's name, so a comment that predates a rename doesn't count.
func documentsPackage(file *ast.File) bool {
	name := strings.TrimSuffix(file.Name.Name, "_test")
	if name == "main" {
		return file.Doc.Text() != ""
	}
	return regexp.MustCompile(`^Package ` + name + `(_test)?\s`).MatchString(file.Doc.Text())
}

func isWithin(imported, tree string) bool {
	return imported == tree || strings.HasPrefix(imported, tree+"/")
}

// goFiles returns all Go files in the module, ignoring build constraints. The keys are paths
// relative to the repository root. All tests share the result, and must not change it.
func goFiles(t *testing.T) map[string]*ast.File {
	t.Helper()
	files, err := parseModule()
	if err != nil {
		t.Fatal(err)
	}
	return files
}

var parseModule = sync.OnceValues(func() (map[string]*ast.File, error) {
	trackRoot()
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
		file, err := parser.ParseFile(set, name, nil,
			parser.ParseComments|parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		files[filepath.ToSlash(name)] = file
		return nil
	})
	return files, err
})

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
