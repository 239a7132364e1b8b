package chaos

import (
	"cmp"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"
	"time"
)

// Report summarizes a series of runs, with one line per run followed by totals. It writes to the
// test log, and appends to the file named by $CHAOSOUT.
type Report struct {
	tb    testing.TB
	name  string
	out   *os.File // nil unless $CHAOSOUT is set
	began time.Time
	runs  []*RunReport
}

// RunReport is the result of a run. The test that runs it fills in the fields.
type RunReport struct {
	Seed uint64
	Plan Plan
	// Ops holds the operations that were verified. Refused counts the consent checks that returned
	// an error.
	Ops     []Op
	Refused Refusals
	// Took counts how many times each planned fault took effect. It is nil if that wasn't measured.
	Took map[string]int
	// Judged is true once the history checkers have run, regardless of their result.
	Judged bool

	clean    bool
	duration time.Duration
}

// NewReport returns a report for a series of runs. It is finalized during test cleanup.
func NewReport(tb testing.TB, name string) *Report {
	tb.Helper()
	r := &Report{tb: tb, name: name, began: time.Now()}
	if path := os.Getenv("CHAOSOUT"); path != "" {
		var err error
		const flags = os.O_CREATE | os.O_APPEND | os.O_WRONLY
		if r.out, err = os.OpenFile(path, flags, 0o644); err != nil {
			tb.Fatalf("failed to open $CHAOSOUT: %v", err)
		}
	}
	r.logf(tb, "## %s, %s", name, r.began.UTC().Format(time.RFC3339))
	tb.Cleanup(r.end)
	return r
}

// Begin starts the report for one run. It is finalized during test cleanup.
func (r *Report) Begin(tb testing.TB, seed uint64, plan Plan) *RunReport {
	tb.Helper()
	run := &RunReport{Seed: seed, Plan: plan}
	began := time.Now()
	tb.Logf("repeat with CHAOSSEED=%d CHAOSRUNS=1: %s", seed, plan)
	tb.Cleanup(func() {
		run.clean = !tb.Failed() && run.Judged
		run.duration = time.Since(began)
		r.runs = append(r.runs, run)
		r.logf(tb, "%s", run)
	})
	return run
}

// logf writes a line to the test log and to the CHAOSOUT file, if any.
func (r *Report) logf(tb testing.TB, format string, args ...any) {
	tb.Helper()
	line := fmt.Sprintf(format, args...)
	tb.Log(line)
	if r.out != nil {
		if _, err := fmt.Fprintln(r.out, line); err != nil {
			tb.Errorf("failed to write to $CHAOSOUT: %v", err)
		}
	}
}

func (r *RunReport) String() string {
	verdict := "NOT CHECKED"
	if r.Judged {
		verdict = "NOT CLEAN"
	}
	if r.clean {
		verdict = "clean"
	}
	return fmt.Sprintf("seed %d: %s, %.1fs: %s", r.Seed, verdict, r.duration.Seconds(), r.Plan)
}

// end writes the totals, and fails the test if a fault never had an effect.
func (r *Report) end() {
	r.tb.Helper()
	planned := map[string]int{} // times each fault was scheduled
	took := map[string]int{}    // times each fault took effect
	isMeasured := false
	for _, run := range r.runs {
		for _, step := range run.Plan {
			planned[step.Fault]++
		}
		for name, times := range run.Took {
			took[name] += times
		}
		isMeasured = isMeasured || run.Took != nil
	}

	r.logf(r.tb, "%s%s", r.totals(), faultTable(planned, took, isMeasured))
	if isMeasured {
		for _, name := range ineffective(planned, took) {
			r.tb.Errorf("%q was planned %d times, but never had an effect", name, planned[name])
		}
	}

	if r.out != nil {
		if err := r.out.Close(); err != nil {
			r.tb.Errorf("failed to close $CHAOSOUT: %v", err)
		}
	}
}

// totals returns the summary of all runs and their calls.
func (r *Report) totals() string {
	var calls callCounts
	var checked, overlapping int
	var uncleanSeeds []string
	for _, run := range r.runs {
		calls.add(run)
		if run.Judged {
			checked++
		}
		if !run.clean {
			uncleanSeeds = append(uncleanSeeds, fmt.Sprint(run.Seed))
		}
		if hasOverlappingFaults(run.Plan) {
			overlapping++
		}
	}

	return fmt.Sprintf(
		"%s: %d runs in %s, %d checked, %d with two faults at once; "+
			"seeds of failed or unchecked runs: %s\n%s",
		r.name, len(r.runs), time.Since(r.began).Round(time.Second), checked, overlapping,
		cmp.Or(strings.Join(uncleanSeeds, ", "), "none"), &calls,
	)
}

// hasOverlappingFaults reports whether any two faults in plan overlap in time.
func hasOverlappingFaults(plan Plan) bool {
	var until time.Duration
	for _, step := range plan {
		if step.At < until {
			return true
		}
		until = max(until, step.At+step.For)
	}
	return false
}

// faultTable returns a table of how often each fault was planned, and how often it had an effect.
func faultTable(planned, took map[string]int, isMeasured bool) string {
	if len(planned) == 0 {
		return ""
	}

	text := "\nplanned  took effect  fault"
	for _, name := range slices.Sorted(maps.Keys(planned)) {
		effect := "-"
		if isMeasured {
			effect = fmt.Sprint(took[name])
		}
		text += fmt.Sprintf("\n%7d  %11s  %s", planned[name], effect, name)
	}
	return text
}

// minPlanned is the number of times a fault must be scheduled, without ever taking effect, to fail
// the test.
const minPlanned = 8

// ineffective returns the faults that were scheduled at least minPlanned times but never took
// effect.
func ineffective(planned, took map[string]int) (names []string) {
	for _, name := range slices.Sorted(maps.Keys(planned)) {
		if planned[name] >= minPlanned && took[name] == 0 {
			names = append(names, name)
		}
	}
	return names
}

// callCounts counts calls by their results.
type callCounts struct {
	writes      [3]int // indexed by Outcome
	allow, deny [3]int // indexed by consistency Level
	near        int
	refused     Refusals
}

func (c *callCounts) add(r *RunReport) {
	for i := range r.Ops {
		if r.Ops[i].Near {
			c.near++
		}
		switch o := &r.Ops[i]; {
		case o.Kind != Check:
			c.writes[o.Outcome]++
		case o.Allowed:
			c.allow[o.Level]++
		default:
			c.deny[o.Level]++
		}
	}
	c.refused.Stale += r.Refused.Stale
	c.refused.Other += r.Refused.Other
}

func (c *callCounts) String() string {
	text := fmt.Sprintf(
		"writes: %d acknowledged, %d not written, %d of unknown outcome\n"+
			"checks: %d STALE, %d other errors",
		c.writes[Done], c.writes[NotDone], c.writes[Unknown], c.refused.Stale, c.refused.Other,
	)
	for level := Fast; level <= Full; level++ {
		text += fmt.Sprintf("; %s %d ALLOW, %d DENY", level, c.allow[level], c.deny[level])
	}
	if c.near > 0 {
		text += fmt.Sprintf("; %d answered by in-process caches", c.near)
	}
	return text
}
