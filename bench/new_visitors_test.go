//go:build linux

package bench_test

import (
	"sync/atomic"
	"testing"
	"uuid"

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
			question := client.Question{Subject: uuid.New().String(), Permission: permission}
			_, err := c.Check(b.Context(), question)
			return err
		})
		return float64(preciseCPU(b, pids)-before) / 1e3 / float64(checks.Load())
	}}
}
