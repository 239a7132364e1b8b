package bench_test

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"sync"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/consentd/consentd/bench/report"
	"github.com/consentd/consentd/internal/lib/localserver"
	"github.com/consentd/consentd/internal/test/testexec"
	"github.com/consentd/consentd/internal/test/testwait"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// The benchmarks in this file measure end-to-end latency, running the real binary as both server
// and load generator. Each iteration runs every compared configuration once.

const (
	latencySubjects = 100_000
	latencyWarmup   = 500 * time.Millisecond
	latencyRun      = 2 * time.Second
	// everydayRate is the load, in checks/s, used during bulk jobs and against sidecars.
	everydayRate = "2000"
)

// generator runs consentd bench.
type generator struct {
	b       *testing.B
	program string
}

// command returns the command line that generates load against target.
func (g generator) command(target string, duration time.Duration, more ...string) []string {
	return append([]string{
		g.program, "bench", "--addr", target, "--subjects", strconv.Itoa(latencySubjects),
		"--warmup", latencyWarmup.String(), "--duration", duration.String(),
		"--no-progress", "-o", "json",
	}, more...)
}

// start starts a command, and returns a function that waits for its result.
func (g generator) start(command []string) (wait func() report.Result) {
	var out bytes.Buffer
	cmd := testexec.CommandContext(g.b.Context(), command[0], command[1:]...)
	cmd.Stdout, cmd.Stderr = &out, os.Stderr
	if err := cmd.Start(); err != nil {
		g.b.Fatal(err)
	}

	return func() report.Result {
		_ = cmd.Wait() // a saturated run exits with 1, but still prints a report
		r, err := report.ReadReport(&out)
		if err != nil {
			g.b.Fatalf("failed to read the report of %q: %v", command, err)
		}
		if r.Wrong() > 0 {
			g.b.Fatalf("%q reported %d wrong decisions, want none", command, r.Wrong())
		}
		if failures := r.Runs[0].ErrorsBy; r.Runs[0].Errors > 0 {
			g.b.Fatalf("%q reported the errors %v, want none", command, failures)
		}
		return r.Runs[0]
	}
}

func (g generator) measure(target string, more ...string) report.Result {
	return g.start(g.command(target, latencyRun, more...))()
}

// startWithDataset starts a replica and loads the benchmark data set.
func startWithDataset(b *testing.B) (*process, generator) {
	b.Helper()
	if testing.Short() {
		b.Skip("skipping in short mode: starts long-running processes")
	}
	replica := newAlone(b)
	replica.start()
	replica.awaitReady()

	g := generator{b, replica.Program}
	g.measure(replica.socket, "--rate", "100")
	return replica, g
}

// figures collects the values of each iteration, by unit.
type figures map[string][]float64

func (f figures) add(unit string, value float64) { f[unit] = append(f[unit], value) }

// addLatency adds the latency of a run under a prefix.
func (f figures) addLatency(prefix string, r report.Result) {
	f.add(prefix+"p50-µs", r.Latency.P50)
	f.add(prefix+"p90-µs", r.Latency.P90)
	f.add(prefix+"p99-µs", r.Latency.P99)
	f.add(prefix+"p99.9-µs", r.Latency.P999)
	f.add(prefix+"usual-p99-µs", usualP99(r))
}

// addRatios adds the ratios of a run's latency to the baseline's latency.
func (f figures) addRatios(prefix string, r, baseline report.Result) {
	f.add(prefix+"p90-ratio", r.Latency.P90/baseline.Latency.P90)
	f.add(prefix+"usual-p99-ratio", usualP99(r)/usualP99(baseline))
}

func (f figures) reportMedians(b *testing.B) {
	b.Helper()
	b.ReportMetric(0, "ns/op")
	for unit, values := range f {
		b.ReportMetric(median(values), unit)
	}
}

// usualP99 returns the median of a run's per-interval p99 latencies, so that a machine stall
// doesn't dominate the result.
func usualP99(r report.Result) float64 {
	var all []float64
	for _, moment := range r.Series {
		all = append(all, moment.P99)
	}
	return median(all)
}

// BenchmarkLatencyByRate compares the Go SDK and unary calls with an empty handler, at fixed rates.
// The four combinations alternate, and each result is the median of their runs. It writes a chart
// to the file in $CHART.
func BenchmarkLatencyByRate(b *testing.B) {
	replica, g := startWithDataset(b)
	empty, _ := startEmptyHandler(b, replica.Program)
	sides := []struct{ prefix, scenario, target string }{
		{"sdk-", "check-stream", replica.socket}, {"sdk-empty-", "check-stream", empty},
		{"unary-", "check", replica.socket}, {"unary-empty-", "check", empty},
	}

	byRate := map[float64]figures{}
	for _, rate := range []float64{500, 1000, 2000, 5000, 10_000, 20_000} {
		b.Run(fmt.Sprintf("rate=%.0f", rate), func(b *testing.B) {
			g, f := generator{b, g.program}, figures{}
			for b.Loop() {
				for _, s := range sides {
					load := []string{
						"--scenario", s.scenario, "--rate", fmt.Sprint(rate), "--warmup", "200ms",
					}
					if s.target == empty {
						load = append(load, "--allowed", "100%")
					}

					r := g.start(g.command(s.target, time.Second, load...))()
					f.add(s.prefix+"p50-µs", r.Latency.P50)
					f.add(s.prefix+"p99-µs", r.Latency.P99)
					f.add(s.prefix+"checks/s", r.Rate)
				}
			}
			f.reportMedians(b)
			byRate[rate] = f
		})
	}

	if path := os.Getenv("CHART"); path != "" && !b.Failed() {
		if err := writeChart(path, byRate); err != nil {
			b.Fatal(err)
		}
	}
}

// writeChart draws the results of BenchmarkLatencyByRate.
func writeChart(path string, byRate map[float64]figures) error {
	medians := func(unit string) map[float64]float64 {
		micros := map[float64]float64{}
		for rate, f := range byRate {
			micros[rate] = median(f[unit])
		}
		return micros
	}
	curves := []report.RateCurve{
		{Name: "Go SDK, p99", Micros: medians("sdk-p99-µs")},
		{Name: "empty handler, p99", Micros: medians("sdk-empty-p99-µs"), IsBaseline: true},
		{Name: "unary gRPC, p99", Micros: medians("unary-p99-µs")},
		{Name: "empty handler, p99", Micros: medians("unary-empty-p99-µs"), IsBaseline: true},
		{Name: "Go SDK, p50", Micros: medians("sdk-p50-µs")},
		{Name: "unary gRPC, p50", Micros: medians("unary-p50-µs")},
	}

	var chart bytes.Buffer
	if err := report.WriteRateChart(&chart, "Check latency by request rate", curves); err != nil {
		return err
	}
	return os.WriteFile(path, chart.Bytes(), 0o600)
}

// startEmptyHandler starts the empty handler that "consentd bench verdict" uses as its baseline.
func startEmptyHandler(b *testing.B, program string) (target string, pid int) {
	b.Helper()
	dir := shortDir(b)
	path := filepath.Join(dir, "s")
	p := localserver.New(dir, "empty", program, "bench", "empty-handler", path)
	if err := p.Start(); err != nil {
		b.Fatal(err)
	}
	b.Cleanup(func() { p.Kill() })

	testwait.For(b, "the empty handler to listen", func() bool {
		_, err := os.Stat(path)
		return err == nil
	})
	return "unix://" + path, p.PID()
}

// A job starts bulk work on a server. The caller invokes finish after the checks to get the job's
// throughput in units/s. The job's client runs at idle priority, because in production it would run
// on a separate machine.
type job func(g generator, target string) (finish func() float64)

// closedLoop returns a job that sends the requests of a scenario as fast as it can.
func closedLoop(scenario, callers string) job {
	return func(g generator, target string) func() float64 {
		command := g.command(target, latencyRun+latencyWarmup,
			"--scenario", scenario, "--closed", "--callers", callers)
		wait := g.start(append([]string{"chrt", "--idle", "0"}, command...))
		return func() float64 { return wait().Units }
	}
}

// backups is a job that takes backups continuously. Its throughput is measured in subjects/s.
func backups(g generator, target string) func() float64 {
	ctx, stop := context.WithCancel(g.b.Context())
	began, people := time.Now(), 0
	var running sync.WaitGroup
	running.Go(func() {
		for ; ctx.Err() == nil; people += latencySubjects {
			backup := testexec.CommandContext(g.b.Context(), "chrt", "--idle", "0",
				g.program, "cluster", "backup", "-", "--addr", target)
			if err := backup.Run(); err != nil {
				g.b.Error(err)
				return
			}
		}
	})

	return func() float64 {
		stop()
		running.Wait()
		return float64(people) / time.Since(began).Seconds()
	}
}

// BenchmarkBeside measures check latency during a bulk job on the same server, relative to the
// latency without a job.
//
// The floor is measured with the job on a second replica whose threads all run at idle priority.
// The kernel preempts those threads immediately, so no pacer can do much better on the same
// machine.
func BenchmarkBeside(b *testing.B) {
	if _, err := exec.LookPath("chrt"); err != nil {
		b.Skip("requires Linux chrt to run job clients at idle priority")
	}
	replica, g := startWithDataset(b)
	other, _ := startWithDataset(b)
	run(b, "chrt", "--all-tasks", "--idle", "--pid", "0", strconv.Itoa(other.PID()))

	sidecar := newSidecar(b, 1, []*process{replica})
	sidecar.start()
	sidecar.awaitReady()
	cacheAll(b, sidecar)

	for _, test := range []struct {
		name, target string
		job          job
	}{
		{"segments", replica.socket, closedLoop("segment-10k", "4")},
		{"batches", replica.socket, closedLoop("batch-1000", "4")},
		{"segments-at-sidecar", sidecar.socket, closedLoop("segment-10k", "4")},
		{"backups", replica.socket, backups},
		{"import", replica.socket, closedLoop("import", "1")}, // last, because it adds subjects
	} {
		b.Run(test.name, func(b *testing.B) {
			g, f := generator{b, g.program}, figures{}
			checks := func() report.Result { return g.measure(test.target, "--rate", everydayRate) }
			for b.Loop() {
				alone := checks()
				f.addLatency("alone-", alone)

				finish := test.job(g, test.target)
				beside := checks()
				f.add("units/s", finish())
				f.addLatency("", beside)
				f.addRatios("", beside, alone)

				finish = test.job(g, other.socket)
				f.addRatios("floor-", checks(), alone)
				finish()
			}
			f.reportMedians(b)
		})
	}
}

// cacheAll warms the sidecar's cache by checking every subject in the data set.
func cacheAll(b *testing.B, sidecar *process) {
	b.Helper()
	var checks errgroup.Group
	checks.SetLimit(64)
	for n := range latencySubjects {
		checks.Go(func() error {
			_, err := sidecar.checks.Check(b.Context(), &consentv1.CheckRequest{
				Tenant: "bench", Subject: fmt.Sprintf("subject-%010d", n),
				Permissions: []string{"offers/email"},
			})
			return err
		})
	}
	if err := checks.Wait(); err != nil {
		b.Fatal(err)
	}
}
