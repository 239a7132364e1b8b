package pacer

import (
	"runtime"
	"runtime/metrics"
)

// longWait is the threshold for a long scheduling wait, in seconds.
const longWait = 250e-6

// Poller waits for the runtime's network poller. The zero Poller is ready for use, and needn't be
// closed. It shares nothing with a Pacer, whose loops would otherwise make it skip its wait.
type Poller struct{ scheduler systemScheduler }

// YieldToNetwork returns after a network poll, and lets the goroutines that it woke run first. Go
// polls when a CPU has nothing to run, or after 10 ms. Concurrent calls may skip the poll.
func (p *Poller) YieldToNetwork() { p.scheduler.yieldToNetwork() }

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
