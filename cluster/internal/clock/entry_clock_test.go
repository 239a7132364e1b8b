package clock

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
)

// testTimes fakes the cluster's clocks and the timestamps of the last entry.
type testTimes struct {
	now      func() time.Time
	isAgreed bool
	behind   time.Duration // lag of the slowest clock
	head     backend.Head
}

func (t *testTimes) Time() time.Time     { return t.now() }
func (t *testTimes) Agreed() bool        { return t.isAgreed }
func (t *testTimes) Slowest() time.Time  { return t.now().Add(-t.behind) }
func (t *testTimes) Head() *backend.Head { return &t.head }

// newTestEntryClock returns an EntryClock with no applied entries.
func newTestEntryClock(tb testing.TB, now func() time.Time) (*EntryClock, *testTimes) {
	tb.Helper()
	times := &testTimes{now: now}
	return NewEntryClock(times, times, "", slog.New(slog.DiscardHandler)), times
}

func TestStampsGrow(t *testing.T) {
	now := time.UnixMilli(1000)
	s, times := newTestEntryClock(t, func() time.Time { return now })
	want := func(stamp consent.Time) {
		t.Helper()
		if peeked, err := s.Peek(); peeked.Stamp != stamp || err != nil {
			t.Errorf("Peek() = %d, %v, want %d", peeked.Stamp, err, stamp)
		}
		if got, err := s.Next(); got.Stamp != stamp || err != nil {
			t.Errorf("Next() = %d, %v, want %d", got.Stamp, err, stamp)
		}
	}
	want(1000)
	want(1001)
	now = time.UnixMilli(500) // step the clock backward
	want(1002)
	times.head.Stamp = 7000 // an earlier leader's clock was ahead
	want(7001)
	now = time.UnixMilli(9000)
	want(9000)
}

// TestStampsDontRunAhead checks that a burst of entries doesn't push timestamps into the future.
func TestStampsDontRunAhead(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, _ := newTestEntryClock(t, time.Now)
		for range 100 {
			s.WaitForClock()
			if at, err := s.Next(); err != nil || at.Stamp > consent.TimeOf(time.Now()) ||
				at.clocked {
				t.Fatalf("Next() = %+v, %v, want Stamp <= %d and clocked = false",
					at, err, consent.TimeOf(time.Now()))
			}
		}
	})
}

// TestTimesOfEntries checks that an entry carries a separate wall time in addition to its stamp
// only when clocks disagree.
func TestTimesOfEntries(t *testing.T) {
	const day, h = 24 * time.Hour, time.Hour
	type want struct {
		stamp, now, dueBy time.Duration // offsets from start
		clocked           bool
	}
	tests := []struct {
		name    string
		wall    time.Duration // wall clock offset after one real hour
		agreed  bool
		slowest time.Duration // lag of the slowest clock
		applied time.Duration // stamp of the last applied entry
		want    want
	}{
		{"right", h, false, 0, 0, want{h, h, h, false}},
		{
			"small clock step", h + time.Minute, false, 0, 0,
			want{h + time.Minute, h + time.Minute, h + time.Minute, false},
		},
		{
			"previous leader slightly ahead", h, true, 0, h + time.Second,
			want{h + time.Second + time.Millisecond, h, h, true},
		},
		{
			"previous leader ahead by less", h, true, 0, h + time.Second/2,
			want{h + time.Second/2 + time.Millisecond, h, h, false},
		},
		{
			"previous leader a day ahead", h, true, 0, day,
			want{day + time.Millisecond, h, h, true},
		},
		{"one replica is slow", h, true, 2 * h, 0, want{h, h, -h, true}},
		{"set ahead alone", 3 * day, false, 0, 0, want{3 * day, 3 * day, h, true}},
		{"set ahead, and most agree", 3 * day, true, 0, 0, want{3 * day, 3 * day, 3 * day, false}},
		{"set back alone", -day, false, 0, h, want{h + time.Millisecond, -day, -day, true}},
		{"in the year 2300", 274 * 365 * day, false, 0, 0, want{h, h, h, false}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				start := time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)
				wall := start
				s, times := newTestEntryClock(t, func() time.Time { return wall })
				times.head.Stamp = consent.TimeOf(start.Add(tt.applied))
				times.isAgreed, times.behind = tt.agreed, tt.slowest
				<-time.After(h)
				wall = start.Add(tt.wall)
				at, err := s.Next()
				if err != nil {
					t.Fatal(err)
				}
				since := func(t consent.Time) time.Duration { return t.Std().Sub(start) }
				got := want{since(at.Stamp), since(at.Now), since(at.DueBy), at.clocked}
				if got != tt.want {
					t.Errorf("Next() = %v, want %v", got, tt.want)
				}
			})
		})
	}
}

// TestTimesGrow checks that the separate wall time in entries is also monotonic, provided that the
// leaders' clocks roughly agree.
func TestTimesGrow(t *testing.T) {
	now := time.UnixMilli(1_800_000_000_000)
	s, times := newTestEntryClock(t, func() time.Time { return now })
	times.head.Stamp = 1_900_000_000_000
	want := func(ahead consent.Time) {
		t.Helper()
		if at, err := s.Next(); err != nil || at.Now != consent.TimeOf(now)+ahead || !at.clocked {
			t.Errorf("Next() = %+v, %v, want a clocked entry with Now %d ms ahead of the clock",
				at, err, ahead)
		}
	}
	want(0)
	want(1)
	times.head.Now = consent.TimeOf(now) + 300 // written by a previous leader
	want(301)
	times.head.Now = consent.TimeOf(now) + maxAhead + 400 // written by a leader with a skewed clock
	want(302)
}
