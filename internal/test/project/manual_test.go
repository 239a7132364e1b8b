package project_test

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/test/testrace"
)

// releasedPages can't be renamed, because released error messages, help texts and alerts refer to
// them.
var releasedPages = []string{
	"ads.md", "alternatives.md", "audiences.md", "benchmarking.md", "capacity.md", "cli.md",
	"cluster.md", "comparing.md", "console.md", "decisions.md", "errors.md", "event-reference.md",
	"events.md", "grpc.md", "http.md", "lists.md", "migrate.md", "performance.md", "policy-keys.md",
	"policy.md", "proxies.md", "quickstart.md", "repair.md", "retention.md", "scaling.md",
	"security.md", "upgrading.md",
}

func readText(t *testing.T, name string) string {
	t.Helper()
	trackRoot()
	text, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// filesWithExtensions returns the project's own files that have one of the extensions.
func filesWithExtensions(t *testing.T, extensions ...string) (names []string) {
	t.Helper()
	trackRoot()
	err := filepath.WalkDir(".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && name != "." && isForeign(name):
			return filepath.SkipDir
		case slices.Contains(extensions, filepath.Ext(name)):
			names = append(names, name)
		}
		return nil
	})
	if err != nil || len(names) == 0 {
		t.Fatalf("searching for %v files = %d files, %v, want at least one",
			extensions, len(names), err)
	}
	return names
}

// headings returns the headings of a page in lowercase, one per line.
func headings(t *testing.T, page string) string {
	t.Helper()
	found := regexp.MustCompile(`(?m)^#+ .*`).FindAllString(readText(t, page), -1)
	return strings.ToLower(strings.Join(found, "\n"))
}

func TestIndexListsAllPages(t *testing.T) {
	index := readText(t, "docs/README.md")
	for _, name := range filesWithExtensions(t, ".md") {
		page, isInManual := strings.CutPrefix(filepath.ToSlash(name), "docs/")
		if isInManual && page != "README.md" && !strings.Contains(index, "("+page+")") {
			t.Errorf("docs/README.md doesn't list %s: add it to one of the groups", page)
		}
	}
}

// TestCitedPagesExist checks that the pages and sections cited in errors, help texts, alerts and
// configuration files exist.
func TestCitedPagesExist(t *testing.T) {
	testrace.Skip(t)
	for _, page := range releasedPages {
		if _, err := os.Stat("docs/" + page); err != nil {
			t.Errorf("page cited by a released version is missing: %v", err)
		}
	}

	// A citation is a path, optionally preceded by a quoted heading or followed by an anchor.
	citation := regexp.MustCompile(
		`(?:"([A-Z][\w ,-]*?)\\?" in )?\b((?:docs|deploy)/[\w/-]+\.md)(?:#([\w-]+))?`)
	lineBreak := regexp.MustCompile(`\n\s*(?:#|//)?\s*`)
	sources := filesWithExtensions(t, ".go", ".proto", ".yaml", ".yml", ".json", ".py", ".txt")
	citations := 0
	for _, name := range sources {
		text := lineBreak.ReplaceAllString(readText(t, name), " ")
		for _, match := range citation.FindAllStringSubmatch(text, -1) {
			citations++
			heading, page, anchor := strings.ToLower(match[1]), match[2], match[3]

			content, err := os.ReadFile(page)
			switch {
			case err != nil:
				t.Errorf("%s cites a missing page: %v", name, err)
			case !strings.Contains(headings(t, page), heading):
				t.Errorf("%s cites the missing section %q of %s", name, match[1], page)
			case anchor != "" && !slices.Contains(anchors(string(content)), anchor):
				t.Errorf("%s cites the missing section #%s of %s", name, anchor, page)
			}
		}
	}
	if citations == 0 {
		t.Error("found no citations, want at least one")
	}
}
