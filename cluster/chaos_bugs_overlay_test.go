package cluster

import (
	"encoding/json"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// The deliberate bugs wrap functions of the product, in a build of their own. bugsDir mirrors the
// module's folders. Its file cache/bugs.go has a method Cache.Reset, for example, which takes the
// place of the product's method. The product's method is then called soundReset.
//
// So a bug depends on the name and the signature of a function, and never on the text of its body.
// A function whose name begins with "deliberate" is a helper, and wraps nothing.
const bugsDir = "testdata/bugs"

// deliberateCode is added to each package that has a deliberate bug.
const deliberateCode = `package %s

import (
	"os"
	"time"
)

// deliberate reports whether a bug is enabled: the one in the environment variable CONSENTD_BUG.
func deliberate(bug string) bool { return os.Getenv("CONSENTD_BUG") == bug }

// deliberatePause waits long enough for an ordering bug to show.
func deliberatePause() { <-time.After(5 * time.Millisecond) }
`

// overlay has the contents of the files that a build adds or replaces, by their absolute paths.
type overlay map[string][]byte

// writeBugs returns a file for the flag -overlay of go, which adds the deliberate bugs.
func writeBugs(t *testing.T) (overlayFile string) {
	t.Helper()
	files := overlay{}
	var allBugs []byte

	err := fs.WalkDir(os.DirFS(bugsDir), ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		bugs, err := os.ReadFile(filepath.Join(bugsDir, name))
		if err != nil {
			return err
		}
		allBugs = append(allBugs, bugs...)

		packageDir, err := filepath.Abs(filepath.Join("..", filepath.Dir(name)))
		if err != nil {
			return err
		}
		return files.addBugs(packageDir, bugs)
	})
	if err != nil {
		t.Fatal(err)
	}

	for _, bug := range chaosBugs {
		if !strings.Contains(string(allBugs), fmt.Sprintf("deliberate(%q)", bug.name)) {
			t.Errorf("%s lacks the bug %q", bugsDir, bug.name)
		}
	}
	return files.write(t)
}

// addBugs adds a file with bugs to a package, and renames the functions that the file wraps.
func (o overlay) addBugs(packageDir string, bugs []byte) error {
	parsed, err := parser.ParseFile(token.NewFileSet(), "", bugs, parser.SkipObjectResolution)
	if err != nil {
		return fmt.Errorf("bugs for %s: %w", packageDir, err)
	}
	o[filepath.Join(packageDir, "deliberate_bugs.go")] = bugs
	o[filepath.Join(packageDir, "deliberate.go")] = fmt.Appendf(nil, deliberateCode, parsed.Name)

	unmatched := map[string]bool{}
	for _, function := range functionsOf(parsed) {
		if !strings.HasPrefix(function.Name.Name, "deliberate") {
			unmatched[qualifiedName(function)] = true
		}
	}

	paths, err := filepath.Glob(filepath.Join(packageDir, "*.go"))
	if err != nil {
		return err
	}
	for _, path := range paths {
		if strings.HasSuffix(path, "_test.go") {
			continue
		}
		if err := o.renameWrapped(path, unmatched); err != nil {
			return err
		}
	}

	for name := range unmatched {
		return fmt.Errorf("%s has no function %s any more: adapt its bug in %s",
			packageDir, name, bugsDir)
	}
	return nil
}

// renameWrapped renames the functions of a file that are in a set, and takes them out of the set.
func (o overlay) renameWrapped(path string, unmatched map[string]bool) error {
	code, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	positions := token.NewFileSet()
	parsed, err := parser.ParseFile(positions, path, code, parser.SkipObjectResolution)
	if err != nil {
		return err
	}

	// The last function comes first, so that the offsets of the others stay valid.
	for _, function := range slices.Backward(functionsOf(parsed)) {
		if !unmatched[qualifiedName(function)] {
			continue
		}
		delete(unmatched, qualifiedName(function))

		offset := positions.Position(function.Name.Pos()).Offset
		prefix := "sound" + strings.ToUpper(function.Name.Name[:1])
		code = slices.Replace(code, offset, offset+1, []byte(prefix)...)
		o[path] = code
	}
	return nil
}

func functionsOf(file *ast.File) []*ast.FuncDecl {
	var functions []*ast.FuncDecl
	for _, declaration := range file.Decls {
		if function, ok := declaration.(*ast.FuncDecl); ok {
			functions = append(functions, function)
		}
	}
	return functions
}

// qualifiedName returns a name such as "*Cache.Reset" or "commitSynced".
func qualifiedName(function *ast.FuncDecl) string {
	if function.Recv == nil {
		return function.Name.Name
	}
	return types.ExprString(function.Recv.List[0].Type) + "." + function.Name.Name
}

// write stores the files in a temporary folder, and returns the file that lists them for go.
func (o overlay) write(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	store := func(name string, content []byte) string {
		path := filepath.Join(dir, name)
		if err := os.WriteFile(path, content, 0o600); err != nil {
			t.Fatal(err)
		}
		return path
	}

	replace := map[string]string{}
	for path, code := range o {
		replace[path] = store(fmt.Sprintf("%d.go", len(replace)), code)
	}

	list, err := json.Marshal(map[string]any{"Replace": replace})
	if err != nil {
		t.Fatal(err)
	}
	return store("overlay.json", list)
}
