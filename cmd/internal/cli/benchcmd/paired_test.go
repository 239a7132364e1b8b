package benchcmd

import (
	"math"
	"math/rand/v2"
	"slices"
	"testing"
)

func TestEstimateAdded(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		name        string
		differences []float64
		want        estimate
	}{
		{"no pair", nil, estimate{}},
		{"five pairs", []float64{30, 10, 50, 20, 40}, estimate{30, 10, 50}},
		// The exact critical value is 10, so the confidence bounds are the 11th smallest and 11th
		// largest pairwise averages.
		{"ten pairs", []float64{1, 2, 4, 8, 16, 32, 64, 128, 256, 512}, estimate{64, 8.5, 256}},
		{"a pause", []float64{5, 5, 5, 5, 5, 5, 5, 5, 5, 1e6}, estimate{5, 5, 5}},
	} {
		if got := estimateAdded(test.differences); got != test.want {
			t.Errorf("%s: estimateAdded = %#v, want %#v", test.name, got, test.want)
		}
	}
}

// machine simulates the latency of a no-op handler, in microseconds.
type machine struct {
	median float64
	sigma  float64 // shape parameter of the log-normal distribution
	pauses float64 // fraction of rounds that are 10x slower
}

// server simulates the latency that a server adds, in microseconds.
type server struct {
	always float64
	tail   float64 // extra latency for 5% of checks
}

// turn simulates one round of the default load. It returns the median p50 and p99 over three
// intervals.
func (m machine) turn(random *rand.Rand, s server) (p50, p99 float64) {
	const intervalChecks = 70

	slowdown := math.Exp(0.05 * random.NormFloat64())
	if random.Float64() < m.pauses {
		slowdown *= 10
	}

	var medians, maxima []float64
	for range 3 {
		latencies := make([]float64, intervalChecks)
		for i := range latencies {
			latencies[i] = slowdown*m.median*math.Exp(m.sigma*random.NormFloat64()) + s.always
			if random.IntN(20) == 0 {
				latencies[i] += s.tail
			}
		}
		slices.Sort(latencies)
		medians = append(medians, latencies[intervalChecks/2])
		maxima = append(maxima, latencies[intervalChecks-1])
	}

	slices.Sort(medians)
	slices.Sort(maxima)
	return medians[1], maxima[1]
}

// measure simulates the paired server and baseline rounds of the default load.
func (m machine) measure(random *rand.Rand, s server) addedLatency {
	var p50, p99 []float64
	for range 19 {
		serverP50, serverP99 := m.turn(random, s)
		emptyP50, emptyP99 := m.turn(random, server{})
		p50 = append(p50, serverP50-emptyP50)
		p99 = append(p99, serverP99-emptyP99)
	}
	return addedLatency{p50: estimateAdded(p50), p99: estimateAdded(p99)}
}

func TestDecide(t *testing.T) {
	t.Parallel()
	var (
		quiet   = machine{median: 150, sigma: 0.3}               // p99: 0.3 ms
		slowVM  = machine{median: 500, sigma: 0.5, pauses: 0.03} // p99: 1.6 ms
		noisy   = machine{median: 800, sigma: 0.7, pauses: 0.05} // p99: 4 ms
		starved = machine{median: 4000, sigma: 0.8, pauses: 0.2} // p99: 26 ms

		fast     = server{always: 200}
		slower   = server{always: 1200}
		atLimit  = server{always: 1000}
		slowTail = server{always: 200, tail: 3000}
	)

	const trials = 100
	for _, test := range []struct {
		name        string
		machine     machine
		server      server
		decision    decision
		least, most int // expected range of trials with this decision
	}{
		{"quiet machine", quiet, fast, withinLimit, trials, trials},
		{"quiet machine, slower server", quiet, slower, overLimit, trials, trials},
		{"slow VM", slowVM, fast, withinLimit, 98, trials},
		{"slow VM, slower server", slowVM, slower, overLimit, 98, trials},
		{"slow VM, slow tail", slowVM, slowTail, overLimit, 95, trials},
		{"slow VM, server at the limit", slowVM, atLimit, withinLimit, 0, 5},
		{"noisy machine", noisy, fast, overLimit, 0, 0},
		{"noisy machine, slower server", noisy, slower, overLimit, 90, trials},
		{"starved machine", starved, fast, undecided, 85, trials},
	} {
		random := rand.New(rand.NewPCG(1, 2))
		got := map[decision]int{}
		for range trials {
			got[test.machine.measure(random, test.server).decide(1000)]++
		}

		if n := got[test.decision]; n < test.least || n > test.most {
			t.Errorf("%s: decisions = %v, want %q %d to %d times", test.name, got, test.decision,
				test.least, test.most)
		}
	}
}
