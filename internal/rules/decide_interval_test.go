package rules

import (
	"testing"

	"github.com/consentd/consentd/consent"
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
func drawClockDifference(t *rapid.T) consent.Time {
	days := consent.Time(rapid.Int64Range(0, 3).Draw(t, "days apart"))
	return max(0, days*genDay+consent.Time(rapid.Int64Range(-1, 1).Draw(t, "apart by")))
}
