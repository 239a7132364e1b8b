package project_test

import (
	"fmt"
	"go/ast"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var (
	// codeSpan matches a one-word Markdown code span and its optional link to a Go file.
	codeSpan = regexp.MustCompile("`([\\w./]+)`(?:\\]\\(([\\w/]+\\.go)\\))?")
	goFile   = regexp.MustCompile(`(?:\.\./)*\b[a-zA-Z][\w/-]*\.go\b`)

	// otherFile matches the names of files that look like identifiers, such as policy.yaml.
	otherFile = regexp.MustCompile(`\.(proto|yaml|json)$`)
)

// TestContributingNamesCode checks that the functions and files mentioned in CONTRIBUTING.md and
// ARCHITECTURE.md exist, and that each link points to the file that declares the function.
func TestContributingNamesCode(t *testing.T) {
	declared, packages := map[string]string{}, map[string]bool{} // declared: name to file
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
				t.Errorf("the docs refer to file %s, which doesn't exist", name)
			}
		case otherFile.MatchString(name):
		case file == "" && (!qualified || !packages[pkg]):
		case declared[name] == "":
			t.Errorf("the docs refer to identifier %s, which doesn't exist", name)
		case file != "" && declared[name] != file:
			t.Errorf("link target for %s = %s, want %s", name, file, declared[name])
		case file != "":
			found++
		}
	}
	if found < 10 {
		t.Errorf("ARCHITECTURE.md links to %d functions, want at least 10", found)
	}
}

// receiverType returns a method's receiver type followed by a dot, or "" for a function.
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

// TestReadmesNameFiles checks that the files mentioned in each README.md exist.
func TestReadmesNameFiles(t *testing.T) {
	for _, name := range filesWithExtensions(t, ".md") {
		if filepath.Base(name) != "README.md" {
			continue
		}
		for _, file := range goFile.FindAllString(readText(t, name), -1) {
			if !isFile(file) && !isFile(filepath.Join(filepath.Dir(name), file)) {
				t.Errorf("%s refers to file %s, which doesn't exist", name, file)
			}
		}
	}
}

// TestFileMapsAreComplete checks that the two large flat packages list all their files, and that the
// CLI lists all its packages.
func TestFileMapsAreComplete(t *testing.T) {
	for _, tt := range []struct{ dir, heading, pattern, entry string }{
		{"internal/rules", "Files", "*.go", "`%s`"},
		{"internal/store", "Files", "*.go", "`%s`"},
		{"cmd", "Packages", "internal/cli", "](%s)"},
		{"cmd", "Packages", "internal/*/*", "](%s)"},
	} {
		_, fileMap, _ := strings.Cut(readText(t, tt.dir+"/README.md"), "\n## "+tt.heading+"\n")
		fileMap, _, _ = strings.Cut(fileMap, "\n## ")

		names, err := fs.Glob(os.DirFS(tt.dir), tt.pattern)
		if err != nil || len(names) == 0 {
			t.Fatalf("Glob(%s/%s) = %q, %v, want a match", tt.dir, tt.pattern, names, err)
		}
		for _, name := range names {
			if needsEntry(tt.dir, name) && !strings.Contains(fileMap, fmt.Sprintf(tt.entry, name)) {
				t.Errorf("%s/README.md lacks %s: add it under %q", tt.dir, name, tt.heading)
			}
		}
	}
}

// needsEntry reports whether the map in the README of dir has to list a file or directory.
func needsEntry(dir, name string) bool {
	switch {
	case name == "doc.go", strings.HasSuffix(name, "_test.go"):
		return false
	case isFile(filepath.Join(dir, name)):
		// The files of a subdirectory belong to that directory's entry.
		return !strings.Contains(name, "/")
	default:
		return !isForeign(filepath.Join(dir, name))
	}
}
