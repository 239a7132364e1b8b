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
	"regexp"
	"slices"
	"strings"
	"testing"
)

// bugsDir holds the deliberate bugs, which wrap production functions in a separate build. It
// mirrors the module's directory layout. For example, its cache/bugs.go defines Cache.Reset, which
// replaces the production method, and the original is renamed to soundReset.
//
// A bug therefore depends only on a function's name and signature, not on its body. Functions with
// the prefix "deliberate" are helpers rather than wrappers.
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

// overlay maps absolute paths to the contents of the files that a build adds or replaces.
type overlay map[string][]byte

// writeBugs writes a file for "go build -overlay" that adds the deliberate bugs, and returns its
// path.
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

	expectBugsOfTable(t, string(allBugs))
	return files.write(t)
}

// expectBugsOfTable checks that the code implements exactly the bugs in chaosBugs.
func expectBugsOfTable(t *testing.T, code string) {
	t.Helper()
	bugSwitch := regexp.MustCompile(`deliberate\("(.*?)"\)`)
	unlisted := map[string]bool{}
	for _, call := range bugSwitch.FindAllStringSubmatch(code, -1) {
		unlisted[call[1]] = true
	}

	for _, bug := range chaosBugs {
		if !unlisted[bug.name] {
			t.Errorf("%s has no implementation of bug %q", bugsDir, bug.name)
		}
		delete(unlisted, bug.name)
	}
	for name := range unlisted {
		t.Errorf("no test enables bug %q: add it to chaosBugs", name)
	}
}

// addBugs adds a file with bugs to a package, and renames the functions that the file wraps.
func (o overlay) addBugs(packageDir string, bugs []byte) error {
	parsed, err := parser.ParseFile(token.NewFileSet(), "", bugs, parser.SkipObjectResolution)
	if err != nil {
		return fmt.Errorf("parsing bugs for %s: %w", packageDir, err)
	}
	o[filepath.Join(packageDir, "deliberate_bugs.go")] = bugs
	o[filepath.Join(packageDir, "deliberate.go")] = fmt.Appendf(nil, deliberateCode, parsed.Name)

	unmatched := map[string]bool{}
	for _, function := range functionsOf(parsed) {
		if !strings.HasPrefix(function.Name.Name, "deliberate") {
			unmatched[signature(function)] = true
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
		return fmt.Errorf("%s no longer defines %s: update its wrapper in %s",
			packageDir, name, bugsDir)
	}
	return nil
}

// renameWrapped renames each function in the file that is listed in unmatched, and deletes it from
// unmatched.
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

	// Iterate in reverse so that earlier offsets stay valid.
	for _, function := range slices.Backward(functionsOf(parsed)) {
		if !unmatched[signature(function)] {
			continue
		}
		delete(unmatched, signature(function))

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

// signature returns a function's name and types, such as "(*Store) isApplied(uint64) (bool)".
func signature(function *ast.FuncDecl) string {
	return fmt.Sprintf("(%s) %s(%s) (%s)", typesOf(function.Recv), function.Name,
		typesOf(function.Type.Params), typesOf(function.Type.Results))
}

func typesOf(fields *ast.FieldList) string {
	if fields == nil {
		return ""
	}

	var all []string
	for _, field := range fields.List {
		for range max(1, len(field.Names)) {
			all = append(all, types.ExprString(field.Type))
		}
	}
	return strings.Join(all, ", ")
}

// write stores the files in a temporary directory and returns the path of the overlay JSON file.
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
