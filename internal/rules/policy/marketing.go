package policy

import (
	"fmt"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"go.yaml.in/yaml/v3"
)

// marketingKey is the policy key for per-country rules on direct marketing without consent. Each
// country and channel kind has one MarketingLine. These rules replace ruleChannel, rulePhone, and
// the restriction of existing_customer to email.
const marketingKey = "marketing_without_consent"

// MarketingLine lists the bases that a country allows for direct marketing over one channel kind.
// The zero value requires consent.
type MarketingLine struct {
	// Consumers and Businesses are bitmasks of the allowed non-consent bases, indexed by Basis.
	Consumers, Businesses uint16
	Source                string // the applicable law
}

// marketingLaw parses marketing_without_consent. The default country's rules also apply to people
// without a recorded country.
func (p *parser) marketingLaw(n node) {
	// Create a map for every outbound channel kind, even if it stays empty, because a nil map means
	// "use the built-in rules". Web and app channels always use those.
	p.marketing = map[event.ChannelKind]map[[2]byte]MarketingLine{}
	for kind := event.KindEmail; kind.IsOutbound(); kind++ {
		p.marketing[kind] = map[[2]byte]MarketingLine{}
	}

	var lines map[[2]byte]map[event.ChannelKind]MarketingLine
	var defaultCountry [2]byte
	var defaultNode node
	faultsBefore := len(p.Faults)
	p.Object(n, keys{
		"default": func(_, value node) (ok bool) {
			defaultNode = value
			defaultCountry, ok = p.country(value)
			return ok
		},
		"by_country": func(_, value node) (ok bool) {
			lines, ok = byCountry(p, value, p.countryLines)
			return ok
		},
	})

	// Skip this check after a parse error, which may be why the default country's rules are
	// missing.
	if len(p.Faults) == faultsBefore && defaultNode.Node != nil && len(lines[defaultCountry]) == 0 {
		p.Add(defaultNode, "by_country has no rules for %s: add them, or remove default, so that "+
			"people without a recorded country need consent", defaultNode.Value)
	}
	p.marketingInvalid = len(p.Faults) > faultsBefore

	for country, byKind := range lines {
		for kind, line := range byKind {
			p.marketing[kind][country] = line
			if country == defaultCountry {
				p.marketing[kind][[2]byte{}] = line
			}
		}
	}
}

// countryLines parses one country's rules, keyed by channel kind.
func (p *parser) countryLines(n node) (map[event.ChannelKind]MarketingLine, bool) {
	lines := map[event.ChannelKind]MarketingLine{}
	known := keys{}
	for kind := range p.marketing {
		known[kind.String()] = func(_, value node) (ok bool) {
			lines[kind], ok = p.marketingLine(value, kind)
			return ok
		}
	}
	return lines, p.Object(n, known)
}

// marketingLine parses the rules for one country and channel kind.
func (p *parser) marketingLine(n node, kind event.ChannelKind) (line MarketingLine, ok bool) {
	// The consumers and businesses keys each accept a single basis or a list.
	bases := func(set *uint16, recipient consent.SubjectType) func(_, value node) bool {
		add := func(item node) bool {
			basis, ok := p.advertisingBasis(item, kind, recipient)
			if ok {
				*set |= 1 << basis
			}
			return ok
		}
		return func(_, value node) bool {
			if value.Kind == yaml.ScalarNode && !value.IsNull() {
				return add(value)
			}
			return p.List(value, add)
		}
	}

	ok = p.Object(n, keys{
		"consumers":  bases(&line.Consumers, consent.Consumer),
		"businesses": bases(&line.Businesses, consent.Business),
		"source":     into(&line.Source, p.FreeText),
	})
	if ok && line.Source == "" {
		p.Add(n, "missing source: cite the law, such as source: Sec. 7(3) UWG")
		return line, false
	}
	return line, ok
}

// advertisingBasis parses a basis, and validates it for the channel kind and recipient type.
func (p *parser) advertisingBasis(
	item node, kind event.ChannelKind, recipient consent.SubjectType,
) (consent.Basis, bool) {
	basis, isKnown := consent.ParseBasis(item.Value)
	switch {
	case !isKnown:
		p.unknown(item, "basis", advertisingBases)
	case basis == consent.BasisConsent:
		p.Add(item, "consent is sufficient in every country: remove it from this list")
	case !CarriesMarketing(basis):
		// Reject bases such as contract. People can't opt out of them, and would have no way to
		// stop the ads.
		p.Add(item, "%s isn't a basis for advertising: use one of %s", basis,
			join(advertisingBases))
	case basis == consent.BasisPresumedConsent &&
		(kind != event.KindPhone || recipient != consent.Business):
		p.Add(item, "presumed_consent only applies to calls to businesses: remove it here")
	default:
		return basis, true
	}
	return consent.BasisNone, false
}

// advertisingBases are the names of the bases that can allow marketing without consent.
var advertisingBases = BasisNames[consent.BasisExistingCustomer:consent.BasisContract]

// MarketingLawFault explains why the per-country marketing rules (ruleCountry) would always deny
// basis b, for policy validation. It returns "" if at least one country allows b.
func MarketingLawFault(p *Permission, b consent.Basis) string {
	// There is nothing to check for consent, which every country accepts, or without per-country
	// rules, because the built-in rules that apply then are validated separately.
	if p.MarketingLaw == nil || b == consent.BasisConsent {
		return ""
	}
	if !CarriesMarketing(b) {
		return "it isn't a basis for advertising: remove it, or set direct_marketing: false if " +
			"these messages don't advertise"
	}

	for _, line := range p.MarketingLaw {
		if (line.Consumers|line.Businesses)>>b&1 != 0 {
			return ""
		}
	}
	return fmt.Sprintf("no country lists it for %s under %s: remove the basis, or add it to the "+
		"country whose law allows it", p.Kind, marketingKey)
}
