package consent

// BatchDecider decides one permission for many people. It gives the same decisions as Decide, in
// less than half of the time.
//
// For one permission, most records belong to a few classes: never asked, withdrawn, or with one
// consent that is proven, confirmed, and under a notice that is new enough. BatchDecider decides
// the first record of each class, and gives the rest of the class the same decision.
//
// No rule can distinguish two records of a class. Such a record has at most one fact or one
// consent, so it has no times to compare with each other. And the time at which its consent ends is
// easy to compute. Records outside these classes are decided one by one.
//
// A BatchDecider is for one goroutine at a time.
type BatchDecider struct {
	permission *Permission
	question   Question
	// lifetime is how long a consent lasts that is never used. It is zero if there is no limit.
	lifetime Time
	// decisions has the decision of each class. It is zero until a record of the class is decided.
	decisions [grantClass + grantClasses]Decision
}

// The numbers of the classes. Class 0 has no fact and no consent about the permission. A record
// with one fact has factClass plus the kind of the fact. A record with one consent has grantClass
// plus a bit for each property that a permission may demand.
const (
	factClass  = 1
	grantClass = factClass + 1<<kindBits

	grantIsExplicit  = 1 << 0
	grantIsProven    = 1 << 1
	grantIsConfirmed = 1 << 2
	grantInforms     = 1 << 3 // its notice is new enough
	grantClasses     = 1 << 4
)

// Reset sets the permission and the question. It has to be called before the first decision.
func (d *BatchDecider) Reset(p *Permission, q Question) {
	*d = BatchDecider{permission: p, question: q, lifetime: Time(p.ExpiresAfter)}
	if p.DormantAfter > 0 {
		d.lifetime = earlier(d.lifetime, p.dormancy())
	}
}

// Decide returns the result of the function Decide for a record.
func (d *BatchDecider) Decide(r Record, now Time) Decision {
	return d.DecideWithin(r, Instant(now))
}

// DecideWithin returns the result of the function DecideWithin for a record.
func (d *BatchDecider) DecideWithin(r Record, now Interval) Decision {
	// The decision of a class is only for consents that haven't ended yet.
	class, consentEnd, hasClass := d.classOf(r)
	if !hasClass || (consentEnd != 0 && consentEnd <= now.Latest) {
		return DecideWithin(d.permission, r, d.question, now)
	}

	decision := d.decisions[class]
	if decision.Reason == 0 {
		decision = DecideWithin(d.permission, r, d.question, now)
		d.decisions[class] = decision
	}

	// The consents of a class differ in their end, and no other time can change the decision.
	// Without a NextChange, the consent has no end, or is denied for a reason that doesn't end.
	if decision.NextChange != 0 {
		decision.NextChange = consentEnd
	}
	return decision
}

// classOf returns the class of a record, and the time at which its consent ends, or zero for never.
// hasClass is false if the record has to be decided by itself.
func (d *BatchDecider) classOf(r Record) (class int, consentEnd Time, hasClass bool) {
	p := d.permission
	facts, _ := decidingFacts(r.facts())
	first, end := r.grantsOf(p.ID)

	switch {
	case (p.EndsWithContract || p.ConfirmByReference || p.Once) && first < end:
		// These settings read facts that decidingFacts leaves out: the end of the contract, unclear
		// confirmations, and uses under other ids. These facts only limit a consent, so they make
		// no difference to a record without one.
		return 0, 0, false
	case p.MarketingLaw != nil && r.subjectTime(erasureRetracted) != 0:
		// The erasure may have removed the country, and then the policy's rules for countries
		// demand consent: see mayLackAttributes. decidingFacts leaves this time out, too.
		return 0, 0, false
	case d.question.Signal.Kind != SignalNone:
		// The time of the signal is compared with times in the record.
		return 0, 0, false

	case len(facts) == 0 && first == end:
		return 0, 0, true

	case len(facts) == 1 && first == end:
		kind, id, _ := factOf(facts[0])
		if kind == factSubject {
			// The number of such a fact is no name, and the fact may deny: see otherErased.
			return 0, 0, false
		}
		if !kind.covers(id, p) {
			// A fact about another name makes no difference, unless it may be an opt-out of the
			// same address or of a former name: see refusesAddress and readFormer.
			_, isSameAddress := findScope(p.SameAddress, id)
			_, isFormerName := findScope(p.Former, id)
			return 0, 0, !kind.isMark() || (!isSameAddress && !isFormerName)
		}

		// Attributes differ in their values, such as the birth date. The other facts are times, and
		// a single time has nothing in the record to be compared with.
		return factClass + int(kind), 0, kind != factAttributes

	case len(facts) > 0 || end-first > 1:
		return 0, 0, false
	}

	// The record has one consent, and no facts.
	consent := r.grant(first)
	if d.lifetime != 0 {
		consentEnd = consent.at + d.lifetime
	}

	// grantOverridesRestriction needs no bit, because a restriction would be a fact.
	class = grantClass
	if consent.flags&grantExplicit != 0 {
		class += grantIsExplicit
	}
	if consent.proven() {
		class += grantIsProven
	}
	if p.isConfirmed(consent.at, consent.confirmedAt) {
		class += grantIsConfirmed
	}
	if consent.notice >= p.NoticeMin {
		class += grantInforms
	}
	return class, consentEnd, true
}
