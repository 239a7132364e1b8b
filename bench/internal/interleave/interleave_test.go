package interleave

import (
	"flag"
	"os"
	"runtime"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/internal/test/testwait"
)

// sideOf returns an in-process Side that gets each decision from answer.
func sideOf(answer func(n int) bool) Side {
	return Side{AtOnce: 1, Ask: func(_ int, subjects []int, allowed []bool) error {
		for i, n := range subjects {
			allowed[i] = answer(n)
		}
		return nil
	}}
}

// benchmark runs a benchmark for one iteration.
func benchmark(t *testing.T, f func(*testing.B)) testing.BenchmarkResult {
	t.Helper()
	if runtime.GOOS != "linux" {
		t.Skip("requires Linux: process CPU time is read from /proc")
	}
	const name = "test.benchtime"
	before := flag.Lookup(name).Value.String()
	t.Cleanup(func() { _ = flag.Set(name, before) })
	if err := flag.Set(name, "1x"); err != nil {
		t.Fatal(err)
	}
	return testing.Benchmark(f)
}

func TestRounds(t *testing.T) {
	got := benchmark(t, func(b *testing.B) {
		NewPeople(100, 100).Rounds(b, 2, []Server{{"ours", os.Getpid(), sideOf(Allowed)}})
	}).Extra
	for _, unit := range []string{"-answers/s", "-p99-µs", "-MB"} {
		if got["ours"+unit] <= 0 {
			t.Errorf("metric ours%s = %v, want > 0", unit, got["ours"+unit])
		}
	}
}

// TestReport checks the reported metrics when a batch of ten checks costs the same CPU time as a
// single check.
func TestReport(t *testing.T) {
	var servers []Server
	var all []standing
	for _, tt := range []struct {
		name   string
		atOnce int
		used   time.Duration
	}{
		{"batches", 10, time.Second}, {"slow", 1, 4 * time.Second}, {"single", 1, time.Second},
	} {
		took := NewHistograms(1)
		for range 1000 {
			_ = took[0].RecordValue(int64(time.Millisecond))
		}
		servers = append(servers, Server{tt.name, os.Getpid(), Side{AtOnce: tt.atOnce}})
		all = append(all, standing{rates: []float64{1, 2, 3}, took: took, used: tt.used})
	}
	got := benchmark(t, func(b *testing.B) { report(b, servers, all) }).Extra
	for name, want := range map[string]float64{
		"batches-cpu-µs": 100, "slow-cpu-µs": 4000, "single-cpu-µs": 1000, "ratio": 10,
		"slow-answers/s": 2,
	} {
		if got[name] != want {
			t.Errorf("metric %s = %v, want %v", name, got[name], want)
		}
	}
	if p99 := got["slow-p99-µs"]; p99 < 999 || p99 > 1001 {
		t.Errorf("p99 = %v µs, want 1000", p99)
	}
}

func TestUsage(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("requires Linux: process CPU time is read from /proc")
	}
	before, memory := usage(t, os.Getpid())
	if memory < 1<<20 || memory > 1<<30 {
		t.Errorf("usage() memory = %d bytes, want 1 MiB to 1 GiB", memory)
	}

	// Polling itself consumes CPU time.
	testwait.For(t, "the CPU time to increase", func() bool {
		after, _ := usage(t, os.Getpid())
		return after > before
	})
}

func TestWrongAnswerFailsTheRound(t *testing.T) {
	wrong := sideOf(func(n int) bool { return !Allowed(n) })
	got := benchmark(t, func(b *testing.B) {
		NewPeople(100, 100).Rounds(b, 2, []Server{
			{"right", os.Getpid(), sideOf(Allowed)}, {"wrong", os.Getpid(), wrong},
		})
	})
	if got.N != 0 {
		t.Errorf("Rounds() with wrong decisions completed %d rounds (%v), want a failure",
			got.N, got.Extra)
	}
}

func TestVerify(t *testing.T) {
	if err := Verify([]int{0, 1}, []bool{true, false}); err != nil {
		t.Error(err)
	}
	if err := Verify([]int{0, 1}, []bool{true, true}); err == nil ||
		!strings.Contains(err.Error(), "subject 1: allowed is true, want false") {
		t.Errorf("Verify(wrong decision) = %v, want an error for subject 1", err)
	}
}

func TestRequestsUseDistinctSubjects(t *testing.T) {
	p, allowed := NewPeople(1000, 100), 0
	seen := map[string]bool{}
	for _, n := range p.Order {
		seen[p.IDs[n]] = true
		if Allowed(n) {
			allowed++
		}
	}
	if len(seen) != 100 || allowed < 30 || allowed > 70 {
		t.Errorf("got %d distinct ids with %d allowed, want 100 with 30 to 70 allowed",
			len(seen), allowed)
	}
}
