package bench

import (
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/consentd/consentd/bench/report"
)

const (
	maxTrial    = 800 * time.Millisecond
	usualTrials = 46 // typical number of trials in a search
)

// Metrics that a search reports.
const (
	figureMaxRate = "max-rate"
	figurePeak    = "peak-rate"    // closed-loop throughput, regardless of latency
	figureLeftOut = "left-out"     // percentage of time intervals that miss a latency threshold
	figureBeside  = "beside-empty" // highest rate relative to that of an empty handler
)

// search finds the highest rate that meets thresholds.
type search struct {
	slo []report.Threshold

	full  Options // Options for the final, full-length run.
	trial Options // Options for the short trial runs.

	// measure is Run, except in tests.
	measure func(context.Context, Options) (*report.Report, error)

	// withPauses is set once latency spikes are attributed to the server rather than the machine.
	// Trials are then judged by whole-run percentiles.
	withPauses bool

	peak   float64        // Closed-loop throughput, in requests/s.
	met    float64        // Highest trial rate that met the thresholds.
	beside float64        // Highest rate relative to that of an empty handler, or 0 if unknown.
	trials int            // Number of trials so far.
	last   *report.Report // Most recent report for the server under test.
	notes  []string
}

// FindMax searches for the maximum open-loop rate that meets the thresholds, which takes about two
// minutes. It returns the report of a run at that rate, with the verdicts and the metrics
// "max-rate" and "peak-rate". After an interruption it returns the report of the last trial.
//
// The result depends on the speed of the machine, which may vary by a factor of two within minutes.
// With Options.Empty, the search alternates between the server and an empty handler. The metric
// "beside-empty" is the ratio of their maximum rates: use it to compare searches.
//
// Latency thresholds are compared with Result.Usual, which excludes pauses, unless the empty
// handler shows that the server causes the pauses. "max-rate" is 0 if no rate meets the thresholds,
// or if a trial would have too few samples. In that case, a note says whether the server or the
// load generator's machine is the cause.
func FindMax(ctx context.Context, o Options, slo []report.Threshold) (*report.Report, error) {
	scenario, err := findScenario(o.Scenario)
	switch {
	case err != nil:
		return nil, err
	case o.Closed || len(slo) == 0:
		return nil, fmt.Errorf("%w: --find-max requires an open loop and --slo", ErrOptions)
	case scenario.runPhases != nil:
		return nil, fmt.Errorf("%w: scenario %s chooses its own rates: omit --find-max",
			ErrOptions, scenario.Name)
	case scenario.Name == ScenarioFleet:
		return nil, fmt.Errorf("%w: scenario %s doesn't support --find-max: use --rate",
			ErrOptions, scenario.Name)
	}

	s := newSearch(o, scenario, slo)
	rate, err := s.run(ctx)
	interrupted := ctx.Err() != nil
	failed := err != nil && !interrupted
	if failed || s.last == nil {
		return nil, err
	}

	s.last.Interrupted = interrupted
	s.completeReport(rate)
	return s.last, nil
}

// completeReport adds the search's metrics and notes to the last report. If no rate was found, it
// marks all thresholds as missed.
func (s *search) completeReport(rate float64) {
	run := &s.last.Runs[len(s.last.Runs)-1]
	run.Extra = append(run.Extra,
		newFigure(figureMaxRate, rate, "requests/s"),
		newFigure(figurePeak, s.peak, "requests/s"))
	if rate > 0 && s.beside > 0 {
		run.Extra = append(run.Extra, newFigure(figureBeside, s.beside, "x"))
	}
	run.Notes = append(run.Notes, s.notes...)

	if rate == 0 {
		s.last.Verdicts = nil
		for _, t := range s.slo {
			s.last.Verdicts = append(s.last.Verdicts, report.Verdict{
				Threshold: t.String(),
				Why:       "not met at any rate",
			})
		}
	}
}

func newSearch(o Options, scenario *Scenario, slo []report.Threshold) *search {
	// Save the rate before setDefaults replaces 0, which lets the search choose a starting rate.
	start := o.Rate
	o.setDefaults(scenario)
	o.slo = slo
	s := &search{slo: slo, full: o, trial: o, measure: Run}

	trial := &s.trial
	trial.Rate = start
	trial.Duration = min(o.Duration, maxTrial)
	trial.Warmup = min(o.Warmup, trial.Duration/10)
	trial.Repeats = 1
	trial.Profiles = ""

	// The trials warm the server up for the full run.
	s.full.Warmup = trial.Warmup

	// Include the remaining trials and the full run in the time estimate.
	trial.Observe = func(m report.Moment, left time.Duration) {
		trials := time.Duration(max(0, usualTrials-s.trials)) * (trial.Warmup + trial.Duration)
		if o.Empty != "" {
			trials *= 2
		}
		o.Observe(m, left+trials+scenario.duration(&o))
	}
	return s
}

// run returns the highest rate at which a measurement met the thresholds, or 0.
func (s *search) run(ctx context.Context) (rate float64, err error) {
	if err := s.measurePeak(ctx); err != nil || s.peak == 0 {
		return 0, err
	}

	rate = s.trial.Rate
	if rate == 0 {
		rate = s.peak / 4
	}

	// Repeat the search once if explainPauses attributes the latency spikes to the server.
	for {
		rate, err = s.findAndConfirm(ctx, rate)
		switch {
		case err != nil || ctx.Err() != nil:
			return s.met, err
		case rate == 0:
			return 0, s.explainMiss(ctx)
		case s.withPauses:
			return rate, nil
		}

		if err := s.explainPauses(ctx, rate); err != nil || !s.withPauses {
			return rate, err
		}
	}
}

// measurePeak measures closed-loop throughput, regardless of latency.
func (s *search) measurePeak(ctx context.Context) (err error) {
	closed := s.trial
	closed.Closed = true
	closed.Rate = 0
	closed.Callers = 64
	closed.slo = nil
	if s.last, err = s.measure(ctx, closed); err != nil {
		return err
	}

	s.peak = s.last.Runs[0].Rate
	s.trial.Message("peak throughput: %s requests/s",
		report.FormatNumber(math.Round(s.peak)))
	return nil
}

// findAndConfirm returns the highest rate that meets the thresholds in trials and in a full run.
func (s *search) findAndConfirm(ctx context.Context, start float64) (float64, error) {
	rate, err := s.find(ctx, start)
	if err != nil || rate == 0 || ctx.Err() != nil {
		return rate, err
	}
	return s.confirm(ctx, rate)
}

// find runs short trials, and returns the highest rate that meets the thresholds. If an empty
// handler is configured, it searches for that handler's maximum rate in alternating trials.
func (s *search) find(ctx context.Context, start float64) (float64, error) {
	s.met = 0
	s.beside = 0
	server := newRateEstimate(start)
	empty := newRateEstimate(start)
	var ratios []float64

	for len(server.reached) < lastSteps {
		if note := s.whyTooLow(server.next); note != "" {
			s.notes = append(s.notes, note)
			return s.met, nil
		}

		room, err := s.tryServer(ctx, server.next)
		if err != nil || ctx.Err() != nil {
			return s.met, err
		}
		server.add(room)
		if s.full.Empty == "" {
			continue
		}

		ofEmpty, err := runEmpty(ctx, s.trialAt(empty.next), s.measure)
		if err != nil || ctx.Err() != nil {
			return s.met, err
		}
		empty.add(s.trialHeadroom(ofEmpty))
		if len(server.reached) > 0 && len(empty.reached) > 0 {
			ratios = append(ratios, server.next/empty.next)
		}
	}

	if len(ratios) >= lastSteps/4 {
		s.beside = medianOf(ratios)
	}
	return medianOf(server.reached), nil
}

// whyTooLow returns a note if rate is too low for a full run to collect enough samples for a
// threshold, and "" otherwise.
func (s *search) whyTooLow(rate float64) string {
	for _, t := range s.slo {
		needed := float64(t.MinRequests())
		if rate*s.full.Duration.Seconds() < needed {
			return fmt.Sprintf(
				"the search stopped at %s requests/s: %s needs %s requests, so --duration %s "+
					"is too short for this rate",
				report.FormatNumber(rate), t.Figure, report.FormatNumber(needed), s.full.Duration,
			)
		}
	}
	return ""
}

// tryServer runs a trial and returns its headroom, or 0 if it was interrupted.
func (s *search) tryServer(ctx context.Context, rate float64) (room float64, err error) {
	r, err := s.measure(ctx, s.trialAt(rate))
	if err != nil {
		return 0, err
	}

	s.last = r
	s.trials++
	room = s.trialHeadroom(r)
	if ctx.Err() != nil {
		return 0, nil //nolint:nilerr // an interrupted search reports what it has measured
	}

	result := "not met"
	if room > 1 {
		result = "met"
		s.met = max(s.met, rate)
	}
	s.trial.Message("%s requests/s: p99 %s: %s", report.FormatNumber(math.Round(rate)),
		report.FormatMicros(s.latency(&r.Runs[0]).P99), result)
	return room, nil
}

// trialAt returns the options for a trial at rate. It extends the duration at low rates, to collect
// enough samples.
func (s *search) trialAt(rate float64) Options {
	o := s.trial
	o.Rate = rate
	for _, t := range s.slo {
		needed := time.Duration(float64(t.MinRequests()) / rate * float64(time.Second))
		o.Duration = max(o.Duration, min(needed, s.full.Duration))
	}
	return o
}

// trialHeadroom returns a trial's headroom: the factor by which its latency percentiles could grow
// and still meet the thresholds. A trial that passes has a headroom above 1. If the percentiles
// don't explain the verdict, the headroom is 0 for a failure and +Inf for a pass.
func (s *search) trialHeadroom(r *report.Report) float64 {
	met := s.judge(r)

	room := math.Inf(1)
	for i, t := range s.slo {
		if _, found := t.Percentile(); found && r.Verdicts[i].Got > 0 {
			room = min(room, t.Value/r.Verdicts[i].Got)
		}
	}

	switch {
	case met == (room > 1):
		return room
	case met:
		return math.Inf(1)
	}
	return 0
}

// confirm verifies the rate from the short trials with a full-length run at 90 % of it. It lowers
// the rate until a run meets the thresholds, and returns that rate, or 0.
func (s *search) confirm(ctx context.Context, found float64) (float64, error) {
	for _, share := range []float64{0.9, 0.8, 0.7, 0.6} {
		o := s.full
		o.Rate = share * found
		r, err := s.measure(ctx, o)
		if err != nil {
			return 0, err
		}

		s.last = r
		if s.judge(r) {
			return o.Rate, nil
		}
		if r.Interrupted {
			break
		}
	}
	return 0, nil
}

// judge sets the report's verdicts, and reports whether it reached its rate and met the thresholds.
func (s *search) judge(r *report.Report) bool {
	judged := report.Report{Runs: slices.Clone(r.Runs)}
	for i := range judged.Runs {
		judged.Runs[i].Latency = s.latency(&judged.Runs[i])
	}
	met := judged.Judge(s.slo)
	r.Verdicts = judged.Verdicts
	return met && !r.Interrupted && !slices.ContainsFunc(r.Runs, func(run report.Result) bool {
		return !reachedRate(&run)
	})
}

const (
	// Consecutive trial rates differ by at most a factor of firstStep at the start of the search,
	// and lastStep at the end.
	firstStep, lastStep = 2, 1.1
	lastSteps           = 40 // number of final trials whose median rate is the result
)

// rateEstimate converges on the highest rate that meets the thresholds. Each step scales the rate
// according to the last trial's headroom. The maximum step shrinks whenever the search changes
// direction. The result is the median of the final rates, which tolerates noisy trials.
type rateEstimate struct {
	next         float64 // rate of the next trial
	step         float64 // maximum factor by which the rate changes between trials
	lastHeadroom float64 // headroom of the last trial: see search.trialHeadroom
	// reached lists the trial rates chosen since step shrank to its minimum, lastStep.
	reached []float64
}

func newRateEstimate(start float64) *rateEstimate {
	return &rateEstimate{next: start, step: firstStep, lastHeadroom: math.Inf(1)}
}

// add records the headroom of the trial at e.next, and computes the next rate.
func (e *rateEstimate) add(room float64) {
	if (room > 1) != (e.lastHeadroom > 1) {
		e.step = max(math.Sqrt(e.step), lastStep)
	}
	e.lastHeadroom = room
	// Scale the rate by the square root of the headroom to damp oscillation. This converges as long
	// as latency grows more slowly than the fourth power of the rate.
	e.next *= min(max(math.Sqrt(room), 1/e.step), e.step)
	if e.step == lastStep {
		e.reached = append(e.reached, e.next)
	}
}

func medianOf(values []float64) float64 {
	slices.Sort(values)
	return values[len(values)/2]
}
