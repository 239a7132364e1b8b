// Package clock protects event timestamps and checks against a wrong system clock. A Monitor
// compares the members' clocks, and an EntryClock uses the result to timestamp log entries.
package clock

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/lib/ctxsleep"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
	"github.com/hashicorp/raft"
)

const (
	// compareInterval is the interval between comparisons.
	compareInterval = time.Second
	// startInterval replaces compareInterval while a starting replica waits for other clocks.
	startInterval = 50 * time.Millisecond
	// waitTimeout is how long a starting replica waits for other clocks before it trusts its own.
	waitTimeout = 2 * time.Second
	// maxReadingAge is how long an unresponsive member's last clock reading remains valid.
	maxReadingAge = time.Minute
)

// Replica is the interface that a Monitor needs from the local replica.
type Replica interface {
	// Now returns the replica's wall clock, with a monotonic reading.
	Now() time.Time
	// Servers returns the members of the cluster.
	Servers() []raft.Server
	// MemberReport asks another member for its report, which contains its clock.
	MemberReport(context.Context, raft.Server) (*peerv1.ReportResponse, error)
}

// Monitor compares the members' clocks, so that a clock that is known to be wrong, including the
// local one, never affects timestamps or checks. Each replica compares about once a second.
//
// Between comparisons, time is extrapolated with the monotonic clock. A wall clock jump therefore
// has no effect until the next comparison detects it.
type Monitor struct {
	replica       Replica
	self          string // this replica's id
	reportTimeout time.Duration
	log           *slog.Logger

	newest   atomic.Pointer[comparison] // empty until a majority of the voters' clocks is known
	compared chan struct{}              // closed once enough voters have answered

	waitOnce  sync.Once
	waitStart time.Time // when Wait was first called

	// The following maps are keyed by replica id, and used only by Run.
	readings      map[string]reading
	reportedWrong map[string]bool // true if the member's clock was last logged as wrong
}

// NewMonitor returns a Monitor for the replica self. reportTimeout limits each request to a member.
// No clocks are compared until Run is called.
func NewMonitor(
	replica Replica, self string, reportTimeout time.Duration, log *slog.Logger,
) *Monitor {
	m := &Monitor{
		replica:       replica,
		self:          self,
		reportTimeout: reportTimeout,
		log:           log,
		compared:      make(chan struct{}),
		readings:      map[string]reading{},
		reportedWrong: map[string]bool{},
	}
	m.newest.Store(new(comparison))
	return m
}

// Run compares the clocks periodically until ctx is done. It uses a shorter interval until all
// members have responded, or until waitTimeout has elapsed and a quorum has responded.
func (m *Monitor) Run(ctx context.Context) {
	began := time.Now()
	allAnswered := false
	for {
		if m.compare(ctx) {
			allAnswered = true
		}

		interval := compareInterval
		expectsMore := !allAnswered && time.Since(began) < waitTimeout
		if !m.hasCompared() || expectsMore {
			interval = startInterval
		}
		if ctxsleep.For(ctx, interval) != nil {
			return
		}
	}
}

// compare reads all members' clocks concurrently, and reports whether all members responded.
func (m *Monitor) compare(ctx context.Context) (allAnswered bool) {
	members := m.replica.Servers()
	answered := m.poll(ctx, members)

	var voters []string
	answeredVoters := 0
	for i, member := range members {
		if member.Suffrage != raft.Voter {
			continue
		}
		voters = append(voters, string(member.ID))
		if answered[i] {
			answeredVoters++
		}
	}

	// Keep the previous comparison if there are too few readings for a new one.
	now := m.replica.Now()
	newest := compareClocks(now, m.self, m.readingsAt(now, members), voters)
	if newest != nil {
		m.newest.Store(newest)
	}

	if !m.hasCompared() && hasEnoughReadings(newest, answeredVoters, len(voters)) {
		close(m.compared)
	}

	// Log problems only once enough voters have responded, or a correct clock could be blamed.
	if newest != nil && m.hasCompared() {
		m.logProblems(newest)
	}
	return !slices.Contains(answered, false)
}

// hasEnoughReadings reports whether a starting replica may stop waiting for other clocks. newest is
// nil if too few clocks are known for a comparison.
func hasEnoughReadings(newest *comparison, answeredVoters, voters int) bool {
	disagree := newest != nil && newest.plausible != nil && !newest.plausible.Agreed
	switch {
	case answeredVoters == 0:
		// Keep waiting: a joining replica doesn't know the voters yet.
		return false
	case answeredVoters == voters:
		return true
	case disagree:
		// The clocks seen so far disagree, so wait for the remaining voters to break the tie.
		return false
	default:
		return answeredVoters >= quorumSize(voters)
	}
}

func quorumSize(voters int) int { return voters/2 + 1 }

// poll updates the members' clock readings, and reports which members responded. Responses from
// older versions don't include the clock.
func (m *Monitor) poll(ctx context.Context, members []raft.Server) (answered []bool) {
	ctx, cancel := context.WithTimeout(ctx, m.reportTimeout)
	defer cancel()

	// Readings are offsets from this replica's clock, so its own reading is zero.
	m.readings[m.self] = reading{at: m.replica.Now()}

	answered = make([]bool, len(members))
	var mu sync.Mutex // guards m.readings
	var asking sync.WaitGroup
	for i, member := range members {
		id := string(member.ID)
		if id == m.self {
			answered[i] = true
			continue
		}

		asking.Go(func() {
			measured, usable, err := m.readClock(ctx, member)
			answered[i] = err == nil
			if usable {
				mu.Lock()
				defer mu.Unlock()
				m.readings[id] = measured.intersect(m.readings[id])
			}
		})
	}
	asking.Wait()
	return answered
}

// readClock measures another member's clock. usable is false if the response doesn't include the
// clock, or was too slow for an accurate reading.
func (m *Monitor) readClock(
	ctx context.Context, member raft.Server,
) (measured reading, usable bool, err error) {
	asked := m.replica.Now()
	report, err := m.replica.MemberReport(ctx, member)
	received := m.replica.Now()
	if err != nil {
		return reading{}, false, err
	}

	measured, hasClock := readingOf(report, asked, received)
	return measured, hasClock && received.Sub(asked) <= m.reportTimeout, nil
}

// readingsAt returns the recent readings of the members' clocks, all as of the same moment.
func (m *Monitor) readingsAt(now time.Time, members []raft.Server) map[string]reading {
	readings := make(map[string]reading, len(members))
	for _, member := range members {
		id := string(member.ID)
		if last, known := m.readings[id]; known && now.Sub(last.at) < maxReadingAge {
			readings[id] = last.extrapolate(now)
		}
	}
	return readings
}

// logProblems logs each clock that has become skewed or has recovered since the last call.
func (m *Monitor) logProblems(newest *comparison) {
	for id := range m.readings {
		problem := newest.problems[id]
		isWrong := problem != ""
		wasWrong := m.reportedWrong[id]

		switch {
		case isWrong && !wasWrong:
			m.log.Warn("replica's clock is wrong", "replica", id, "reason", problem)
		case !isWrong && wasWrong:
			m.log.Info("replica's clock is correct again", "replica", id)
		}
		m.reportedWrong[id] = isWrong
	}
}

func (m *Monitor) hasCompared() bool {
	select {
	case <-m.compared:
		return true
	default:
		return false
	}
}

// Wait blocks until a quorum has responded, so that no decision depends on the local clock alone.
// It also returns nil once waitTimeout has passed since the first call, because missing clock
// readings mustn't block checks forever.
func (m *Monitor) Wait(ctx context.Context) error {
	m.waitOnce.Do(func() { m.waitStart = time.Now() })

	select {
	case <-m.compared:
	case <-time.After(waitTimeout - time.Since(m.waitStart)):
	case <-ctx.Done():
		return fmt.Errorf("waiting for the other replicas' clock readings: %w", ctx.Err())
	}
	return nil
}

// Time returns the latest time that a quorum of the voters' clocks has reached. That is the local
// time, unless a comparison has shown the local clock to be wrong.
func (m *Monitor) Time() time.Time {
	now := m.replica.Now()
	if newest := m.newest.Load(); newest.plausible != nil {
		return newest.majorityTime(now)
	}
	return now
}

// Slowest returns a lower bound on the voters' known clocks. It falls back to the local time if
// there are too few readings.
func (m *Monitor) Slowest() time.Time {
	now := m.replica.Now()
	if newest := m.newest.Load(); newest.plausible != nil {
		return newest.slowestTime(now)
	}
	return now
}

// Agreed reports whether a quorum of clocks agrees, so that Time can be trusted. It is false in a
// single-voter cluster, where there is no second clock for confirmation.
func (m *Monitor) Agreed() bool {
	plausible := m.Plausible()
	return plausible != nil && plausible.Agreed
}

// Plausible returns the range of clock offsets that consent checks must allow for. It returns nil
// if this replica is the only voter, or before the first comparison.
func (m *Monitor) Plausible() *backend.Clocks { return m.newest.Load().plausible }

// Offset returns the local clock's smallest possible offset from the quorum's time. It is negative
// if the clock is behind.
func (m *Monitor) Offset() time.Duration { return m.newest.Load().distance(reading{}) }

// ProblemOf describes a member's clock error as a phrase to print after the member's id. It returns
// "" if the clock is correct or unknown.
func (m *Monitor) ProblemOf(id string) string { return m.newest.Load().problems[id] }
