package project_test

import (
	"regexp"
	"slices"
	"strings"
	"testing"
)

// TestUpgradeStepsAreSorted checks the newest release in the changelog. Its steps follow the order
// of an upgrade, and each begins by naming its audience.
func TestUpgradeStepsAreSorted(t *testing.T) {
	order := []string{
		"Before the upgrade", "During the upgrade", "After the upgrade",
		"Added", "Changed", "Fixed", "Removed",
	}
	namesReader := regexp.MustCompile(`^\*\*(If you|Everybody)[^*]*\*\*`)
	newest := strings.Split(readText(t, "CHANGELOG.md"), "\n## ")[1]

	remaining := order
	for _, section := range strings.Split(newest, "\n### ")[1:] {
		heading, text, _ := strings.Cut(section, "\n")
		position := slices.Index(remaining, heading)
		if position < 0 {
			t.Fatalf("the changelog has the heading %q, want only %q, in order", heading, order)
		}
		remaining = remaining[position+1:]

		if !strings.HasSuffix(heading, "the upgrade") {
			continue
		}
		for _, step := range strings.Split(text, "\n- ")[1:] {
			if !namesReader.MatchString(step) {
				t.Errorf("step %.50q doesn't begin with **If you …** or **Everybody …**", step)
			}
		}
	}
}
