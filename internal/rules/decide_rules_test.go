package rules

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	"pgregory.net/rapid"
)

// rowsPolicy defines a permission for every decision table row that a valid policy can reach.
const rowsPolicy = `
format: 1
age_of_consent: {default: 16, by_country: {AT: 14}}
notice: {current: 3, min_material: 2}
channels:
  inapp: {kind: push, electronic_mail: false}
purposes:
  newsletter:
    direct_marketing: true
    channels:
      email: {bases: [consent, existing_customer], double_opt_in: true, confirm_within: 2d}
      post: {bases: [legitimate_interest], assessment: LIA-1, notice_at_collection: true, relationships: [customer]}
      phone: {bases: [consent, presumed_consent], presumed_consent_grounds: they sell what we make}
  offers:
    direct_marketing: true
    channels:
      email: {bases: [consent], expires_after: 10d, dormant_after: 5d}
      inapp: {bases: [legitimate_interest], assessment: LIA-2, notice_at_collection: true}
  ads:
    profiled_ads_online: true
    profiling_for_marketing: true
    bases: [consent]
  health:
    special_category: true
    bases: [consent, public_task]
    article_9_grounds: {public_task: 'Art. 9(2)(i)'}
  scoring: {significant_decision: true, bases: [consent, contract], necessary_for_contract: true}
  analytics:
    bases: [legitimate_interest]
    direct_marketing: false
    assessment: LIA-3
    notice_at_collection: true
    overriding_grounds: fraud
  undocumented: {bases: [legitimate_interest]}
  mixed: {bases: [consent, contract], necessary_for_contract: true}
  crm:
    bases: [contract, legal_obligation]
    necessary_for_contract: true
    statute: Sec. 147 AO
    exempt_from: {erasure: legal_obligation, restriction: storage}
  cookies: {terminal_equipment: true, bases: [consent]}
  delivery: {bases: [contract], necessary_for_contract: true}
  support:
    bases: [consent, legitimate_interest, contract]
    expires_after: 10d
    assessment: LIA-4
    notice_at_collection: true
    necessary_for_contract: true
  ledger: {bases: [legal_obligation], statute: Sec. 257 HGB}
  emergency: {bases: [vital_interest]}
  archive: {bases: [public_task]}
  census: {bases: [public_task], overriding_grounds: the census act}
`

// ruleCase is a history and the expected decision.
type ruleCase struct {
	row, name  string
	permission string
	history    []event.Event
	q          Question
	now        consent.Time // day 30 if zero
	want       string
	change     consent.Time // the expected next change, or zero
}

func ruleCases() []ruleCase {
	const (
		email = "newsletter/email"
		phone = "newsletter/phone"
		offer = "offers/email"
	)
	return append(signalRuleCases(), []ruleCase{
		{"2", "profiled ads to a minor", "ads",
			[]event.Event{attributesOn(1, born(2008, 5, 1)), grantOn(2, "ads")}, Question{}, 0,
			"MINOR_PROTECTED none", consent.TimeOf(time.Date(2026, 5, 1, 0, 0, 0, 0, time.UTC))},
		{"2", "profiled ads on the 18th birthday", "ads",
			[]event.Event{attributesOn(1, born(2006, 3, 10)), grantOn(2, "ads")}, Question{},
			consent.TimeOf(time.Date(2024, 3, 10, 0, 0, 0, 0, time.UTC)), "CONSENT consent", 0},
		{"2", "profiled ads just before the 18th birthday", "ads",
			[]event.Event{attributesOn(1, born(2006, 3, 10)), grantOn(2, "ads")}, Question{},
			consent.TimeOf(time.Date(2024, 3, 10, 0, 0, 0, 0, time.UTC)) - 1,
			"MINOR_PROTECTED none", consent.TimeOf(time.Date(2024, 3, 10, 0, 0, 0, 0, time.UTC))},
		{"3", "erased", "delivery",
			[]event.Event{attributesOn(1, contract), eventOn(event.Erased, 2)}, Question{}, 0,
			"ERASED none", 0},
		{"3", "erased, and off the suppression list", "delivery",
			[]event.Event{
				attributesOn(1, contract), eventOn(event.Erased, 2), eventOn(event.Unsuppressed, 3),
			}, Question{}, 0, "ERASED none", 0},
		{"3", "erased, a contract since", "delivery",
			[]event.Event{eventOn(event.Erased, 2), attributesOn(3, contract)}, Question{}, 0,
			"CONTRACT contract", 0},
		{"3", "erased, an unproven grant since", "mixed",
			[]event.Event{eventOn(event.Erased, 2), grantOn(3, "mixed", noProof)}, Question{}, 0,
			"ERASED none", 0},
		{"3", "erased, but the law says to keep it", "crm", []event.Event{eventOn(event.Erased, 2)},
			Question{}, 0, "LEGAL_OBLIGATION legal_obligation", 0},
		{"3", "erased, and profiled ads", "ads", []event.Event{eventOn(event.Erased, 2)},
			Question{}, 0, "ERASED none", 0},
		{"4", "suppressed", email,
			[]event.Event{attributesOn(1, customer), eventOn(event.Suppressed, 2)}, similar, 0,
			"SUPPRESSED none", 0},
		{"4", "suppressed by an erasure, then a customer again", "newsletter/post",
			[]event.Event{eventOn(event.Erased, 2), attributesOn(4, customer), soldOn(3, 4)},
			Question{}, 0, "SUPPRESSED none", 0},
		{"4", "suppressed, then a proven and confirmed yes", email,
			[]event.Event{
				eventOn(event.Suppressed, 2), grantOn(3, email), eventOn(event.Confirmed, 4, email),
			}, Question{}, 0, "CONSENT consent", 0},
		{"4", "suppressed, then an unconfirmed yes", email,
			[]event.Event{eventOn(event.Suppressed, 2), grantOn(3, email)}, Question{}, 0,
			"SUPPRESSED none", 0},
		{"4", "suppressed, then an unproven yes", offer,
			[]event.Event{eventOn(event.Suppressed, 27), grantOn(28, offer, noProof)}, Question{},
			0, "SUPPRESSED none", 0},
		{"4", "suppressed at the instant of a yes", offer,
			[]event.Event{eventOn(event.Suppressed, 29), grantOn(29, offer)}, Question{}, 0,
			"SUPPRESSED none", 0},
		{"4", "not suppressed any more", "newsletter/post",
			[]event.Event{
				attributesOn(1, customer), eventOn(event.Suppressed, 2),
				eventOn(event.Unsuppressed, 3),
			}, Question{}, 0, "LEGITIMATE_INTEREST legitimate_interest", 0},
		{"5", "restricted", "delivery",
			[]event.Event{attributesOn(1, contract), eventOn(event.Restricted, 2)}, Question{}, 0,
			"RESTRICTED none", 0},
		{"5", "restricted, but only stored", "crm",
			[]event.Event{attributesOn(1, contract), eventOn(event.Restricted, 2)}, Question{}, 0,
			"CONTRACT contract", 0},
		{"5", "restricted, then a consent that overrides it", "mixed",
			[]event.Event{eventOn(event.Restricted, 2), grantOn(3, "mixed", overriding)},
			Question{}, 0, "CONSENT consent", 0},
		{"5", "restricted at the instant of such a consent", "mixed",
			[]event.Event{grantOn(2, "mixed", overriding), eventOn(event.Restricted, 2)},
			Question{}, 0, "RESTRICTED none", 0},
		{"5", "an unproven consent that overrides it, and a proven one from before", "mixed",
			[]event.Event{grantOn(1, "mixed", overriding), eventOn(event.Restricted, 2),
				grantOn(3, "mixed", overriding, noProof)}, Question{}, 0, "UNPROVEN consent", 0},
		{"5", "restricted, then a consent that doesn't", "mixed",
			[]event.Event{eventOn(event.Restricted, 2), grantOn(3, "mixed")}, Question{}, 0,
			"RESTRICTED none", 0},
		{"5", "only the consent that overrides it counts", "mixed",
			[]event.Event{attributesOn(1, contract), eventOn(event.Restricted, 2),
				grantOn(3, "mixed", overriding, noProof)}, Question{}, 0, "UNPROVEN consent", 0},
		{"6", "objected to marketing", "newsletter/post",
			[]event.Event{attributesOn(1, customer), objectionOn(2, event.ObjectionMarketing)},
			Question{}, 0, "OBJECTED_MARKETING none", 0},
		{"6", "objected to profiling for it", "ads",
			[]event.Event{grantOn(1, "ads"), objectionOn(2, event.ObjectionMarketing, "ads")},
			Question{}, 0, "OBJECTED_MARKETING none", 0},
		{"6", "objected, then said yes", "ads",
			[]event.Event{objectionOn(2, event.ObjectionMarketing, "ads"), grantOn(3, "ads")},
			Question{}, 0, "CONSENT consent", 0},
		{"6", "said yes at the instant of the objection", "ads",
			[]event.Event{grantOn(2, "ads"), objectionOn(2, event.ObjectionMarketing, "ads")},
			Question{}, 0, "OBJECTED_MARKETING none", 0},
		{"6", "objected, then a yes that the policy doesn't use", "newsletter/post",
			[]event.Event{attributesOn(1, customer), objectionOn(2, event.ObjectionMarketing),
				grantOn(3, "newsletter/post")}, Question{}, 0, "OBJECTED_MARKETING none", 0},
		{"6", "objected, then lifted", "newsletter/post",
			[]event.Event{
				attributesOn(1, customer), objectionOn(2, event.ObjectionMarketing), liftOn(3),
			}, Question{}, 0, "LEGITIMATE_INTEREST legitimate_interest", 0},
		{"6", "objected at the instant of the lift", "newsletter/post",
			[]event.Event{
				attributesOn(1, customer), liftOn(2), objectionOn(2, event.ObjectionMarketing),
			}, Question{}, 0, "OBJECTED_MARKETING none", 0},
		{"undeliverable", "bounces", "newsletter/post", []event.Event{attributesOn(1, customer), {
			Kind: event.Undeliverable, OccurredAt: onDay(2),
			Scope: event.Scope{Channels: []string{"post"}},
		}}, Question{}, 0, "UNDELIVERABLE none", 0},
		{"undeliverable", "delivered again", "newsletter/post", []event.Event{
			attributesOn(1, customer), eventOn(event.Undeliverable, 2),
			eventOn(event.Deliverable, 3),
		}, Question{}, 0, "LEGITIMATE_INTEREST legitimate_interest", 0},
		{"undeliverable", "bounces at the instant of a delivery", "newsletter/post", []event.Event{
			attributesOn(1, customer), eventOn(event.Undeliverable, 2),
			eventOn(event.Deliverable, 2),
		}, Question{}, 0, "UNDELIVERABLE none", 0},
		{"undeliverable", "no channel", "delivery",
			[]event.Event{attributesOn(1, contract), eventOn(event.Undeliverable, 2)}, Question{},
			0, "CONTRACT contract", 0},
		{"7", "withdrawn", email,
			[]event.Event{grantOn(1, email), eventOn(event.Confirmed, 2, email),
				eventOn(event.Withdrawn, 3)}, Question{}, 0,
			"WITHDRAWN consent", 0},
		{"7", "withdrawn, though a customer", email,
			[]event.Event{attributesOn(1, customer), eventOn(event.Withdrawn, 3, email)}, similar,
			0, "WITHDRAWN consent", 0},
		{"7", "withdrawn at the instant of the grant", offer,
			[]event.Event{grantOn(29, offer), eventOn(event.Withdrawn, 29, offer)}, Question{}, 0,
			"WITHDRAWN consent", 0},
		{"7", "withdrawn, then an unproven grant", email,
			[]event.Event{
				eventOn(event.Withdrawn, 2), grantOn(3, email, noProof), attributesOn(4, customer),
			}, similar, 0, "UNPROVEN consent", 0},
		{"7", "withdrawn, then a yes under an old notice, though a customer", email,
			[]event.Event{attributesOn(1, customer), eventOn(event.Withdrawn, 2),
				grantOn(3, email, func(e *event.Event) { e.Evidence.NoticeVersion = 1 }),
				eventOn(event.Confirmed, 4, email)}, similar, 0, "NOTICE_OUTDATED consent", 0},
		{"7", "withdrawn, then an unconfirmed grant", email,
			[]event.Event{eventOn(event.Withdrawn, 2), grantOn(3, email)}, Question{}, 0,
			"UNCONFIRMED consent", 0},
		{"7", "refused, then an unproven grant", email,
			[]event.Event{eventOn(event.Refused, 2, email), grantOn(3, email, noProof)}, Question{},
			0, "REFUSED consent", 0},
		{"7", "refused, then an unproven grant, without double opt-in", "ads",
			[]event.Event{eventOn(event.Refused, 2, "ads"), grantOn(3, "ads", noProof)}, Question{},
			0, "REFUSED consent", 0},
		{"7", "refused, then a yes", "ads",
			[]event.Event{eventOn(event.Refused, 2, "ads"), grantOn(3, "ads")}, Question{}, 0,
			"CONSENT consent", 0},
		{"7", "objected to processing", "analytics",
			[]event.Event{objectionOn(2, event.ObjectionProcessing, "analytics")}, Question{}, 0,
			"OBJECTED legitimate_interest", 0},
		{"7", "objected to processing at the instant of the lift", "analytics",
			[]event.Event{liftOn(2), objectionOn(2, event.ObjectionUnclear, "analytics")},
			Question{}, 0, "OBJECTED legitimate_interest", 0},
		{"7", "objected to processing, then lifted", "analytics",
			[]event.Event{objectionOn(2, event.ObjectionProcessing, "analytics"), liftOn(3)},
			Question{}, 0, "LEGITIMATE_INTEREST legitimate_interest", 0},
		{"unclassified", "suppressed, and no marketing key", "cookies",
			[]event.Event{grantOn(1, "cookies"), eventOn(event.Suppressed, 2)},
			Question{}, 0, "UNCLASSIFIED consent", 0},
		{"7", "objected, overriding grounds recorded", "analytics",
			[]event.Event{objectionOn(2, event.ObjectionUnclear, "analytics"),
				eventOn(event.GroundsRecorded, 3, "analytics")}, Question{}, 0,
			"LEGITIMATE_INTEREST legitimate_interest", 0},
		{"7", "objected, grounds recorded that the policy doesn't name", "archive",
			[]event.Event{objectionOn(2, event.ObjectionUnclear, "archive"),
				eventOn(event.GroundsRecorded, 3, "archive")}, Question{}, 0,
			"OBJECTED public_task", 0},
		{"7", "objected after the grounds", "census",
			[]event.Event{eventOn(event.GroundsRecorded, 2, "census"),
				objectionOn(3, event.ObjectionUnclear, "census")}, Question{}, 0,
			"OBJECTED public_task", 0},
		{"7", "objected at the instant of the grounds", "census",
			[]event.Event{eventOn(event.GroundsRecorded, 2, "census"),
				objectionOn(2, event.ObjectionUnclear, "census")}, Question{}, 0,
			"OBJECTED public_task", 0},
		{"7", "objected to what a contract needs", "delivery",
			[]event.Event{attributesOn(1, contract), objectionOn(2, event.ObjectionUnclear)},
			Question{}, 0, "CONTRACT contract", 0},
		{"7", "objected to what the law demands", "ledger",
			[]event.Event{objectionOn(2, event.ObjectionUnclear)}, Question{}, 0,
			"LEGAL_OBLIGATION legal_obligation", 0},
		{"7", "objected to a vital interest", "emergency",
			[]event.Event{objectionOn(2, event.ObjectionUnclear)}, Question{}, 0,
			"VITAL_INTEREST vital_interest", 0},
		{"8", "special category, consent not explicit", "health",
			[]event.Event{grantOn(1, "health")}, Question{}, 0, "PUBLIC_TASK public_task", 0},
		{"8", "special category, consent explicit", "health",
			[]event.Event{grantOn(1, "health", explicit)}, Question{}, 0, "CONSENT consent", 0},
		{"9", "a significant decision, consent not explicit", "scoring",
			[]event.Event{grantOn(1, "scoring")}, Question{}, 0, "AUTOMATED_DECISION consent", 0},
		{"9", "a significant decision, consent explicit", "scoring",
			[]event.Event{grantOn(1, "scoring", explicit)}, Question{}, 0, "CONSENT consent", 0},
		{"9", "a significant decision that a contract needs", "scoring",
			[]event.Event{attributesOn(1, contract)}, Question{}, 0, "CONTRACT contract", 0},
		{"10", "cookies with consent", "cookies", []event.Event{grantOn(1, "cookies")}, Question{},
			0, "CONSENT consent", 0},
		{"11", "under 16, no guardian", offer,
			[]event.Event{attributesOn(1, born(2009, 1, 1)), grantOn(28, offer)}, Question{}, 0,
			"MINOR_NO_GUARDIAN consent", 0},
		{"11", "under 16, a guardian authorised it", offer, []event.Event{
			attributesOn(1, event.Attributes{BirthDate: new(dateOf(2009, 1, 1))}),
			grantOn(28, offer), attributesOn(29, event.Attributes{GuardianAuthorised: &isTrue}),
		}, Question{}, 0, "CONSENT consent", onDay(33) + 1},
		{"11", "15 in Austria", offer, []event.Event{
			attributesOn(1,
				event.Attributes{BirthDate: new(dateOf(2009, 1, 1)), Country: new("AT")}),
			grantOn(28, offer),
		}, Question{}, 0, "CONSENT consent", onDay(33) + 1},
		{"11", "16 by now, but not when it was given", "mixed", []event.Event{
			attributesOn(1, born(2008, 3, 20)), grantOn(2, "mixed"), attributesOn(3, contract),
		}, Question{}, 0,
			"MINOR_NO_GUARDIAN consent", 0},
		{"11", "a child who was never asked", "mixed",
			[]event.Event{attributesOn(1, born(2012, 1, 1))}, Question{}, 0,
			"NO_CONSENT consent", 0},
		{"11", "a child who hasn't answered", "mixed",
			[]event.Event{attributesOn(1, born(2012, 1, 1)),
				eventOn(event.Requested, 2, "mixed")}, Question{}, 0, "PENDING consent", 0},
		{"11", "a contract, and a child's consent to the same", "delivery", []event.Event{
			attributesOn(1,
				event.Attributes{BirthDate: new(dateOf(2012, 1, 1)), ContractActive: &isTrue}),
			grantOn(2, "delivery"),
		}, Question{}, 0, "CONTRACT contract", 0},
		{"12", "letters to a minor", "newsletter/post", []event.Event{
			attributesOn(1, event.Attributes{BirthDate: new(dateOf(2006, 12, 24)),
				Relationship: event.RelationshipCustomer}),
		}, Question{}, 0, "MINOR_PROTECTED legitimate_interest",
			consent.TimeOf(time.Date(2024, 12, 24, 0, 0, 0, 0, time.UTC))},
		{"12", "born on 29 February, of age on 1 March", "newsletter/post", []event.Event{
			attributesOn(1, event.Attributes{BirthDate: new(dateOf(2008, 2, 29)),
				Relationship: event.RelationshipCustomer}),
		}, Question{}, 0, "MINOR_PROTECTED legitimate_interest",
			consent.TimeOf(time.Date(2026, 3, 1, 0, 0, 0, 0, time.UTC))},
		{"12", "an existing customer under 18", email,
			[]event.Event{attributesOn(1, customer), attributesOn(2, born(2010, 1, 1))}, similar, 0,
			"NO_CONSENT consent", consent.TimeOf(time.Date(2028, 1, 1, 0, 0, 0, 0, time.UTC))},
		{"12", "a minor, and no marketing", "analytics",
			[]event.Event{attributesOn(1, born(2010, 1, 1))}, Question{}, 0,
			"LEGITIMATE_INTEREST legitimate_interest", 0},
		{"13", "a push channel that isn't electronic mail", "offers/inapp", nil, Question{}, 0,
			"LEGITIMATE_INTEREST legitimate_interest", 0},
		{"14", "a business, asked but not recorded", phone, nil, business, 0,
			"NO_CONSENT consent", 0},
		{"14", "a business, recorded but not asked", phone,
			[]event.Event{attributesOn(1, event.Attributes{Business: &isTrue})}, Question{}, 0,
			"NO_CONSENT consent", 0},
		{"4", "a suppression, and profiling for advertising", "ads",
			[]event.Event{grantOn(1, "ads"), eventOn(event.Suppressed, 2)}, Question{}, 0,
			"SUPPRESSED none", 0},
		{"4", "a consent to profiling after a suppression", "ads",
			[]event.Event{eventOn(event.Suppressed, 1), grantOn(2, "ads")}, Question{}, 0,
			"CONSENT consent", 0},
		{"15", "never asked", offer, nil, Question{}, 0, "NO_CONSENT consent", 0},
		{"16", "asked, unanswered", "mixed", []event.Event{eventOn(event.Requested, 1, "mixed"),
			attributesOn(2, contract)}, Question{}, 0, "PENDING consent", 0},
		{"17", "refused", "ads", []event.Event{eventOn(event.Refused, 1, "ads")}, Question{}, 0,
			"REFUSED consent", 0},
		{"18", "withdrawn", "ads",
			[]event.Event{grantOn(1, "ads"), eventOn(event.Withdrawn, 2, "ads")}, Question{}, 0,
			"WITHDRAWN consent", 0},
		{"19", "pre-ticked", "mixed", []event.Event{attributesOn(1, contract),
			grantOn(2, "mixed",
				func(e *event.Event) { e.Evidence.Method = event.MethodPreTicked })},
			Question{}, 0, "INVALIDATED consent", 0},
		{"19", "failed an audit", "ads",
			[]event.Event{grantOn(1, "ads"), eventOn(event.Invalidated, 2, "ads")}, Question{}, 0,
			"INVALIDATED consent", 0},
		{"20", "unproven", email, []event.Event{grantOn(1, email, noProof)}, Question{}, 0,
			"UNPROVEN consent", 0},
		{"20", "unproven, but a customer", email,
			[]event.Event{grantOn(1, email, noProof), attributesOn(2, customer)}, similar, 0,
			"EXISTING_CUSTOMER existing_customer", 0},
		{"21", "unconfirmed, and a customer", email,
			[]event.Event{grantOn(1, email), attributesOn(2, customer)}, similar, 0,
			"EXISTING_CUSTOMER existing_customer", 0},
		{"21", "confirmed too late", email, []event.Event{grantOn(1, email),
			eventOn(event.Confirmed, 4, email)}, Question{}, 0, "UNCONFIRMED consent", 0},
		{"21", "confirmed at the last instant", email,
			[]event.Event{grantOn(1, email), eventOn(event.Confirmed, 3, email)}, Question{}, 0,
			"CONSENT consent", 0},
		{"21", "confirmed at the instant of the grant", email,
			[]event.Event{grantOn(1, email), eventOn(event.Confirmed, 1, email)}, Question{}, 0,
			"CONSENT consent", 0},
		{"21", "the first confirmed at the last instant, the second not", email,
			[]event.Event{grantOn(1, email), eventOn(event.Confirmed, 3, email), grantOn(4, email)},
			Question{}, 0, "CONSENT consent", 0},
		{"22", "not yet valid", "mixed", []event.Event{
			grantOn(1, "mixed", func(e *event.Event) { e.Terms.ValidFrom = onDay(31) })},
			Question{}, 0, "NOT_YET_VALID consent", onDay(31)},
		{"22", "valid from this instant", "mixed",
			[]event.Event{
				grantOn(1, "mixed", func(e *event.Event) { e.Terms.ValidFrom = onDay(30) }),
			}, Question{}, 0, "CONSENT consent", 0},
		{"23", "the instant of expiry is expired", offer, []event.Event{grantOn(1, offer)},
			Question{}, onDay(11), "EXPIRED consent", 0},
		{"23", "just before", offer,
			[]event.Event{grantOn(1, offer), eventOn(event.Used, 8, offer)}, Question{},
			onDay(11) - 1, "CONSENT consent", onDay(11)},
		{"23", "its own expiry is earlier", offer,
			[]event.Event{grantOn(1, offer, func(e *event.Event) { e.Terms.ExpiresAt = onDay(3) })},
			Question{}, onDay(3), "EXPIRED consent", 0},
		{"23", "its own expiry is later", offer,
			[]event.Event{grantOn(1, offer, until(onDay(20)))}, Question{}, onDay(11),
			"EXPIRED consent", 0},
		{"23", "the end of a void consent, and a confirmed one since under an old notice", email,
			[]event.Event{attributesOn(1, customer), grantOn(2, email, until(onDay(9))),
				eventOn(event.Invalidated, 3, email),
				grantOn(12, email, func(e *event.Event) { e.Evidence.NoticeVersion = 1 }),
				eventOn(event.Confirmed, 13, email)}, similar, 0,
			"EXISTING_CUSTOMER existing_customer", 0},
		{"24", "dormant", offer, []event.Event{grantOn(1, offer)}, Question{}, onDay(6) + 1,
			"DORMANT consent", onDay(11)},
		{"24", "just not dormant", offer, []event.Event{grantOn(1, offer)}, Question{}, onDay(6),
			"CONSENT consent", onDay(6) + 1},
		{"25", "an old notice", "mixed", []event.Event{attributesOn(1, contract),
			grantOn(2, "mixed", func(e *event.Event) { e.Evidence.NoticeVersion = 1 })}, Question{},
			0, "NOTICE_OUTDATED consent", 0},
		{"25", "the oldest notice that still informs", "ads", []event.Event{grantOn(1, "ads",
			func(e *event.Event) { e.Evidence.NoticeVersion = 2 })}, Question{}, 0,
			"CONSENT consent", 0},
		{"25", "an unknown notice", "ads", []event.Event{grantOn(1, "ads", func(e *event.Event) {
			e.Evidence.NoticeVersion, e.Evidence.NoticeHash = 0, strings.Repeat("h", 32)
		})}, Question{}, 0, "NOTICE_OUTDATED consent", 0},
		{"26", "a consent", "ads", []event.Event{grantOn(1, "ads")}, Question{}, 0,
			"CONSENT consent", 0},
		{"27", "an existing customer", email, []event.Event{attributesOn(1, customer)}, similar, 0,
			"EXISTING_CUSTOMER existing_customer", 0},
		{"28", "other goods", email, []event.Event{attributesOn(1, customer)}, Question{}, 0,
			"NO_CONSENT consent", 0},
		{"29", "undocumented", "undocumented", nil, Question{}, 0,
			"INTEREST_UNDOCUMENTED legitimate_interest", 0},
		{"30", "a former customer", "newsletter/post",
			[]event.Event{
				attributesOn(1, event.Attributes{Relationship: event.RelationshipFormerCustomer}),
			}, Question{}, 0, "NO_RELATIONSHIP legitimate_interest", 0},
		{"31", "an interest", "analytics", nil, Question{}, 0,
			"LEGITIMATE_INTEREST legitimate_interest", 0},
		{"32", "a contract", "delivery", []event.Event{attributesOn(1, contract)}, Question{}, 0,
			"CONTRACT contract", 0},
		{"33", "no contract", "delivery", nil, Question{}, 0, "NO_CONTRACT contract", 0},
		{"34", "a statute", "ledger", nil, Question{}, 0, "LEGAL_OBLIGATION legal_obligation", 0},
		{"35", "a vital interest", "emergency", nil, Question{}, 0,
			"VITAL_INTEREST vital_interest", 0},
		{"35", "a public task", "census", nil, Question{}, 0, "PUBLIC_TASK public_task", 0},
		{"35", "presumed consent", phone,
			[]event.Event{attributesOn(1, event.Attributes{Business: &isTrue})}, business, 0,
			"PRESUMED_CONSENT presumed_consent", 0},
	}...)
}

func TestRows(t *testing.T) {
	w := newFixture(t, rowsPolicy)
	for _, tt := range ruleCases() {
		t.Run(tt.row+" "+tt.name, func(t *testing.T) {
			if tt.now == 0 {
				tt.now = onDay(30)
			}
			for _, e := range tt.history {
				if err := event.Validate(e); err != nil {
					t.Fatal(err)
				}
			}
			p := w.permission(t, tt.permission)
			r := FoldHistory(tt.history, w.c)
			d := Decide(p, r, tt.q, tt.now)
			checkSteps(t, d, Explain(p, r, tt.q, tt.now))
			if got := d.Reason.String() + " " + d.Basis.String(); got != tt.want {
				t.Errorf("Decide() = %s, want %s", got, tt.want)
			}
			if d.NextChange != tt.change {
				t.Errorf("Decide().NextChange = %v, want %v", d.NextChange, tt.change)
			}
			if got, want := toRefDecision(d), refDecideSignal(p, tt.history, tt.q, tt.now); got != want {
				t.Errorf("Decide() = %+v, want %+v (reference)", got, want)
			}
		})
	}
}

// TestRowsOfImpossiblePolicies covers the decision table rows for contradictory policies.
// ParsePolicy rejects such policies, but Decide still evaluates the rows.
func TestRowsOfImpossiblePolicies(t *testing.T) {
	tests := []struct {
		row, name, want string
		permission      policy.Permission
		history         []event.Event // events are unscoped, or scoped to "crm"
	}{
		{"2", "profiled ads from special categories", "SPECIAL_CATEGORY none", policy.Permission{
			ProfiledAdsOnline: true, SpecialCategory: true,
			Bases: []consent.Basis{consent.BasisVitalInterest},
		}, nil},
		{"8", "no ground of Art. 9(2)", "SPECIAL_CATEGORY vital_interest",
			policy.Permission{
				SpecialCategory: true, Bases: []consent.Basis{consent.BasisVitalInterest},
			}, nil},
		{"9", "a significant decision out of interest", "AUTOMATED_DECISION legitimate_interest",
			policy.Permission{
				SignificantDecision: true, Assessment: "LIA", NoticeAtCollect: true,
				Bases: []consent.Basis{consent.BasisLegitimateInterest},
			}, nil},
		{"9", "a significant decision out of interest, beside an explicit consent",
			"AUTOMATED_DECISION legitimate_interest", policy.Permission{
				SignificantDecision: true, Assessment: "LIA", NoticeAtCollect: true,
				Bases: []consent.Basis{consent.BasisLegitimateInterest},
			}, []event.Event{grantOn(1, "crm", explicit)}},
		{"9", "a significant decision that the law demands", "LEGAL_OBLIGATION legal_obligation",
			policy.Permission{
				SignificantDecision: true, Statute: "Sec. 1",
				Bases: []consent.Basis{consent.BasisLegalObligation},
			}, nil},
		{"10", "cookies out of interest", "TERMINAL_CONSENT_REQUIRED legitimate_interest",
			policy.Permission{
				TerminalEquipment: true, Assessment: "LIA", NoticeAtCollect: true,
				Bases: []consent.Basis{consent.BasisLegitimateInterest},
			}, nil},
		{"10", "strictly necessary cookies", "LEGITIMATE_INTEREST legitimate_interest",
			policy.Permission{
				TerminalEquipment: true, StrictlyNecessary: true, Assessment: "LIA",
				NoticeAtCollect: true, Bases: []consent.Basis{consent.BasisLegitimateInterest},
			}, nil},
		{"13", "mail out of interest", "CHANNEL_CONSENT_REQUIRED legitimate_interest",
			policy.Permission{
				Kind: event.KindEmail, DirectMarketing: true, Assessment: "LIA",
				NoticeAtCollect: true,
				Bases:           []consent.Basis{consent.BasisLegitimateInterest},
			}, nil},
		{"13", "push out of interest", "CHANNEL_CONSENT_REQUIRED legitimate_interest",
			policy.Permission{
				Kind: event.KindPush, DirectMarketing: true, Assessment: "LIA",
				NoticeAtCollect: true,
				Bases:           []consent.Basis{consent.BasisLegitimateInterest},
			}, nil},
		{"14", "calls out of interest", "CHANNEL_CONSENT_REQUIRED legitimate_interest",
			policy.Permission{
				Kind: event.KindPhone, DirectMarketing: true, Assessment: "LIA",
				NoticeAtCollect: true,
				Bases:           []consent.Basis{consent.BasisLegitimateInterest},
			}, []event.Event{attributesOn(1, event.Attributes{Business: &isTrue})}},
		{"14", "calls on presumed consent, to a consumer",
			"CHANNEL_CONSENT_REQUIRED presumed_consent", policy.Permission{
				Kind: event.KindPhone, DirectMarketing: true, PresumedGrounds: "trade",
				Bases: []consent.Basis{consent.BasisPresumedConsent},
			}, nil},
		{"14", "calls to existing customers", "CHANNEL_CONSENT_REQUIRED existing_customer",
			policy.Permission{
				Kind: event.KindPhone, DirectMarketing: true,
				Bases: []consent.Basis{consent.BasisExistingCustomer},
			}, nil},
		{"28", "letters to existing customers", "EXISTING_CUSTOMER_CONDITIONS existing_customer",
			policy.Permission{
				Kind: event.KindPost, Bases: []consent.Basis{consent.BasisExistingCustomer},
			}, []event.Event{attributesOn(1, customer)}},
		{"3", "erased, recorded since that there is no relationship", "ERASED none",
			policy.Permission{
				Assessment: "LIA", NoticeAtCollect: true,
				Relationships: 1 << event.RelationshipNone,
				Bases:         []consent.Basis{consent.BasisLegitimateInterest},
			}, []event.Event{eventOn(event.Erased, 1), attributesOn(2,
				event.Attributes{Relationship: event.RelationshipNone})}},
		{"3", "erased, an opt-out notice since", "EXISTING_CUSTOMER_CONDITIONS existing_customer",
			policy.Permission{
				Kind: event.KindEmail, Bases: []consent.Basis{consent.BasisExistingCustomer},
			}, []event.Event{eventOn(event.Erased, 1), attributesOn(3,
				event.Attributes{OptOutNoticeGiven: &isTrue}), soldOn(2, 3)}},
		{"3", "erased, a customer since", "EXISTING_CUSTOMER_CONDITIONS existing_customer",
			policy.Permission{
				Kind: event.KindEmail, Bases: []consent.Basis{consent.BasisExistingCustomer},
			}, []event.Event{eventOn(event.Erased, 1), attributesOn(3,
				event.Attributes{Relationship: event.RelationshipCustomer}), soldOn(2, 3)}},
		{"3", "erased, an address from a sale since",
			"EXISTING_CUSTOMER_CONDITIONS existing_customer", policy.Permission{
				Kind: event.KindEmail, Bases: []consent.Basis{consent.BasisExistingCustomer},
			}, []event.Event{
				eventOn(event.Erased, 1),
				attributesOn(3, event.Attributes{AddressFromSale: &isTrue}), soldOn(2, 3),
			}},
		{"3", "erased, the old sale mentioned since", "ERASED none", policy.Permission{
			Kind: event.KindEmail, Bases: []consent.Basis{consent.BasisExistingCustomer},
		}, []event.Event{eventOn(event.Erased, 1), attributesOn(3, customer)}},
		{"3", "erased, a customer since, and an interest in former ones", "ERASED none",
			policy.Permission{
				Assessment: "LIA", NoticeAtCollect: true,
				Relationships: 1 << event.RelationshipFormerCustomer,
				Bases:         []consent.Basis{consent.BasisLegitimateInterest},
			}, []event.Event{eventOn(event.Erased, 1), attributesOn(2, customer)}},
		{"3", "erased, exempt, and consent among the bases", "ERASED none", policy.Permission{
			ErasureExemption: "legal_claims",
			Bases:            []consent.Basis{consent.BasisConsent, consent.BasisVitalInterest},
		}, []event.Event{eventOn(event.Erased, 1)}},
		{"4", "an existing customer, suppressed, not said whether it is marketing",
			"SUPPRESSED existing_customer", policy.Permission{
				Kind: event.KindEmail, MayBeMarketing: true,
				Bases: []consent.Basis{consent.BasisExistingCustomer},
			}, []event.Event{attributesOn(1, customer), eventOn(event.Suppressed, 2)}},
		{"4", "presumed consent, suppressed, not said whether it is marketing",
			"SUPPRESSED presumed_consent", policy.Permission{
				Kind: event.KindPhone, MayBeMarketing: true, PresumedGrounds: "trade",
				Bases: []consent.Basis{consent.BasisPresumedConsent},
			}, []event.Event{
				attributesOn(1, event.Attributes{Business: &isTrue}), eventOn(event.Suppressed, 2),
			}},
		{"7", "presumed consent, objected, grounds recorded", "OBJECTED presumed_consent",
			policy.Permission{
				Kind: event.KindPhone, OverridingGround: "fraud",
				Bases: []consent.Basis{consent.BasisPresumedConsent},
			}, []event.Event{
				objectionOn(1, event.ObjectionProcessing), eventOn(event.GroundsRecorded, 2),
			}},
		{"12", "profiling for marketing of who may be a minor, exempt from erasure",
			"MINOR_PROTECTED legitimate_interest", policy.Permission{
				ProfilingForMarketing: true, ErasureExemption: "legal_claims", Assessment: "LIA",
				NoticeAtCollect: true, Bases: []consent.Basis{consent.BasisLegitimateInterest},
			}, []event.Event{
				attributesOn(1, born(2010, 1, 1)), eventOn(event.Erased, 2),
				eventOn(event.Unsuppressed, 3),
			}},
		{"12", "profiling for marketing of who may be a minor, not erased",
			"LEGITIMATE_INTEREST legitimate_interest", policy.Permission{
				ProfilingForMarketing: true, ErasureExemption: "legal_claims", Assessment: "LIA",
				NoticeAtCollect: true, Bases: []consent.Basis{consent.BasisLegitimateInterest},
			}, nil},
		{"19", "a void consent closes what comes after existing_customer too",
			"INVALIDATED consent", policy.Permission{
				Kind: event.KindEmail, NecessaryForContract: true,
				Bases: []consent.Basis{
					consent.BasisConsent, consent.BasisExistingCustomer, consent.BasisContract,
				},
			}, []event.Event{attributesOn(1, contract), eventOn(event.Invalidated, 2)}},
		{"19", "a void consent, not among the bases", "CONTRACT contract", policy.Permission{
			NecessaryForContract: true,
			Bases: []consent.Basis{
				consent.BasisLegitimateInterest, consent.BasisContract,
			},
		}, []event.Event{attributesOn(1, contract), eventOn(event.Invalidated, 2)}},
		{"29", "a notice, but no assessment", "INTEREST_UNDOCUMENTED legitimate_interest",
			policy.Permission{
				NoticeAtCollect: true, Bases: []consent.Basis{consent.BasisLegitimateInterest},
			}, nil},
		{"29", "an assessment, but no notice", "INTEREST_UNDOCUMENTED legitimate_interest",
			policy.Permission{
				Assessment: "LIA", Bases: []consent.Basis{consent.BasisLegitimateInterest},
			}, nil},
		{"30", "an erasure forgot the relationship", "NO_RELATIONSHIP legitimate_interest",
			policy.Permission{
				ErasureExemption: "legal_claims", Assessment: "LIA", NoticeAtCollect: true,
				Relationships: 1 << event.RelationshipNone,
				Bases:         []consent.Basis{consent.BasisLegitimateInterest},
			}, []event.Event{attributesOn(1, customer), eventOn(event.Erased, 2)}},
		{"33", "a contract that doesn't need it", "NO_CONTRACT contract",
			policy.Permission{Bases: []consent.Basis{consent.BasisContract}},
			[]event.Event{attributesOn(1, contract)}},
		{"36", "no basis", "NO_BASIS none", policy.Permission{}, nil},
		{"36", "no statute", "NO_BASIS legal_obligation",
			policy.Permission{Bases: []consent.Basis{consent.BasisLegalObligation}}, nil},
		{"36", "a basis of a later version", "NO_BASIS unknown",
			policy.Permission{SpecialCategory: true, Bases: []consent.Basis{42}}, nil},
		{"35", "a public task beside contract and statute", "PUBLIC_TASK public_task",
			policy.Permission{
				NecessaryForContract: true, Statute: "Sec. 1",
				Bases: []consent.Basis{consent.BasisPublicTask},
			}, []event.Event{attributesOn(1, contract)}},
		{"36", "presumed consent of a consumer", "NO_BASIS presumed_consent", policy.Permission{
			Kind: event.KindPhone, PresumedGrounds: "trade",
			Bases: []consent.Basis{consent.BasisPresumedConsent},
		}, nil},
		{"36", "presumed consent without grounds", "NO_BASIS presumed_consent", policy.Permission{
			Kind: event.KindPhone, Bases: []consent.Basis{consent.BasisPresumedConsent},
		}, []event.Event{attributesOn(1, event.Attributes{Business: &isTrue})}},
		{"36", "presumed consent to letters", "NO_BASIS presumed_consent", policy.Permission{
			Kind: event.KindPost, PresumedGrounds: "trade",
			Bases: []consent.Basis{consent.BasisPresumedConsent},
		}, []event.Event{attributesOn(1, event.Attributes{Business: &isTrue})}},
		{"36", "no statute, and grounds to presume consent", "NO_BASIS legal_obligation",
			policy.Permission{
				Kind: event.KindPhone, PresumedGrounds: "trade",
				Bases: []consent.Basis{consent.BasisLegalObligation},
			}, []event.Event{attributesOn(1, event.Attributes{Business: &isTrue})}},
		{"16", "consent after another basis", "NO_CONTRACT contract",
			policy.Permission{Bases: []consent.Basis{consent.BasisContract, consent.BasisConsent}},
			nil},
	}
	for _, tt := range tests {
		t.Run(tt.row+" "+tt.name, func(t *testing.T) {
			crm := genBound("crm")
			tt.permission.ID, tt.permission.PurposeID = crm.ID, crm.PurposeID
			q := Question{SubjectType: consent.Business, SimilarGoods: true}
			r := FoldHistory(tt.history, genContext)
			d := Decide(&tt.permission, r, q, onDay(30))
			checkSteps(t, d, Explain(&tt.permission, r, q, onDay(30)))
			if got := d.Reason.String() + " " + d.Basis.String(); got != tt.want {
				t.Errorf("Decide() = %s, want %s", got, tt.want)
			}
		})
	}
}

// TestRowsAreAllTested checks that every decision table row is covered by a test case above or by a
// random scenario of the kind that compareWithReference uses.
func TestRowsAreAllTested(t *testing.T) {
	tested := []string{"9", "10", "country", "13", "14", "36"}
	for _, tt := range ruleCases() {
		tested = append(tested, tt.row)
	}
	scenarios := rapid.Custom(drawScenario)
	for seed := range 300 {
		s := scenarios.Example(seed)
		for _, step := range Explain(s.p, s.record(), s.q, s.now).Steps {
			if step.Matched {
				tested = append(tested, step.Row)
			}
		}
	}
	for _, rule := range decisions.rules[ruleNone+1:] {
		if !slices.Contains(tested, rule.number) {
			t.Errorf("no test case covers decision table row %s (%s)", rule.number, rule.condition)
		}
	}
}
