package main

import (
	"context"
	"fmt"
	"io"
	"runtime"
	"text/tabwriter"

	"github.com/consentd/consentd/internal/test/testparallel"
)

// parallelBenchmarks run the same operation on one CPU, and on all CPUs at once.
var parallelBenchmarks = []string{
	"cache.ParallelHit", "client.ParallelNearHit", "store.ParallelRecord", "rules.ParallelDecide",
	"server.ParallelCheck",
}

// parallelSuites run parallelBenchmarks.
var parallelSuites = []suite{
	{"cache", "^BenchmarkParallelHit$", "20x", "1"},
	{"client", "^BenchmarkParallelNearHit$", "20x", "1"},
	{"internal/store", "^BenchmarkParallelRecord$", "20x", "1"},
	{"internal/rules", "^BenchmarkParallelDecide$", "20x", "1"},
	{"server", "^BenchmarkParallelCheck$", "20x", "1"},
}

// contentionTurns is how many times a benchmark may be measured before it fails for exceeding its
// limit.
const contentionTurns = 10

// contention is the slowdown of an operation when it runs on all CPUs instead of one.
type contention struct {
	name         string
	times, limit float64
}

func (c contention) isTooHigh() bool { return c.times > c.limit }

// guardContention runs the parallel benchmarks, prints the results, and returns the benchmarks that
// exceed their limit.
func guardContention(ctx context.Context, w io.Writer, s *side) ([]contention, error) {
	processors := runtime.GOMAXPROCS(0)
	if processors == 1 {
		fmt.Fprintln(w, "bench-guard: skipping the contention test, which requires multiple CPUs")
		return nil, nil
	}

	// Remeasure only the benchmarks that still exceed their limit.
	var (
		outcomes []outcome
		rows     []contention
		high     []contention
		names    = parallelBenchmarks
	)
	for turn := 0; turn < contentionTurns && len(names) > 0; turn++ {
		o, err := s.run(ctx, suitesOf(parallelSuites, names), processors)
		if err != nil {
			return nil, err
		}
		outcomes = append(outcomes, o)
		if rows, err = judgeContention(outcomes, processors); err != nil {
			return nil, err
		}

		high, names = nil, nil
		for _, c := range rows {
			if c.isTooHigh() {
				high = append(high, c)
				names = append(names, c.name)
			}
		}
	}

	showContention(w, rows, processors)
	return high, nil
}

// judgeContention returns the contention of each benchmark, or an error if one is missing. It uses
// the minimum duration across runs, because background load can only add time.
func judgeContention(of []outcome, processors int) ([]contention, error) {
	// An operation that holds a global lock slows down by a factor of at least the CPU count.
	// Without contention the factor is about 1, or somewhat more with hyperthreading.
	limit := max(1.6, 0.75*float64(processors))
	var rows []contention
	for _, name := range parallelBenchmarks {
		measured := outcomesWith(of, name)
		if len(measured) == 0 {
			return nil, missingError(name)
		}
		alone := smallest(measured, name, testparallel.One)
		together := smallest(measured, name, testparallel.All)
		rows = append(rows, contention{name, together / alone, limit})
	}
	return rows, nil
}

func showContention(w io.Writer, rows []contention, processors int) {
	t := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
	fmt.Fprintf(t, "benchmark\ton %d processors, beside one\tlimit\tverdict\n", processors)
	for _, c := range rows {
		verdict := verdictFine
		if c.isTooHigh() {
			verdict = verdictContention
		}
		fmt.Fprintf(t, "%s\t%sx\t%sx\t%s\n", c.name, figure(c.times), figure(c.limit), verdict)
	}
	_ = t.Flush()
}
