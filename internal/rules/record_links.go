package rules

import (
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
)

// LinkedAt returns the time of the id's latest link, or zero if it isn't linked.
func (r Record) LinkedAt() consent.Time { return r.subjectTime(lastLinked) }

// subjectTime returns the factSubject timestamp with the given id, or zero.
func (r Record) subjectTime(id event.NameID) consent.Time {
	// Skip the search if the last fact sorts before this key, as it does in most records.
	if facts := r.facts(); len(facts) == 0 || facts[len(facts)-1] < factKey(factSubject, id) {
		return 0
	}
	return consent.Time(r.fact(factSubject, id))
}

// HasLinks reports whether the id is linked, or still shares blocking events with former links.
func (r Record) HasLinks() bool { return r.LinkedAt() != 0 || r.subjectTime(lastUnlinked) != 0 }

// ReassignedAt returns the time of the id's last full reassignment, or zero. Since then, the id has
// belonged to someone else, without the former owner's opt-outs.
func (r Record) ReassignedAt() consent.Time { return r.subjectTime(lastReassigned) }

// LinkPeriod holds an id's links between two consecutive unlinks.
type LinkPeriod struct {
	// Sets has one entry per link, which lists the linked ids.
	Sets [][]event.Pseudonym
	// Until is the time up to which the ids share blocking events. It is MaxTime for the current
	// links, and zero if they share nothing any more.
	Until consent.Time

	// anewAt is when the id was linked again after the previous unlink. It is zero unless the id is
	// known to have had no link in between.
	anewAt consent.Time
}

// Has reports whether p contains a link between exactly these ids.
func (p LinkPeriod) Has(ids []event.Pseudonym) bool {
	return slices.ContainsFunc(p.Sets,
		func(set []event.Pseudonym) bool { return slices.Equal(set, ids) })
}

// LinkedAnewAt returns when the id was linked again after the previous unlink. It returns zero
// unless that link has exactly the given ids, and no other link can have come between the two
// events.
func (p LinkPeriod) LinkedAnewAt(ids []event.Pseudonym) consent.Time {
	if p.anewAt == 0 || !slices.Equal(p.Sets[0], ids) {
		return 0
	}
	return p.anewAt
}

// maxUnlinkDelay is the maximum arrival delay for an unlink to be marked Prompt.
const maxUnlinkDelay consent.Time = 10 * 1000

// NoteLinkArrival records whether an unlink arrived without delay (e.Prompt), and whether a link
// arrived while the id had none (e.Anew). r is the id's record before the event. Neither flag can
// be derived later, because the history drops intermediate replays of a link, and an undo or
// restore may remove more.
func NoteLinkArrival(e *event.Event, r Record, arrival consent.Time) {
	// Set neither flag on an out-of-order event. The history omits duplicate Linked events, so it
	// can't tell whether the id was linked at an earlier time.
	isInOrder := e.OccurredAt >= r.Newest()
	e.Anew = e.Kind == event.Linked && isInOrder && r.LinkedAt() == 0

	// An unlink must also be recent. It may only appear to be in order, because earlier releases
	// dropped duplicate Linked events without updating the record. An unlink with an explicit time
	// never qualifies, because its meaning must not depend on arrival order.
	isRecent := e.Stamped && arrival-e.OccurredAt <= maxUnlinkDelay
	e.Prompt = e.Kind == event.Unlinked && isInOrder && isRecent
}

// hasRetractedLink reports whether the history has a retracted link. If so, links may be missing
// from the history: one that is still valid may have been dropped as a duplicate of the retracted
// one.
func hasRetractedLink(history []event.Event, retractedBy []int) bool {
	for i := range history {
		if history[i].Kind == event.Linked && isRetractedAt(retractedBy, i) {
			return true
		}
	}
	return false
}

// keepsPastShared reports whether blocking events from before this unlink still apply to the
// formerly linked ids.
func keepsPastShared(e *event.Event) bool { return e.UnlinkMode() == event.LeaveAndShare }

// LinkPeriods groups the history's unretracted links into periods separated by unlinks, newest
// first. The first period holds the current links. r must be the id's own record.
func (r Record) LinkPeriods(history []event.Event) []LinkPeriod {
	periods := []LinkPeriod{{Until: event.MaxTime}}
	history = withReplacedLinks(history)
	retractedBy := Retractions(history)
	mayLackLinks := hasRetractedLink(history, retractedBy)
	// mayBeginAnew is true after an unlink that arrived without delay, until the next link.
	mayBeginAnew := false

	// An id may have thousands of periods, so their Sets slices share one backing array.
	sets := make([][]event.Pseudonym, 0, len(history))

	for _, i := range inOrder(history) {
		if !isEffective(history, retractedBy, i) {
			continue
		}
		ev := &history[i]
		current := &periods[len(periods)-1]

		switch ev.Kind {
		case event.Linked:
			if mayBeginAnew && ev.Anew {
				current.anewAt = ev.OccurredAt
			}
			mayBeginAnew = false
			sets = append(sets, ev.Linked)
			current.Sets = slices.Clip(sets[len(sets)-len(current.Sets)-1:])
		case event.Unlinked:
			mayBeginAnew = ev.Prompt && !mayLackLinks

			// A reassignment removes the former owner's opt-outs from this record. Keep sharing
			// them over all earlier links, so that they still apply to the former owner's other
			// ids.
			isShared := keepsPastShared(ev) || ev.OccurredAt <= r.ReassignedAt()

			// A legacy unlink (Dissolve) also disconnects the other ids from each other, so discard
			// all links since the previous unlink.
			if !isShared && ev.UnlinkMode() == event.Dissolve {
				*current = LinkPeriod{Until: event.MaxTime}
				continue
			}

			// Keep the period even if it no longer shares blocking events, because its links still
			// connect the other ids to each other.
			current.Until = 0
			if isShared {
				current.Until = ev.OccurredAt
			}
			periods = append(periods, LinkPeriod{Until: event.MaxTime})
		}
	}

	slices.Reverse(periods)
	return periods
}

// SharesUntil reports whether an event of this id applies to formerly linked ids, given the time at
// which the link ended.
func (r Record) SharesUntil(until consent.Time, ev *event.Event) bool {
	switch {
	case ev.Kind == event.Unlinked:
		// Share only earlier unlinks, not the one that ended the link. If that one gave the id to a
		// new owner, folding it would drop the opt-outs that the formerly linked ids must keep.
		return ev.OccurredAt < until
	case ev.SentAt() <= until, ev.Kind.ChangesLinks():
		// Use the original timestamp of an opt-out that was corrected for clock skew (see
		// clock_skew.go). Retractions are always included, because they may cancel a shared
		// opt-out. Later links are included too, but add no blocking events.
		return true
	}

	// Revocations and guardian authorizations are shared even after the unlink, so that they reach
	// the ids that inherited the opt-out or refusal. They aren't shared if the id was reassigned
	// between the unlink and the event, because they then come from a different person.
	lifts := ev.Kind.EndsDenial() || isGuardianAuthorisation(&ev.Attributes)
	isSameOwner := until > r.ReassignedAt() || ev.OccurredAt < r.ReassignedAt()
	return lifts && isSameOwner
}

// FoldShared returns a record of the blocking events that this id still shares with formerly linked
// ids. until is the time at which the link ended, and r is the id's own record.
func (r Record) FoldShared(history []event.Event, until consent.Time, c FoldContext) Record {
	c.Rules = r.ownContext().Rules
	shared := slices.DeleteFunc(slices.Clone(history), func(e event.Event) bool {
		return !r.SharesUntil(until, &e)
	})

	return sharedPartOf(FoldHistory(shared, c), c)
}

// Shared is a shortcut for FoldShared that uses the record instead of the history. It is valid only
// if the id was never reassigned, and all its events except unlinks apply to the formerly linked
// ids (see SharesUntil).
func (r Record) Shared() Record { return sharedPartOf(r, r.ownContext()) }

// sharedPartOf reduces a record to the facts that are shared with formerly linked ids.
func sharedPartOf(r Record, c FoldContext) Record {
	// Reuse the erasure code to strip consents and attributes. With time 0, it records no erasure.
	f := newFoldState(r, 0, c)
	f.erase(0)

	// Drop invalidations: they apply only to this id, but would also invalidate a consent replayed
	// under another id (see backdate). Drop the per-subject timestamps that aren't blocking events,
	// whose ids are above otherErased. Keep the times of form submissions, which are needed to
	// backdate replays.
	f.dropFacts(func(kind factKind, id event.NameID, _ consent.Time) bool {
		isSubmission := id >= submissionFacts && id < residenceFacts
		isOwnTime := kind == factSubject && id > otherErased && !isSubmission
		return kind == factKind(MarkInvalidated) || isOwnTime
	})
	return f.record
}
