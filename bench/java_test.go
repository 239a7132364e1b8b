//go:build linux

package bench_test

import (
	"fmt"
	"testing"
)

// BenchmarkJava measures the Java client's checks for bench/guard. The baseline filters a list of
// one id. That takes one HTTP request, like a check without the stream.
func BenchmarkJava(b *testing.B) {
	const warmupCalls = 20_000
	replica := startHTTPReplicaEvenIfShort(b)
	d := startDriver(b, "java", replica)

	// Many threads go first, because they warm the JVM up faster.
	for _, threads := range []int{64, 1} {
		for _, way := range []string{"filter", "check"} {
			call := driverCall{Way: way, URL: replica.url("http"), Callers: threads}
			d.run(call, warmupCalls)

			b.Run(fmt.Sprintf("threads=%d/%s", threads, way), func(b *testing.B) {
				own := *d
				own.b = b
				b.ReportMetric(float64(own.runTurn(call, b.N).Elapsed)/float64(b.N), "ns/op")

				// This process's allocations aren't the client's.
				b.ReportMetric(0, "allocs/op")
				b.ReportMetric(0, "B/op")
			})
		}
	}
}
