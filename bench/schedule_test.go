package bench

import (
	"math"
	"testing"
	"time"
)

func TestScheduleKeepsItsRate(t *testing.T) {
	for _, arrivals := range []Arrivals{Even, Poisson} {
		s := newSchedule(&Options{Rate: 1000, Arrivals: arrivals, Seed: 7})
		last := time.Duration(-1)
		for i := range uint64(3 * gapCount) {
			due := s.due(i)
			if due < last {
				t.Fatalf("%s: due(%d) = %s, want at least the previous request's %s",
					arrivals, i, due, last)
			}
			last = due
		}
		if got, want := last.Seconds(), 3*gapCount/1000.0; math.Abs(got-want) > 0.1 {
			t.Errorf("%s: last request is scheduled at %.3f s, want %.3f s", arrivals, got, want)
		}
		for _, end := range []time.Duration{0, time.Millisecond, time.Second, 100 * time.Second} {
			n := s.before(end)
			if s.due(n) < end || n > 0 && s.due(n-1) >= end {
				t.Errorf("%s: before(%s) = %d, which is inconsistent with due()", arrivals, end, n)
			}
		}
	}
}

func TestPoissonArrivalDistribution(t *testing.T) {
	s := newSchedule(&Options{Rate: 1000, Arrivals: Poisson, Seed: 7})
	short := 0
	for i := range uint64(10_000) {
		if s.due(i+1)-s.due(i) < time.Millisecond {
			short++
		}
	}
	if share := float64(short) / 10_000; math.Abs(share-(1-1/math.E)) > 0.03 {
		t.Errorf("fraction of inter-arrival times below the mean = %.3f, want %.3f",
			share, 1-1/math.E)
	}
	again := newSchedule(&Options{Rate: 1000, Arrivals: Poisson, Seed: 7})
	if s.due(1234) != again.due(1234) {
		t.Error("the same seed produced different schedules")
	}
}

func TestShortPoissonWindowHasItsRate(t *testing.T) {
	const warmup, duration = 100 * time.Millisecond, 500 * time.Millisecond
	for seed := range uint64(20) {
		s := newSchedule(&Options{Arrivals: Poisson, Rate: 500, Duration: duration, Seed: seed})
		if got := s.before(warmup+duration) - s.before(warmup); got != 250 {
			t.Errorf("seed %d: requests in the window = %d, want 250", seed, got)
		}
	}
}
