package rules

import (
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
)

// This file corrects opt-outs for clock skew. Anna subscribes, and unsubscribes a minute later
// through a system whose clock is two minutes behind. The opt-out must still win. So it cancels
// consents that arrived shortly before it, even if their timestamps are later.
//
// This also applies to a consent under an id that is already linked when the opt-out arrives. The
// opt-out is stored with the consent's timestamp, so resending the consent can't override it, even
// after an erasure or undo. The timestamp that the caller sent is kept too (see Event.SentAt). It
// determines which linked ids the opt-out applies to, and which consents it cancels under ids that
// are linked later.

// mayFollow reports whether an opt-out that arrived after a consent is treated as the later event.
// The consent must be within MaxClockSkew of both the opt-out's timestamp and its arrival.
func mayFollow(sent, arrival, consented consent.Time) bool {
	return consented-sent <= event.MaxClockSkew && arrival-consented <= event.MaxClockSkew
}

// CorrectClockSkew returns the event with its time corrected for a slow sender clock. If an opt-out
// is dated shortly before a consent that is already in r, it is moved to the time of that consent,
// and so cancels it. Callers don't apply this correction to imported lists.
func CorrectClockSkew(e event.Event, r Record, names *event.Names, now consent.Time) event.Event {
	// Don't correct undated opt-outs, whose timestamp comes from the import rather than the
	// sender's clock. Invalid times are left to Clamped, which replaces them with the arrival time.
	if !e.IsOptOut() || e.Undated || e.OccurredAt < event.MinTime {
		return e
	}

	sent := e.OccurredAt
	correct := func(_ string, consentedAt consent.Time) {
		if mayFollow(sent, now, consentedAt) {
			e.OccurredAt = max(e.OccurredAt, consentedAt)
		}
	}
	r.eachCovered(&e, names, correct)

	// An erasure also removes attributes, so it is compared with the newest event of any kind.
	if e.Kind == event.Erased {
		correct("", r.Newest())
	}
	return e
}

// liveArrival returns the arrival time to use when correcting an opt-out for clock skew. For a
// streaming import, which may deliver rows late, it returns the sender's timestamp instead.
func liveArrival(e *event.Event) consent.Time {
	if e.Recorded.Import != 0 {
		return e.SentAt()
	}
	return e.Recorded.At
}

// EventsBetween returns an id's events in a time range, excluding retracted events.
type EventsBetween func(from, until consent.Time) []event.Event

// WithSlowClock returns r with its opt-outs corrected for clock skew against viewer, the record of
// a linked id. If an opt-out is dated shortly before one of that id's consents, but may really have
// come after it, it is moved to the consent's time. ownEvents and viewerEvents read the two ids'
// histories, and are called only if the timestamps are that close.
func (r Record) WithSlowClock(
	ownEvents EventsBetween, viewer Record, viewerEvents EventsBetween, names *event.Names,
) Record {
	for i := range viewer.grantCount() {
		g := viewer.grant(i)

		// An opt-out at or after g.at needs no correction. Check the record first, to avoid reading
		// the history.
		from, until := g.at-event.MaxClockSkew, g.at-1
		if !r.hasOptOutBetween(from, until) {
			continue
		}

		_, permission := names.Name(g.permission)
		for _, optOut := range ownEvents(from, until) {
			// Correct only opt-outs with Event.Live set, which excludes those imported from a list.
			isNear := optOut.Live && mayFollow(optOut.SentAt(), liveArrival(&optOut), g.at)
			if !isNear || !optOut.Covers(permission) {
				continue
			}

			// If the consent also arrived after the opt-out, it really is the later event.
			if !arrivedAfter(viewerEvents(g.at, g.at), &optOut) {
				r = r.withOptOutAt(&optOut, g.at, names)
			}
		}
	}
	return r
}

// hasOptOutBetween reports whether the record has a blocking event in [from, until] that is shared
// with linked ids.
func (r Record) hasOptOutBetween(from, until consent.Time) bool {
	return slices.ContainsFunc(r.facts(), func(word uint64) bool {
		kind, _, at := factOf(word)
		return kind.isSharedAcrossIDs() && from <= consent.Time(at) && consent.Time(at) <= until
	})
}

// arrivedAfter reports whether there is at least one consent among the events, and all of them
// arrived after optOut. A consent in the same write as optOut counts as arriving later: both
// timestamps come from one clock, so there is no skew to correct.
func arrivedAfter(events []event.Event, optOut *event.Event) (isKnown bool) {
	// Compare by actual arrival instead of by the import's start time, because a live import
	// receives its rows one at a time.
	arrival := optOut.Recorded
	arrival.Import = 0

	for i := range events {
		if events[i].Kind != event.Granted {
			continue
		}
		if arrival.IsLaterThan(events[i].Recorded) {
			return false
		}
		isKnown = true
	}
	return isKnown
}

// withOptOutAt returns a copy of the record in which the opt-out is moved forward to the given
// time.
func (r Record) withOptOutAt(optOut *event.Event, at consent.Time, names *event.Names) Record {
	// A record stores one timestamp per kind of opt-out and scope. Apply optOut to an empty record
	// to find out which of these timestamps it sets.
	alone := newFoldState(nil, maxAddedWords(optOut), FoldContext{Names: names})
	alone.apply(optOut)

	f := newFoldState(r, 0, r.ownContext())
	for _, word := range alone.record.facts() {
		// If r lacks this timestamp, that part of the opt-out was revoked. Don't restore it.
		kind, id, _ := factOf(word)
		if was := f.record.fact(kind, id); was != 0 {
			f.set(kind, id, max(was, uint64(at)))
		}
	}
	return f.record
}
