package enumerate

// This file contains the predicates for the "consent" and "basis" properties. They accept a denial
// in cases that the manual leaves unspecified.

// hasNewConsent reports whether the history has a complete consent that no other step could have
// ended.
func (v *view) hasNewConsent(q question) bool {
	return q.listsConsent && v.some(func(grant *step) bool {
		return v.isCompleteConsent(q, grant) &&
			!v.ever(func(s *step) bool { return v.mayApply(q, s) && v.mayEnd(q, s, grant) })
	})
}

func (v *view) isCompleteConsent(q question, grant *step) bool {
	switch {
	case !grant.isConsent() || grant.id != q.id || !grant.isNew():
		return false
	case grant.has(ownDates|oldNotice) || grant.hasExpired(q):
		return false
	case grant.has(noProof) && !v.isProvenLater(grant):
		return false
	case !q.doubleOptIn || grant.has(confirmed):
		return true
	}

	return v.some(func(s *step) bool {
		return s.written.is("confirm") && s.id == grant.id && s.form == grant.form
	})
}

// isProvenLater reports whether the step right after the grant adds proof for it. The proof must be
// new, or be replayed from another id in a history without opt-outs.
func (v *view) isProvenLater(grant *step) bool {
	isCorrected := v.ever(func(s *step) bool { return s.is("retract", "undo", "restore") })
	return !isCorrected && v.some(func(proof *step) bool {
		isNext := proof.is("evidence") && proof.id == grant.id && proof.index == grant.index+1
		isFirstHere := !v.story[:proof.index].ever(func(s *step) bool {
			return s != grant && s.id == proof.id && s.form == proof.form
		})
		isUndisputed := !v.ever(func(s *step) bool { return s.isBlocking })

		// Proof applies to the latest consent by timestamp, which may arrive out of order.
		isOfOther := v.some(func(s *step) bool {
			return s != grant && s.is("grant") && grant.at <= s.at && s.at <= proof.at
		})
		return isNext && !isOfOther && (proof.isNew() || isFirstHere && isUndisputed)
	})
}

// mayApply reports whether s may affect the check, even if s was retracted. Erased events are never
// restored, and a restore may drop a retraction.
func (v *view) mayApply(q question, s *step) bool {
	// Per the manual, a retracted opt-out stays in the history after an undo. Its retraction can
	// then be retracted.
	outlivesUndo := v.isUndone(s) && !v.isRetracted(s) && v.ever(func(r *step) bool {
		return r.is("retract") && r.target == s.index
	})
	mayBeNew := s.written.isReplay() && !v.isRetractedRow(s)
	mayRemain := v.applies(s) || outlivesUndo || s.is("erase") || v.restore != nil || mayBeNew
	return mayRemain && v.mayShare(q.id, s.id, s.at)
}

// isRetractedRow reports whether a second import replays an opt-out that was retracted after the
// first import. Per the manual, such an event stays retracted.
func (v *view) isRetractedRow(replay *step) bool {
	first := v.story[replay.target]
	isRetractedInTime := v.ever(func(r *step) bool {
		return r.is("retract") && r.target == first.index && !v.story[:r.index].isUndone(first)
	})
	areRows := replay.isUndatedRow() && first.isUndatedRow()
	return areRows && isRetractedInTime && v.isRetracted(first)
}

// mayEnd reports whether s could justify a denial despite the grant.
func (v *view) mayEnd(q question, s, grant *step) bool {
	switch {
	case s.is("restrict", "bounce", "veto"):
		return true
	case s.is("child"):
		return !v.isAgeErased(s)
	case s.is("retract"):
		return v.mayRetract(s, grant)
	case s.is("use"):
		return q.once && s.at >= grant.at
	case grant.has(tcString) && s.is("gpc"), grant.has(after) && s.is("withdraw", "erase"):
		return true
	}

	hasDates := s.isConsent() && (s.has(ownDates) || s.has(tcString) && q.yearsLater)
	return (s.isBlocking || hasDates) && s.mayFollow(grant)
}

// isAgeErased reports whether an erasure removed the child's birth date. Per the manual, a person
// without a birth date is treated as an adult.
func (v *view) isAgeErased(child *step) bool {
	return v.some(func(s *step) bool { return s.is("erase") && s.id == child.id && s.at > child.at })
}

// mayRetract reports whether the retraction may affect s, either directly or through a duplicate of
// s sent at another time.
func (v *view) mayRetract(retraction, s *step) bool {
	mistake := v.story[retraction.target]
	return mistake.form == s.form || mistake.is("retract")
}

// hasUnblockedBasis reports whether the policy's non-consent legal basis definitely applies.
func (v *view) hasUnblockedBasis(q question) bool {
	return v.hasBasis(q) &&
		!v.ever(func(s *step) bool { return v.mayApply(q, s) && v.mayRuleOutBasis(q, s) })
}

// hasBasis reports whether the sale or contract that the legal basis requires is recorded and still
// valid.
func (v *view) hasBasis(q question) bool {
	return q.basis == always || v.some(func(fact *step) bool {
		if !fact.is(q.basis) || fact.id != q.id || v.isOfFormerOwner(fact) {
			return false
		}
		if !v.isCertain(fact) && !v.isFirstOfSync(fact) || q.recentSale && !v.isRecent(fact) {
			return false
		}

		return !v.ever(func(s *step) bool {
			ends := s.is("erase") && s.id == q.id || s.is("cancel") && fact.is("contract")
			return ends && v.mayApply(q, s) && s.mayFollow(fact)
		})
	})
}

// isFirstOfSync reports whether an attribute event without a reference is the first of its kind,
// and therefore not a replay. It returns false after an erasure, when replays can no longer be
// detected.
func (v *view) isFirstOfSync(fact *step) bool {
	isFirst := !v.story[:fact.index].ever(func(s *step) bool {
		return s.id == fact.id && (s.verb == fact.verb || s.is("erase"))
	})
	return fact.form == 0 && isFirst && v.restore == nil
}

// mayRuleOutBasis reports whether s could justify denying the policy's non-consent legal basis. It
// follows the "Lifting an opt-out" table in docs/decisions.md.
func (v *view) mayRuleOutBasis(q question, s *step) bool {
	isOwn := s.id == q.id

	switch {
	case s.is("restrict"):
		return !v.isLifted(s, "unrestrict")
	case s.is("bounce"):
		return isOwn && !v.isLifted(s, "deliver")
	case q.basis == byContract: // erasure is the only opt-out that affects it; see hasBasis
		return false
	}

	switch s.verb {
	case "withdraw", "refuse":
		return q.isAbout(s) && (q.answerDecides() || !v.isLifted(s, "lift"))
	case "object", "gpc":
		return q.heedsObjection(s) && !v.isLifted(s, "lift")
	case "suppress":
		return q.advertises() && !v.isLifted(s, "unsuppress")
	case "erase":
		// After an erasure, advertising requires consent until the country and business attributes
		// are recorded again.
		isDescribed := v.isLifted(s, "germany") && (!q.onlyConsumers || v.isLifted(s, "consumer"))
		canReturn := isOwn && q.basis == bySale && (!q.byCountry || isDescribed)
		return !canReturn || !v.isLifted(s, "unsuppress")
	case "child":
		return q.advertises() && !v.isAgeErased(s)
	case "poland":
		return q.byCountry && !v.isLifted(s, "germany")
	case "request", "invalidate":
		return isOwn && q.answerDecides()
	case "grant":
		return isOwn && (q.answerDecides() || !s.isInDates(q) || v.hasLostItsStart(s))
	default:
		return false
	}
}

// hasLostItsStart reports whether the consent was ended or invalidated before its start date. The
// person then stays blocked until a revocation is recorded.
func (v *view) hasLostItsStart(grant *step) bool {
	return grant.has(starts) && v.some(func(s *step) bool {
		return s.isBlocking && s.mayFollow(grant) && !v.isLifted(s, "lift")
	})
}

// isLifted reports whether the blocking step is definitely revoked, by a later step under the same
// id.
func (v *view) isLifted(blocking *step, verb string) bool {
	return v.some(func(s *step) bool {
		return s.is(verb) && s.id == blocking.id && !blocking.mayFollow(s) && !s.has(offers) &&
			(v.isCertain(s) || v.takesOwnOptOutBack(s, blocking)) && !v.mayBeErased(s)
	})
}

// takesOwnOptOutBack reports whether a revocation without a reference is treated as new because the
// opt-out came from the same source.
func (v *view) takesOwnOptOutBack(revocation, optOut *step) bool {
	isCorrected := v.ever(func(s *step) bool { return s.is("retract", "undo", "restore") })

	// If another revocation follows the opt-out, this revocation may be a replay of it.
	isFirst := !v.story[:revocation.index].ever(func(s *step) bool {
		return s.verb == revocation.verb && s.index > optOut.index
	})
	return optOut.has(synced) && revocation.form == 0 && isFirst && !isCorrected
}

// isCertain reports whether the non-blocking step s isn't a replay, and can't have been removed by
// a retraction or a restore.
func (v *view) isCertain(s *step) bool {
	mayBeRetracted := v.ever(func(r *step) bool { return r.is("retract") && v.mayRetract(r, s) })
	return s.isNew() && !v.isSinceBackup(s) && !mayBeRetracted
}
