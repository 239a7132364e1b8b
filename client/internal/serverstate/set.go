package serverstate

import (
	"math"
	"math/rand/v2"
	"slices"
	"time"
)

const (
	// A request waits only if it has at least 1/outagePart of the outage's duration left. An outage
	// tends to continue for as long as it has already lasted. Without this rule, requests with
	// short deadlines would all wait until they time out.
	outagePart = 10

	// RedialTimeout is how long requests wait for a redial. A running machine without a listener
	// refuses a connection at once, but a dead machine doesn't respond.
	RedialTimeout = time.Second
	// redialInterval is the minimum time between two redials, before jitter.
	redialInterval = time.Second

	// nearSlack is the tolerance for comparing round-trip times, so that all availability zones in
	// a region count as equally near.
	nearSlack = 5 * time.Millisecond
)

// IsAsNear reports whether a round-trip time is about as short as the shortest one.
func IsAsNear(rtt, shortest time.Duration) bool { return rtt <= shortest+shortest/2+nearSlack }

// Set holds the machines of all servers of a client.
type Set []*Machine

// Any reports whether any server's state satisfies condition.
func (s Set) Any(condition func(State) bool) bool {
	return slices.ContainsFunc(s, func(m *Machine) bool { return condition(m.State()) })
}

// Outage returns how long no server has been routable. It is 0 for an empty set.
func (s Set) Outage() time.Duration {
	if len(s) == 0 {
		return 0
	}

	outage := time.Duration(math.MaxInt64)
	for _, m := range s {
		m.apply(func(now time.Time) {
			if m.unusableSince.IsZero() {
				outage = 0
			} else {
				outage = min(outage, now.Sub(m.unusableSince))
			}
		})
	}
	return outage
}

// MayOutlast reports whether a request with the given time left is likely to outlast an outage.
func MayOutlast(left, outage time.Duration) bool { return left >= outage/outagePart }

// IsHopeless reports whether no server is routable or likely to become so in a moment.
func (s Set) IsHopeless() bool {
	return !slices.ContainsFunc(s, (*Machine).isPromising)
}

func (m *Machine) isPromising() bool {
	m.mu.Lock()
	defer m.mu.Unlock()

	switch State(m.state.Load()) {
	case Down:
		return false
	case Unready:
		return time.Since(m.enteredAt) < unreadyGrace
	case Silent:
		return time.Since(m.enteredAt) < silentGrace
	default:
		return true
	}
}

// AdmitsCheck reports whether to send a check with a time limit. It is false if each routable
// server is Stalled, and none is due for a trial.
func (s Set) AdmitsCheck(limit time.Duration) bool {
	isStalled := func(state State) bool { return state == Stalled }
	if s.Any(func(state State) bool { return state < Stalled }) || !s.Any(isStalled) {
		return true
	}

	// Start a trial on all breakers at once, because the check may be routed to any server.
	admitted := false
	for _, m := range s {
		m.apply(func(now time.Time) {
			hasRecovered := m.next(now) < Stalled // an answer may have arrived meanwhile
			if hasRecovered || (m.breaker.isOpen(now) && m.breaker.admitTrial(now, limit)) {
				admitted = true
			}
		})
	}
	return admitted
}

// BeginRedial reports whether the caller should dial the servers that are Down at once, regardless
// of their backoff. Otherwise a server that has recovered would stay unused for up to a second. It
// is false if no server is Down, or the last redial is recent. Calls must not overlap.
func (s Set) BeginRedial() bool {
	down := slices.DeleteFunc(slices.Clone(s), func(m *Machine) bool { return m.State() != Down })
	if len(down) == 0 || slices.ContainsFunc(down, (*Machine).wasJustRedialed) {
		return false
	}

	// Add jitter, so that clients that were disconnected together don't all redial at once.
	interval := redialInterval + rand.N(redialInterval/2)
	for _, m := range down {
		m.apply(func(now time.Time) {
			m.redialedAt = now
			m.nextRedial = now.Add(interval)
		})
	}
	return true
}

// EndOutage records that a server is routable. The next outage may begin with a redial at once.
func (s Set) EndOutage() {
	for _, m := range s {
		m.apply(func(time.Time) { m.redialedAt, m.nextRedial = time.Time{}, time.Time{} })
	}
}

func (m *Machine) wasJustRedialed() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return time.Now().Before(m.nextRedial)
}

// Redialing returns how long the current redial has been running, and whether one is in progress
// and within RedialTimeout.
func (s Set) Redialing() (elapsed time.Duration, isRunning bool) {
	for _, m := range s {
		m.mu.Lock()
		elapsed = time.Since(m.redialedAt)
		m.mu.Unlock()
		if elapsed < RedialTimeout {
			return elapsed, true
		}
	}
	return 0, false
}
