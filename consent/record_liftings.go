package consent

import (
	"cmp"
	"slices"
)

// A lifting applies to the opt-outs of the id that has it, wherever these are shared. It also applies to
// older opt-outs that its own id gets from others. This file keeps both true when records are merged.

// A record has the first times of the liftings with a reference, as it has those of forms. The number of
// such a fact has a hash of kind and reference, and whether the lifting came without a time.
const (
	liftingFacts     = formFacts >> 1 // up to formFacts
	liftingLacksTime = liftingFacts >> 1
	maxLiftings      = 16 // Of more, the oldest are forgotten.
)

func (r Record) liftings() []uint64 {
	return r.factsFrom(factKey(factSubject, liftingFacts), factKey(factSubject, formFacts))
}

// HasLiftings reports whether an event in the record lifts an opt-out or a restriction.
func (r Record) HasLiftings() bool {
	return slices.ContainsFunc(r.facts(), func(word uint64) bool {
		kind, id, _ := factOf(word)
		return isLifting(kind, id)
	})
}

// isLifting reports whether a fact is the time of an event that may lift what linked ids share.
func isLifting(kind factKind, id NameID) bool {
	if kind == factSubject {
		return id == lastUnsuppressed || id == lastUnrestricted
	}
	return factEvents[kind] == ObjectionLifted || factEvents[kind] == GroundsRecorded
}

// keepLifting makes sure that the record knows the reference of a lifting. It may be retracted.
func (f *foldState) keepLifting(e *Event) {
	isShared := e.Kind.rule().endsDenial && e.Kind != Deliverable
	if !isShared || e.Evidence.Reference == "" || f.c.isLastRelease() {
		return
	}

	id := liftingFacts | (NameID(newMark(e)&markHash)+NameID(e.Kind)<<7)%liftingLacksTime
	if e.lacksTime() {
		id |= liftingLacksTime
	}
	f.rememberLifting(id, e.OccurredAt)
}

func (f *foldState) rememberLifting(id NameID, at Time) {
	f.set(factSubject, id, uint64(earlier(f.record.subjectTime(id), at)))

	if known := f.record.liftings(); len(known) > maxLiftings {
		oldest := slices.MinFunc(known, func(a, b uint64) int {
			return cmp.Compare(a&uint64(MaxTime), b&uint64(MaxTime))
		})
		f.dropFacts(func(kind factKind, id NameID, at Time) bool {
			return factKey(kind, id)|uint64(at) == oldest
		})
	}
}

// withLiftingsDatedBy returns the record with the copies of another id's liftings at their first time.
// The store does that from the histories for linked ids. This is for the further ids of a check.
func (r Record) withLiftingsDatedBy(other Record) Record {
	for _, word := range r.liftings() {
		_, id, arrived := factOf(word)
		first := earlier(other.subjectTime(id), other.subjectTime(id&^liftingLacksTime))
		if id&liftingLacksTime == 0 || first == 0 || first >= Time(arrived) {
			continue
		}

		r = slices.Clone(r)
		facts := r.facts()
		for i := range facts {
			if kind, name, at := factOf(facts[i]); isLifting(kind, name) && at == arrived {
				facts[i] = factKey(kind, name) | uint64(first)
			}
		}
	}
	return r
}

// hasOpenOptOut reports whether a lifting at a time could take back something that the record still
// has: an opt-out, or the dates of a consent.
func (r Record) hasOpenOptOut(before Time, t *Tenant) bool {
	return r.hasOpenObjection(before, t) || slices.ContainsFunc(r.facts(), func(word uint64) bool {
		kind, id, at := factOf(word)
		switch event := factEvents[kind]; {
		case kind.isTerm(), kind == factEnded:
			return true
		case Time(at) >= before:
			return false
		case event == Withdrawn, event == Refused:
			purpose, _ := t.parts(id)
			return id == 0 || r.lastLifted(MarkKind(kind), ScopeID{id, cmp.Or(purpose, id)}) <= Time(at)
		default:
			return event == Erased || kind == factSubject && id == otherErased
		}
	})
}

// hasOpenObjection reports whether the record has an objection from before a time that isn't lifted as a
// whole. Other ids get all of it, whether or not there is a withdrawal too.
func (r Record) hasOpenObjection(before Time, t *Tenant) bool {
	return slices.ContainsFunc(r.facts(), func(word uint64) bool {
		kind, id, at := factOf(word)
		return factEvents[kind] == Objected && Time(at) < before &&
			!r.isLiftedWholly(MarkKind(kind), id, Time(at), t)
	})
}

// returnLiftings removes the liftings that may have come from other ids.
func (f *foldState) returnLiftings() {
	first := f.record.subjectTime(firstBorrowed)
	if first == 0 {
		return
	}
	f.dropFacts(func(kind factKind, id NameID, at Time) bool {
		return factEvents[kind] == ObjectionLifted && at >= first ||
			kind == factSubject && id == firstBorrowed
	})
}

// borrowLiftings adds the liftings of an id whose withdrawals or refusals were added. Anna unsubscribes
// under her address, and takes that back. Her consents have ended under all ids, but mail to existing
// customers is allowed again. A lifting is left out if it would lift anything else.
func (m *denialMerger) borrowLiftings(own, other Record) {
	withdrawals := other.factsFrom(0, factKey(factKind(MarkInvalidated), 0))
	isErased := other.ErasedAt() != 0 || other.subjectTime(otherErased) != 0
	if len(withdrawals) == 0 || isErased || m.c.isLastRelease() {
		return
	}

	for _, word := range other.facts() {
		kind, id, at := factOf(word)
		isNewer := factEvents[kind] == ObjectionLifted && id != 0 && at > m.record.fact(kind, id)
		if !isNewer || !m.fits(1) || own.hasOpenOptOut(Time(at), m.t) ||
			other.hasOpenObjection(Time(at), m.t) {
			continue
		}
		m.set(kind, id, at)
		m.set(factSubject, firstBorrowed, uint64(earlier(m.record.subjectTime(firstBorrowed), Time(at))))
	}
}
