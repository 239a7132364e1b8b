package project_test

import (
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/test/testexec"
	"github.com/consentd/consentd/internal/test/testlong"
)

func TestWorkflowRunsEveryStepOnce(t *testing.T) {
	testlong.Skip(t)
	list, err := testexec.Command(".ci/run", "--list").Output()
	if err != nil {
		t.Fatal(err)
	}
	names := func(pattern, text string) (found []string) {
		for _, match := range regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1) {
			found = append(found, strings.Fields(match[1])...)
		}
		slices.Sort(found)
		return found
	}

	want := names(`(?m)^([a-z-]+) `, string(list))
	got := names(`steps: (.+)`, readText(t, ".github/workflows/test.yml"))
	if len(got) == 0 || !slices.Equal(got, want) {
		t.Errorf("steps of the workflow = %q, want %q", got, want)
	}
}
