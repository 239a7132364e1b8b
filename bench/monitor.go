package bench

import (
	"context"
	"fmt"
	"math"
	"runtime"
	"slices"
	"time"

	"github.com/consentd/consentd/bench/report"
	"github.com/consentd/consentd/internal/pause"
)

// monitor collects outcomes from the end of the warm-up to the end of the run.
func (r *run) monitor(ctx context.Context) {
	if pause.For(ctx, r.o.Warmup) != nil {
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
			if time.Since(r.lastRead) > between/2 { // a shorter interval has too few samples
				r.collect()
			}
			r.after = r.usages(context.WithoutCancel(ctx))
			return
		}
	}
}

// collect reports the outcomes since the last call as a Moment.
func (r *run) collect() {
	w, now := r.drain(), time.Now()
	m := Moment{
		At:   (now.Sub(r.began) - r.o.Warmup).Seconds(),
		Rate: float64(w.counters.answered) / now.Sub(r.lastRead).Seconds(),
		P50:  micros(w.latency, 50), P99: micros(w.latency, 99),
		Errors: w.counters.errors + w.counters.dropped,
	}
	r.series, r.lastRead = append(r.series, m), now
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

// result returns the run's figures, after those of a side task. All callers must have ended.
func (r *run) result(figures []Figure) (*Result, error) {
	r.drain()
	ran := min(max(r.ended.Sub(r.began)-r.o.Warmup, 0), r.o.Duration).Seconds()
	t := &r.total.counters
	result := &Result{
		Seconds: ran, Unit: r.scenario.Unit, Requests: t.requests, Late: t.late,
		Dropped: t.dropped, Errors: t.errors, ErrorsBy: t.errorKinds, Wrong: t.wrong,
		Checked: t.checked, Series: r.series, Extra: append(figures, r.total.kindFigures()...),
		Client: newUsage(r.after.generator-r.before.generator, t.answeredUnits),
	}
	if !r.o.Closed {
		result.Offered = 1e9 / r.schedule.interval
	}
	if ran > 0 {
		result.Rate, result.Units = float64(t.answered)/ran, float64(t.answeredUnits)/ran
		result.Client.Share = result.Client.CPUSeconds / ran / float64(runtime.GOMAXPROCS(0))
	}
	if used := r.after.servers - r.before.servers; !math.IsNaN(used) {
		server := newUsage(used, t.answeredUnits)
		result.Server = &server
	}
	if err := result.SetLatencies(r.total.latency); err != nil {
		return nil, err
	}
	result.Latency.Max = max(result.Latency.Max, float64(t.longest)/float64(time.Microsecond))
	if len(r.o.slo) > 0 {
		i := newIntervals(r.total.samples, r.o.Duration)
		result.Usual = i.usual(result.Latency)
		result.Extra = append(result.Extra, newFigure(figureLeftOut, 100*i.missing(r.o.slo), "%"))
	}
	if r.o.usual || r.o.BesideEmpty { // of the checks alone
		checks := slices.DeleteFunc(r.total.samples, func(s sample) bool {
			return s.kind != "" && s.kind != "check"
		})
		result.Usual = newIntervals(checks, r.o.Duration).usual(result.Latency)
	}
	r.addNotes(result)
	if r.profileDone != nil {
		if err := <-r.profileDone; err != nil {
			result.Notes = append(result.Notes, "profiles couldn't be fetched: "+err.Error())
		}
	}
	return result, nil
}

const (
	minRateShare = 0.99 // of the offered rate
	maxLateShare = 0.01 // of the requests
	maxCPUShare  = 0.85 // of the processors
	maxLagShare  = 0.5
)

// reachedRate reports whether a run reached its rate. One or two requests still in flight at the
// end don't count against it.
func reachedRate(r *Result) bool {
	return r.Rate >= minRateShare*r.Offered || (r.Offered-r.Rate)*r.Seconds < 1.5
}

// addNotes adds remarks on the validity of the result.
func (r *run) addNotes(result *Result) {
	t := &r.total.counters
	say := func(text string, args ...any) {
		result.Notes = append(result.Notes, fmt.Sprintf(text, args...))
	}
	if result.Wrong > 0 {
		say("%d of %d answers are wrong: ignore the other figures", result.Wrong, result.Checked)
	}
	if result.Requests == 0 {
		say("no request was due within the run")
		return
	}
	if !reachedRate(result) {
		say("only %.1f %% of the rate was reached", 100*result.Rate/result.Offered)
	}
	if result.Dropped > 0 {
		say("requests never sent: %d. %d were in flight and %d queued, or the run ended",
			result.Dropped, r.o.Callers, cap(r.queue))
	}
	if held := t.late - t.generatorLate; float64(held) > maxLateShare*float64(result.Requests) {
		say("%.1f %% of the requests were sent late, because %d others were in flight",
			100*float64(held)/float64(result.Requests), r.o.Callers)
	}
	lag := micros(r.total.lag, 99)
	switch late := float64(t.generatorLate) / float64(result.Requests); {
	case result.Client.Share > maxCPUShare:
		say("the generator was the bottleneck: it used %.0f %% of its processors",
			100*result.Client.Share)
	case late > maxLateShare && result.Dropped == 0 && r.o.local():
		say("%.1f %% of the requests were sent late (p99 %s), because the generator shares the "+
			"processors with the server", 100*late, report.FormatMicros(lag))
	case late > maxLateShare && result.Dropped == 0:
		say("the generator was the bottleneck: %.1f %% of the requests were sent late (p99 %s)",
			100*late, report.FormatMicros(lag))
	case !r.o.Closed && lag > maxLagShare*result.Latency.P99:
		say("up to %s of the p99 passed before the request was sent", report.FormatMicros(lag))
	}
}
