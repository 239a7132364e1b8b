package backend

import (
	"errors"
	"fmt"

	"github.com/consentd/consentd/consent"
)

// RequestTimeError wraps ErrRequestExpired or ErrRequestFuture with the relevant timestamps.
type RequestTimeError struct {
	Err    error
	Made   consent.Time // the time in the request id
	Now    consent.Time // the current time according to the replicas' clocks
	Agreed bool         // a majority of the clocks agrees
	Stamp  consent.Time // the time of the newest log entry
}

// RequestWindow is the maximum absolute difference between a request id's timestamp and its log
// entry's timestamp.
const RequestWindow consent.Time = 10 * 60 * 1000

// Error returns both times, the likely cause, and what to do.
func (e *RequestTimeError) Error() string {
	clock, wrong := "the replicas' clock", "one of the two clocks is wrong: correct it"
	if e.Agreed {
		clock, wrong = "most replicas' clocks", "the caller's clock is behind: correct it"
	}
	times := fmt.Sprintf("the request id was created at %s, but the time is %s according to %s",
		e.Made, e.Now, clock)

	// If the request id's timestamp is close to the replicas' time, don't blame the caller's clock.
	// The id must have been rejected against some other time, such as a log entry's timestamp from
	// a clock that was ahead.
	isNear := (e.Made - e.Now).Abs() <= RequestWindow
	wasAhead := e.Stamp > e.Now+RequestWindow/2
	switch {
	case isNear && wasAhead && !e.Agreed:
		// The replicas' clocks disagree, so the local clock may be slow. In that case an expired
		// request id looks recent, but can no longer be deduplicated.
		return times + fmt.Sprintf(". The last log entry has the timestamp %s: either the clock "+
			"is slow now, or a clock was ahead then. This write may already have been applied: "+
			"correct the clock if it is slow, or check the record and then use a new id. If a "+
			"replica runs the first release or is unreachable, upgrade, start or remove it",
			e.Stamp)
	case isNear && wasAhead:
		return times + fmt.Sprintf(". A replica's clock was ahead: the last log entry has the "+
			"timestamp %s. The cluster uses that time as long as a replica runs the first "+
			"release or is unreachable: upgrade, start or remove it", e.Stamp)
	case isNear:
		return times + ". The leader's clock differed: retry with the same id. If that doesn't " +
			"help, run 'consentd cluster status'"
	case errors.Is(e.Err, consent.ErrRequestFuture) && e.Agreed:
		return times + ": correct the caller's clock, which is ahead"
	case errors.Is(e.Err, consent.ErrRequestFuture):
		return times + ": correct whichever clock is wrong"
	}
	return times + ". Request ids expire after ten minutes. If this one has expired, check the " +
		"record and then use a new id. If it was just created, " + wrong
}

// Unwrap returns ErrRequestExpired or ErrRequestFuture.
func (e *RequestTimeError) Unwrap() error { return e.Err }

// StaleError is an ErrStale with the revision of the local state.
type StaleError struct{ Reached consent.Revision }

func (e *StaleError) Error() string {
	return "this server is only at revision " + e.Reached.String() +
		", older than the request allows: try again, or call another replica"
}

// Unwrap returns ErrStale.
func (e *StaleError) Unwrap() error { return consent.ErrStale }
