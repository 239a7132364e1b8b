package enumerate

// This file contains the predicate for the "reason" property. It accepts an ALLOW in cases that the
// manual leaves unspecified.

// hasReason reports whether anything in a history can justify an ALLOW.
func (v *view) hasReason(q question) bool {
	if v.isBlocked(q, "bounce", "deliver") {
		return false
	}

	isRestricted := v.isBlocked(q, "restrict", "unrestrict")
	hasConsent := v.some(func(grant *step) bool {
		return v.isValidConsent(q, grant) && (!isRestricted || v.overridesRestrictions(q, grant)) &&
			!v.some(func(s *step) bool { return v.endsConsent(q, s, grant) })
	})
	if hasConsent && q.listsConsent {
		return true
	}

	if isRestricted || !v.mayHaveBasis(q) || q.answerDecides() && v.wasAsked(q) {
		return false
	}

	// Per the manual, a consent lifts an opt-out even if consent isn't one of the permission's
	// legal bases.
	return hasConsent || !v.some(func(s *step) bool { return v.rulesOutBasis(q, s) })
}

// isValidConsent reports whether the step is a consent that meets all of the policy's requirements.
func (v *view) isValidConsent(q question, grant *step) bool {
	switch {
	case !grant.isConsent() || grant.id != q.id:
		return false
	case !q.needsNoProof && !v.isProven(grant), q.doubleOptIn && !v.isConfirmed(grant):
		return false
	case !grant.isInDates(q), grant.hasExpired(q), q.strict && grant.has(oldNotice):
		return false
	case v.isVetoed(q, grant), v.isChildWithoutGuardian(q):
		return false
	}
	return !v.some(func(s *step) bool { return v.endsForm(q, s, grant) })
}

// overridesRestrictions reports whether the consent explicitly overrides every applicable
// restriction.
func (v *view) overridesRestrictions(q question, grant *step) bool {
	return grant.has(overriding) && !v.some(func(s *step) bool {
		isNewer := s.is("restrict") && s.at >= v.since(grant)
		return isNewer && v.reaches(q, s) && !v.mayBeLifted(q, s, "unrestrict")
	})
}

// isVetoed reports whether a guardian's refusal applies to the consent. Per the manual, a refusal
// for a child doesn't apply to consents given after reaching the age of consent. A birth date
// recorded under a third id doesn't end the refusal.
func (v *view) isVetoed(q question, grant *step) bool {
	return v.some(func(veto *step) bool {
		if !veto.is("veto") || !v.reaches(q, veto) || v.mayBeLifted(q, veto, "guardian") {
			return false
		}

		isTeen := v.some(func(s *step) bool {
			return s.is("teen") && (s.id == veto.id || s.id == q.id)
		})
		hasEnded := isTeen && veto.has(longAgo)
		return !hasEnded
	})
}

func (v *view) isProven(grant *step) bool {
	hasOwnProof := !grant.has(noProof) && (grant.form != 0 || grant.has(noticeHash))
	return hasOwnProof || v.some(func(s *step) bool {
		return s.is("evidence") && s.id == grant.id && !v.isOfEarlierConsent(s, grant)
	})
}

// isOfEarlierConsent reports whether the proof was first recorded before an opt-out that precedes
// the grant. Per the manual, a replayed proof applies only to its original consent.
func (v *view) isOfEarlierConsent(proof, grant *step) bool {
	return !proof.hasTime && proof.form != grant.form && v.some(func(first *step) bool {
		isSame := first.form == proof.form && v.shares(proof.id, first.id, first.at)
		return isSame && v.some(func(s *step) bool {
			isBetween := first.at <= s.at && s.at < grant.at
			return s.is("withdraw", "erase") && isBetween && v.shares(grant.id, s.id, s.at)
		})
	})
}

// isConfirmed reports whether the consent is followed by a confirmation that doesn't reference a
// different form.
func (v *view) isConfirmed(grant *step) bool {
	return grant.has(confirmed) || v.some(func(s *step) bool {
		confirms := s.is("confirm") || s.has(confirmed) && s.form == grant.form
		if !confirms || s.id != grant.id {
			return false
		}

		if s.has(sameForm) && s.form != grant.form {
			if other := v.story[s.form-1]; other.id == s.id {
				return false
			}
		}
		return v.since(s) >= v.since(grant)
	})
}

func (v *view) isChildWithoutGuardian(q question) bool {
	isChild := v.some(func(child *step) bool {
		if !child.is("child") || !v.areLinked(q.id, child.id) {
			return false
		}

		corrects := func(s *step) bool { return s.is("adult") && s.id == child.id && s.at >= child.at }
		return !v.some(corrects) && !v.mayBeErased(child)
	})
	return isChild && !v.some(func(s *step) bool { return s.is("guardian") })
}

// endsForm reports whether s marks the grant's form as pre-ticked or as already used.
func (v *view) endsForm(q question, s, grant *step) bool {
	switch {
	case grant.form == 0 || s.form != grant.form || s.at < v.since(grant):
		return false
	case s.has(preTicked):
		return s.id == q.id && (!grant.hasTime || s.at >= grant.at)
	default:
		return s.is("use") && q.once && v.areLinked(q.id, s.id) && !v.mayBeErased(s)
	}
}

// endsConsent reports whether s is an opt-out that takes precedence over the grant.
func (v *view) endsConsent(q question, s, grant *step) bool {
	if s.has(offers) || !v.reaches(q, s) {
		return false
	}

	// A consent string never overrides Global Privacy Control. If it has no click time, it
	// overrides only refusals.
	outweighsString := grant.has(tcString) && s.is("gpc") ||
		grant.has(after) && s.is("withdraw") && !v.mayBeLifted(q, s, "lift")
	if !outweighsString && v.endsConsentsUntil(s) < v.since(grant) {
		return false
	}

	switch s.verb {
	case "withdraw", "refuse", "erase":
		return true
	case "object", "gpc":
		return q.heedsObjection(s) && !v.mayBeLifted(q, s, "lift")
	case "suppress":
		return q.advertises() && !v.mayBeLifted(q, s, "unsuppress")
	case "invalidate":
		return s.id == q.id
	default:
		return v.isOutsideDates(q, s) && v.since(s) > v.since(grant)
	}
}

// isOutsideDates reports whether s is a consent that hasn't started or has expired, and therefore
// acts as an opt-out.
func (v *view) isOutsideDates(q question, s *step) bool {
	if !s.isConsent() || s.id != q.id || s.isInDates(q) {
		return false
	}
	return !v.mayBeErased(s) && (!q.doubleOptIn || v.isConfirmed(s))
}

// wasAsked reports whether the person was asked for consent, in which case their response
// determines the decision.
func (v *view) wasAsked(q question) bool {
	return v.some(func(s *step) bool {
		isAnswer := s.isConsent() && v.isProven(s) && v.restore == nil
		return (s.is("request") || isAnswer) && s.id == q.id && !v.mayBeErased(s)
	})
}

// mayHaveBasis reports whether the recorded attributes support the policy's non-consent legal
// basis.
func (v *view) mayHaveBasis(q question) bool {
	switch {
	case q.basis == always:
		return true
	case q.byCountry && (v.countryDemandsConsent(q) || v.isCountryErased(q)):
		return false
	}

	return v.some(func(fact *step) bool {
		if !fact.is(q.basis) || fact.id != q.id || v.isOfFormerOwner(fact) {
			return false
		}
		if q.recentSale && !v.isRecent(fact) {
			return false
		}

		return !v.some(func(s *step) bool {
			ends := s.is("erase") || s.is("cancel") && fact.is("contract") && !v.mayBeErased(s)
			return ends && s.id == q.id && v.endsConsentsUntil(s) >= v.since(fact)
		})
	})
}

// isRecent reports whether the sale is dated on the day of the last step. Per the manual, a date is
// assumed only for a person's first sale, so a replay doesn't renew it. Any explicit last_sale
// replaces the assumed date.
func (v *view) isRecent(sale *step) bool {
	isFirst := !v.some(func(s *step) bool { return s != sale && s.is("sale") && s.id == sale.id })
	isOfLastStep := sale.saleDay() == v.story[len(v.story)-1].arrived
	return isOfLastStep && (isFirst || !sale.has(assumed))
}

// countryDemandsConsent reports whether Poland is the latest country recorded for any of the
// person's ids. Per the manual, a cleared country's law applies until another country is recorded.
func (v *view) countryDemandsConsent(q question) bool {
	return v.some(func(poland *step) bool {
		return poland.is("poland") && v.areLinked(q.id, poland.id) && !v.some(func(s *step) bool {
			replaces := s.is("germany") && v.since(s) > v.since(poland)
			isForgotten := s.is("erase") && s.id != q.id && s.at >= v.since(poland)
			return s.id == poland.id && (replaces || isForgotten)
		})
	})
}

// isCountryErased reports whether an erasure removed the person's country. Per the manual,
// advertising then requires consent until the country is recorded again.
func (v *view) isCountryErased(q question) bool {
	return v.some(func(erasure *step) bool {
		isRecordedAgain := func(s *step) bool { return s.is("germany") && s.at > erasure.at }
		return erasure.is("erase") && erasure.id == q.id && !v.some(isRecordedAgain)
	})
}

// rulesOutBasis reports whether s is an opt-out that rules out the policy's non-consent legal
// basis.
func (v *view) rulesOutBasis(q question, s *step) bool {
	if q.basis == byContract || !q.isAbout(s) || !v.reaches(q, s) {
		return false
	}
	isLiftedBy := func(verb string) bool { return v.mayBeLifted(q, s, verb) }

	switch s.verb {
	case "withdraw", "refuse":
		return q.answerDecides() || !isLiftedBy("lift")
	case "object", "gpc":
		return q.heedsObjection(s) && !isLiftedBy("lift")
	case "suppress":
		return q.advertises() && !isLiftedBy("unsuppress")
	case "erase":
		if s.id == q.id {
			return q.basis == always || !isLiftedBy("unsuppress")
		}
		return !isLiftedBy("unsuppress") && !isLiftedBy("lift")
	}

	if q.basis != bySale || !v.isOutsideDates(q, s) {
		return false
	}

	// A new consent replaces the earlier consent's validity period, even if a guardian's refusal
	// makes the new consent invalid.
	isReplaced := v.isBlocked(q, "veto", "guardian") && isLiftedBy("grant")
	return !isReplaced && !isLiftedBy("lift")
}

// isBlocked reports whether an unrevoked blocking event with the given verb applies. It is meant
// for events that a consent doesn't override.
func (v *view) isBlocked(q question, verb, revocationVerb string) bool {
	return v.some(func(s *step) bool {
		isOtherAddress := s.is("bounce") && s.id != q.id
		return s.is(verb) && !isOtherAddress && v.reaches(q, s) &&
			!v.mayBeLifted(q, s, revocationVerb)
	})
}

// mayBeLifted reports whether a later step with the given verb may have revoked the blocking event.
func (v *view) mayBeLifted(q question, blocking *step, verb string) bool {
	at := min(blocking.at, v.endsConsentsUntil(blocking))
	if blocking.is("grant") {
		at = v.since(blocking)
	}

	return v.some(func(s *step) bool {
		// An alias contributes only the opt-outs that still apply to the alias itself.
		isInCheck := s.id == q.id || v.hasAlias && s.id <= 1 && blocking.id > 1
		hasFittingID := s.id == blocking.id || isInCheck || s.is("guardian")
		isInScope := !s.has(offers) || blocking.has(offers)
		return s.is(verb) && hasFittingID && isInScope && v.since(s) > at
	})
}
