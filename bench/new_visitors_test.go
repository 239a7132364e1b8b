//go:build linux

package bench_test

import (
	"fmt"
	"io"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/consentd/consentd/client"
)

// BenchmarkNewVisitors compares a sidecar with its replica under an ad server's workload. The Go
// SDK sends the requests over a Unix socket.
func BenchmarkNewVisitors(b *testing.B) {
	replica, _ := startWithDataset(b)
	run(b, replica.Program, "policy", "apply", "../examples/shop/policy.yaml",
		"--addr", replica.socket)
	sidecar := newSidecar(b, 1, []*process{replica})
	sidecar.start()
	sidecar.awaitReady()

	// Measure server CPU time with 64 callers when every check is a cache miss.
	b.Run("cpu", func(b *testing.B) {
		pairs(b, newVisitorsCPU(b, "miss-cpu-µs", sidecar, replica),
			newVisitorsCPU(b, "replica-cpu-µs", replica))
	})

	b.Run("overload", func(b *testing.B) { overloadSidecar(b, sidecar) })
}

// overloadSidecar alternates between a closed loop, which finds the saturating rate of the Go SDK's
// cache misses, and an open loop at 1.5 times that rate. It reports the answered checks as a share
// of the saturating rate: all of them, and those within the deadline of their scheduled start.
func overloadSidecar(b *testing.B, sidecar *process) {
	const (
		overloadFactor = 1.5
		deadline       = 50 * time.Millisecond
		peakCallers    = "256" // enough to keep both servers busy, and too few for a backlog
		maxCallers     = 16_384
	)
	g, f := generator{b, sidecar.Program}, figures{}
	misses := []string{"--scenario", "check-stream", "--new-visitors", "100%"}

	for b.Loop() {
		peak := g.measure(sidecar.socket, append(misses, "--closed", "--callers", peakCallers)...)
		if peak.Rate == 0 {
			b.Fatal("the closed loop got no answers")
		}

		// The generator must not shed the load for the SDK, so its limit is twice the number of
		// checks that are due within one deadline.
		offered := overloadFactor * peak.Rate
		callers := min(1+int(2*offered*deadline.Seconds()), maxCallers)

		// A threshold that is met skips the command's test for a busy machine.
		command := g.command(sidecar.socket, latencyRun, append(misses,
			"--rate", fmt.Sprint(offered), "--callers", fmt.Sprint(callers),
			"--timeout", deadline.String(), "--require", "wrong=0")...)
		r := g.startAllowingErrors(command, io.Discard)()

		f.add("saturating-checks/s", peak.Rate)
		f.add("answered-checks/s", r.Rate)
		f.add("answered-share", r.Rate/peak.Rate)
		f.add("in-time-share", (r.Rate-r.RateAfterTimeout)/peak.Rate)
		f.add("failed-%", 100*float64(r.Errors)/float64(r.Requests))
		f.add("dropped-%", 100*float64(r.Dropped)/float64(r.Requests))
		f.add("p99-µs", r.Latency.P99)
	}

	// A collapse in a minority of the turns doesn't change the median.
	f.add("min-answered-share", slices.Min(f["answered-share"]))
	f.reportMedians(b)
}

// newVisitorsCPU returns a benchmark side that sends checks for new ids to servers[0]. It measures
// the combined CPU time of all servers, in microseconds per check.
func newVisitorsCPU(b *testing.B, unit string, servers ...*process) side {
	c := dialSDK(b, servers[0].socket)
	var pids []int
	for _, server := range servers {
		pids = append(pids, server.PID())
	}

	return side{unit, func() float64 {
		var checks atomic.Int64
		before := preciseCPU(b, pids)
		rate(b, 64, func(_, _ int) error {
			checks.Add(1)
			question := client.Question{Subject: uuid.NewString(), Permission: permission}
			_, err := c.Check(b.Context(), question)
			return err
		})
		return float64(preciseCPU(b, pids)-before) / 1e3 / float64(checks.Load())
	}}
}
