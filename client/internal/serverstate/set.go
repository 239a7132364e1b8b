package serverstate

import (
	"math"
	"math/rand/v2"
	"slices"
	"time"
)

const (
	// During an outage, a request fails fast if its remaining time is less than 1/outagePart of the
	// outage so far. An outage tends to continue for as long as it has already lasted, so requests
	// with short deadlines would only wait and time out.
	outagePart = 10

	// RedialTimeout is how long requests wait for a redial. A limit is needed because a dead host
	// never responds, whereas a live host without a listener refuses the connection immediately.
	RedialTimeout = time.Second
	// redialInterval is the minimum time between two redials, before jitter.
	redialInterval = time.Second

	// nearSlack is the difference up to which round-trip times count as equal, so that all
	// availability zones in a region tie.
	nearSlack = 5 * time.Millisecond
)

// IsAsNear reports whether rtt is close enough to the lowest round-trip time to count as a tie.
func IsAsNear(rtt, shortest time.Duration) bool { return rtt <= shortest+shortest/2+nearSlack }

// Set holds one state machine for each of a client's servers.
type Set []*Machine

// Any reports whether any server's state satisfies condition.
func (s Set) Any(condition func(State) bool) bool {
	return slices.ContainsFunc(s, func(m *Machine) bool { return condition(m.State()) })
}

// Outage returns how long all servers have been unroutable. It returns 0 for an empty set.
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

// MayOutlast reports whether a request has enough time left to make waiting for a server
// worthwhile, given how long the outage has lasted so far.
func MayOutlast(left, outage time.Duration) bool { return left >= outage/outagePart }

// IsHopeless reports whether all servers are unroutable and none is likely to recover soon.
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

// AdmitsCheck reports whether a check with the given timeout may be sent. It returns false if all
// routable servers are Stalled and no circuit breaker is due for a trial check.
func (s Set) AdmitsCheck(limit time.Duration) bool {
	isStalled := func(state State) bool { return state == Stalled }
	if s.Any(func(state State) bool { return state < Stalled }) || !s.Any(isStalled) {
		return true
	}

	// Ask every open circuit breaker to admit a trial check, because the check may be routed to any
	// server.
	admitted := false
	for _, m := range s {
		m.apply(func(now time.Time) {
			hasRecovered := m.deriveState(now) < Stalled // a response may have arrived concurrently
			if hasRecovered || (m.breaker.isOpen(now) && m.breaker.admitTrial(now, limit)) {
				admitted = true
			}
		})
	}
	return admitted
}

// BeginRedial reports whether the caller should redial the Down servers immediately, bypassing a
// backoff that could leave a recovered server unused for up to a second. It returns false if no
// server is Down, or a redial happened recently. It must not be called concurrently.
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

// EndOutage resets the redial backoff once a server is routable, so that the next outage can
// trigger an immediate redial.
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
