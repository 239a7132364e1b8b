package rules

import (
	"math"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
)

var refSignalDenials = map[SignalKind]string{
	SignalRefused: "SIGNAL_REFUSED", SignalObjected: "SIGNAL_OBJECTED",
	SignalNone: "", SignalGiven: "",
}

// refDecideSignal is like refDecide, but also handles requests with a signal.
func refDecideSignal(
	p *policy.Permission, history []event.Event, q Question, now consent.Time,
) refDecision {
	recorded := refDecide(p, history, q, now)
	denial, known := refSignalDenials[q.Signal.Kind]
	if !known {
		denial = "SIGNAL_INVALID"
	}
	if denial != "" {
		c := &refCase{refFacts: refFold(p, history), p: p, q: q, now: now, history: history}
		c.grant = c.effectiveGrant()
		return refDecision{Reason: firstOf(c.commonReason(), denial), Basis: "none"}
	}
	signal := q.Signal
	if recorded.Allowed || signal.Kind != SignalGiven || signal.Until != 0 && signal.Until <= now {
		return recorded
	}
	c := &refCase{refFacts: refFold(p, history), p: p, q: q, now: now, history: history}
	if !c.lists(consent.BasisConsent) || c.deniedAtAll() ||
		p.Once && c.times["used"] != 0 || p.EndsWithContract && c.times["no contract"] != 0 {
		return recorded
	}
	c.grant = &refGrant{
		at: signal.At, notice: math.MaxUint32, hasMethod: true, hasSource: true, hasReference: true,
	}
	for i := len(c.grants) - 1; i >= 0; i-- {
		if !c.grants[i].dropped {
			c.doubleOptIn = false // the terms of any form limit the signal
			c.grant.validFrom, c.grant.expiresAt = c.limits(i)
			c.doubleOptIn = c.p.DoubleOptIn
		}
	}
	if c.commonReason() != "" {
		return recorded
	}
	number, _ := c.decideBasis(consent.BasisConsent)
	if number != 26 || c.marketingReason(consent.BasisConsent) != "" {
		return recorded
	}
	return refDecision{true, "CONSENT", "consent", refObligations(p, consent.BasisConsent)}
}

// deniedAtAll reports whether the history has an unrevoked blocking event.
func (c *refCase) deniedAtAll() bool {
	for denial, lifted := range map[string]string{
		"withdrawn": "", "refused": "", "invalidated": "", "suppressed": "", "erased": "",
		"objected to marketing":  "lifted for marketing",
		"objected to processing": "lifted for processing",
	} {
		if no := c.times[denial]; no != 0 && (lifted == "" || c.times[lifted] <= no) {
			return true
		}
	}
	return c.marketingObjection() != 0
}
