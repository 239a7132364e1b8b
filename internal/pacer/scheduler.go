package pacer

import (
	"runtime"
	"runtime/metrics"
)

// longWait is the threshold for a long scheduling wait, in seconds.
const longWait = 250e-6

func (*systemScheduler) processors() (gomaxprocs, cores int) {
	return runtime.GOMAXPROCS(0), runtime.NumCPU()
}

// waits reads the runtime's histogram, which samples one wait in eight. A call takes about 4 µs.
func (*systemScheduler) waits() (all, long uint64) {
	sample := []metrics.Sample{{Name: "/sched/latencies:seconds"}}
	metrics.Read(sample)

	waits := sample[0].Value.Float64Histogram()
	for i, n := range waits.Counts {
		all += n
		if waits.Buckets[i] >= longWait {
			long += n
		}
	}
	return all, long
}
