package rules

import (
	"math"

	"github.com/consentd/consentd/consent"
)

// decideWithSignal decides a check that carries a signal. An opt-out in the signal denies every
// basis. A consent in the signal is considered only if the record alone denies.
func (eval *evaluation) decideWithSignal() (ruleID, consent.Basis) {
	signal := &eval.question.Signal
	if denial := signal.denial(); denial != ruleNone {
		// Rules that apply to every legal basis come first in the decision table, so their reason
		// takes precedence over the signal's.
		if id := eval.firstMatch(consent.BasisNone); id != ruleNone {
			return id, consent.BasisNone
		}

		// The denial may be temporary: a future-dated consent string becomes valid as its date
		// approaches.
		if signal.Until > eval.now.Latest {
			eval.recordChange(signal.Until)
		}
		return denial, consent.BasisNone
	}

	id, basis := eval.decideByRecord()
	if eval.allows(id) {
		return id, basis
	}

	// blockedBy refers to the recorded consent, so reset it before evaluating the signal.
	eval.blockedBy = ruleNone
	if eval.signalRule() == ruleConsent {
		return ruleSignalGiven, consent.BasisConsent
	}
	return id, basis
}

var signalDenials = [...]ruleID{
	SignalRefused:  ruleSignalRefused,
	SignalObjected: ruleSignalObjected,
	SignalInvalid:  ruleSignalInvalid,
}

// denial returns the rule for a denying signal, or ruleNone. Unknown signal kinds deny.
func (s *Signal) denial() ruleID { return signalDenials[min(s.Kind, SignalInvalid)] }

// signalRule evaluates the consent basis as if the signal's consent were the only recorded consent,
// and returns the rule that decides. It returns ruleNone if the signal's consent is ignored. It
// overwrites eval.consent.
//
// The signal's time is when the consent string was last updated, and individual choices in it may
// be months older. So the signal can't be assumed to postdate any recorded opt-out, use or end
// date. If the person did consent again, that consent is in the record with an explicit time.
func (eval *evaluation) signalRule() ruleID {
	p, signal := eval.permission, &eval.question.Signal
	switch {
	case !p.HasBasis(consent.BasisConsent) || eval.lastDenial() != 0:
		return ruleNone
	case p.Once && eval.facts.at(factLastUsed) != 0,
		p.EndsWithContract && eval.record.contractEnded() != 0:
		return ruleExpired
	}

	// The consent string is its own proof. It was collected under the TCF notice, so the policy's
	// notice versions don't apply.
	eval.consent = Consent{
		State:         StateGiven,
		Since:         signal.At,
		LastUsedAt:    eval.facts.at(factLastUsed),
		NoticeVersion: math.MaxUint32,
		Proven:        true,
	}

	// Start and end dates that the person chose for recorded consents also apply to the signal. If
	// Anna consented only until March, a consent string that is valid until May doesn't extend
	// that.
	eval.consent.ValidFrom, _ = eval.facts.terms(0, false)
	eval.consent.ExpiresAt = earlier(eval.endByPerson(), signal.Until)
	eval.classify()

	if id := eval.firstMatch(consent.BasisNone); id != ruleNone {
		return id
	}
	return eval.evaluateBasis(consent.BasisConsent)
}

// lastDenial returns the time of the latest opt-out or invalidation that a consent string doesn't
// override, or zero. Here, marketing objections and suppressions apply to every permission, because
// a CMP bundles advertising with other purposes in one dialog.
//
// A revoked objection doesn't count. A revoked withdrawal or refusal still does, because revoking
// it doesn't restore the old consent, which the string may still contain. Restrictions and bounces
// are left to the rules that apply to every legal basis.
func (eval *evaluation) lastDenial() consent.Time {
	return max(eval.facts.mark(MarkRefused), eval.lastDenialExceptRefusals())
}

// lastDenialExceptRefusals is like lastDenial, but ignores refusals, which a later consent string
// may override.
func (eval *evaluation) lastDenialExceptRefusals() consent.Time {
	return max(eval.facts.mark(MarkWithdrawn), eval.facts.at(factSuppressed),
		eval.facts.at(factErased), eval.lastInvalidationOrObjection())
}

// lastInvalidationOrObjection is like lastDenial, but considers only invalidations and objections.
// Neither can be a side effect of an erasure.
func (eval *evaluation) lastInvalidationOrObjection() consent.Time {
	return max(
		eval.facts.mark(MarkInvalidated),
		eval.facts.unliftedObjection(MarkObjectedMarketing, MarkLiftedMarketing),
		eval.facts.unliftedObjection(MarkObjectedProcessing, MarkLiftedProcessing),
		eval.facts.marketingObjection(eval.permission),
	)
}

// Signal is the choice that a request carries for one permission, through a consent string or
// Global Privacy Control. The zero value means no signal. Signals aren't recorded.
type Signal struct {
	Kind  SignalKind
	At    consent.Time // SignalGiven only: when the consent string was last updated
	Until consent.Time // when the same request will evaluate differently, or zero
	Why   string       // human-readable description, used only by Explain
}

// SignalKind is the kind of a signal.
type SignalKind uint8

// The kinds of signals. All but SignalNone and SignalGiven deny.
const (
	SignalNone     SignalKind = iota
	SignalGiven               // a consent
	SignalRefused             // the consent string refuses the permission
	SignalObjected            // Global Privacy Control, or an opt-out in a GPP string
	SignalInvalid             // the consent string is invalid, or doesn't cover the vendor
)
