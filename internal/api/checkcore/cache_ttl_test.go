package checkcore

import (
	"testing"
	"time"
)

// TestRemaining checks that the duration of the RPC is subtracted from a response's cache TTL.
func TestRemaining(t *testing.T) {
	for _, tt := range [][4]time.Duration{
		{5, 1, 9, 4}, {5, 1, 3, 3}, {5, 6, 9, 0}, {5, 1, -1, 0}, {0, 0, 9, 0},
	} {
		if got := Remaining(tt[0], tt[1], tt[2]); got != tt[3] {
			t.Errorf("Remaining(%d, %d, %d) = %d, want %d", tt[0], tt[1], tt[2], got, tt[3])
		}
	}
}

// TestElapsed checks that Elapsed includes time spent in suspend, and returns zero if the clock
// moves backwards.
func TestElapsed(t *testing.T) {
	since := time.Now()
	suspended := since.Round(0).Add(time.Minute)
	for _, tt := range []struct {
		now  time.Time
		want time.Duration
	}{
		{since.Add(time.Second), time.Second}, {suspended, time.Minute}, {since.Add(-time.Hour), 0},
	} {
		if got := Elapsed(since, tt.now); got != tt.want {
			t.Errorf("Elapsed() = %s, want %s", got, tt.want)
		}
	}
}
