package rivals

import (
	"slices"
	"testing"

	"github.com/consentd/consentd/bench/internal/interleave"
)

// perPair is the number of turns of each side in a pair.
const perPair = 2

// pairs measures two sides alternately. Each iteration of the benchmark is a pair; a figure needs
// ten. It reports the rates of both, the latency of this side's calls, and the median, minimum and
// maximum of the pairs' ratios.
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
	b.ReportMetric(0, "ns/op") // the duration of a pair has no meaning
	b.ReportMetric(interleave.Median(did), "answers/s")
	b.ReportMetric(interleave.Median(besideDid), "check/s")
	b.ReportMetric(interleave.Median(ratios), "ratio")
	b.ReportMetric(slices.Min(ratios), "min-ratio")
	b.ReportMetric(slices.Max(ratios), "max-ratio")
	b.ReportMetric(interleave.Percentile(took, 50), "p50-µs")
	b.ReportMetric(interleave.Percentile(took, 99), "p99-µs")
}
