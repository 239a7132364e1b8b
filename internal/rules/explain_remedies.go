package rules

import (
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
)

// Remedy is an action that can resolve a failed condition. It never involves sending a message that
// the decision table denies. The values match the proto enum.
type Remedy uint8

// The remedies.
const (
	RemedyNone Remedy = 0
	// There is no remedy, because the person opted out or the law prohibits the use.
	RemedyDontContact Remedy = 1
	RemedyAttachProof Remedy = 2 // record existing proof of consent (EvidenceAdded)
	RemedyRecordSale  Remedy = 3 // record customer attributes that apply (AttributesSet)
	// Use an allowed channel, or wait for the person's next visit. Never use the denied channel.
	RemedyUseAnotherChannel  Remedy = 4
	RemedyRecordConfirmation Remedy = 5 // record a timely confirmation (Confirmed)
	// RemedyMendPolicy means that the policy must change, for example to cite a statute.
	RemedyMendPolicy Remedy = 6
	// Record the missing attribute if it applies: a relationship, contract, guardian's
	// authorization, birth date or business status.
	RemedyRecordFacts Remedy = 7
	RemedyWait        Remedy = 8 // wait until NextChange
	RemedyLift        Remedy = 9 // lift a restriction or bounce that no longer applies
)

var remedyNames = [...]string{
	"UNSPECIFIED", "DONT_CONTACT", "ATTACH_PROOF", "RECORD_SALE", "USE_ANOTHER_CHANNEL",
	"RECORD_CONFIRMATION", "MEND_POLICY", "RECORD_FACTS", "WAIT", "LIFT",
}

// String returns the remedy's proto enum name, without the prefix.
func (r Remedy) String() string { return nameOf(remedyNames[:], int(r)) }

// remedy returns the remedy for a failed condition, and its human-readable advice.
func (eval *evaluation) remedy(id ruleID, basis consent.Basis) (Remedy, string) {
	// Use the rule's default remedy, unless its advise function returns a more specific one.
	rule := &eval.table.rules[id]
	remedy, advice := rule.remedy, rule.advice
	if rule.advise != nil {
		if special, text := rule.advise(eval, basis); special != RemedyNone {
			remedy, advice = special, text
		}
	}

	// The deciding events name another permission, and lifting that one wouldn't help.
	if eval.isDeniedByUnnamedSignal(id) {
		advice += " A signal applies to every permission that honors it. If the person opts in " +
			"again, lift the objection to " + eval.permission.Name + " under this id."
	}

	// An opt-out hides the reason UNCONFIRMED, although a confirmation may be all that is missing.
	if rule.isOptOut && remedy == RemedyDontContact && eval.hasIgnoredSignUp() {
		advice += " The confirmation of a later sign-up is ignored, because it may be a replay. " +
			"If it is real, record it again with its time or the sign-up's reference."
	}
	if rule.isOptOut && remedy == RemedyDontContact && eval.lacksConsentBasis() {
		advice += " The person has consented since, but that overrides this opt-out only if you " +
			"add consent to the permission's bases in the policy."
	}
	if remedy != RemedyUseAnotherChannel {
		return remedy, advice
	}

	// Asking for consent is itself a form of contact. It must not be suggested after an opt-out, or
	// over the denied channel. The latter applies only to channels that send messages.
	if eval.isOptedOut() {
		return RemedyDontContact, dontContact
	}
	if eval.permission.Kind.IsOutbound() {
		advice += ". Don't send the consent request over this channel"
	}
	return remedy, advice + "."
}

// lacksConsentBasis reports whether a consent follows the latest opt-out, in a permission that
// doesn't list consent.
func (eval *evaluation) lacksConsentBasis() bool {
	latest := eval.facts.latestDenial(eval.permission)
	return latest != 0 && !eval.permission.HasBasis(consent.BasisConsent) &&
		eval.hasLaterConsent(latest)
}

// hasIgnoredSignUp reports whether a consent follows the latest opt-out, and its confirmation is
// ignored as a possible replay.
func (eval *evaluation) hasIgnoredSignUp() bool {
	isLater := eval.isGiven() && eval.consent.Since > eval.facts.latestDenial(eval.permission)
	return isLater && eval.record.ignoresConfirmation(eval.permission)
}

// isOptedOut reports whether any opt-out forbids asking the person for consent.
func (eval *evaluation) isOptedOut() bool {
	// First check the opt-outs that the loop below can't detect:
	//   - a refusal or objection in the request;
	//   - an opt-out that a later consent has overridden;
	//   - a marketing opt-out, if the permission leaves direct_marketing unset;
	//   - an opt-out of other advertising at this address.
	signalDenial := &eval.table.rules[eval.question.Signal.denial()]
	switch {
	case signalDenial.remedy == RemedyDontContact,
		eval.blockedBy != ruleNone,
		eval.marketingRule(consent.BasisConsent) != ruleNone,
		eval.refusesOtherMarketing():
		return true
	}

	// The person would be asked for consent, so evaluate BasisConsent regardless of which basis
	// failed.
	for id := range ruleCount {
		if eval.table.optOuts.has(id) && eval.matches(id, consent.BasisConsent) {
			return true
		}
	}
	return false
}

// HasOptedOutOf reports whether the person opted out of p, and hasn't given a proven and confirmed
// consent since. An erasure counts as an opt-out. So does an opt-out of other advertising, if it
// rules out one of p's legal bases.
//
// A decision's reason can hide an opt-out: if Anna unsubscribes and someone signs her address up
// again, the reason is UNCONFIRMED.
func (r Record) HasOptedOutOf(p *policy.Permission, now consent.Time) bool {
	// latestDenial ignores erasures, and also withdrawals if consent is one of p's legal bases, so
	// add both.
	eval := newEvaluation(p, r, Question{}, Instant(now))
	latest := max(eval.facts.latestDenial(p), eval.facts.mark(MarkWithdrawn),
		eval.facts.at(factErased))
	return (latest != 0 && !eval.hasLaterConsent(latest)) || eval.refusesOtherMarketing() ||
		eval.isUnclassifiedOptOut(consent.BasisConsent)
}

// refusesOtherMarketing reports whether the person opted out of other advertising at this address
// (see findAddressRefusals).
func (eval *evaluation) refusesOtherMarketing() bool {
	return eval.refusesAddress(MarkWithdrawn) || eval.refusesAddress(MarkRefused) ||
		eval.refusesAddress(MarkObjectedProcessing) || eval.refusesAddress(MarkObjectedMarketing)
}

// adviseExplicitConsent returns the remedy for a consent that must be explicit but isn't. Other
// bases keep the rule's default remedy, which is to change the policy.
func adviseExplicitConsent(_ *evaluation, basis consent.Basis) (Remedy, string) {
	if basis != consent.BasisConsent {
		return RemedyNone, ""
	}
	return RemedyUseAnotherChannel, "Ask for explicit consent when the person visits your " +
		"website, app or shop"
}

// adviseErasedBirthDate returns the remedy for a person who is treated as a minor because of an
// erasure. With a recorded birth date, the rule's own remedy applies: wait until the person is 18.
func adviseErasedBirthDate(eval *evaluation, _ consent.Basis) (Remedy, string) {
	if eval.record.BirthDate() != (event.Date{}) {
		return RemedyNone, ""
	}
	return RemedyRecordFacts, "Record the birth date again: it was erased."
}
