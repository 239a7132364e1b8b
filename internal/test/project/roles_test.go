package project

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// TestInstallGuidesFollowTheTableOfRoles compares the callers that the guides create with the table
// in the production checklist.
func TestInstallGuidesFollowTheTableOfRoles(t *testing.T) {
	find := func(page, pattern string) [][]string {
		text, err := os.ReadFile(page)
		if err != nil {
			t.Fatal(err)
		}
		return regexp.MustCompile(pattern).FindAllStringSubmatch(string(text), -1)
	}
	setOf := func(roles string) []string {
		return slices.Compact(slices.Sorted(strings.SplitSeq(strings.Trim(roles, ","), ",")))
	}

	rolesOf := map[string]string{}
	for _, row := range find("docs/production.md", "(?m)`([a-z,-]+)` \\| `(\\w+)` \\|$") {
		rolesOf[row[2]] += "," + row[1]
	}

	for _, guide := range []string{"deploy/README.md", "deploy/kubernetes/README.md"} {
		var callers []string
		for _, command := range find(guide, `caller add (\w+) --role (\S+)`) {
			caller := command[1]
			callers = append(callers, caller)
			if got, want := setOf(command[2]), setOf(rolesOf[caller]); !slices.Equal(got, want) {
				t.Errorf("%s: roles of %s = %q, want %q", guide, caller, got, want)
			}
		}
		if !slices.Contains(callers, "migration") {
			t.Errorf("%s: callers = %q, want one for the migration", guide, callers)
		}
	}
}
