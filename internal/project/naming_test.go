package project_test

import (
	"go/ast"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var (
	// codeSpan matches a single word of code, and the Go file that it links to.
	codeSpan = regexp.MustCompile("`([\\w./]+)`(?:\\]\\(([\\w/]+\\.go)\\))?")
	goFile   = regexp.MustCompile(`[\w/]+\.go\b`)
)

// TestContributingNamesCode: the functions and files that CONTRIBUTING.md and ARCHITECTURE.md name
// exist, and each linked function is in the file that its link leads to.
func TestContributingNamesCode(t *testing.T) {
	declared, packages := map[string]string{}, map[string]bool{} // declared has the files
	for path, file := range goFiles(t) {
		pkg := file.Name.Name
		packages[pkg] = true
		for _, decl := range file.Decls {
			switch d := decl.(type) {
			case *ast.FuncDecl:
				declared[pkg+"."+receiverType(d)+d.Name.Name] = path
			case *ast.GenDecl:
				for _, spec := range d.Specs {
					if s, is := spec.(*ast.TypeSpec); is {
						declared[pkg+"."+s.Name.Name] = path
					}
					if s, is := spec.(*ast.ValueSpec); is {
						declared[pkg+"."+s.Names[0].Name] = path
					}
				}
			}
		}
	}
	var page []byte
	for _, name := range []string{"CONTRIBUTING.md", "ARCHITECTURE.md"} {
		text, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		page = append(page, text...)
	}

	found := 0
	for _, span := range codeSpan.FindAllSubmatch(page, -1) {
		name, file := string(span[1]), string(span[2])
		pkg, _, qualified := strings.Cut(name, ".")
		switch {
		case strings.HasSuffix(name, ".go"):
			if strings.Contains(name, "/") && !isFile(name) {
				t.Errorf("a page names the file %s, which doesn't exist", name)
			}
		case file == "" && (!qualified || !packages[pkg]):
		case declared[name] == "":
			t.Errorf("a page names %s, which doesn't exist", name)
		case file != "" && declared[name] != file:
			t.Errorf("a page looks for %s in %s, but it is in %s", name, file, declared[name])
		case file != "":
			found++
		}
	}
	if found < 10 {
		t.Errorf("ARCHITECTURE.md links only %d functions: its paths are gone", found)
	}
}

// receiverType returns the name of a method's type and a dot, and nothing for a function.
func receiverType(d *ast.FuncDecl) string {
	if d.Recv == nil {
		return ""
	}
	kind := d.Recv.List[0].Type
	for {
		switch k := kind.(type) {
		case *ast.StarExpr:
			kind = k.X
		case *ast.IndexExpr:
			kind = k.X
		case *ast.IndexListExpr:
			kind = k.X
		case *ast.Ident:
			return k.Name + "."
		default:
			return ""
		}
	}
}

// TestDesignNamesFiles: the files that a package's DESIGN.md names exist.
func TestDesignNamesFiles(t *testing.T) {
	pages, err := filepath.Glob("*/DESIGN.md")
	if err != nil || len(pages) == 0 {
		t.Fatalf("%d pages, %v", len(pages), err)
	}
	for _, name := range pages {
		page, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		for _, match := range goFile.FindAll(page, -1) {
			file := string(match)
			if !isFile(file) && !isFile(filepath.Join(filepath.Dir(name), file)) {
				t.Errorf("%s names %s, which doesn't exist", name, file)
			}
		}
	}
}
