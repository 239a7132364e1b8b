package rules

import (
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
)

// OptedOutAt returns the time of the latest opt-out in r that can deny the permission, or zero.
// Other systems keep the person's data from before that time out of training. It doesn't allocate.
//
// A later consent never clears the time. Revoking an objection, a suppression or a guardian's
// refusal does, and so do overriding grounds. Expiries, invalidations, restrictions and bounces
// aren't opt-outs, and a denial as UNCLASSIFIED has no time.
func (d *BatchDecider) OptedOutAt(r Record, now Interval) consent.Time {
	// Most people never opt out. A guardian's refusal is stored apart from the other opt-outs.
	if hasNoDenials(r.facts()) && r.subjectTime(guardianRefused) == 0 {
		return 0
	}

	var eval evaluation
	eval.permission = d.permission
	eval.byPolicy = candidateRules(d.permission)
	eval.record = r
	eval.question = &d.question
	eval.now = now
	eval.read()
	return max(eval.optOutOfAllBases(), eval.optOutOfBases())
}

// optOutOfAllBases returns the time of the latest opt-out that denies every basis, or zero.
func (eval *evaluation) optOutOfAllBases() (at consent.Time) {
	p := eval.permission
	if !isExemptFromErasure(p) {
		at = eval.facts.at(factErased)
	}
	if isAdvertising(p) {
		at = max(at, eval.facts.at(factSuppressed), eval.facts.marketingObjection(p))
	}
	return at
}

// optOutOfBases returns the time of the latest opt-out that denies one of the bases, or zero.
//
// An opt-out gives no time while the permission rests on a basis that it doesn't reach. For
// example, Anna objects to a permission with the bases contract and legitimate_interest. Her data
// is needed until her contract ends, and only then does the objection deny anything.
func (eval *evaluation) optOutOfBases() (at consent.Time) {
	current := eval.currentOfSeveralBases()
	until := event.MaxTime
	for _, basis := range eval.permission.Bases {
		at = max(at, eval.endingOptOut(basis, until))
		if current == consent.BasisNone || current == basis {
			at = max(at, eval.narrowOptOut(basis))
		}

		switch {
		case basis != current:
		case basis == consent.BasisConsent:
			// The consent must not hide an opt-out that denied a later basis before it.
			until = eval.consent.Since
		default:
			return at
		}
	}
	return at
}

// currentOfSeveralBases returns the basis that allows a permission with several bases, or
// BasisNone. It skips the rules common to all bases, so that a restriction or a bounce doesn't
// change the result. It also skips ruleUnclassified, which must not lead to a deletion.
func (eval *evaluation) currentOfSeveralBases() consent.Basis {
	if len(eval.permission.Bases) < 2 {
		return consent.BasisNone
	}

	eval.byRecord &^= ruleSet(eval.byPolicy[consent.BasisNone]) | 1<<ruleUnclassified
	if deciding, basis := eval.decideByRecord(); eval.allows(deciding) {
		return basis
	}
	return consent.BasisNone
}

// endingOptOut returns the time of the latest opt-out that denies a basis and rules out the later
// ones, or zero. It omits the opt-outs of other advertising at the same address after until.
func (eval *evaluation) endingOptOut(basis consent.Basis, until consent.Time) consent.Time {
	if !policy.IsSubjectToOptOut(basis) {
		return 0
	}

	// A withdrawal or refusal keeps its time even if it is revoked, because a TC string that
	// consents is recorded with a revocation of the earlier refusal.
	at := max(eval.facts.mark(MarkWithdrawn), eval.facts.mark(MarkRefused),
		eval.facts.unliftedObjection(MarkObjectedProcessing, MarkLiftedProcessing))
	hasOverridingGrounds := basis != consent.BasisConsent && !eval.applies(at, basis)
	if hasOverridingGrounds {
		at = 0
	}

	if policy.Advertises(basis) {
		at = max(at, eval.optOutOfAddress(until))
	}
	return at
}

// narrowOptOut returns the time of the latest opt-out that denies a basis, but may leave a later
// one to allow the use, or zero.
func (eval *evaluation) narrowOptOut(basis consent.Basis) (at consent.Time) {
	facts := &eval.facts
	guardianRefusedAt := facts.at(factSubject) // see readSubject
	if basis == consent.BasisConsent && guardianRefusedAt > facts.at(factAuthorised) {
		at = guardianRefusedAt
	}

	// These are the opt-outs of marketingRule.
	if eval.permission.MayBeMarketing && policy.CarriesMarketing(basis) {
		at = max(at, facts.at(factSuppressed),
			facts.unliftedObjection(MarkObjectedMarketing, MarkLiftedMarketing))
	}
	return at
}

// optOutOfAddress returns the time of the latest opt-out of other advertising at the same address
// up to until, or zero (see refusesAddress).
func (eval *evaluation) optOutOfAddress(until consent.Time) (latest consent.Time) {
	for _, word := range eval.record.addressFacts() {
		kind, at, isLifted := eval.addressOptOut(word)
		isCleared := isLifted && kind.isObjection()
		if !isCleared && at <= until {
			latest = max(latest, at)
		}
	}
	return latest
}
