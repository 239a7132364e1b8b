// Guard fails if the hot path has become slower. It never judges nanoseconds, because they differ
// between machines, and on one machine from hour to hour. Each benchmark has a baseline in the same
// run, such as a Go map for a lookup, or an empty gRPC handler for Check.
//
// The ratio to the baseline has a fixed limit, in suites.go. So small losses can't add up over
// releases.
//
// The guard also builds the benchmarks of the last release, runs both alternately, and compares
//
//   - allocations. One more for each operation fails; half of one is tolerated where background
//     work allocates as well.
//   - bytes. An increase by more than a twentieth and 16 bytes fails.
//   - ratios. A ratio above half its limit fails if it is more than 1.5 times the earlier one.
//
// A ratio fails only if it does both by the median of the turns and by the fastest. What seems
// worse is measured again, in up to four more rounds, each with the functions in another order: the
// least figures count, because other load on the machine only increases them. The allocations of a
// baseline are subtracted, so that a new release of gRPC doesn't count as a regression.
//
// It also finds contention, in the working tree alone: operations that take longer on all
// processors at once than on one. See package testparallel.
//
// The exit status is 1 after a regression or with contention, and 2 if building or measuring
// failed.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
)

func main() { os.Exit(run()) }

// run returns the exit status.
func run() int {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	against := flag.String("against", "", "a `commit` to compare with, besides the last release")
	turns := flag.Int("turns", 2, "how often each side is measured")
	flag.Parse()
	worse, high, err := guard(ctx, os.Stdout, *against, max(1, *turns))
	if err != nil {
		fmt.Fprintln(os.Stderr, "bench-guard:", err)
		return 2
	}
	for _, c := range high {
		fmt.Fprintf(os.Stderr, "bench-guard: contention: %s takes %s times as long on all "+
			"processors at once as on one, and %s is the limit: look for a lock, or for memory "+
			"that all of them write\n", c.name, figure(c.times), figure(c.limit))
	}
	if worse > 0 {
		fmt.Fprintf(os.Stderr, "bench-guard: %d of the rows above got worse: look for what "+
			"allocates, or takes time, that didn't\n", worse)
	}
	if worse+len(high) > 0 {
		return 1
	}
	return 0
}

// guard prints the tables. It returns the number of regressions and the contended benchmarks.
func guard(
	ctx context.Context, w io.Writer, against string, turns int,
) (worse int, high []contention, err error) {
	scratch, err := os.MkdirTemp("", "bench-guard")
	if err != nil {
		return 0, nil, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(scratch)) }()
	here := &side{tree: ".", binaries: scratch + "/here"}
	suites := slices.Concat(speedSuites, parallelSuites(parallelBenchmarks))
	if err := here.link(ctx, suites, 0); err != nil {
		return 0, nil, err
	}
	earlier, err := buildEarlier(ctx, w, against, scratch)
	if err != nil {
		return 0, nil, err
	}

	if high, err = guardContention(ctx, w, here); err != nil {
		return 0, nil, err
	}

	worse, err = guardSpeed(ctx, w, here, earlier, turns)
	return worse, high, err
}

// rounds is how often a benchmark is linked and measured before it fails.
const rounds = 5

// guardSpeed compares a side with each earlier one, in turns that alternate the order. It links and
// measures rows that seem worse again. It prints a table for each comparison, and returns the
// number of regressions.
func guardSpeed(
	ctx context.Context, w io.Writer, here *side, earlier []*side, turns int,
) (regressions int, err error) {
	sides := append([]*side{here}, earlier...)
	if len(earlier) == 0 {
		earlier = []*side{{name: "no earlier commit: only the limits apply"}}
	}

	tables := make([][]row, len(earlier))
	var worse []string // The benchmarks that were worse in the last round.
	suites := speedSuites
	for layout := 0; layout < rounds && len(suites) > 0; layout++ {
		// The sides are already linked for the first round.
		if layout > 0 {
			if err := linkAll(ctx, sides, suites, layout); err != nil {
				return 0, err
			}
		}
		if err := runInTurns(ctx, w, sides, suites, turns); err != nil {
			return 0, err
		}

		worse = nil
		for i, s := range earlier {
			if tables[i], err = judge(here.outcomes, s.outcomes, comparisons); err != nil {
				return 0, err
			}
			for _, r := range tables[i] {
				if r.isWorse() {
					worse = append(worse, r.name)
				}
			}
		}
		suites = suitesOf(worse)
	}

	for i, s := range earlier {
		fmt.Fprintf(w, "\nbeside %s\n", s.name)
		show(w, tables[i])
	}
	return len(worse), nil
}

// linkAll links the suites of each side with a layout.
func linkAll(ctx context.Context, sides []*side, suites []suite, layout int) error {
	for _, s := range sides {
		if err := s.link(ctx, suites, layout); err != nil {
			return err
		}
	}
	return nil
}

// runInTurns runs the suites of each side once a turn, and adds to the side's outcomes. Each turn
// begins with another side.
func runInTurns(ctx context.Context, w io.Writer, sides []*side, suites []suite, turns int) error {
	for turn := range turns {
		for i := range sides {
			s := sides[(i+turn)%len(sides)]
			o, err := s.run(ctx, suites, 2)
			if err != nil {
				return err
			}
			s.outcomes = append(s.outcomes, o)
		}
		fmt.Fprintf(w, "bench-guard: turn %d of %d\n", turn+1, turns)
	}
	return nil
}
