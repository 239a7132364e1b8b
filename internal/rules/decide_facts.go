package rules

import (
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
)

// This file implements the rule conditions on the consent, the person and the channel.

func (eval *evaluation) isGiven() bool { return eval.consent.State == StateGiven }

func (eval *evaluation) isExplicit() bool { return eval.isGiven() && eval.consent.Explicit }

// isConfirmed reports whether the double opt-in was confirmed in time, or isn't required.
func (eval *evaluation) isConfirmed() bool {
	return isConfirmed(eval.permission, eval.consent.Since, eval.consent.ConfirmedAt)
}

// mayLackAttributes reports whether an erasure may have removed attributes. Retracting the erasure
// doesn't restore them.
func (eval *evaluation) mayLackAttributes() bool {
	return eval.facts.at(factErased) != 0 || eval.record.subjectTime(erasureRetracted) != 0
}

// lawAllows reports whether the marketing rules of the person's country permit basis. If it is
// unclear whether the person is a business, they must permit it for both consumers and businesses.
func (eval *evaluation) lawAllows(basis consent.Basis) bool {
	line := eval.marketingLine()
	if !eval.isBusiness() && line.Consumers>>basis&1 == 0 {
		return false
	}
	return line.Businesses>>basis&1 != 0 || !eval.mayBeBusiness()
}

// isBusiness reports whether both the record and the request identify the person as a business.
func (eval *evaluation) isBusiness() bool {
	return eval.question.SubjectType == consent.Business && eval.facts.isTrue(answerBusiness)
}

// mayBeBusiness reports whether the record or the request identifies the person as a business, or
// an erasure may have removed that attribute.
func (eval *evaluation) mayBeBusiness() bool {
	if eval.question.SubjectType == consent.Business || eval.facts.isTrue(answerBusiness) {
		return true
	}
	return eval.facts.attributes().value(answerBusiness) == nil && eval.mayLackAttributes()
}

// marketingLine returns the intersection of the marketing rules of the person's current countries.
// If an erasure may have removed the country, the result is empty, which requires consent.
func (eval *evaluation) marketingLine() (common policy.MarketingLine) {
	isFirst := true
	eval.record.eachCountry(event.MaxTime, func(country [2]byte) {
		// An unknown country normally falls back to the policy's default country. Skip the fallback
		// after an erasure, because the erased country may have been stricter.
		line := eval.permission.MarketingLaw[country]
		if country == [2]byte{} && eval.mayLackAttributes() {
			line = policy.MarketingLine{}
		}
		if isFirst {
			common = line
			isFirst = false
			return
		}

		// If this country's law excludes a basis, cite that law in explanations.
		if common.Consumers&^line.Consumers != 0 || common.Businesses&^line.Businesses != 0 {
			common.Source = line.Source
		}
		common.Consumers &= line.Consumers
		common.Businesses &= line.Businesses
	})
	return common
}

// presumesConsent reports whether the policy presumes the consent of businesses to calls.
func presumesConsent(p *policy.Permission) bool {
	return p.Kind == event.KindPhone && p.PresumedGrounds != ""
}

// isElectronicMail reports whether advertising over the channel falls under Sec. 7(2) no. 2 UWG.
func isElectronicMail(p *policy.Permission) bool {
	switch p.Kind {
	case event.KindEmail, event.KindSMS, event.KindMessenger, event.KindFax, event.KindAutocall:
		return true
	case event.KindPush:
		// Push notifications count as electronic mail, unless the policy sets electronic_mail:
		// false.
		return !p.PushIsNoMail
	default:
		// Phone calls are covered by Sec. 7(2) no. 1 UWG instead (see rulePhone). Postal mail, web
		// and app aren't covered by either provision.
		return false
	}
}

// isMinor reports whether the person is under 18. A person without a birth date is assumed to be an
// adult, unless an erasure may have removed the date.
func (eval *evaluation) isMinor() bool {
	p := eval.permission
	born := eval.facts.attributes().birthDate()

	// If the id has no birth date of its own, it may have been erased. That must not turn a child
	// into an adult for permissions that still apply after an erasure. A birth date from another id
	// doesn't prove what the erased date was.
	if born == (event.Date{}) || eval.record.inheritsBirthDate() {
		// Only permissions exempt from erasure need this, because ruleErased denies the others. It
		// ends once a newly recorded attribute supports a legal basis: the subject then counts as a
		// new person of unknown age.
		if isExemptFromErasure(p) && eval.isErased() {
			return true
		}

		// The birth date may also have been erased under another of the person's ids, so assume a
		// minor. There are two exceptions. A consent given after the erasure is assumed to be an
		// adult's, and a consent-only permission is denied anyway until there is such a consent.
		restsOnConsent := p.HasBasis(consent.BasisConsent) && (eval.isGiven() || len(p.Bases) == 1)
		if !restsOnConsent && eval.record.subjectTime(otherErased) != 0 {
			return true
		}
	}
	if born == (event.Date{}) {
		return eval.record.isMinorOfUnknownAge()
	}

	// A birth date that was cleared still applies, until the person consents again. Otherwise
	// clearing the date alone would turn a denial into ALLOW: see recordClearedBirthDate.
	clearedAt := eval.record.subjectTime(birthCleared)
	if clearedAt != 0 && eval.isGiven() && eval.consent.Since > clearedAt {
		return false
	}
	return !eval.hasBegun(born.Reaches(policy.AdultAge, eval.facts.attributes().country()))
}

// meetsCustomerConditions reports whether all conditions of Sec. 7(3) UWG are met. Keep it in sync
// with missingCustomerConditions.
func (eval *evaluation) meetsCustomerConditions() bool {
	return reachesCustomers(eval.permission) &&
		eval.facts.attributes().relationship() == event.RelationshipCustomer &&
		eval.facts.isTrue(answerSale) &&
		eval.question.SimilarGoods &&
		eval.facts.isTrue(answerOptOut) &&
		eval.hasRecentSale()
}

// reachesCustomers reports whether existing_customer can apply to the channel. Sec. 7(3) UWG limits
// it to email, unless the policy defines per-country rules.
func reachesCustomers(p *policy.Permission) bool {
	return p.Kind == event.KindEmail || p.MarketingLaw != nil
}

// hasRecentSale reports whether customer_for is unset, or the last sale has a known date within
// that period.
func (eval *evaluation) hasRecentSale() bool {
	if eval.permission.CustomerFor == 0 {
		return true
	}
	soldAt := eval.lastSale()
	return soldAt != 0 && !eval.hasEnded(soldAt+consent.Time(eval.permission.CustomerFor))
}

// lastSale returns the time of the last sale, or zero if it is unknown. The time at which the sale
// was recorded is accepted as a substitute unless SaleDayNeeded is set.
func (eval *evaluation) lastSale() consent.Time {
	// MinTime represents a sale on an unknown day.
	soldAt := eval.facts.at(factLastSale)
	if soldAt <= event.MinTime || (eval.permission.SaleDayNeeded && eval.record.LacksSaleDay()) {
		return 0
	}
	return soldAt
}

// hasRelationship reports whether the person has a relationship that the policy lists, or the
// policy accepts any.
func (eval *evaluation) hasRelationship() bool {
	if eval.permission.Relationships == 0 {
		return true
	}

	relationship := eval.facts.attributes().relationship()
	if relationship == event.RelationshipUnknown {
		// An unknown relationship is treated as "none", except after an erasure. Otherwise erasing
		// a customer would allow a permission that is restricted to the relationship "none".
		return eval.facts.at(factErased) == 0 &&
			listsRelationship(eval.permission, event.RelationshipNone)
	}
	return listsRelationship(eval.permission, relationship)
}

func listsRelationship(p *policy.Permission, r event.Relationship) bool {
	return p.Relationships&(1<<r) != 0
}
