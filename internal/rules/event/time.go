package event

import (
	"slices"

	"github.com/consentd/consentd/consent"
)

// The range of event times. Other times don't fit into a record.
const (
	MinTime consent.Time = 1
	MaxTime consent.Time = 1<<43 - 1 // in the year 2248
)

// Clamped returns a copy of the event with a valid time. If OccurredAt is unset, out of range or
// after the leader's timestamp, it is replaced with that timestamp.
func (e Event) Clamped(stamp consent.Time) Event {
	if e.OccurredAt < MinTime || e.OccurredAt > stamp {
		e.OccurredAt = stamp
	}
	return e
}

// firstTime is 1980-01-01. Earlier timestamps are assumed to be bugs in the sender, such as an
// unset value or seconds instead of milliseconds.
const firstTime consent.Time = 315_532_800_000

// WithPlausibleTime returns a copy of the event that treats a timestamp before 1980 as invalid. A
// blocking event loses the timestamp, and Clamped later substitutes its arrival time. An event that
// may grant a permission is adjusted so that it can't override an opt-out.
func (e Event) WithPlausibleTime() Event {
	if e.OccurredAt == 0 || e.OccurredAt >= firstTime {
		return e
	}

	// Date a revocation to 1980, so that it predates every real opt-out and can't lift one.
	if e.Kind.EndsDenial() {
		e.OccurredAt = firstTime
		return e
	}

	// Mark an event that may grant a permission as Undated, so that it can't override an opt-out.
	e.OccurredAt = 0
	e.Undated = e.Undated || e.MayAllow()
	return e
}

// MaxClockSkew is the maximum tolerated skew between the system that records a consent and the
// system that records its withdrawal.
const MaxClockSkew consent.Time = 5 * 60 * 1000

// SentAt returns the event's original timestamp, before any clock skew correction.
func (e *Event) SentAt() consent.Time { return e.OccurredAt - e.MovedBy }

// MayHaveSlowClock reports whether the event is an opt-out that is recent enough, at the given
// arrival time, to be eligible for clock skew correction.
func (e *Event) MayHaveSlowClock(arrival consent.Time) bool {
	// The maximum age is twice MaxClockSkew, because mayFollow allows that much skew between the
	// opt-out and the consent, and again between the consent and the opt-out's arrival.
	//
	// An opt-out whose timestamp is its arrival time needs no correction: it already cancels all
	// consents that arrived earlier. One that was imported without a date has the import's
	// timestamp, which says nothing about the sender's clock.
	age := arrival - e.OccurredAt
	isRecent := age > 0 && age <= 2*MaxClockSkew
	return e.IsOptOut() && !e.Undated && isRecent
}

// FromStream returns an event of a live (streaming) import, moved to the time that CorrectClockSkew
// computed. It sets Event.Live on dated opt-outs of any age, because a stream may deliver them
// late.
func (e Event) FromStream(corrected consent.Time) Event {
	// An undated opt-out carries the import's timestamp, which says nothing about the sender's
	// clock.
	if e.IsOptOut() && !e.Undated {
		e.Live = true
		e.MovedBy = corrected - e.OccurredAt
	}
	e.OccurredAt = corrected
	return e
}

// MayFollowInStream reports whether e is an opt-out, and other is a matching consent dated at most
// MaxClockSkew later. If a live import delivers such an opt-out after the consent, the opt-out
// wins.
func (e *Event) MayFollowInStream(other *Event) bool {
	lead := other.OccurredAt - e.OccurredAt
	isNear := 0 < lead && lead <= MaxClockSkew
	return isNear && e.IsOptOut() && other.Kind == Granted &&
		slices.ContainsFunc(other.Scope.Permissions, e.Covers)
}

// LacksTime reports whether the event has no explicit time, so that OccurredAt only reflects when
// it was sent or imported.
func (e *Event) LacksTime() bool { return e.Stamped || e.Undated }
