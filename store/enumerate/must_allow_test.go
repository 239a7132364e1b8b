package enumerate

// This file has the predicates of the promises "consent" and "basis". Where the manual leaves a
// case open, they accept a denial.

// hasNewConsent reports whether a history has a complete consent that nothing can have ended.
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

// isProvenLater reports whether the next step is a proof of a consent. The proof is new, or nobody
// has opted out since another id got it.
func (v *view) isProvenLater(grant *step) bool {
	isCorrected := v.ever(func(s *step) bool { return s.is("retract", "undo", "restore") })
	return !isCorrected && v.some(func(proof *step) bool {
		isNext := proof.is("evidence") && proof.id == grant.id && proof.index == grant.index+1
		isFirstHere := !v.story[:proof.index].ever(func(s *step) bool {
			return s != grant && s.id == proof.id && s.form == proof.form
		})
		isUndisputed := !v.ever(func(s *step) bool { return s.isBlocking })

		// A proof is about the latest consent, which may arrive late.
		isOfOther := v.some(func(s *step) bool {
			return s != grant && s.is("grant") && grant.at <= s.at && s.at <= proof.at
		})
		return isNext && !isOfOther && (proof.isNew() || isFirstHere && isUndisputed)
	})
}

// mayApply reports whether a step may affect a question. What an erasure has deleted stays deleted,
// and a restore may drop a retraction.
func (v *view) mayApply(q question, s *step) bool {
	// "A retracted opt-out stays in the history" after an undo, and its retraction can be
	// retracted.
	outlivesUndo := v.isUndone(s) && !v.isRetracted(s) && v.ever(func(r *step) bool {
		return r.is("retract") && r.target == s.index
	})
	mayBeNew := s.written.isReplay() && !v.isRetractedRow(s)
	mayRemain := v.applies(s) || outlivesUndo || s.is("erase") || v.restore != nil || mayBeNew
	return mayRemain && v.mayShare(q.id, s.id, s.at)
}

// isRetractedRow reports whether a second list has an opt-out that was retracted in the first list.
// "The same event stays retracted if it arrives again, as from another import".
func (v *view) isRetractedRow(replay *step) bool {
	first := v.story[replay.target]
	isRetractedInTime := v.ever(func(r *step) bool {
		return r.is("retract") && r.target == first.index && !v.story[:r.index].isUndone(first)
	})
	areRows := replay.isUndatedRow() && first.isUndatedRow()
	return areRows && isRetractedInTime && v.isRetracted(first)
}

// mayEnd reports whether a step may be a reason to deny in spite of a consent.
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

// isAgeErased reports whether an erasure has removed a birth date. "Without a recorded birth date,
// a person is taken for an adult".
func (v *view) isAgeErased(child *step) bool {
	return v.some(func(s *step) bool { return s.is("erase") && s.id == child.id && s.at > child.at })
}

// mayRetract reports whether a retraction may be about a step, which was sent at another time too.
func (v *view) mayRetract(retraction, s *step) bool {
	mistake := v.story[retraction.target]
	return mistake.form == s.form || mistake.is("retract")
}

// hasUnblockedBasis reports whether the basis beside consent applies beyond doubt.
func (v *view) hasUnblockedBasis(q question) bool {
	return v.hasBasis(q) &&
		!v.ever(func(s *step) bool { return v.mayApply(q, s) && v.mayRuleOutBasis(q, s) })
}

// hasBasis reports whether the sale or the contract that a basis needs is recorded, and not over.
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

// isFirstOfSync reports whether a fact without a reference is new, because nothing like it was sent
// before. After an erasure, nobody can tell.
func (v *view) isFirstOfSync(fact *step) bool {
	isFirst := !v.story[:fact.index].ever(func(s *step) bool {
		return s.id == fact.id && (s.verb == fact.verb || s.is("erase"))
	})
	return fact.form == 0 && isFirst && v.restore == nil
}

// mayRuleOutBasis reports whether a step may be a reason to deny the basis beside consent. It
// follows the table "Revoking an opt-out" of docs/decisions.md.
func (v *view) mayRuleOutBasis(q question, s *step) bool {
	isOwn := s.id == q.id

	switch {
	case s.is("restrict"):
		return !v.isLifted(s, "unrestrict")
	case s.is("bounce"):
		return isOwn && !v.isLifted(s, "deliver")
	case q.basis == byContract: // "only erase also stops what rests on a contract": see hasBasis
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
		// "Advertising then needs consent until you record these again": country and business.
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

// hasLostItsStart reports whether a consent "is ended or found invalid before its start". The pause
// then lasts until it is lifted.
func (v *view) hasLostItsStart(grant *step) bool {
	return grant.has(starts) && v.some(func(s *step) bool {
		return s.isBlocking && s.mayFollow(grant) && !v.isLifted(s, "lift")
	})
}

// isLifted reports whether a step is taken back beyond doubt: later, and under its own id.
func (v *view) isLifted(blocking *step, verb string) bool {
	return v.some(func(s *step) bool {
		return s.is(verb) && s.id == blocking.id && !blocking.mayFollow(s) && !s.has(offers) &&
			(v.isCertain(s) || v.takesOwnOptOutBack(s, blocking)) && !v.mayBeErased(s)
	})
}

// takesOwnOptOutBack reports whether a revocation is new because its source has sent the opt-out,
// even if the revocation has no reference.
func (v *view) takesOwnOptOutBack(revocation, optOut *step) bool {
	isCorrected := v.ever(func(s *step) bool { return s.is("retract", "undo", "restore") })

	// A revocation in between may be the one that this revocation replays.
	isFirst := !v.story[:revocation.index].ever(func(s *step) bool {
		return s.verb == revocation.verb && s.index > optOut.index
	})
	return optOut.has(synced) && revocation.form == 0 && isFirst && !isCorrected
}

// isCertain reports whether a step that allows is new, and no correction can have removed it.
func (v *view) isCertain(s *step) bool {
	mayBeRetracted := v.ever(func(r *step) bool { return r.is("retract") && v.mayRetract(r, s) })
	return s.isNew() && !v.isSinceBackup(s) && !mayBeRetracted
}
