package main

import (
	"bytes"
	"fmt"
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"github.com/consentd/consentd/internal/test/testlong"
)

var toMap = comparison{"store.Get/memory", "store.Get/map", 3}

// turns returns one outcome per duration in ns, each with a baseline of 100 ns.
func turns(allocs, bytes float64, took ...float64) []outcome {
	var all []outcome
	for _, ns := range took {
		all = append(all, outcome{
			toMap.name:     {"ns/op": ns, "allocs/op": allocs, "B/op": bytes},
			toMap.baseline: {"ns/op": 100, "allocs/op": 0, "B/op": 0},
		})
	}
	return all
}

func TestJudge(t *testing.T) {
	before := turns(2, 1000, 200, 210, 190)
	for _, tt := range []struct {
		name         string
		here, before []outcome
		want         string
	}{
		{"the same", turns(2, 1000, 200, 210, 190), before, verdictFine},
		{"less", turns(1, 500, 100, 90, 110), before, verdictFine},
		{"one allocation more", turns(3, 1000, 200, 210, 190), before, verdictMore},
		{"a few bytes more", turns(2, 1016, 200, 210, 190), before, verdictFine},
		{"more bytes", turns(2, 1070, 200, 210, 190), before, verdictBytes},
		{"next allocation size class", turns(1, 1120, 200, 210, 190),
			turns(1, 1000, 200, 210, 190), verdictFine},
		{"beyond the next size class", turns(1, 1150, 200, 210, 190),
			turns(1, 1000, 200, 210, 190), verdictBytes},
		{"a little slower", turns(2, 1000, 280, 290, 270), before, verdictFine},
		{"slower", turns(2, 1000, 250, 260, 240), turns(2, 1000, 150, 150, 150), verdictSlow},
		{"a little slower with each release", turns(2, 1000, 310, 320, 330),
			turns(2, 1000, 290, 290, 290), verdictLimit},
		{"slower, and far below the limit", turns(2, 1000, 140, 140, 140),
			turns(2, 1000, 70, 70, 70), verdictFine},
		{"slower once", turns(2, 1000, 200, 900, 190), before, verdictFine},
		{"slower in all runs but one", turns(2, 1000, 400, 500, 200), before, verdictFine},
		{"new", turns(9, 9000, 290, 290, 310), nil, verdictFine},
		{"new and beyond its limit", turns(0, 0, 310, 320, 330), nil, verdictLimit},
		{"new in one of two", turns(9, 9000, 200, 200, 200), []outcome{{}, {}, {}}, verdictFine},
	} {
		t.Run(tt.name, func(t *testing.T) {
			rows, err := judge(tt.here, tt.before, []comparison{toMap})
			if err != nil || len(rows) != 1 {
				t.Fatalf("judge() = %v, %v, want one row", rows, err)
			}
			if rows[0].verdict != tt.want {
				t.Errorf("judge() verdict = %s, want %s", rows[0].verdict, tt.want)
			}
			bad := tt.want != verdictFine
			if got := rows[0].isWorse(); got != bad {
				t.Errorf("isWorse() = %t, want %t", got, bad)
			}
		})
	}
}

// TestJudgeFractions checks that judge tolerates half an extra allocation if the benchmark reports
// fractional counts.
func TestJudgeFractions(t *testing.T) {
	checks := func(allocs float64) []outcome {
		return []outcome{{
			toMap.name:     {"ns/op": 1, "allocs/op": 9, "allocs/check": allocs, "B/check": 5},
			toMap.baseline: {"ns/op": 1},
		}}
	}
	for allocs, want := range map[float64]string{
		157: verdictFine, 157.4: verdictFine, 157.9: verdictMore, 158: verdictMore,
	} {
		rows, err := judge(checks(allocs), checks(157), []comparison{toMap})
		if err != nil || len(rows) != 1 || rows[0].verdict != want {
			t.Errorf("judge(%v allocations, previously 157) = %v, %v, want %s",
				allocs, rows, err, want)
		}
	}
}

func TestJudgeIgnoresACheaperBaseline(t *testing.T) {
	for allocs, want := range map[float64]string{2: verdictFine, 3: verdictMore} {
		before := turns(2, 1000, 200)
		before[0][toMap.baseline]["allocs/op"] = 20
		before[0][toMap.baseline]["B/op"] = 5000

		rows, err := judge(turns(allocs, 1000, 200), before, []comparison{toMap})
		if err != nil || len(rows) != 1 || rows[0].verdict != want {
			t.Errorf("judge(%v allocations, previously 2) = %v, %v, want %s", allocs, rows, err, want)
		}
	}
}

// TestJudgeSubtractsBaselineAllocations checks that judge subtracts the baseline's allocations.
func TestJudgeSubtractsBaselineAllocations(t *testing.T) {
	here := turns(12, 2000, 200)
	here[0][toMap.baseline] = map[string]float64{"ns/op": 100, "allocs/op": 10, "B/op": 1000}
	rows, err := judge(here, turns(2, 1000, 200), []comparison{toMap})
	if err != nil || rows[0].verdict != verdictFine || rows[0].allocs != 2 ||
		rows[0].bytes != 1000 {
		t.Errorf("judge() = %+v, %v, want verdictFine with 2 allocations and 1000 bytes", rows, err)
	}
}

func TestJudgeRejectsMissingBenchmark(t *testing.T) {
	here := turns(0, 0, 200)
	delete(here[0], toMap.baseline)
	if rows, err := judge(here, nil, []comparison{toMap}); err == nil {
		t.Errorf("judge(missing baseline result) = %v, want an error", rows)
	}
}

func TestJudgeRequiresABaseline(t *testing.T) {
	here := turns(0, 0, 200)
	here[0]["store.Put"] = map[string]float64{"ns/op": 1}
	if _, err := judge(here, nil, []comparison{toMap}); err == nil {
		t.Error("judge(benchmark with no baseline) succeeded, want an error")
	}
}

func TestCheckPairs(t *testing.T) {
	one := outcome{"store.Get": {}}
	two := outcome{"store.Get": {}, "store.Put": {}}
	put := []string{"store.Put"}

	for _, tt := range []struct {
		name          string
		here, release outcome
		unpaired      []string
		wantErr       string
	}{
		{"the same", two, two, nil, ""},
		{"added", two, one, nil, "release lacks benchmark store.Put"},
		{"added and listed", two, one, put, ""},
		{"removed", one, two, nil, "only the last release has benchmark store.Put"},
		{"removed and listed", one, two, put, ""},
		{"another one listed", two, outcome{}, put, "release lacks benchmark store.Get"},
		{"listed but paired", two, two, put, "store.Put is in both trees"},
	} {
		err := checkPairs(tt.here, tt.release, tt.unpaired)
		if (err == nil) != (tt.wantErr == "") || !strings.Contains(fmt.Sprint(err), tt.wantErr) {
			t.Errorf("checkPairs(%s) = %v, want error %q", tt.name, err, tt.wantErr)
		}
	}
}

func TestOnlyTheReleaseNeedsEveryBenchmark(t *testing.T) {
	here := &side{outcomes: turns(0, 0, 200)}
	for _, isRelease := range []bool{false, true} {
		earlier := &side{isRelease: isRelease, outcomes: []outcome{{}}}
		if _, err := judgeAgainst(here, earlier, []comparison{toMap}); (err != nil) != isRelease {
			t.Errorf("judgeAgainst(no results, isRelease %t) = %v, want an error only for the "+
				"release", isRelease, err)
		}
	}
}

// TestEarlierCommitHasToBuild uses a repository whose only commit doesn't compile.
func TestEarlierCommitHasToBuild(t *testing.T) {
	testlong.SkipUnlessFull(t)
	t.Chdir(t.TempDir())
	script := `git init -q && mkdir cache && echo 'module m' >go.mod &&
		echo 'package cache; var x = y' >cache/x_test.go && git add . &&
		git -c user.name=t -c user.email=t@example.com commit -qm broken`
	if _, err := output(t.Context(), ".", "sh", "-c", script); err != nil {
		t.Fatal(err)
	}

	for _, tt := range []struct{ release, against, want string }{
		{"HEAD", "", "undefined: y"},
		{"HEAD", "none", "unknown commit"},
		{"none", "", "not in this clone"},
	} {
		_, err := buildEarlier(t.Context(), tt.release, tt.against, t.TempDir())
		if err == nil || !strings.Contains(err.Error(), tt.want) {
			t.Errorf("buildEarlier(%q, %q) = %v, want an error containing %q",
				tt.release, tt.against, err, tt.want)
		}
	}
}

func TestOutcome(t *testing.T) {
	o := outcome{}
	err := o.add("proto/wire", `goos: linux
BenchmarkMessages/read-8-2         	   50000	       180.5 ns/op	        16.0 MB/s	       8 B/op	       1 allocs/op
BenchmarkPlain-2 	 5 	 9 ns/op
BenchmarkPlain-2 	 5 	 7 ns/op
BenchmarkPlain-2 	 5 	 8 ns/op
PASS
`)
	want := outcome{
		"wire.Messages/read-8": {"ns/op": 180.5, "MB/s": 16, "B/op": 8, "allocs/op": 1},
		"wire.Plain":           {"ns/op": 7},
	}
	if diff := cmp.Diff(want, o); err != nil || diff != "" {
		t.Errorf("add(): error %v, mismatch (-want +got):\n%s", err, diff)
	}
	if err := o.add("store", "BenchmarkGet-2 10 quick ns/op\n"); err == nil {
		t.Error("add(malformed result) succeeded, want an error")
	}
}

func TestShow(t *testing.T) {
	var b bytes.Buffer
	show(&b, []row{
		{"store.Get", 0, 1, 8, 8, 2.5, 2, 1.25, 4, verdictFine},
		{"store.New", 1, math.NaN(), 8, math.NaN(), 3, math.NaN(), math.NaN(), 2, verdictLimit},
	})
	for _, want := range []string{
		"store.Get  1 -> 0       8 -> 8  2x -> 2.5x       1.25   4x     ok",
		"store.New  1            8       3x               -      2x     ABOVE LIMIT",
	} {
		if !strings.Contains(b.String(), want) {
			t.Errorf("show() output:\n%s\nwant it to contain %q", b.String(), want)
		}
	}
}

// TestJudgeMeasuredAgain checks that judge uses only the rounds in which a benchmark ran.
func TestJudgeMeasuredAgain(t *testing.T) {
	here := append(turns(0, 0, 310, 900, 900), outcome{}, outcome{})
	here = append(here, turns(0, 0, 200, 200, 200, 200)...)
	before := append(turns(0, 0, 200, 200, 200), outcome{}, outcome{})
	before = append(before, turns(0, 0, 200, 200, 200, 200)...)
	rows, err := judge(here, before, []comparison{toMap})
	if err != nil || rows[0].verdict != verdictFine || rows[0].slowdownFactor != 1 {
		t.Errorf("judge() = %+v, %v, want verdictFine with a slowdown factor of 1", rows, err)
	}
}

func TestSuiteRuns(t *testing.T) {
	s := suite{pkg: "proto/wire", pattern: "^BenchmarkMessages$/^read$"}
	for name, want := range map[string]bool{
		"wire.Messages/read/8":  true,
		"wire.Messages/write/8": false,
		"wire.Messages":         true,
		"wire.MessagesOfAll":    false,
		"store.Messages/read":   false,
	} {
		if got := s.runs(name); got != want {
			t.Errorf("runs(%q) = %t, want %t", name, got, want)
		}
	}
}

// TestSuitesAndComparisons checks that every benchmark belongs to exactly one suite.
func TestSuitesAndComparisons(t *testing.T) {
	names := slices.Clone(parallelBenchmarks)
	for _, c := range comparisons {
		names = append(names, c.name, c.baseline)
	}

	suites := slices.Concat(speedSuites, parallelSuites)
	for _, name := range names {
		if got := suitesOf(suites, []string{name}); len(got) != 1 {
			t.Errorf("suitesOf(%q) = %v, want one suite", name, got)
		}
	}
}
