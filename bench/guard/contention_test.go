package main

import (
	"bytes"
	"strings"
	"testing"

	"github.com/consentd/consentd/internal/test/testparallel"
)

// parallelTurns returns outcomes in which the first benchmark has the given single-CPU and all-CPU
// timings. The other benchmarks show no contention.
func parallelTurns(took ...[2]float64) []outcome {
	var all []outcome
	for _, ns := range took {
		o := outcome{}
		for _, name := range parallelBenchmarks {
			o[name] = map[string]float64{testparallel.One: 50, testparallel.All: 50}
		}
		o[parallelBenchmarks[0]] = map[string]float64{
			testparallel.One: ns[0], testparallel.All: ns[1],
		}
		all = append(all, o)
	}
	return all
}

func TestJudgeContention(t *testing.T) {
	for _, tt := range []struct {
		name       string
		turns      []outcome
		processors int
		want       float64
		bad        bool
	}{
		{"independent", parallelTurns([2]float64{40, 40}), 2, 1, false},
		{"some shared memory", parallelTurns([2]float64{40, 56}), 2, 1.4, false},
		{"two threads of a core", parallelTurns([2]float64{40, 60}), 2, 1.5, false},
		{"a lock", parallelTurns([2]float64{40, 80}), 2, 2, true},
		{"a lock in each turn", parallelTurns([2]float64{40, 80}, [2]float64{44, 90}), 2, 2, true},
		{"disturbed in one turn", parallelTurns([2]float64{40, 80}, [2]float64{44, 44}), 2, 1.1,
			false},
		{"disturbed on one processor", parallelTurns([2]float64{90, 80}, [2]float64{40, 82}), 2, 2,
			true},
		{"independent on many", parallelTurns([2]float64{40, 80}), 16, 2, false},
		{"a lock on many", parallelTurns([2]float64{40, 640}), 16, 16, true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			rows, err := judgeContention(tt.turns, tt.processors)
			if err != nil || len(rows) != len(parallelBenchmarks) {
				t.Fatalf("judgeContention() = %v, %v, want one row per benchmark", rows, err)
			}
			if got := rows[0]; got.times != tt.want || got.isTooHigh() != tt.bad {
				t.Errorf("judgeContention() = %+v, isTooHigh() = %t, want ratio %v, %t",
					got, got.isTooHigh(), tt.want, tt.bad)
			}
			if rows[1].isTooHigh() {
				t.Errorf("isTooHigh() for %+v = true, want false", rows[1])
			}
		})
	}
}

func TestJudgeContentionRejectsMissingBenchmark(t *testing.T) {
	of := parallelTurns([2]float64{40, 40})
	delete(of[0], parallelBenchmarks[0])
	if rows, err := judgeContention(of, 2); err == nil {
		t.Errorf("judgeContention() = %v, want an error for the missing benchmark %s",
			rows, parallelBenchmarks[0])
	}
}

func TestShowContention(t *testing.T) {
	var b bytes.Buffer
	showContention(&b, []contention{{"store.Get", 1.1, 1.75}, {"store.Put", 2, 1.75}}, 2)
	for _, want := range []string{"store.Get  1.1x", "1.75x  ok", "store.Put  2x", "CONTENTION"} {
		if !strings.Contains(b.String(), want) {
			t.Errorf("showContention() output:\n%s\nwant it to contain %q", b.String(), want)
		}
	}
}
