//go:build linux

package bench_test

import (
	"fmt"
	"testing"
)

// BenchmarkJava measures the CPU time of Java's checks for bench/guard, by client and server
// together. The baseline sends the checks as single requests.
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
				own := *d
				own.b = b
				before := preciseCPU(b, d.pids)
				own.run(call, b.N)
				b.ReportMetric(float64(preciseCPU(b, d.pids)-before)/float64(b.N), "ns/op")

				// This process's allocations aren't the client's.
				b.ReportMetric(0, "allocs/op")
				b.ReportMetric(0, "B/op")
			})
		}
	}
}
