package rivals

import (
	"slices"
	"testing"

	"github.com/consentd/consentd/bench/internal/interleave"
)

// perPair is the number of times that each side runs in one paired measurement.
const perPair = 2

// pairs measures two sides alternately. Each benchmark iteration is one paired measurement, and a
// reliable result needs ten. It reports the throughput of both sides, the latency of the first
// side, and the median, minimum and maximum throughput ratio.
func pairs(b *testing.B, callers int, this, beside interleave.Side) {
	b.Helper()
	took, besideTook := interleave.NewHistograms(callers), interleave.NewHistograms(callers)
	people.Rate(b, callers, this, interleave.NewHistograms(callers)) // opens the connections
	people.Rate(b, callers, beside, besideTook)
	var did, besideDid, ratios []float64
	for b.Loop() {
		var one, other float64
		for range perPair {
			one += people.Rate(b, callers, this, took) / perPair
			other += people.Rate(b, callers, beside, besideTook) / perPair
			if b.Failed() {
				b.FailNow()
			}
		}
		did, besideDid, ratios = append(did, one), append(besideDid, other), append(
			ratios, one/other,
		)
	}
	b.ReportMetric(0, "ns/op") // time per iteration is meaningless here
	b.ReportMetric(interleave.Median(did), "answers/s")
	b.ReportMetric(interleave.Median(besideDid), "check/s")
	b.ReportMetric(interleave.Median(ratios), "ratio")
	b.ReportMetric(slices.Min(ratios), "min-ratio")
	b.ReportMetric(slices.Max(ratios), "max-ratio")
	b.ReportMetric(interleave.Percentile(took, 50), "p50-µs")
	b.ReportMetric(interleave.Percentile(took, 99), "p99-µs")
}
