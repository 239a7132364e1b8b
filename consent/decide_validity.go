package consent

import "cmp"

// This file decides when a consent begins and ends: by the policy, by a use, and by its terms.
// Terms are the start and end dates that the person set, as in "only until March".

// expiry returns the end of the consent by its own dates and by the policy, or zero.
func (eval *evaluation) expiry() Time {
	p, consent := eval.permission, &eval.consent
	if p.ExpiresAfter == 0 {
		return consent.ExpiresAt
	}

	// For a consent string, the policy's time runs from the string's date, whether the string is
	// recorded or in the request.
	stringDate := p.stringDate(consent.Since, consent.ValidFrom, consent.ExpiresAt)
	start := cmp.Or(stringDate, consent.Since)
	return earlier(consent.ExpiresAt, start+Time(p.ExpiresAfter))
}

// dormancy returns the time after its last use from which a consent is dormant. The consent has to
// be unused for longer than DormantAfter, which is at least one millisecond more.
func (p *Permission) dormancy() Time { return Time(p.DormantAfter) + 1 }

// isUsedUp reports whether the consent was for one use or for the time of a contract, and that is
// over.
func (eval *evaluation) isUsedUp() bool {
	p, consent := eval.permission, &eval.consent
	if p.Once {
		// A use under another id has no time in this record, but has ended the consents.
		wasUsed := consent.LastUsedAt >= consent.Since || eval.record.allEnded(p.ID)
		if wasUsed && !eval.hasUnused() {
			return true
		}
	}
	return p.EndsWithContract && eval.record.contractEnded() >= consent.Since
}

// hasUnused reports whether the consent that applies is still unused, because each use ended an
// older consent. Anna asks for a call on Monday, and again on Tuesday. The call on Wednesday uses
// Monday's consent, so one more call is allowed.
//
// It replays the consents and their uses in order. A record doesn't have the time of each use, but
// only the number of uses between a consent and the next.
func (eval *evaluation) hasUnused() bool {
	p, record := eval.permission, eval.record
	first, end := record.grantsOf(p.ID)

	// The caller has found a use. With a single consent, no older consent can have taken that use.
	if end-first < 2 {
		return false
	}

	notes := grantNotes(record.fact(factUndated, p.ID))
	var unused unusedConsents
	applying := 0 // the position of eval.consent
	for position := range end - first {
		consent := record.grantFor(p, first+position, first)
		note := notes.of(position)
		if consent.at == eval.consent.Since {
			applying = position
		}

		// An undated consent has only the date of its list, so it isn't known when it was valid.
		meetsDemands := consent.meetsAllDemands(record, p, &eval.facts)
		if meetsDemands && !note.ended && !note.undated {
			unused[position] = eval.validityIfUnused(consent, position)
		}

		// The uses of this note came after this consent, and not after the next consent.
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

// validity is the time in which a consent is valid. The zero value means never.
type validity struct{ from, until Time }

// validityIfUnused returns when the consent at a position is valid, if no use keeps it from going
// dormant.
func (eval *evaluation) validityIfUnused(consent grant, position int) validity {
	p := eval.permission
	from, until := eval.facts.terms(position, p.DoubleOptIn)
	if p.ExpiresAfter > 0 {
		until = earlier(until, consent.at+Time(p.ExpiresAfter))
	}
	if p.DormantAfter > 0 {
		until = earlier(until, consent.at+p.dormancy())
	}
	return validity{from, cmp.Or(until, MaxTime+1)}
}

// unusedConsents has the validity of a permission's consents, by position. A consent that is used
// up has the zero value.
type unusedConsents [maxGrants]validity

// useOldest applies a use, of which only the earliest and the latest possible time are known, to
// the first count consents. The use ends the oldest consent that was valid during all of that time.
// Without such a consent, the use may have been about any of them, so it ends them all.
func (u *unusedConsents) useOldest(count int, earliest, latest Time) {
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
// These dates are an opt-out with a date. Anna says "nothing before 19 January", so she gets no
// newsletter as an existing customer before then either. The dates rule out the same bases as an
// opt-out, until the person takes them back (Sec. 7(3) no. 3 UWG, Art. 21(3) GDPR).
func (eval *evaluation) termsRule(basis Basis) ruleID {
	anyDate := eval.facts[factEnded]
	for _, date := range eval.facts[factValidFrom:factAttributes] {
		anyDate |= date
	}

	// An erasure forgets the dates. If they applied to a permission that is exempt from erasure,
	// the erasure would allow that permission again.
	if anyDate == 0 || !isOpenToDenials(basis) || eval.permission.isExemptFromErasure() {
		return ruleNone
	}

	if start, _ := eval.ownTerms(); start != 0 && !eval.hasBegun(start) {
		return ruleNotYetValid
	}

	end := eval.endOfConsent()
	if end == 0 {
		return ruleNone
	}

	// The end of a pause is no real date, so it isn't compared with the clock: see endOfPause.
	endedBeforeStart := end == endOfPause(eval.lastLifted(MarkWithdrawn))
	if endedBeforeStart || eval.hasEnded(end) {
		return ruleExpired
	}
	return ruleNone
}

// allowsApartFromTerms reports whether another basis than consent would allow, if the consent's
// dates didn't rule it out.
func (eval *evaluation) allowsApartFromTerms(basis Basis) bool {
	const otherRules = ownRules &^ (1<<ruleNotYetValid | 1<<ruleExpired)
	return eval.allows(eval.firstMatchAmong(eval.byPolicy[basis]&eval.byRecord&otherRules, basis))
}

// terms returns the start and the end of the consent at a position. The dates of each consent also
// limit the consents before it.
//
// With a double opt-in, a confirmed consent is limited only by other confirmed consents. Otherwise
// anybody could shorten it by entering the address again. Folding has applied these limits already,
// so later consents are ignored here. An unconfirmed consent is limited by all later consents, so
// callers that need its dates pass false.
func (s *factSet) terms(position int, doubleOptIn bool) (validFrom, expiresAt Time) {
	for i := factKind(position); i < maxGrants; i++ {
		validFrom = max(validFrom, s.at(factValidFrom+i))
		expiresAt = earlier(expiresAt, s.at(factExpiresAt+i))
		if doubleOptIn {
			break
		}
	}
	return validFrom, expiresAt
}

// ownTerms returns the start and the end that the person set for the consent. It returns zeros if
// there are no dates, or if the person took them back.
func (eval *evaluation) ownTerms() (validFrom, expiresAt Time) {
	if !eval.isGiven() {
		return 0, 0
	}

	// An import or an unconfirmed form lifts no dates. So the dates are those of the latest proven
	// and confirmed consent, or else those of the oldest consent, which is limited most.
	first, end := eval.record.grantsOf(eval.permission.ID)
	chosen := max(first, eval.latestProvenConsent())
	onlyConfirmed := eval.permission.DoubleOptIn && eval.record.grant(chosen).confirmedAt != 0
	validFrom, expiresAt = eval.facts.terms(chosen-first, onlyConfirmed)
	if validFrom == 0 && expiresAt == 0 {
		return 0, 0
	}

	// The dates are an opt-out, and are lifted as a withdrawal is. A revocation takes back only the
	// dates that were set before it.
	liftedAt := eval.lastLifted(MarkWithdrawn)
	invalidEnd := eval.endOfInvalidConsent(liftedAt)

	// The dates may come from a later consent that was found invalid. Nothing then shows that the
	// revocation is newer than they are.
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

	// The revocation has taken this end back, but it may hide a later one. Anna agrees until
	// January, and lifts that end. Then she agrees until March, which is found invalid. March still
	// applies.
	if expiresAt != 0 && invalidEnd > expiresAt {
		return 0, invalidEnd
	}
	return 0, 0
}

// endOfInvalidConsent returns the end that a consent left behind when it was found invalid, or
// endOfPause if it hadn't started yet. It returns zero if there is none that still applies.
func (eval *evaluation) endOfInvalidConsent(liftedAt Time) Time {
	// An end before endOfPause is missing, or the revocation has taken it back. Only an
	// invalidation can remove a consent and leave older ones: see markName.
	endedAt := eval.facts.at(factEnded)
	if endedAt < endOfPause(liftedAt) || eval.facts.mark(MarkInvalidated) == 0 {
		return 0
	}
	return endedAt
}

// latestProvenConsent returns the index of the latest consent that is proven, and confirmed as the
// policy demands, or -1. This needn't be the consent that applies to the permission.
func (eval *evaluation) latestProvenConsent() int {
	if !eval.isGiven() {
		return -1
	}

	p := eval.permission
	first, end := eval.record.grantsOf(p.ID)
	for i := end - 1; i >= first; i-- {
		consent := eval.record.grantFor(p, i, first)
		if consent.proven() && p.isConfirmed(consent.at, consent.confirmedAt) {
			return i
		}
	}
	return -1
}

// endOfPause returns the end that a record keeps for a consent that was ended before its start. The
// person has asked for a pause, which lasts until the next revocation. So the end is the earliest
// time that the last revocation doesn't take back.
func endOfPause(liftedAt Time) Time { return max(liftedAt, MinTime) }

// endOfConsent returns the end that the person set for the consent, or zero.
func (eval *evaluation) endOfConsent() Time {
	// factEnded is the end of a consent that a blocking event has removed. A later revocation takes
	// that end back. So does any proven consent in the record, because the blocking event has
	// removed the consents before it. Only an invalidation may leave older consents, and ownTerms
	// returns their dates.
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
