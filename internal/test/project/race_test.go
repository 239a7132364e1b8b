package project_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"path"
	"regexp"
	"strings"
	"testing"
)

var (
	raceMarker = regexp.MustCompile(`^testrace\.Skip$`)

	// concurrency matches the ways in which a test starts a goroutine or an instrumented server.
	concurrency = regexp.MustCompile(`^(go|.*\.(Go|AfterFunc|Serve|NewServer)` +
		`|(synctest|httptest|consenttest|watchtest|testparallel)\.\w+` +
		`|clitest\.(Checked|Start\w+|\w+Server)` +
		`|cluster\.Open|client\.(Dial|New\w*)|testnet\.\w*Proxy` +
		`|((server|cluster|console)\.)?New)$`)
)

func TestRaceDetectorSkipsNoConcurrentTest(t *testing.T) {
	packages := map[string]references{}
	for name, file := range goFiles(t) {
		if strings.HasSuffix(name, "_test.go") {
			dir := path.Dir(name)
			if packages[dir] == nil {
				packages[dir] = references{}
			}
			packages[dir].add(file)
		}
	}

	skipped := 0
	for dir, refs := range packages {
		for name := range refs {
			if !strings.HasPrefix(name, "Test") || refs.pathTo(raceMarker, name) == "" {
				continue
			}
			skipped++
			if calls := refs.pathTo(concurrency, name); calls != "" {
				t.Errorf("%s: %s needs the race detector: remove testrace.Skip", dir, calls)
			}
		}
	}
	if skipped == 0 {
		t.Error("found no call of testrace.Skip, want at least one")
	}
}

func TestConcurrencyIsFoundInHelpers(t *testing.T) {
	file, err := parser.ParseFile(token.NewFileSet(), "", `package p
		func TestPlain() { clitest.Plain.Replica(); errors.New(""); TestPlain() }
		func TestGroup() { writers.Go(write) }
		func TestMethod() { site{}.start() }
		func (site) start() { go write() }
		func TestTable() { jobs[0]() }
		var jobs = []func(){serve}
		func serve() { clitest.Checked.Replica() }`, 0)
	if err != nil {
		t.Fatal(err)
	}
	refs := references{}
	refs.add(file)

	for test, want := range map[string]string{
		"TestPlain":  "",
		"TestGroup":  "TestGroup > writers.Go",
		"TestMethod": "TestMethod > .start > go",
		"TestTable":  "TestTable > jobs > serve > clitest.Checked",
	} {
		if got := refs.pathTo(concurrency, test); got != want {
			t.Errorf("pathTo(%s) = %q, want %q", test, got, want)
		}
	}
}

// references maps each function, variable and method (as ".name") of a package's tests to the names
// that it uses, and to "go" for a go statement. Methods of the same name share an entry, which errs
// toward running the race detector.
type references map[string][]string

func (r references) add(file *ast.File) {
	ast.Inspect(file, func(node ast.Node) bool {
		switch decl := node.(type) {
		case *ast.FuncDecl:
			name := decl.Name.Name
			if decl.Recv != nil {
				name = "." + name
			}
			r.addUses(name, decl.Body)
		case *ast.ValueSpec:
			for _, name := range decl.Names {
				r.addUses(name.Name, decl)
			}
		default:
			return true
		}
		return false
	})
}

func (r references) addUses(name string, code ast.Node) {
	ast.Inspect(code, func(node ast.Node) bool {
		switch use := node.(type) {
		case *ast.GoStmt:
			r[name] = append(r[name], "go")
		case *ast.Ident:
			r[name] = append(r[name], use.Name)
		case *ast.SelectorExpr:
			r[name] = append(r[name], types.ExprString(use), "."+use.Sel.Name)
			r.addUses(name, use.X)
			return false
		}
		return true
	})
}

// pathTo returns the shortest chain of uses from start to a name that matches target, or "".
func (r references) pathTo(target *regexp.Regexp, start string) string {
	paths := map[string]string{start: start}
	for queue := []string{start}; len(queue) > 0; queue = queue[1:] {
		name := queue[0]
		if target.MatchString(name) {
			return paths[name]
		}
		for _, used := range r[name] {
			if paths[used] == "" {
				paths[used] = paths[name] + " > " + used
				queue = append(queue, used)
			}
		}
	}
	return ""
}
