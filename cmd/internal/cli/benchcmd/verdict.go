package benchcmd

import (
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/consentd/consentd/bench"
	"github.com/consentd/consentd/bench/report"
	"github.com/consentd/consentd/cmd/internal/cli"
)

// benchLoad defines a workload and its pass thresholds for bench verdict.
type benchLoad struct {
	rate     float64
	duration time.Duration
	subjects int
	limit    time.Duration // maximum added latency over an empty gRPC handler
	require  string        // thresholds other than latency
	answered float64       // minimum fraction of scheduled requests answered in time
}

// defaultLoad is the default workload. --load or --rate sets its rate.
var defaultLoad = benchLoad{
	duration: 10 * time.Second,
	subjects: 10_000,
	limit:    time.Millisecond,
	require:  "errors=0,dropped<1%,wrong=0",
	answered: 0.99,
}

// loadRates are the --load presets, sized for a shop, a retail chain and an ad network.
var loadRates = map[string]float64{"s": 500, "m": 2000, "l": 8000}

// newBenchVerdictCommand returns the verdict command.
func newBenchVerdictCommand(c *cli.Context, load benchLoad) *cobra.Command {
	var size string
	cmd := &cobra.Command{
		Use:   "verdict",
		Short: "Test whether consentd adds less than 1 ms to the p99 latency of checks",
		Long: `Test whether consentd adds less than 1 ms to the p99 latency of checks. The test
takes about 30 seconds. Without --addr, it starts a temporary replica.

The load is 95 % checks and 5 % writes, at 500 (s), 2,000 (m) or 8,000 (l) requests/s. Short turns
alternate between the server and an empty gRPC handler on this machine, which is the baseline. Each
turn is measured by the median of per-interval percentiles, which excludes short pauses. The paired
differences give the added latency and its 90 % confidence interval. The absolute p99 is that of
all checks, including pauses, and doesn't affect the verdict.

With --addr, the added latency includes the network, because the baseline runs on this machine. The
output then has the round trip to the server, which is the median time of a gRPC health check.

Verdicts and exit codes:
  PASS       0   the interval is below 1 ms, under 1 % of requests were dropped, and 99 % of the
                 rate was reached
  FAIL       99  the interval is above 1 ms, at p99 or at p50; or the latency is within its limit,
                 but the throughput isn't; or there was any error or wrong answer
  UNDECIDED  1   the interval includes 1 ms, and a longer --duration may narrow it; or the test
                 was too slow on an overloaded machine, where the baseline's p50 is 1 ms or more

With authentication enabled at --addr, the token needs the check, record and policy roles.`,
		Example: `  consentd bench verdict
  consentd bench verdict --rate 3000 --duration 30s
  consentd bench verdict --load m --addr 10.0.0.1:7433`,
		Args: cli.NoArguments,
		RunE: c.WrapRun(func(cmd *cobra.Command, _ []string) error {
			rate, known := loadRates[size]
			if !known {
				return cli.UsageErrorf("invalid --load %q: must be s, m or l", size)
			}
			if !cmd.Flags().Changed("rate") {
				load.rate = rate
			}
			return runVerdict(c, cmd, size, load)
		}),
	}

	flags := cmd.Flags()
	flags.StringVar(&size, "load", "s", "load preset: s, m or l")
	flags.Float64Var(&load.rate, "rate", 0, "target requests/s (default: from --load)")
	flags.DurationVar(&load.duration, "duration", load.duration,
		"time under load, for the server and again for the baseline")
	flags.IntVar(&load.subjects, "subjects", load.subjects, "number of ids in the test data")
	return cmd
}

// benchVerdict is the JSON output of bench verdict.
type benchVerdict struct {
	Load     string  `json:"load"`
	Passed   bool    `json:"passed"`
	Rate     float64 `json:"rate"`
	P50      float64 `json:"p50_us"` // checks and writes combined
	P99      float64 `json:"p99_us"`
	CheckP50 float64 `json:"check_p50_us"`
	CheckP99 float64 `json:"check_p99_us"`
	UsualP50 float64 `json:"usual_p50_us"` // checks only, excluding stalls of the whole machine
	UsualP99 float64 `json:"usual_p99_us"`
	EmptyP50 float64 `json:"empty_p50_us"` // the same metric for the empty handler
	EmptyP99 float64 `json:"empty_p99_us"`
	AddedP99 float64 `json:"added_p99_us"`
	// The 90 % confidence interval of AddedP99.
	AddedP99Low  float64 `json:"added_p99_low_us"`
	AddedP99High float64 `json:"added_p99_high_us"`
	// OverallP99 is computed over all checks. The other percentiles are medians across runs.
	OverallP99 float64          `json:"overall_p99_us"`
	Verdicts   []report.Verdict `json:"verdicts"`
	Notes      []string         `json:"notes,omitempty"`
	// RoundTrip is the time of a health check. It is omitted for a Unix socket.
	RoundTrip float64 `json:"round_trip_us,omitempty"`
	// Undecided explains an inconclusive result, and is otherwise empty.
	Undecided string `json:"undecided,omitempty"`

	added         addedLatency
	decision      decision
	isInterrupted bool
	hasNetwork    bool // the added latency includes a network
}

// checkShare is the fraction of requests that are checks.
const checkShare = 0.95

func runVerdict(c *cli.Context, cmd *cobra.Command, name string, load benchLoad) error {
	needed := minChecks / checkShare / load.rate // seconds
	if load.rate > 0 && needed > load.duration.Seconds() {
		return cli.UsageErrorf("too few checks for a p99 (minimum %d) at %.0f requests/s for "+
			"%s: use --duration %s", minChecks, load.rate, load.duration,
			time.Duration(math.Ceil(needed))*time.Second)
	}

	b := &benchConfig{Options: bench.Options{Allowed: 0.5, Arrivals: bench.Poisson}}
	b.Scenario = "mixed"
	b.Rate = load.rate
	b.Subjects = load.subjects
	b.Seed = 1

	b.BesideEmpty = true
	b.Repeats, b.Duration = load.turns()
	if err := b.setOptions(c, cmd); err != nil {
		return err
	}

	stop, err := setTarget(cmd.Context(), c, cmd, b)
	if err != nil {
		return err
	}
	defer stop()

	// Don't scrape /metrics: it would slow down the server but not the baseline, and so bias the
	// comparison.
	b.Ops = nil

	r, err := runWithProgress(cmd.Context(), c, b, nil)
	if err != nil {
		return err
	}
	if err := load.judge(r); err != nil {
		return err
	}

	out := newVerdict(name, r, load.limit)
	if err := c.Print(out, func(w io.Writer) { out.write(w, load) }); err != nil {
		return err
	}

	switch {
	case r.Interrupted:
		return &cli.ExitError{Code: cli.ExitInterrupted, Err: errors.New("interrupted")}
	case out.Undecided != "":
		return cli.SilentExit(cli.ExitFailed)
	case !out.Passed:
		return cli.SilentExit(cli.ExitThreshold)
	}
	return nil
}

// minChecks is the minimum sample size for a p99.
const minChecks = 1000

// turns returns how often the benchmark alternates between the server and the baseline, and the
// duration of each turn. Many short turns give the narrowest confidence interval, because the
// machine's load changes little between two adjacent turns.
func (l *benchLoad) turns() (pairs int, each time.Duration) {
	const (
		turnChecks = 240 // target checks per turn: enough for three p99 samples
		// Target length, so that requests in flight at a turn's end are negligible.
		turnSeconds = 0.5

		// Package bench accepts no more repeats, and no shorter duration, than these.
		maxRepeats  = 1000
		minDuration = 100 * time.Millisecond
	)

	seconds := max(turnSeconds, turnChecks/(checkShare*l.rate))
	pairs = min(max(minPairs, int(l.duration.Seconds()/seconds)), maxRepeats)
	return pairs, max(l.duration/time.Duration(pairs), minDuration)
}

// judge evaluates all thresholds except latency. It compares the rate with the number of scheduled
// requests, which differs from the target through rounding and random arrivals.
func (l *benchLoad) judge(r *report.Report) error {
	due := make([]float64, len(r.Runs))
	for i, run := range r.Runs {
		due[i] = l.rate
		if run.Seconds > 0 {
			due[i] = float64(run.Requests) / run.Seconds
		}
	}
	slices.Sort(due)
	required, err := report.ParseThresholds(fmt.Sprintf(
		"%s,rate>=%.0f", l.require, math.Floor(l.answered*due[len(due)/2]),
	))
	if err != nil {
		return err
	}
	r.Judge(required)
	return nil
}

// newVerdict computes the verdict from an evaluated report and the limit on added latency.
func newVerdict(name string, r *report.Report, limit time.Duration) *benchVerdict {
	median := func(figure string) float64 {
		spread, _, _ := r.Spread(figure)
		return spread.Median
	}
	added := addedLatency{
		p50: estimateAdded(valuesOf(r, "added-p50")),
		p99: estimateAdded(valuesOf(r, "added-p99")),
	}
	v := &benchVerdict{
		Load:          name,
		Notes:         r.Runs[0].Notes,
		Rate:          median("rate"),
		P50:           median("p50"),
		P99:           median("p99"),
		CheckP50:      median("check-p50"),
		CheckP99:      median("check-p99"),
		UsualP50:      median("usual-p50"),
		UsualP99:      median("usual-p99"),
		EmptyP50:      median("empty-p50"),
		EmptyP99:      median("empty-p99"),
		AddedP99:      added.p99.value,
		AddedP99Low:   added.p99.low,
		AddedP99High:  added.p99.high,
		added:         added,
		isInterrupted: r.Interrupted,
	}
	if overall := valuesOf(r, "overall-p99"); len(overall) > 0 {
		v.OverallP99 = overall[len(overall)-1]
	}

	v.hasNetwork = r.Settings.Transport == "tcp" || r.Settings.Transport == "tls"
	if v.hasNetwork {
		v.RoundTrip = median("round-trip")
	}

	micros := float64(limit.Microseconds())
	judge := func(figure string, e estimate) []report.Verdict {
		threshold := fmt.Sprintf("%s<%s", figure, limit)
		return []report.Verdict{{Threshold: threshold, Got: e.value, Met: e.value < micros}}
	}
	v.Verdicts = slices.Concat(
		judge("added-p99", added.p99), r.Verdicts, judge("added-p50", added.p50))
	if r.Interrupted {
		return v
	}

	v.decision = added.decide(micros)
	v.Passed = v.decision == withinLimit && r.Met()

	switch {
	case v.Passed, v.hasBadAnswers():
		// A noisy machine can delay and drop requests, but can't explain errors or wrong answers.
	case v.EmptyP50 >= micros:
		// Even the empty handler's median exceeds the limit, as in explainBusy.
		v.Undecided = errBusy.Error()
	case v.decision == undecided:
		v.Undecided = "the confidence interval includes the limit: use a longer --duration, or " +
			"try again when the machine is idle"
	}
	return v
}

// valuesOf returns a scenario's metric for each run that has it.
func valuesOf(r *report.Report, figure string) (values []float64) {
	for _, run := range r.Runs {
		for _, f := range run.Extra {
			if f.Name == figure {
				values = append(values, f.Value)
			}
		}
	}
	return values
}

// missed returns the thresholds that aren't met.
func (v *benchVerdict) missed() (all []string) {
	for _, verdict := range v.Verdicts {
		if !verdict.Met {
			all = append(all, verdict.Threshold)
		}
	}
	return all
}

// hasBadAnswers reports whether the server returned errors or wrong answers.
func (v *benchVerdict) hasBadAnswers() bool {
	return slices.ContainsFunc(v.missed(), func(threshold string) bool {
		return strings.HasPrefix(threshold, "errors") || strings.HasPrefix(threshold, "wrong")
	})
}

// headline returns the result with its reason.
func (v *benchVerdict) headline() string {
	adds := "consentd adds"
	if v.hasNetwork {
		adds = "consentd and the network add"
	}
	added := fmt.Sprintf("%s %.2f ms to the p99 latency of an empty gRPC handler "+
		"(limit 1 ms)", adds, max(0, v.AddedP99)/1e3)
	isMedianClearer := v.added.p50.low > v.added.p99.low

	switch {
	case v.Undecided != "":
		return fmt.Sprintf("UNDECIDED: %s between %.2f and %.2f ms to the p99 latency "+
			"of an empty gRPC handler (limit 1 ms)", adds, v.AddedP99Low/1e3, v.AddedP99High/1e3)
	case v.Passed:
		return "PASS: " + added
	case v.hasBadAnswers():
		return "FAIL: some requests failed or returned a wrong answer"
	case v.decision == overLimit && isMedianClearer:
		return fmt.Sprintf("FAIL: %s %.2f ms even to the p50 latency of an empty gRPC "+
			"handler (limit 1 ms)", adds, v.added.p50.value/1e3)
	case v.decision == overLimit:
		return "FAIL: " + added
	default:
		return "FAIL: the latency is within its limit, but throughput is below the target rate"
	}
}

func (e estimate) String() string {
	return fmt.Sprintf("%.2f ms (%.2f to %.2f)", e.value/1e3, e.low/1e3, e.high/1e3)
}

func (v *benchVerdict) write(w io.Writer, load benchLoad) {
	if v.isInterrupted {
		fmt.Fprintln(w, "UNDECIDED: the test was interrupted")
		return
	}

	fmt.Fprintf(w, "%s; absolute p99: %.2f ms\n", v.headline(), v.OverallP99/1e3)
	if v.RoundTrip > 0 {
		fmt.Fprintf(w, "round trip to the server: %.2f ms (a gRPC health check)\n", v.RoundTrip/1e3)
	}
	fmt.Fprintf(w, "added latency, with 90 %% confidence intervals: p50 %s, p99 %s\n",
		v.added.p50, v.added.p99)
	fmt.Fprintf(w, "checks: p50 %.2f ms, p99 %.2f ms; empty handler: p50 %.2f ms, p99 %.2f ms "+
		"(median across intervals)\n",
		v.UsualP50/1e3, v.UsualP99/1e3, v.EmptyP50/1e3, v.EmptyP99/1e3)
	fmt.Fprintf(w, "throughput: %.0f of %.0f requests/s, 5 %% of them writes\n", v.Rate, load.rate)
	if v.Undecided != "" {
		fmt.Fprintln(w, v.Undecided)
		return
	}

	for _, threshold := range v.missed() {
		fmt.Fprintf(w, "not met: %s\n", threshold)
	}
	if !v.Passed && len(v.Notes) > 0 {
		fmt.Fprintln(w, strings.Join(v.Notes, "\n"))
	}
}

func newBenchCompareCommand(c *cli.Context) *cobra.Command {
	var limits string
	cmd := &cobra.Command{
		Use:   "compare OLD NEW",
		Short: "Compare two reports and detect regressions",
		Long: `Compare two reports and detect regressions. Write the reports with
'consentd bench -o json', using the same scenario, rate and test data. The output names the
servers' versions, and repeats the notes of both reports as warnings.

With --max-regress, the exit code is 99 if a metric's median is worse by more than its limit. If
both reports have at least three runs, the new median must also lie outside the range of the old
runs. A limit on a latency percentile also fails if more of the new requests failed or were dropped
than the percentile excludes: over 1 % for p99. A report with wrong answers never passes: the exit
code is 1 if all limits are met.`,
		Example: `  consentd bench compare old.json new.json
  consentd bench compare old.json new.json --max-regress p50=5%,p99=10%`,
		Args: cli.ExactArgs(2, "expected two reports: OLD and NEW"),
		RunE: c.WrapRun(func(_ *cobra.Command, args []string) error {
			allowed, err := report.ParseRegress(limits)
			if err != nil {
				return cli.UsageErrorf("--max-regress: %w", err)
			}

			before, err := openReport(args[0])
			if err != nil {
				return err
			}
			after, err := openReport(args[1])
			if err != nil {
				return err
			}

			comparison, err := report.Compare(before, after, allowed)
			if err != nil {
				return err
			}
			err = c.Print(comparison, func(w io.Writer) { _ = comparison.WriteTable(w) })
			if err != nil {
				return err
			}

			if comparison.Regressed() {
				return &cli.ExitError{
					Code: cli.ExitThreshold,
					Err:  errors.New("regression exceeds --max-regress"),
				}
			}
			return nil
		}),
	}

	cmd.Flags().StringVar(&limits, "max-regress", "",
		"largest tolerated regression of each metric, such as 'p99=5%,rate=3%'")
	return cmd
}

// openReport reads a report that was written with -o json.
func openReport(path string) (*report.Report, error) {
	file, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer file.Close() //nolint:errcheck // read-only
	r, err := report.ReadReport(file)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", path, err)
	}
	return r, nil
}
