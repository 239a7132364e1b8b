package enumerate

// testPolicy is one configuration of the permission under test. Records don't depend on the
// policy, so each history is checked under all of its topic's policies.
type testPolicy struct {
	name  string
	keys  string // YAML keys of the purpose
	top   string // additional top-level YAML keys
	onWeb bool   // use news/web instead of news/email, as consent strings require

	// The fields below mirror the YAML settings for use by the predicates.
	basis         string // non-consent legal basis, or empty
	listsConsent  bool
	marketing     bool
	profiling     bool
	needsNoProof  bool
	doubleOptIn   bool
	once          bool
	strict        bool // consents expire, and need the current notice
	recentSale    bool // only a sale in the last step qualifies a customer
	byCountry     bool // consent is required for customers in Poland
	onlyConsumers bool // consent is required for businesses in every country
}

// Each legal basis is identified by the verb of the step that establishes it.
const (
	bySale     = "sale"
	byContract = "contract"
	always     = "always"
)

const (
	ads      = "direct_marketing: true, "
	noAds    = "direct_marketing: false, "
	assessed = noAds + "assessment: LIA-1, notice_at_collection: true, "
)

var policies = []*testPolicy{
	{name: "consent", keys: ads + "bases: [consent]", listsConsent: true, marketing: true},
	{
		name: "lax", keys: ads + "bases: [consent], proof_required: false",
		listsConsent: true, marketing: true, needsNoProof: true,
	},
	{
		name: "doi", keys: ads + "bases: [consent], double_opt_in: true",
		listsConsent: true, marketing: true, doubleOptIn: true,
	},
	{
		name: "customer", keys: ads + "bases: [consent, existing_customer]",
		listsConsent: true, marketing: true, basis: bySale,
	},
	{
		name: "recent", keys: ads + "bases: [consent, existing_customer], customer_for: 16d",
		listsConsent: true, marketing: true, basis: bySale, recentSale: true,
	},
	{
		name: "doi-customer", keys: ads + "bases: [consent, existing_customer], double_opt_in: true",
		listsConsent: true, marketing: true, doubleOptIn: true, basis: bySale,
	},
	{
		name: "either", keys: assessed + "bases: [consent, legitimate_interest]",
		listsConsent: true, basis: always,
	},
	{
		name:      "interest",
		keys:      assessed + "bases: [legitimate_interest], profiling_for_marketing: true",
		profiling: true, basis: always,
	},
	{
		name:         "profile",
		keys:         noAds + "bases: [consent], profiling_for_marketing: true, double_opt_in: true",
		listsConsent: true, profiling: true, doubleOptIn: true,
	},
	{
		name: "once", keys: ads + "bases: [consent], once: true",
		listsConsent: true, marketing: true, once: true,
	},
	{
		name: "strict",
		keys: ads + "bases: [consent], expires_after: 400d, " +
			"notice: {current: 3, min_material: 3}",
		listsConsent: true, marketing: true, strict: true,
	},
	{
		name: "contract", keys: noAds + "bases: [contract], necessary_for_contract: true",
		basis: byContract,
	},
	{
		name: "vital", keys: noAds + "bases: [consent, vital_interest]",
		listsConsent: true, basis: always,
	},
	{
		name: "abroad", keys: ads + "bases: [consent, existing_customer]",
		top:          countryRules("consumers: existing_customer, businesses: existing_customer"),
		listsConsent: true, marketing: true, basis: bySale, byCountry: true,
	},
	{
		name: "consumers", onlyConsumers: true, keys: ads + "bases: [consent, existing_customer]",
		top:          countryRules("consumers: existing_customer"),
		listsConsent: true, marketing: true, basis: bySale, byCountry: true,
	},
	{
		name: "dormant", keys: ads + "bases: [consent], dormant_after: 27h",
		listsConsent: true, marketing: true,
	},
	{name: "web", onWeb: true, keys: ads + "bases: [consent]", listsConsent: true, marketing: true},
	{
		name: "tcf", onWeb: true, keys: ads + "bases: [consent], tcf: [1], gpc: objection",
		top:          "tcf: {vendor: 755, consent: [1]}\n",
		listsConsent: true, marketing: true,
	},
}

func countryRules(inGermany string) string {
	return "marketing_without_consent: {default: DE, by_country: {" +
		"DE: {email: {" + inGermany + ", source: UWG}}, PL: {email: {source: PKE}}}}\n"
}

// document returns the policy's YAML. Passing oldName or lacking selects the corresponding variant.
func (p *testPolicy) document(version word) string {
	others := p.top + "purposes:\n  offers: {" + ads + "bases: [consent], channels: {email: }}\n"

	switch version {
	case lacking:
		return others
	case oldName:
		return others + "  news: {" + p.keys + ", channels: {mail: }}\nchannels: {mail: email}\n"
	default:
		return others + "  news: {" + p.keys + ", channels: {" + p.channel() + ": }}\n"
	}
}

func (p *testPolicy) channel() string {
	if p.onWeb {
		return "web"
	}
	return "email"
}

func (p *testPolicy) permission() string { return "news/" + p.channel() }

func (p *testPolicy) advertises() bool { return p.marketing || p.profiling }

// answerDecides reports whether the non-consent legal basis stops applying once the person has been
// asked for consent. Per the manual, the only exception is email advertising to existing customers.
func (p *testPolicy) answerDecides() bool { return p.listsConsent && p.basis == always }

// isAbout reports whether the opt-out's scope affects the non-consent legal basis. Unsubscribing
// from one newsletter stops all advertising without consent.
func (p *testPolicy) isAbout(optOut *step) bool { return !optOut.has(offers) || p.basis == bySale }

func (p *testPolicy) heedsObjection(objection *step) bool {
	switch {
	case objection.has(toProfiling):
		return p.profiling
	case objection.has(toMarketing):
		return p.advertises()
	default:
		return true
	}
}
