package backend

import (
	"testing"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/test/clocktest"
)

func TestViewAge(t *testing.T) {
	const bound = 2 * time.Second
	proven := time.Now()
	tests := []struct {
		name  string
		head  *Head
		now   time.Time
		age   time.Duration
		fresh bool
	}{
		{"just proven", &Head{}, proven, 0, true},
		{"within the bound", &Head{}, proven.Add(bound - 1), bound - 1, true},
		{"the bound itself", &Head{}, proven.Add(bound), bound, false},
		{"long ago", &Head{}, proven.Add(bound + time.Hour), bound + time.Hour, false},
		{"nothing was ever proven", nil, proven, 0, false},
		{"suspended for less than the bound", &Head{},
			clocktest.MonotonicStoodStill(proven.Add(1), time.Second), time.Second + 1, true},
		{"suspended for the bound", &Head{}, clocktest.MonotonicStoodStill(proven, bound), bound,
			false},
		{"the wall clock was set back a little", &Head{},
			clocktest.MonotonicStoodStill(proven.Add(bound-1), -time.Second), bound - 1, true},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			age, fresh := View{Head: tt.head, FreshAsOf: proven, Bound: bound}.Age(tt.now)
			if age != tt.age || fresh != tt.fresh {
				t.Errorf("Age = %v, %v, want %v, %v", age, fresh, tt.age, tt.fresh)
			}
		})
	}
	if _, fresh := (View{}).Age(time.Now()); fresh {
		t.Error("View{}.Age() fresh = true, want false")
	}
}

func TestWithinBound(t *testing.T) {
	const bound = 2 * time.Second
	tests := []struct {
		name            string
		monotonic, wall time.Duration
		want            bool
	}{
		{"just proven", 0, 0, true},
		{"almost the bound", bound - 1, bound - 1, true},
		{"the bound", bound, bound, false},
		{"the monotonic clock stood still", 0, bound, false},
		{"the bound passes despite a shorter clock pause", bound - 100,
			bound + 100, false},
		{"it stood still for a moment", time.Second - 100, time.Second, true},
		{"the wall clock stood still", bound, 0, false},
		{"the wall clock was set back a little", time.Second, -time.Second + 1, true},
		{"the wall clock was set back by the bound", time.Second, -time.Second, false},
		{"the wall clock was set ahead", time.Second, time.Hour, false},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			if got := withinBound(tt.monotonic, tt.wall, bound); got != tt.want {
				t.Errorf("withinBound(%v, %v, %v) = %t, want %t",
					tt.monotonic, tt.wall, bound, got, tt.want)
			}
		})
	}
}

func TestViewInterval(t *testing.T) {
	now := time.Now()
	at := consent.TimeOf(now)
	const hour = consent.Time(time.Hour / time.Millisecond)
	clocks := func(earliest, latest time.Duration, agreed bool) *Clocks {
		return &Clocks{At: now, Earliest: earliest, Latest: latest, Agreed: agreed}
	}
	suspended := clocktest.MonotonicStoodStill(now, time.Hour)
	tests := []struct {
		name   string
		clocks *Clocks
		stamp  consent.Time
		now    time.Time
		want   rules.Interval
	}{
		{"alone", nil, at - hour, now, rules.Interval{Earliest: at, Latest: at}},
		{"alone, behind the newest stamp", nil, at + hour, now,
			rules.Interval{Earliest: at, Latest: at + hour}},
		{"alone, a day behind the newest stamp", nil, at + 24*hour, now,
			rules.Interval{Earliest: at, Latest: at + 24*hour}},
		{"alone, and the newest stamp can't be right", nil, at + 24*hour + 1,
			now, rules.Interval{Earliest: at, Latest: at}},
		{"behind the others", clocks(2*time.Hour, 3*time.Hour, true), at, now,
			rules.Interval{Earliest: at + 2*hour, Latest: at + 3*hour}},
		{"ahead of the others", clocks(-2*time.Hour, -time.Hour, true), at, now,
			rules.Interval{Earliest: at - 2*hour, Latest: at - hour}},
		{"the others agree, whatever the stamp", clocks(0, 0, true), at + hour,
			now, rules.Interval{Earliest: at, Latest: at}},
		{"nobody agrees", clocks(-time.Hour, 0, false), at + hour, now,
			rules.Interval{Earliest: at - hour, Latest: at + hour}},
		{"a while later", clocks(0, time.Hour, true), at, now.Add(time.Hour),
			rules.Interval{Earliest: at + hour, Latest: at + 2*hour}},
		{"suspended, or set ahead, since", clocks(0, 0, true), at, suspended,
			rules.Interval{Earliest: at, Latest: at + hour}},
		{"set back since", clocks(0, 0, true), at, clocktest.MonotonicStoodStill(now, -time.Hour),
			rules.Interval{Earliest: at - hour, Latest: at}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			v := View{Head: &Head{Stamp: tt.stamp}, FreshAsOf: now, Bound: time.Second,
				Clocks: tt.clocks}
			if got := v.Interval(tt.now); got != tt.want {
				t.Errorf("View.Interval() = [%v, %v], want [%v, %v]",
					got.Earliest, got.Latest, tt.want.Earliest, tt.want.Latest)
			}
			if n := testing.AllocsPerRun(10, func() { v.Interval(tt.now) }); n != 0 {
				t.Errorf("View.Interval() allocated %v times, want 0", n)
			}
		})
	}
}
