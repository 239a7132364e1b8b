package callercmd

import (
	"flag"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/test/testpage"
)

var update = flag.Bool("update", false, "rewrite the presets in docs/security.md")

func TestReferenceOfPresets(t *testing.T) {
	table := "| Preset | Roles |\n|---|---|\n"
	for _, name := range slices.Sorted(maps.Keys(roleShorthands)) {
		table += fmt.Sprintf("| %#q | %#q |\n", name, strings.Join(roleShorthands[name], ","))
	}
	testpage.CheckPart(t, "../../../../docs/security.md", table, *update)
}
