package project_test

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// A tool in the main module would add its dependencies to every program that imports the client.
func TestToolsStayOutOfTheModule(t *testing.T) {
	main := readModule(t, "go.mod")
	if len(main.tools) > 0 {
		t.Errorf("go.mod declares tools %v, want none: move them to tools/go.mod", main.tools)
	}
	tools := readModule(t, "tools/go.mod")
	if len(tools.tools) == 0 {
		t.Error("tools/go.mod declares no tools, want at least one")
	}
	for _, tool := range tools.tools {
		if isWithin(tool, module) {
			continue
		}
		home := tools.moduleOf(tool)
		if home == "" {
			t.Errorf("tools/go.mod is missing a requirement for tool %s", tool)
		}
		if version, found := main.requires[home]; found {
			t.Errorf("go.mod requires %s %s, which provides tool %s, want it only in tools/go.mod",
				home, version, tool)
		}
	}
}

// A patch version in the go directive would be forced on every program that imports the client.
func TestModuleAsksForNoPatchRelease(t *testing.T) {
	text, err := os.ReadFile("go.mod")
	if err != nil {
		t.Fatal(err)
	}
	if line := regexp.MustCompile(`(?m)^go .*$`).Find(text); !regexp.MustCompile(
		`^go \d+\.\d+\.0$`,
	).Match(line) {
		t.Errorf("go directive = %q, want a .0 version: put the patch version in the toolchain "+
			"directive", line)
	}
}

// TestRivalsStayOutOfTheModule checks that only the benchmark modules depend on competing products.
func TestRivalsStayOutOfTheModule(t *testing.T) {
	main := readModule(t, "go.mod")
	for home, rivals := range map[string][]string{
		"bench/rivals/go.mod": {
			"github.com/maypok86/otter/v2", "github.com/Yiling-J/theine-go",
			"github.com/redis/go-redis/v9", "go.etcd.io/etcd/client/v3",
		},
		"bench/peers/go.mod": {
			"github.com/openfga/go-sdk", "github.com/authzed/authzed-go",
			"github.com/cerbos/cerbos/api/genpb",
		},
	} {
		module := readModule(t, home)
		for _, rival := range rivals {
			if module.requires[rival] == "" {
				t.Errorf("%s is missing a requirement for %s", home, rival)
			}
			if version, found := main.requires[rival]; found {
				t.Errorf("go.mod requires %s %s, want it only in %s", rival, version, home)
			}
		}
	}
}

// Generated code needs the library version that it was generated for.
func TestGeneratorMatchesTheLibrary(t *testing.T) {
	const library = "google.golang.org/protobuf"
	runs, generates := readModule(t, "go.mod").requires[library], readModule(
		t, "tools/protoc/go.mod",
	).requires[library]
	if runs != "" && runs != generates {
		t.Errorf("%s is %s in go.mod and %s in tools/protoc/go.mod, want the same version",
			library, runs, generates)
	}
}

// link matches a Markdown link and its target.
var link = regexp.MustCompile(`\]\(([^)\s]+)\)`)

// anchors returns the anchors that GitHub generates for a page's headings.
func anchors(page string) (all []string) {
	for _, heading := range regexp.MustCompile("(?m)^#+ (.*)$").FindAllStringSubmatch(page, -1) {
		text := regexp.MustCompile(`\[([^]]*)\]\([^)]*\)`).ReplaceAllString(heading[1], "$1")
		text = regexp.MustCompile(`[^\w\- ]`).ReplaceAllString(strings.ToLower(text), "")
		all = append(all, strings.ReplaceAll(text, " ", "-"))
	}
	return all
}

// TestLinks checks that relative links point to existing files and headings.
func TestLinks(t *testing.T) {
	seen := 0
	for _, name := range filesWithExtensions(t, ".md") {
		for _, match := range link.FindAllStringSubmatch(readText(t, name), -1) {
			target, anchor, _ := strings.Cut(match[1], "#")
			if strings.Contains(target, "://") {
				continue
			}
			seen++
			if target = filepath.Join(filepath.Dir(name), target); match[1][0] == '#' {
				target = name
			}
			text, err := os.ReadFile(target)
			if _, missing := os.Stat(target); missing != nil || anchor != "" &&
				(err != nil || !slices.Contains(anchors(string(text)), anchor)) {
				t.Errorf("%s: broken link to %s", name, match[1])
			}
		}
	}
	if seen == 0 {
		t.Error("found no relative links, want at least one")
	}
}

// modFile is the part of a go.mod file that these tests use.
type modFile struct {
	requires map[string]string // module → version
	tools    []string          // package paths
}

// moduleOf returns the required module that contains a package, or "".
func (m modFile) moduleOf(pkg string) string {
	longest := ""
	for name := range m.requires {
		if isWithin(pkg, name) && len(name) > len(longest) {
			longest = name
		}
	}
	return longest
}

func readModule(t *testing.T, name string) modFile {
	t.Helper()
	text, err := os.ReadFile(name)
	if err != nil {
		t.Fatal(err)
	}
	m := modFile{requires: map[string]string{}}
	block := ""
	for line := range strings.Lines(string(text)) {
		line, _, _ = strings.Cut(line, "//")
		words := strings.Fields(line)
		switch {
		case len(words) == 0:
			continue
		case len(words) == 2 && words[1] == "(":
			block = words[0]
			continue
		case words[0] == ")":
			block = ""
			continue
		case block != "":
			words = append([]string{block}, words...)
		}
		switch {
		case words[0] == "require" && len(words) >= 3:
			m.requires[words[1]] = words[2]
		case words[0] == "tool" && len(words) >= 2:
			m.tools = append(m.tools, words[1])
		}
	}
	return m
}

func isFile(name string) bool {
	info, err := os.Stat(name)
	return err == nil && info.Mode().IsRegular()
}
