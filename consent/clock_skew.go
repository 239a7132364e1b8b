package consent

import "slices"

// Clocks differ. Anna subscribes, and unsubscribes a minute later in her account, whose clock is two
// minutes behind. So an opt-out ends the consents that arrived shortly before it, although they are
// dated later.
//
// For the ids that are linked on arrival, the event gets the time of such a consent for good. The
// consent may be erased or undone later, and a copy of it must not return. The event also keeps the
// time that it was sent with, which decides the rest: which ids share it, and which consents it ends
// under ids that are linked later.

// MaxClockSkew is the tolerated difference between the clocks of two systems, of which one records
// a consent and the other its withdrawal.
const MaxClockSkew Time = 5 * 60 * 1000

// SentAt returns the time that the event had before CorrectClockSkew.
func (e *Event) SentAt() Time { return e.OccurredAt - e.MovedBy }

// MayHaveSlowClock reports whether the event is an opt-out that may be later than a consent with a
// later date, given the time of its arrival.
func (e *Event) MayHaveSlowClock(arrival Time) bool {
	age := arrival - e.OccurredAt
	isRecent := age > 0 && age <= 2*MaxClockSkew
	return e.isOptOut() && !e.Undated && isRecent
}

// mayFollow reports whether an opt-out that has arrived after a consent is taken for the later one.
func mayFollow(sent, arrival, consented Time) bool {
	return consented-sent <= MaxClockSkew && arrival-consented <= MaxClockSkew
}

// CorrectClockSkew returns the event with the time that it gets on arrival, given the person's
// current record and the tenant's names. An opt-out may be dated shortly before a consent that
// arrived earlier, because another system's clock is behind. It then gets the time of that consent,
// and so ends it. The events of a list keep their dates: callers don't correct them.
func (e Event) CorrectClockSkew(r Record, n *Names, now Time) Event {
	if !e.isOptOut() || e.Undated || e.OccurredAt < MinTime {
		return e
	}

	sent := e.OccurredAt
	correct := func(_ string, at Time) {
		if mayFollow(sent, now, at) {
			e.OccurredAt = max(e.OccurredAt, at)
		}
	}
	r.eachCovered(&e, n, correct)
	if e.Kind == Erased { // it ends other facts too
		correct("", r.Newest())
	}
	return e
}

// EventsBetween returns the events of an id from one time to another that aren't retracted.
type EventsBetween func(from, until Time) []Event

// WithSlowClock returns the record of a linked id as another id sees it. Its opt-outs have the time
// of the other id's consents that they may follow. It reads events only if an opt-out is dated
// shortly before such a consent.
func (r Record) WithSlowClock(events EventsBetween, of Record, others EventsBetween, n *Names) Record {
	if of.isOfLastRelease() {
		return r
	}

	for i := range of.grantCount() {
		g := of.grant(i)
		if !r.hasOptOutBetween(g.at-MaxClockSkew, g.at-1) {
			continue
		}

		_, permission := n.Name(g.permission)
		for _, optOut := range events(g.at-MaxClockSkew, g.at-1) {
			isNear := optOut.Live && mayFollow(optOut.SentAt(), optOut.Recorded.At, g.at)
			if isNear && optOut.Covers(permission) && !arrivedAfter(others(g.at, g.at), &optOut) {
				r = r.withOptOutAt(&optOut, g.at, n)
			}
		}
	}
	return r
}

func (r Record) hasOptOutBetween(from, until Time) bool {
	return slices.ContainsFunc(r.facts(), func(word uint64) bool {
		kind, _, at := factOf(word)
		return kind.isOfPerson() && from <= Time(at) && Time(at) <= until
	})
}

// arrivedAfter reports whether it is known that the consents among some events have arrived after an
// opt-out. Events of one write have the same clock, so their dates decide.
func arrivedAfter(events []Event, optOut *Event) (isKnown bool) {
	for i := range events {
		if events[i].Kind != Granted {
			continue
		}
		if optOut.Recorded.isLaterThan(events[i].Recorded) {
			return false
		}
		isKnown = true
	}
	return isKnown
}

// withOptOutAt returns the record with a later time in the marks of an opt-out, and no other change.
func (r Record) withOptOutAt(optOut *Event, at Time, n *Names) Record {
	alone := newFoldState(nil, optOut.room(), FoldContext{Names: n})
	alone.apply(optOut)

	f := newFoldState(r, 0, r.ownContext())
	for _, word := range alone.record.facts() {
		kind, id, _ := factOf(word)
		if was := f.record.fact(kind, id); was != 0 { // otherwise it was lifted
			f.set(kind, id, max(was, uint64(at)))
		}
	}
	return f.record
}
