//go:build linux

package bench_test

import (
	"fmt"
	"testing"
)

// BenchmarkJava measures the combined client and server CPU time of checks from the Java client,
// for bench/guard. The baseline sends each check as a separate request.
func BenchmarkJava(b *testing.B) {
	// The optimizing JIT compiler would add its own CPU time for many seconds.
	b.Setenv("JAVA_TOOL_OPTIONS", "-XX:TieredStopAtLevel=1")
	replica := startHTTPReplicaEvenIfShort(b)
	d := startDriver(b, "java", replica)

	// The guard takes the best of several runs, so the first ones serve as the warm-up.
	for _, threads := range []int{1, 64} {
		for _, way := range []string{"single", "check"} {
			call := driverCall{Way: way, URL: replica.url("http"), Callers: threads}
			b.Run(fmt.Sprintf("threads=%d/%s", threads, way), func(b *testing.B) {
				before := preciseCPU(b, d.pids)
				d.in(b).run(call, b.N)
				b.ReportMetric(float64(preciseCPU(b, d.pids)-before)/float64(b.N), "ns/op")

				// Omit allocations, because the client runs in another process.
				b.ReportMetric(0, "allocs/op")
				b.ReportMetric(0, "B/op")
			})
		}
	}
}
