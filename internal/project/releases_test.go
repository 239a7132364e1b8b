package project_test

import (
	"errors"
	"fmt"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"os"
	"os/exec"
	"strings"
	"testing"

	"github.com/consentd/consentd/cluster/chaos/released"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testrelease"
)

// TestExportedNamesOfReleases generates a program that uses every exported name of a release with
// its released type, and type-checks the program against the current packages.
func TestExportedNamesOfReleases(t *testing.T) {
	testlong.SkipUnlessFull(t)
	for _, release := range testrelease.Compared("0.1.0") {
		sources, err := released.Sources(t.Context(), release.Commit, t.TempDir())
		if errors.Is(err, released.ErrNoHistory) {
			t.Skip(err)
		}
		before, paths := exportData(t, sources)
		today, _ := exportData(t, ".")
		for _, path := range paths {
			pkg, err := before.Import(path)
			if err != nil {
				t.Fatal(err)
			}
			program, fset := usesOf(pkg), token.NewFileSet()
			file, err := parser.ParseFile(fset, path, program, 0)
			if err != nil {
				t.Fatal(err)
			}
			config := types.Config{Importer: today, Error: func(err error) {
				if e := new(types.Error); errors.As(err, e) && !e.Soft { // e.g. unused imports are soft
					line := strings.Split(program, "\n")[fset.Position(e.Pos).Line-1]
					t.Errorf("%s: incompatible API change since release %s: %s\n%s",
						path, release.Version, e.Msg, line)
				}
			}}
			_, _ = config.Check("uses", fset, []*ast.File{file}, nil)
		}
	}
}

// exportData builds the packages in dir. It returns an importer for them and the import paths of
// the public packages.
func exportData(t *testing.T, dir string) (packages types.Importer, public []string) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "go", "list", "-trimpath", "-buildvcs=false", "-export",
		"-deps", "-f", "{{.ImportPath}} {{.Name}} {{.DepOnly}} {{.Export}}", "./...")
	cmd.Dir = dir
	out, err := cmd.Output()
	if err != nil {
		t.Fatal(err)
	}
	files := map[string]string{}
	for line := range strings.Lines(string(out)) {
		fields := strings.Fields(line)
		files[fields[0]] = fields[len(fields)-1]
		hasCode := len(fields) == 4 // false for test-only packages
		if hasCode && fields[1] != "main" && fields[2] == "false" && !strings.Contains(line, "/internal/") {
			public = append(public, fields[0])
		}
	}
	open := func(path string) (io.ReadCloser, error) { return os.Open(files[path]) }
	return importer.ForCompiler(token.NewFileSet(), "gc", open), public
}

// usesOf returns a program that uses the exported names of a package.
func usesOf(pkg *types.Package) string {
	var imports, uses strings.Builder
	names := map[*types.Package]string{}
	qualify := func(p *types.Package) string {
		if names[p] == "" {
			names[p] = fmt.Sprint(p.Name(), len(names))
			fmt.Fprintf(&imports, "import %s %q\n", names[p], p.Path())
		}
		return names[p]
	}
	use := func(value string, o types.Object) {
		// The type of an unexported member may be in an internal package that has moved.
		if !o.Exported() {
			return
		}

		typed := types.TypeString(types.Default(o.Type()), qualify)
		typed = strings.ReplaceAll(typed, "#", "") // as in "#rv1 error"
		// Generic functions can't be used as values, and oneof types aren't exported.
		if !strings.HasPrefix(typed, "func[") && !strings.Contains(typed, ".is") {
			fmt.Fprintf(&uses, "var _ %s = %s.%s\n", typed, value, o.Name())
		}
	}
	for _, name := range pkg.Scope().Names() {
		object := pkg.Scope().Lookup(name)
		if _, isType := object.(*types.TypeName); !isType {
			use(qualify(pkg), object)
		} else if object.Exported() {
			fmt.Fprintf(&uses, "func _(x %s.%s) {\n", qualify(pkg), name)
			useMembers(object.Type(), use)
			fmt.Fprintln(&uses, "}")
		}
	}
	return "package uses\n" + imports.String() + uses.String()
}

// useMembers calls use for each field and method of x, a variable of type t.
func useMembers(t types.Type, use func(string, types.Object)) {
	if fields, ok := t.Underlying().(*types.Struct); ok {
		for field := range fields.Fields() {
			use("x", field)
		}
	}
	if !types.IsInterface(t) {
		t = types.NewPointer(t)
	}
	for method := range types.NewMethodSet(t).Methods() {
		use("x", method.Obj())
	}
}
