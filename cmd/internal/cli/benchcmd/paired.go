package benchcmd

import (
	"math"
	"slices"
)

// minPairs is the minimum number of paired measurements for a 90 % confidence interval.
const minPairs = 5

// estimate is the latency that the server adds to the baseline's, with its 90 % confidence
// interval. Each bound therefore holds with 95 % confidence. All values are in microseconds.
type estimate struct{ value, low, high float64 }

// estimateAdded returns the Hodges-Lehmann estimate of paired differences, with the Wilcoxon
// signed-rank confidence interval. Both are rank-based, and so robust to outliers caused by machine
// pauses.
func estimateAdded(differences []float64) estimate {
	if len(differences) == 0 {
		return estimate{}
	}

	var averages []float64
	for i, a := range differences {
		for _, b := range differences[i:] {
			averages = append(averages, (a+b)/2)
		}
	}
	slices.Sort(averages)

	// The test's critical value, by the normal approximation with a continuity correction.
	const z95 = 1.645
	n := float64(len(differences))
	mean := n * (n + 1) / 4
	deviation := math.Sqrt(n * (n + 1) * (2*n + 1) / 24)
	critical := int(max(0, mean-z95*deviation-0.5))

	last := len(averages) - 1
	return estimate{
		value: (averages[last/2] + averages[(last+1)/2]) / 2,
		low:   averages[critical],
		high:  averages[last-critical],
	}
}

// addedLatency is the paired difference between the server and the baseline.
type addedLatency struct{ p50, p99 estimate }

// decision is the verdict on whether the latency that the server adds is within the limit.
type decision string

const (
	withinLimit decision = "within the limit"
	overLimit   decision = "over the limit"
	undecided   decision = "undecided"
)

// decide compares the confidence intervals with a limit in microseconds.
//
// The limit applies to the p50 too. A server that delays every check also delays the slowest
// checks, but a noisy machine can hide that in the p99. The p50 varies much less.
func (a addedLatency) decide(limit float64) decision {
	switch {
	case a.p99.low >= limit || a.p50.low >= limit:
		return overLimit
	case a.p99.high < limit && a.p50.high < limit:
		return withinLimit
	default:
		return undecided
	}
}
