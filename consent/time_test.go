package consent

import (
	"testing"
	"time"

	"github.com/consentd/consentd/consent/clocktest"
	"github.com/consentd/consentd/internal/test/testrapid"
	"pgregory.net/rapid"
)

// TestIntervalAllowsWhatEveryInstantAllows checks that DecideWithin returns ALLOW only if the
// reference implementation does so at every instant of the interval. It must return ALLOW if both
// endpoints are allowed on the same basis.
func TestIntervalAllowsWhatEveryInstantAllows(t *testing.T) {
	testrapid.Check(t, func(t *rapid.T) {
		s := drawScenario(t)
		r := s.record()
		for range questionsPerHistory {
			s.q, s.now = drawQuestion(t), drawNow(t)
			now := Interval{s.now, s.now + drawClockDifference(t)}
			d := DecideWithin(s.p, r, s.q, now)
			if d.NextChange != 0 && d.NextChange <= now.Latest {
				t.Fatalf("DecideWithin().NextChange = %v, want a time after %v",
					d.NextChange, now.Latest)
			}
			allowed, reason, basis := decisionOf(ExplainWithin(s.p, r, s.q, now))
			if allowed != d.Allowed || reason != d.Reason || basis != d.Basis {
				t.Fatalf("ExplainWithin(%v) steps imply reason %v and basis %v, want %+v",
					now, reason, basis, d)
			}
			first, last := Decide(s.p, r, s.q, now.Earliest), Decide(s.p, r, s.q, now.Latest)
			if first.Allowed && last.Allowed && first.Basis == last.Basis && !d.Allowed {
				t.Fatalf("DecideWithin(%v) = %+v, want ALLOW as at both endpoints (%+v)",
					now, d, first)
			}
			if !d.Allowed {
				continue
			}
			for _, at := range append(s.instants(r), now.Earliest, now.Latest) {
				if at < now.Earliest || at > now.Latest {
					continue
				}
				if then := refDecide(s.p, s.history, s.q, at); !then.Allowed {
					t.Fatalf("DecideWithin(%v) = %+v, want DENY because refDecide(%v) = %+v",
						now, d, at, then)
				}
			}
		}
	})
}

// drawClockDifference generates a clock skew of whole days plus or minus one millisecond, so that
// times fall exactly on deadlines.
func drawClockDifference(t *rapid.T) Time {
	days := Time(rapid.Int64Range(0, 3).Draw(t, "days apart"))
	return max(0, days*genDay+Time(rapid.Int64Range(-1, 1).Draw(t, "apart by")))
}

func TestTimeOfZeroTime(t *testing.T) {
	if got := TimeOf(time.Time{}); got != 0 || !got.Std().IsZero() {
		t.Errorf("TimeOf(time.Time{}) = %d with Std() = %v, want 0 and the zero time",
			got, got.Std())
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
				t.Errorf("View.Interval() = [%v, %v], want [%v, %v]",
					got.Earliest, got.Latest, tt.want.Earliest, tt.want.Latest)
			}
			if n := testing.AllocsPerRun(10, func() { v.Interval(tt.now) }); n != 0 {
				t.Errorf("View.Interval() allocated %v times, want 0", n)
			}
		})
	}
}
