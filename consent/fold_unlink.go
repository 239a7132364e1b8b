package consent

import "slices"

// Anna gives up her phone number, which will pass to Ben. The caller records that as the
// invalidation of all consents, and an unlink within minutes. The pair has two effects:
//
//   - Anna's sale and contract allow nothing under the number any more. That holds whatever else
//     was recorded between the two events.
//   - The number is reassigned: its record begins anew, without Anna's opt-outs. That may allow
//     something, so it has further conditions: see isReassignment.

// maxReassignmentDelay is the longest time from the invalidation of all consents to the unlink that
// gives an id up. An audit, and a clean-up of links a year later, mean no new owner.
const maxReassignmentDelay Time = 5 * 60 * 1000

// unlink ends the id's links. After a reassignment the record keeps only the invalidation, because
// all other facts concern the former owner.
func (f *foldState) unlink(event *Event) {
	wasLinked := f.record.LinkedAt() != 0
	wasReassignment := !event.Timed && f.isUntimedReassignment()

	// An invalidation of the same instant is folded later, as all blocking events are.
	if slices.Contains(f.givenUpAtOnce, event.OccurredAt) {
		f.raise(factKind(MarkInvalidated), 0, event.OccurredAt)
	}

	// A stored unlink that isn't Timed has to deny all that it denied when it was recorded. So it
	// drops the bases if either rule says so, and the opt-outs only if both do.
	isGivenUp := wasReassignment || f.followsInvalidation(event.OccurredAt)
	isReassigned := f.isReassignment(event.OccurredAt) && (event.Timed || wasReassignment)
	if f.c.isLastRelease() {
		isGivenUp = wasReassignment
		isReassigned = wasReassignment
	}

	// The former group goes on sharing the earlier opt-outs if this unlink or an earlier unlink
	// says so: see LinkPeriods. After a reassignment the group always shares them, because the
	// former owner keeps their opt-outs. An id without a link has no group to share with.
	f.drop(factSubject, lastLinked)
	sharesPast := wasLinked && (isReassigned || event.keepsPastShared())
	isStillShared := f.record.HasLinks() || sharesPast

	switch {
	case isReassigned:
		invalidation := factKey(factKind(MarkInvalidated), 0) | uint64(f.record.allInvalidatedAt())
		f.record = append(f.record[:headerWords], invalidation)
		f.raise(factSubject, lastReassigned, event.OccurredAt)
	case isGivenUp:
		f.dropBases()
	}
	if isStillShared {
		f.raise(factSubject, lastUnlinked, event.OccurredAt)
	}
}

// allInvalidatedAt returns the time of the latest invalidation of all consents, or zero.
func (r Record) allInvalidatedAt() Time { return Time(r.fact(factKind(MarkInvalidated), 0)) }

// followsInvalidation reports whether an unlink at a time comes within minutes after the
// invalidation of all consents.
func (f *foldState) followsInvalidation(unlinkedAt Time) bool {
	invalidatedAt := f.record.allInvalidatedAt()
	return invalidatedAt != 0 && unlinkedAt-invalidatedAt <= maxReassignmentDelay
}

// isReassignment reports whether an unlink at a time takes the former owner's opt-outs off the id.
func (f *foldState) isReassignment(unlinkedAt Time) bool {
	isInBetween := func(erased ErasedForm) bool {
		return f.record.allInvalidatedAt() < erased.At && erased.At <= unlinkedAt
	}

	switch {
	case !f.followsInvalidation(unlinkedAt), f.record.isUsedSinceInvalidation():
		// The id wasn't given up, or somebody has gone on using it since the invalidation.
		return false
	case f.record.allInvalidatedAt() <= f.record.ReassignedAt():
		// The invalidation has reassigned the id before, so the opt-outs are the next owner's.
		return false
	case f.record.LinkedAt() == 0:
		// No other id would keep the opt-outs.
		return false
	default:
		// The person may have consented in between, and a restore has dropped that consent.
		return f.c.ErasedForms == nil || !slices.ContainsFunc(f.c.ErasedForms(), isInBetween)
	}
}

// isUntimedReassignment reports whether an unlink reassigns the id by the rule for an unlink that
// isn't Timed: it follows the invalidation after any time, but with no link in between. The other
// conditions have the same reasons as in isReassignment.
func (f *foldState) isUntimedReassignment() bool {
	r := f.record
	return r.LinkedAt() != 0 && r.allInvalidatedAt() > max(r.LinkedAt(), r.ReassignedAt()) &&
		!r.isUsedSinceInvalidation()
}

// isUsedSinceInvalidation reports whether the id has a consent, an opt-out, a restriction or a use
// from after the invalidation of all consents. Any grant is that new, because the invalidation has
// removed the earlier grants. A bounce or a further invalidation doesn't show that a person has the
// id.
func (r Record) isUsedSinceInvalidation() bool {
	invalidatedAt := r.allInvalidatedAt()
	return r.grantCount() > 0 || slices.ContainsFunc(r.facts(), func(word uint64) bool {
		kind, _, at := factOf(word)
		return (kind.isOfPerson() || kind == factLastUsed) && Time(at) > invalidatedAt
	})
}

// dropBases removes the facts that support a basis other than consent: the relationship, the sale,
// acting for a business, an active contract and overriding grounds. Facts that restrict stay, such
// as an age or the end of a contract.
func (f *foldState) dropBases() {
	kept := f.record.attributes() &^ saleAnswers
	if kept.isTrue(answerContract) {
		kept &^= answerMask << answerContract
		f.drop(factSubject, contractBegan)
	}

	f.setOrDrop(factAttributes, 0, Time(kept))
	if kept == 0 {
		f.drop(factSubject, firstDescribed)
	}
	f.dropFacts(func(kind factKind, _ NameID, _ Time) bool {
		return kind == factLastSale || kind == factKind(MarkGrounds)
	})
}

// givenUpAtOnce returns the instants at which the history has both an unlink and the invalidation
// of all consents, as after one write with the two events.
func (s *statements) givenUpAtOnce() (instants []Time) {
	if s.c.isLastRelease() {
		return nil
	}

	var unlinkedAt map[Time]bool
	for i := range s.events {
		if e := &s.events[i]; e.Kind == Unlinked && isEffective(s.events, s.retractedBy, i) {
			if unlinkedAt == nil {
				unlinkedAt = map[Time]bool{}
			}
			unlinkedAt[e.OccurredAt] = true
		}
	}

	for i := range s.events {
		e := &s.events[i]
		invalidatesAll := e.Kind == Invalidated && e.Scope.IsEmpty()
		if invalidatesAll && unlinkedAt[e.OccurredAt] && isEffective(s.events, s.retractedBy, i) {
			instants = append(instants, e.OccurredAt)
		}
	}
	return instants
}
