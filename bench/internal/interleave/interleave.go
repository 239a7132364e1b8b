// Package interleave measures services in alternating turns, so that other load on the machine
// affects all of them. Benchmarks in other modules share it.
package interleave

import (
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/HdrHistogram/hdrhistogram-go"
)

// turnLength is the duration of one service's measurement turn.
const turnLength = 100 * time.Millisecond

// Side is a client for one of the services under test. Its Ask function checks a batch of AtOnce
// subjects, and stores the decisions in allowed.
type Side struct {
	AtOnce int
	Ask    func(caller int, subjects []int, allowed []bool) error
}

// Rate measures closed-loop throughput for one turn, in checks/s. It verifies every result, and
// records each call's latency in the caller's histogram.
func (p *People) Rate(b *testing.B, callers int, s Side, took []*hdrhistogram.Histogram) float64 {
	b.Helper()
	var answers atomic.Int64
	var over atomic.Bool
	var all sync.WaitGroup

	began := time.Now()
	for caller := range callers {
		all.Go(func() {
			// The subjects are in an order unrelated to their memory addresses.
			next := caller * len(p.Order) / callers
			about := make([]int, s.AtOnce)
			allowed := make([]bool, s.AtOnce)

			// Make at least one call, even if this goroutine starts after the measurement has
			// ended.
			for isFirst := true; isFirst || !over.Load(); isFirst = false {
				for i := range about {
					about[i] = p.Order[next%len(p.Order)]
					next++
				}

				began := time.Now()
				err := s.Ask(caller, about, allowed)
				_ = took[caller].RecordValue(int64(time.Since(began)))
				if err != nil {
					b.Error(err)
					return
				}

				if err := Verify(about, allowed); err != nil {
					b.Error(err)
					return
				}
				answers.Add(int64(s.AtOnce))
			}
		})
	}

	end := time.AfterFunc(turnLength, func() { over.Store(true) })
	defer end.Stop()
	all.Wait()
	return float64(answers.Load()) / time.Since(began).Seconds()
}

// NewHistograms returns one latency histogram per caller, with a range of ten seconds.
func NewHistograms(callers int) []*hdrhistogram.Histogram {
	all := make([]*hdrhistogram.Histogram, callers)
	for i := range all {
		all[i] = hdrhistogram.New(1, int64(10*time.Second), 3)
	}
	return all
}

// Percentile returns a percentile of all callers' durations in microseconds.
func Percentile(took []*hdrhistogram.Histogram, percent float64) float64 {
	sum := NewHistograms(1)[0]
	for _, one := range took {
		sum.Merge(one)
	}
	return float64(sum.ValueAtPercentile(percent)) / 1e3
}

// Median returns the median, averaging the two middle values of an even count.
func Median(of []float64) float64 {
	sorted := slices.Sorted(slices.Values(of))
	return (sorted[(len(sorted)-1)/2] + sorted[len(sorted)/2]) / 2
}

// checkedPermission is the permission that all benchmarks check.
const checkedPermission = "newsletter/email"

// People are the subjects of a data set. Those with even numbers gave and confirmed consent an hour
// ago; the others have no record.
type People struct {
	IDs   []string
	Order []int // indexes of the subjects to check
}

// NewPeople returns a data set in which a random subset of the subjects is checked.
func NewPeople(subjects, asked int) *People {
	p := &People{IDs: make([]string, subjects)}
	for n := range p.IDs {
		p.IDs[n] = IDOf(uint64(n))
	}
	p.Order = rand.New(rand.NewPCG(1, 2)).Perm(subjects)[:asked]
	return p
}

// IDOf returns the id of a subject.
func IDOf(n uint64) string { return "subject" + strconv.FormatUint(n, 10) + "@example.com" }

// Allowed returns the expected answer for a subject.
func Allowed(n int) bool { return n%2 == 0 }

// Verify returns an error if an answer is wrong.
func Verify(subjects []int, allowed []bool) error {
	for i, n := range subjects {
		if allowed[i] != Allowed(n) {
			return fmt.Errorf("subject %d: allowed is %t, want %t", n, allowed[i], Allowed(n))
		}
	}
	return nil
}

// Server is a service under test, running in its own process.
type Server struct {
	Name string // metric name prefix
	PID  int
	Side Side
}

// standing accumulates a server's results.
type standing struct {
	rates []float64
	took  []*hdrhistogram.Histogram
	used  time.Duration
}

// Rounds gives each server one turn per benchmark iteration. Stable results need 20 iterations. It
// reports each server's answers/s, p99 latency, CPU time per answer and memory. The "ratio" metric
// is the lowest CPU time per answer among the other servers, divided by the first server's. Rounds
// requires Linux.
func (p *People) Rounds(b *testing.B, callers int, servers []Server) {
	b.Helper()
	all := make([]standing, len(servers))
	for i, s := range servers {
		p.Rate(b, callers, s.Side, NewHistograms(callers)) // opens the connections
		all[i].took = NewHistograms(callers)
	}
	for b.Loop() {
		for i, s := range servers {
			before, _ := usage(b, s.PID)
			all[i].rates = append(all[i].rates, p.Rate(b, callers, s.Side, all[i].took))
			after, _ := usage(b, s.PID)
			all[i].used += after - before
			if b.Failed() {
				b.Fatalf("%s failed", s.Name)
			}
		}
	}
	report(b, servers, all)
}

func report(b *testing.B, servers []Server, all []standing) {
	b.Helper()
	b.ReportMetric(0, "ns/op") // suppress ns/op, which is meaningless here
	var costs []float64
	for i, s := range servers {
		_, memory := usage(b, s.PID)
		answers := 0
		for _, took := range all[i].took {
			answers += int(took.TotalCount()) * s.Side.AtOnce
		}
		costs = append(costs, float64(all[i].used.Nanoseconds())/1e3/float64(answers))
		b.ReportMetric(Median(all[i].rates), s.Name+"-answers/s")
		b.ReportMetric(Percentile(all[i].took, 99), s.Name+"-p99-µs")
		b.ReportMetric(costs[i], s.Name+"-cpu-µs")
		b.ReportMetric(float64(memory)/1e6, s.Name+"-MB")
	}
	if len(costs) > 1 {
		b.ReportMetric(slices.Min(costs[1:])/costs[0], "ratio")
	}
}

// usage returns a process's CPU time and its resident memory in bytes.
func usage(tb testing.TB, pid int) (used time.Duration, memory int) {
	tb.Helper()
	// Field indexes in /proc/PID/stat, counted from after the process name. CPU times are in clock
	// ticks of 10 ms.
	const user, system, resident, tick = 11, 12, 21, 10 * time.Millisecond
	text, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		tb.Fatal(err)
	}
	fields := strings.Fields(string(text[strings.LastIndexByte(string(text), ')')+1:]))
	var values [3]int
	for i, field := range []int{user, system, resident} {
		if values[i], err = strconv.Atoi(fields[field]); err != nil {
			tb.Fatal(err)
		}
	}
	return time.Duration(values[0]+values[1]) * tick, values[2] * os.Getpagesize()
}
