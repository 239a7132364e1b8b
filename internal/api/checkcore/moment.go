package checkcore

import (
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/rules/privacysignal"
	"github.com/consentd/consentd/proto/wire"
)

// Moment is the time at which checks are evaluated against a view.
type Moment struct {
	Times rules.Interval // bounds on the current time
	Age   time.Duration  // the age of the view
	left  time.Duration  // the time until the view is stale
}

// At returns the Moment for the local time now, and whether the view is still fresh. Read the clock
// after the records, so that the age includes any pause in between.
func At(v backend.View, now time.Time) (m Moment, fresh bool) {
	age, fresh := v.Age(now)
	return Moment{Times: v.Interval(now), Age: age, left: v.Bound - age}, fresh
}

// maxCacheFor limits the reuse of an answer, during which the caller misses opt-outs. A long
// staleness bound is meant for outages, and must not delay opt-outs on a healthy cluster.
const maxCacheFor = 2 * time.Second

// CacheFor returns how long an answer may be cached: until the view goes stale or the answer
// changes, but at most for maxCacheFor. The argument is the time of that change, or zero for never.
// If clocks disagree, the one furthest ahead counts. A zero result forbids caching.
func (m *Moment) CacheFor(change consent.Time) time.Duration {
	left := min(m.left, maxCacheFor)
	if change != 0 {
		// Subtract 1 ms, because the clock reading was truncated to milliseconds.
		unchanged := change - m.Times.Latest - 1
		if unchanged < consent.Time(left/time.Millisecond) {
			left = time.Duration(unchanged) * time.Millisecond
		}
	}
	return max(left, 0)
}

// Signals decodes a request's signals, or returns nil if there are none. It is small enough to be
// inlined, which keeps the result on the caller's stack.
func Signals(s *wire.Signals) *privacysignal.Answers {
	if s == nil {
		return nil
	}
	decoded := new(privacysignal.Answers)
	decoded.Decode(s)
	return decoded
}

// Decide is like rules.DecideWithin, but applies the request's signals. If they list vendors, it
// also returns the allowed vendors, or nil if none is allowed.
func (m *Moment) Decide(
	p *policy.Policy, permission *policy.Permission, r rules.Record, q rules.Question,
	s *privacysignal.Answers,
) (consent.Decision, *[]uint32) {
	latest := m.Times.Latest.Std()
	if !s.NamesVendors() {
		q.Signal = s.For(p, permission, latest)
		return rules.DecideWithin(permission, r, q, m.Times), nil
	}

	d := s.DecideVendors(p, permission, r, q, m.Times, latest)
	if len(d.Allowed) == 0 {
		return d.Decision, nil
	}
	allowed := d.Allowed // a pointer into d would move all of d to the heap
	return d.Decision, &allowed
}
