package bench_test

import (
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"
)

// turn is the duration of one measurement, and turns is the number of measurements per side in each
// iteration.
const (
	turn  = 100 * time.Millisecond
	turns = 5
)

// side is one of the two alternatives in an A/B benchmark. measure returns a rate or a duration.
type side struct {
	unit    string
	measure func() float64
}

// pairs interleaves the measurements of two sides, so that background load affects both equally.
// Each iteration yields one pair of results, and a reliable result needs ten iterations. It reports
// the median, minimum and maximum ratio, and the median of each side.
func pairs(b *testing.B, ours, baseline side) {
	b.Helper()
	var did, besideDid, ratios []float64
	for b.Loop() {
		var one, other float64
		for range turns {
			one += ours.measure() / turns
			other += baseline.measure() / turns
			if b.Failed() {
				b.FailNow()
			}
		}
		did, besideDid = append(did, one), append(besideDid, other)
		ratios = append(ratios, one/other)
	}
	b.ReportMetric(0, "ns/op") // the iteration time is meaningless
	b.ReportMetric(median(did), ours.unit)
	b.ReportMetric(median(besideDid), baseline.unit)
	b.ReportMetric(median(ratios), "ratio")
	b.ReportMetric(slices.Min(ratios), "min-ratio")
	b.ReportMetric(slices.Max(ratios), "max-ratio")
}

func median(of []float64) float64 {
	sorted := slices.Sorted(slices.Values(of))
	middle := len(sorted) / 2
	if len(sorted)%2 == 0 {
		return (sorted[middle-1] + sorted[middle]) / 2
	}
	return sorted[middle]
}

// rate runs the callers in a closed loop for one measurement interval, and returns the throughput
// in calls/s. Each call to ask receives a unique number.
func rate(b *testing.B, callers int, ask func(caller, number int) error) float64 {
	b.Helper()
	var asked atomic.Int64
	var over atomic.Bool
	var all sync.WaitGroup
	began := time.Now()
	for caller := range callers {
		all.Go(func() {
			number := 0
			for ; !over.Load(); number++ {
				if err := ask(caller, number*callers+caller); err != nil {
					b.Error(err)
					break
				}
			}
			asked.Add(int64(number))
		})
	}
	end := time.AfterFunc(turn, func() { over.Store(true) })
	defer end.Stop()
	all.Wait()
	return float64(asked.Load()) / time.Since(began).Seconds()
}
