package chaos

import (
	"cmp"
	"fmt"
	"iter"
	"maps"
	"math"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"
)

// Step is one fault in a Plan.
type Step struct {
	Fault string
	At    time.Duration // the start, relative to the start of the plan
	For   time.Duration // the duration of the fault
	Dice  uint64        // seed for the fault's details
}

// Plan lists a run's faults by start time. Faults may overlap.
type Plan []Step

// NewPlan generates count random faults that start within window. The same seed gives the same
// plan.
func NewPlan(seed uint64, faults []string, count int, window time.Duration) Plan {
	rng := rand.New(rand.NewPCG(seed, 1))
	plan := make(Plan, count)
	for i := range plan {
		plan[i] = Step{
			Fault: faults[rng.IntN(len(faults))],
			At:    time.Duration(rng.Int64N(int64(window))),
			For:   window/16 + time.Duration(rng.Int64N(int64(window/2))),
			Dice:  rng.Uint64(),
		}
	}
	slices.SortFunc(plan, func(a, b Step) int { return cmp.Compare(a.At, b.At) })
	return plan
}

func (p Plan) String() string {
	texts := make([]string, len(p))
	for i, s := range p {
		texts[i] = fmt.Sprintf(
			"%s at %s for %s", s.Fault, s.At.Round(time.Millisecond), s.For.Round(time.Millisecond),
		)
	}
	return strings.Join(texts, ", ")
}

// Random returns the random number generator for a step's parameters.
func (s Step) Random() *rand.Rand { return rand.New(rand.NewPCG(s.Dice, 2)) }

// Play runs a plan. It calls begin when each step starts. If begin returns a non-nil function, Play
// calls that function when the step ends. All calls run on the caller's goroutine.
func Play(plan Plan, begin func(Step) (end func())) {
	began := time.Now()
	type ending struct {
		at  time.Duration
		end func()
	}
	var endings []ending
	finish := func(until time.Duration) {
		slices.SortStableFunc(endings, func(a, b ending) int { return cmp.Compare(a.at, b.at) })
		for len(endings) > 0 && endings[0].at <= until {
			<-time.After(endings[0].at - time.Since(began))
			endings[0].end()
			endings = endings[1:]
		}
	}
	for _, s := range plan {
		finish(s.At)
		<-time.After(s.At - time.Since(began))
		if end := begin(s); end != nil {
			endings = append(endings, ending{s.At + s.For, end})
		}
	}
	finish(math.MaxInt64)
}

// Seeds returns count consecutive seeds, starting at CHAOSSEED. The default is 1, and 0 means the
// current time.
func Seeds(tb testing.TB, count int) iter.Seq[uint64] {
	tb.Helper()
	first := cmp.Or(envNumber(tb, "CHAOSSEED", uint64(1)), uint64(time.Now().UnixMilli()))
	return func(yield func(uint64) bool) {
		for i := range uint64(count) {
			if !yield(first + i) {
				return
			}
		}
	}
}

// Runs returns the value of CHAOSRUNS. The default is runs, or 1 in short mode.
func Runs(tb testing.TB, runs int) int {
	tb.Helper()
	if testing.Short() {
		runs = 1
	}
	return envNumber(tb, "CHAOSRUNS", runs)
}

// envNumber parses an environment variable as a number, or returns the given default if it is
// unset.
func envNumber[T int | uint64](tb testing.TB, name string, usual T) T {
	tb.Helper()
	number, err := strconv.ParseUint(cmp.Or(os.Getenv(name), fmt.Sprint(usual)), 10, 64)
	if err != nil {
		tb.Fatalf("failed to parse %s: %v", name, err)
	}
	return T(number)
}

// Faults returns the fault names in CHAOSFAULTS, or all names if it isn't set.
func Faults[T any](tb testing.TB, all map[string]T) []string {
	tb.Helper()
	text := os.Getenv("CHAOSFAULTS")
	if text == "" {
		return slices.Sorted(maps.Keys(all))
	}
	names := strings.Split(text, ",")
	for _, name := range names {
		if _, known := all[name]; !known {
			tb.Fatalf("CHAOSFAULTS: unknown fault %q", name)
		}
	}
	return names
}
