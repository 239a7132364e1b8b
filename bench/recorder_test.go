package bench

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/bench/report"
)

// A request that is late because its caller was waiting for a previous response isn't attributed to
// the load generator.
func TestLateRequests(t *testing.T) {
	due := time.Now()
	for _, test := range []struct {
		name            string
		free, sent      time.Duration // offsets from the due time
		wantLate, byOwn uint64
	}{
		{"in time", -time.Second, time.Microsecond, 0, 0},
		{"generator late", -time.Second, 5 * time.Millisecond, 1, 1},
		{"server late", 5 * time.Millisecond, 5*time.Millisecond + time.Microsecond, 1, 0},
		{"both", 5 * time.Millisecond, 10 * time.Millisecond, 1, 1},
	} {
		r := new(recorder)
		r.record(
			outcome{units: 1},
			timestamps{
				due: due, free: due.Add(test.free), sent: due.Add(test.sent),
				answered: due.Add(time.Second),
			},
		)
		if r.counters.late != test.wantLate || r.counters.generatorLate != test.byOwn {
			t.Errorf("%s: late = %d, generatorLate = %d, want %d, %d",
				test.name, r.counters.late, r.counters.generatorLate, test.wantLate, test.byOwn)
		}
	}
}

// In scenarios with several kinds of requests, latencies and errors are recorded by kind.
func TestKindsOfRequests(t *testing.T) {
	r, w := new(recorder), newWindow()
	due := time.Now()
	for kind, took := range map[string]time.Duration{
		"check": time.Millisecond, "batch": 20 * time.Millisecond,
	} {
		at := timestamps{due: due, free: due, sent: due, answered: due.Add(took)}
		r.record(outcome{units: 1, kind: kind}, at)
		r.record(outcome{err: context.DeadlineExceeded, kind: kind}, at)
	}
	r.drainTo(w)
	total := newWindow()
	total.add(w)
	for name, want := range map[string]float64{
		"check-p50": 1000, "check-p99": 1000, "batch-p50": 20_000, "batch-p99": 20_000,
	} {
		result := &report.Result{Extra: total.kindFigures()}
		if got := extraFigure(result, name); got < 0.99*want || got > 1.01*want {
			t.Errorf("metric %s = %.0f µs, want %.0f", name, got, want)
		}
	}
	if by := total.counters.errorKinds; by["check: DeadlineExceeded"] != 1 ||
		by["batch: DeadlineExceeded"] != 1 {
		t.Errorf("errorKinds = %v, want one DeadlineExceeded each for check and batch", by)
	}
}

// The load generator stalls for the whole run. The server didn't cause the delay, so no request may
// be dropped.
func TestPaceSendsOverdueRequests(t *testing.T) {
	const requests = 10
	r := new(load).newRun(Options{Rate: requests, Duration: time.Second, Arrivals: Even}, requests)
	r.recorders = []*recorder{new(recorder)}
	r.began = time.Now().Add(-time.Second)

	ended, cancel := context.WithCancel(t.Context())
	cancel()
	r.pace(ended)
	if len(r.queue) != requests {
		t.Errorf("pace queued %d requests, want %d", len(r.queue), requests)
	}
}

// A request's timeout starts when it is sent, so a request that waited in the generator can succeed
// after its caller would have given up.
func TestRatesUnderOverload(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := Options{
			Rate: 5, Arrivals: Even, Duration: time.Second, Timeout: 50 * time.Millisecond,
		}
		r := (&load{o: &o, scenario: &Scenario{}}).newRun(o, 0)
		r.recorders = []*recorder{new(recorder)}
		r.began = time.Now().Add(-o.Duration / 2)
		r.ended = r.began.Add(o.Duration)

		for _, request := range []struct {
			waited time.Duration
			err    error
		}{
			{0, nil}, {o.Timeout, nil}, {2 * o.Timeout, nil},
			{0, errNoAnswer}, {2 * o.Timeout, errNoAnswer},
		} {
			caller := func(context.Context, uint64) outcome { return outcome{err: request.err} }
			r.execute(caller, 0, timestamps{due: time.Now().Add(-request.waited)}, r.recorders[0])
		}

		got, err := r.result(nil)
		if err != nil {
			t.Fatal(err)
		}
		if got.Offered != 5 || got.Rate != 3 || got.RateAfterTimeout != 1 {
			t.Errorf("offered, answered, answered after the timeout = %v, %v, %v; want 5, 3, 1",
				got.Offered, got.Rate, got.RateAfterTimeout)
		}
	})
}
