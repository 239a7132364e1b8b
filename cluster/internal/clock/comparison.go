package clock

import (
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
)

const (
	// maxPlausibleOffset is the offset from the quorum's time beyond which a clock is ignored.
	maxPlausibleOffset = 5 * time.Minute
	// warnOffset is how far a clock may differ from most voters' clocks before it is reported.
	warnOffset = time.Second
	// driftDivisor bounds the drift between two clocks to 1/driftDivisor of the elapsed time. NTP
	// slews at up to half that rate.
	driftDivisor = 1000
)

// reading is the offset of another replica's clock from the local clock. Network latency makes it
// inexact, so it is stored as the range [lower, upper].
type reading struct {
	at           time.Time // this replica's clock at the measurement, with its monotonic reading
	lower, upper time.Duration
}

// readingOf computes a replica's clock offset from its report, which was created during the round
// trip. hasClock is false if the replica's version doesn't report its clock.
func readingOf(
	report *peerv1.ReportResponse, asked, answered time.Time,
) (measured reading, hasClock bool) {
	// The offset is smallest if the clock was read at the very end of the round trip.
	lower := time.UnixMicro(report.GetClockUs()).Sub(wallOnly(answered))
	upper := addSaturating(lower, answered.Sub(asked))
	return reading{at: answered, lower: lower, upper: upper}, report.GetClockUs() != 0
}

// wallOnly strips t's monotonic reading, so that Sub and Before compare wall clock times.
func wallOnly(t time.Time) time.Time { return t.Round(0) }

// addSaturating returns a+b, saturating on overflow. Clocks may be centuries apart.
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

// extrapolate returns the reading as of a later time. It uses the monotonic clock, so changes to
// the local wall clock don't affect the estimate of the peer's time.
func (r reading) extrapolate(now time.Time) reading {
	elapsed := now.Sub(r.at)
	wallElapsed := wallOnly(now).Sub(wallOnly(r.at))

	// Compensate for local clock changes: setting it back an hour adds an hour to the offset.
	setBack := addSaturating(elapsed, -wallElapsed)
	drift := elapsed / driftDivisor

	return reading{
		at:    now,
		lower: addSaturating(r.lower, addSaturating(setBack, -drift)),
		upper: addSaturating(r.upper, addSaturating(setBack, drift)),
	}
}

// intersect narrows r using the previous reading of the same clock, if any. An earlier reading with
// a faster round trip may have tighter bounds.
func (r reading) intersect(previous reading) reading {
	if previous.at.IsZero() {
		return r
	}

	previous = previous.extrapolate(r.at)
	lower := max(r.lower, previous.lower)
	upper := min(r.upper, previous.upper)
	if lower > upper {
		// The ranges don't overlap, so the peer's clock has been changed. Discard the older
		// reading.
		return r
	}
	return reading{at: r.at, lower: lower, upper: upper}
}

// comparison is the result of comparing the clocks at one moment. It is immutable.
type comparison struct {
	at       time.Time
	majority reading       // the latest time that a majority of the voters' clocks had reached
	slowest  time.Duration // a lower bound on the offset of the slowest voter's clock
	// plausible bounds how far the true time may be from the local clock, judging by the voters'
	// clocks. Consent checks allow for this uncertainty. It is nil if this replica is the only
	// voter.
	plausible *backend.Clocks
	// problems maps replica ids to descriptions of their clock errors, such as "has a clock that is
	// 2s behind ...".
	problems map[string]string
}

// compareClocks compares simultaneous readings, which are keyed by replica id and include self. It
// returns nil unless there are readings for a quorum of voters.
func compareClocks(
	now time.Time, self string, readings map[string]reading, voters []string,
) *comparison {
	var ofVoters []reading
	for _, id := range voters {
		if r, known := readings[id]; known {
			ofVoters = append(ofVoters, r)
		}
	}
	quorum := quorumSize(len(voters))
	if len(ofVoters) < quorum {
		return nil
	}

	// Find the latest time that a quorum of clocks has reached: for a quorum of n, the nth latest.
	lower, upper := sortedBounds(ofVoters)
	nth := len(ofVoters) - quorum
	c := &comparison{
		at:       now,
		majority: reading{at: now, lower: lower[nth], upper: upper[nth]},
		slowest:  lower[0],
		problems: map[string]string{},
	}

	// A sole voter has no other clock to compare with. Its learners use that voter's clock.
	isOnlyVoter := len(voters) == 1 && voters[0] == self
	if !isOnlyVoter {
		c.plausible = c.plausibleClocks(ofVoters, quorum)
	}

	agreed := len(c.within(warnOffset, ofVoters)) >= quorum
	for id, r := range readings {
		if problem := c.describeProblem(r, agreed); problem != "" {
			c.problems[id] = problem
		}
	}
	return c
}

// sortedBounds returns the lower and the upper bounds of readings, each in ascending order.
func sortedBounds(readings []reading) (lower, upper []time.Duration) {
	for _, r := range readings {
		lower = append(lower, r.lower)
		upper = append(upper, r.upper)
	}
	slices.Sort(lower)
	slices.Sort(upper)
	return lower, upper
}

// plausibleClocks returns the range of the voters' clocks, without outliers if a quorum agrees. If
// no quorum agrees, any clock may be correct, so all are included.
func (c *comparison) plausibleClocks(ofVoters []reading, quorum int) *backend.Clocks {
	clocks := &backend.Clocks{At: c.at}
	mayBeRight := ofVoters
	if near := c.within(maxPlausibleOffset, ofVoters); len(near) >= quorum {
		mayBeRight = near
		clocks.Agreed = quorum > 1 // agreement requires at least two clocks
	}

	lower, upper := sortedBounds(mayBeRight)
	clocks.Earliest = lower[0]
	clocks.Latest = upper[len(upper)-1]
	return clocks
}

// describeProblem describes a clock's error, or returns "" if the clock is correct. agreed
// indicates whether a quorum agrees on the time. If not, any clock may be wrong.
func (c *comparison) describeProblem(r reading, agreed bool) string {
	ahead := c.distance(r)
	switch {
	case !agreed:
		return fmt.Sprintf("has a clock that reads %s, and no majority of the voters agrees on "+
			"the time: synchronize the clocks", consent.TimeOf(c.at.Add(r.lower)))
	case ahead > warnOffset:
		return fmt.Sprintf("has a clock that is %s ahead of most replicas' clocks: synchronize it",
			rounded(ahead))
	case ahead < -warnOffset:
		return fmt.Sprintf("has a clock that is %s behind most replicas' clocks: synchronize it",
			rounded(-ahead))
	default:
		return ""
	}
}

// rounded rounds a clock offset for display.
func rounded(apart time.Duration) time.Duration {
	if apart > time.Minute {
		return apart.Round(time.Second)
	}
	return apart.Round(time.Millisecond)
}

// within returns the clock readings that are within maxOffset of the quorum's time, allowing for
// measurement error.
func (c *comparison) within(maxOffset time.Duration, readings []reading) (near []reading) {
	for _, r := range readings {
		if c.distance(r).Abs() <= maxOffset {
			near = append(near, r)
		}
	}
	return near
}

// distance returns a clock's smallest possible offset from the quorum's time, negative if the clock
// is behind. It returns 0 if the bounds overlap.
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

// majorityTime converts a local time to the quorum's time. It applies no correction unless the
// local clock is known to be wrong.
func (c *comparison) majorityTime(now time.Time) time.Time {
	// The correction is the offset within the bounds that is closest to zero.
	majority := c.majority.extrapolate(now)
	correction := max(majority.lower, min(0, majority.upper))
	return wallOnly(now).Add(correction)
}

// slowestTime converts a local time to a lower bound on the slowest voter's clock.
func (c *comparison) slowestTime(now time.Time) time.Time {
	slowest := reading{at: c.at, lower: c.slowest, upper: c.slowest}
	return wallOnly(now).Add(slowest.extrapolate(now).lower)
}
