package cluster

import (
	"cmp"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// perSecond runs call from several goroutines for the given duration and returns the throughput in
// calls per second. Each call gets a unique number. Any error fails the benchmark.
func perSecond(
	b *testing.B, callers int, span time.Duration, call func(caller, number int) error,
) float64 {
	b.Helper()
	var all sync.WaitGroup
	var numbers atomic.Int64
	began := time.Now()
	for caller := range callers {
		all.Go(func() {
			for time.Since(began) < span {
				if err := call(caller, int(numbers.Add(1))); err != nil {
					b.Errorf("call from goroutine %d failed: %v", caller, err)
					return
				}
			}
		})
	}
	all.Wait()
	if b.Failed() {
		b.FailNow()
	}
	return float64(numbers.Load()) / time.Since(began).Seconds()
}

// quantile returns the given quantile of values, where part is between 0 and 1.
func quantile[T cmp.Ordered](values []T, part float64) T {
	sorted := slices.Sorted(slices.Values(values))
	return sorted[min(int(part*float64(len(sorted))), len(sorted)-1)]
}

func median[T cmp.Ordered](values []T) T { return quantile(values, 0.5) }

// reportMS reports the median, the 99th percentile and the maximum in milliseconds.
func reportMS(b *testing.B, name string, times []time.Duration) {
	ms := func(d time.Duration) float64 { return float64(d.Microseconds()) / 1000 }
	b.ReportMetric(ms(median(times)), name+"-p50-ms")
	b.ReportMetric(ms(quantile(times, 0.99)), name+"-p99-ms")
	b.ReportMetric(ms(slices.Max(times)), name+"-max-ms")
}
