// Guard fails if the hot path has become slower. It never compares absolute times, because they
// vary between machines and from hour to hour. Instead, each benchmark has a baseline in the same
// run, such as a Go map for a lookup, or an empty gRPC handler for Check.
//
// Each ratio to the baseline has a fixed limit in suites.go, so that small regressions can't
// accumulate across releases.
//
// The guard also builds the last release's benchmarks and runs the two builds alternately. A
// benchmark that only one of them has is an error, unless suites.go lists it as added or removed.
//
// A benchmark fails the comparison with the last release if:
//   - It allocates more often. Half an extra allocation per operation is tolerated if background
//     work also allocates.
//   - Its allocated bytes grow by more than 16 bytes plus 5 % (12.5 % for a single allocation).
//   - Its ratio to the baseline grows by more than 50 % and exceeds half of its fixed limit.
//
// A ratio fails only if both the median and the fastest run exceed the limit. Suspected regressions
// are remeasured up to four times, each time with a different function layout. The best result is
// used, because background load can only make a result worse. The baseline's allocations are
// subtracted, so that a gRPC upgrade doesn't count as a regression.
//
// The guard also checks the working tree for contention: operations that are slower on all CPUs at
// once than on one. See package testparallel.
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

	"github.com/consentd/consentd/internal/test/released"
)

func main() { os.Exit(run()) }

// run returns the exit status.
func run() int {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt)
	defer stop()
	against := flag.String("against", "", "a `commit` to compare with, besides the last release")
	turns := flag.Int("turns", 2, "number of measurements per commit")
	flag.Parse()
	worse, high, err := guard(ctx, os.Stdout, *against, max(1, *turns))
	if err != nil {
		fmt.Fprintln(os.Stderr, "bench-guard:", err)
		return 2
	}
	for _, c := range high {
		fmt.Fprintf(os.Stderr, "bench-guard: contention: %s takes %s times as long on all "+
			"CPUs as on one (limit %s): look for a lock or shared writes\n",
			c.name, figure(c.times), figure(c.limit))
	}
	if worse > 0 {
		fmt.Fprintf(os.Stderr, "bench-guard: %d of the rows above regressed: look for new "+
			"allocations or slower code\n", worse)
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
	suites := slices.Concat(speedSuites, parallelSuites)
	if err := here.link(ctx, suites, 0); err != nil {
		return 0, nil, err
	}
	earlier, err := buildEarlier(ctx, released.Last, against, scratch)
	if err != nil {
		return 0, nil, err
	}

	if high, err = guardContention(ctx, w, here); err != nil {
		return 0, nil, err
	}

	worse, err = guardSpeed(ctx, w, here, earlier, turns)
	return worse, high, err
}

// rounds is the number of times a benchmark is relinked and measured before it fails.
const rounds = 5

// guardSpeed compares the working tree with each earlier commit, running them in rotating order. It
// relinks and remeasures suspected regressions. It prints a table for each comparison, and returns
// the number of regressions.
func guardSpeed(
	ctx context.Context, w io.Writer, here *side, earlier []*side, turns int,
) (regressions int, err error) {
	sides := append([]*side{here}, earlier...)
	required := requiredComparisons(w)
	tables := make([][]row, len(earlier))
	var worse []string // Benchmarks that regressed in the last round.
	suites := speedSuites
	for layout := 0; layout < rounds && len(suites) > 0; layout++ {
		// The first round reuses the existing test binaries.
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
			if tables[i], err = judgeAgainst(here, s, required); err != nil {
				return 0, err
			}
			for _, r := range tables[i] {
				if r.isWorse() {
					worse = append(worse, r.name)
				}
			}
		}
		suites = suitesOf(speedSuites, worse)
	}

	for i, s := range earlier {
		fmt.Fprintf(w, "\ncompared with %s\n", s.name)
		show(w, tables[i])
	}
	return len(worse), nil
}

// judgeAgainst compares the working tree with an earlier commit. The last release must have the
// same benchmarks, but any other commit may lack some.
func judgeAgainst(here, earlier *side, required []comparison) ([]row, error) {
	if earlier.isRelease {
		// Only the first outcome is certain to cover every suite.
		err := checkPairs(here.outcomes[0], earlier.outcomes[0], unpairedBenchmarks)
		if err != nil {
			return nil, err
		}
	}
	return judge(here.outcomes, earlier.outcomes, required)
}

// linkAll links each source tree's test binaries with the given function layout.
func linkAll(ctx context.Context, sides []*side, suites []suite, layout int) error {
	for _, s := range sides {
		if err := s.link(ctx, suites, layout); err != nil {
			return err
		}
	}
	return nil
}

// runInTurns runs the suites for each build once per turn, in rotating order, and records the
// results.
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
