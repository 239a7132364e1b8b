package bench

import (
	"context"
	"math"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/consentd/consentd/bench/report"
)

const (
	simulatedLimit = 7000 // requests/s at which the typical p99 is 1 ms
	simulatedPeak  = 31_000
)

// simulation fakes both the server and the empty handler. Latency rises with the rate, and varies
// between trials.
type simulation struct {
	random *rand.Rand
	// server and empty are the percentages of intervals affected by pauses.
	server, empty float64
	// noise is the lower bound of a typical interval's p99 at any rate, in milliseconds.
	noise float64
	// slowness is the ratio of the server's latency to the empty handler's.
	slowness float64
	drift    float64 // peak latency multiplier while the machine is slow
	trials   int
	met      []float64 // rates at which the server's typical p99 was below 1 ms
}

func (s *simulation) measure(_ context.Context, o Options) (*report.Report, error) {
	if o.Closed {
		peak := report.Result{Seconds: 1, Rate: simulatedPeak, Requests: 1e6}
		return &report.Report{Runs: []report.Result{peak}}, nil
	}
	load := math.Pow(o.Rate/simulatedLimit, 0.7) * math.Exp(0.05*s.random.NormFloat64())
	if s.trials++; s.drift > 0 {
		load *= math.Pow(s.drift, math.Sin(float64(s.trials)/20))
	}
	usual := report.Latency{P50: 300 * load, P99: 1000 * max(load, s.noise), P999: 2000 * load}
	pauses := s.empty
	if o.Target != o.Empty {
		pauses = s.server
		usual.P50, usual.P99 = s.slowness*usual.P50, s.slowness*usual.P99
		if usual.P99 < 1000 {
			s.met = append(s.met, o.Rate)
		}
	}
	whole := usual
	if pauses > 0 {
		whole.P99 *= 3
	}
	return &report.Report{Settings: o.settings(), Runs: []report.Result{{
		Seconds: o.Duration.Seconds(), Rate: min(o.Rate, simulatedPeak), Offered: o.Rate,
		Requests: 1e6, Latency: whole, Usual: &usual,
		Extra: []report.Figure{newFigure(figureLeftOut, pauses, "%")},
	}}}, nil
}

// find runs a search. It returns the maximum rate, its ratio to the empty handler's rate, and the
// notes.
func (s *simulation) find(t *testing.T, list string) (rate, beside float64, notes string) {
	t.Helper()
	slo, err := report.ParseThresholds(list)
	if err != nil {
		t.Fatal(err)
	}
	scenario, err := findScenario("check")
	if err != nil {
		t.Fatal(err)
	}
	f := newSearch(Options{Scenario: "check", Target: "server", Empty: "empty"}, scenario, slo)
	f.measure = s.measure
	if rate, err = f.run(t.Context()); err != nil {
		t.Fatal(err)
	}
	return rate, f.beside, strings.Join(f.notes, "\n")
}

func TestSearch(t *testing.T) {
	for _, test := range []struct {
		name          string
		server, empty float64 // percentage of intervals with pauses
		noise         float64
		slowness      float64
		slo           string
		low, high     float64 // requests/s
		note          string
	}{
		{"no pauses", 0, 0, 0, 1, "p99<1ms", 5500, 7000, ""},
		{"the machine pauses", 40, 30, 0, 1, "p99<1ms", 5500, 7000, "for an empty gRPC handler"},
		{"only the server pauses", 40, 10, 0, 1, "p99<1ms", 1100, 1500, "server causes the pauses"},
		{"nothing but pauses", 99, 99, 2, 1, "p99<1ms", 0, 0, "because of this machine"},
		{"a slow server", 0, 0, 0, 1000, "p99<1ms", 0, 0, "because of the server"},
		{"a slow server, and pauses", 99, 99, 2, 1000, "p99<1ms", 0, 0, "because of the server"},
		{"too strict", 0, 0, 0, 1, "p99<1us", 0, 0, "p99 needs 1,000 requests"},
		{"too strict for a rare percentile", 0, 0, 0, 1, "p99.9<1us", 0, 0, "p99.9 needs 10,000"},
	} {
		t.Run(test.name, func(t *testing.T) {
			low, high := math.Inf(1), 0.
			for seed := range uint64(5) {
				s := &simulation{
					random: rand.New(rand.NewPCG(seed, 1)), server: test.server,
					empty: test.empty, noise: test.noise, slowness: test.slowness,
				}
				rate, _, notes := s.find(t, test.slo)
				if rate > 0 && !slices.Contains(s.met, rate) {
					t.Errorf("find() = %.0f requests/s, want a rate that met the SLO in a trial",
						rate)
				}
				if !strings.Contains(notes, test.note) || test.note == "" && notes != "" {
					t.Errorf("find() notes = %q, want %q", notes, test.note)
				}
				low, high = min(low, rate), max(high, rate)
			}
			if low < test.low || high > test.high || high > 1.15*low {
				t.Errorf("find() = %.0f to %.0f requests/s, want %.0f to %.0f with a spread of at "+
					"most 15%%", low, high, test.low, test.high)
			}
		})
	}
}

// On a machine whose speed changes, the rate relative to an empty handler stays the same.
func TestSearchOnUnsteadyMachine(t *testing.T) {
	for seed := range uint64(20) {
		s := &simulation{
			random: rand.New(rand.NewPCG(seed, 2)), slowness: 1.2, drift: 1.6, trials: 10 * int(seed),
		}
		want := math.Pow(1/s.slowness, 1/0.7)
		if _, beside, _ := s.find(t, "p99<1ms"); beside < 0.93*want || beside > 1.07*want {
			t.Errorf("seed %d: rate relative to the empty handler = %.2f, want %.2f",
				seed, beside, want)
		}
	}
}

// Pauses affect only some intervals, whereas overload affects every interval.
func TestUsualLatency(t *testing.T) {
	run := func(slow func(ms int) bool) (usual *report.Latency, missing float64) {
		var samples []sample
		for i := range 20_000 { // 10 samples per millisecond
			latency := int32(5000) // 0.5 ms
			if slow(i / 10) {
				latency = 50_000
			}
			samples = append(samples, sample{due: int64(i) * 100_000, latency: latency})
		}
		slo, err := report.ParseThresholds("p99<1ms")
		if err != nil {
			t.Fatal(err)
		}
		i := newIntervals(samples, 2e9)
		return i.medianLatency(report.Latency{Max: 7}), i.violatingFraction(slo)
	}
	usual, missing := run(func(ms int) bool { return ms%100 < 12 })
	if usual.P99 != 500 || usual.Max != 7 || missing != 0.2 {
		t.Errorf("with 12 ms pauses: medianLatency() = %+v, violatingFraction() = %.2f, want P99 "+
			"500, Max 7 and 0.20", usual, missing)
	}
	if usual, missing = run(func(ms int) bool { return ms%10 == 0 }); usual.P99 != 5000 ||
		missing != 1 {
		t.Errorf("with constant delays: medianLatency() = %+v, violatingFraction() = %.2f, want "+
			"P99 5000 and 1.00", usual, missing)
	}
}
