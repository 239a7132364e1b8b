package rules

import (
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/policy"
)

// BatchDecider decides one permission for many people. It returns the same decisions as Decide in
// less than half the time.
//
// For a given permission, most records fall into a few equivalence classes, such as never asked,
// withdrawn, or a single proven and confirmed consent under a valid notice. BatchDecider evaluates
// the first record in each class, and caches the decision for the rest.
//
// Records in the same class are indistinguishable to the rules. Each has at most one fact or one
// consent, so there are no timestamps to compare, and the expiry is cheap to compute. All other
// records are decided individually.
//
// A BatchDecider is not safe for concurrent use.
type BatchDecider struct {
	permission *policy.Permission
	question   Question
	// lifetime is how long an unused consent stays valid, or zero if there is no limit.
	lifetime consent.Time
	// decisions caches the decision of each class. It is filled lazily.
	decisions [grantClass + grantClasses]consent.Decision
}

// Class indexes. Class 0 has no fact or consent for the permission. A record with one fact has
// class factClass plus the fact's kind. A record with one consent has class grantClass plus a bit
// for each requirement that the consent meets.
const (
	factClass  = 1
	grantClass = factClass + 1<<kindBits

	grantIsExplicit     = 1 << 0
	grantIsProven       = 1 << 1
	grantIsConfirmed    = 1 << 2
	grantHasValidNotice = 1 << 3 // the notice version is at least NoticeMin
	grantClasses        = 1 << 4
)

// Reset prepares d to decide p with the request parameters q. It must be called before the first
// decision.
func (d *BatchDecider) Reset(p *policy.Permission, q Question) {
	*d = BatchDecider{permission: p, question: q, lifetime: consent.Time(p.ExpiresAfter)}
	if p.DormantAfter > 0 {
		d.lifetime = earlier(d.lifetime, dormancy(p))
	}
}

// DecideWithin returns the same result as the package-level DecideWithin.
func (d *BatchDecider) DecideWithin(r Record, now Interval) consent.Decision {
	// Cached decisions are valid only for unexpired consents.
	class, consentEnd, hasClass := d.classOf(r)
	if !hasClass || (consentEnd != 0 && consentEnd <= now.Latest) {
		return DecideWithin(d.permission, r, d.question, now)
	}

	decision := d.decisions[class]
	if decision.Reason == 0 {
		decision = DecideWithin(d.permission, r, d.question, now)
		d.decisions[class] = decision
	}

	// Records in a class differ only in their expiry, so substitute this record's expiry. A zero
	// NextChange stays zero: the consent never expires, or the denial doesn't depend on time.
	if decision.NextChange != 0 {
		decision.NextChange = consentEnd
	}
	return decision
}

// classOf returns a record's class and the expiry of its consent (zero if none). hasClass is false
// if the record must be decided individually.
func (d *BatchDecider) classOf(r Record) (class int, consentEnd consent.Time, hasClass bool) {
	p := d.permission
	facts, _ := decidingFacts(r.facts())
	first, end := r.grantsOf(p.ID)

	switch {
	case (p.EndsWithContract || p.ConfirmByReference || p.Once) && first < end:
		// Decide individually, because these settings depend on facts that decidingFacts omits: the
		// end of the contract, possibly replayed confirmations, and uses under other ids. Those
		// facts matter only if the record has a consent.
		return 0, 0, false
	case p.MarketingLaw != nil && r.subjectTime(erasureRetracted) != 0:
		// A retracted erasure may have left the record without its country, in which case the
		// per-country rules require consent (see mayLackAttributes). decidingFacts omits
		// erasureRetracted, so decide individually.
		return 0, 0, false
	case d.question.Signal.Kind != SignalNone:
		// The result depends on the signal's timestamp relative to this record's, so it can't be
		// cached.
		return 0, 0, false

	case len(facts) == 0 && first == end:
		return 0, 0, true

	case len(facts) == 1 && first == end:
		kind, id, _ := factOf(facts[0])
		if kind == factSubject {
			// This fact is about the whole person, and its id doesn't name a permission, so the
			// scope check below doesn't apply. Some such facts deny (see otherErased), so decide
			// individually.
			return 0, 0, false
		}
		if !kind.covers(id, p) {
			// A fact about another permission, purpose or channel is irrelevant, unless it may be
			// an opt-out that extends to p: one for the same address, or under a former name of p
			// (see refusesAddress and readFormer).
			_, isSameAddress := policy.FindScope(p.SameAddress, id)
			_, isFormerName := policy.FindScope(p.Former, id)
			return 0, 0, !kind.isMark() || (!isSameAddress && !isFormerName)
		}

		// Records with attributes can't share a decision, because it depends on values such as the
		// birth date. Any other fact is a timestamp, whose value is irrelevant if it is the
		// record's only fact.
		return factClass + int(kind), 0, kind != factAttributes

	case len(facts) > 0 || end-first > 1:
		return 0, 0, false
	}

	// Only one case remains: a single consent, and nothing else that affects the decision.
	consent := r.grant(first)
	if d.lifetime != 0 {
		consentEnd = consent.at + d.lifetime
	}

	// The grantOverridesRestriction flag doesn't affect the class, because a record without facts
	// has no restriction to override.
	class = grantClass
	if consent.flags&grantExplicit != 0 {
		class += grantIsExplicit
	}
	if consent.proven() {
		class += grantIsProven
	}
	if isConfirmed(p, consent.at, consent.confirmedAt) {
		class += grantIsConfirmed
	}
	if consent.notice >= p.NoticeMin {
		class += grantHasValidNotice
	}
	return class, consentEnd, true
}
