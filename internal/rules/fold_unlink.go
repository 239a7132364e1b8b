package rules

import (
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
)

// This file handles reassigned ids, as when Anna's phone number passes to Ben. The caller records
// an invalidation of all consents, followed within minutes by an unlink. The pair has one of two
// effects:
//
//   - A partial reassignment removes the attributes that support non-consent bases, such as Anna's
//     sale and contract. It happens regardless of other events between the two.
//   - A full reassignment resets the record, including Anna's opt-outs. That may allow something,
//     so it has additional conditions (see isFullReassignment).
//
// If the caller gives only a day, such as 10 July, the unlink is dated at the start of that day,
// and the invalidation at its end. The same goes for a minute. Such a reassignment is always
// partial, because an opt-out between the two may come from the new owner.

// maxReassignmentDelay is the maximum time between the global invalidation and the unlink of a
// reassignment. It keeps an audit and an unrelated unlink a year later from being mistaken for one.
const maxReassignmentDelay consent.Time = 5 * 60 * 1000

// longestDay is the length of the day on which daylight saving time ends.
const longestDay consent.Time = 25 * 60 * 60 * 1000

// zoneStep is the granularity of UTC offsets. Local midnight in any time zone is a multiple of it.
const zoneStep consent.Time = 15 * 60 * 1000

// link folds a Linked event. During a reassignment, a login may resend an existing link between the
// invalidation and the unlink. That advances the link's time, so record separately that the id was
// already linked when it was invalidated.
func (f *foldState) link(at consent.Time) {
	if f.followsInvalidation(at) && f.record.wasLinkedAtInvalidation() {
		f.raise(factSubject, invalidatedWhileLinked, f.record.allInvalidatedAt())
	}
	f.raise(factSubject, lastLinked, at)
}

// wasLinkedAtInvalidation reports whether the id has been continuously linked since before the last
// global invalidation. It is accurate only within maxReassignmentDelay of that invalidation.
func (r Record) wasLinkedAtInvalidation() bool {
	linkedAt, invalidatedAt := r.LinkedAt(), r.allInvalidatedAt()
	isLinkedAgain := r.subjectTime(invalidatedWhileLinked) == invalidatedAt
	return linkedAt != 0 && (linkedAt < invalidatedAt || isLinkedAgain)
}

// unlink ends the id's links. After a full reassignment the record keeps only the invalidation,
// because all other facts concern the former owner.
func (f *foldState) unlink(ev *event.Event) {
	wasLinked := f.record.LinkedAt() != 0
	wasFull := !ev.Timed && f.isUntimedFullReassignment()

	// An invalidation with the same timestamp sorts after the unlink, so apply it early.
	if slices.Contains(f.reassignedAtOnce, ev.OccurredAt) {
		f.raise(factKind(MarkInvalidated), 0, ev.OccurredAt)
	}

	// A legacy unlink (without Event.Timed) must keep denying everything that it denied when it was
	// written. So drop the non-consent bases if either the old or the new rule detects a
	// reassignment, but drop opt-outs only if both do.
	isReassignment := wasFull || f.followsInvalidation(ev.OccurredAt)
	isFull := f.isFullReassignment(ev.OccurredAt) && (ev.Timed || wasFull)

	// Formerly linked ids keep sharing past opt-outs if this or an earlier unlink requested that
	// (see LinkPeriods). They always do after a full reassignment, so that the former owner keeps
	// their opt-outs.
	f.drop(factSubject, lastLinked)
	f.drop(factSubject, invalidatedWhileLinked)
	sharesPast := wasLinked && (isFull || keepsPastShared(ev))
	isStillShared := f.record.HasLinks() || sharesPast

	switch {
	case isFull:
		invalidation := factKey(factKind(MarkInvalidated), 0) | uint64(f.record.allInvalidatedAt())
		f.record = append(f.record[:headerWords], invalidation)
		f.raise(factSubject, lastReassigned, ev.OccurredAt)
	case isReassignment:
		f.dropBases()
	}
	if isStillShared {
		f.raise(factSubject, lastUnlinked, ev.OccurredAt)
	}

	// If a reassignment is sent with only a day or minute, its invalidation is dated at the end of
	// that day or minute, and so is folded after this unlink. Save the unlink's time, so that
	// reassignsByDate can pair the two. Of several unlinks, keep the one whose window ends last, so
	// that a later unlink on the same day doesn't shorten the window.
	endsLater := endOfDate(ev.OccurredAt) > endOfDate(f.record.subjectTime(lastDatedUnlink))
	if !ev.LacksTime() && endsLater {
		f.raise(factSubject, lastDatedUnlink, ev.OccurredAt)
	}
}

// invalidateOrReassign folds an invalidation.
func (f *foldState) invalidateOrReassign(ev *event.Event) {
	// If the event only stands in for an unlink that a restore lost, don't advance the record's
	// invalidation time. The real invalidation already canceled the consents. A later time would
	// also cancel newer consents, and hide activity from isUsedSinceInvalidation.
	if isUnlinkPlaceholder(ev) {
		f.dropBases()
		return
	}
	f.setMarks(ev)

	// Whether the id was linked matters only for the latest invalidation, so forget it for an
	// earlier one. Otherwise the record could depend on repeated invalidations, which the history
	// loader skips.
	if f.record.subjectTime(invalidatedWhileLinked) < f.record.allInvalidatedAt() {
		f.drop(factSubject, invalidatedWhileLinked)
	}

	// If this invalidation completes a reassignment, the former owner's attributes must not allow
	// anything. Drop them even if the unlink already did, because attributes with the same
	// timestamp may be folded after it. Only blocking events are guaranteed to sort last (see
	// rank).
	if slices.Contains(f.reassignedAtOnce, ev.OccurredAt) || reassignsByDate(ev, f.record) {
		f.dropBases()
	}
}

// invalidatesAll reports whether the event invalidates all consents.
func invalidatesAll(e *event.Event) bool {
	return e.Kind == event.Invalidated && e.Scope.IsEmpty() && !isUnlinkPlaceholder(e)
}

// isUnlinkPlaceholder reports whether the event is a placeholder for an unlink lost in a restore
// (see LostReassignments).
func isUnlinkPlaceholder(e *event.Event) bool { return e.Kind == event.Invalidated && e.Timed }

// endOfDate returns the latest time that an invalidation can have if it was sent with the same day
// or minute as the unlink. For "10 July", the unlink is dated at the start of the day, and the
// invalidation at its end, or at the current time if that day is today.
func endOfDate(unlinkedAt consent.Time) consent.Time {
	if mayBeMidnight := unlinkedAt%zoneStep == 0; mayBeMidnight {
		return unlinkedAt + longestDay - 1
	}
	return unlinkedAt + maxReassignmentDelay
}

// reassignsByDate reports whether the event invalidates all consents, and completes a reassignment
// although it sorts after the unlink. That happens if both were sent with only a day or minute.
func reassignsByDate(e *event.Event, r Record) bool {
	unlinkedAt := r.subjectTime(lastDatedUnlink)
	return invalidatesAll(e) && unlinkedAt != 0 && e.OccurredAt <= endOfDate(unlinkedAt)
}

// isLateForReassignment reports whether the event is an out-of-order invalidation that may be part
// of a reassignment. Such an event requires a refold, because it must remove only the attributes
// that precede it, and it affects how later links are folded.
func isLateForReassignment(e *event.Event, r Record) bool {
	if e.OccurredAt > r.Newest() {
		return false
	}
	precedesLink := invalidatesAll(e) && e.OccurredAt < r.LinkedAt()
	return isUnlinkPlaceholder(e) || reassignsByDate(e, r) || precedesLink
}

// LostReassignments keeps reassigned ids reassigned across a restore. For each reassignment whose
// unlink isn't in survivors, the events that the restore keeps, it returns a placeholder
// invalidation. The placeholder only removes the former owner's non-consent bases, such as a sale
// or contract. The record must have been folded from history.
//
// Keeping the unlink would be simpler, but could remove opt-outs: the restore may also lose the
// events that prevented a full reassignment.
func LostReassignments(
	history []event.Event, own Record, survivors []Survivor,
) (placeholders []Survivor) {
	if own.allInvalidatedAt() == 0 {
		return nil
	}

	retractedBy := Retractions(history)
	for i := range history {
		isUnlink := history[i].Kind == event.Unlinked && isEffective(history, retractedBy, i)
		if !isUnlink || slices.ContainsFunc(survivors, func(s Survivor) bool { return s.Of == i }) {
			continue
		}

		if at := lastReassignmentBy(history, retractedBy, &history[i], own); at != 0 {
			placeholders = append(placeholders, Survivor{
				Of: i,
				Event: event.Event{
					Kind:       event.Invalidated,
					OccurredAt: at,
					Evidence:   event.Evidence{Source: "restore"},
					Timed:      true,
				},
			})
		}
	}
	return placeholders
}

// lastReassignmentBy returns the latest time at which the given unlink event, paired with an
// invalidation, fully or partially reassigned the id, or zero.
func lastReassignmentBy(
	history []event.Event, retractedBy []int, unlink *event.Event, own Record,
) (at consent.Time) {
	// Check the recorded reassignment first. A legacy unlink (without Event.Timed) may have
	// reassigned the id long after the invalidation, which the loop below would miss.
	if unlink.OccurredAt == own.ReassignedAt() {
		at = unlink.OccurredAt
	}

	for i := range history {
		if !invalidatesAll(&history[i]) || !isEffective(history, retractedBy, i) {
			continue
		}

		isInDate := !unlink.LacksTime() && history[i].OccurredAt <= endOfDate(unlink.OccurredAt)
		switch delay := unlink.OccurredAt - history[i].OccurredAt; {
		case 0 <= delay && delay <= maxReassignmentDelay:
			at = max(at, unlink.OccurredAt)
		case delay < 0 && isInDate:
			at = max(at, history[i].OccurredAt)
		}
	}
	return at
}

// allInvalidatedAt returns the time of the latest invalidation of all consents, or zero.
func (r Record) allInvalidatedAt() consent.Time {
	return consent.Time(r.fact(factKind(MarkInvalidated), 0))
}

// followsInvalidation reports whether unlinkedAt is within maxReassignmentDelay after a global
// invalidation.
func (f *foldState) followsInvalidation(unlinkedAt consent.Time) bool {
	invalidatedAt := f.record.allInvalidatedAt()
	return invalidatedAt != 0 && unlinkedAt-invalidatedAt <= maxReassignmentDelay
}

// isFullReassignment reports whether an unlink at the given time removes the former owner's
// opt-outs from the id.
func (f *foldState) isFullReassignment(unlinkedAt consent.Time) bool {
	isInBetween := func(erased ErasedSubmission) bool {
		return f.record.allInvalidatedAt() < erased.At && erased.At <= unlinkedAt
	}

	switch {
	case !f.followsInvalidation(unlinkedAt), f.record.isUsedSinceInvalidation():
		// The id wasn't reassigned, or has been active since the invalidation.
		return false
	case f.record.allInvalidatedAt() <= f.record.ReassignedAt():
		// This invalidation already caused a reassignment, so any opt-outs belong to the new owner.
		return false
	case !f.record.wasLinkedAtInvalidation():
		// The id had no link when it was invalidated, so the former owner has no other id that
		// would retain the opt-outs. A later link doesn't count, because it may be the new owner's.
		return false
	case f.c.sharedUntil(unlinkedAt) < f.record.allInvalidatedAt():
		// The former owner's other ids were unlinked before the invalidation, so they wouldn't
		// retain the latest opt-outs.
		return false
	default:
		// A consent between the invalidation and the unlink prevents a full reassignment, even if
		// it has since been removed, for example by a restore.
		return f.c.ErasedSubmissions == nil ||
			!slices.ContainsFunc(f.c.ErasedSubmissions(), isInBetween)
	}
}

// InvalidationBefore returns the time of the latest global invalidation that is close enough before
// an unlink to reassign the id, or zero.
func InvalidationBefore(unlinkedAt consent.Time, events EventsBetween) (at consent.Time) {
	for _, ev := range events(unlinkedAt-maxReassignmentDelay, unlinkedAt) {
		if invalidatesAll(&ev) {
			at = max(at, ev.OccurredAt)
		}
	}
	return at
}

// LastSharedTime returns the value to store with an unlink, which tells the fold how long the id
// stayed linked to its former owner's other ids. sharedUntil is when the last of the links that
// predate the id's invalidation ended. The caller supplies it, because the id's own history doesn't
// show when the other ids were unlinked.
func LastSharedTime(unlinkedAt, sharedUntil consent.Time) SharedTime {
	return SharedTime{
		Key: unlinkKey(unlinkedAt), At: max(sharedUntil, event.MinTime), OccurredAt: unlinkedAt,
	}
}

// sharedUntil returns the last time, up to unlinkedAt, at which this id was still linked to another
// id (see LastSharedTime).
func (c *FoldContext) sharedUntil(unlinkedAt consent.Time) consent.Time {
	return c.sharedTimeOr(unlinkedAt, unlinkKey(unlinkedAt))
}

// MayBeReassigned reports whether the id may have been reassigned: all its consents were
// invalidated at some time.
func (r Record) MayBeReassigned() bool { return r.allInvalidatedAt() != 0 }

// isUntimedFullReassignment is the legacy version of isFullReassignment, for unlinks that aren't
// Timed. It accepts any delay after the invalidation, provided that there was no link in between.
func (f *foldState) isUntimedFullReassignment() bool {
	r := f.record
	return r.LinkedAt() != 0 && r.allInvalidatedAt() > max(r.LinkedAt(), r.ReassignedAt()) &&
		!r.isUsedSinceInvalidation()
}

// isUsedSinceInvalidation reports whether the id has a consent, opt-out, restriction or use after
// the last invalidation of all consents. Any grant in the record must be newer, because the
// invalidation removed the older ones. Bounces and further invalidations don't count, because they
// don't indicate activity by a person.
func (r Record) isUsedSinceInvalidation() bool {
	invalidatedAt := r.allInvalidatedAt()
	return r.grantCount() > 0 || slices.ContainsFunc(r.facts(), func(word uint64) bool {
		kind, _, at := factOf(word)
		return (kind.isSharedAcrossIDs() || kind == factLastUsed) &&
			consent.Time(at) > invalidatedAt
	})
}

// dropBases removes the facts that support non-consent bases: the relationship, the sale, business
// status, an active contract and overriding grounds. Restrictive facts, such as the birth date or
// the end of a contract, are kept.
func (f *foldState) dropBases() {
	kept := f.record.attributes() &^ saleAnswers
	if kept.isTrue(answerContract) {
		kept &^= answerMask << answerContract
		f.drop(factSubject, contractBegan)
	}

	f.setOrDrop(factAttributes, 0, consent.Time(kept))
	if kept == 0 {
		f.drop(factSubject, attributesSince)
	}
	f.dropFacts(func(kind factKind, _ event.NameID, _ consent.Time) bool {
		return kind == factLastSale || kind == factKind(MarkGrounds)
	})
}

// reassignedAtOnce returns the timestamps that have both an unlink and a global invalidation, as
// when one write contains both.
func (s *statements) reassignedAtOnce() (instants []consent.Time) {
	var unlinkedAt map[consent.Time]bool
	for i := range s.events {
		if e := &s.events[i]; e.Kind == event.Unlinked && isEffective(s.events, s.retractedBy, i) {
			if unlinkedAt == nil {
				unlinkedAt = map[consent.Time]bool{}
			}
			unlinkedAt[e.OccurredAt] = true
		}
	}

	for i := range s.events {
		e := &s.events[i]
		if invalidatesAll(e) && unlinkedAt[e.OccurredAt] &&
			isEffective(s.events, s.retractedBy, i) {
			instants = append(instants, e.OccurredAt)
		}
	}
	return instants
}
