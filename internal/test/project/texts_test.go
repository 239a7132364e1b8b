package project_test

import (
	"go/ast"
	"go/token"
	"os"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// productFiles returns the non-test Go files in a directory and its subdirectories. It fails the
// test if there are none.
func productFiles(t *testing.T, files map[string]*ast.File, folder string) (found []*ast.File) {
	t.Helper()
	for name, file := range files {
		if isWithin(name, folder) && !strings.HasSuffix(name, "_test.go") {
			found = append(found, file)
		}
	}
	if len(found) == 0 {
		t.Errorf("%s has no Go files: update the directory in the test", folder)
	}
	return found
}

// stringOf returns the value of a string literal or concatenation. Non-literal operands become %v.
func stringOf(node ast.Node) (text string, isString bool) {
	switch n := node.(type) {
	case *ast.BasicLit:
		if text, err := strconv.Unquote(n.Value); n.Kind == token.STRING && err == nil {
			return text, true
		}
	case *ast.BinaryExpr:
		left, isLeft := stringOf(n.X)
		right, isRight := stringOf(n.Y)
		if n.Op == token.ADD && (isLeft || isRight) {
			return left + right, true
		}
	}
	return "%v", false
}

// textsOf returns the string literals in files, and the JSON or YAML keys of each struct.
func textsOf(files ...*ast.File) (texts []string, objects [][]string) {
	for _, file := range files {
		ast.Inspect(file, func(node ast.Node) bool {
			if text, isString := stringOf(node); isString {
				texts = append(texts, text)
			}
			if object, is := node.(*ast.StructType); is {
				var keys []string
				for _, field := range object.Fields.List {
					if field.Tag == nil {
						continue
					}
					tag, _ := stringOf(field.Tag)
					for _, format := range []string{"json", "yaml"} {
						key, _, _ := strings.Cut(reflect.StructTag(tag).Get(format), ",")
						keys = append(keys, key)
					}
				}
				objects = append(objects, keys)
			}
			return true
		})
	}
	return texts, objects
}

// TestTextsThatProgramsRead fails if a string listed in testdata/program_texts.txt has changed in
// the code. The file documents its own format.
func TestTextsThatProgramsRead(t *testing.T) {
	const list = "internal/test/project/testdata/program_texts.txt"
	content, err := os.ReadFile(list)
	if err != nil {
		t.Fatal(err)
	}
	files := goFiles(t)
	var folder string
	var texts, listed []string
	var objects [][]string
	for line := range strings.Lines(strings.ReplaceAll(string(content), "\n  ", " ")) {
		kind, rest, _ := strings.Cut(strings.TrimSpace(line), " ")
		items, missing := strings.Split(rest, ", "), []string(nil)
		without := func(has []string) []string {
			return slices.DeleteFunc(slices.Clone(items), func(item string) bool {
				return slices.Contains(has, item)
			})
		}
		switch kind {
		case "", "#":
		case "in":
			folder = rest
			texts, objects = textsOf(productFiles(t, files, folder)...)
		case "keys":
			missing = items
			for _, keys := range objects {
				if lacks := without(keys); len(lacks) < len(missing) {
					missing = lacks
				}
			}
		case "texts":
			missing = without(texts)
		case "begins":
			listed = append(listed, rest)
			if !slices.ContainsFunc(texts, func(s string) bool { return strings.HasPrefix(s, rest) }) {
				missing = []string{rest}
			}
		case "contains":
			if !strings.Contains(strings.Join(texts, "\n"), rest) {
				missing = []string{rest}
			}
		default:
			t.Errorf("%s: unknown directive: %s", list, line)
		}
		if len(missing) > 0 {
			t.Errorf("%s is missing %q, which programs may parse: restore it, or if the code has "+
				"moved, update this line of %s: %s", folder, missing, list, line)
		}
	}

	alerts, err := os.ReadFile("deploy/monitoring/alerts.yml")
	if err != nil {
		t.Fatal(err)
	}
	joined := strings.Join(strings.Fields(string(alerts)), " ")
	logLine := regexp.MustCompile(`\blogs? [\w ]*"(\w[^"]*)"`)
	for _, match := range logLine.FindAllStringSubmatch(joined, -1) {
		if !slices.Contains(listed, match[1]) {
			t.Errorf("an alert refers to the unlisted log message %q: add it to %s", match[1], list)
		}
	}
}
