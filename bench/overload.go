package bench

import (
	"context"
	"fmt"
	"time"

	"github.com/consentd/consentd/bench/report"
)

// Overload test parameters. The duration is split equally among the phases.
const (
	peakCallers       = 64
	overCallers       = 1024 // as many concurrent calls as four connections can carry
	overloadParts     = 5
	lightLoadFraction = 0.1 // fraction of the peak rate that is low enough to avoid queueing
	recoveredFactor   = 2.0 // tolerated multiple of the pre-overload p99
)

// overloadError is the kind of error with which a server sheds load.
const overloadError = "ResourceExhausted OVERLOADED"

// measureOverload measures the peak throughput, runs at 2x and 10x that rate, and then measures
// recovery at half of it. It returns the result of the 10x phase.
func measureOverload(ctx context.Context, l *load) (*report.Result, error) {
	part := l.o.Duration / overloadParts
	peak, err := l.runPhase(ctx, 0, part, l.o.Warmup)
	if err != nil || peak.Rate == 0 {
		return peak, err
	}
	l.o.Message("peak throughput: %.0f requests/s", peak.Rate)

	// Measure two baselines: a light load for the overload phases, and half the peak rate for the
	// recovery phase.
	calm, err := l.runPhase(ctx, lightLoadFraction*peak.Rate, part, 0)
	if err != nil {
		return nil, err
	}
	half, err := l.runPhase(ctx, peak.Rate/2, part, 0)
	if err != nil {
		return nil, err
	}
	figures := []report.Figure{
		newFigure("peak-rate", peak.Rate, "requests/s"),
		newFigure("calm-check-p99", extraFigure(calm, "check-p99"), "µs"),
		newFigure("calm-batch-p99", extraFigure(calm, "batch-p99"), "µs"),
	}

	var overloaded *report.Result
	for _, times := range []float64{2, 10} {
		if overloaded, err = l.runPhase(ctx, times*peak.Rate, part, 0); err != nil {
			return nil, err
		}
		figures = append(figures, overloadFigures(times, overloaded, peak, calm)...)
	}

	after, err := l.runPhase(ctx, peak.Rate/2, recoveryDuration(l.o), 0)
	if err != nil {
		return nil, err
	}
	figures = append(figures, newFigure("normal-after", secondsToRecover(after, half), "s"))

	overloaded.Extra = append(figures, overloaded.Extra...)
	overloaded.Notes = overloadNotes(overloaded)
	return overloaded, nil
}

// runPhase runs one phase of an overload test. A rate of 0 selects a closed loop.
func (l *load) runPhase(
	ctx context.Context, rate float64, duration, warmup time.Duration,
) (*report.Result, error) {
	o := *l.o
	o.Rate = rate
	o.Duration = duration
	o.Warmup = warmup
	o.Closed = rate == 0
	if o.Closed {
		o.Callers = peakCallers
	} else {
		o.Callers = max(o.Callers, overCallers)
	}
	return l.run(ctx, o, peakCallers)
}

// overloadFigures returns the metrics for a phase that ran at a multiple of the peak rate.
func overloadFigures(times float64, overloaded, peak, calm *report.Result) []report.Figure {
	share := func(name string, part, whole float64, unit string) report.Figure {
		return newFigure(fmt.Sprintf("%.0fx-%s", times, name), ratio(part, whole), unit)
	}
	besideCalm := func(name string) report.Figure {
		p99 := extraFigure(overloaded, name)
		return share(name, p99, extraFigure(calm, name), "of the calm p99")
	}
	refused := func(kind string) float64 {
		return float64(overloaded.ErrorsBy[kind+": "+overloadError])
	}

	// Half of the requests are checks, and half are batches.
	due := float64(overloaded.Requests)
	return []report.Figure{
		share("goodput", overloaded.Rate, peak.Rate, "of the peak"),
		besideCalm("check-p99"),
		besideCalm("batch-p99"),
		share("refused-checks", refused("check"), due/2, "of the checks"),
		share("refused-batches", refused("batch"), due/2, "of the batches"),
		share("unsent", float64(overloaded.Dropped), due, "of the requests"),
	}
}

// secondsToRecover returns the recovery time after the overload. This is the end of the last
// interval that had errors, or a p99 above recoveredFactor times the baseline's.
func secondsToRecover(after, before *report.Result) (seconds float64) {
	for _, m := range after.Series {
		if m.P99 > recoveredFactor*before.Latency.P99 || m.Errors > 0 {
			seconds = m.At
		}
	}
	return seconds
}

// overloadNotes returns the notes for the 10x phase. They replace the usual notes, because this
// phase is expected to miss its target rate.
func overloadNotes(r *report.Result) (notes []string) {
	timesSent := 10 * (1 - ratio(float64(r.Dropped), float64(r.Requests)))
	if timesSent < 5 {
		notes = append(notes, fmt.Sprintf("the load reached only %.1fx of the intended 10x peak "+
			"throughput: requests in flight saturated the connections, so the rest backed up in "+
			"the load generator, as they would in real clients", timesSent))
	}
	if r.Wrong > 0 {
		notes = append(notes, fmt.Sprintf("%d of %d answers are wrong, so the other results are "+
			"invalid", r.Wrong, r.Checked))
	}
	return notes
}

// recoveryDuration returns the duration of the last phase. The server may take seconds to recover.
func recoveryDuration(o *Options) time.Duration {
	return max(o.Duration/overloadParts, min(o.Duration, 5*time.Second))
}

func newFigure(name string, value float64, unit string) report.Figure {
	return report.Figure{Name: name, Value: value, Unit: unit}
}

// extraFigure returns a scenario-specific metric, or 0 if it is missing.
func extraFigure(r *report.Result, name string) float64 {
	for _, f := range r.Extra {
		if f.Name == name {
			return f.Value
		}
	}
	return 0
}

// ratio returns the quotient of its arguments, or 0 if the divisor is 0.
func ratio(of, to float64) float64 {
	if to == 0 {
		return 0
	}
	return of / to
}
