package main

import (
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"slices"
	"strconv"
	"text/tabwriter"
)

const (
	// allocsTolerance is the tolerated increase in allocations per operation. It applies only to
	// benchmarks in which background work also allocates.
	allocsTolerance = 0.5
	bytesFactor     = 1.05 // maximum growth in allocated bytes since the earlier commit
	bytesTolerance  = 16
	sizeStep        = 1.125 // Go's size classes are up to an eighth apart
	ratioFactor     = 1.5
	verdictFine     = "ok"
	verdictLimit    = "ABOVE LIMIT"
	verdictSlow     = "SLOWER"
	verdictMore     = "MORE ALLOCATIONS"
	verdictBytes    = "MORE BYTES"

	verdictContention = "CONTENTION"
)

// row compares a benchmark's results in the working tree and in an earlier commit. Ratios are
// relative to the benchmark's baseline. Missing values are NaN.
type row struct {
	name                               string
	allocs, allocsBefore               float64
	bytes, bytesBefore                 float64
	ratio, ratioBefore, slowdownFactor float64 // medians; slowdownFactor is new/old ratio
	limit                              float64
	verdict                            string
}

// judge compares the working tree's results with their limits, and with an earlier commit's results
// if there are any. It returns an error if an expected benchmark is missing, or if a measured one
// has no baseline.
func judge(here, before []outcome, comparisons []comparison) ([]row, error) {
	var rows []row
	isCompared := map[string]bool{}
	for _, c := range comparisons {
		for _, name := range []string{c.name, c.baseline} {
			if len(outcomesWith(here, name)) == 0 {
				return nil, missingError(name)
			}
			isCompared[name] = true
		}
		rows = append(rows, judgeOne(here, before, c))
	}

	for _, name := range slices.Sorted(maps.Keys(here[0])) {
		if !isCompared[name] {
			return nil, fmt.Errorf("%s has no baseline: add one, with a limit, to "+
				"bench/guard/suites.go", name)
		}
	}
	return rows, nil
}

// checkPairs returns an error for each benchmark that only one of the working tree and the last
// release has measured, unless it is listed as unpaired. A listed benchmark that both have measured
// is an error too, so that the list can't outlive its release.
func checkPairs(here, release outcome, unpaired []string) error {
	all := maps.Clone(here)
	maps.Copy(all, release)

	var problems []error
	for _, name := range slices.Sorted(maps.Keys(all)) {
		isListed := slices.Contains(unpaired, name)
		switch {
		case isListed && here[name] != nil && release[name] != nil:
			problems = append(problems, fmt.Errorf("benchmark %s is in both trees: delete it "+
				"from unpairedBenchmarks in bench/guard/suites.go", name))
		case isListed:
		case release[name] == nil:
			problems = append(problems, fmt.Errorf("the last release lacks benchmark %s: update "+
				"formerDirs or unpairedBenchmarks in bench/guard/suites.go", name))
		case here[name] == nil:
			problems = append(problems, fmt.Errorf("only the last release has benchmark %s: "+
				"restore it, or add it to unpairedBenchmarks in bench/guard/suites.go", name))
		}
	}
	return errors.Join(problems...)
}

func missingError(name string) error {
	return fmt.Errorf("benchmark %s not found: update bench/guard/suites.go, or install the "+
		"tools that it needs", name)
}

// judgeOne compares one benchmark with its limit and, if available, its earlier result.
func judgeOne(here, before []outcome, c comparison) row {
	here = outcomesWith(outcomesWith(here, c.name), c.baseline)
	before = outcomesWith(outcomesWith(before, c.name), c.baseline)

	allocs, bytes, isFractional := aboveBaseline(here, c)
	ratios := ratiosOf(here, c)
	missing := math.NaN()
	r := row{
		name:           c.name,
		allocs:         allocs,
		bytes:          bytes,
		ratio:          median(ratios),
		limit:          c.limit,
		allocsBefore:   missing,
		bytesBefore:    missing,
		ratioBefore:    missing,
		slowdownFactor: missing,
		verdict:        verdictFine,
	}
	if r.ratio > c.limit && fastestRatio(here, c) > c.limit {
		r.verdict = verdictLimit
	}
	if len(before) == 0 {
		return r
	}

	var wasFractional bool
	r.allocsBefore, r.bytesBefore, wasFractional = aboveBaseline(before, c)
	ratiosBefore := ratiosOf(before, c)
	r.ratioBefore = median(ratiosBefore)
	r.slowdownFactor = medianQuotient(ratios, ratiosBefore)

	// A rounded number of allocations can't be compared with a fractional one.
	areComparable := isFractional == wasFractional
	allocsRoom := 0.0
	if isFractional {
		allocsRoom = allocsTolerance
	}

	// The difference also grows if only the baseline has improved, which is no regression.
	ownAllocs, ownBytes, _ := allocations(here, c.name)
	ownAllocsBefore, ownBytesBefore, _ := allocations(before, c.name)
	moreAllocs := min(r.allocs-r.allocsBefore, ownAllocs-ownAllocsBefore)
	moreBytes := min(r.bytes-r.bytesBefore, ownBytes-ownBytesBefore)

	switch {
	case r.verdict == verdictLimit:
	case areComparable && moreAllocs > allocsRoom:
		r.verdict = verdictMore
	case moreBytes > bytesTolerance+allowedBytesIncrease(before, c.name):
		r.verdict = verdictBytes
	case r.slowdownFactor > ratioFactor && isSlowerAtBest(here, before, c):
		r.verdict = verdictSlow
	}
	return r
}

// medianQuotient returns the median of ratios[i] / ratiosBefore[i].
func medianQuotient(ratios, ratiosBefore []float64) float64 {
	var quotients []float64
	for i := range min(len(ratios), len(ratiosBefore)) {
		quotients = append(quotients, ratios[i]/ratiosBefore[i])
	}
	return median(quotients)
}

// allowedBytesIncrease returns the tolerated increase in bytes per operation, which is proportional
// to the earlier result.
func allowedBytesIncrease(before []outcome, name string) float64 {
	allocs, bytes, _ := allocations(before, name)
	if allocs == 1 {
		// One more byte can push a single allocation into the next size class.
		return (sizeStep - 1) * bytes
	}
	return (bytesFactor - 1) * bytes
}

// isSlowerAtBest reports whether the benchmark's fastest run has also regressed, compared with its
// fastest run in the earlier commit. It returns false if the time relative to the baseline is at
// most half of c.limit.
func isSlowerAtBest(here, before []outcome, c comparison) bool {
	fastest := fastestRatio(here, c)
	return fastest/fastestRatio(before, c) > ratioFactor && fastest > c.limit/2
}

// aboveBaseline returns a benchmark's minimum allocations minus its baseline's.
func aboveBaseline(of []outcome, c comparison) (allocs, bytes float64, isFractional bool) {
	allocs, bytes, isFractional = allocations(of, c.name)
	baseAllocs, baseBytes, _ := allocations(of, c.baseline)
	return allocs - baseAllocs, bytes - baseBytes, isFractional
}

// allocations returns the minimum allocations and bytes per operation. It prefers a benchmark's own
// fractional metrics, if any, to the integers that package testing reports.
func allocations(of []outcome, name string) (allocs, bytes float64, isFractional bool) {
	_, isFractional = of[0][name]["allocs/check"]
	operation := "op"
	if isFractional {
		operation = "check"
	}
	return smallest(of, name, "allocs/"+operation), smallest(of, name, "B/"+operation), isFractional
}

// smallest returns a metric's minimum, since background work can only increase it.
func smallest(of []outcome, name, unit string) float64 {
	smallest := math.Inf(1)
	for _, o := range of {
		smallest = min(smallest, o[name][unit])
	}
	return smallest
}

// ratiosOf returns a benchmark's duration relative to its baseline for each outcome.
func ratiosOf(of []outcome, c comparison) (all []float64) {
	for _, o := range of {
		all = append(all, o[c.name]["ns/op"]/o[c.baseline]["ns/op"])
	}
	return all
}

// fastestRatio divides a benchmark's best time by its baseline's best time. Best times are the
// least noisy, because background load can only slow a run down.
func fastestRatio(of []outcome, c comparison) float64 {
	return smallest(of, c.name, "ns/op") / smallest(of, c.baseline, "ns/op")
}

// median returns the median of the values, or NaN if there are none.
func median(of []float64) float64 {
	if len(of) == 0 {
		return math.NaN()
	}
	sorted := slices.Sorted(slices.Values(of))
	return (sorted[(len(sorted)-1)/2] + sorted[len(sorted)/2]) / 2
}

// outcomesWith returns the results of the runs that measured the named benchmark.
func outcomesWith(of []outcome, name string) []outcome {
	return slices.DeleteFunc(slices.Clone(of), func(o outcome) bool { return o[name] == nil })
}

func (r row) isWorse() bool { return r.verdict != verdictFine }

// show writes the rows as a table, with values as "old -> new".
func show(w io.Writer, rows []row) {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintln(t, "benchmark\tallocations\tbytes\tbeside baseline\ttimes\tlimit\tverdict")
	for _, r := range rows {
		fmt.Fprintf(t, "%s\t%s\t%s\t%s\t%s\t%sx\t%s\n", r.name,
			change(r.allocsBefore, r.allocs, ""), change(r.bytesBefore, r.bytes, ""),
			change(r.ratioBefore, r.ratio, "x"), figure(r.slowdownFactor), figure(r.limit),
			r.verdict)
	}
	_ = t.Flush()
}

func change(before, after float64, unit string) string {
	if math.IsNaN(before) {
		return figure(after) + unit
	}
	return figure(before) + unit + " -> " + figure(after) + unit
}

func figure(of float64) string {
	if math.IsNaN(of) {
		return "-"
	}
	return strconv.FormatFloat(math.Round(of*100)/100, 'f', -1, 64)
}
