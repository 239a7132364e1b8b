package bench

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
	"github.com/consentd/consentd/bench/report"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
)

const (
	tick      = 100 * time.Nanosecond // resolution of histograms
	maxTicks  = int64(time.Minute / tick)
	digits    = 3
	lateAfter = time.Millisecond // delay beyond which a request counts as sent late
)

func newHistogram() *hdrhistogram.Histogram { return hdrhistogram.New(1, maxTicks, digits) }

// ticks converts a duration to histogram units.
func ticks(d time.Duration) int32 {
	return int32(min(max(int64(d/tick), 1), maxTicks))
}

// outcome is the result of one request.
type outcome struct {
	units   uint64 // decisions returned or events written
	checked uint64 // answers compared with the data set
	wrong   uint64 // checked answers that were wrong
	err     error
	kind    string // kind of request, in scenarios with several
}

// counters aggregates request outcomes.
type counters struct {
	requests, late, dropped, errors uint64
	checked, wrong                  uint64
	generatorLate                   uint64            // requests sent late despite an idle worker
	answered, answeredUnits         uint64            // completed within the measured window
	afterTimeout                    uint64            // answered, but too long after it was due
	errorKinds                      map[string]uint64 // number of errors by kind
	longest                         time.Duration     // latency of the slowest failed request
}

func (c *counters) add(o counters) {
	c.requests += o.requests
	c.late += o.late
	c.generatorLate += o.generatorLate
	c.dropped += o.dropped
	c.errors += o.errors
	c.checked += o.checked
	c.wrong += o.wrong
	c.answered += o.answered
	c.answeredUnits += o.answeredUnits
	c.afterTimeout += o.afterTimeout
	c.longest = max(c.longest, o.longest)
	for kind, n := range o.errorKinds {
		if c.errorKinds == nil {
			c.errorKinds = map[string]uint64{}
		}
		c.errorKinds[kind] += n
	}
}

// recorder collects one worker's outcomes, so that workers don't contend for a lock. It stores raw
// samples, because a thousand per-worker histograms would use a hundred megabytes and be too slow
// to read every second.
type recorder struct {
	mu       sync.Mutex
	samples  []sample
	counters counters
}

// timestamps records a request's timing. The free field is when the worker finished its previous
// request.
type timestamps struct{ due, free, sent, answered time.Time }

// sample holds the measured times of a request in histogram units.
type sample struct {
	lag     int32 // send delay after the request was due and a worker was free
	latency int32 // from scheduled start to response; 0 on failure
	due     int64 // in nanoseconds since 1970
	kind    string
}

func (r *recorder) record(o outcome, at timestamps) {
	r.mu.Lock()
	defer r.mu.Unlock()
	lag := min(at.sent.Sub(at.due), at.sent.Sub(at.free))
	t := sample{lag: ticks(lag), due: at.due.UnixNano(), kind: o.kind}
	r.counters.requests++
	if at.sent.Sub(at.due) > lateAfter {
		r.counters.late++
	}
	if lag > lateAfter {
		r.counters.generatorLate++
	}
	r.counters.checked += o.checked
	r.counters.wrong += o.wrong
	if o.err != nil {
		kind := errorKind(o.err)
		if o.kind != "" {
			kind = o.kind + ": " + kind
		}
		r.counters.add(counters{
			errors:     1,
			errorKinds: map[string]uint64{kind: 1},
			longest:    at.answered.Sub(at.due),
		})
	} else {
		t.latency = ticks(at.answered.Sub(at.due))
	}
	r.samples = append(r.samples, t)
}

func (r *recorder) count(change func(*counters)) {
	r.mu.Lock()
	defer r.mu.Unlock()
	change(&r.counters)
}

func (r *recorder) drainTo(to *window) {
	r.mu.Lock()
	defer r.mu.Unlock()

	if to.keepSamples {
		to.samples = append(to.samples, r.samples...)
	}
	for _, t := range r.samples {
		_ = to.lag.RecordValue(int64(t.lag)) // can't fail: samples are clamped to the valid range
		if t.latency == 0 {
			continue
		}
		_ = to.latency.RecordValue(int64(t.latency))
		if t.kind != "" {
			_ = to.ofKind(t.kind).RecordValue(int64(t.latency))
		}
	}

	to.counters.add(r.counters)
	r.samples = r.samples[:0]
	r.counters = counters{}
}

// window aggregates the outcomes of all callers over an interval.
type window struct {
	latency, lag *hdrhistogram.Histogram
	// Latencies by request kind, if there are several.
	kinds       map[string]*hdrhistogram.Histogram
	counters    counters
	samples     []sample // only with keepSamples
	keepSamples bool     // needed for per-interval percentiles
}

func newWindow() *window {
	return &window{
		latency: newHistogram(),
		lag:     newHistogram(),
		kinds:   map[string]*hdrhistogram.Histogram{},
	}
}

func (w *window) ofKind(kind string) *hdrhistogram.Histogram {
	if w.kinds[kind] == nil {
		w.kinds[kind] = newHistogram()
	}
	return w.kinds[kind]
}

func (w *window) add(o *window) {
	for kind, latency := range o.kinds {
		w.ofKind(kind).Merge(latency)
	}
	w.latency.Merge(o.latency)
	w.lag.Merge(o.lag)
	w.samples = append(w.samples, o.samples...)
	w.counters.add(o.counters)
}

// kindFigures returns p50 and p99 of each kind of request, in scenarios with several.
func (w *window) kindFigures() []report.Figure {
	var figures []report.Figure
	for _, kind := range slices.Sorted(maps.Keys(w.kinds)) {
		latency := w.kinds[kind]
		figures = append(
			figures, newFigure(kind+"-p50", micros(latency, 50), "µs"),
			newFigure(kind+"-p99", micros(latency, 99), "µs"),
		)
	}
	return figures
}

func micros(h *hdrhistogram.Histogram, percentile float64) float64 {
	if h.TotalCount() == 0 {
		return 0
	}
	return float64(h.ValueAtPercentile(percentile)) * float64(tick) / float64(time.Microsecond)
}

// isTransient reports whether an error is retryable, such as during startup or a leader election.
func isTransient(err error) bool {
	code := status.Code(err)
	return code == codes.Unavailable || code == codes.FailedPrecondition ||
		code == codes.DeadlineExceeded
}

// errorKind returns a low-cardinality label for err: its status code and the server's reason.
func errorKind(err error) string {
	s, isStatus := status.FromError(err)
	switch {
	case isStatus:
	case errors.Is(err, context.DeadlineExceeded):
		return codes.DeadlineExceeded.String()
	case errors.Is(err, context.Canceled):
		return codes.Canceled.String()
	default:
		const longest = 60
		text, _, _ := strings.Cut(err.Error(), ":")
		return text[:min(len(text), longest)]
	}
	for _, detail := range s.Details() {
		if info, ok := detail.(*errdetails.ErrorInfo); ok {
			return s.Code().String() + " " + info.GetReason()
		}
	}
	return s.Code().String()
}
