package clock

import (
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/store"
)

// ErrWrong is returned while this machine's clock is certainly wrong.
var ErrWrong = errors.New("the clock of this machine can't be right")

// maxStamp is the latest stamp that an EntryClock gives. The state machine accepts all up to
// consent.MaxTime; the room between lets it raise the stamps of leaders that don't know the last
// one.
const maxStamp = consent.MaxTime - consent.Time(24*time.Hour/time.Millisecond)

const (
	// maxAhead is how far stamps may be ahead of the clock before entries contain both times:
	// leaders' clocks always differ a little.
	maxAhead = consent.Time(time.Second / time.Millisecond)
	// maxClockStep is how far a clock that no other clock confirms may be set before it counts as
	// possibly wrong.
	maxClockStep = consent.Time(5 * time.Minute / time.Millisecond)
)

// EntryClock gives entries their times.
//
// A stamp is later than all earlier stamps and times of events, by this leader or a previous one,
// so a stamp that is ahead can't be taken back. While the clocks agree, the stamp is also their
// time, and one time is enough: an entry of format 2. After a clock was ahead, stamps stay ahead
// for as long, and entries also contain the real time, which dates events and decides whether
// request ids are valid: format 3. Entries also have format 3 after a clock was set without another
// clock to confirm it, and if not all clocks have reached their time: neither may make the state
// machine forget requests or evidence.
type EntryClock struct {
	clocks  TimeSource
	store   interface{ Head() *consent.Head } // has the times of the last entry applied here
	version string                            // version of the program
	log     *slog.Logger

	// The clock at the start, and the machine's time then: their sum with the time elapsed since is
	// the clock as if it hadn't been set.
	start, began time.Time

	mu          sync.Mutex
	last        consent.Time // the last stamp
	lastNow     consent.Time // the time that belongs to it
	refused     bool         // whether the last call of next failed
	stampsAhead bool         // whether stamps are ahead of the clock
}

// EntryTimes are the times of an entry.
type EntryTimes struct {
	store.EntryTimes
	clocked bool   // the times differ, so the entry has to contain each of them
	version string // version of the program that writes the entry
}

func (t EntryTimes) Encode(commands [][]byte) []byte {
	if t.clocked {
		return store.ClockedEntryOf(t.EntryTimes, t.version, commands)
	}
	return store.EntryOf(t.Stamp, commands)
}

// TimeSource is the Monitor of an EntryClock.
type TimeSource interface {
	Time() time.Time    // time of most replicas' clocks
	Agreed() bool       // whether most clocks agree on it, so that it is right
	Slowest() time.Time // time of the earliest replica's clock
}

func NewEntryClock(
	clocks TimeSource, s interface{ Head() *consent.Head }, version string,
	log *slog.Logger,
) *EntryClock {
	return &EntryClock{
		clocks: clocks, store: s, version: version, log: log,
		start: clocks.Time(), began: time.Now(),
	}
}

// next returns the times of the next entry, or ErrWrong. It logs when that changes.
func (c *EntryClock) Next() (EntryTimes, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	t, err := c.nextTimes()
	wasRefused, wasAhead := c.refused, c.stampsAhead
	c.refused = err != nil
	if err != nil {
		if !wasRefused {
			c.log.Error("clock is wrong, refusing all writes", "hint", "set the clock, for "+
				"example with chrony", "error", err)
		}
		return EntryTimes{}, err
	}
	if wasRefused {
		c.log.Info("clock is right again, accepting writes")
	}
	c.last, c.lastNow, c.stampsAhead = t.Stamp, t.Now, t.Stamp > t.Now+maxAhead
	switch {
	case !c.stampsAhead || wasAhead:
	case c.clocks.Agreed():
		c.log.Info("newest entry has a time in the future, writing with the time of most replicas",
			"clock", t.Now, "newest_entry", t.Stamp)
	default:
		c.log.Warn("clock is behind the newest entry; consents that end before that entry are "+
			"expired", "hint", "check the clocks of all replicas", "clock", t.Now,
			"newest_entry", t.Stamp)
	}
	return t, nil
}

// waitForClock waits until the next stamp isn't ahead of the clock, as it would be for entries
// within the same millisecond. Without it, stamps would move into the future under load. It waits
// for a millisecond at most: a clock that was set back takes longer.
func (c *EntryClock) WaitForClock() {
	c.mu.Lock()
	due := (c.last + 1).Std().Sub(c.clocks.Time())
	c.mu.Unlock()
	if due > 0 {
		time.Sleep(min(due, time.Millisecond))
	}
}

// peek returns about the times that next would return.
func (c *EntryClock) Peek() (EntryTimes, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.nextTimes()
}

func (c *EntryClock) nextTimes() (EntryTimes, error) {
	applied := c.store.Head()
	last := max(c.last, applied.Stamp)
	wall, agreed := consent.TimeOf(c.clocks.Time()), c.clocks.Agreed()
	steady := consent.TimeOf(c.start.Add(time.Since(c.began)))
	now := wall
	for _, known := range [...]consent.Time{steady, last} { // a clock may be centuries off
		if now < consent.MinTime || now > maxStamp {
			now = known
		}
	}
	if now < consent.MinTime || now > maxStamp {
		return EntryTimes{}, fmt.Errorf("%w: it says %s: set it", ErrWrong, wall)
	}
	for _, before := range [...]consent.Time{c.lastNow, applied.Now} {
		// Another leader's clock was a little ahead, or less than a millisecond has passed.
		if before >= now && before < now+maxAhead {
			now = before + 1
		}
	}
	dueBy := min(now, consent.TimeOf(c.clocks.Slowest()))
	set := !agreed && (now-steady).Abs() > maxClockStep
	if set {
		dueBy = min(dueBy, steady)
	}
	t := EntryTimes{version: c.version, EntryTimes: store.EntryTimes{
		Stamp: max(now, last+1), Now: now, DueBy: max(dueBy, consent.MinTime),
	}}
	t.clocked = set || t.Stamp > now+maxAhead || t.DueBy < now-maxAhead
	if t.Stamp > consent.MaxTime {
		return EntryTimes{}, fmt.Errorf("%w: the time of an entry would be %s, which is the "+
			"latest possible time: set it", ErrWrong, t.Stamp)
	}
	return t, nil
}
