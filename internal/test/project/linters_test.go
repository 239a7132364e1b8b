package project_test

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"
)

// A directive for a linter that doesn't run suggests a check that nobody makes, and nolintlint
// doesn't report it.
func TestDirectivesNameEnabledLinters(t *testing.T) {
	var config struct{ Linters struct{ Enable []string } }
	if err := yaml.Unmarshal([]byte(readText(t, ".golangci.yml")), &config); err != nil {
		t.Fatal(err)
	}

	directive := regexp.MustCompile(`//nolint:(\w+(?:, ?\w+)*)`)
	for _, name := range filesWithExtensions(t, ".go") {
		for _, match := range directive.FindAllStringSubmatch(readText(t, name), -1) {
			for linter := range strings.FieldsSeq(strings.ReplaceAll(match[1], ",", " ")) {
				if !slices.Contains(config.Linters.Enable, linter) {
					t.Errorf("%s silences %s, which isn't enabled: delete the directive",
						name, linter)
				}
			}
		}
	}
}
