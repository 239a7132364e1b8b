package rules

import (
	"strconv"
	"strings"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
)

// basisRules is the second part of the decision table. It defines the rules that are specific to
// each basis (ownRules).
var basisRules = [ruleCount]rule{
	ruleNoCustomer: {
		reason: consent.ReasonExistingCustomerConditions,
		number: "28",
		bases:  onCustomer,
		holds:  func(e *evaluation, _ consent.Basis) bool { return !e.meetsCustomerConditions() },
		fault: func(p *policy.Permission, _ consent.Basis) string {
			if reachesCustomers(p) {
				return ""
			}
			return "it only applies to email (Sec. 7(3) UWG): remove the basis, or use a channel " +
				"of kind email"
		},

		condition: "a condition of EXISTING_CUSTOMER isn't met",
		source:    "Sec. 7(3) UWG",
		denial:    "the exception for existing customers doesn't apply",
		describe: func(e *evaluation, denial string) string {
			return denial + ": " + strings.Join(e.missingCustomerConditions(), ", ")
		},
		remedy: RemedyRecordSale,
		advice: "Record the missing attributes, if they are true.",
		advise: func(e *evaluation, _ consent.Basis) (Remedy, string) {
			if !reachesCustomers(e.permission) {
				return RemedyMendPolicy, "Remove this basis from the permission in the policy: " +
					"it only applies to email."
			}

			// The only unmet condition is similar_goods, which comes from the request.
			if len(e.missingCustomerConditions()) == 1 && !e.question.SimilarGoods {
				return RemedyRecordSale, "If you advertise goods similar to those bought, check " +
					"with similar_goods (--similar-goods)."
			}
			return RemedyNone, ""
		},
		facts: func(e *evaluation, _ consent.Basis) []string { return e.customerFacts() },
	},

	ruleUndocumented: {
		reason: consent.ReasonInterestUndocumented,
		number: "29",
		bases:  onInterest,
		policy: func(p *policy.Permission, _ consent.Basis) bool {
			return p.Assessment == "" || !p.NoticeAtCollect
		},

		condition: "the policy lacks assessment or notice_at_collection",
		source:    "Art. 5(2), 13, 21(4) GDPR",
		denial:    "the policy doesn't document the legitimate interest",
		remedy:    RemedyMendPolicy,
		advice: "Add the assessment to the policy, and notice_at_collection if the notice is " +
			"given.",
		facts: func(e *evaluation, _ consent.Basis) []string {
			return facts("assessment", quotedOrNone(e.permission.Assessment),
				"notice_at_collection", e.permission.NoticeAtCollect)
		},
	},

	ruleNoRelationship: {
		reason: consent.ReasonNoRelationship,
		number: "30",
		bases:  onInterest | onPresumed,
		policy: func(p *policy.Permission, b consent.Basis) bool {
			// Skip this rule if the policy doesn't configure presumed consent, because recording a
			// relationship wouldn't change the result. ruleNoBasis denies instead.
			return b != consent.BasisPresumedConsent || presumesConsent(p)
		},
		holds: func(e *evaluation, b consent.Basis) bool {
			// Presumed consent applies only to businesses. Consumers are denied by ruleNoBasis
			// instead.
			return !e.hasRelationship() && (b != consent.BasisPresumedConsent || e.isBusiness())
		},

		condition: "the policy requires a relationship, such as customer, that the person " +
			"doesn't have",
		source: "recital 47 GDPR, BVerwG 6 C 3.23",
		denial: "the person doesn't have the relationship that the policy requires",
		remedy: RemedyRecordFacts,
		advice: "Record the relationship, if it exists.",
		facts: func(e *evaluation, _ consent.Basis) []string {
			return facts("relationship", relationshipText(e.record.Relationship()),
				"relationships",
				setText(event.RelationshipNames[:], uint16(e.permission.Relationships), "any"))
		},
	},

	// The person hasn't expressed a choice, so the next basis may be tried.
	ruleNoConsent: {
		reason: consent.ReasonNoConsent,
		number: "15",
		bases:  onConsent,
		states: 1 << StateUnknown,

		condition: "the person was never asked",
		source:    "Art. 6(1) GDPR",
		denial:    "the person was never asked for consent",
		describe: func(e *evaluation, denial string) string {
			if e.refusesOtherMarketing() {
				return denial + ", and refused other advertising to this address"
			}
			return denial
		},
		remedy: RemedyUseAnotherChannel,
		advice: askLater,
		facts:  func(e *evaluation, _ consent.Basis) []string { return e.stateFacts() },
	},

	// Asking for consent tells the person that the choice is theirs, so falling back to another
	// basis would be misleading (EDPB, Guidelines 05/2020, section 6). This rule and most of the
	// following ones therefore rule out other bases.
	ruleRequested: {
		reason: consent.ReasonPending,
		number: "16",
		bases:  onConsent,
		states: 1 << StateRequested,
		ends:   true,

		condition: "the person was asked, and hasn't answered",
		source:    "Art. 4(11) GDPR",
		denial:    "the person hasn't answered the consent request",
		remedy:    RemedyUseAnotherChannel,
		advice:    askLater,
		facts:     func(e *evaluation, _ consent.Basis) []string { return e.stateFacts() },
	},

	// The next two rules never determine a decision, because ruleRefused and ruleWithdrawn match
	// the same cases earlier. They exist so that every consent state has a rule.
	ruleStateRefused: {
		reason: consent.ReasonRefused,
		number: "17",
		bases:  onConsent,
		states: 1 << StateRefused,
		ends:   true,

		condition: "refused",
		source:    "Art. 4(11) GDPR",
		denial:    "the person refused consent",
		remedy:    RemedyDontContact,
		advice:    dontContact,
		facts:     func(e *evaluation, _ consent.Basis) []string { return e.stateFacts() },
	},

	ruleStateWithdrawn: {
		reason: consent.ReasonWithdrawn,
		number: "18",
		bases:  onConsent,
		states: 1 << StateWithdrawn,
		ends:   true,

		condition: "withdrawn",
		source:    "Art. 7(3) GDPR",
		denial:    "the person opted out",
		remedy:    RemedyDontContact,
		advice:    dontContact,
		facts:     func(e *evaluation, _ consent.Basis) []string { return e.stateFacts() },
	},

	ruleInvalidated: {
		reason: consent.ReasonInvalidated,
		number: "19",
		bases:  onConsent,
		states: 1 << StateInvalidated,
		ends:   true,

		condition: "the consent was never valid: pre-ticked, implied, from a bought list, or it " +
			"failed an audit",
		source: "Art. 4(11) GDPR, CJEU C-673/17 (Planet49)",
		denial: "the consent was invalidated",
		remedy: RemedyUseAnotherChannel,
		advice: askLater,
		facts:  func(e *evaluation, _ consent.Basis) []string { return e.stateFacts() },
	},

	// This rule falls through to the next basis, so that importing unproven consents doesn't deny
	// people who are allowed by legitimate interest. See rulesOutOtherBases for the exceptions.
	ruleUnproven: {
		reason: consent.ReasonUnproven,
		number: "20",
		bases:  onConsent,
		states: 1 << StateGiven,
		needs:  lacksProof,
		policy: func(p *policy.Permission, _ consent.Basis) bool { return p.ProofRequired },

		condition: "the policy requires proof of consent, and none is recorded",
		source:    "Art. 7(1) GDPR",
		denial:    "the consent has no proof",
		remedy:    RemedyAttachProof,
		advice: "Record the evidence, if there is any: method, source, and a reference or the " +
			"hash of the notice.",
		facts: func(e *evaluation, _ consent.Basis) []string {
			return facts("given_at", e.consent.Since,
				"proof_required", e.permission.ProofRequired, "proven", e.consent.Proven)
		},
	},

	ruleUnconfirmed: {
		reason: consent.ReasonUnconfirmed,
		number: "21",
		bases:  onConsent,
		states: 1 << StateGiven,
		ends:   true,
		policy: func(p *policy.Permission, _ consent.Basis) bool { return p.DoubleOptIn },
		holds:  func(e *evaluation, _ consent.Basis) bool { return !e.isConfirmed() },

		condition: "the policy requires a double opt-in, and it wasn't confirmed in time",
		source:    "BGH I ZR 164/09",
		denial:    "the consent wasn't confirmed by double opt-in",
		remedy:    RemedyRecordConfirmation,
		advice: "Record the confirmation, if it arrived before the deadline. Don't send " +
			"another request.",
		advise: func(e *evaluation, _ consent.Basis) (Remedy, string) {
			// The double opt-in was confirmed after the deadline, so the person must consent again.
			if e.consent.ConfirmedAt != 0 {
				return RemedyUseAnotherChannel, askLater
			}
			if e.record.needsClearConfirmation(e.permission) {
				return RemedyRecordConfirmation, "Record the confirmation with its time or its " +
					"sign-up's reference, if it arrived before the deadline. Don't send another " +
					"request."
			}
			return RemedyNone, ""
		},
		facts: func(e *evaluation, _ consent.Basis) []string {
			return facts("given_at", e.consent.Since, "double_opt_in", e.permission.DoubleOptIn,
				"confirmed_at", e.consent.ConfirmedAt,
				"confirm_within", durationText(e.permission.ConfirmWithin))
		},
	},

	ruleNotYetValid: {
		reason: consent.ReasonNotYetValid,
		number: "22",
		bases:  openToDenials,
		needs:  withTerms,
		ends:   true,
		holds: func(e *evaluation, b consent.Basis) bool {
			if b == consent.BasisConsent {
				return e.isGiven() && !e.hasBegun(e.consent.ValidFrom)
			}
			// Match only if the consent's dates are the sole obstacle to this basis, so that any
			// other reason for denial is reported instead.
			return e.termsRule(b) == ruleNotYetValid && e.allowsApartFromTerms(b)
		},

		condition: "the consent's start date is in the future",
		source:    "the consent's start date",
		denial:    "the consent isn't valid yet",
		remedy:    RemedyWait,
		advice:    "Wait until it is valid.",
		facts: func(e *evaluation, b consent.Basis) []string {
			if b != consent.BasisConsent {
				from, _ := e.ownTerms()
				return facts("valid_from", from, "now", e.nowText())
			}
			return facts("given_at", e.consent.Since, "valid_from", e.consent.ValidFrom,
				"now", e.nowText())
		},
	},

	// Unlike ruleNotYetValid, this rule doesn't set "needs: withTerms", because the policy can
	// expire a consent that has no end date of its own.
	ruleExpired: {
		reason: consent.ReasonExpired,
		number: "23",
		bases:  openToDenials,
		ends:   true,
		holds: func(e *evaluation, b consent.Basis) bool {
			if b != consent.BasisConsent {
				// An end date that the person chose also ends bases other than consent, but the
				// policy's limits don't. Match only if no other rule denies the basis.
				return e.termsRule(b) == ruleExpired && e.allowsApartFromTerms(b)
			}
			if !e.isGiven() {
				return false
			}

			canBeUsedUp := e.permission.Once || e.permission.EndsWithContract
			if canBeUsedUp && e.isUsedUp() {
				return true
			}
			end := e.expiry()
			return end != 0 && e.hasEnded(end)
		},

		condition: "the consent has reached its end date or a limit in the policy " +
			"(expires_after, once, ends_with_contract)",
		source: "the policy, the consent's end date",
		denial: "the consent has expired",
		remedy: RemedyUseAnotherChannel,
		advice: askLater,
		facts: func(e *evaluation, b consent.Basis) []string {
			switch {
			case b != consent.BasisConsent:
				return facts("expires_at", e.endOfConsent(), "now", e.nowText())
			case e.isUsedUp():
				return facts("given_at", e.consent.Since, "once", e.permission.Once,
					"last_used_at", e.consent.LastUsedAt,
					"ends_with_contract", e.permission.EndsWithContract,
					"contract_ended_at", e.record.contractEnded())
			}
			return facts("given_at", e.consent.Since, "expiry", e.expiry(), "now", e.nowText())
		},
	},

	ruleDormant: {
		reason: consent.ReasonDormant,
		number: "24",
		bases:  onConsent,
		states: 1 << StateGiven,
		ends:   true,
		policy: func(p *policy.Permission, _ consent.Basis) bool { return p.DormantAfter > 0 },
		holds: func(e *evaluation, _ consent.Basis) bool {
			lastActive := max(e.consent.Since, e.consent.LastUsedAt)
			return e.hasEnded(lastActive + dormancy(e.permission))
		},

		condition: "the consent has been unused for longer than dormant_after in the policy",
		source:    "AG München 161 C 12736/22",
		denial:    "the consent went unused for too long",
		remedy:    RemedyUseAnotherChannel,
		advice:    askLater,
		facts: func(e *evaluation, _ consent.Basis) []string {
			return facts("given_at", e.consent.Since, "last_used_at", e.consent.LastUsedAt,
				"dormant_after", durationText(e.permission.DormantAfter), "now", e.nowText())
		},
	},

	ruleOutdated: {
		reason: consent.ReasonNoticeOutdated,
		number: "25",
		bases:  onConsent,
		states: 1 << StateGiven,
		ends:   true,
		policy: func(p *policy.Permission, _ consent.Basis) bool { return p.NoticeMin > 0 },
		holds: func(e *evaluation, _ consent.Basis) bool {
			return e.consent.NoticeVersion < e.permission.NoticeMin
		},

		condition: "the person agreed to a notice that is older than min_material in the policy",
		source:    "Art. 4(11) GDPR",
		denial:    "the consent was given under an outdated notice",
		remedy:    RemedyUseAnotherChannel,
		advice:    askLater,
		advise: func(e *evaluation, _ consent.Basis) (Remedy, string) {
			if e.consent.NoticeVersion == 0 {
				return RemedyAttachProof, "Record the version of the notice that was shown, if " +
					"it is known. For a list, pass --notice-version when you audit or import it."
			}
			return RemedyNone, ""
		},
		facts: func(e *evaluation, _ consent.Basis) []string {
			version := strconv.FormatUint(uint64(e.consent.NoticeVersion), 10)
			if e.consent.NoticeVersion == 0 {
				version = "unknown"
			}
			return facts("given_at", e.consent.Since, "notice_version", version,
				"min_material", e.permission.NoticeMin)
		},
	},

	// The allow rules are reached only if no earlier rule denied the basis.
	ruleConsent: {
		reason: consent.ReasonConsent,
		number: "26",
		bases:  onConsent,
		states: 1 << StateGiven,

		condition: "the person consented",
		source:    "Art. 6(1)(a) GDPR",
		facts: func(e *evaluation, _ consent.Basis) []string {
			return facts("given_at", e.consent.Since)
		},
	},

	ruleCustomer: {
		reason: consent.ReasonExistingCustomer,
		number: "27",
		bases:  onCustomer,

		condition: "the person is an existing customer, and similar goods are advertised",
		source:    "Sec. 7(3) UWG, CJEU C-654/23",
		facts:     func(e *evaluation, _ consent.Basis) []string { return e.customerFacts() },
	},

	ruleInterest: {
		reason: consent.ReasonLegitimateInterest,
		number: "31",
		bases:  onInterest,

		condition: "the policy documents a legitimate interest",
		source:    "Art. 6(1)(f) GDPR",
	},

	ruleContract: {
		reason: consent.ReasonContract,
		number: "32",
		bases:  onContract,
		policy: func(p *policy.Permission, _ consent.Basis) bool { return p.NecessaryForContract },
		holds:  func(e *evaluation, _ consent.Basis) bool { return e.facts.isTrue(answerContract) },
		fault: func(_ *policy.Permission, _ consent.Basis) string {
			return "the permission isn't marked as necessary for the contract (Art. 6(1)(b) " +
				"GDPR): set necessary_for_contract: true if it is, or remove the basis"
		},

		condition: "an active contract requires this",
		source:    "Art. 6(1)(b) GDPR",
		facts:     func(e *evaluation, _ consent.Basis) []string { return e.contractFacts() },
	},

	ruleNoContract: {
		reason: consent.ReasonNoContract,
		number: "33",
		bases:  onContract,
		holds: func(e *evaluation, _ consent.Basis) bool {
			return !e.facts.isTrue(answerContract) || !e.permission.NecessaryForContract
		},

		condition: "no contract is active, or the policy doesn't set necessary_for_contract",
		source:    "Art. 6(1)(b) GDPR",
		denial:    "no active contract requires this",
		remedy:    RemedyRecordFacts,
		advice:    "Record the contract, if one is active.",
		advise: func(e *evaluation, _ consent.Basis) (Remedy, string) {
			if !e.permission.NecessaryForContract {
				return RemedyMendPolicy, "Set necessary_for_contract in the policy, if it is true."
			}
			return RemedyNone, ""
		},
		facts: func(e *evaluation, _ consent.Basis) []string { return e.contractFacts() },
	},

	ruleStatute: {
		reason: consent.ReasonLegalObligation,
		number: "34",
		bases:  onStatute,
		policy: func(p *policy.Permission, _ consent.Basis) bool { return p.Statute != "" },
		fault: func(_ *policy.Permission, _ consent.Basis) string {
			return "missing statute (Art. 6(1)(c) GDPR): set statute to the law that requires " +
				"this, or remove the basis"
		},

		condition: "a statute requires this",
		source:    "Art. 6(1)(c) GDPR",
		facts: func(e *evaluation, _ consent.Basis) []string {
			return facts("statute", quotedOrNone(e.permission.Statute))
		},
	},

	ruleVitalInterest: {
		reason: consent.ReasonVitalInterest,
		number: "35",
		bases:  onVitalInterest,

		condition: "a vital interest requires this",
		source:    "Art. 6(1)(d) GDPR",
	},

	rulePublicTask: {
		reason: consent.ReasonPublicTask,
		number: "35",
		bases:  onPublicTask,

		condition: "a public task requires this",
		source:    "Art. 6(1)(e) GDPR",
	},

	rulePresumed: {
		reason: consent.ReasonPresumedConsent,
		number: "35",
		bases:  onPresumed,
		policy: func(p *policy.Permission, _ consent.Basis) bool { return presumesConsent(p) },
		holds:  func(e *evaluation, _ consent.Basis) bool { return e.isBusiness() },
		fault: func(p *policy.Permission, _ consent.Basis) string {
			if p.Kind != event.KindPhone {
				return "it only applies to calls (Sec. 7(2) no. 1 UWG): remove the basis, or use " +
					"a channel of kind phone"
			}
			return "missing grounds for presuming that businesses consent (Sec. 7(2) no. 1 UWG): " +
				"set presumed_consent_grounds"
		},

		condition: "the consent of a business to calls is presumed",
		source:    "Sec. 7(2) no. 1 UWG",
		facts: func(e *evaluation, _ consent.Basis) []string {
			return append(e.businessFacts(),
				fact("presumed_consent_grounds", quotedOrNone(e.permission.PresumedGrounds)))
		},
	},

	ruleNoBasis: {
		reason: consent.ReasonNoBasis,
		number: "36",
		bases:  anyBasis,

		condition: "no legal basis applies",
		source:    "Art. 5(1)(a), 6(1) GDPR: prohibition with reservation of permission",
		denial:    "no rule allows this",
		remedy:    RemedyMendPolicy,
		advice:    "Add a basis to the permission in the policy, if there is one.",
		advise: func(e *evaluation, b consent.Basis) (Remedy, string) {
			// The policy configures presumed consent, so rulePresumed failed only because the
			// person isn't known to be a business.
			if b == consent.BasisPresumedConsent && presumesConsent(e.permission) {
				return RemedyRecordFacts, recordBusiness
			}
			return RemedyNone, ""
		},
	},

	// This rule belongs to no basis. It is evaluated after a basis allows, so that it never hides
	// the reason of another denial.
	ruleUnclassified: {
		reason: consent.ReasonUnclassified,
		number: "unclassified",
		needs:  withStop,
		holds:  (*evaluation).isUnclassifiedOptOut,

		condition: "the policy doesn't say whether this is advertising, and the person objected " +
			"to advertising or is on the suppression list",
		source: "Art. 21(2), (3) GDPR",
		denial: "the policy doesn't say whether this purpose is advertising, and the person " +
			"opted out of advertising",
		remedy: RemedyMendPolicy,
		advice: "If the purpose isn't advertising, set direct_marketing: false in the policy. " +
			"Otherwise set direct_marketing: true or profiling_for_marketing: true.",
		isOptOut: true,
		facts: func(e *evaluation, _ consent.Basis) []string {
			return append(e.laterConsentFacts(), facts(
				"objected_to_marketing_at", e.facts.mark(MarkObjectedMarketing),
				"lifted_at", e.facts.mark(MarkLiftedMarketing),
				"suppressed_at", e.record.SuppressedAt(),
				"direct_marketing", e.marketingText())...)
		},
	},
}
