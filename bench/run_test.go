package bench_test

import (
	"context"
	"errors"
	"net"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/consentd/consentd/bench"
	"github.com/consentd/consentd/bench/report"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/test/testlong"
	"github.com/consentd/consentd/internal/test/testnet"
	"github.com/consentd/consentd/server"
	"google.golang.org/grpc"
)

// stallingState is a server.State that can block the load generator's checks.
type stallingState struct {
	server.State
	stall atomic.Pointer[stall]
}

// stall is a server pause. The first check triggers it, so it never starts before the measurement
// window.
type stall struct {
	takes time.Duration
	begin sync.Once
	over  chan struct{}
	end   func()
}

func (s *stallingState) View(ctx context.Context, c consent.Consistency) (backend.View, error) {
	method, _ := grpc.Method(ctx)
	looksForDataset := c.Full || strings.HasSuffix(method, "/CheckSegment")
	isServersOwn := ctx.Done() == nil
	if now := s.stall.Load(); now != nil && !looksForDataset && !isServersOwn {
		now.begin.Do(func() { time.AfterFunc(now.takes, now.end) })
		select {
		case <-now.over:
		case <-ctx.Done():
		}
	}
	return s.State.View(ctx, c)
}

// measureStalled measures a server that stalls for the given duration, starting at the first check.
func (s *stallingState) measureStalled(
	t *testing.T, o bench.Options, takes time.Duration,
) report.Result {
	t.Helper()
	over := make(chan struct{})
	end := sync.OnceFunc(func() { close(over) })
	s.stall.Store(&stall{takes: takes, over: over, end: end})
	defer s.stall.Store(nil)
	defer end()

	run := measure(t, o).Runs[0]
	t.Logf("result: %+v", run)
	return run
}

// startMeasured starts a replica that can be stalled, and returns options for a short measurement
// with an existing data set.
func startMeasured(t *testing.T) (*stallingState, bench.Options) {
	t.Helper()
	o := replicaOptions(openNode(t))
	s := &stallingState{State: o.State}
	o.State = s
	path := filepath.Join(shortDir(t), "s")
	listener, err := (&net.ListenConfig{}).Listen(t.Context(), "unix", path)
	if err != nil {
		t.Fatal(err)
	}
	startServer(t, listener, o)
	short := bench.Options{
		Scenario: "check", Target: "unix://" + path, Tenant: "measured", Rate: 500,
		Duration: 100 * time.Millisecond, Warmup: -1, Subjects: 1000, Seed: 1,
	}
	measure(t, short) // writes the data set
	short.Duration = 400 * time.Millisecond
	return s, short
}

func measure(t *testing.T, o bench.Options) *report.Report {
	t.Helper()
	r, err := bench.Run(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	for _, run := range r.Runs {
		if run.Wrong > 0 {
			t.Errorf("got %d wrong answers, want 0", run.Wrong)
		}
	}
	return r
}

// TestRun measures one replica in several ways.
func TestRun(t *testing.T) {
	testlong.Skip(t)
	s, o := startMeasured(t)
	for _, test := range []struct {
		name string
		run  func(*testing.T, *stallingState, bench.Options)
	}{
		{"scenarios", testScenarios},
		{"bid requests use every address", testBidConnections},
		{"stalls count in an open loop", testStalls},
		{"drops are counted", testDrops},
		{"the rate counts answers in the window", testLateAnswers},
		{"the remaining time covers all runs", testTimeLeft},
		{"the time of the progress covers all runs", testProgressTime},
		{"an interruption keeps results", testInterruption},
		{"an interruption limits the maximum", testInterruptedMaximum},
		{"the search for the highest rate goes down", testFindMax},
		{"a tenant with another policy is refused", testForeignTenant},
	} {
		t.Run(test.name, func(t *testing.T) { test.run(t, s, o) })
	}
}

// testScenarios checks that each scenario gets correct responses and counts its requests. It skips
// scenarios that start their own processes.
func testScenarios(t *testing.T, _ *stallingState, o bench.Options) {
	t.Helper()
	for _, s := range bench.Scenarios() {
		if s.Name == "leader-kill" || s.Name == bench.ScenarioFleet { // see TestFleet
			continue
		}
		t.Run(s.Name, func(t *testing.T) {
			if s.Name != "overload" { // overload would slow parallel subtests
				t.Parallel()
			}
			o := o
			o.Scenario, o.Rate, o.Timeout = s.Name, 20, time.Minute
			o.NewVisitors = 0.5
			switch s.Name {
			case "bid-request":
				o.Tenant = "" // this scenario has its own policy
			case "batch-1000", "segment-10k", "segment-100k", "import":
				o.Rate = 2 // a single request
			}
			if s.Name != "overload" { // overload has several phases
				o.Duration = 100 * time.Millisecond
			}
			run := measure(t, o).Runs[0]
			t.Logf("result: %+v", run)
			if !onlyTransient(run.ErrorsBy) || run.Rate > 0 && run.Units == 0 || run.Checked == 0 ||
				run.Unit != s.Unit {
				t.Errorf("got %d errors %v, %.0f %s/s, %d verified; want only transient errors "+
					"and some verified %s",
					run.Errors, run.ErrorsBy, run.Units, run.Unit, run.Checked, s.Unit)
			}
		})
	}
}

// testBidConnections checks that the default measures a whole pool, not one of its replicas.
func testBidConnections(t *testing.T, _ *stallingState, o bench.Options) {
	t.Helper()
	o.Scenario, o.Tenant, o.Conns = "bid-request", "bid-pool", 0
	o.Target += "," + testnet.FreeAddress(t)
	o.Rate, o.Duration, o.Timeout = 20, 100*time.Millisecond, time.Minute
	if got := measure(t, o).Settings.Connections; got != 2 {
		t.Errorf("two addresses got %d connections, want 2", got)
	}
}

// onlyTransient reports whether all errors are due to an overloaded machine.
func onlyTransient(kinds map[string]uint64) bool {
	busy := regexp.MustCompile("STALE|OVERLOADED|DeadlineExceeded|NOT_WRITTEN|OUTCOME_UNKNOWN")
	for kind := range kinds {
		if !busy.MatchString(kind) {
			return false
		}
	}
	return true
}

// testStalls checks that an open loop charges a stall to every request scheduled during the stall,
// while a closed loop charges it only to in-flight requests.
func testStalls(t *testing.T, s *stallingState, o bench.Options) {
	t.Helper()
	stall := o.Duration / 2
	o.Callers = 512
	// Half of the requests are scheduled during the stall, so the slowest 10% wait for at least 80%
	// of its duration.
	open := s.measureStalled(t, o, stall)
	if share := open.Latency.P90 / float64(stall.Microseconds()); share < 0.7 {
		t.Errorf("open-loop p90 = %.2f times the stall duration, want at least 0.7", share)
	}
	o.Closed, o.Callers, o.Rate = true, 4, 0
	closed := s.measureStalled(t, o, stall)
	waited := closed.Latency.Mean * float64(closed.Requests)
	if longest := 4 * (float64(o.Duration.Microseconds()) + closed.Latency.Max); waited > longest {
		t.Errorf("total latency of 4 closed-loop callers = %.0f µs, want at most %.0f",
			waited, longest)
	}
}

// testDrops checks that requests that can't be sent are dropped, counted and reported in a note.
func testDrops(t *testing.T, s *stallingState, o bench.Options) {
	t.Helper()
	o.Callers, o.Timeout = 2, 100*time.Millisecond
	run := s.measureStalled(t, o, time.Hour)
	if run.Dropped < 100 || run.Errors == 0 || run.ErrorsBy["DeadlineExceeded"] == 0 ||
		len(run.Notes) == 0 {
		t.Errorf("got %d drops, errors %v, notes %q, want at least 100 drops, timeouts and a note",
			run.Dropped, run.ErrorsBy, run.Notes)
	}
	if run.Requests != 200 {
		t.Errorf("got %d requests, want 200", run.Requests)
	}
	if run.Latency.Max < 100_000 {
		t.Errorf("max latency = %.0f µs, want at least the 100 ms timeout", run.Latency.Max)
	}
}

// testLateAnswers checks that responses after the measurement window don't count toward the rate.
func testLateAnswers(t *testing.T, s *stallingState, o bench.Options) {
	t.Helper()
	o.Callers = 512
	run := s.measureStalled(t, o, 2*o.Duration)
	if run.Rate > 0 || len(run.Notes) == 0 {
		t.Errorf("stalled server: got %.0f requests/s and notes %q, want 0 requests/s and a note",
			run.Rate, run.Notes)
	}
	if run.Requests != 200 || run.Latency.P50 < float64(o.Duration.Microseconds()) {
		t.Errorf("got %d requests with p50 %.0f µs, want 200 with p50 at least %v",
			run.Requests, run.Latency.P50, o.Duration)
	}
}

func testTimeLeft(t *testing.T, _ *stallingState, o bench.Options) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	var first time.Duration
	o.Duration, o.Repeats = time.Second, 1000
	o.Observe = func(_ report.Moment, left time.Duration) {
		first = max(first, left)
		cancel()
	}
	if _, err := bench.Run(ctx, o); err != nil {
		t.Fatal(err)
	}
	if first < 10*time.Minute {
		t.Errorf("remaining time for 1,000 one-second runs = %s, want at least 10m", first)
	}
}

// testProgressTime checks that the reported elapsed time keeps increasing across runs.
func testProgressTime(t *testing.T, _ *stallingState, o bench.Options) {
	t.Helper()
	o.Duration, o.Repeats = 200*time.Millisecond, 3
	last, began := 0.0, time.Now()
	o.Observe = func(m report.Moment, _ time.Duration) {
		if m.At <= last {
			t.Errorf("progress time = %.2f s, want more than the previous %.2f s", m.At, last)
		}
		last = m.At
	}
	measure(t, o)
	if all := time.Since(began).Seconds(); last < 0.5 || last > all {
		t.Errorf("final progress time = %.2f s, want between 0.5 s and %.2f s", last, all)
	}
}

func testInterruption(t *testing.T, _ *stallingState, o bench.Options) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	o.Duration, o.Repeats = 10*time.Second, 3
	o.Observe = func(m report.Moment, _ time.Duration) {
		if m.Rate > 0 {
			cancel()
		}
	}
	r, err := bench.Run(ctx, o)
	if err != nil {
		t.Fatal(err)
	}
	if !r.Interrupted || len(r.Runs) != 1 || r.Runs[0].Requests == 0 || r.Runs[0].Seconds >= 10 {
		t.Errorf("got Interrupted = %t and %d runs, want true and 1 partial run: %+v",
			r.Interrupted, len(r.Runs), r.Runs)
	}
}

// testInterruptedMaximum checks that a dropped request's latency is measured up to the
// interruption, not to the planned end of the run.
func testInterruptedMaximum(t *testing.T, s *stallingState, o bench.Options) {
	t.Helper()
	over := make(chan struct{})
	end := sync.OnceFunc(func() { close(over) })
	s.stall.Store(&stall{takes: time.Hour, over: over, end: end})
	defer s.stall.Store(nil)

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	o.Duration, o.Timeout, o.Callers = time.Hour, time.Hour, 1
	o.Observe = func(m report.Moment, _ time.Duration) {
		if m.Errors > 0 {
			cancel()
			end()
		}
	}

	began := time.Now()
	r, err := bench.Run(ctx, o)
	if err != nil {
		t.Fatal(err)
	}
	run, took := r.Runs[0], float64(time.Since(began).Microseconds())
	if run.Dropped == 0 || run.Latency.Max > took {
		t.Errorf("got %d drops and max latency %.0f µs, want some drops and at most %.0f µs",
			run.Dropped, run.Latency.Max, took)
	}
}

// The search starts at 400 requests/s, and only rates below 100 meet the threshold.
func testFindMax(t *testing.T, _ *stallingState, o bench.Options) {
	t.Helper()
	testlong.SkipUnlessFull(t)
	slo, err := report.ParseThresholds("rate<100")
	if err != nil {
		t.Fatal(err)
	}
	o.Rate, o.Duration = 400, 100*time.Millisecond
	r, err := bench.FindMax(t.Context(), o, slo)
	if err != nil {
		t.Fatal(err)
	}
	if s, _, _ := r.Spread("max-rate"); s.Median <= 0 || s.Median > 110 {
		t.Errorf("FindMax(rate<100) = %.0f requests/s, want a rate in (0, 110]", s.Median)
	}
}

func testForeignTenant(t *testing.T, _ *stallingState, o bench.Options) {
	t.Helper()
	o.Tenant = tenant
	if _, err := bench.Run(t.Context(), o); err == nil {
		t.Error("Run() on a tenant with a different policy succeeded, want an error")
	}
}

func TestInvalidOptions(t *testing.T) {
	for name, change := range map[string]func(*bench.Options){
		"scenario":  func(o *bench.Options) { o.Scenario = "chek" },
		"target":    func(o *bench.Options) { o.Target = "" },
		"rate":      func(o *bench.Options) { o.Rate = -1 },
		"arrivals":  func(o *bench.Options) { o.Arrivals = "odd" },
		"callers":   func(o *bench.Options) { o.Callers = -1 },
		"duration":  func(o *bench.Options) { o.Duration = -time.Second },
		"subjects":  func(o *bench.Options) { o.Subjects = -1 },
		"skew":      func(o *bench.Options) { o.Skew = 1 },
		"allowed":   func(o *bench.Options) { o.Allowed = 2 },
		"processes": func(o *bench.Options) { o.Scenario = "leader-kill" },
		"caches":    func(o *bench.Options) { o.Caches = 10 },
		"writes":    func(o *bench.Options) { o.WriteRate = 10 },
		"profiles":  func(o *bench.Options) { o.Profiles = "profiles" },
	} {
		o := bench.Options{Scenario: "check", Target: "unix:///nowhere"}
		change(&o)
		if _, err := bench.Run(t.Context(), o); !errors.Is(err, bench.ErrOptions) {
			t.Errorf("Run() with invalid %s = %v, want ErrOptions", name, err)
		}
	}
}
