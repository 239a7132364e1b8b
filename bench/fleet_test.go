package bench_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/consentd/consentd/bench"
	"github.com/consentd/consentd/internal/test/testlong"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

const fleetCaches = 4

// TestFleet runs the fleet scenario with a few caches, and injects faults into their change
// streams.
func TestFleet(t *testing.T) {
	testlong.Skip(t)
	s, o := startMeasured(t)
	o.Scenario, o.Caches = bench.ScenarioFleet, fleetCaches
	o.Rate, o.WriteRate = 100, 50
	o.Duration, o.Timeout = 200*time.Millisecond, 5*time.Second

	// Run this subtest serially, because writes from parallel tests would queue up in the slow
	// cache's stream.
	t.Run("a slow cache is the last", func(t *testing.T) { testFleetSlowCache(t, o) })

	for name, test := range map[string]func(*testing.T, bench.Options){
		"figures":                         testFleetFigures,
		"unknown CPU time isn't reported": testFleetUsage,
		"buckets are folded":              testFleetFolding,
		"stream retries are counted":      testFleetStreamRetries,
		"a lost invalidation is wrong":    testFleetLostInvalidation,
		"ALLOW after the bound is wrong":  testFleetAllowAfterBound,
		"a stale cache isn't wrong":       testFleetStaleCache,
		"a refusal names the role":        testFleetRefusal,
		"an interruption ends the start":  testFleetInterruptedStart,
		"an interruption keeps the results": func(t *testing.T, o bench.Options) {
			t.Helper()
			testInterruption(t, s, o)
		},
		"the empty handler needs no caches": testFleetEmptyHandler,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			test(t, o)
		})
	}
}

// fleetRun is the result of a run, with its metrics indexed by name.
type fleetRun struct {
	bench.Result
	figures map[string]float64
}

func (r fleetRun) hasNote(words string) bool {
	return strings.Contains(strings.Join(r.Notes, "\n"), words)
}

// runFleet retries the benchmark until isUsable accepts a run, because a busy machine may yield too
// few results. If newFaults is non-nil, each attempt uses a new fault injector.
func runFleet(
	t *testing.T, o bench.Options, newFaults func() *faults, isUsable func(fleetRun) bool,
) (run fleetRun) {
	t.Helper()
	for range 10 {
		if newFaults != nil {
			o.Conn.More = newFaults().dialOptions()
		}
		report, err := bench.Run(t.Context(), o)
		if err != nil {
			t.Fatal(err)
		}

		run = fleetRun{report.Runs[len(report.Runs)-1], map[string]float64{}}
		for _, f := range run.Extra {
			run.figures[f.Name] = f.Value
		}
		if isUsable(run) {
			return run
		}
	}
	t.Fatalf("no usable run in 10 attempts; last result: %+v", run)
	return run
}

func isAnswered(r fleetRun) bool { return r.figures["unanswered-checks"] == 0 }

func hasWithdrawals(r fleetRun) bool { return isAnswered(r) && r.figures["withdrawal-count"] > 0 }

// faults injects faults into a fleet's change streams.
type faults struct {
	refusal  error // the error returned for rejected streams
	refusals int64 // number of initial streams to reject
	// edit may modify a message on the nth stream (1-based). It returns false to drop the message.
	edit func(n int64, m *consentv1.WatchResponse) bool

	streams     atomic.Int64
	isWithdrawn atomic.Bool // set once a withdrawal has been sent
}

func (f *faults) dialOptions() []grpc.DialOption {
	return []grpc.DialOption{
		grpc.WithChainUnaryInterceptor(f.interceptUnary),
		grpc.WithChainStreamInterceptor(f.interceptStream),
	}
}

func (f *faults) interceptUnary(
	ctx context.Context, method string, request, reply any, conn *grpc.ClientConn,
	invoke grpc.UnaryInvoker, options ...grpc.CallOption,
) error {
	write, isWrite := request.(*consentv1.WriteEventsRequest)
	if isWrite && write.GetEvents()[0].GetKind() == consentv1.EventKind_EVENT_KIND_WITHDRAWN {
		f.isWithdrawn.Store(true)
	}
	return invoke(ctx, method, request, reply, conn, options...)
}

func (f *faults) interceptStream(
	ctx context.Context, desc *grpc.StreamDesc, conn *grpc.ClientConn, method string,
	open grpc.Streamer, options ...grpc.CallOption,
) (grpc.ClientStream, error) {
	if method != consentv1.WatchService_Watch_FullMethodName {
		return open(ctx, desc, conn, method, options...)
	}

	number := f.streams.Add(1)
	if number <= f.refusals {
		return nil, f.refusal
	}
	stream, err := open(ctx, desc, conn, method, options...)
	if err != nil || f.edit == nil {
		return stream, err
	}
	return &faultyStream{ClientStream: stream, faults: f, number: number}, nil
}

type faultyStream struct {
	grpc.ClientStream
	faults  *faults
	number  int64
	dropped uint64
}

func (s *faultyStream) RecvMsg(message any) error {
	m := message.(*consentv1.WatchResponse)
	for {
		m.Reset()
		if err := s.ClientStream.RecvMsg(m); err != nil {
			return err
		}
		if s.faults.edit(s.number, m) {
			m.Sequence -= s.dropped
			return nil
		}
		s.dropped++
	}
}

func testFleetFigures(t *testing.T, o bench.Options) {
	t.Helper()
	o.Repeats = 2 // the second run must also have cache misses
	run := runFleet(t, o, nil, hasWithdrawals)

	for _, name := range []string{
		"miss-p50", "miss-p99", "withdrawal-p50", "withdrawal-last-cache-max", "write-rate",
		"change-messages",
	} {
		if run.figures[name] <= 0 {
			t.Errorf("metric %s = %v, want > 0", name, run.figures[name])
		}
	}
	if run.Wrong > 0 || run.Requests != 20 {
		t.Errorf("got %d wrong decisions and %d requests, want 0 and 20", run.Wrong, run.Requests)
	}

	if _, found := run.figures["all-replicas-cpu"]; found || !run.hasNote("with --ops") {
		t.Errorf("without --ops: metrics = %v, notes = %q, want no CPU metric and a note "+
			"about --ops", run.figures, run.Notes)
	}
}

func testFleetUsage(t *testing.T, o bench.Options) {
	t.Helper()
	// Each scrape changes the fake replica's CPU time by step seconds.
	replica := func(step int64) string {
		var readings atomic.Int64
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			fmt.Fprintf(w, "#\nconsentd_change_readers 3\nprocess_cpu_seconds_total %d\n",
				1000+step*readings.Add(1))
		}))
		t.Cleanup(server.Close)
		return server.URL
	}
	noMetrics := httptest.NewServer(http.NotFoundHandler())
	defer noMetrics.Close()
	o.Ops = []string{noMetrics.URL, replica(1), replica(-1)}

	run := runFleet(t, o, nil, func(r fleetRun) bool { return r.figures["replica-2-cpu"] > 1 })
	if run.figures["replica-2-cpu"] > 1000 || run.figures["replica-2-followers"] != 3 {
		t.Errorf("metrics after %s = %v, want replica-2-cpu <= 1000 and replica-2-followers = 3",
			o.Duration, run.figures)
	}
	for _, name := range []string{
		"replica-1-cpu", "replica-1-followers", "replica-2-memory", "replica-3-cpu",
		"all-replicas-cpu",
	} {
		if value, found := run.figures[name]; found {
			t.Errorf("metric %s = %v, want it omitted", name, value)
		}
	}
	if !run.hasNote("replica-1 wasn't measured") || !run.hasNote("replica-3 wasn't measured") {
		t.Errorf("notes = %q, want replica-1 and replica-3 reported as not measured", run.Notes)
	}
}

// Records come from the stream or from unary calls. Withdrawals must invalidate both kinds.
func testFleetFolding(t *testing.T, o bench.Options) {
	t.Helper()
	var isUnfolded atomic.Bool
	isHigh := func(fill *consentv1.FillResponse) bool { return fill.GetBucket() >= 1<<13 }
	newFaults := func() *faults {
		return &faults{edit: func(n int64, m *consentv1.WatchResponse) bool {
			if caughtUp := m.GetCaughtUp(); caughtUp != nil && n%2 == 0 {
				caughtUp.AcceptsFills = false
			}
			if slices.ContainsFunc(m.GetFilled().GetResponses(), isHigh) {
				isUnfolded.Store(true)
			}
			return true
		}}
	}

	if run := runFleet(t, o, newFaults, hasWithdrawals); run.Wrong > 0 || isUnfolded.Load() {
		t.Errorf("got %d wrong decisions, unfolded bucket seen = %t, want 0, false",
			run.Wrong, isUnfolded.Load())
	}
}

func testFleetStreamRetries(t *testing.T, o bench.Options) {
	t.Helper()
	var last *faults
	newFaults := func() *faults {
		last = &faults{refusal: status.Error(codes.Unavailable, "down"), refusals: 3}
		return last
	}

	// On a busy machine, additional streams may fail, so retry until the count is exact.
	run := runFleet(t, o, newFaults, func(fleetRun) bool {
		return last.streams.Load() == fleetCaches+3
	})
	if got := run.figures["stream-retries"]; got != 3 {
		t.Errorf("got %v stream retries, want 3", got)
	}
}

func testFleetSlowCache(t *testing.T, o bench.Options) {
	t.Helper()
	const delay = 100 * time.Millisecond
	o.WriteRate = 5
	o.Duration = 400 * time.Millisecond
	newFaults := func() *faults {
		f := new(faults)
		f.edit = func(n int64, m *consentv1.WatchResponse) bool {
			if n == 1 && len(m.GetChanges().GetBuckets()) > 0 && f.isWithdrawn.Load() {
				time.Sleep(delay)
			}
			return true
		}
		return f
	}

	half := float64(delay.Microseconds()) / 2
	runFleet(t, o, newFaults, func(r fleetRun) bool {
		return r.figures["withdrawal-p50"] < half && r.figures["withdrawal-last-cache-p50"] > half
	})
}

// Only one cache loses invalidations, so the run has to verify every cache.
func testFleetLostInvalidation(t *testing.T, o bench.Options) {
	t.Helper()
	o.WriteRate = -1
	newFaults := func() *faults {
		return &faults{edit: func(n int64, m *consentv1.WatchResponse) bool {
			if changes := m.GetChanges(); changes != nil && n == 1 {
				changes.Buckets = nil
			}
			return true
		}}
	}

	// The cache stores records asynchronously, so the withdrawal may arrive before the record is
	// cached.
	run := runFleet(t, o, newFaults, func(r fleetRun) bool { return r.Wrong > 0 })
	if run.Wrong != 1 || !run.hasNote("after a withdrawal are wrong") {
		t.Errorf("got %d wrong decisions and notes %q, want 1 and a note about the withdrawal",
			run.Wrong, run.Notes)
	}
	if _, found := run.figures["withdrawal-p50"]; found || !run.hasNote("wasn't measured: no") {
		t.Errorf("without writes: metrics = %v, notes = %q, want withdrawal-p50 reported as not "+
			"measured", run.figures, run.Notes)
	}
}

// hideWithdrawals returns a fault injector that drops all changes once a withdrawal has been sent.
// If keepsProofs is set, the caches still receive freshness proofs.
func hideWithdrawals(keepsProofs bool) func() *faults {
	return func() *faults {
		f := new(faults)
		f.edit = func(_ int64, m *consentv1.WatchResponse) bool {
			isHidden := f.isWithdrawn.Load()
			if pong := m.GetPong(); pong != nil {
				pong.Bound, pong.EverywhereWithin = durationpb.New(500*time.Millisecond), nil
				pong.Position = 0
				if isHidden && !keepsProofs {
					pong.Age = nil
				}
			}
			return !isHidden || m.GetChanges() == nil
		}
		return f
	}
}

func testFleetAllowAfterBound(t *testing.T, o bench.Options) {
	t.Helper()
	o.WriteRate = -1
	run := runFleet(t, o, hideWithdrawals(true), isAnswered)
	if run.Wrong != fleetCaches || run.figures["withdrawal-overdue"] != fleetCaches {
		t.Errorf("got %d wrong decisions, want %d and as many overdue withdrawals; metrics: %v",
			run.Wrong, fleetCaches, run.figures)
	}
}

func testFleetStaleCache(t *testing.T, o bench.Options) {
	t.Helper()
	o.WriteRate = -1
	run := runFleet(t, o, hideWithdrawals(false), func(r fleetRun) bool {
		return r.figures["withdrawal-overdue"] == fleetCaches
	})
	if run.Wrong > 0 || run.figures["unanswered-checks"] < fleetCaches {
		t.Errorf("got %d wrong decisions and metrics %v, want 0 and at least %d unanswered checks",
			run.Wrong, run.figures, fleetCaches)
	}
}

func testFleetRefusal(t *testing.T, o bench.Options) {
	t.Helper()
	refusing := &faults{refusal: status.Error(codes.PermissionDenied, "no role"), refusals: 1 << 30}
	o.Conn.More = refusing.dialOptions()
	if _, err := bench.Run(t.Context(), o); err == nil ||
		!strings.Contains(err.Error(), "requires the follow role") {
		t.Errorf("Run() = %v, want an error containing \"requires the follow role\"", err)
	}
}

func testFleetInterruptedStart(t *testing.T, o bench.Options) {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	interrupting := &faults{edit: func(int64, *consentv1.WatchResponse) bool {
		cancel()
		return true
	}}
	o.Conn.More = interrupting.dialOptions()
	o.Caches = 100

	_, err := bench.Run(ctx, o)
	if streams := interrupting.streams.Load(); err == nil || streams >= 100 {
		t.Errorf("canceled Run() opened %d streams and returned %v, want fewer than 100 and "+
			"an error", streams, err)
	}
}

// RunEmpty must accept fleet options, because the CLI reuses a slow run's options for the
// empty-handler baseline.
func testFleetEmptyHandler(t *testing.T, o bench.Options) {
	t.Helper()
	o.Empty = o.Target
	if _, err := bench.RunEmpty(t.Context(), o); errors.Is(err, bench.ErrOptions) {
		t.Error(err)
	}
}

func TestFleetOpenFiles(t *testing.T) {
	o := &bench.Options{Target: "unix:///a,unix:///b,unix:///c", Caches: 1000, Conns: 1}
	for limit, isEnough := range map[uint64]bool{0: true, 1024: false, 3000: false, 4096: true} {
		err := bench.CheckOpenFiles(t.Context(), o, limit)
		isRefused := errors.Is(err, bench.ErrOptions) && strings.Contains(err.Error(), "ulimit -n")
		if isRefused == isEnough {
			t.Errorf("CheckOpenFiles(limit %d) = %v, rejected = %t, want %t",
				limit, err, isRefused, !isEnough)
		}
	}
}
