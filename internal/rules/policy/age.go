package policy

import (
	"cmp"
	"slices"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/version"
	"go.yaml.in/yaml/v3"
)

// AdultAge is the age of majority, in years.
const AdultAge = 18

const defaultAgeOfConsent = 16 // Art. 8(1) GDPR

// AgeFrom is an age of consent, and the day from which it applies. The zero Date means always.
type AgeFrom struct {
	Age  uint8
	From event.Date
}

// AgeOfConsentAt returns the minimum age for consenting without a guardian that was in force in
// country at the given time. Art. 8(1) GDPR.
func (p *Permission) AgeOfConsentAt(country [2]byte, at consent.Time) int {
	if age, ok := p.AgeByCountry[country]; ok {
		return int(age)
	}

	// Both lists are sorted newest first. The default ages apply before the country's first date.
	for _, ages := range [...][]AgeFrom{p.AgesByCountry[country], p.Ages} {
		for _, limit := range ages {
			if at >= limit.From.Reaches(0, country) {
				return int(limit.Age)
			}
		}
	}

	// A zero AgeOfConsent means "use the default", so AnyAge represents an actual age of 0.
	if p.AnyAge {
		return 0
	}
	return int(cmp.Or(p.AgeOfConsent, defaultAgeOfConsent))
}

// ages parses age_of_consent into a permission. The value either applies to all countries, or is a
// mapping with a default and per-country overrides. least is the minimum accepted age.
func (p *parser) ages(n node, to *Permission, least uint64) bool {
	// ReplayTimeRules added the scalar form, and StrictAttributeRules the form with dates. Parsing
	// with older rules must reject both, to match replicas of those releases.
	isOneAge := p.rules >= version.ReplayTimeRules && n.Kind == yaml.ScalarNode && !n.IsNull()
	if isOneAge || (p.rules >= version.StrictAttributeRules && isDated(n.Node)) {
		// Setting one age for all countries also clears the inherited per-country overrides.
		to.AgeByCountry, to.AgesByCountry = nil, nil
		return p.defaultAges(n, to, least)
	}

	return p.Object(n, keys{
		"default":    func(_, value node) bool { return p.defaultAges(value, to, least) },
		"by_country": func(_, value node) bool { return p.countryAges(value, to, least) },
	})
}

// defaultAges parses the ages for countries without an override.
func (p *parser) defaultAges(n node, to *Permission, least uint64) bool {
	ages, ok := p.agesFrom(n, least)
	if !ok {
		return false
	}

	// If every entry has a start date, fall back to the inherited ages for the time before the
	// earliest one.
	if earliest := ages[len(ages)-1]; earliest.From != (event.Date{}) {
		inherited := to.Ages
		if inherited == nil {
			age := to.AgeOfConsentAt([2]byte{}, 0)
			inherited = []AgeFrom{{Age: uint8(age)}}
		}
		ages = append(ages, inherited...)
	}

	if len(ages) > 1 {
		to.Ages, to.AgeOfConsent, to.AnyAge = ages, 0, false
		return true
	}

	// A list with one entry is a fixed age. The entry can't have a start date, or the inherited
	// ages would have been appended above.
	to.Ages, to.AgeOfConsent = nil, ages[0].Age

	// A zero AgeOfConsent means "use the default", so AnyAge represents an actual age of 0.
	to.AnyAge = to.AgeOfConsent == 0
	return true
}

// countryAges parses the per-country overrides.
func (p *parser) countryAges(n node, to *Permission, least uint64) bool {
	all, ok := byCountry(p, n, func(value node) ([]AgeFrom, bool) {
		return p.agesFrom(value, least)
	})

	to.AgeByCountry = make(map[[2]byte]uint8, len(all))
	dated := map[[2]byte][]AgeFrom{}
	for country, ages := range all {
		if len(ages) == 1 && ages[0].From == (event.Date{}) {
			to.AgeByCountry[country] = ages[0].Age
		} else {
			dated[country] = ages
		}
	}

	to.AgesByCountry = nil
	if len(dated) > 0 {
		to.AgesByCountry = dated
	}
	return ok
}

// isDated reports whether an age uses a date-dependent form: a list, or an {age, from} mapping.
func isDated(n *yaml.Node) bool { return n.Kind == yaml.SequenceNode || valueOf(n, "age") != nil }

// agesFrom parses a single age, or a list of successive ages such as [13, {age: 15, from:
// 2024-01-01}]. The result is sorted newest first.
func (p *parser) agesFrom(n node, least uint64) (ages []AgeFrom, ok bool) {
	items := []node{n}
	ok = true
	if p.rules >= version.StrictAttributeRules && n.Kind == yaml.SequenceNode {
		items = n.Items()
		ok = p.NotEmpty(n)
	}

	start := func(limit AgeFrom) consent.Time { return limit.From.Reaches(0, [2]byte{}) }
	for i, item := range items {
		limit, isValid := p.ageFrom(item, least)
		ok = ok && isValid

		// Skip the order check after a parse error, because dates may be missing.
		if ok && i > 0 && start(limit) <= start(ages[0]) {
			p.Add(item, "ages must be in ascending date order: use {age: %d, from: 2024-01-31} "+
				"with a later date than the previous entry", limit.Age)
			ok = false
		}
		ages = slices.Insert(ages, 0, limit)
	}
	return ages, ok
}

// ageFrom parses one age: a number or, since StrictAttributeRules, an {age, from} mapping.
func (p *parser) ageFrom(n node, least uint64) (limit AgeFrom, ok bool) {
	readAge := integer(p, &limit.Age, least, AdultAge)
	switch {
	case p.rules < version.StrictAttributeRules || n.Kind != yaml.MappingNode:
		ok = readAge(n, n)
	case valueOf(n.Node, "age") == nil:
		p.Add(n, "missing age: use the form {age: 15, from: 2024-01-31}")
	default:
		ok = p.Object(n, keys{"age": readAge, "from": into(&limit.From, p.date)})
	}
	return limit, ok
}

// date parses a date between MinTime and MaxTime.
func (p *parser) date(n node) (d event.Date, ok bool) {
	at, err := time.Parse(time.DateOnly, n.Value)
	if err != nil || consent.TimeOf(at) < event.MinTime || consent.TimeOf(at) > event.MaxTime {
		p.Add(n, "expected a date in 1970 or later, found %s: use the format 2024-01-31",
			n.Describe())
		return d, false
	}

	return event.Date{Year: uint16(at.Year()), Month: uint8(at.Month()), Day: uint8(at.Day())}, true
}

// valueOf returns the value of a key, or nil. The mapping may be nil.
func valueOf(mapping *yaml.Node, key string) *yaml.Node {
	for i := 0; mapping != nil && i+1 < len(mapping.Content); i += 2 {
		if mapping.Content[i].Value == key {
			return mapping.Content[i+1]
		}
	}
	return nil
}
