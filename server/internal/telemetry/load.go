package telemetry

import (
	"cmp"
	"math"
	"slices"
	"sync"
	"time"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/protobuf/types/known/durationpb"
)

const (
	loadWindow   = time.Minute      // period over which the load is averaged
	loadInterval = 10 * time.Second // sampling interval
)

// RequestCounter reports per-caller request counts since startup.
type RequestCounter interface {
	RequestCounts() map[string]float64
}

// LoadMonitor computes the load from the current counters and those of a minute ago. It is safe for
// concurrent use.
type LoadMonitor struct {
	checks    *checkTimes
	decisions *Decisions
	callers   RequestCounter

	mu      sync.Mutex
	samples []loadSample // oldest first
}

// NewLoadMonitor returns a LoadMonitor. The caller must call Sample periodically.
func NewLoadMonitor(calls *Calls, decisions *Decisions, callers RequestCounter) *LoadMonitor {
	return &LoadMonitor{checks: calls.checks, decisions: decisions, callers: callers}
}

// loadSample is a snapshot of the counters.
type loadSample struct {
	at        time.Time
	checks    checkCounts
	decisions uint64
	callers   map[string]float64
}

func (l *LoadMonitor) read(now time.Time) loadSample {
	checks, _ := l.checks.read()
	return loadSample{
		at:        now,
		checks:    checks,
		decisions: l.decisions.total(),
		callers:   l.callers.RequestCounts(),
	}
}

// Sample takes a snapshot of the counters, at most once per loadInterval.
func (l *LoadMonitor) Sample(now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if n := len(l.samples); n > 0 && now.Sub(l.samples[n-1].at) < loadInterval {
		return
	}

	l.samples = append(l.samples, l.read(now))

	// The oldest sample is dropped once the next sample covers the whole window.
	for len(l.samples) > 1 && now.Sub(l.samples[1].at) >= loadWindow {
		l.samples = slices.Delete(l.samples, 0, 1)
	}
}

// Recent returns the load of the last minute, in total and by caller.
func (l *LoadMonitor) Recent(
	now time.Time,
) (all *consentv1.MemberLoad, byCaller []*consentv1.CallerLoad) {
	l.mu.Lock()
	defer l.mu.Unlock()

	all = &consentv1.MemberLoad{}
	if len(l.samples) == 0 || !now.After(l.samples[0].at) {
		return all, nil
	}

	first := l.samples[0]
	last := l.read(now)
	elapsed := now.Sub(first.at)

	checks := last.checks
	for bucket := range checks {
		checks[bucket] -= first.checks[bucket]
	}
	if p99 := checks.percentile(99); p99 > 0 {
		all.CheckP50 = durationpb.New(checks.percentile(50))
		all.CheckP99 = durationpb.New(p99)
	}
	all.ChecksPerSecond = ratePerSecond(float64(last.decisions-first.decisions), elapsed)

	return all, callerRates(first.callers, last.callers, elapsed)
}

// callerRates returns the request rate of each caller active between two samples, highest first.
func callerRates(first, last map[string]float64, elapsed time.Duration) []*consentv1.CallerLoad {
	var rates []*consentv1.CallerLoad
	for name, requests := range last {
		if rate := ratePerSecond(requests-first[name], elapsed); rate > 0 {
			rates = append(rates, &consentv1.CallerLoad{Name: name, RequestsPerSecond: rate})
		}
	}

	slices.SortFunc(rates, func(a, b *consentv1.CallerLoad) int {
		return cmp.Or(cmp.Compare(b.GetRequestsPerSecond(), a.GetRequestsPerSecond()),
			cmp.Compare(a.GetName(), b.GetName()))
	})

	return rates
}

// ratePerSecond rounds up to a tenth, so that a low rate isn't reported as 0.
func ratePerSecond(count float64, elapsed time.Duration) float64 {
	return math.Ceil(10*count/elapsed.Seconds()) / 10
}
