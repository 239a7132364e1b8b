package rules

import (
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
)

// This file and decide_rules_bases.go define the decision table, which is shared by Decide, Explain
// and docs/decisions.md. To add a reason, add its number and name to consent/reason.go, a rule to
// the table, and its messages to reason_sentences.go.

// ruleID is the index of a rule in the decision table. Rules are evaluated in this order.
type ruleID uint8

const (
	ruleNone ruleID = iota
	ruleMinorAds
	ruleSpecialAds
	ruleErased
	ruleSuppressed
	ruleRestricted
	ruleObjectedMarketing
	ruleUndeliverable
	ruleSignalRefused
	ruleSignalObjected
	ruleSignalInvalid
	ruleSignalGiven
	ruleWithdrawn
	ruleRefused
	ruleObjected
	ruleSpecialCategory
	ruleAutomated
	ruleTerminal
	ruleUnderAge
	ruleMinor
	ruleCountry
	ruleChannel
	rulePhone
	ruleNoCustomer
	ruleUndocumented
	ruleNoRelationship
	ruleNoConsent
	ruleRequested
	ruleStateRefused
	ruleStateWithdrawn
	ruleInvalidated
	ruleUnproven
	ruleUnconfirmed
	ruleNotYetValid
	ruleExpired
	ruleDormant
	ruleOutdated
	ruleConsent
	ruleCustomer
	ruleInterest
	ruleContract
	ruleNoContract
	ruleStatute
	ruleVitalInterest
	rulePublicTask
	rulePresumed
	ruleNoBasis
	ruleUnclassified
	ruleCount
)

// Advice messages shared by several rules.
const (
	dontContact = "Don't contact the person for this, and don't use their data for it."
	askLater    = "Ask for consent on your website, in your app or shop, or over an allowed channel"
	withoutIt   = "Serve this request without using the data for this purpose."
	waitTill18  = "Wait until the person is 18, or exclude them from profiling and marketing."

	recordBusiness = "If the person acts for a business, record that, and check them as a " +
		"business (--business, or subject_type)."
)

// decisions is the decision table.
var decisions = newTable(generalRules, basisRules)

// generalRules is the first part of the decision table. It is evaluated before the basis-specific
// rules.
var generalRules = [ruleCount]rule{
	// The common rules deny every basis.
	ruleMinorAds: {
		reason: consent.ReasonMinorProtected,
		number: "2",
		bases:  forAll,
		policy: func(p *policy.Permission, _ consent.Basis) bool { return p.ProfiledAdsOnline },
		holds:  func(e *evaluation, _ consent.Basis) bool { return e.isMinor() },

		condition: "the person is under 18, and an online platform would show them ads based " +
			"on a profile",
		source: "Art. 28(2) DSA",
		denial: "the person is under 18, and minors get no profiled ads",
		remedy: RemedyWait,
		advice: waitTill18,
		advise: adviseErasedBirthDate,
		facts: func(e *evaluation, _ consent.Basis) []string {
			return facts("profiled_ads_online", e.permission.ProfiledAdsOnline,
				"birth_date", e.birthText(),
				"now", e.nowText())
		},
	},

	ruleSpecialAds: {
		reason: consent.ReasonSpecialCategory,
		number: "2",
		bases:  forAll,
		policy: func(p *policy.Permission, _ consent.Basis) bool {
			return p.ProfiledAdsOnline && p.SpecialCategory
		},

		condition: "an online platform would target ads by health, beliefs or other special " +
			"categories of data",
		source: "Art. 26(3) DSA",
		denial: "profiled ads must not use special categories of data",
		remedy: RemedyDontContact,
		advice: "Show ads that don't use special categories of data.",
		facts: func(e *evaluation, _ consent.Basis) []string {
			return facts("profiled_ads_online", e.permission.ProfiledAdsOnline,
				"special_category", e.permission.SpecialCategory)
		},
	},

	ruleErased: {
		reason: consent.ReasonErased,
		number: "3",
		bases:  forAll,
		needs:  withStop,
		policy: func(p *policy.Permission, _ consent.Basis) bool { return !isExemptFromErasure(p) },
		holds:  func(e *evaluation, _ consent.Basis) bool { return e.isErased() },

		condition: "the person's data was erased, and nothing recorded since supports a basis",
		source:    "Art. 17 GDPR",
		denial:    "the person's data was erased",
		remedy:    RemedyDontContact,
		advice:    dontContact,
		isOptOut:  true,
		facts: func(e *evaluation, _ consent.Basis) []string {
			return facts("erased_at", e.record.ErasedAt(),
				"exempt_from.erasure", quotedOrNone(e.permission.ErasureExemption))
		},
	},

	ruleSuppressed: {
		reason: consent.ReasonSuppressed,
		number: "4",
		bases:  forAll,
		needs:  withStop,
		policy: func(p *policy.Permission, _ consent.Basis) bool { return isAdvertising(p) },
		holds: func(e *evaluation, _ consent.Basis) bool {
			at := e.facts.at(factSuppressed)
			return at != 0 && !e.overriddenByConsent(ruleSuppressed, e.hasLaterConsent(at))
		},

		condition: "this is advertising, or profiling for it, and the person is on the " +
			"suppression list",
		source:   "Art. 21(3), 17(3)(b) GDPR",
		denial:   "the person was put on the suppression list",
		remedy:   RemedyDontContact,
		advice:   dontContact,
		isOptOut: true,
		facts: func(e *evaluation, _ consent.Basis) []string {
			return append(e.laterConsentFacts(), facts("suppressed_at", e.record.SuppressedAt(),
				"direct_marketing", e.marketingText(),
				"profiling_for_marketing", e.permission.ProfilingForMarketing)...)
		},
	},

	ruleRestricted: {
		reason: consent.ReasonRestricted,
		number: "5",
		bases:  forAll,
		needs:  withStop,
		policy: func(p *policy.Permission, _ consent.Basis) bool {
			return p.RestrictionExemption == ""
		},
		holds: func(e *evaluation, _ consent.Basis) bool {
			// The consent must be later than the restriction, and must explicitly override it.
			at := e.facts.at(factRestricted)

			// Proof and confirmation are checked later, by the rules for BasisConsent.
			isOverridden := e.isGiven() && e.consent.Since > at && e.consent.OverridesRestriction
			return at != 0 && !e.overriddenByConsent(ruleRestricted, isOverridden)
		},

		condition: "processing is restricted, so the person's data may only be stored",
		source:    "Art. 18(2) GDPR",
		denial:    "processing of the person's data was restricted",
		remedy:    RemedyLift,
		isOptOut:  true,
		advice: "Once the reason for the restriction is resolved, notify the person, and then " +
			"lift it.",
		facts: func(e *evaluation, _ consent.Basis) []string {
			return append(e.laterConsentFacts(), facts("restricted_at", e.record.RestrictedAt(),
				"exempt_from.restriction", quotedOrNone(e.permission.RestrictionExemption),
				"overrides_restriction", e.consent.OverridesRestriction)...)
		},
	},

	ruleObjectedMarketing: {
		reason: consent.ReasonObjectedMarketing,
		number: "6",
		bases:  forAll,
		needs:  withStop,
		policy: func(p *policy.Permission, _ consent.Basis) bool { return isAdvertising(p) },
		holds: func(e *evaluation, _ consent.Basis) bool {
			at := e.facts.marketingObjection(e.permission)
			if at == 0 {
				return false
			}
			isOverridden := e.hasLaterConsent(at) && e.hasLaterConsentToProfiling()
			return !e.overriddenByConsent(ruleObjectedMarketing, isOverridden)
		},

		condition: "this is advertising, or profiling for it, and the person objected to that",
		source:    "Art. 21(2), (3) GDPR, Sec. 7(3) no. 3 UWG",
		denial:    "the person objected to advertising",
		remedy:    RemedyDontContact,
		advice:    dontContact,
		isOptOut:  true,
		facts: func(e *evaluation, _ consent.Basis) []string {
			return append(e.laterConsentFacts(), facts(
				"objected_to_marketing_at", e.facts.mark(MarkObjectedMarketing),
				"lifted_at", e.facts.mark(MarkLiftedMarketing),
				"direct_marketing", e.marketingText(),
				"profiling_for_marketing", e.permission.ProfilingForMarketing,
				"objected_to_profiling_at", e.facts.mark(MarkObjectedProfiling))...)
		},
	},

	ruleUndeliverable: {
		reason: consent.ReasonUndeliverable,
		number: "undeliverable",
		bases:  forAll,
		needs:  withStop,
		policy: func(p *policy.Permission, _ consent.Basis) bool {
			return p.Kind != event.KindNone
		},
		holds: func(e *evaluation, _ consent.Basis) bool { return e.isUndeliverable() },

		condition: "messages to this address bounce",
		source:    "the recorded bounce",
		denial:    "messages to this address bounced",
		remedy:    RemedyLift,
		advice: "Record a successful delivery or a corrected address. Don't test the address " +
			"with marketing.",
		facts: func(e *evaluation, _ consent.Basis) []string {
			return facts("kind", e.permission.Kind,
				"undeliverable_at", e.facts.mark(MarkUndeliverable),
				"deliverable_at", e.facts.mark(MarkDeliverable))
		},
	},

	// Signal rules have no conditions, because decideWithSignal selects them directly.
	ruleSignalRefused: {
		reason: consent.ReasonSignalRefused,
		number: "signal",

		condition: "the consent string in the request refuses this",
		source:    "Art. 4(11) GDPR",
		denial:    "the request's consent string refuses this",
		remedy:    RemedyDontContact,
		advice:    withoutIt,
		facts:     func(e *evaluation, _ consent.Basis) []string { return e.signalFacts(false) },
	},

	ruleSignalObjected: {
		reason: consent.ReasonSignalObjected,
		number: "signal",

		condition: "the visitor's browser sends an opt-out through Global Privacy Control or a " +
			"GPP string",
		source: "Art. 21(5) GDPR",
		denial: "the request contains an opt-out signal",
		remedy: RemedyDontContact,
		advice: withoutIt,
		facts:  func(e *evaluation, _ consent.Basis) []string { return e.signalFacts(false) },
	},

	ruleSignalInvalid: {
		reason: consent.ReasonSignalInvalid,
		number: "signal",

		condition: "the consent string is malformed or invalid, or doesn't cover the vendor",
		source:    "Art. 7(1) GDPR",
		denial:    "the request's consent string isn't valid, or doesn't cover a vendor",
		remedy:    RemedyAttachProof,
		advice: "Pass the consent string on unchanged. If it is complete and invalid, fix the " +
			"CMP, and ask again. If a vendor isn't covered, send personal data only to the " +
			"allowed vendors.",
		facts: func(e *evaluation, _ consent.Basis) []string { return e.signalFacts(false) },
	},

	ruleSignalGiven: {
		reason: consent.ReasonConsent,
		number: "signal",

		condition: "the consent string in the request gives consent, and no opt-out is recorded",
		source:    "Art. 6(1)(a) GDPR",
		facts:     func(e *evaluation, _ consent.Basis) []string { return e.signalFacts(true) },
	},

	// An opt-out of the permission denies every basis that a person can opt out of.
	ruleWithdrawn: {
		reason: consent.ReasonWithdrawn,
		number: "7",
		bases:  openToDenials,
		needs:  withDenial,
		ends:   true,
		holds: func(e *evaluation, b consent.Basis) bool {
			return e.denialApplies(MarkWithdrawn, b)
		},

		condition: "the person withdrew the consent, or unsubscribed",
		source:    "Art. 7(3) GDPR",
		denial:    "the person opted out",
		remedy:    RemedyDontContact,
		advice:    dontContact,
		isOptOut:  true,
		facts: func(e *evaluation, b consent.Basis) []string {
			return e.denialFacts(MarkWithdrawn, b, "withdrawn_at", e.facts.mark(MarkWithdrawn))
		},
	},

	ruleRefused: {
		reason: consent.ReasonRefused,
		number: "7",
		bases:  openToDenials,
		needs:  withDenial,
		ends:   true,
		holds: func(e *evaluation, b consent.Basis) bool {
			return e.denialApplies(MarkRefused, b)
		},

		condition: "the person was asked, and refused",
		source:    "Art. 4(11) GDPR",
		denial:    "the person refused consent",
		remedy:    RemedyDontContact,
		advice:    dontContact,
		isOptOut:  true,
		facts: func(e *evaluation, b consent.Basis) []string {
			return e.denialFacts(MarkRefused, b, "refused_at", e.facts.mark(MarkRefused))
		},
	},

	ruleObjected: {
		reason: consent.ReasonObjected,
		number: "7",
		bases:  openToDenials,
		needs:  withDenial,
		ends:   true,
		holds:  (*evaluation).objectionApplies,

		condition: "the person objected to this use",
		source:    "Art. 21(1) GDPR",
		denial:    "the person objected to this use of their data",
		remedy:    RemedyDontContact,
		advice:    dontContact,
		isOptOut:  true,
		facts: func(e *evaluation, b consent.Basis) []string {
			return e.denialFacts(MarkObjectedProcessing, b,
				"objected_at", e.facts.mark(MarkObjectedProcessing),
				"lifted_at", e.facts.mark(MarkLiftedProcessing))
		},
	},

	// These rules exclude bases by law, depending on the data, the person and the channel.
	ruleSpecialCategory: {
		reason: consent.ReasonSpecialCategory,
		number: "8",
		bases:  anyBasis,
		policy: func(p *policy.Permission, b consent.Basis) bool {
			// A basis other than consent is exempt if the policy gives an Art. 9(2) GDPR exception
			// for it. Consent is never exempt, because only the person's record shows whether it
			// was explicit.
			return p.SpecialCategory && (b == consent.BasisConsent || p.Article9Ground[b] == "")
		},
		holds: func(e *evaluation, b consent.Basis) bool {
			return b != consent.BasisConsent || !e.isExplicit()
		},
		fault: func(_ *policy.Permission, b consent.Basis) string {
			if b == consent.BasisConsent {
				return ""
			}
			return "special categories of data need explicit consent, or another ground under " +
				"Art. 9(2) GDPR: add the " +
				"ground for " + b.String() + " under article_9_grounds, or " +
				"remove the basis"
		},

		condition: "special categories of data, such as health or beliefs, need explicit consent " +
			"or an exception in the policy",
		source: "Art. 9 GDPR",
		denial: "special categories of data need explicit consent, or a ground under Art. " +
			"9(2) GDPR",
		remedy: RemedyMendPolicy,
		advice: "Add the ground for this basis to the policy, if there is one.",
		advise: adviseExplicitConsent,
		facts: func(e *evaluation, b consent.Basis) []string {
			if b == consent.BasisConsent {
				return facts("special_category", e.permission.SpecialCategory,
					"explicit", e.isExplicit())
			}
			return facts("special_category", e.permission.SpecialCategory,
				"article_9_ground", quotedOrNone(e.permission.Article9Ground[b]))
		},
	},

	ruleAutomated: {
		reason: consent.ReasonAutomatedDecision,
		number: "9",
		bases:  anyBasis &^ (onContract | onStatute),
		policy: func(p *policy.Permission, _ consent.Basis) bool { return p.SignificantDecision },
		holds: func(e *evaluation, b consent.Basis) bool {
			return b != consent.BasisConsent || !e.isExplicit()
		},
		fault: func(_ *policy.Permission, b consent.Basis) string {
			if b == consent.BasisConsent {
				return ""
			}
			return "a significant automated decision needs explicit consent, a contract or a " +
				"statute (Art. 22(2) GDPR): remove the basis"
		},

		condition: "a fully automated decision with significant effects needs explicit consent, " +
			"contract or legal_obligation",
		source: "Art. 22 GDPR",
		denial: "a significant automated decision needs another basis",
		remedy: RemedyMendPolicy,
		advice: "Use explicit consent, contract or legal obligation as the basis, or let a " +
			"human decide.",
		advise: adviseExplicitConsent,
		facts: func(e *evaluation, _ consent.Basis) []string {
			return facts("significant_decision", e.permission.SignificantDecision,
				"explicit", e.isExplicit())
		},
	},

	ruleTerminal: {
		reason: consent.ReasonTerminalConsentRequired,
		number: "10",
		bases:  anyBasis &^ onConsent,
		policy: func(p *policy.Permission, _ consent.Basis) bool { return p.NeedsDeviceConsent() },
		fault: func(_ *policy.Permission, _ consent.Basis) string {
			return "reading from or writing to a person's device needs consent unless it is " +
				"strictly necessary (Sec. 25 TDDDG): remove the basis"
		},

		condition: "cookies, and all other access to the person's device, need consent unless " +
			"strictly necessary",
		source: "Sec. 25 TDDDG, Art. 5(3) ePrivacy",
		denial: "access to the person's device needs consent",
		remedy: RemedyMendPolicy,
		advice: "Remove this basis from the permission in the policy, or mark the permission as " +
			"strictly necessary, if it is.",
		facts: func(e *evaluation, _ consent.Basis) []string {
			return facts("terminal_equipment", e.permission.TerminalEquipment,
				"strictly_necessary", e.permission.StrictlyNecessary)
		},
	},

	ruleUnderAge: {
		reason: consent.ReasonMinorNoGuardian,
		number: "11",
		bases:  onConsent,
		states: 1 << StateGiven,
		needs:  withAge,
		ends:   true,
		holds: func(e *evaluation, _ consent.Basis) bool {
			return e.facts.needsGuardian(e.record, e.permission, e.consent.Since)
		},

		condition: "a guardian refused, or the person was under the age of consent and no " +
			"guardian authorized the consent",
		source: "Art. 8 GDPR",
		denial: "the consent requires a guardian's authorization, which is missing or was refused",
		remedy: RemedyRecordFacts,
		advice: "Record the guardian's authorization or the correct birth date, if you have them.",
		facts: func(e *evaluation, _ consent.Basis) []string {
			authorised := e.facts.at(factAuthorised).String()
			if e.facts.at(factAuthorised) == event.MaxTime {
				authorised = "any time"
			}

			// If several countries apply, report the highest age of consent.
			age := 0
			e.record.eachAgeCountry(e.consent.Since, func(country [2]byte) {
				age = max(age, e.record.ageOfConsent(e.permission, country, e.consent.Since))
			})
			return facts("given_at", e.consent.Since, "birth_date", e.birthText(),
				"country", e.countryText(e.consent.Since), "age_of_consent", age,
				"guardian_authorised", e.record.guardianAuthorised(),
				"authorised_until", authorised)
		},
	},

	ruleMinor: {
		reason: consent.ReasonMinorProtected,
		number: "12",
		bases:  onInterest | onCustomer,
		policy: func(p *policy.Permission, _ consent.Basis) bool { return isAdvertising(p) },
		holds:  func(e *evaluation, _ consent.Basis) bool { return e.isMinor() },

		condition: "the person is under 18, so advertising and profiling for it need consent",
		source:    "Art. 6(1)(f), recital 38 GDPR",
		denial:    "the person is under 18, and minors get no marketing without consent",
		remedy:    RemedyWait,
		advice:    waitTill18,
		advise:    adviseErasedBirthDate,
		facts: func(e *evaluation, _ consent.Basis) []string {
			return facts("birth_date", e.birthText(), "now", e.nowText(),
				"direct_marketing", e.permission.DirectMarketing,
				"profiling_for_marketing", e.permission.ProfilingForMarketing)
		},
	},

	ruleCountry: {
		reason: consent.ReasonChannelConsentRequired,
		number: "country",
		bases:  anyBasis &^ onConsent,
		policy: func(p *policy.Permission, _ consent.Basis) bool {
			return p.DirectMarketing && p.MarketingLaw != nil
		},
		holds: func(e *evaluation, b consent.Basis) bool { return !e.lawAllows(b) },
		fault: policy.MarketingLawFault,

		condition: "the policy's rules for the person's country require consent",
		source:    "the policy",
		denial:    "marketing over this channel needs consent",
		describe:  func(e *evaluation, _ string) string { return e.countryDenial() },
		remedy:    RemedyUseAnotherChannel,
		advice:    askLater,
		advise: func(e *evaluation, b consent.Basis) (Remedy, string) {
			// If the country allows this basis for businesses, suggest recording the person as a
			// business.
			if !e.isBusiness() && e.marketingLine().Businesses>>b&1 != 0 {
				return RemedyRecordFacts, recordBusiness
			}
			return RemedyNone, ""
		},
		facts: func(e *evaluation, _ consent.Basis) []string {
			line := e.marketingLine()
			return append(e.businessFacts(), facts("country", e.countryText(event.MaxTime),
				"consumers", setText(policy.BasisNames[:], line.Consumers, "none"),
				"businesses", setText(policy.BasisNames[:], line.Businesses, "none"))...)
		},
	},

	ruleChannel: {
		reason: consent.ReasonChannelConsentRequired,
		number: "13",
		bases:  anyBasis &^ (onConsent | onCustomer),
		policy: func(p *policy.Permission, _ consent.Basis) bool {
			return p.DirectMarketing && p.MarketingLaw == nil && isElectronicMail(p)
		},
		fault: func(p *policy.Permission, _ consent.Basis) string {
			return "marketing by " + p.Kind.String() + " needs consent (Sec. 7(2) no. 2 UWG): " +
				"remove the basis"
		},

		condition: "advertising by email, text message, messenger, fax, automated call or push " +
			"message needs consent, or existing_customer",
		source: "Sec. 7(2) no. 2 UWG, Art. 13 ePrivacy",
		denial: "marketing over this channel needs consent",
		remedy: RemedyUseAnotherChannel,
		advice: "Use a channel that is allowed on this basis, such as postal mail",
		facts: func(e *evaluation, _ consent.Basis) []string {
			return facts("kind", e.permission.Kind,
				"direct_marketing", e.permission.DirectMarketing,
				"electronic_mail", isElectronicMail(e.permission))
		},
	},

	rulePhone: {
		reason: consent.ReasonChannelConsentRequired,
		number: "14",
		bases:  anyBasis &^ onConsent,
		policy: func(p *policy.Permission, _ consent.Basis) bool {
			return p.DirectMarketing && p.MarketingLaw == nil && p.Kind == event.KindPhone
		},
		holds: func(e *evaluation, b consent.Basis) bool {
			return b != consent.BasisPresumedConsent || !e.isBusiness()
		},
		fault: func(_ *policy.Permission, b consent.Basis) string {
			// rulePresumed and ruleNoCustomer report the policy errors for these bases.
			if b == consent.BasisPresumedConsent || b == consent.BasisExistingCustomer {
				return ""
			}
			return "marketing by phone needs consent, or a business's presumed consent (Sec. " +
				"7(2) no. 1 UWG): remove the basis"
		},

		condition: "advertising by phone needs consent, or presumed_consent of a business",
		source:    "Sec. 7(2) no. 1 UWG",
		denial:    "marketing calls need consent",
		remedy:    RemedyUseAnotherChannel,
		advice:    "Use a channel that is allowed on this basis, such as postal mail",
		advise: func(_ *evaluation, b consent.Basis) (Remedy, string) {
			if b == consent.BasisPresumedConsent {
				return RemedyRecordFacts, recordBusiness
			}
			return RemedyNone, ""
		},
		facts: func(e *evaluation, _ consent.Basis) []string {
			return append(e.businessFacts(),
				facts("direct_marketing", e.permission.DirectMarketing)...)
		},
	},
}
