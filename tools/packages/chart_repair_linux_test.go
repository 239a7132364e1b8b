package main

import (
	"os/exec"
	"regexp"
	"strings"
	"testing"
)

// repairStubs replaces the programs of repair.md. Each prints its command line, and fails if that
// contains $failing.
const repairStubs = `
stub() { echo "$*" >&2; case "$*" in *"$failing"*) return 1 ;; esac; }
consentd() { stub consentd "$@"; }
helm() { stub helm "$@"; }
xargs() { shift; "$@" $(cat); }
kubectl() {
	stub kubectl "$@" &&
	printf 'pvc/%s\n' consentd-backups data-other-1 data-consentd-0 data-consentd-1 \
		data-consentd-2 data-consentd-learner-0
}
survivor=consentd-0 lost=consentd-2
`

// TestRepairsDeleteClaimsLast checks which claims each repair deletes, and that a failed step ends
// the repair before it has deleted any.
func TestRepairsDeleteClaimsLast(t *testing.T) {
	page := readFile(t, currentChart, "repair.md")
	functions := repairStubs + commands(t, page, "Back up a stopped replica", 0)
	deletion := regexp.MustCompile(`delete( pvc/\S+)+`)
	merge := []string{"backup -", "inspect", "merge consentd-1", "remove"}

	for _, test := range []struct {
		heading string
		block   int
		steps   []string
		claims  string
	}{
		{"Replace a failed replica", 0, []string{"backup", "remove"}, "pvc/data-consentd-1"},
		{"Merge a data directory", 0, merge, "pvc/data-consentd-1"},
		{
			"Loss of quorum", 0,
			[]string{
				"get pvc data-consentd-0", "get pvc data-consentd-1", "get pvc data-consentd-learner",
				"apply", "wait", "backup -", "inspect", "force-new",
			},
			"pvc/data-consentd-1 pvc/data-consentd-2 pvc/data-consentd-learner-0",
		},
	} {
		run := func(failing string) (string, error) {
			script := functions + commands(t, page, test.heading, test.block)
			cmd := exec.CommandContext(t.Context(), "sh", "-c", "failing='"+failing+"'"+script)
			cmd.Dir = t.TempDir()
			out, err := cmd.CombinedOutput()
			return strings.TrimPrefix(deletion.FindString(string(out)), "delete "), err
		}

		if got, err := run("nothing"); err != nil || got != test.claims {
			t.Errorf("%s: deleted claims = %q, %v, want %q", test.heading, got, err, test.claims)
		}
		for _, step := range test.steps {
			if got, err := run(step); err == nil || got != "" {
				t.Errorf("%s: deleted claims after %q failed = %q, %v, want none and an error",
					test.heading, step, got, err)
			}
		}
	}
}
