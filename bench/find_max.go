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
	usualTrials = 46 // of a search
)

// Figures of a search.
const (
	figureMaxRate = "max-rate"
	figurePeak    = "peak-rate"    // of a closed loop, whatever its latency
	figureLeftOut = "left-out"     // share of the intervals that miss the thresholds
	figureBeside  = "beside-empty" // highest rate relative to that of an empty handler
)

// search finds the highest rate that meets thresholds.
type search struct {
	slo     []Threshold
	full    Options                                         // of the run at the rate that was found
	trial   Options                                         // of the others
	measure func(context.Context, Options) (*Report, error) // Run, except in tests
	peak    float64                                         // requests/s of a closed loop
	// The server pauses where an empty handler doesn't, so its pauses count.
	withPauses bool
	met        float64 // highest rate of a trial that met the thresholds
	beside     float64 // highest rate relative to that of an empty handler; 0 if unknown
	trials     int     // number of trials so far
	last       *Report // of the last measurement of the server
	notes      []string
}

// FindMax finds the highest rate of an open loop that meets the thresholds, in about two minutes.
// It returns the report of a run at that rate, with the verdicts and the figures "max-rate" and
// "peak-rate". After an interruption it returns the report of the last trial.
//
// The rate follows the speed of the machine, which may vary by a factor of two within minutes. With
// Options.Empty, the search measures an empty handler in turns with the server. The figure
// "beside-empty" is the server's rate relative to the handler's, and is the one to compare.
//
// Pauses of the machine don't decide: percentiles of the latency are judged by Result.Usual, unless
// an empty handler at Options.Empty shows that the server itself pauses. If no rate meets the
// thresholds, or a trial would have too few requests to judge them, "max-rate" is 0 and a note says
// why: the server, or the generator's machine.
func FindMax(ctx context.Context, o Options, slo []Threshold) (*Report, error) {
	s, err := findScenario(o.Scenario)
	switch {
	case err != nil:
		return nil, err
	case o.Closed || len(slo) == 0:
		return nil, fmt.Errorf("%w: the highest rate is that of an open loop which meets a "+
			"threshold", ErrOptions)
	case s.runPhases != nil:
		return nil, fmt.Errorf("%w: %s finds its rates by itself", ErrOptions, s.Name)
	}
	f := newSearch(o, s, slo)
	rate, err := f.run(ctx)
	if f.last == nil || err != nil && ctx.Err() == nil {
		return nil, err
	}
	f.last.Interrupted = ctx.Err() != nil
	run := &f.last.Runs[len(f.last.Runs)-1]
	run.Extra = append(
		run.Extra, newFigure(figureMaxRate, rate, "requests/s"),
		newFigure(figurePeak, f.peak, "requests/s"),
	)
	if rate > 0 && f.beside > 0 {
		run.Extra = append(run.Extra, newFigure(figureBeside, f.beside, "x"))
	}
	run.Notes = append(run.Notes, f.notes...)
	if rate == 0 {
		f.last.Verdicts = nil
		for _, t := range slo {
			f.last.Verdicts = append(f.last.Verdicts, Verdict{
				Threshold: t.String(), Why: "no rate met it",
			})
		}
	}
	return f.last, nil
}

func newSearch(o Options, s *Scenario, slo []Threshold) *search {
	start := o.Rate
	o.setDefaults(s)
	o.slo = slo
	f := &search{slo: slo, full: o, trial: o, measure: Run}
	t := &f.trial
	t.Rate, t.Duration = start, min(o.Duration, maxTrial)
	t.Warmup, t.Repeats, t.Profiles = min(o.Warmup, t.Duration/10), 1, ""
	f.full.Warmup = t.Warmup // the trials have warmed the server up
	t.Observe = func(m Moment, left time.Duration) {
		trials := time.Duration(max(0, usualTrials-f.trials)) * (t.Warmup + t.Duration)
		if o.Empty != "" {
			trials *= 2
		}
		o.Observe(m, left+trials+s.duration(&o))
	}
	return f
}

// run returns the highest rate at which a measurement met the thresholds, or 0.
func (s *search) run(ctx context.Context) (rate float64, err error) {
	closed := s.trial
	closed.Closed, closed.Rate, closed.Callers, closed.slo = true, 0, 64, nil
	if s.last, err = s.measure(ctx, closed); err != nil {
		return 0, err
	}
	s.peak = s.last.Runs[0].Rate
	s.trial.Message("%s requests/s at most, whatever their latency",
		report.FormatNumber(math.Round(s.peak)))
	if s.peak == 0 {
		return 0, nil
	}
	if rate = s.trial.Rate; rate == 0 {
		rate = s.peak / 4
	}
	for {
		if rate, err = s.find(ctx, rate); err == nil && rate > 0 && ctx.Err() == nil {
			rate, err = s.confirm(ctx, rate)
		}
		switch {
		case err != nil || ctx.Err() != nil:
			return s.met, err
		case rate == 0:
			return 0, s.explainMiss(ctx)
		case s.withPauses:
			return rate, nil
		}
		if err = s.explainPauses(ctx, rate); err != nil || !s.withPauses {
			return rate, err
		}
	}
}

// find returns the highest rate that meets the thresholds in trials. Each trial of the server is
// followed by one of the empty handler, which has its own highest rate.
func (s *search) find(ctx context.Context, start float64) (float64, error) {
	server, empty := newRateEstimate(start), newRateEstimate(start)
	var ratios []float64
	for s.met, s.beside = 0, 0; len(server.reached) < lastSteps; {
		tried := server.next
		for _, t := range s.slo { // a trial needs enough requests to judge them
			if needed := float64(t.MinRequests()); tried*s.full.Duration.Seconds() < needed {
				s.notes = append(s.notes, fmt.Sprintf(
					"the search stopped at %s requests/s: %s needs %s requests, more than %s have",
					report.FormatNumber(tried), t.Figure, report.FormatNumber(needed), s.full.Duration,
				))
				return s.met, nil
			}
		}
		r, err := s.measure(ctx, s.trialAt(tried))
		if err != nil {
			return s.met, err
		}
		s.last, s.trials = r, s.trials+1
		room := s.room(r)
		if ctx.Err() != nil {
			return s.met, err
		}
		result := "not met"
		if room > 1 {
			s.met, result = max(s.met, tried), "met"
		}
		s.trial.Message("%s requests/s: p99 %s: %s", report.FormatNumber(math.Round(tried)),
			report.FormatMicros(s.latency(&r.Runs[0]).P99), result)
		server.add(room)
		if s.full.Empty == "" {
			continue
		}
		r, err = runEmpty(ctx, s.trialAt(empty.next), s.measure)
		if err != nil || ctx.Err() != nil {
			return s.met, err
		}
		empty.add(s.room(r))
		if min(len(server.reached), len(empty.reached)) > 0 {
			ratios = append(ratios, server.next/empty.next)
		}
	}
	if len(ratios) >= lastSteps/4 {
		s.beside = medianOf(ratios)
	}
	return medianOf(server.reached), nil
}

// trialAt returns the options of a trial, which is longer at a low rate.
func (s *search) trialAt(rate float64) Options {
	o := s.trial
	o.Rate = rate
	for _, t := range s.slo {
		needed := time.Duration(float64(t.MinRequests()) / rate * float64(time.Second))
		o.Duration = max(o.Duration, min(needed, s.full.Duration))
	}
	return o
}

// room judges a trial. It returns by which factor its percentiles could be higher: more than 1 if
// the trial met the thresholds. If other figures decide, it is 0 or infinite.
func (s *search) room(r *Report) float64 {
	met, room := s.judge(r), math.Inf(1)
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

// confirm measures a full run slightly below the rate that was found, because it may miss
// thresholds that short ones met. It lowers the rate until the run meets them, and returns the
// rate, or 0.
func (s *search) confirm(ctx context.Context, found float64) (float64, error) {
	for _, share := range []float64{0.9, 0.8, 0.7, 0.6} {
		o := s.full
		o.Rate = share * found
		r, err := s.measure(ctx, o)
		if err != nil {
			return 0, err
		}
		if s.last = r; s.judge(r) {
			return o.Rate, nil
		}
		if r.Interrupted {
			break
		}
	}
	return 0, nil
}

// judge sets the report's verdicts, and reports whether it reached its rate and met the thresholds.
func (s *search) judge(r *Report) bool {
	judged := Report{Runs: slices.Clone(r.Runs)}
	for i := range judged.Runs {
		judged.Runs[i].Latency = s.latency(&judged.Runs[i])
	}
	met := judged.Judge(s.slo)
	r.Verdicts = judged.Verdicts
	return met && !r.Interrupted && !slices.ContainsFunc(r.Runs, func(run Result) bool {
		return !reachedRate(&run)
	})
}

const (
	firstStep, lastStep = 2, 1.1 // between the rates of two trials at most, at first and at last
	lastSteps           = 40     // trials that determine the result
)

// rateEstimate approaches the highest rate that meets thresholds. The factor between two rates
// depends on how far the last trial was from the thresholds, up to a limit. Each change of
// direction lowers that limit. The median of the last rates is the result, so no single trial
// decides.
type rateEstimate struct {
	next    float64   // rate of the next trial
	step    float64   // highest factor between the rates of two trials
	room    float64   // of the last trial: see search.room
	reached []float64 // rates after the last steps
}

func newRateEstimate(start float64) *rateEstimate {
	return &rateEstimate{next: start, step: firstStep, room: math.Inf(1)}
}

// add takes the result of a trial at the next rate.
func (e *rateEstimate) add(room float64) {
	if (room > 1) != (e.room > 1) {
		e.step = max(math.Sqrt(e.step), lastStep)
	}
	e.room = room
	// With the root, latencies that rise up to four times as steeply as the rate cause no growing
	// oscillation.
	e.next *= min(max(math.Sqrt(room), 1/e.step), e.step)
	if e.step == lastStep {
		e.reached = append(e.reached, e.next)
	}
}

func medianOf(values []float64) float64 {
	slices.Sort(values)
	return values[len(values)/2]
}
