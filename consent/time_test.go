package consent

import (
	"testing"
	"time"

	"github.com/consentd/consentd/consent/clocktest"
	"github.com/consentd/consentd/internal/test/testrapid"
	"pgregory.net/rapid"
)

// TestIntervalAllowsWhatEveryInstantAllows checks that a decision within an interval is ALLOW only
// if the reference allows at every instant in it. If both ends allow on the same basis, the
// interval has to allow too.
func TestIntervalAllowsWhatEveryInstantAllows(t *testing.T) {
	testrapid.Check(t, func(t *rapid.T) {
		s := drawScenario(t)
		r := s.record()
		for range questionsPerHistory {
			s.q, s.now = drawQuestion(t), drawNow(t)
			now := Interval{s.now, s.now + drawClockDifference(t)}
			d := DecideWithin(s.p, r, s.q, now)
			if d.NextChange != 0 && d.NextChange <= now.Latest {
				t.Fatalf("the next change at %v isn't later than %v", d.NextChange, now.Latest)
			}
			allowed, reason, basis := decisionOf(ExplainWithin(s.p, r, s.q, now))
			if allowed != d.Allowed || reason != d.Reason || basis != d.Basis {
				t.Fatalf("%+v within %v, and the steps say %v for %v", d, now, reason, basis)
			}
			first, last := Decide(s.p, r, s.q, now.Earliest), Decide(s.p, r, s.q, now.Latest)
			if first.Allowed && last.Allowed && first.Basis == last.Basis && !d.Allowed {
				t.Fatalf("%+v within %v, and at both ends %+v", d, now, first)
			}
			if !d.Allowed {
				continue
			}
			for _, at := range append(s.instants(r), now.Earliest, now.Latest) {
				if at < now.Earliest || at > now.Latest {
					continue
				}
				if then := refDecide(s.p, s.history, s.q, at); !then.Allowed {
					t.Fatalf("%+v within %v, and at %v the reference says %+v", d, now, at, then)
				}
			}
		}
	})
}

// drawClockDifference draws the difference between two clocks: days, and a millisecond more or
// less, so that deadlines are met exactly.
func drawClockDifference(t *rapid.T) Time {
	days := Time(rapid.Int64Range(0, 3).Draw(t, "days apart"))
	return max(0, days*genDay+Time(rapid.Int64Range(-1, 1).Draw(t, "apart by")))
}

func TestTimeOfNothing(t *testing.T) {
	if got := TimeOf(time.Time{}); got != 0 || !got.Std().IsZero() {
		t.Errorf("the zero time is %d, and back %v", got, got.Std())
	}
}

func TestViewInterval(t *testing.T) {
	now := time.Now()
	at := TimeOf(now)
	const hour = Time(time.Hour / time.Millisecond)
	clocks := func(earliest, latest time.Duration, agreed bool) *Clocks {
		return &Clocks{At: now, Earliest: earliest, Latest: latest, Agreed: agreed}
	}
	suspended := clocktest.MonotonicStoodStill(now, time.Hour)
	tests := []struct {
		name   string
		clocks *Clocks
		stamp  Time
		now    time.Time
		want   Interval
	}{
		{"alone", nil, at - hour, now, Interval{at, at}},
		{"alone, behind the newest stamp", nil, at + hour, now, Interval{at, at + hour}},
		{"alone, a day behind the newest stamp", nil, at + 24*hour, now,
			Interval{at, at + 24*hour}},
		{"alone, and the newest stamp can't be right", nil, at + 24*hour + 1,
			now, Interval{at, at}},
		{"behind the others", clocks(2*time.Hour, 3*time.Hour, true), at, now,
			Interval{at + 2*hour, at + 3*hour}},
		{"ahead of the others", clocks(-2*time.Hour, -time.Hour, true), at, now,
			Interval{at - 2*hour, at - hour}},
		{"the others agree, whatever the stamp", clocks(0, 0, true), at + hour,
			now, Interval{at, at}},
		{"nobody agrees", clocks(-time.Hour, 0, false), at + hour, now,
			Interval{at - hour, at + hour}},
		{"a while later", clocks(0, time.Hour, true), at, now.Add(time.Hour),
			Interval{at + hour, at + 2*hour}},
		{"suspended, or set ahead, since", clocks(0, 0, true), at, suspended,
			Interval{at, at + hour}},
		{"set back since", clocks(0, 0, true), at, clocktest.MonotonicStoodStill(now, -time.Hour),
			Interval{at - hour, at}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			v := View{Head: &Head{Stamp: tt.stamp}, FreshAsOf: now, Bound: time.Second,
				Clocks: tt.clocks}
			if got := v.Interval(tt.now); got != tt.want {
				t.Errorf("%v to %v, want %v to %v", got.Earliest, got.Latest,
					tt.want.Earliest, tt.want.Latest)
			}
			if n := testing.AllocsPerRun(10, func() { v.Interval(tt.now) }); n != 0 {
				t.Errorf("%v allocations", n)
			}
		})
	}
}
