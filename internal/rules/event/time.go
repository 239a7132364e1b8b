package event

import (
	"slices"

	"github.com/consentd/consentd/consent"
)

// This file corrects opt-outs for clock skew. Anna subscribes, and unsubscribes a minute later
// through a system whose clock is two minutes behind. The opt-out must still win. So it cancels
// consents that arrived shortly before it, even if their timestamps are later.
//
// This also applies to a consent under an id that is already linked when the opt-out arrives. The
// opt-out is stored with the consent's timestamp, so resending the consent can't override it, even
// after an erasure or undo. The timestamp that the caller sent is kept too (see SentAt). It
// determines which linked ids the opt-out applies to, and which consents it cancels under ids that
// are linked later.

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

// The range of event times. Other times don't fit into a record.
const (
	MinTime consent.Time = 1
	MaxTime consent.Time = 1<<43 - 1 // in the year 2248
)
