package policy

import (
	"cmp"
	"slices"
	"strings"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/lib/yamldoc"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/version"
	"go.yaml.in/yaml/v3"
)

// Permission is a compiled permission: everything that Decide needs besides the record.
type Permission struct {
	Name    string // "newsletter/email", or "crm_storage"
	Purpose string
	Channel string            // empty for a purpose without channels
	Kind    event.ChannelKind // the kind of the channel

	// The interned ids of Name, Purpose and Channel. They are zero until Bind sets them.
	ID, PurposeID, ChannelID event.NameID

	// Titles and Descriptions describe the purpose to people: see PublicTitle.
	Titles, Descriptions Texts
	// Recipients, StoragePeriods and Origins are the disclosures required by Art. 15(1)(c), (d) and
	// (g) GDPR.
	Recipients, StoragePeriods, Origins Texts
	// NoticeTexts maps each notice version to the location of its text.
	NoticeTexts map[uint32]Texts

	Bases []consent.Basis // in policy order; consent is always first if present

	// SaysIfMarketing and SaysIfProfiling are set if the policy has the key direct_marketing, and
	// profiling_for_marketing, with either value.
	SaysIfMarketing, SaysIfProfiling bool

	DirectMarketing bool
	// MayBeMarketing is set if direct_marketing is unset and the purpose has an outbound channel
	// (see marketingRule).
	MayBeMarketing bool
	// Unclassified is set if a purpose without an outbound channel sets neither direct_marketing
	// nor profiling_for_marketing, and has a basis that can allow marketing (see ruleUnclassified).
	Unclassified          bool
	ProfilingForMarketing bool
	ProfiledAdsOnline     bool
	SignificantDecision   bool
	TerminalEquipment     bool
	StrictlyNecessary     bool
	NecessaryForContract  bool
	SpecialCategory       bool
	// Article9Ground holds the ground of Art. 9(2) GDPR that the policy names for each Basis, or
	// "".
	Article9Ground [9]string

	ErasureExemption     string // the ground that exempts it from Art. 17 GDPR; empty for none
	RestrictionExemption string // the ground that exempts it from Art. 18 GDPR; empty for none

	// Once limits a consent to a single use, and EndsWithContract to the duration of a contract.
	Once, EndsWithContract bool

	// AskAgainAfter is the minimum delay between an opt-out and the next consent prompt, in
	// milliseconds, or 0 if unset (see MayAskFrom).
	AskAgainAfter int64
	// KeepProofFor is how long proof of an erased consent is retained after its last use, in
	// milliseconds. Zero selects the statutory period, and ProofNotKept disables retention.
	KeepProofFor int64

	// ForgetAfter is how long after its last event a record may be deleted, in milliseconds; 0 for
	// never. No decision depends on it.
	ForgetAfter int64

	DoubleOptIn   bool
	ConfirmWithin int64 // milliseconds; 0 for no limit
	// ConfirmByReference requires a confirmation without an explicit time to include its consent's
	// reference whenever it could be a replay.
	ConfirmByReference bool
	ProofRequired      bool
	ExpiresAfter       int64 // milliseconds; 0 for never
	CustomerFor        int64 // milliseconds since the last sale; 0 for no limit
	SaleDayNeeded      bool  // CustomerFor requires an actual sale date
	DormantAfter       int64 // milliseconds; 0 for never
	NoticeCurrent      uint32
	NoticeMin          uint32 // the oldest valid notice version
	NoticeAtCollect    bool   // the policy asserts that the notice was given at collection
	Assessment         string // reference to the legitimate-interest assessment
	// Relationships is a bitmask of the relationships that legitimate interest and presumed consent
	// accept. Zero accepts any.
	Relationships    uint8
	PresumedGrounds  string // Sec. 7(2) no. 1 UWG
	Statute          string // the statute of the legal obligation
	OverridingGround string // may override an Art. 21(1) objection, once recorded for the person
	PushIsNoMail     bool   // the policy asserts that push messages aren't electronic mail
	AgeOfConsent     uint8  // 0 for the default
	AnyAge           bool   // there is no minimum age, unless AgeByCountry sets one
	AgeByCountry     map[[2]byte]uint8
	// Ages and AgesByCountry hold date-dependent ages of consent, newest first. Ages takes the
	// place of AgeOfConsent, and ends with an undated age. A country is in at most one of the maps.
	Ages          []AgeFrom
	AgesByCountry map[[2]byte][]AgeFrom

	TCF        uint32 // bitmask of the required TCF purposes; 0 if consent strings don't apply
	HonoursGPC bool   // Global Privacy Control and opt-outs in GPP strings are objections
	// GPCByDefault is set if HonoursGPC is true only because the purpose profiles, and lacks gpc.
	GPCByDefault bool

	// SameAddress lists the direct marketing permissions, purposes and channels that use the same
	// kind of channel, such as email, sorted by NameID. After an opt-out from any of them,
	// marketing under this permission requires consent. Bind sets it.
	SameAddress []ScopeID
	// Former lists the names that this permission may have had before a rename: undeclared
	// permissions of the same purpose, and their channels. An opt-out under any of these names
	// applies to this permission. Bind sets it.
	Former []ScopeID
	// Renamed is the subset of Former that was renamed to this permission. An opt-out under one of
	// these names cancels even a proven consent. Bind sets it.
	Renamed []ScopeID

	// MarketingLaw holds the policy's per-country rules for direct marketing without consent. The
	// zero key applies to people without a recorded country. The map is nil if the built-in rules
	// apply.
	MarketingLaw map[[2]byte]MarketingLine

	// TrustsRecord turns off the doubts about a record that decisions have, but that no rules
	// version has: those about a confirmation after an opt-out, and about a person with too many
	// countries. No policy sets it. Code whose result is stored or deletes data sets it on a copy.
	TrustsRecord bool

	Prepared Prepared // precomputed by Bind to speed up decisions
}

// draft is a permission that is being parsed.
type draft struct {
	Permission
	key node // the key of the purpose or the channel
	// set maps each explicitly set key, and each listed basis, to its YAML node.
	set     map[string]node
	invalid bool // at least one of its settings failed to parse
}

// at returns the node at which to report an error about key. It falls back to the permission's node
// if the key isn't set.
func (d *draft) at(key string) node { return cmp.Or(d.set[key], d.key) }

// into returns a key handler that parses the value with read, and stores it in field.
func into[T any](field *T, read func(node) (T, bool)) func(key, value node) bool {
	return func(_, value node) (ok bool) {
		*field, ok = read(value)
		return ok
	}
}

// integer returns a key handler that parses an integer into a field.
func integer[T uint8 | uint32 | int](p *parser, field *T, least, most uint64,
) func(key, value node) bool {
	return func(_, value node) bool {
		number, ok := p.Integer(value, least, most)
		*field = T(number)
		return ok
	}
}

// settings returns handlers for the keys shared by purposes and channels. They store the parsed
// values in d.
func (p *parser) settings(d *draft) keys {
	known := keys{
		"description":       into(new(string), p.FreeText), // validated, then discarded
		"bases":             func(_, value node) bool { return p.bases(value, d) },
		"notice":            func(_, value node) bool { return p.notice(value, &d.Permission) },
		"exempt_from":       func(_, value node) bool { return p.exemptions(value, d) },
		"relationships":     func(_, value node) bool { return p.relationships(value, d) },
		"article_9_grounds": func(_, value node) bool { return p.article9Grounds(value, d) },

		"direct_marketing":        into(&d.DirectMarketing, p.Boolean),
		"profiling_for_marketing": into(&d.ProfilingForMarketing, p.Boolean),
		"profiled_ads_online":     into(&d.ProfiledAdsOnline, p.Boolean),
		"special_category":        into(&d.SpecialCategory, p.Boolean),
		"significant_decision":    into(&d.SignificantDecision, p.Boolean),
		"terminal_equipment":      into(&d.TerminalEquipment, p.Boolean),
		"strictly_necessary":      into(&d.StrictlyNecessary, p.Boolean),
		"necessary_for_contract":  into(&d.NecessaryForContract, p.Boolean),
		"double_opt_in":           into(&d.DoubleOptIn, p.Boolean),
		"proof_required":          into(&d.ProofRequired, p.Boolean),
		"notice_at_collection":    into(&d.NoticeAtCollect, p.Boolean),

		"confirm_within": into(&d.ConfirmWithin, p.Duration),
		"expires_after":  into(&d.ExpiresAfter, p.Duration),
		"dormant_after":  into(&d.DormantAfter, p.Duration),

		"assessment":               into(&d.Assessment, p.FreeText),
		"presumed_consent_grounds": into(&d.PresumedGrounds, p.FreeText),
		"statute":                  into(&d.Statute, p.FreeText),
		"overriding_grounds":       into(&d.OverridingGround, p.FreeText),
	}

	p.addKeysSince(version.RetractionRules, known, keys{
		"customer_for": into(&d.CustomerFor, p.Duration),
		"tcf":          into(&d.TCF, p.iabPurposes),
		"gpc":          into(&d.HonoursGPC, p.honoursGPC),
	})
	p.addKeysSince(version.ReplayTimeRules, known, keys{
		// There is no minimum age here, because recital 38 GDPR exempts counseling services for
		// children.
		"age_of_consent":     func(_, value node) bool { return p.ages(value, &d.Permission, 0) },
		"ask_again_after":    into(&d.AskAgainAfter, p.Duration),
		"keep_proof_for":     into(&d.KeepProofFor, p.keepProofFor),
		"once":               into(&d.Once, p.Boolean),
		"ends_with_contract": into(&d.EndsWithContract, p.Boolean),
	})
	p.addKeysSince(version.StrictAttributeRules, known, keys{
		"confirm_by_reference": into(&d.ConfirmByReference, p.Boolean),
	})
	p.addKeysSince(version.LinkedReplayRules, known,
		keys{"forget_after": into(&d.ForgetAfter, p.Duration)})
	return known.Noting(d.set)
}

// BasisNames lists the names of the bases, indexed by Basis.
var BasisNames = func() (names [consent.BasisPublicTask + 1]string) {
	for b := range names {
		names[b] = consent.Basis(b).String()
	}
	return names
}()

// bases parses the list of bases. Like all lists and mappings, a channel's value replaces the
// purpose's instead of extending it.
func (p *parser) bases(list node, d *draft) bool {
	d.Bases = nil
	const first = int(consent.BasisConsent)
	return p.eachOf(list, "basis", BasisNames[:], first, func(i int, item node) {
		d.Bases = append(d.Bases, consent.Basis(i))
		d.set[item.Value] = item
	})
}

// exemptions reads the grounds that exempt a permission from erasure and from restriction.
func (p *parser) exemptions(value node, d *draft) bool {
	d.ErasureExemption, d.RestrictionExemption = "", ""
	return p.Object(value, keys{
		"erasure": into(&d.ErasureExemption,
			p.oneOf("ground under Art. 17(3) GDPR", erasureExemptions...)),
		"restriction": into(&d.RestrictionExemption,
			p.oneOf("ground under Art. 18(2) GDPR", restrictionExemptions...)),
	})
}

// relationships reads the relationships to which legitimate interest and presumed consent apply.
func (p *parser) relationships(list node, d *draft) bool {
	d.Relationships = 0
	return p.eachOf(list, "relationship", event.RelationshipNames[:], int(event.RelationshipNone),
		func(i int, _ node) { d.Relationships |= 1 << i })
}

// honoursGPC parses the gpc key, which sets whether Global Privacy Control is treated as an
// objection.
func (p *parser) honoursGPC(value node) (honours, ok bool) {
	meaning, ok := p.oneOf("gpc value", gpcObjection, gpcIgnore)(value)
	return meaning == gpcObjection, ok
}

// keepProofFor parses keep_proof_for. "none" maps to ProofNotKept, because zero means unset.
func (p *parser) keepProofFor(value node) (millis int64, ok bool) {
	millis, ok = p.Duration(value)
	if ok && millis == 0 {
		return ProofNotKept, true
	}
	return millis, ok
}

// article9Grounds parses the Art. 9(2) GDPR ground for each basis.
func (p *parser) article9Grounds(value node, d *draft) bool {
	d.Article9Ground = [len(d.Article9Ground)]string{}
	return p.Mapping(value, func(key, value node) (ok bool) {
		b, known := consent.ParseBasis(key.Value)
		switch {
		case !known:
			return p.unknown(key, "basis", BasisNames[consent.BasisExistingCustomer:])
		case b == consent.BasisConsent:
			p.Add(key, "explicit consent doesn't need an additional ground (Art. 9(2)(a) "+
				"GDPR): remove it")
			return false
		}

		d.Article9Ground[b], ok = p.FreeText(value)
		d.set["article_9_grounds."+b.String()] = key
		return ok
	})
}

// notice parses the current notice version and the oldest valid one. Both are required.
func (p *parser) notice(value node, to *Permission) bool {
	set := map[string]node{}
	known := keys{
		"current":      integer(p, &to.NoticeCurrent, 1, maxNotice),
		"min_material": integer(p, &to.NoticeMin, 0, maxNotice),
	}.Noting(set)
	p.addKeysSince(version.SharedUnlinkRules, known,
		keys{"texts": into(&to.NoticeTexts, p.noticeTexts)})

	// Discard inherited notice texts, because they describe the notice that is being overridden.
	to.NoticeTexts = nil
	if !p.Object(value, known) {
		return false
	}

	if len(set) < 2 {
		p.Add(value, "incomplete notice: set both current (the version in use) and min_material "+
			"(the oldest valid version, or 0 for any)")
		return false
	}
	if to.NoticeMin > to.NoticeCurrent {
		p.Add(set["min_material"], "min_material is %d, but the current notice is %d: lower it, "+
			"or raise current", to.NoticeMin, to.NoticeCurrent)
		return false
	}
	return true
}

var (
	// The exemptions from erasure in Art. 17(3) GDPR, including the retention duties under point
	// (b).
	erasureExemptions = []string{"legal_obligation", "public_interest", "legal_claims"}
	// The exemptions from restriction in Art. 18(2) GDPR.
	restrictionExemptions = []string{"storage", "legal_claims", "rights_of_others",
		"public_interest"}
)

// oneOf returns a parser that accepts one of choices. expected describes the value in error
// messages.
func (p *parser) oneOf(expected string, choices ...string) func(n node) (string, bool) {
	return func(n node) (string, bool) {
		// Let Text report the error for a non-string value.
		if n.Kind != yaml.ScalarNode || n.IsNull() {
			return p.Text(n)
		}
		if slices.Contains(choices, n.Value) {
			return n.Value, true
		}
		return "", p.unknown(n, expected, choices)
	}
}

// eachOf parses a list of names, and calls add with the index of each. Only names[first:] are
// accepted.
func (p *parser) eachOf(
	list node, expected string, names []string, first int, add func(i int, item node),
) bool {
	return p.List(list, func(item node) bool {
		i := slices.Index(names, item.Value)
		if i < first {
			return p.unknown(item, expected, names[first:])
		}
		add(i, item)
		return true
	})
}

// unknown reports a value that isn't one of known, and returns false.
func (p *parser) unknown(n node, expected string, known []string) bool {
	p.Add(n, "%s isn't a valid %s: use one of %s", yamldoc.Quote(n.Value), expected, join(known))
	return false
}

func join(names []string) string { return strings.Join(names, ", ") }
