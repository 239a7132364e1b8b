package bench

import (
	"context"
	"fmt"
	"math"
	"runtime"
	"slices"
	"time"

	"github.com/consentd/consentd/bench/report"
	"github.com/consentd/consentd/internal/lib/ctxsleep"
)

// monitor collects outcomes from the end of the warm-up to the end of the run.
func (r *run) monitor(ctx context.Context) {
	if ctxsleep.For(ctx, r.o.Warmup) != nil {
		r.ended = time.Now()
		return
	}

	r.lastRead = r.began.Add(r.o.Warmup)
	if r.windowBegan.IsZero() {
		r.windowBegan = r.lastRead
	}
	r.before = r.usages(ctx)
	if r.o.Profiles != "" {
		r.profileDone = r.profile(ctx, r.o.Profiles, r.o.Duration)
	}

	between := min(time.Second, max(r.o.Duration/20, 50*time.Millisecond))
	every := time.NewTicker(between)
	defer every.Stop()
	for {
		select {
		case <-every.C:
			r.collect()
		case <-ctx.Done():
			r.ended = time.Now()
			// Report the final, partial interval only if it is long enough to be meaningful.
			if time.Since(r.lastRead) > between/2 {
				r.collect()
			}
			r.after = r.usages(context.WithoutCancel(ctx))
			return
		}
	}
}

// collect reports the outcomes since the last call as a Moment.
func (r *run) collect() {
	w := r.drain()
	now := time.Now()
	m := report.Moment{
		At:     (now.Sub(r.began) - r.o.Warmup).Seconds(),
		Rate:   float64(w.counters.answered) / now.Sub(r.lastRead).Seconds(),
		P50:    micros(w.latency, 50),
		P99:    micros(w.latency, 99),
		Errors: w.counters.errors + w.counters.dropped,
	}

	r.series = append(r.series, m)
	r.lastRead = now

	// The observer expects times relative to the end of the first run's warm-up, not this run's.
	m.At = now.Sub(r.windowBegan).Seconds()
	r.load.o.Observe(m, max(0, r.endsAt.Sub(now)))
}

// drain adds the outcomes since the last call to the total, and returns them.
func (r *run) drain() *window {
	w := newWindow()
	w.keepSamples = len(r.o.slo) > 0 || r.o.usual || r.o.BesideEmpty
	for _, one := range r.recorders {
		one.drainTo(w)
	}
	r.total.add(w)
	return w
}

// result returns the run's result, including a probe's metrics. All callers must have finished.
func (r *run) result(figures []report.Figure) (*report.Result, error) {
	r.drain()
	measured := min(max(r.ended.Sub(r.began)-r.o.Warmup, 0), r.o.Duration)
	ran := measured.Seconds()
	total := &r.total.counters
	result := &report.Result{
		Seconds:  ran,
		Unit:     r.scenario.Unit,
		Requests: total.requests,
		Late:     total.late,
		Dropped:  total.dropped,
		Errors:   total.errors,
		ErrorsBy: total.errorKinds,
		Wrong:    total.wrong,
		Checked:  total.checked,
		Series:   r.series,
		Extra:    append(figures, r.total.kindFigures()...),
		Client:   newUsage(r.after.generator-r.before.generator, total.answeredUnits),
	}

	if !r.o.Closed {
		result.Offered = 1e9 / r.schedule.interval
	}
	if ran > 0 {
		result.Rate = float64(total.answered) / ran
		result.RateAfterTimeout = float64(total.afterTimeout) / ran
		result.Units = float64(total.answeredUnits) / ran
		result.Client.Share = result.Client.CPUSeconds / ran / float64(runtime.GOMAXPROCS(0))
	}
	if used := r.after.servers - r.before.servers; !math.IsNaN(used) {
		server := newUsage(used, total.answeredUnits)
		result.Server = &server
	}

	if err := result.SetLatencies(r.total.latency); err != nil {
		return nil, err
	}

	// For the maximum latency, count a dropped request as waiting until the end of the measurement.
	longest := total.longest
	if total.dropped > 0 {
		windowEnd := r.began.Add(r.o.Warmup + measured)
		longest = max(longest, windowEnd.Sub(r.firstDrop))
	}
	result.Latency.Max = max(result.Latency.Max, float64(longest)/float64(time.Microsecond))
	r.addUsualLatency(result)

	r.addNotes(result)
	if r.profileDone != nil {
		if err := <-r.profileDone; err != nil {
			result.Notes = append(result.Notes, "failed to fetch profiles: "+err.Error())
		}
	}
	return result, nil
}

// addUsualLatency adds latency percentiles that exclude short pauses, if enabled.
func (r *run) addUsualLatency(result *report.Result) {
	if len(r.o.slo) > 0 {
		intervals := newIntervals(r.total.samples, r.o.Duration)
		result.Usual = intervals.medianLatency(result.Latency)
		leftOut := newFigure(figureLeftOut, 100*intervals.violatingFraction(r.o.slo), "%")
		result.Extra = append(result.Extra, leftOut)
	}

	// Count only checks, because the no-op server that serves as the baseline answers nothing else.
	if r.o.usual || r.o.BesideEmpty {
		checks := slices.DeleteFunc(r.total.samples, func(s sample) bool {
			return s.kind != "" && s.kind != "check"
		})
		result.Usual = newIntervals(checks, r.o.Duration).medianLatency(result.Latency)

		for _, check := range checks {
			if check.latency > 0 {
				_ = r.allChecks.RecordValue(int64(check.latency)) // can't fail: already clamped
			}
		}
		overall := newFigure("overall-p99", micros(r.allChecks, 99), "µs")
		result.Extra = append(result.Extra, overall)
	}
}

const (
	minRateShare = 0.99 // fraction of the target rate
	maxLateShare = 0.01 // fraction of the requests
	maxCPUShare  = 0.85 // fraction of the available CPUs
	maxLagShare  = 0.5
)

// reachedRate reports whether a run sustained its target rate. It tolerates a shortfall of about
// one request, which may still have been in flight at the end.
func reachedRate(r *report.Result) bool {
	return r.Rate >= minRateShare*r.Offered || (r.Offered-r.Rate)*r.Seconds < 1.5
}

// addNotes adds remarks on the validity of the result.
func (r *run) addNotes(result *report.Result) {
	say := func(text string, args ...any) { addNote(result, text, args...) }

	if result.Wrong > 0 {
		say("%d of %d answers are wrong, so the other results are invalid",
			result.Wrong, result.Checked)
	}
	if result.Requests == 0 {
		say("no request was scheduled during the run")
		return
	}

	if !reachedRate(result) {
		say("throughput was only %.1f %% of the target rate", 100*result.Rate/result.Offered)
	}
	if result.Dropped > 0 {
		say("dropped requests: %d. The load generator was at its limit of %d in flight and %d "+
			"queued", result.Dropped, r.o.Callers, cap(r.queue))
	}
	held := float64(r.total.counters.late - r.total.counters.generatorLate)
	if held > maxLateShare*float64(result.Requests) {
		say("%.1f %% of requests were sent late because the in-flight limit of %d was reached",
			100*held/float64(result.Requests), r.o.Callers)
	}

	if note := r.noteOnGenerator(result); note != "" {
		result.Notes = append(result.Notes, note)
	}
}

// noteOnGenerator returns a warning if the load generator affected the result, and "" otherwise.
func (r *run) noteOnGenerator(result *report.Result) string {
	lag := micros(r.total.lag, 99)
	late := float64(r.total.counters.generatorLate) / float64(result.Requests)
	wasOftenLate := late > maxLateShare && result.Dropped == 0

	switch {
	case result.Client.Share > maxCPUShare:
		return fmt.Sprintf("the load generator was the bottleneck: its CPU utilization was %.0f %%",
			100*result.Client.Share)
	case wasOftenLate && r.o.local():
		return fmt.Sprintf("%.1f %% of requests were sent late (p99 delay %s) because the load "+
			"generator shares CPUs with the server", 100*late, report.FormatMicros(lag))
	case wasOftenLate:
		return fmt.Sprintf("the load generator was the bottleneck: %.1f %% of requests were sent "+
			"late (p99 delay %s)", 100*late, report.FormatMicros(lag))
	case !r.o.Closed && lag > maxLagShare*result.Latency.P99:
		return fmt.Sprintf("up to %s of the p99 latency is send delay in the load generator",
			report.FormatMicros(lag))
	default:
		return ""
	}
}
