package consent

import (
	"cmp"
	"slices"
)

// A revocation is an event that ends a blocking event. It applies to the opt-outs of the id that
// has it, wherever these are shared. It also applies to older opt-outs that its own id gets from
// other ids. This file keeps both true when records are merged.

// A record has the first times of revocations, as it has the times of submissions. The number of
// such a fact under factSubject has a hash of kind and reference, or else of kind and source.
const (
	// revocationFacts is the first of these numbers. The range ends at submissionFacts.
	revocationFacts = submissionFacts >> 1
	// revocationLacksTime is the bit of a revocation without a time of its own. The hash is below
	// it.
	revocationLacksTime = revocationFacts >> 1
	// groundsHashes is the first hash of overriding grounds. The hashes of other revocations are
	// below it, so that an erasure can tell them apart.
	groundsHashes = revocationLacksTime / 4 * 3
	// sourceHashes is the number of hashes of sources, on either side of groundsHashes. They are
	// for the events without a reference.
	sourceHashes = 128
	// maxRevocations is the number of such facts in a record. Beyond it, the oldest are forgotten.
	maxRevocations = 16
)

// revocations returns the facts with the first times of revocations.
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

// isRevocation reports whether a fact is the time of an event that may lift a blocking event which
// linked ids share.
func isRevocation(kind factKind, id NameID) bool {
	if kind == factSubject {
		return id == lastUnsuppressed || id == lastUnrestricted
	}

	// Overriding grounds act as a revocation, because they override earlier opt-outs: see
	// evaluation.applies. The end of a bounce is left out, because a bounce concerns one id.
	return factEvents[kind] == ObjectionLifted || factEvents[kind] == GroundsRecorded
}

// keepRevocation makes sure that the record knows the first time of a revocation, retracted or not.
func (f *foldState) keepRevocation(event *Event) {
	// A bounce concerns one id, and so does its end.
	isShared := event.Kind.lifts() && event.Kind != Deliverable
	if !isShared {
		return
	}

	// The kind is mixed in, because revocations of two kinds may have one reference or source.
	text := cmp.Or(event.Evidence.Reference, event.Evidence.Source)
	hash := NameID(hashOfText(text)) + NameID(event.Kind)

	// The range of the number shows whether the revocation had a reference. A revocation without
	// one is taken for a replay only beside an opt-out: see withBareRevocationDated.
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

// isOfBareRevocation reports whether a number is that of a revocation without a reference.
func isOfBareRevocation(id NameID) bool {
	hash := id % revocationLacksTime
	return hash >= groundsHashes-sourceHashes && hash < groundsHashes+sourceHashes
}

// isOfGrounds reports whether a fact is the mark of overriding grounds, or their first time.
func isOfGrounds(kind factKind, id NameID) bool {
	isFirstTime := kind == factSubject && id >= revocationFacts && id < submissionFacts
	return kind == factKind(MarkGrounds) || (isFirstTime && id%revocationLacksTime >= groundsHashes)
}

// rememberRevocation keeps the first time of a revocation under its number.
func (f *foldState) rememberRevocation(id NameID, at Time) {
	f.set(factSubject, id, uint64(earlier(f.record.subjectTime(id), at)))

	if known := f.record.revocations(); len(known) > maxRevocations {
		f.dropWord(oldestFact(known))
	}
}

// withRevocationsDatedBy returns the record with the replays of another id's revocations at their
// first time, so that a replay lifts no opt-out that came in between. For linked ids, the store
// does that from the histories. This method is for the aliases of a check. Revocations without a
// reference are left to WithFurtherIDs.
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

// WithFurtherIDs is WithDenialsOf for the aliases that a check names, which needn't be linked. It
// also dates this id's revocations without a reference, as the store does for linked ids.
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

// withBareRevocationDated gives a revocation without a reference the time at which its source first
// sent that kind of revocation under another id.
//
// A record doesn't show the source of an opt-out, which may make a revocation new. So the
// revocation is taken for a replay only while another id has an opt-out from in between. Otherwise
// nobody could opt out under a cookie, and take that back.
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

// originalOfRevocation returns the first time of a revocation that another id got later, or zero.
func (r Record) originalOfRevocation(id NameID, arrived Time) Time {
	// The original may have had a time of its own, or not. But only a revocation without such a
	// time can be a replay: any other revocation applies from the time that it states.
	first := earlier(r.subjectTime(id), r.subjectTime(id&^revocationLacksTime))
	if id&revocationLacksTime == 0 || first >= arrived {
		return 0
	}
	return first
}

// withRevocationMoved returns a copy of the record in which a revocation has another time. The
// marks that the revocation has set are known only by their time.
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

// isBlockedBetween reports whether the record has a blocking event from between two times that
// applies to other ids, and isn't lifted.
func (r Record) isBlockedBetween(from, until Time, t *Tenant) bool {
	return slices.ContainsFunc(r.facts(), func(word uint64) bool {
		kind, id, value := factOf(word)
		switch at := Time(value); {
		case !kind.isOfPerson() || at < from || at >= until:
			return false
		case factEvents[kind] == Objected:
			return !r.isLiftedWholly(MarkKind(kind), id, at, t)
		case factEvents[kind] == Withdrawn, factEvents[kind] == Refused:
			return r.isOpenWithdrawal(MarkKind(kind), id, at, t)
		default:
			// A lifted suppression or restriction has left the record.
			return true
		}
	})
}

// isOpenWithdrawal reports whether a withdrawal or refusal over a name isn't lifted. Only a
// revocation under a name lifts it: see lastLifted. So an opt-out from everything is taken as open,
// whatever was lifted since.
func (r Record) isOpenWithdrawal(kind MarkKind, id NameID, at Time, t *Tenant) bool {
	if id == 0 {
		return true
	}
	purpose, _ := t.parts(id)
	return r.lastLifted(kind, ScopeID{id, cmp.Or(purpose, id)}) <= at
}

// hasOpenOptOut reports whether a revocation at a time could take back something that the record
// still has: an opt-out, or the dates of a consent.
func (r Record) hasOpenOptOut(before Time, t *Tenant) bool {
	if r.hasOpenObjection(before, t) {
		return true
	}

	return slices.ContainsFunc(r.facts(), func(word uint64) bool {
		kind, id, at := factOf(word)
		switch event := factEvents[kind]; {
		case kind.isTerm(), kind == factEnded:
			// The value is a start or an end, and doesn't say when the person set it.
			return true
		case Time(at) >= before:
			// A revocation takes back only the opt-outs before it.
			return false
		case event == Withdrawn, event == Refused:
			return r.isOpenWithdrawal(MarkKind(kind), id, Time(at), t)
		default:
			// An erasure is a withdrawal from everything for the person's other ids. The remaining
			// blocking events don't matter: only revocations of objections are borrowed, and they
			// lift no suppression, restriction, invalidation or bounce.
			return event == Erased || (kind == factSubject && id == otherErased)
		}
	})
}

// hasOpenObjection reports whether the record has an objection from before a time that isn't lifted
// as a whole. Other ids get all of that objection, whether or not there is a withdrawal too.
func (r Record) hasOpenObjection(before Time, t *Tenant) bool {
	return slices.ContainsFunc(r.facts(), func(word uint64) bool {
		kind, id, at := factOf(word)
		return factEvents[kind] == Objected && Time(at) < before &&
			!r.isLiftedWholly(MarkKind(kind), id, Time(at), t)
	})
}

// returnRevocations removes the revocations that may have come from other ids. The record has only
// the time of the first such revocation, so the id's own later revocations go too. That can only
// deny.
func (f *foldState) returnRevocations() {
	first := f.record.subjectTime(firstBorrowed)
	if first == 0 {
		return
	}

	// Only revocations of objections are ever borrowed: see borrowRevocations.
	f.dropFacts(func(kind factKind, id NameID, at Time) bool {
		mayBeBorrowed := factEvents[kind] == ObjectionLifted && at >= first
		return mayBeBorrowed || (kind == factSubject && id == firstBorrowed)
	})
}

// borrowRevocations adds the revocations of an id whose withdrawals or refusals were added. Anna
// unsubscribes under her address, and takes that back. Her consents have ended under all ids, but
// mail to existing customers is allowed again. own is this id's record before the merge.
func (m *denialMerger) borrowRevocations(own, other Record) {
	// Withdrawals and refusals are the first two kinds of fact. Only they need a borrowed
	// revocation, because sharedDenials leaves out a lifted objection. An erasure is a withdrawal
	// here, too, and a borrowed revocation must not lift it.
	withdrawals := other.factsFrom(0, factKey(factKind(MarkInvalidated), 0))
	isErased := other.ErasedAt() != 0 || other.subjectTime(otherErased) != 0
	if len(withdrawals) == 0 || isErased {
		return
	}

	// Only a revocation under a name can lift a withdrawal: see lastLifted. A full record borrows
	// none, which can only deny.
	for _, word := range other.facts() {
		kind, id, at := factOf(word)
		isScopedRevocation := factEvents[kind] == ObjectionLifted && id != 0
		if !isScopedRevocation || at <= m.record.fact(kind, id) || !m.fits(1) {
			continue
		}

		// A revocation is left out if it would lift anything else: an opt-out of this id, or a part
		// of an objection that this id gets as a whole.
		liftedAt := Time(at)
		if own.hasOpenOptOut(liftedAt, m.t) || other.hasOpenObjection(liftedAt, m.t) {
			continue
		}

		m.set(kind, id, at)
		first := earlier(m.record.subjectTime(firstBorrowed), liftedAt)
		m.set(factSubject, firstBorrowed, uint64(first))
	}
}
