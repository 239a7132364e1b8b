package logs

import (
	"errors"
	"log/slog"
	"strconv"
	"strings"
	"testing"
	"time"
)

func TestLimiter(t *testing.T) {
	now := time.Unix(0, 0)
	l := NewLimiter(time.Minute, func() time.Time { return now })
	allowed := 0
	for key := range 2 * maxKeys {
		for range 2 {
			if l.Allow(strconv.Itoa(key)) {
				allowed++
			}
		}
	}
	if allowed != maxKeys+1 || len(l.last) > maxKeys+1 {
		t.Errorf("Allow() accepted %d messages and tracks %d keys, want %d and at most %d",
			allowed, len(l.last), maxKeys+1, maxKeys+1)
	}
	now = now.Add(time.Minute)
	if !l.Allow("0") || l.Allow("0") {
		t.Error("Allow(\"0\") in a new interval did not return true and then false")
	}
}

// TestStaleLogIsRateLimited flaps between stale and fresh once per second, and then stays stale.
func TestStaleLogIsRateLimited(t *testing.T) {
	var log strings.Builder
	now := time.Unix(0, 0)
	s := NewStale(slog.New(slog.NewTextHandler(&log, nil)), "checks are STALE",
		func() time.Time { return now })
	for range 30 {
		s.Update(errors.New("held up"), now)
		now = now.Add(500 * time.Millisecond)
		s.Update(nil, time.Time{})
		now = now.Add(500 * time.Millisecond)
	}
	for range 30 {
		s.Update(errors.New("lost"), now)
		now = now.Add(time.Second)
	}
	for text, want := range map[string]int{
		"checks are STALE": 4, "answering checks again": 3, "error=lost": 1, "stale_for=500ms": 3,
	} {
		if got := strings.Count(log.String(), text); got != want {
			t.Errorf("log contains %q %d times, want %d:\n%s", text, got, want, log.String())
		}
	}
}

// The second outage's warning waits for the rate limit, and its caller passes the current time.
func TestStaleLogsTheTrueLengthOfASecondOutage(t *testing.T) {
	var log strings.Builder
	now := time.Unix(0, 0)
	s := NewStale(slog.New(slog.NewTextHandler(&log, nil)), "checks are STALE",
		func() time.Time { return now })

	for _, seconds := range []int{1, 2, 12} {
		for range seconds {
			s.Update(errors.New("lost"), now)
			now = now.Add(time.Second)
		}
		s.Update(nil, time.Time{})
		now = now.Add(time.Second)
	}
	if !strings.HasSuffix(log.String(), "stale_for=12s\n") {
		t.Errorf("log doesn't end with stale_for=12s:\n%s", log.String())
	}
}
