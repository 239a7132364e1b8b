// Package serverstate tracks the health of a client's servers. A [Machine] turns events, such as a
// failed dial or an unanswered probe, into a [State]. A [Set] combines the machines of a client.
// The package has no timers, goroutines or I/O.
//
//	Down ◀──▶ Connecting ──▶ Unready
//	               │            ▲
//	               ▼            ▼
//	    Slow ◀──▶ Healthy ◀─────┴─▶ Suspect ──▶ Silent
//	               ▲   ▲                          │
//	    Stalled ◀──┘   └────────── any byte ──────┘
//
// Losing the connection moves a server from any state to Connecting.
package serverstate

import (
	"sync"
	"sync/atomic"
	"time"
)

// State is the condition of a server. A lower state is better.
type State uint8

const (
	// Healthy means that the server is ready and responsive.
	Healthy State = iota
	// Slow means that a recent call took too long. Other servers are preferred for a while.
	Slow
	// Suspect means that a probe is overdue.
	Suspect
	// Stalled means that probes succeed but checks time out, so the circuit breaker is open.
	Stalled
	// Silent means that the connection is open, but nothing arrives. The server may be frozen,
	// partitioned or overloaded.
	Silent
	// Unready means that the server reports that it can't answer, or belongs to another cluster.
	Unready
	// Connecting means that a dial or the first health check is in progress.
	Connecting
	// Down means that the last dial has failed.
	Down
)

// String returns the name of the state.
func (s State) String() string {
	return [...]string{
		"healthy", "slow", "suspect", "stalled", "silent", "unready", "connecting", "down",
	}[s]
}

// IsRoutable reports whether calls may be sent to the server.
func (s State) IsRoutable() bool { return s <= Stalled }

// IsResponsive reports whether the server is a suitable failover target.
func (s State) IsResponsive() bool { return s <= Slow }

const (
	// Tick is the resolution of failure detection.
	Tick = 100 * time.Millisecond
	// slowPenalty is how long a server stays Slow.
	slowPenalty = 2 * time.Second

	// minSilence is the minimum time without incoming data before a server is marked Silent.
	minSilence = 5 * Tick
	// maxRTT caps the round-trip time used for timeouts, because a sample may include a pause.
	maxRTT = time.Second
	// bulkFactor multiplies the silence timeout during an import, backup or restore. These calls
	// keep the server busy, and aborting them would lose their progress.
	bulkFactor = 5

	// If a server responds after the silence timeout, it was only overloaded or paused. Each such
	// false alarm doubles the timeout, up to maxDoublings times. The timeout is reset after
	// falseAlarmMemory in which half of the original one would have been enough.
	maxDoublings     = 4
	falseAlarmMemory = 5 * time.Second
	// tickError is how much two measurements of the same silence can differ. A silence that ends
	// this close to the timeout counts as a false alarm, because the next one may reach it.
	tickError = 2 * Tick

	// unreadyGrace is how long calls keep retrying an Unready server, which may be starting up.
	unreadyGrace = time.Second
	// silentGrace is how long a Silent server is still expected to recover.
	silentGrace = 2 * time.Second
)

// Machine tracks the state of one server. It is safe for concurrent use.
type Machine struct {
	state   atomic.Uint32
	rtt     atomic.Int64 // in nanoseconds
	breaker breaker

	mu        sync.Mutex
	link      State // gRPC's state: Healthy, Unready, Connecting or Down
	silence   State // probe result: Healthy, Suspect or Silent
	slowUntil time.Time
	enteredAt time.Time // when the current state began

	// unusableSince is zero while the server is routable. staleAt is the time of its last STALE
	// response, and provenAt is the latest time at which that response's data could have been
	// fresh.
	unusableSince, staleAt, provenAt time.Time

	isRTTMeasured bool // if false, rtt is estimated from the dial time
	falseAlarms   int
	isNearLimit   bool      // a response to the current silence counts as a false alarm
	longSilenceAt time.Time // when a silence last kept the false alarms from expiring

	redialedAt time.Time // when the current redial started; zero if none
	nextRedial time.Time
}

// New returns a Machine in the Connecting state. outage is how long the client has had no usable
// server, so that adding a connection doesn't reset that duration.
func New(outage time.Duration) *Machine {
	now := time.Now()
	m := &Machine{link: Connecting, enteredAt: now, unusableSince: now.Add(-outage)}
	m.state.Store(uint32(Connecting))
	return m
}

// State returns the current state. For a Healthy server it takes no lock and reads no clock.
func (m *Machine) State() State {
	if s := State(m.state.Load()); s != Slow && s != Stalled {
		return s
	}
	m.apply(func(time.Time) {}) // recompute, because Slow and Stalled expire over time
	return State(m.state.Load())
}

// apply runs the event callback with m.mu held, and then recomputes the server's state.
func (m *Machine) apply(event func(now time.Time)) {
	m.mu.Lock()
	defer m.mu.Unlock()
	now := time.Now()
	event(now)

	next := m.deriveState(now)
	if next != State(m.state.Load()) {
		m.enteredAt = now
		m.state.Store(uint32(next))
	}

	switch {
	case next.IsRoutable():
		m.unusableSince = time.Time{}
	case now.Sub(m.staleAt) < unreadyGrace && m.unusableSince.IsZero():
		// The server recently returned STALE, so count the outage from when its data could last
		// have been fresh.
		m.unusableSince = m.provenAt
	case m.unusableSince.IsZero():
		m.unusableSince = now
	}
}

// deriveState derives the state from the connection status, probes, circuit breaker and slowness
// penalty.
func (m *Machine) deriveState(now time.Time) State {
	switch {
	case m.silence == Silent:
		return Silent
	case m.link != Healthy:
		return m.link
	case m.breaker.isOpen(now):
		return Stalled
	case m.silence == Suspect:
		return Suspect
	case now.Before(m.slowUntil):
		return Slow
	default:
		return Healthy
	}
}

// Connected records a new connection, and how long the dial took. The server's health is unknown.
func (m *Machine) Connected(took time.Duration) {
	m.apply(func(time.Time) {
		m.link = Connecting
		m.rtt.Store(int64(took))
		m.isRTTMeasured = false
	})
}

// Disconnected records that the connection has closed or is draining.
func (m *Machine) Disconnected() {
	m.apply(func(time.Time) {
		m.link = Connecting
		m.silence = Healthy
	})
}

// DialFailed marks the server Down after a failed dial. It stays Down while the dial is retried.
func (m *Machine) DialFailed() {
	m.apply(func(time.Time) {
		m.link = Down
		m.redialedAt = time.Time{}
	})
}

// Reported records the result of gRPC's health check: Healthy, Unready, or Connecting while there
// is no result. It closes the circuit breaker, because the server may have restarted.
func (m *Machine) Reported(health State) {
	m.apply(func(time.Time) {
		m.link = health
		m.breaker.close()
		if health != Connecting {
			m.redialedAt = time.Time{}
		}
	})
}

// Penalize marks the server as Slow for the duration of slowPenalty.
func (m *Machine) Penalize() {
	m.apply(func(now time.Time) { m.slowUntil = now.Add(slowPenalty) })
}

// AnsweredStale records a STALE response. The server's outage is considered to have begun one
// staleness bound earlier, whether its health check reports Unready before or after this call.
func (m *Machine) AnsweredStale(bound time.Duration) {
	m.apply(func(now time.Time) {
		m.staleAt = now
		m.provenAt = now.Add(-bound)
		if m.provenAt.Before(m.unusableSince) {
			m.unusableSince = m.provenAt
		}
	})
}

// Measured records a health check's round-trip time. It keeps the per-connection minimum, because
// load only inflates samples.
func (m *Machine) Measured(rtt time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if !m.isRTTMeasured || rtt < m.RTT() {
		m.rtt.Store(int64(rtt))
	}
	m.isRTTMeasured = true
}

// RTT returns the round-trip time to the server.
func (m *Machine) RTT() time.Duration { return time.Duration(m.rtt.Load()) }

// IsCertainlyNear reports whether the round-trip time is so low that no other server can be
// significantly closer.
func (m *Machine) IsCertainlyNear() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.isRTTMeasured && IsAsNear(m.RTT(), 0)
}

// ProbeDelay returns how long to wait for a response before probing the server.
func (m *Machine) ProbeDelay() time.Duration { return max(Tick, 2*min(m.RTT(), maxRTT)) }

// Unresponsive records how long the server has been silent since it was probed. isBusy extends the
// tolerated silence, for connections that carry an import, backup or restore.
func (m *Machine) Unresponsive(since time.Duration, isBusy bool) {
	m.apply(func(now time.Time) {
		if now.Sub(m.longSilenceAt) > falseAlarmMemory {
			m.falseAlarms = 0
		}

		overdue := m.ProbeDelay()
		tolerated := max(minSilence-overdue, overdue+Tick)
		if isBusy {
			tolerated *= bulkFactor
		}
		if since >= tolerated/2 {
			m.longSilenceAt = now
		}

		tolerated <<= m.falseAlarms
		m.isNearLimit = since >= max(tolerated-tickError, overdue)

		switch {
		case since >= tolerated:
			m.silence = Silent
		case since >= overdue:
			m.silence = max(m.silence, Suspect)
		}
	})
}

// Responded records that bytes have arrived from the server.
func (m *Machine) Responded() {
	m.apply(func(now time.Time) {
		if m.silence != Healthy && m.isNearLimit {
			m.falseAlarms = min(m.falseAlarms+1, maxDoublings)
			m.longSilenceAt = now
		}
		m.silence = Healthy
	})
}

// Answered records a check response, including a server error or a late response, and closes the
// circuit breaker. The fast path is lock-free.
func (m *Machine) Answered() {
	if m.breaker.noteAnswer(time.Now()) {
		m.apply(func(time.Time) { m.breaker.close() })
	}
}

// HasAnsweredSince reports whether the server has answered a check after a time.
func (m *Machine) HasAnsweredSince(t time.Time) bool {
	return m.breaker.answeredAt.Load() > t.UnixNano()
}

// TimedOut records a check that got no answer within its time limit.
func (m *Machine) TimedOut(began time.Time, limit time.Duration) {
	m.apply(func(now time.Time) { m.breaker.noteTimeout(now, began, limit) })
}
