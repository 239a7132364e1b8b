package bench_test

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/consentd/consentd/bench"
	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/internal/test/testca"
	"github.com/consentd/consentd/server"
	"github.com/consentd/consentd/server/callers"
	"google.golang.org/grpc"
)

// BenchmarkUnary measures unary Check throughput with 64 callers over a Unix socket. It compares a
// replica with all interceptors against an empty handler with none.
func BenchmarkUnary(b *testing.B) {
	const callers = 64
	pairs(
		b, startReplica(b, "unix").checks(b, "check/s", callers),
		startEmpty(b, "unix").checks(b, "empty/s", callers),
	)
}

// BenchmarkUnaryWithTLS compares Check over a Unix socket on servers with and without TLS
// configured for remote clients.
func BenchmarkUnaryWithTLS(b *testing.B) {
	const callers = 64
	node, files := startNode(b), testca.New(b).Issue(b, "api")
	secured, err := server.NewTLS(server.TLSOptions{Cert: files.Cert, Key: files.Key})
	if err != nil {
		b.Fatal(err)
	}
	defer secured.Close()
	o := replicaOptions(node)
	o.TransportCredentials = secured
	pairs(
		b, serve(b, "unix", o).checks(b, "check/s", callers),
		serve(b, "unix", replicaOptions(node)).checks(b, "without-tls/s", callers),
	)
}

// BenchmarkUnaryWithToken compares Check over a Unix socket with and without per-call token
// authentication.
func BenchmarkUnaryWithToken(b *testing.B) {
	const concurrent = 64
	token := callers.NewToken()
	list, err := callers.Parse(fmt.Appendf(nil,
		"callers: {shop: {roles: [check], token_sha256: %s}}", callers.HashToken(token)), time.Now())
	if err != nil {
		b.Fatal(err)
	}
	path := filepath.Join(b.TempDir(), "token")
	if err := os.WriteFile(path, []byte(token), 0o600); err != nil {
		b.Fatal(err)
	}
	node := startNode(b)
	o := replicaOptions(node)
	o.Callers = callers.Fixed(list)
	pairs(
		b, serve(b, "unix", o, grpc.WithPerRPCCredentials(client.TokenCredentials(path))).
			checks(b, "check/s", concurrent),
		serve(b, "unix", replicaOptions(node)).checks(b, "without-callers/s", concurrent),
	)
}

// startAlone starts a replica in its own process, and returns options to measure it over a unix
// socket.
func startAlone(b *testing.B) bench.Options {
	b.Helper()
	p := newAlone(b)
	p.start()
	p.awaitReady()
	o := bench.Options{
		Target: p.socket, Seed: 1, Warmup: time.Second,
		Duration: 5 * time.Second, Subjects: 10_000,
	}
	prepare := o
	prepare.Scenario, prepare.Rate, prepare.Duration, prepare.Warmup = "check", 100, time.Second, -1
	resultOf(b, prepare)
	return o
}

func resultOf(b *testing.B, o bench.Options) bench.Result {
	b.Helper()
	r, err := bench.Run(context.Background(), o)
	if err != nil {
		b.Fatal(err)
	}
	if r.Wrong() > 0 {
		b.Fatalf("Run() reported %d wrong decisions, want 0", r.Wrong())
	}
	return r.Runs[0]
}

// BenchmarkHalfOfPeak measures open-loop Check latency over a Unix socket, at half the peak rate of
// 64 closed-loop callers. Each phase of an iteration takes six seconds.
//
// A VM that exhausts its CPU quota is occasionally paused for 100 ms, which inflates the p99. The
// median p99 of 250 ms intervals is therefore also reported. An empty handler at the same rate
// shows the overhead of gRPC, the load generator and the machine.
func BenchmarkHalfOfPeak(b *testing.B) {
	if testing.Short() {
		b.Skip("skipping in short mode: starts a long-running process")
	}
	o := startAlone(b)
	o.Scenario = "check"
	empty := o
	empty.Target, empty.Allowed = startEmptyProcess(b), 1
	var peaks, p50s, p99s, moments, emptyP50s, emptyP99s []float64
	for b.Loop() {
		o.Closed, o.Callers, o.Rate = true, 64, 0
		peak := resultOf(b, o)
		o.Closed, o.Callers, o.Rate = false, 256, peak.Rate/2
		half := resultOf(b, o)
		peaks = append(peaks, peak.Rate)
		p50s, p99s = append(p50s, half.Latency.P50), append(p99s, half.Latency.P99)
		for _, m := range half.Series {
			moments = append(moments, m.P99)
		}
		empty.Callers, empty.Rate = o.Callers, o.Rate
		least := resultOf(b, empty)
		emptyP50s = append(emptyP50s, least.Latency.P50)
		emptyP99s = append(emptyP99s, least.Latency.P99)
	}
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(median(peaks), "peak/s")
	b.ReportMetric(median(p50s), "p50-µs")
	b.ReportMetric(median(p99s), "p99-µs")
	b.ReportMetric(median(moments), "usual-p99-µs")
	b.ReportMetric(median(emptyP50s), "empty-p50-µs")
	b.ReportMetric(median(emptyP99s), "empty-p99-µs")
}

// BenchmarkOverload sends checks and batches at 2x and 10x the capacity of a single-CPU replica.
func BenchmarkOverload(b *testing.B) {
	if testing.Short() {
		b.Skip("skipping in short mode: starts a long-running process")
	}
	b.Setenv("GOMAXPROCS", "1") // only affects the replica: this process is already running
	o := startAlone(b)
	o.Scenario, o.Duration, o.Conns = "overload", 15*time.Second, 4
	figures := map[string][]float64{}
	for b.Loop() {
		for _, f := range resultOf(b, o).Extra {
			figures[f.Name] = append(figures[f.Name], f.Value)
		}
	}
	b.ReportMetric(0, "ns/op")
	for name, values := range figures {
		b.ReportMetric(median(values), name)
	}
}
