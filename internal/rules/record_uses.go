package rules

import (
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
)

// A single-use consent is consumed under every id that has a copy of it. Anna asks for one call,
// and the CRM records that consent under both her address and her customer number. After a call
// under one id, the other must not allow a second. So WithDenialsOf ends consents that were used
// under the other id. This matters only for permissions that set "once".

// isUsed reports whether the grant at index may have been used. A Used event identifies its consent
// by the proof reference, such as a form id. Without a reference, it may consume any earlier
// consent, depending on the policy.
func (r Record) isUsed(index int) bool {
	permission := r.grant(index).permission
	first, _ := r.grantsOf(permission)

	var space grantBuffer
	thisAndLater := r.limitedGrants(space[:0], permission)[index-first:]

	// Check the use counts of later grants too: a use without a reference is counted on the newest
	// grant at that time, but may have consumed this one. The ended flag applies only to its own
	// grant.
	return thisAndLater[0].ended ||
		slices.ContainsFunc(thisAndLater, func(g limitedGrant) bool { return g.uses > 0 })
}

// hasSameUses reports whether usedUnder returns the same result for both records. The records must
// contain the same consents and references.
func (r Record) hasSameUses(other Record) bool {
	for i := range r.grantCount() {
		if r.isUsed(i) != other.isUsed(i) {
			return false
		}
	}
	return slices.Equal(r.comparedUses(), other.comparedUses())
}

// comparedUses returns the last-use times (factLastUsed) that can affect isUsedUnder. If the record
// stores when any form was submitted, all of them can (see hasUsedOriginal). Otherwise only those
// of permissions without a grant can (see hasUseWithoutConsent).
func (r Record) comparedUses() []uint64 {
	return slices.DeleteFunc(slices.Clone(r.factsOf(factLastUsed)), func(word uint64) bool {
		_, id, _ := factOf(word)
		first, end := r.grantsOf(id)
		return first < end && len(r.submissionTimes()) == 0
	})
}

// usedUnder returns the indexes of the consents that were used under another id. matcher may be
// nil.
func (r Record) usedUnder(other Record, matcher *submissionMatcher) (used []int) {
	// Uses are stored as facts, so a record without facts has none.
	if len(other.facts()) == 0 {
		return nil
	}

	for i := range r.grantCount() {
		if r.isUsedUnder(other, i, matcher) {
			used = append(used, i)
		}
	}
	return used
}

// isUsedUnder reports whether r's consent at index was used according to other, the record of
// another id. That includes the use of an earlier or later copy of the same consent.
func (r Record) isUsedUnder(other Record, index int, matcher *submissionMatcher) bool {
	if matcher != nil {
		return matcher.isUsed(r, other, index)
	}

	consent := r.grant(index)
	hash := r.referenceHashOf(consent)
	switch {
	case other.hasUseWithoutConsent(consent):
		return true
	case other.hasSubmission(hash.ofUse()):
		// The other id has a Used event with this consent's reference.
		return true
	case hash&hashMask == 0:
		// Without a reference, no replay can be recognized.
		return false
	default:
		return other.hasUsedOriginal(consent, hash) || r.isReplayUsedUnder(other, index, hash)
	}
}

// mayBeUsedWithoutConsent reports whether r's id may have consumed a consent stored under another
// id: r has no grant for the permission, yet used it at or after the time of that consent.
func (r Record) mayBeUsedWithoutConsent(g grant) bool {
	usedAt := consent.Time(r.fact(factLastUsed, g.permission))
	return usedAt >= g.at && !r.hasGrantOf(g.permission)
}

// hasUseWithoutConsent is like mayBeUsedWithoutConsent, but also requires that the Used event has
// no proof reference to say which consent it consumed.
func (r Record) hasUseWithoutConsent(g grant) bool {
	if !r.mayBeUsedWithoutConsent(g) {
		return false
	}

	// If the Used event had a reference, its time would also be in submissionTimes.
	usedAt := consent.Time(r.fact(factLastUsed, g.permission))
	return !slices.ContainsFunc(r.submissionTimes(), func(word uint64) bool {
		_, _, at := factOf(word)
		return consent.Time(at) == usedAt
	})
}

// hasUsedOriginal reports whether the given consent of another id is a replay of one that r has
// used. The two must have the same proof reference and time. If the given consent came without an
// explicit time, r's may be earlier.
func (r Record) hasUsedOriginal(consent grant, hash referenceHash) bool {
	originalAt, index := r.findOriginal(consent.permission, hash, consent.at)
	isOriginal := originalAt == consent.at || (originalAt != 0 && hash&hashLacksTime != 0)
	return isOriginal && r.isOriginalUsed(consent.permission, originalAt, index)
}

// isOriginalUsed reports whether the consent that findOriginal found may have been used. index is
// the position of its grant, or -1 if it has none.
func (r Record) isOriginalUsed(permission event.NameID, at consent.Time, index int) bool {
	if index >= 0 {
		return r.isUsed(index)
	}

	// The record no longer holds the consent, so assume that any use since it was given consumed
	// it.
	return consent.Time(r.fact(factLastUsed, permission)) >= at
}

// isReplayUsedUnder reports whether a replay of the consent at index was used under another id. A
// replay is a later consent with the same reference and no explicit time.
func (r Record) isReplayUsedUnder(other Record, index int, hash referenceHash) bool {
	consent := r.grant(index)
	first, end := other.grantsOf(consent.permission)
	for i := first; i < end; i++ {
		theirs := other.grant(i)
		theirHash := other.referenceHashOf(theirs)
		isReplay := theirs.at > consent.at && theirHash&hashLacksTime != 0 &&
			theirHash.isSameSubmission(hash)
		if !isReplay || !other.isUsed(i) {
			continue
		}

		// r may have several consents with that reference. Check that this is the one that was
		// replayed.
		_, original := r.findOriginal(consent.permission, theirHash, theirs.at)
		if original == index {
			return true
		}
	}
	return false
}

// endUsed marks the grants at the given indexes as consumed.
func (m *denialMerger) endUsed(used []int) {
	for _, i := range used {
		// If the record has no room for the ended flag, fail closed by withdrawing all permissions.
		if !m.fits(1) {
			m.set(factKind(MarkWithdrawn), 0, uint64(m.record.Newest()))
			return
		}

		permission := m.record.grant(i).permission
		first, _ := m.record.grantsOf(permission)
		var space grantBuffer
		consents := m.record.limitedGrants(space[:0], permission)
		consents[i-first].ended = true
		m.setGrants(permission, consents)
	}
}

// allEnded reports whether the permission has at least one grant, and all its grants are consumed.
func (r Record) allEnded(permission event.NameID) bool {
	first, end := r.grantsOf(permission)
	notes := grantNotes(r.fact(factUndated, permission))
	for position := range end - first {
		if !notes.of(position).ended {
			return false
		}
	}
	return first < end
}

// hasGrantOf reports whether the record contains a grant for permission.
func (r Record) hasGrantOf(permission event.NameID) bool {
	first, end := r.grantsOf(permission)
	return first < end
}
