package clock

import (
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/store"
)

// ErrWrong is returned when an entry can't be timestamped because the system clock is invalid.
var ErrWrong = errors.New("invalid system clock")

const (
	// maxStamp is the latest time that an EntryClock accepts. It leaves a margin below
	// event.MaxTime, because the state machine may increase a timestamp to keep entries in order.
	maxStamp = event.MaxTime - consent.Time(24*time.Hour/time.Millisecond)
	// maxAhead is the tolerated clock skew between leaders. If an entry's timestamp is further
	// ahead of the clock, the entry also records the current time.
	maxAhead = consent.Time(time.Second / time.Millisecond)
	// maxClockStep is the largest clock jump that is trusted without confirmation by other clocks.
	maxClockStep = consent.Time(5 * time.Minute / time.Millisecond)
)

// TimeSource is the part of a Monitor that an EntryClock needs.
type TimeSource interface {
	Time() time.Time    // the latest time that a quorum of clocks has reached
	Agreed() bool       // whether a quorum of clocks agrees on that time
	Slowest() time.Time // the time of the slowest replica's clock
}

// AppliedState provides the store's head, which holds the last applied entry's timestamps.
type AppliedState interface {
	Head() *backend.Head
}

// EntryClock assigns timestamps to log entries.
//
// Each entry's timestamp is later than all earlier timestamps and event times, even across leaders,
// so a jump into the future can't be undone. Normally the timestamp equals the current time, and is
// the only time stored in the entry (format 2).
//
// After a clock has run ahead, timestamps stay in the future until real time catches up. Until
// then, entries also store the real time, which is used to date events and validate request ids
// (format 3). Format 3 is also used after an unconfirmed clock jump, and while a voter's clock
// lags, so that the state machine doesn't expire request ids or evidence early.
type EntryClock struct {
	clocks  TimeSource
	applied AppliedState
	version string // the consentd version
	log     *slog.Logger

	// startTime and startMonotonic are read together at startup, for use by steadyTime.
	startTime      time.Time // the quorum's time at startup
	startMonotonic time.Time // the local monotonic time at startup

	mu          sync.Mutex
	lastStamp   consent.Time // the last timestamp returned by Next
	lastNow     consent.Time // EntryTimes.Now, as last returned by Next
	refused     bool         // whether the last call to Next failed
	stampsAhead bool         // whether stamps are ahead of the clock
}

// EntryTimes holds the timestamps of a log entry.
type EntryTimes struct {
	store.EntryTimes
	// clocked is set if the entry must store Now and DueBy in addition to Stamp.
	clocked bool
	version string // the consentd version writing the entry
}

// Encode builds a log entry from t and the given encoded commands.
func (t EntryTimes) Encode(commands [][]byte) []byte {
	if t.clocked {
		return store.ClockedEntryOf(t.EntryTimes, t.version, commands)
	}
	return store.EntryOf(t.Stamp, commands)
}

// NewEntryClock returns a replica's EntryClock. version is the program version.
func NewEntryClock(
	clocks TimeSource, applied AppliedState, version string, log *slog.Logger,
) *EntryClock {
	return &EntryClock{
		clocks:         clocks,
		applied:        applied,
		version:        version,
		log:            log,
		startTime:      clocks.Time(),
		startMonotonic: time.Now(),
	}
}

// Next returns the timestamps for the next entry, or ErrWrong. It logs when the clock becomes
// invalid or recovers, and when timestamps start running ahead of the clock.
func (c *EntryClock) Next() (EntryTimes, error) {
	c.mu.Lock()
	defer c.mu.Unlock()

	times, err := c.nextTimes()
	c.noteRefusal(err)
	if err != nil {
		return EntryTimes{}, err
	}

	c.lastStamp, c.lastNow = times.Stamp, times.Now
	c.noteStampsAhead(times)
	return times, nil
}

// noteRefusal logs when Next starts failing, and when it recovers.
func (c *EntryClock) noteRefusal(err error) {
	refused := err != nil
	switch {
	case refused && !c.refused:
		c.log.Error("clock is wrong, refusing all writes",
			"hint", "set the clock, for example with chrony", "error", err)
	case !refused && c.refused:
		c.log.Info("clock is correct again, accepting writes")
	}
	c.refused = refused
}

// noteStampsAhead logs when timestamps start running ahead of the clock.
func (c *EntryClock) noteStampsAhead(times EntryTimes) {
	wasAhead := c.stampsAhead
	c.stampsAhead = times.Stamp > times.Now+maxAhead
	if !c.stampsAhead || wasAhead {
		return
	}

	// If a quorum of clocks agrees, the future timestamp came from a clock that was fast at the
	// time. Otherwise, the local clock may be slow.
	if c.clocks.Agreed() {
		c.log.Info("last log entry has a future timestamp, using the quorum's clock",
			"clock", times.Now, "newest_entry", times.Stamp)
		return
	}
	c.log.Warn("clock is behind the newest entry; treating consents that end before that entry "+
		"as expired",
		"hint", "check the clocks of all replicas", "clock", times.Now, "newest_entry", times.Stamp)
}

// WaitForClock waits for the clock to pass the last entry's timestamp. Each entry needs its own
// millisecond, so timestamps would otherwise drift into the future under load. The wait is capped
// at a millisecond, so that a clock that was set back doesn't stall writes.
func (c *EntryClock) WaitForClock() {
	c.mu.Lock()
	ahead := (c.lastStamp + 1).Std().Sub(c.clocks.Time())
	c.mu.Unlock()

	if ahead > 0 {
		time.Sleep(min(ahead, time.Millisecond))
	}
}

// Peek returns approximately what Next would return, without side effects.
func (c *EntryClock) Peek() (EntryTimes, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.nextTimes()
}

// nextTimes computes the next entry's timestamps. The caller holds c.mu.
func (c *EntryClock) nextTimes() (EntryTimes, error) {
	head := c.applied.Head()
	lastStamp := max(c.lastStamp, head.Stamp)
	wall := consent.TimeOf(c.clocks.Time())
	agreed := c.clocks.Agreed()
	steady := c.steadyTime()

	// If the wall clock is out of range, fall back to the monotonic estimate, and then to the last
	// entry's timestamp.
	now, found := firstValidTime(wall, steady, lastStamp)
	if !found {
		return EntryTimes{}, fmt.Errorf("%w: %s is out of range: set the clock", ErrWrong, wall)
	}
	now = advancePast(now, c.lastNow)
	now = advancePast(now, head.Now)

	// dueBy is the cutoff for permanently deleting expired evidence, so use the slowest clock. If
	// the clock has jumped and no quorum confirms the new time, don't let the jump advance it.
	dueBy := min(now, consent.TimeOf(c.clocks.Slowest()))
	unconfirmedStep := !agreed && (now-steady).Abs() > maxClockStep
	if unconfirmedStep {
		dueBy = min(dueBy, steady)
	}
	dueBy = max(dueBy, event.MinTime)

	stamp := max(now, lastStamp+1)
	if stamp > event.MaxTime {
		return EntryTimes{}, fmt.Errorf("%w: entry timestamp %s exceeds the maximum: set the clock",
			ErrWrong, stamp)
	}

	timesDiffer := stamp > now+maxAhead || dueBy < now-maxAhead
	return EntryTimes{
		EntryTimes: store.EntryTimes{Stamp: stamp, Now: now, DueBy: dueBy},
		clocked:    unconfirmedStep || timesDiffer,
		version:    c.version,
	}, nil
}

// steadyTime returns the startup time plus the monotonic time elapsed, ignoring wall clock jumps.
func (c *EntryClock) steadyTime() consent.Time {
	return consent.TimeOf(c.startTime.Add(time.Since(c.startMonotonic)))
}

// firstValidTime returns the first argument that is a valid entry time.
func firstValidTime(times ...consent.Time) (first consent.Time, found bool) {
	for _, t := range times {
		if t >= event.MinTime && t <= maxStamp {
			return t, true
		}
	}
	return 0, false
}

// advancePast returns the time for a new entry, given the previous entry's. If the previous time is
// in [now, now+maxAhead), it returns that time plus 1 ms, so that times increase despite slight
// clock skew between leaders, or two entries in one millisecond. Otherwise it returns now: a
// previous time that is even further ahead came from a wrong clock.
func advancePast(now, earlier consent.Time) consent.Time {
	if earlier >= now && earlier < now+maxAhead {
		return earlier + 1
	}
	return now
}
