package bench_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/consentd/consentd/bench"
	"github.com/consentd/consentd/bench/report"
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
	report.Result
	figures map[string]float64
}

func (r fleetRun) hasNote(words string) bool {
	return strings.Contains(strings.Join(r.Notes, "\n"), words)
}

// runFleet runs the benchmark with the given faults, and returns the result of each repetition.
func runFleet(ctx context.Context, t *testing.T, o bench.Options, f *faults) (runs []fleetRun) {
	t.Helper()
	o.Conn.More = f.dialOptions()
	measured, err := bench.Run(ctx, o)
	if err != nil {
		t.Fatal(err)
	}

	for _, result := range measured.Runs {
		run := fleetRun{result, map[string]float64{}}
		for _, figure := range result.Extra {
			run.figures[figure.Name] = figure.Value
		}
		runs = append(runs, run)
	}
	return runs
}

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
	o.Duration = time.Second
	run := runFleet(t.Context(), t, o, new(faults))[1]

	for _, name := range []string{
		"miss-p50", "miss-p99", "withdrawal-p50", "withdrawal-last-cache-max", "write-rate",
		"change-messages",
	} {
		if run.figures[name] <= 0 {
			t.Errorf("metric %s = %v, want > 0", name, run.figures[name])
		}
	}
	if run.Wrong > 0 || run.Requests != 100 || run.figures["unanswered-checks"] > 0 {
		t.Errorf("got %+v, want 100 requests, and no wrong or missing answer", run.Result)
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

	// The run lasts until its first progress report, which follows the first scrape.
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	o.Duration = time.Minute
	o.Observe = func(report.Moment, time.Duration) { cancel() }

	run := runFleet(ctx, t, o, new(faults))[0]
	cores := run.figures["replica-2-cpu"]
	if cores <= 0 || cores > 1000 || run.figures["replica-2-followers"] != 3 {
		t.Errorf("metrics = %v, want 0 < replica-2-cpu <= 1000 and replica-2-followers = 3",
			run.figures)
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
	f := &faults{edit: func(n int64, m *consentv1.WatchResponse) bool {
		if declinesFills := n%2 == 0; declinesFills {
			for _, response := range m.GetFilled().GetResponses() {
				response.Reset()
			}
		}
		if slices.ContainsFunc(m.GetFilled().GetResponses(), isHigh) {
			isUnfolded.Store(true)
		}
		return true
	}}

	// Every run ends with a withdrawal that is verified in all caches.
	run := runFleet(t.Context(), t, o, f)[0]
	if run.Wrong > 0 || run.figures["unanswered-checks"] > 0 || !f.isWithdrawn.Load() {
		t.Errorf("got %+v, want a withdrawal, and no wrong or missing answer", run.Result)
	}
	if isUnfolded.Load() {
		t.Error("a cache received an unfolded bucket")
	}
}

func testFleetStreamRetries(t *testing.T, o bench.Options) {
	t.Helper()
	f := &faults{refusal: status.Error(codes.Unavailable, "down"), refusals: 3}
	got := runFleet(t.Context(), t, o, f)[0].figures["stream-retries"]

	// On a busy machine, more streams may fail than the refused ones.
	if reopened := float64(f.streams.Load() - fleetCaches); got < 3 || got > reopened {
		t.Errorf("got %v stream retries, want 3 to %v", got, reopened)
	}
}

// One cache receives the first withdrawal only after the run's window has ended, so the run
// measures no other withdrawal.
func testFleetSlowCache(t *testing.T, o bench.Options) {
	t.Helper()
	o.Duration = time.Second
	delay := sync.OnceFunc(func() { time.Sleep(o.Duration) })
	f := new(faults)
	f.edit = func(n int64, m *consentv1.WatchResponse) bool {
		if n == 1 && m.GetChanges() != nil && f.isWithdrawn.Load() {
			delay()
		}
		return true
	}

	figures := runFleet(t.Context(), t, o, f)[0].figures
	usual, last := figures["withdrawal-p50"], figures["withdrawal-last-cache-p50"]
	if half := float64(o.Duration.Microseconds()) / 2; usual >= half || last <= half {
		t.Errorf("withdrawal-p50 = %.0f µs and withdrawal-last-cache-p50 = %.0f µs, want only "+
			"the second above %.0f µs", usual, last, half)
	}
}

// Only one cache loses invalidations, so the run has to verify every cache.
func testFleetLostInvalidation(t *testing.T, o bench.Options) {
	t.Helper()
	o.WriteRate = -1
	o.Duration, o.Repeats = 100*time.Millisecond, 12
	f := &faults{edit: func(n int64, m *consentv1.WatchResponse) bool {
		if changes := m.GetChanges(); changes != nil && n == 1 {
			changes.Buckets = nil
		}
		return true
	}}

	detections := 0
	for _, run := range runFleet(t.Context(), t, o, f) {
		if run.Wrong > 1 || run.hasNote("after a withdrawal are wrong") != (run.Wrong == 1) {
			t.Errorf("got %d wrong decisions and notes %q, want at most 1, with a note about the "+
				"withdrawal", run.Wrong, run.Notes)
		}
		if _, found := run.figures["withdrawal-p50"]; found || !run.hasNote("wasn't measured: no") {
			t.Errorf("without writes: metrics = %v, notes = %q, want withdrawal-p50 reported as "+
				"not measured", run.figures, run.Notes)
		}
		if run.Wrong > 0 {
			detections++
		}
	}

	// The cache stores records asynchronously, so a withdrawal may find no record to invalidate.
	if want := o.Repeats / 2; detections < want {
		t.Errorf("%d of %d runs found the wrong decision, want at least %d",
			detections, o.Repeats, want)
	}
}

// hideWithdrawals returns a fault injector that drops all changes once a withdrawal has been sent.
// If keepsProofs is set, the caches still receive freshness proofs.
func hideWithdrawals(keepsProofs bool) *faults {
	f := new(faults)
	f.edit = func(_ int64, m *consentv1.WatchResponse) bool {
		isHidden := f.isWithdrawn.Load()
		if pong := m.GetPong(); pong != nil {
			pong.Bound, pong.EverywhereWithin = durationpb.New(2*time.Second), nil
			pong.Position, pong.Age = 0, durationpb.New(0)
			if isHidden && !keepsProofs {
				pong.Age = nil
			}
		}
		return !isHidden || m.GetChanges() == nil
	}
	return f
}

func testFleetAllowAfterBound(t *testing.T, o bench.Options) {
	t.Helper()
	o.WriteRate = -1
	run := runFleet(t.Context(), t, o, hideWithdrawals(true))[0]
	if run.Wrong != fleetCaches || run.figures["withdrawal-overdue"] != fleetCaches {
		t.Errorf("got %d wrong decisions, want %d and as many overdue withdrawals; metrics: %v",
			run.Wrong, fleetCaches, run.figures)
	}
}

func testFleetStaleCache(t *testing.T, o bench.Options) {
	t.Helper()
	o.WriteRate = -1
	run := runFleet(t.Context(), t, o, hideWithdrawals(false))[0]
	if run.Wrong > 0 || run.figures["unanswered-checks"] < fleetCaches ||
		run.figures["withdrawal-overdue"] != fleetCaches {
		t.Errorf("got %d wrong decisions and metrics %v, want 0, and an overdue withdrawal and an "+
			"unanswered check in each of %d caches", run.Wrong, run.figures, fleetCaches)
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
