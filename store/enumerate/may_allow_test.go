package enumerate

// This file has the predicate of the promise "reason". Where the manual leaves a case open, the
// predicate accepts an ALLOW.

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

	// "For a permission that doesn't list consent, a consent lifts an opt-out."
	return hasConsent || !v.some(func(s *step) bool { return v.rulesOutBasis(q, s) })
}

// isValidConsent reports whether a step is a consent that has all that the policy demands.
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

// overridesRestrictions reports whether a consent was given "in spite of" each restriction that
// applies.
func (v *view) overridesRestrictions(q question, grant *step) bool {
	return grant.has(overriding) && !v.some(func(s *step) bool {
		isNewer := s.is("restrict") && s.at >= v.since(grant)
		return isNewer && v.reaches(q, s) && !v.mayBeLifted(q, s, "unrestrict")
	})
}

// isVetoed reports whether a guardian's refusal applies to a consent. "A refusal for a child
// doesn't apply to their consents from the age of consent on", but the birth date of a third id
// doesn't end it.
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

// isOfEarlierConsent reports whether a proof was known before an opt-out that a consent follows. "A
// proof that is sent again proves only the consent that it proved first".
func (v *view) isOfEarlierConsent(proof, grant *step) bool {
	return !proof.hasTime && proof.form != grant.form && v.some(func(first *step) bool {
		isSame := first.form == proof.form && v.shares(proof.id, first.id, first.at)
		return isSame && v.some(func(s *step) bool {
			isBetween := first.at <= s.at && s.at < grant.at
			return s.is("withdraw", "erase") && isBetween && v.shares(grant.id, s.id, s.at)
		})
	})
}

// isConfirmed reports whether a confirmation follows a consent, and names no other form.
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

// endsForm reports whether a step names the form of a consent, as pre-ticked or as used up.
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

// endsConsent reports whether a step is an opt-out that is stronger than a consent.
func (v *view) endsConsent(q question, s, grant *step) bool {
	if s.has(offers) || !v.reaches(q, s) {
		return false
	}

	// No consent string overrides Global Privacy Control. Without the time of the click, a string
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

// isOutsideDates reports whether a step is a consent that "works like an opt-out" by its dates.
func (v *view) isOutsideDates(q question, s *step) bool {
	if !s.isConsent() || s.id != q.id || s.isInDates(q) {
		return false
	}
	return !v.mayBeErased(s) && (!q.doubleOptIn || v.isConfirmed(s))
}

// wasAsked reports whether the person has been asked for consent, so that their answer decides.
func (v *view) wasAsked(q question) bool {
	return v.some(func(s *step) bool {
		isAnswer := s.isConsent() && v.isProven(s) && v.restore == nil
		return (s.is("request") || isAnswer) && s.id == q.id && !v.mayBeErased(s)
	})
}

// mayHaveBasis reports whether the facts support the basis that the policy has beside consent.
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

// isRecent reports whether the day of a sale is that of the last step. Only "for a person's first
// sale" is a day assumed, so no replay renews it, and "any last_sale replaces that day".
func (v *view) isRecent(sale *step) bool {
	isFirst := !v.some(func(s *step) bool { return s != sale && s.is("sale") && s.id == sale.id })
	isOfLastStep := sale.saleDay() == v.story[len(v.story)-1].arrived
	return isOfLastStep && (isFirst || !sale.has(assumed))
}

// countryDemandsConsent reports whether Poland is the last country of any id of the person. The
// law of a removed country "still applies until you record another country".
func (v *view) countryDemandsConsent(q question) bool {
	return v.some(func(poland *step) bool {
		return poland.is("poland") && v.areLinked(q.id, poland.id) && !v.some(func(s *step) bool {
			replaces := s.is("germany") && v.since(s) > v.since(poland)
			isForgotten := s.is("erase") && s.id != q.id && s.at >= v.since(poland)
			return s.id == poland.id && (replaces || isForgotten)
		})
	})
}

// isCountryErased reports whether "advertising needs consent until you record the country again".
func (v *view) isCountryErased(q question) bool {
	return v.some(func(erasure *step) bool {
		isRecordedAgain := func(s *step) bool { return s.is("germany") && s.at > erasure.at }
		return erasure.is("erase") && erasure.id == q.id && !v.some(isRecordedAgain)
	})
}

// rulesOutBasis reports whether a step is an opt-out from the basis beside consent.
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

	// A new consent ends the dates, even while a guardian's refusal makes it invalid.
	isReplaced := v.isBlocked(q, "veto", "guardian") && isLiftedBy("grant")
	return !isReplaced && !isLiftedBy("lift")
}

// isBlocked reports whether a blocking event applies that no consent overrides.
func (v *view) isBlocked(q question, verb, revocationVerb string) bool {
	return v.some(func(s *step) bool {
		isOtherAddress := s.is("bounce") && s.id != q.id
		return s.is(verb) && !isOtherAddress && v.reaches(q, s) &&
			!v.mayBeLifted(q, s, revocationVerb)
	})
}

// mayBeLifted reports whether a later step with a verb may have taken a blocking event back.
func (v *view) mayBeLifted(q question, blocking *step, verb string) bool {
	at := min(blocking.at, v.endsConsentsUntil(blocking))
	if blocking.is("grant") {
		at = v.since(blocking)
	}

	return v.some(func(s *step) bool {
		// An alias brings only the opt-outs that still apply to it.
		isInCheck := s.id == q.id || v.hasAlias && s.id <= 1 && blocking.id > 1
		hasFittingID := s.id == blocking.id || isInCheck || s.is("guardian")
		isInScope := !s.has(offers) || blocking.has(offers)
		return s.is(verb) && hasFittingID && isInScope && v.since(s) > at
	})
}
