package rules

import (
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
)

// MayAskFrom returns the earliest time at which a person may be asked for consent after a denial,
// on a website, in an app or in a shop. It returns MinTime if there is no earlier opt-out or
// pending request. It returns zero if the person should not be asked, or if the policy doesn't set
// ask_again_after.
//
// The waiting period starts at the permission's latest opt-out or pending consent request.
func MayAskFrom(p *policy.Permission, r Record, d consent.Decision, now consent.Time) consent.Time {
	// Few policies set ask_again_after. Keep this fast path small enough to be inlined.
	if p.AskAgainAfter == 0 {
		return 0
	}
	return mayAskFrom(p, r, d, now)
}

func mayAskFrom(p *policy.Permission, r Record, d consent.Decision, now consent.Time) consent.Time {
	if !endsByNewConsent(d) {
		return 0
	}

	eval := evaluation{
		permission: p,
		byPolicy:   candidateRules(p),
		record:     r,
		question:   &Question{},
		now:        Instant(now),
	}
	eval.read()
	if !eval.wouldAcceptConsent(now) || eval.forbidsAsking(d.Reason) {
		return 0
	}

	// Include withdrawals explicitly, because latestDenial omits them for consent-based
	// permissions. An invalidation or expiry isn't the person's choice, so it doesn't start a
	// waiting period.
	waitStart := max(eval.facts.latestDenial(p),
		eval.facts.mark(MarkWithdrawn), eval.facts.mark(MarkRefused))
	if d.Reason == consent.ReasonPending || d.Reason == consent.ReasonUnconfirmed {
		// The person was last asked at consent.Since, and hasn't responded yet.
		waitStart = max(waitStart, eval.consent.Since)
	}
	if waitStart == 0 {
		return event.MinTime
	}
	return waitStart + consent.Time(p.AskAgainAfter)
}

// endsByNewConsent reports whether a new consent would resolve the denial, and the denial's reason
// permits asking for one.
func endsByNewConsent(d consent.Decision) bool {
	switch d.Reason {
	case consent.ReasonObjectedMarketing:
		// This reason applies to all bases, so d.Basis is usually BasisNone.
		return true
	case consent.ReasonNoConsent, consent.ReasonPending, consent.ReasonRefused,
		consent.ReasonWithdrawn, consent.ReasonObjected, consent.ReasonInvalidated,
		consent.ReasonUnproven, consent.ReasonUnconfirmed, consent.ReasonExpired,
		consent.ReasonDormant, consent.ReasonNoticeOutdated, consent.ReasonSpecialCategory,
		consent.ReasonAutomatedDecision:
		// Consent is always evaluated first. A denial reports another basis only if the permission
		// doesn't list consent, or if an opt-out forbids asking (see hidesOptOut).
		return d.Basis == consent.BasisConsent
	default:
		// Suppressions, erasures and opt-out signals forbid asking. With NOT_YET_VALID, the person
		// has already consented from a later date. A new consent wouldn't resolve the other
		// reasons, such as a bounce or the person's age.
		return false
	}
}

// forbidsAsking reports whether the record has an opt-out, other than the reported reason, that
// forbids asking for consent.
func (eval *evaluation) forbidsAsking(reason consent.Reason) bool {
	if eval.traits&withDenial == 0 {
		return false
	}

	switch reason {
	case consent.ReasonRefused, consent.ReasonWithdrawn, consent.ReasonObjected,
		consent.ReasonObjectedMarketing:
		// ask_again_after applies to these reasons. It doesn't override a suppression, or an
		// opt-out of other advertising at the same address.
		p := eval.permission
		mayAdvertise := isAdvertising(p) || p.MayBeMarketing || p.Unclassified
		isSuppressed := mayAdvertise && eval.facts.at(factSuppressed) != 0
		return isSuppressed || eval.refusesOtherMarketing()
	default:
		// Apply the same checks as isOptedOut, so that the result agrees with the remedy that
		// Explain suggests. firstMatch is called for its side effect of setting blockedBy.
		eval.firstMatch(consent.BasisNone)
		return eval.hasWiderOptOut() || eval.isUnclassifiedOptOut(consent.BasisConsent)
	}
}

// wouldAcceptConsent reports whether a consent given now could allow the permission. The conditions
// are checked here because a Decision reports only the first reason for a denial.
func (eval *evaluation) wouldAcceptConsent(now consent.Time) bool {
	p := eval.permission
	isRestricted := eval.facts.at(factRestricted) != 0 && p.RestrictionExemption == ""
	return p.HasBasis(consent.BasisConsent) &&
		!isRestricted &&
		!eval.isUndeliverable() &&
		!eval.facts.needsGuardian(eval.record, p, now)
}
