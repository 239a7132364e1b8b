// Package policytestcmd implements the policy test command. It sends each test's events and checks
// to a replica in memory, so that the answers are those of a real server.
package policytestcmd

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/lib/wording"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/spf13/cobra"
)

// NewCommand returns the command. describe formats an explanation as check --explain does.
func NewCommand(c *cli.Context, describe func(*consentv1.Explanation) string) *cobra.Command {
	return &cobra.Command{
		Use:   "test FILE...",
		Short: "Test a policy against expected decisions",
		Long: `Test a policy against the expected decisions in YAML files of up to 1 MiB, without a
server. The policy's path is relative to the test file:

  policy: policy.yaml
  tests:
    - name: Global Privacy Control overrides a consent
      events:
        - {kind: GRANTED, ago: 30d, scope: {permissions: [recommendations]}}
      check: {signals: {gpc: true}}
      expect: {recommendations: DENY SIGNAL_OBJECTED}

expect maps permissions to ALLOW or DENY, with an optional reason such as DENY EXPIRED. events and
check are optional, and have the fields of the HTTP API. ago dates an event relative to now. A
consent or confirmation without evidence gets a valid proof. Tests don't see each other's events.

The exit code is 0 if all tests pass, 3 if one fails, and 2 for a mistake in a file.`,
		Example: "  consentd policy test policy_test.yaml",
		RunE: c.WrapRun(func(cmd *cobra.Command, paths []string) error {
			if len(paths) == 0 {
				return cli.UsageErrorf("expected one or more test files, such as policy_test.yaml")
			}

			r := runner{
				cli:      c,
				describe: describe,
				report: report{
					Tests:    []result{},
					Errors:   []mistake{},
					Untested: map[string][]string{},
				},
			}
			for _, path := range paths {
				if err := r.runFile(cmd.Context(), path); err != nil {
					return err
				}
			}

			if err := c.Print(r.report, r.report.table); err != nil {
				return err
			}
			return r.report.exitStatus()
		}),
	}
}

// report is the command's output. A test with a mistake appears only in Errors.
type report struct {
	Passed   int                 `json:"passed"`
	Failed   int                 `json:"failed"`
	Tests    []result            `json:"tests"`
	Errors   []mistake           `json:"errors"`
	Untested map[string][]string `json:"untested"` // permissions, by the policy's path
}

type result struct {
	File     string    `json:"file"`
	Name     string    `json:"name"`
	Failures []failure `json:"failures"`
}

type failure struct {
	Line        int    `json:"line"`
	Permission  string `json:"permission"`
	Got         string `json:"got"`
	Want        string `json:"want"`
	Explanation string `json:"explanation"`
}

type mistake struct {
	File string `json:"file"`
	cli.FaultOutput
}

func (r *report) add(test result) {
	r.Tests = append(r.Tests, test)
	if len(test.Failures) == 0 {
		r.Passed++
	} else {
		r.Failed++
	}
}

func (r *report) table(w io.Writer) {
	for _, test := range r.Tests {
		for _, f := range test.Failures {
			fmt.Fprintf(w, "%s:%d: FAIL: %s\n  %s: got %s, want %s\n  %s\n\n", test.File, f.Line,
				cli.OneLine(test.Name), f.Permission, f.Got, f.Want,
				strings.ReplaceAll(f.Explanation, "\n", "\n  "))
		}
	}

	for _, m := range r.Errors {
		fmt.Fprintln(w, m.Format(m.File))
	}
	if len(r.Errors) > 0 {
		fmt.Fprintf(w, "%s, so not all tests have run\n", wording.CountOf(len(r.Errors), "error"))
		return
	}

	fmt.Fprintf(w, "%s passed, %d failed\n", wording.CountOf(r.Passed, "test"), r.Failed)
	for _, path := range slices.Sorted(maps.Keys(r.Untested)) {
		if names := r.Untested[path]; len(names) > 0 {
			fmt.Fprintf(w, "not tested in %s: %s\n", path, strings.Join(names, ", "))
		}
	}
}

func (r *report) exitStatus() error {
	switch {
	case len(r.Errors) > 0:
		return cli.SilentExit(cli.ExitUsage)
	case r.Failed > 0:
		return cli.SilentExit(cli.ExitDenied)
	default:
		return nil
	}
}
