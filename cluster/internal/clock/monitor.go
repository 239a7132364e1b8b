package clock

import (
	"context"
	"fmt"
	"log/slog"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/pause"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
	"github.com/hashicorp/raft"
)

// Monitor compares the clocks of the members, so that nothing is dated or decided by a clock
// that is known to be wrong, even if it is this replica's own. Each replica compares for itself,
// about every second.
//
// Between two comparisons the monotonic clock is used, which can't be set. So a clock that jumps
// has no effect until the next comparison, which then finds it wrong.
type Monitor struct {
	replica Replica
	self    string // this replica's id
	log     *slog.Logger

	reportTimeout time.Duration

	newest   atomic.Pointer[comparison] // empty until a majority of the voters' clocks is known
	compared chan struct{}              // closed once a majority agrees, or all were asked

	waitOnce  sync.Once
	waitStart time.Time // time of the first call of wait

	// The following fields belong to the goroutine that compares.
	readings      map[string]reading
	reportedWrong map[string]bool // members with a clock that was logged as wrong
}

const (
	clockInterval = time.Second           // between comparisons
	clockRetry    = 50 * time.Millisecond // the same, until a majority has answered
	// clockWaitTimeout is how long a starting replica waits for other clocks before it trusts its
	// own.
	clockWaitTimeout = 2 * time.Second
	maxReadingAge    = time.Minute // how long the last reading of a silent member's clock is used
)

// Replica is the replica of a Monitor.
type Replica interface {
	Now() time.Time // its wall clock, with a monotonic reading
	Servers() []raft.Server
	MemberReport(context.Context, raft.Server) (*peerv1.ReportResponse, error)
}

func NewMonitor(r Replica, self string, reportTimeout time.Duration, log *slog.Logger) *Monitor {
	c := &Monitor{
		replica: r, self: self, reportTimeout: reportTimeout, log: log,
		compared: make(chan struct{}),
		readings: map[string]reading{}, reportedWrong: map[string]bool{},
	}
	c.newest.Store(new(comparison))
	return c
}

// run compares the clocks until the context ends. At first it does so more often, until all members
// have answered once, or until clockWaitTimeout is over and a majority has answered.
func (c *Monitor) Run(ctx context.Context) {
	began, all := time.Now(), false
	for {
		all = c.compare(ctx) || all
		interval := clockInterval
		if !c.hasCompared() || !all && time.Since(began) < clockWaitTimeout {
			interval = clockRetry
		}
		if pause.For(ctx, interval) != nil {
			return
		}
	}
}

// compare reads all members' clocks at the same time, and reports whether all have answered.
func (c *Monitor) compare(ctx context.Context) (all bool) {
	members := c.replica.Servers()
	answered := c.poll(ctx, members)
	now := c.replica.Now()
	readings := make(map[string]reading, len(members))
	var voters []string
	asked := 0
	for i, m := range members {
		id := string(m.ID)
		if r, known := c.readings[id]; known && now.Sub(r.at) < maxReadingAge {
			readings[id] = r.extrapolate(now)
		}
		if m.Suffrage == raft.Voter {
			voters = append(voters, id)
			if answered[i] {
				asked++
			}
		}
	}
	newest := compareClocks(now, c.self, readings, voters)
	if newest != nil {
		c.newest.Store(newest)
	}
	// Two of three may disagree about the time. Then the third is worth waiting for.
	settled := newest == nil || newest.plausible == nil || newest.plausible.Agreed
	enough := asked > 0 && (asked == len(voters) || settled && asked >= quorumSize(len(voters)))
	if enough && !c.hasCompared() {
		close(c.compared)
	}
	if newest == nil || !c.hasCompared() {
		return !slices.Contains(answered, false)
	}
	for id := range c.readings {
		switch reason, wasWrong := newest.problems[id], c.reportedWrong[id]; {
		case reason != "" && !wasWrong:
			c.log.Warn("replica's clock is wrong", "replica", id, "reason", reason)
		case reason == "" && wasWrong:
			c.log.Info("replica's clock is right again", "replica", id)
		}
		c.reportedWrong[id] = newest.problems[id] != ""
	}
	return !slices.Contains(answered, false)
}

// poll updates the readings of the members' clocks, and reports for each member whether it has
// answered. A member of an earlier version answers without its clock.
func (c *Monitor) poll(ctx context.Context, members []raft.Server) (answered []bool) {
	ctx, cancel := context.WithTimeout(ctx, c.reportTimeout)
	defer cancel()
	c.readings[c.self] = reading{at: c.replica.Now()}
	var mu sync.Mutex // guards the readings
	ask := func(m raft.Server) bool {
		id, asked := string(m.ID), c.replica.Now()
		if id == c.self {
			return true
		}
		report, err := c.replica.MemberReport(ctx, m)
		received := c.replica.Now()
		// A slower response is too inaccurate.
		if r, hasClock := readingOf(report, asked, received); err == nil && hasClock &&
			received.Sub(asked) <= c.reportTimeout {
			mu.Lock()
			defer mu.Unlock()
			c.readings[id] = r.intersect(c.readings[id])
		}
		return err == nil
	}
	answered = make([]bool, len(members))
	var asking sync.WaitGroup
	for i, m := range members {
		asking.Go(func() { answered[i] = ask(m) })
	}
	asking.Wait()
	return answered
}

func quorumSize(voters int) int { return voters/2 + 1 }

func (c *Monitor) hasCompared() bool {
	select {
	case <-c.compared:
		return true
	default:
		return false
	}
}

// wait returns nil once a majority has answered, so that nothing rests on this replica's clock
// alone, or once clockWaitTimeout is over since the first call: missing clocks mustn't keep a
// replica from answering for good.
func (c *Monitor) Wait(ctx context.Context) error {
	c.waitOnce.Do(func() { c.waitStart = time.Now() })
	select {
	case <-c.compared:
	case <-time.After(clockWaitTimeout - time.Since(c.waitStart)):
	case <-ctx.Done():
		return fmt.Errorf("the clocks of the other replicas aren't known yet: %w", ctx.Err())
	}
	return nil
}

// time returns the latest time that the clocks of a majority of the voters have reached. This is
// the time of this replica's clock, unless that is known to be wrong, and also if too few other
// clocks are known.
func (c *Monitor) Time() time.Time {
	now := c.replica.Now()
	if newest := c.newest.Load(); newest.plausible != nil {
		return newest.time(now)
	}
	return now
}

func (c *Monitor) Slowest() time.Time {
	now := c.replica.Now()
	if newest := c.newest.Load(); newest.plausible != nil {
		slowest := reading{newest.at, newest.slowest, newest.slowest}
		return now.Round(0).Add(slowest.extrapolate(now).lower)
	}
	return now
}

func (c *Monitor) Agreed() bool {
	p := c.newest.Load().plausible
	return p != nil && p.Agreed
}

// Plausible returns the clocks by which checks are decided, or nil if only this replica's is known.
func (c *Monitor) Plausible() *consent.Clocks { return c.newest.Load().plausible }

// offset returns how far this replica's clock is certainly ahead of most voters' clocks.
func (c *Monitor) Offset() time.Duration { return c.newest.Load().distance(reading{}) }

// problemOf returns how a member's clock is wrong: see comparison.problems.
func (c *Monitor) ProblemOf(id string) string { return c.newest.Load().problems[id] }

const (
	// maxPlausibleOffset is how far a clock that may be right differs from most voters' clocks.
	maxPlausibleOffset = 5 * time.Minute
	// warnOffset is how far a clock may differ from most voters' clocks before it is reported.
	warnOffset = time.Second
	// driftDivisor limits the drift between two clocks to this part of the elapsed time. NTP slews
	// by half of that.
	driftDivisor = 1000
)

// reading is the offset of a replica's clock from this replica's, measured over the network:
// between lower and upper ahead.
type reading struct {
	at           time.Time // this replica's clock at the measurement, with its monotonic reading
	lower, upper time.Duration
}

// readingOf returns the reading of a replica's clock, which was read between the request and the
// response. It returns false for a replica of a version that doesn't report its clock.
func readingOf(r *peerv1.ReportResponse, asked, answered time.Time) (reading, bool) {
	ahead := time.UnixMicro(r.GetClockUs()).Sub(answered.Round(0))
	return reading{answered, ahead, addSaturating(ahead, answered.Sub(asked))}, r.GetClockUs() != 0
}

// addSaturating adds differences of clocks, which may be centuries apart: a sum that is too large
// becomes the largest duration.
func addSaturating(a, b time.Duration) time.Duration {
	const most = time.Duration(math.MaxInt64)
	switch {
	case a > 0 && b > most-a:
		return most
	case a < 0 && b < -most-a:
		return -most
	default:
		return a + b
	}
}

// extrapolate returns the reading as of a later time. It takes the elapsed time from the monotonic
// clock, so it makes no difference whether this replica's wall clock was set.
func (r reading) extrapolate(now time.Time) reading {
	passed := now.Sub(r.at)
	set, drift := addSaturating(passed, -now.Round(0).Sub(r.at.Round(0))), passed/driftDivisor
	return reading{
		now, addSaturating(r.lower, addSaturating(set, -drift)),
		addSaturating(r.upper, addSaturating(set, drift)),
	}
}

// intersect returns a reading narrowed by the one before: a slow response is less accurate than an
// earlier quick one.
func (r reading) intersect(before reading) reading {
	if before.at.IsZero() {
		return r
	}
	before = before.extrapolate(r.at)
	if lower, upper := max(r.lower, before.lower), min(r.upper, before.upper); lower <= upper {
		r.lower, r.upper = lower, upper
	}
	return r
}

// comparison is the result of comparing the clocks at one moment. It is immutable.
type comparison struct {
	at        time.Time
	majority  reading         // the latest time that a majority of the voters' clocks had reached
	slowest   time.Duration   // of the voters' clocks: how far it is ahead of this replica's
	plausible *consent.Clocks // used for decisions; nil if there is only this replica's
	// problems describes wrong clocks by replica id, as the end of a sentence about the replica.
	problems map[string]string
}

// compareClocks compares readings of the same moment, by replica id, including self. It returns nil
// unless the clocks of a majority of the voters are known.
func compareClocks(
	now time.Time, self string, readings map[string]reading, voters []string,
) *comparison {
	var lower, upper []time.Duration
	for _, id := range voters {
		if r, known := readings[id]; known {
			lower, upper = append(lower, r.lower), append(upper, r.upper)
		}
	}
	quorum := quorumSize(len(voters))
	if len(lower) < quorum || len(voters) == 0 {
		return nil
	}
	slices.Sort(lower)
	slices.Sort(upper)
	c := &comparison{at: now, slowest: lower[0], problems: map[string]string{}}
	c.majority = reading{now, lower[len(lower)-quorum], upper[len(upper)-quorum]}
	if len(voters) > 1 || voters[0] != self {
		c.plausible = &consent.Clocks{At: now, Earliest: lower[0], Latest: upper[len(upper)-1]}
		if near := c.within(maxPlausibleOffset, readings, voters); len(near) >= quorum {
			*c.plausible = consent.Clocks{
				At: now, Earliest: near[0].lower, Latest: near[0].upper, Agreed: quorum > 1,
			}
			for _, r := range near {
				c.plausible.Earliest = min(c.plausible.Earliest, r.lower)
				c.plausible.Latest = max(c.plausible.Latest, r.upper)
			}
		}
	}
	// If no majority agrees on the time, any clock may be wrong.
	agreed := len(c.within(warnOffset, readings, voters)) >= quorum
	for id, r := range readings {
		switch apart := c.distance(r); {
		case !agreed:
			c.problems[id] = fmt.Sprintf("has a clock that reads %s, and no majority of the "+
				"voters agrees on the time: set those that are wrong",
				consent.TimeOf(now.Add(r.lower)))
		case apart > warnOffset:
			c.problems[id] = fmt.Sprintf("has a clock that is %s ahead of most replicas' clocks: "+
				"set it", rounded(apart))
		case apart < -warnOffset:
			c.problems[id] = fmt.Sprintf("has a clock that is %s behind most replicas' clocks: "+
				"set it", rounded(-apart))
		}
	}
	return c
}

// within returns the readings of the voters' clocks that may be within maxOffset of most.
func (c *comparison) within(
	maxOffset time.Duration, readings map[string]reading, voters []string,
) (found []reading) {
	for _, id := range voters {
		if r, known := readings[id]; known && c.distance(r).Abs() <= maxOffset {
			found = append(found, r)
		}
	}
	return found
}

// distance returns how far a clock is certainly ahead of most voters' clocks, negative if behind.
func (c *comparison) distance(r reading) time.Duration {
	switch {
	case r.lower > c.majority.upper:
		return addSaturating(r.lower, -c.majority.upper)
	case r.upper < c.majority.lower:
		return addSaturating(r.upper, -c.majority.lower)
	default:
		return 0
	}
}

// rounded returns a difference with the precision that a reader needs.
func rounded(apart time.Duration) time.Duration {
	if apart > time.Minute {
		return apart.Round(time.Second)
	}
	return apart.Round(time.Millisecond)
}

// time returns the time of most voters' clocks when this replica's clock reads now. This is now
// itself, unless it is known to be wrong.
func (c *comparison) time(now time.Time) time.Time {
	r := c.majority.extrapolate(now)
	return now.Round(0).Add(max(r.lower, min(0, r.upper)))
}
