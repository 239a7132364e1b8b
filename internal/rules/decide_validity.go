package rules

import (
	"cmp"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
)

// This file computes when a consent is valid, based on the policy, its uses, and its terms. Terms
// are the start and end dates that the person chose, as in "only until March".

// expiry returns the earlier of the consent's end date and its expiry under the policy, or zero.
func (eval *evaluation) expiry() consent.Time {
	p, current := eval.permission, &eval.consent
	if p.ExpiresAfter == 0 {
		return current.ExpiresAt
	}

	// For a consent string, recorded or in the request, expires_after is measured from the string's
	// date.
	stringDate := stringDate(p, current.Since, current.ValidFrom, current.ExpiresAt)
	start := cmp.Or(stringDate, current.Since)
	return earlier(current.ExpiresAt, start+consent.Time(p.ExpiresAfter))
}

// dormancy returns how long after its last use a consent becomes dormant. The idle time must exceed
// DormantAfter, hence the extra millisecond.
func dormancy(p *policy.Permission) consent.Time { return consent.Time(p.DormantAfter) + 1 }

// isUsedUp reports whether a single-use consent has been consumed, or a consent has ended with its
// contract.
func (eval *evaluation) isUsedUp() bool {
	p, consent := eval.permission, &eval.consent
	if p.Once {
		// A use recorded under a linked id doesn't update LastUsedAt. It flags the consents as
		// ended instead, so check both.
		wasUsed := consent.LastUsedAt >= consent.Since || eval.record.allEnded(p.ID)
		if wasUsed && !eval.hasUnused() {
			return true
		}
	}
	return p.EndsWithContract && eval.record.contractEnded() >= consent.Since
}

// hasUnused reports whether the effective consent is still unused, because every use consumed an
// older consent. Anna asks for a call on Monday, and again on Tuesday. Wednesday's call consumes
// Monday's consent, so one more call is allowed.
//
// It walks through the consents and uses in order. A record stores only the number of uses between
// consecutive consents, not their times.
func (eval *evaluation) hasUnused() bool {
	p, record := eval.permission, eval.record
	first, end := record.grantsOf(p.ID)

	// hasUnused is called only after a use. If there is just one consent, that use consumed it.
	if end-first < 2 {
		return false
	}

	notes := grantNotes(record.fact(factUndated, p.ID))
	var unused unusedConsents
	applying := 0 // index of the effective consent
	for position := range end - first {
		consent := record.grantFor(p, first+position, first)
		note := notes.of(position)
		if consent.at == eval.consent.Since {
			applying = position
		}

		// Skip undated consents, because their validity period is unknown.
		meetsDemands := consent.meetsAllRequirements(record, p, &eval.facts)
		if meetsDemands && !note.ended && !note.undated {
			unused[position] = eval.validityIfUnused(consent, position)
		}

		// note.uses counts the uses between this consent and the next, so none is later than
		// usedBy.
		usedBy := eval.consent.LastUsedAt
		if next := first + position + 1; next < end {
			usedBy = min(usedBy, record.grant(next).at)
		}
		for range note.uses {
			unused.useOldest(position+1, consent.at, usedBy)
		}
	}
	return unused[applying].until != 0
}

// validity is the period in which a consent is valid. The zero value means never.
type validity struct{ from, until consent.Time }

// validityIfUnused returns the validity period of the consent at position, assuming that it is
// never used. The period therefore ends no later than when the consent goes dormant.
func (eval *evaluation) validityIfUnused(g grant, position int) validity {
	p := eval.permission
	from, until := eval.facts.terms(position, p.DoubleOptIn)
	if p.ExpiresAfter > 0 {
		until = earlier(until, g.at+consent.Time(p.ExpiresAfter))
	}
	if p.DormantAfter > 0 {
		until = earlier(until, g.at+dormancy(p))
	}
	return validity{from, cmp.Or(until, event.MaxTime+1)}
}

// unusedConsents holds the validity periods of a permission's single-use consents, oldest first. An
// element is zeroed when a use consumes that consent.
type unusedConsents [maxGrants]validity

// useOldest consumes a consent for one use, whose time is only known to lie in [earliest, latest].
// It picks the oldest consent in u[:count] that was valid for that whole interval. If there is
// none, the use can't be attributed, and consumes all consents.
func (u *unusedConsents) useOldest(count int, earliest, latest consent.Time) {
	for i := range count {
		if u[i].from <= earliest && u[i].until > latest {
			u[i] = validity{}
			return
		}
	}
	clear(u[:])
}

// termsRule returns ruleNotYetValid or ruleExpired if now is outside the consent's own start and
// end dates, or else ruleNone.
//
// These dates act as a scheduled opt-out. If Anna asks for "nothing before 19 January", she must
// not get the newsletter as an existing customer either. The dates rule out the same bases as an
// opt-out until they are revoked (Sec. 7(3) no. 3 UWG, Art. 21(3) GDPR).
func (eval *evaluation) termsRule(basis consent.Basis) ruleID {
	anyDate := eval.facts[factEnded]
	for _, date := range eval.facts[factValidFrom:factAttributes] {
		anyDate |= date
	}

	// Ignore start and end dates if the permission can still be allowed after an erasure. An
	// erasure deletes the dates, so if they counted, erasing a person could turn DENY into ALLOW.
	if anyDate == 0 || !policy.IsSubjectToOptOut(basis) || isExemptFromErasure(eval.permission) {
		return ruleNone
	}

	if start, _ := eval.ownTerms(); start != 0 && !eval.hasBegun(start) {
		return ruleNotYetValid
	}

	end := eval.endOfConsent()
	if end == 0 {
		return ruleNone
	}

	// A consent that was canceled before its start date has a sentinel end date (see endOfPause),
	// which counts as expired regardless of the clock.
	endedBeforeStart := end == endOfPause(eval.lastLifted(MarkWithdrawn))
	if endedBeforeStart || eval.hasEnded(end) {
		return ruleExpired
	}
	return ruleNone
}

// allowsApartFromTerms reports whether a non-consent basis would allow if the consent's start and
// end dates were ignored.
func (eval *evaluation) allowsApartFromTerms(basis consent.Basis) bool {
	const otherRules = ownRules &^ (1<<ruleNotYetValid | 1<<ruleExpired)
	candidates := ruleSet(eval.byPolicy[basis]) & eval.byRecord & otherRules
	return eval.allows(eval.firstMatchAmong(candidates, basis))
}

// terms returns the start and end dates of a permission's consent, narrowed by the dates of later
// consents. Position 0 is the oldest consent.
//
// Set doubleOptIn for a confirmed consent under a double opt-in policy. Its stored dates are then
// returned unchanged, because they were already narrowed by later confirmed consents. Unconfirmed
// consents must not narrow it, or anybody could shorten it by entering the address in a form. Pass
// false for an unconfirmed consent, which all later consents narrow.
func (s *factSet) terms(position int, doubleOptIn bool) (validFrom, expiresAt consent.Time) {
	for i := factKind(position); i < maxGrants; i++ {
		validFrom = max(validFrom, s.at(factValidFrom+i))
		expiresAt = earlier(expiresAt, s.at(factExpiresAt+i))
		if doubleOptIn {
			break
		}
	}
	return validFrom, expiresAt
}

// ownTerms returns the start and end dates that the person chose for the consent. It returns zeros
// if there are none, or if they were revoked.
func (eval *evaluation) ownTerms() (validFrom, expiresAt consent.Time) {
	if !eval.isGiven() {
		return 0, 0
	}

	// An unproven or unconfirmed consent can't override the start and end dates of earlier
	// consents. Use the dates of the latest proven and confirmed consent. If there is none, use the
	// oldest consent, whose validity period is the narrowest.
	first, end := eval.record.grantsOf(eval.permission.ID)
	chosen := max(first, eval.latestProvenConsent())
	onlyConfirmed := eval.permission.DoubleOptIn && eval.record.grant(chosen).confirmedAt != 0
	validFrom, expiresAt = eval.facts.terms(chosen-first, onlyConfirmed)
	if validFrom == 0 && expiresAt == 0 {
		return 0, 0
	}

	// A consent's start and end dates act as an opt-out, so revoking a withdrawal lifts them too.
	// The revocation affects only dates that were set before it.
	liftedAt := eval.lastLifted(MarkWithdrawn)
	invalidEnd := eval.endOfInvalidConsent(liftedAt)

	// The dates may have been inherited from a later consent that has since been invalidated. That
	// consent may be newer than the revocation, so don't treat them as lifted.
	mayBeItsEnd := invalidEnd != 0 && invalidEnd == expiresAt
	mayBeItsStart := invalidEnd == endOfPause(liftedAt) && validFrom != 0
	if mayBeItsEnd || mayBeItsStart {
		return validFrom, expiresAt
	}

	for i := chosen; i < end; i++ {
		consent := eval.record.grant(i)
		setsTerms := !onlyConfirmed || consent.confirmedAt != 0
		if setsTerms && consent.at >= liftedAt {
			return eval.facts.terms(i-first, onlyConfirmed)
		}
	}

	// The revocation lifted this end date, but a later one may remain. Anna consents until January,
	// and lifts that end date. She then consents until March, and that consent is invalidated. The
	// March end date still applies.
	if expiresAt != 0 && invalidEnd > expiresAt {
		return 0, invalidEnd
	}
	return 0, 0
}

// endOfInvalidConsent returns the end date of an invalidated consent, which the record keeps after
// removing the consent, or zero if none applies. If the consent hadn't started yet, the date is the
// endOfPause sentinel. liftedAt is when a withdrawal was last revoked.
func (eval *evaluation) endOfInvalidConsent(liftedAt consent.Time) consent.Time {
	// A date before endOfPause(liftedAt) is either unset or lifted by the revocation. Also require
	// an invalidation: no other event removes a consent while keeping older ones (see markName).
	endedAt := eval.facts.at(factEnded)
	if endedAt < endOfPause(liftedAt) || eval.facts.mark(MarkInvalidated) == 0 {
		return 0
	}
	return endedAt
}

// latestProvenConsent returns the index of the latest consent that has a proof and meets the
// policy's double opt-in requirement, or -1. It isn't necessarily eval.consent.
func (eval *evaluation) latestProvenConsent() int {
	if !eval.isGiven() {
		return -1
	}

	p := eval.permission
	first, end := eval.record.grantsOf(p.ID)
	for i := end - 1; i >= first; i-- {
		consent := eval.record.grantFor(p, i, first)
		if consent.proven() && isConfirmed(p, consent.at, consent.confirmedAt) {
			return i
		}
	}
	return -1
}

// endOfPause returns the sentinel end date stored for a consent that was canceled before its start
// date. liftedAt is when a withdrawal was last revoked.
//
// A future start date ("nothing before March") acts as an opt-out. Once the consent is canceled,
// that opt-out must last until the next revocation. A revocation lifts only end dates before its
// own time, so an end date of liftedAt survives the last revocation, but not the next.
func endOfPause(liftedAt consent.Time) consent.Time { return max(liftedAt, event.MinTime) }

// endOfConsent returns the end date that the person chose for the consent, or zero.
func (eval *evaluation) endOfConsent() consent.Time {
	// When a blocking event removes a consent, the consent's end date is kept as factEnded. Ignore
	// that date if a revocation has lifted it, or if the record has a proven consent, which must be
	// newer than the blocking event. The exception is an invalidation, which may leave older proven
	// consents in place. Those inherit the date, so ownTerms returns it.
	formerEnd := eval.facts.at(factEnded)
	if formerEnd != 0 {
		isLifted := eval.lastLifted(MarkWithdrawn) > formerEnd
		if isLifted || eval.hasLaterConsent(formerEnd) || eval.latestProvenConsent() >= 0 {
			formerEnd = 0
		}
	}

	_, currentEnd := eval.ownTerms()
	return earlier(formerEnd, currentEnd)
}
