package project_test

import (
	"go/ast"
	"go/types"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/test/testexec"
	"github.com/consentd/consentd/internal/test/testlong"
)

// TestMakeUsesTheCache checks which packages a second make test runs again.
func TestMakeUsesTheCache(t *testing.T) {
	testlong.SkipUnlessFull(t)
	const plain = "internal/lib/suggest"
	isCached := func(pkg, setting string) bool {
		t.Helper()
		var out []byte
		for range 2 {
			var err error
			out, err = testexec.Command("make", "test", "PKGS=./"+pkg,
				"LONG=", "RACE=", "COUNT=", "CI=", "SEED=1", setting).CombinedOutput()
			if err != nil {
				t.Fatalf("make test PKGS=./%s %s: %v\n%s", pkg, setting, err, out)
			}
		}
		return strings.Contains(string(out), "(cached)")
	}

	for _, tt := range []struct {
		pkg, setting string
		want         bool
	}{
		{plain, "SEED=1", true},
		{plain, "SEED=0", false},
		{plain, "COUNT=1", false},
		{plain, "CI=true", false},
		{execHelper, "SEED=1", false},
		{"internal/lib/localserver", "SEED=1", false},
	} {
		if got := isCached(tt.pkg, tt.setting); got != tt.want {
			t.Errorf("make test PKGS=./%s %s: cached = %t, want %t",
				tt.pkg, tt.setting, got, tt.want)
		}
	}
}

// execHelper reads PATH, and its tests need plain commands.
const execHelper = "internal/test/testexec"

// pathReaders lists the packages whose non-test code reads PATH in a way that
// TestChildProcessesDependOnPath can't see.
var pathReaders = []string{
	"bench/guard",                 // passes bare names
	"bench/scale",                 // runs a program that its tests build with go
	"cmd/internal/cli/consolecmd", // passes bare names
	"internal/lib/localserver",    // calls os.Getenv
	"internal/test/released",      // passes bare names
}

// TestChildProcessesDependOnPath checks that PATH is read wherever a process is started, because
// make test may take any other result from the cache. Package exec reads it for a bare name.
func TestChildProcessesDependOnPath(t *testing.T) {
	starter := regexp.MustCompile(`^(exec\.Command(Context)?|\w+\.(StartProcess|ForkExec))$`)
	bareName := regexp.MustCompile(`^"[\w-]+"$`)

	for name, file := range goFiles(t) {
		dir := path.Dir(name)
		isTest := strings.HasSuffix(name, "_test.go")
		if dir == execHelper || slices.Contains(pathReaders, dir) && !isTest {
			continue
		}
		for node := range ast.Preorder(file) {
			call, ok := node.(*ast.CallExpr)
			if !ok {
				continue
			}
			function, ok := call.Fun.(*ast.SelectorExpr)
			if !ok || !starter.MatchString(types.ExprString(function)) {
				continue
			}
			program := call.Args[0]
			if function.Sel.Name == "CommandContext" {
				program = call.Args[1]
			}
			if text := types.ExprString(program); !bareName.MatchString(text) {
				t.Errorf("%s starts %s without reading PATH: use testexec.Command", name, text)
			}
		}
	}
}

// TestNoFileIsReadBeforeTheTests rejects reads in TestMain, in init and in the initializers of
// variables, because Go's test cache records only the files that are read during m.Run.
func TestNoFileIsReadBeforeTheTests(t *testing.T) {
	reader := regexp.MustCompile(`^(os\.(Open\w*|ReadFile|ReadDir|DirFS)|filepath\.(Glob|Walk\w*)` +
		`|(test)?exec\.Command\w*)$`)
	packages := map[string]references{}
	early := map[string][]ast.Node{}
	for name, file := range goFiles(t) {
		dir := path.Dir(name)
		isTestCode := strings.HasSuffix(name, "_test.go") || isWithin(dir, "internal/test")
		if !isTestCode || dir == execHelper {
			continue
		}
		if packages[dir] == nil {
			packages[dir] = references{}
		}
		packages[dir].add(file)
		for _, decl := range file.Decls {
			f, isFunc := decl.(*ast.FuncDecl)
			if !isFunc || f.Name.Name == "TestMain" || f.Name.Name == "init" {
				early[dir] = append(early[dir], calledBy(decl)...)
			}
		}
	}

	for dir, refs := range packages {
		for _, function := range early[dir] {
			refs.addUses("initialization", function)
		}
		if calls := refs.pathTo(reader, "initialization"); calls != "" {
			t.Errorf("%s: %s precedes the tests: defer it with sync.OnceValue", dir, calls)
		}
	}
}

// calledBy returns the functions that code calls, except from within its function literals.
func calledBy(code ast.Node) (functions []ast.Node) {
	ast.Inspect(code, func(node ast.Node) bool {
		if call, ok := node.(*ast.CallExpr); ok {
			functions = append(functions, call.Fun)
		}
		_, isLiteral := node.(*ast.FuncLit)
		return !isLiteral
	})
	return functions
}
