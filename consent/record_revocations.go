package consent

import (
	"cmp"
	"slices"
)

// A revocation is an event that lifts a blocking event. It lifts its own id's opt-outs, including
// the copies shared with other ids. It also lifts older opt-outs that its id inherits from other
// ids. This file preserves both properties when records are merged.

// A record stores the earliest time of each revocation as a factSubject entry. The entry's id
// contains a hash of the event kind and the reference, or the source if there is no reference.
const (
	// revocationFacts is the start of the id range for revocations, which ends at submissionFacts.
	revocationFacts = submissionFacts >> 1
	// revocationLacksTime flags a revocation without an explicit time. The lower bits hold the
	// hash.
	revocationLacksTime = revocationFacts >> 1
	// groundsHashes is the start of the hash range for overriding grounds. They have a separate
	// range so that an erasure can remove them, and keep other revocations.
	groundsHashes = revocationLacksTime / 4 * 3
	// sourceHashes is the number of hash values for revocations without a reference. One range of
	// this size ends at groundsHashes, and another starts there.
	sourceHashes = 128
	// maxRevocations is the maximum number of revocation times in a record. The oldest is evicted
	// first.
	maxRevocations = 16
)

// revocations returns the facts that store the earliest time of each revocation.
func (r Record) revocations() []uint64 {
	return r.factsFrom(factKey(factSubject, revocationFacts), factKey(factSubject, submissionFacts))
}

// HasLiftings reports whether the record has a revocation of an opt-out or a restriction.
func (r Record) HasLiftings() bool {
	return slices.ContainsFunc(r.facts(), func(word uint64) bool {
		kind, id, _ := factOf(word)
		return isRevocation(kind, id)
	})
}

// isRevocation reports whether a fact records the lifting of an opt-out or restriction.
func isRevocation(kind factKind, id NameID) bool {
	if kind == factSubject {
		return id == lastUnsuppressed || id == lastUnrestricted
	}

	// Overriding grounds act as a revocation, because they override earlier opt-outs (see
	// evaluation.applies). Deliverable is excluded, because bounces aren't shared.
	return factEvents[kind] == ObjectionLifted || factEvents[kind] == GroundsRecorded
}

// keepRevocation stores the earliest time of a revocation, even if it is retracted.
func (f *foldState) keepRevocation(event *Event) {
	// Bounces and deliveries aren't shared between ids.
	isShared := event.Kind.lifts() && event.Kind != Deliverable
	if !isShared {
		return
	}

	// Include the event kind in the hash, because different kinds of revocation may share a
	// reference or source.
	text := cmp.Or(event.Evidence.Reference, event.Evidence.Source)
	hash := NameID(hashOfText(text)) + NameID(event.Kind)

	// Revocations with and without a reference use separate ranges of fact ids. The latter count as
	// replays only if there is an intervening opt-out (see withBareRevocationDated).
	id := revocationFacts
	switch hasReference := event.Evidence.Reference != ""; {
	case event.Kind == GroundsRecorded && hasReference:
		const first = groundsHashes + sourceHashes
		id |= first + hash%(revocationLacksTime-first)
	case event.Kind == GroundsRecorded:
		id |= groundsHashes + hash%sourceHashes
	case hasReference:
		id |= hash % (groundsHashes - sourceHashes)
	default:
		id |= groundsHashes - sourceHashes + hash%sourceHashes
	}

	if event.lacksTime() {
		id |= revocationLacksTime
	}
	f.rememberRevocation(id, event.OccurredAt)
}

// isOfBareRevocation reports whether a fact id belongs to a revocation without a reference.
func isOfBareRevocation(id NameID) bool {
	hash := id % revocationLacksTime
	return hash >= groundsHashes-sourceHashes && hash < groundsHashes+sourceHashes
}

// isOfGrounds reports whether a fact is the mark or the revocation time of a GroundsRecorded event.
func isOfGrounds(kind factKind, id NameID) bool {
	isFirstTime := kind == factSubject && id >= revocationFacts && id < submissionFacts
	return kind == factKind(MarkGrounds) || (isFirstTime && id%revocationLacksTime >= groundsHashes)
}

// rememberRevocation stores a revocation's time under id, unless an earlier time is already stored.
func (f *foldState) rememberRevocation(id NameID, at Time) {
	f.set(factSubject, id, uint64(earlier(f.record.subjectTime(id), at)))

	if known := f.record.revocations(); len(known) > maxRevocations {
		f.dropWord(oldestFact(known))
	}
}

// withRevocationsDatedBy backdates revocations whose original is in other, so that a replay can't
// lift an intervening opt-out. It is used for aliases. For linked ids, the store does the same from
// the histories. WithFurtherIDs handles revocations without a reference.
func (r Record) withRevocationsDatedBy(other Record) Record {
	for _, word := range r.revocations() {
		_, id, arrived := factOf(word)
		first := other.originalOfRevocation(id, Time(arrived))
		if first != 0 && !isOfBareRevocation(id) {
			r = r.withRevocationMoved(Time(arrived), first)
		}
	}
	return r
}

// WithFurtherIDs applies WithDenialsOf for each alias of a check. The aliases needn't be linked. It
// also backdates this id's revocations without a reference, as the store does for linked ids.
//
// Each night the CRM sends "no objection" under Anna's address. She objects, and the CRM begins to
// send the same under her customer number. That must not lift the objection.
func (r Record) WithFurtherIDs(others []Record, t *Tenant) Record {
	if len(others) == 0 {
		return r
	}

	for _, word := range r.revocations() {
		if _, id, arrived := factOf(word); isOfBareRevocation(id) {
			r = r.withBareRevocationDated(id, Time(arrived), others, t)
		}
	}
	for _, other := range others {
		r = r.WithDenialsOf(other, t)
	}
	return r
}

// withBareRevocationDated backdates a revocation without a reference to when its source first sent
// that kind of revocation under another id.
//
// A revocation that follows an opt-out from the same source isn't a replay, but records don't store
// the sources of opt-outs. As an approximation, the revocation is treated as a replay only if
// another id has an intervening opt-out. Otherwise an opt-out under a cookie id could never be
// revoked.
func (r Record) withBareRevocationDated(
	id NameID, arrived Time, others []Record, t *Tenant,
) Record {
	var first Time
	for _, other := range others {
		first = earlier(first, other.originalOfRevocation(id, arrived))
	}

	isBlocked := func(other Record) bool { return other.isBlockedBetween(first, arrived, t) }
	if first == 0 || !slices.ContainsFunc(others, isBlocked) {
		return r
	}
	return r.withRevocationMoved(arrived, first)
}

// originalOfRevocation searches r for an earlier occurrence of a revocation that arrived under
// another id. It returns the time of that occurrence, or zero.
func (r Record) originalOfRevocation(id NameID, arrived Time) Time {
	// Look up the fact both with and without the revocationLacksTime flag, because the original may
	// have had an explicit time. Only a revocation without an explicit time can be a replay.
	first := earlier(r.subjectTime(id), r.subjectTime(id&^revocationLacksTime))
	if id&revocationLacksTime == 0 || first >= arrived {
		return 0
	}
	return first
}

// withRevocationMoved returns a copy of the record with a revocation's time changed. The
// revocation's marks are identified by their timestamp.
func (r Record) withRevocationMoved(from, to Time) Record {
	r = slices.Clone(r)
	facts := r.facts()
	for i := range facts {
		if kind, name, at := factOf(facts[i]); isRevocation(kind, name) && Time(at) == from {
			facts[i] = factKey(kind, name) | uint64(to)
		}
	}
	return r
}

// isBlockedBetween reports whether the record has a shared, unlifted blocking event in [from,
// until).
func (r Record) isBlockedBetween(from, until Time, t *Tenant) bool {
	return slices.ContainsFunc(r.facts(), func(word uint64) bool {
		kind, id, value := factOf(word)
		switch at := Time(value); {
		case !kind.isSharedAcrossIDs() || at < from || at >= until:
			return false
		case factEvents[kind] == Objected:
			return !r.isLiftedWholly(MarkKind(kind), id, at, t)
		case factEvents[kind] == Withdrawn, factEvents[kind] == Refused:
			return r.isOpenWithdrawal(MarkKind(kind), id, at, t)
		default:
			// Lifting a suppression or restriction deletes its fact, so this one is in force.
			return true
		}
	})
}

// isOpenWithdrawal reports whether a withdrawal or refusal is still in force. Only a scoped
// revocation can lift one (see lastLifted), so a global opt-out is always treated as in force.
func (r Record) isOpenWithdrawal(kind MarkKind, id NameID, at Time, t *Tenant) bool {
	if id == 0 {
		return true
	}
	purpose, _ := t.parts(id)
	return r.lastLifted(kind, ScopeID{id, cmp.Or(purpose, id)}) <= at
}

// hasOpenOptOut reports whether the record has an opt-out, or a consent's start or end date, that a
// revocation at the given time could lift.
func (r Record) hasOpenOptOut(before Time, t *Tenant) bool {
	if r.hasOpenObjection(before, t) {
		return true
	}

	return slices.ContainsFunc(r.facts(), func(word uint64) bool {
		kind, id, at := factOf(word)
		switch event := factEvents[kind]; {
		case kind.isTerm(), kind == factEnded:
			// The record doesn't store when a start or end date was set, so assume that the
			// revocation could lift it.
			return true
		case Time(at) >= before:
			// A revocation lifts only earlier opt-outs.
			return false
		case event == Withdrawn, event == Refused:
			return r.isOpenWithdrawal(MarkKind(kind), id, Time(at), t)
		default:
			// An erasure acts as a global withdrawal for other ids. The remaining blocking events
			// are irrelevant, because merges copy only ObjectionLifted marks, which don't lift
			// suppressions, restrictions, invalidations or bounces.
			return event == Erased || (kind == factSubject && id == otherErased)
		}
	})
}

// hasOpenObjection reports whether the record has an objection before the given time that isn't
// fully lifted. Other ids inherit such an objection in full.
func (r Record) hasOpenObjection(before Time, t *Tenant) bool {
	return slices.ContainsFunc(r.facts(), func(word uint64) bool {
		kind, id, at := factOf(word)
		return factEvents[kind] == Objected && Time(at) < before &&
			!r.isLiftedWholly(MarkKind(kind), id, Time(at), t)
	})
}

// dropBorrowedRevocations removes revocations that may have been copied from other ids. The record
// stores only the time of the first copy, so the id's own later revocations are removed too, which
// fails closed.
func (f *foldState) dropBorrowedRevocations() {
	first := f.record.subjectTime(firstBorrowed)
	if first == 0 {
		return
	}

	// Drop only ObjectionLifted marks, because merges copy no other revocations (see
	// borrowRevocations).
	f.dropFacts(func(kind factKind, id NameID, at Time) bool {
		mayBeBorrowed := factEvents[kind] == ObjectionLifted && at >= first
		return mayBeBorrowed || (kind == factSubject && id == firstBorrowed)
	})
}

// borrowRevocations copies the revocations of the other id's withdrawals and refusals. Anna
// unsubscribes under her address, and later revokes that. Her consents stay canceled under all ids,
// but existing-customer email is allowed again. own is this id's record before the merge.
func (m *denialMerger) borrowRevocations(own, other Record) {
	// Revocations need copying only if the other id has withdrawals or refusals (the first two fact
	// kinds), because sharedDenials omits fully lifted objections. Copy nothing after an erasure:
	// it is merged as a withdrawal, which a copied revocation must not lift.
	withdrawals := other.factsFrom(0, factKey(factKind(MarkInvalidated), 0))
	isErased := other.ErasedAt() != 0 || other.subjectTime(otherErased) != 0
	if len(withdrawals) == 0 || isErased {
		return
	}

	// Only a scoped revocation can lift a withdrawal (see lastLifted). If the record is full,
	// nothing is copied, which fails closed.
	for _, word := range other.facts() {
		kind, id, at := factOf(word)
		isScopedRevocation := factEvents[kind] == ObjectionLifted && id != 0
		if !isScopedRevocation || at <= m.record.fact(kind, id) || !m.fits(1) {
			continue
		}

		// Don't copy a revocation that could lift too much: one of this id's own opt-outs, or part
		// of an objection that this id inherits in full.
		liftedAt := Time(at)
		if own.hasOpenOptOut(liftedAt, m.t) || other.hasOpenObjection(liftedAt, m.t) {
			continue
		}

		m.set(kind, id, at)
		first := earlier(m.record.subjectTime(firstBorrowed), liftedAt)
		m.set(factSubject, firstBorrowed, uint64(first))
	}
}
