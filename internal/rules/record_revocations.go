package rules

import (
	"cmp"
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
)

// A revocation is an event that cancels ("lifts") a blocking event. When the records of ids A and B
// are merged, this file makes a revocation under A lift both:
//   - A's own opt-outs, including the copies that B inherits;
//   - older opt-outs that A inherits from B.

// To detect replays, a record stores the earliest time of each revocation in an entry of kind
// factSubject. The entry's id contains a hash of the event kind and Evidence.Reference, or
// Evidence.Source if there is no reference.
const (
	// Revocation entries have ids in [revocationFacts, submissionFacts).
	revocationFacts = submissionFacts >> 1
	// revocationLacksTime flags a revocation that may be a replay. The lower bits hold the
	// hash.
	revocationLacksTime = revocationFacts >> 1
	// groundsHashes is the first hash value for GroundsRecorded events. They have their own range,
	// so that an erasure can remove them and keep other revocations.
	groundsHashes = revocationLacksTime / 4 * 3
	// sourceHashes is the size of a hash range for events without a reference, which are hashed by
	// source. The range for GroundsRecorded starts at groundsHashes, and the range for other
	// revocations ends there.
	sourceHashes = 128
	// maxRevocations is the maximum number of revocation times in a record. The oldest is evicted
	// first.
	maxRevocations = 16
)

// revocations returns the facts that store the earliest time of each revocation.
func (r Record) revocations() []uint64 {
	return r.factsFrom(factKey(factSubject, revocationFacts), factKey(factSubject, submissionFacts))
}

// HasRevocations reports whether the record has a revocation of an opt-out or a restriction.
func (r Record) HasRevocations() bool {
	return slices.ContainsFunc(r.facts(), func(word uint64) bool {
		kind, id, _ := factOf(word)
		return isRevocation(kind, id)
	})
}

// isRevocation reports whether a fact records the lifting of an opt-out or restriction.
func isRevocation(kind factKind, id event.NameID) bool {
	if kind == factSubject {
		return id == lastUnsuppressed || id == lastUnrestricted
	}

	// GroundsRecorded counts too, because compelling grounds override earlier opt-outs (see
	// evaluation.applies). Deliverable doesn't, because the bounce that it lifts never applies to
	// other ids.
	return factEvents[kind] == event.ObjectionLifted || factEvents[kind] == event.GroundsRecorded
}

// keepRevocation records when a revocation was first sent, so that its replays under other ids can
// be detected. This includes retracted revocations.
func (f *foldState) keepRevocation(ev *event.Event) {
	// Skip Deliverable: like the bounce that it lifts, it never applies to other ids.
	isShared := ev.Kind.Lifts() && ev.Kind != event.Deliverable
	if !isShared {
		return
	}

	// Include the event kind in the hash, because different kinds of revocation may share a
	// reference or source.
	text := cmp.Or(ev.Evidence.Reference, ev.Evidence.Source)
	hash := event.NameID(hashOfText(text)) + event.NameID(ev.Kind)

	// Put revocations without a reference in their own id range. Unlike the others, they count as
	// replays only if the person opted out after the first was sent (see withBareRevocationDated).
	id := revocationFacts
	switch hasReference := ev.Evidence.Reference != ""; {
	case ev.Kind == event.GroundsRecorded && hasReference:
		const first = groundsHashes + sourceHashes
		id |= first + hash%(revocationLacksTime-first)
	case ev.Kind == event.GroundsRecorded:
		id |= groundsHashes + hash%sourceHashes
	case hasReference:
		id |= hash % (groundsHashes - sourceHashes)
	default:
		id |= groundsHashes - sourceHashes + hash%sourceHashes
	}

	if ev.LacksTime() || ev.Unique {
		id |= revocationLacksTime
	}
	f.rememberRevocation(id, ev.OccurredAt)
}

// isOfBareRevocation reports whether a fact id belongs to a revocation without a reference.
func isOfBareRevocation(id event.NameID) bool {
	hash := id % revocationLacksTime
	return hash >= groundsHashes-sourceHashes && hash < groundsHashes+sourceHashes
}

// isOfGrounds reports whether a fact is the mark or the revocation time of a GroundsRecorded event.
func isOfGrounds(kind factKind, id event.NameID) bool {
	isFirstTime := kind == factSubject && id >= revocationFacts && id < submissionFacts
	return kind == factKind(MarkGrounds) || (isFirstTime && id%revocationLacksTime >= groundsHashes)
}

// rememberRevocation stores a revocation's time under id, unless an earlier time is already stored.
func (f *foldState) rememberRevocation(id event.NameID, at consent.Time) {
	f.set(factSubject, id, uint64(earlier(f.record.subjectTime(id), at)))

	if known := f.record.revocations(); len(known) > maxRevocations {
		f.dropWord(oldestFact(known))
	}
}

// withRevocationsDatedBy backdates each revocation that was first sent under an alias, whose record
// is in others. That way, a replay can't lift an opt-out made in between. Revocations without a
// reference are left to WithAliases. For linked ids, the store does the same from the histories.
func (r Record) withRevocationsDatedBy(others ...Record) Record {
	for _, word := range r.revocations() {
		_, id, arrived := factOf(word)
		first := earliestOriginal(id, consent.Time(arrived), others)
		if first != 0 && !isOfBareRevocation(id) {
			r = r.withRevocationMoved(consent.Time(arrived), first)
		}
	}
	return r
}

// WithAliases returns r with the blocking events of a check's aliases merged in (see
// WithDenialsOfAll). The aliases needn't be linked. It also backdates revocations that have no
// reference and were first sent under an alias, as the store does for linked ids.
//
// For example, a CRM sends "no objection" under Anna's address every night. She objects, and the
// CRM then switches to her customer number. The event is new for that id, but must not lift the
// objection.
func (r Record) WithAliases(others []Record, t *policy.Tenant) Record {
	if len(others) == 0 {
		return r
	}

	for _, word := range r.revocations() {
		if _, id, arrived := factOf(word); isOfBareRevocation(id) {
			r = r.withBareRevocationDated(id, consent.Time(arrived), others, t)
		}
	}
	return r.WithDenialsOfAll(others, t)
}

// withBareRevocationDated handles a revocation that has no Evidence.Reference. If its source sent
// the same kind of revocation earlier under another id, it may be a replay, and is backdated to
// that earlier time.
//
// It wouldn't be a replay if the same source had sent an opt-out in between, but records don't
// store the sources of opt-outs. As an approximation, it is backdated only if another id has an
// opt-out between the two times. Always backdating would make an opt-out under a cookie id
// impossible to revoke.
func (r Record) withBareRevocationDated(
	id event.NameID, arrived consent.Time, others []Record, t *policy.Tenant,
) Record {
	first := earliestOriginal(id, arrived, others)
	isBlocked := func(other Record) bool { return other.isBlockedBetween(first, arrived, t) }
	if first == 0 || !slices.ContainsFunc(others, isBlocked) {
		return r
	}
	return r.withRevocationMoved(arrived, first)
}

// earliestOriginal returns the earliest result of originalOfRevocation for the records, or zero.
func earliestOriginal(id event.NameID, arrived consent.Time, others []Record) (first consent.Time) {
	for _, other := range others {
		first = earlier(first, other.originalOfRevocation(id, arrived))
	}
	return first
}

// originalOfRevocation searches r for an earlier occurrence of a revocation that arrived under
// another id. It returns the time of that occurrence, or zero.
func (r Record) originalOfRevocation(id event.NameID, arrived consent.Time) consent.Time {
	// A replay never has an explicit time, but the first occurrence may have had one. So look up id
	// both with and without the revocationLacksTime flag.
	first := earlier(r.subjectTime(id), r.subjectTime(id&^revocationLacksTime))
	if id&revocationLacksTime == 0 || first >= arrived {
		return 0
	}
	return first
}

// withRevocationMoved returns a copy of the record with a revocation redated. It finds the
// revocation by time: all entries that lift something at time from are changed.
func (r Record) withRevocationMoved(from, to consent.Time) Record {
	r = slices.Clone(r)
	facts := r.facts()
	for i := range facts {
		kind, name, at := factOf(facts[i])
		if isRevocation(kind, name) && consent.Time(at) == from {
			facts[i] = factKey(kind, name) | uint64(to)
		}
	}
	return r
}

// isBlockedBetween reports whether the record has a blocking event in [from, until) that is still
// in force, and that also applies to the person's other ids.
func (r Record) isBlockedBetween(from, until consent.Time, t *policy.Tenant) bool {
	return slices.ContainsFunc(r.facts(), func(word uint64) bool {
		kind, id, value := factOf(word)
		switch at := consent.Time(value); {
		case !kind.isSharedAcrossIDs() || at < from || at >= until:
			return false
		case factEvents[kind] == event.Objected:
			return !r.isLiftedWholly(MarkKind(kind), id, at, t)
		case factEvents[kind] == event.Withdrawn, factEvents[kind] == event.Refused:
			return r.isOpenWithdrawal(MarkKind(kind), id, at, t)
		default:
			// A suppression or restriction is deleted from the record when it is lifted, so any
			// that is present is in force.
			return true
		}
	})
}

// isOpenWithdrawal reports whether a withdrawal or refusal is still in force. Lifting one takes a
// revocation that names the permission or purpose (see lastLifted), so a global one (id 0) always
// counts as in force.
func (r Record) isOpenWithdrawal(
	kind MarkKind, id event.NameID, at consent.Time, t *policy.Tenant,
) bool {
	if id == 0 {
		return true
	}
	purpose, _ := tenantParts(t, id)
	return r.lastLifted(kind, policy.ScopeID{ID: id, PurposeID: cmp.Or(purpose, id)}) <= at
}

// hasOpenOptOut reports whether the record has an opt-out, or a consent's start or end date, that a
// revocation at the given time could lift.
func (r Record) hasOpenOptOut(before consent.Time, t *policy.Tenant) bool {
	if r.hasOpenObjection(before, t) {
		return true
	}

	return slices.ContainsFunc(r.facts(), func(word uint64) bool {
		kind, id, at := factOf(word)
		switch ev := factEvents[kind]; {
		case kind.isTerm(), kind == factEnded:
			// This is a consent's start or end date. The record doesn't store when it was set, so
			// assume that it was set before the revocation.
			return true
		case consent.Time(at) >= before:
			// A revocation lifts only earlier opt-outs.
			return false
		case ev == event.Withdrawn, ev == event.Refused:
			return r.isOpenWithdrawal(MarkKind(kind), id, consent.Time(at), t)
		default:
			// Count an erasure, because other ids inherit it as a global withdrawal. Suppressions,
			// restrictions, invalidations and bounces don't count: merges copy only ObjectionLifted
			// revocations, which can't lift them.
			return ev == event.Erased || (kind == factSubject && id == otherErased)
		}
	})
}

// hasOpenObjection reports whether the record has an objection before the given time that isn't
// fully lifted. Other ids inherit such an objection in full.
func (r Record) hasOpenObjection(before consent.Time, t *policy.Tenant) bool {
	return slices.ContainsFunc(r.facts(), func(word uint64) bool {
		kind, id, at := factOf(word)
		return factEvents[kind] == event.Objected && consent.Time(at) < before &&
			!r.isLiftedWholly(MarkKind(kind), id, consent.Time(at), t)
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

	// ObjectionLifted is the only kind that borrowRevocations copies, so keep all other kinds.
	f.dropFacts(func(kind factKind, id event.NameID, at consent.Time) bool {
		mayBeBorrowed := factEvents[kind] == event.ObjectionLifted && at >= first
		return mayBeBorrowed || (kind == factSubject && id == firstBorrowed)
	})
}

// mayLendRevocations reports whether borrowRevocations may copy any of the record's revocations.
func (r Record) mayLendRevocations() bool {
	// Only withdrawals and refusals (the kinds before MarkInvalidated) need a copy. Fully lifted
	// objections don't, because sharedDenials omits them.
	facts := r.facts()
	hasWithdrawals := len(facts) > 0 && facts[0] < factKey(factKind(MarkInvalidated), 0)
	if !hasWithdrawals || !slices.ContainsFunc(facts, isScopedRevocation) {
		return false
	}

	// An erasure is inherited as a withdrawal, which a copied revocation must not lift.
	return r.ErasedAt() == 0 && r.subjectTime(otherErased) == 0
}

// isScopedRevocation reports whether a fact is a revocation with a named scope. A global one can't
// lift a withdrawal (see lastLifted).
func isScopedRevocation(word uint64) bool {
	kind, id, _ := factOf(word)
	return factEvents[kind] == event.ObjectionLifted && id != 0
}

// borrowRevocations copies revocations from the other id's record, so that the withdrawals and
// refusals inherited from it are lifted here too. own is this id's record before the merge.
//
// For example, Anna unsubscribes under her address, and later revokes that. Her consents stay
// canceled under all ids, but existing-customer email is allowed again.
func (m *denialMerger) borrowRevocations(own, other Record) {
	if !other.mayLendRevocations() {
		return
	}

	for _, word := range other.facts() {
		if !isScopedRevocation(word) {
			continue
		}

		// Skip the revocation if its copy could also lift an opt-out made under this id, or part of
		// an objection of the other id. A partly lifted objection is inherited in full.
		_, _, at := factOf(word)
		liftedAt := consent.Time(at)
		if !own.hasOpenOptOut(liftedAt, m.t) && !other.hasOpenObjection(liftedAt, m.t) {
			m.borrow(word)
		}
	}
}

// borrow copies a revocation from another id. If the record is full, the opt-out stays in force.
func (m *denialMerger) borrow(revocation uint64) {
	kind, id, at := factOf(revocation)
	if at <= m.record.fact(kind, id) || !m.fits(1) {
		return
	}

	m.set(kind, id, at)
	first := earlier(m.record.subjectTime(firstBorrowed), consent.Time(at))
	m.set(factSubject, firstBorrowed, uint64(first))
}
