package project_test

import (
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// privatePhrase is a phrase that only the authors understand.
type privatePhrase struct {
	word    string // is in every match, and saves running the pattern on most texts
	pattern string // for text in lower case
	write   string
}

var privatePhrases = []privatePhrase{
	{`"no"`, `\b(an?|the|each|every|any|this|that|later|earlier|newer|older|their|its|s) "no"|"no"s`,
		"opt-out, blocking event or denial"},
	{"a no", `\ba no[.,:;]`, "opt-out, blocking event or denial"},
	{`"yes"`, `\b(a|later|earlier) "yes"`, "consent"},
	{" against", `\b(stands?|stood|standing) against`, "is stronger than"},
	{"s nothing", `\b(opens|ends) nothing`, "has no effect"},
	{"n't count", `n't count[.,:;]`, "is ignored"},
	{"count", `\bcounts? (too|for all|under)\b`, "applies"},
	{"mend", `\bmend(s|ed)?\b`, "fix"},
	{"void", `\bvoid\b`, "invalid"},
	{"row", `\brows? \d+( (to|and|or) \d+)? (den(y|ies)|allows?|of the decision)\b`, "the reason"},
}

// codePhrases are names in the source code. Go comments and DESIGN.md files may have them.
var codePhrases = []privatePhrase{
	{"near cache", `near cache`, "a sidecar, or a cache in the program"},
	{"subject", `\b(an?|the|this|each|every|one|whole|same|linked) subject` +
		`('s|[.,:;]|$| (is|has|was)\b)|\b(of|all|many|for|d|\d+) subjects\b`, "person or id"},
}

// fixedValues have private words, and stay because programs read them in JSON. People see others.
var fixedValues = []string{
	`only a "no"`, `another channel (only a "no" counts)`, `a "no" counts`, `a "no"`,
}

// TestProgramIsPlain looks for private words in the strings and comments of the product, in the
// comments of the protos, and in the DESIGN.md files. docs/terms.md has the words to use.
func TestProgramIsPlain(t *testing.T) {
	forUsers := slices.Concat(privatePhrases, codePhrases)
	check := func(name, text string, words []privatePhrase) {
		if slices.Contains(fixedValues, text) {
			return
		}
		text = strings.ToLower(strings.Join(strings.Fields(text), " "))
		for _, w := range words {
			if !strings.Contains(text, w.word) {
				continue
			}
			for _, at := range regexp.MustCompile(w.pattern).FindAllStringIndex(text, -1) {
				t.Errorf("%s: ...%s...: write %s", name, text[max(at[0]-20, 0):min(at[1]+20, len(text))],
					w.write)
			}
		}
	}
	for name := range goFiles(t) {
		if strings.HasSuffix(name, "_test.go") || strings.HasSuffix(name, ".pb.go") {
			continue
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.ParseComments)
		if err != nil {
			t.Fatal(err)
		}
		for _, comment := range file.Comments {
			check(name, comment.Text(), privatePhrases)
		}
		ast.Inspect(file, func(node ast.Node) bool {
			text, isString := stringOf(node)
			if isString {
				check(name, text, forUsers)
			}
			return !isString
		})
	}
	for _, pattern := range []string{"*/DESIGN.md", "*/*/DESIGN.md", "proto/consent/v1/*.proto"} {
		names, err := filepath.Glob(pattern)
		if err != nil || len(names) == 0 {
			t.Fatalf("%s: %d files, %v", pattern, len(names), err)
		}
		for _, name := range names {
			text, err := os.ReadFile(name)
			if err != nil {
				t.Fatal(err)
			}
			if filepath.Ext(name) == ".proto" {
				check(name, strings.ReplaceAll(string(text), "//", ""), forUsers)
			} else {
				check(name, string(text), privatePhrases)
			}
		}
	}
}
