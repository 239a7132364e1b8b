package rules

import (
	"math"
	"slices"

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
		c := newRefCase(p, history, q, now)
		return refDecision{Reason: firstOf(c.commonReason(), denial), Basis: "none"}
	}
	signal := q.Signal
	if recorded.Allowed || signal.Kind != SignalGiven || signal.Until != 0 && signal.Until <= now {
		return recorded
	}
	c := newRefCase(p, history, q, now)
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

// refLatestSignal returns the latest time by which one name had objections of all three kinds.
func refLatestSignal(history []event.Event) (latest consent.Time) {
	byName := map[string]map[string]consent.Time{}
	for _, e := range history {
		if e.Kind != event.Objected {
			continue
		}

		names := slices.Concat(e.Scope.Permissions, e.Scope.Purposes, e.Scope.Channels)
		if len(names) == 0 {
			names = []string{"everything"}
		}
		for _, name := range names {
			if byName[name] == nil {
				byName[name] = map[string]consent.Time{}
			}
			new(refFacts).markObjection(e, "", func(kind string) {
				byName[name][kind] = max(byName[name][kind], e.OccurredAt)
			})
		}
	}

	for _, times := range byName {
		latest = max(latest, min(times["marketing"], times["processing"], times["profiling"]))
	}
	return latest
}

// applyRecordedSignal adds the objections of the latest recorded signal, if the permission honors
// it. It returns the signal's time, or zero if the signal is lifted.
func (c *refCase) applyRecordedSignal() (unliftedAt consent.Time) {
	if !c.p.HonoursGPC {
		return 0
	}

	at := refLatestSignal(c.history)
	for _, kind := range []string{"marketing", "processing", "profiling"} {
		c.times["objected to "+kind] = max(c.times["objected to "+kind], at)

		denies := kind != "profiling" || c.p.ProfilingForMarketing
		if denies && at >= c.times["lifted for "+kind] {
			unliftedAt = at
		}
	}
	return unliftedAt
}

// skipGrantsOfUnknownAge replaces an effective grant that may be older than the signal. The latest
// grant that overrides all opt-outs takes its place, if there is one.
func (c *refCase) skipGrantsOfUnknownAge() {
	mayBeOlder := func(g *refGrant) bool {
		return g.at > c.signalAt && (g.undated || g.unidentified)
	}
	isEffective := func(g *refGrant) bool { return mayBeOlder(g) && g.at == c.grant.at }
	if c.grant == nil || !slices.ContainsFunc(c.left(), isEffective) {
		return
	}

	c.grant = nil
	optedOutAt := max(c.closingDenial(), c.times["withdrawn"], c.times["invalidated"])
	for i, g := range c.grants {
		alone := refCase{refFacts: c.refFacts, p: c.p, grant: &g}
		if !g.dropped && !mayBeOlder(&g) && alone.hasLaterConsent(optedOutAt) {
			g.validFrom, g.expiresAt = c.limits(i)
			c.grant = &g
		}
	}
}
