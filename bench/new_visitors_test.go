//go:build linux

package bench_test

import (
	"sync/atomic"
	"testing"

	"github.com/google/uuid"

	"github.com/consentd/consentd/client"
)

// BenchmarkNewVisitors compares the traffic of an ad server at a sidecar and at its replica. Both
// get it from the Go SDK on a Unix socket.
func BenchmarkNewVisitors(b *testing.B) {
	replica, g := startWithDataset(b)
	run(b, replica.Program, "policy", "apply", "../examples/shop/policy.yaml",
		"--addr", replica.socket)
	sidecar := newSidecar(b, 1, []*process{replica})
	sidecar.start()
	sidecar.awaitReady()

	// The latency of 2,000 checks/s, of which 80 % are for an id that is never seen again.
	b.Run("latency", func(b *testing.B) {
		g, f := generator{b, g.program}, figures{}
		load := []string{
			"--scenario", "check-stream", "--rate", everydayRate, "--new-visitors", "80%",
		}
		for b.Loop() {
			missed, direct := g.measure(sidecar.socket, load...), g.measure(replica.socket, load...)
			f.addLatency("", missed)
			f.addLatency("replica-", direct)
			f.addRatios("", missed, direct)
			f.add("p99-ratio", missed.Latency.P99/direct.Latency.P99)

			// A replica on another machine has no direct connections.
			overTCP := g.measure(replica.address, load...)
			f.addLatency("tcp-", overTCP)
			f.add("tcp-p99-ratio", missed.Latency.P99/overTCP.Latency.P99)
		}
		f.reportMedians(b)
	})

	// The CPU time of both servers with 64 callers, if each check is a miss.
	b.Run("cpu", func(b *testing.B) {
		pairs(b, newVisitorsCPU(b, "miss-cpu-µs", sidecar, replica),
			newVisitorsCPU(b, "replica-cpu-µs", replica))
	})
}

// newVisitorsCPU returns a side that checks new ids at the first of some servers. It measures their
// CPU time for each check, in microseconds.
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
