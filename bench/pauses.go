package bench

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"net"
	"slices"
	"time"

	"github.com/consentd/consentd/bench/internal/empty"
	"github.com/consentd/consentd/bench/report"
	"github.com/consentd/consentd/client"
)

// ServeEmpty serves an empty gRPC handler, which returns a fixed response to every Check, until the
// context is canceled. It is the baseline for Options.Empty. Run it in its own process, like the
// server.
func ServeEmpty(ctx context.Context, l net.Listener) error {
	srv := empty.NewServer(permission)
	defer context.AfterFunc(ctx, srv.Stop)()
	return srv.Serve(l)
}

// RunEmpty measures the empty handler at o.Empty, using o.Rate. The result is the baseline latency
// of the load generator's machine, independent of the server at o.Target.
func RunEmpty(ctx context.Context, o Options) (*report.Report, error) {
	return runEmpty(ctx, o, Run)
}

func runEmpty(
	ctx context.Context, o Options, measure func(context.Context, Options) (*report.Report, error),
) (*report.Report, error) {
	switch o.Scenario {
	case scenarioSDK, scenarioBid:
		o.Scenario = scenarioSDK
	default:
		o.Scenario = "check"
	}
	o.Target = o.Empty
	o.Called = "an empty handler"
	o.Conn = client.ConnOptions{Plaintext: true}
	o.Repeats = 1

	// The empty handler always returns ALLOW.
	o.Allowed = 1
	o.NewVisitors = 0

	// Clear the options that apply only to the real server.
	o.Profiles = ""
	o.Ops = nil
	o.Reach = nil
	o.Cluster = nil
	o.Caches = 0
	o.WriteRate = 0
	o.BesideEmpty = false

	return measure(ctx, o)
}

// maxMachineFactor is the largest ratio of server latency to empty-handler latency that is
// attributed to noise.
const maxMachineFactor = 2

// dueToMachine reports whether the load generator's machine, rather than the server, is to blame
// for missed latency thresholds. All of the following must hold:
//   - The empty handler misses the thresholds too.
//   - The server's p99 is at most twice the handler's.
//   - The server's median is within the thresholds, or at most twice the handler's.
func dueToMachine(slo []report.Threshold, server, empty report.Latency) bool {
	meets := func(l report.Latency) bool {
		return (&report.Report{Runs: []report.Result{{Rate: 1, Latency: l}}}).Judge(slo)
	}
	m := server.P50
	medianOnly := report.Latency{Mean: m, Max: m, P50: m, P90: m, P99: m, P999: m, P9999: m}
	return !meets(empty) && server.P99 <= maxMachineFactor*empty.P99 &&
		(meets(medianOnly) || server.P50 <= maxMachineFactor*empty.P50)
}

// percentiles returns the latency percentile thresholds in slo, which are sensitive to pauses.
func percentiles(slo []report.Threshold) []report.Threshold {
	return slices.DeleteFunc(slices.Clone(slo), func(t report.Threshold) bool {
		_, found := t.Percentile()
		return !found
	})
}

// latency returns the latency to compare with the thresholds. It excludes pauses unless
// s.withPauses is set.
func (s *search) latency(run *report.Result) report.Latency {
	if s.withPauses {
		return run.Latency
	}
	return *run.Usual
}

// explainMiss adds a note on whether the server or the load generator's machine caused every rate
// to fail. To find out, it measures an empty handler at the last trial's rate.
func (s *search) explainMiss(ctx context.Context) error {
	if s.full.Empty == "" || s.trials == 0 {
		return nil
	}

	rate := s.last.Settings.Rate
	run := &s.last.Runs[0]
	r, err := runEmpty(ctx, s.trialAt(rate), s.measure)
	if err != nil || ctx.Err() != nil {
		return err
	}

	server := s.latency(run)
	empty := s.latency(&r.Runs[0])
	answeredAll := reachedRate(run) && run.Errors+run.Dropped == 0
	reason := "the server"
	if answeredAll && dueToMachine(percentiles(s.slo), server, empty) {
		reason = "this machine"
	}

	s.notes = append(s.notes, fmt.Sprintf("no rate met the SLO because of %s: at %s "+
		"requests/s, p99 is %s for the server and %s for an empty gRPC handler on this "+
		"machine", reason, report.FormatNumber(math.Round(rate)),
		report.FormatMicros(server.P99), report.FormatMicros(empty.P99)))
	return nil
}

// explainPauses handles a full-length run that meets the latency thresholds only if brief latency
// spikes (pauses) are excluded, and says so in the report. If an empty gRPC handler is configured,
// it measures that at the same rate. If the handler pauses less than half as often, the server is
// to blame rather than the machine, and s.withPauses is set.
func (s *search) explainPauses(ctx context.Context, rate float64) error {
	if (&report.Report{Runs: s.last.Runs}).Judge(percentiles(s.slo)) {
		return nil
	}

	run := &s.last.Runs[0]
	leftOut := extraFigure(run, figureLeftOut)
	text := fmt.Sprintf("the search used the median of per-interval percentiles, which excludes "+
		"pauses: %.0f %% of the intervals missed the SLO, and the whole-run p99 is %s",
		leftOut, report.FormatMicros(run.Latency.P99))
	if s.full.Empty == "" {
		s.notes = append(s.notes, text)
		return nil
	}

	o := s.trial
	o.Rate = rate
	r, err := runEmpty(ctx, o, s.measure)
	if err != nil {
		return err
	}

	p99 := report.FormatMicros(r.Runs[0].Latency.P99)
	machinePausesToo := extraFigure(&r.Runs[0], figureLeftOut) >= leftOut/2
	if machinePausesToo {
		s.notes = append(s.notes, text+", compared with "+p99+" for an empty gRPC handler")
		return nil
	}

	s.withPauses = true
	s.notes = append(s.notes, fmt.Sprintf("the search used whole-run percentiles, because the "+
		"server causes the pauses: an empty gRPC handler on this machine has a p99 of %s at %s "+
		"requests/s", p99, report.FormatNumber(math.Round(rate))))
	s.trial.Message("server latency spikes detected: repeating the search with spikes included")
	return nil
}

// intervalLength is longer than most VM pauses, and much shorter than the gaps between them.
const intervalLength = 10 * time.Millisecond

// intervals groups a run's requests into short intervals, in schedule order.
//
// A pause slows the requests of one interval, whereas overload slows all intervals. The median over
// the intervals therefore excludes pauses, as long as they affect fewer than half of the intervals.
type intervals struct {
	latencies []int32 // in histogram units; failed requests count as the maximum
	length    float64 // requests per intervalLength
}

func newIntervals(samples []sample, ran time.Duration) intervals {
	slices.SortFunc(samples, func(a, b sample) int { return cmp.Compare(a.due, b.due) })
	i := intervals{length: float64(len(samples)) * float64(intervalLength) / float64(ran)}
	for _, s := range samples {
		i.latencies = append(i.latencies, cmp.Or(s.latency, math.MaxInt32))
	}
	return i
}

// percentiles computes the given latency percentile for each interval. The results are in
// microseconds, in ascending order.
func (i intervals) percentiles(percentile float64) []float64 {
	// Small samples underestimate a high percentile, so enforce a minimum sample size. At this
	// size, an interval has a 50 % chance of containing a request above the true percentile.
	least := math.Ln2 / (1 - percentile/100)
	n := min(int(math.Ceil(max(i.length, least))), len(i.latencies))
	rank := int(math.Ceil(float64(n)*percentile/100-1e-9)) - 1
	var all []float64
	sorted := make([]int32, n)
	for rest := i.latencies; n > 0 && len(rest) >= n; rest = rest[n:] {
		copy(sorted, rest)
		slices.Sort(sorted)
		all = append(all, float64(sorted[rank])*float64(tick)/float64(time.Microsecond))
	}
	slices.Sort(all)
	return all
}

// medianLatency computes each percentile per interval, and returns the median across intervals. The
// mean and maximum are taken from the whole run.
func (i intervals) medianLatency(whole report.Latency) *report.Latency {
	if len(i.latencies) == 0 {
		return &whole
	}
	at := func(percentile float64) float64 {
		all := i.percentiles(percentile)
		return (all[(len(all)-1)/2] + all[len(all)/2]) / 2
	}
	return &report.Latency{
		Mean:  whole.Mean,
		Max:   whole.Max,
		P50:   at(50),
		P90:   at(90),
		P99:   at(99),
		P999:  at(99.9),
		P9999: at(99.99),
	}
}

// violatingFraction returns the fraction of intervals that violate a latency threshold. If there
// are several thresholds, it returns the largest fraction.
func (i intervals) violatingFraction(slo []report.Threshold) (share float64) {
	for _, t := range slo {
		percentile, found := t.Percentile()
		if !found || len(i.latencies) == 0 {
			continue
		}
		all := i.percentiles(percentile)
		missed := 0
		for _, value := range all {
			if !t.IsMetBy(value) {
				missed++
			}
		}
		share = max(share, float64(missed)/float64(len(all)))
	}
	return share
}
