// Package dialplan derives the E.164 forms of a string of digits without parsing it. Parsing and
// validating a phone number takes several times as long as a check.
package dialplan

import (
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/nyaruka/phonenumbers/v2"
)

// Plan describes the phone numbers of a country.
type Plan struct {
	code    string         // the calling code, such as 49
	lengths []int32        // the lengths of the national numbers with this code
	prefix  *regexp.Regexp // matches the leading digits that a parser may remove or rewrite
}

// The library caches the metadata without a lock.
var metadata = sync.OnceValues(phonenumbers.MetadataCollection)

// For returns the plan for an uppercase ISO 3166-1 code, or nil if there is none.
func For(country string) *Plan {
	code := phonenumbers.GetCountryCodeForRegion(country)
	if code == 0 {
		return nil
	}
	all, err := metadata()
	if err != nil {
		return nil
	}

	p := &Plan{code: strconv.Itoa(code)}
	if country == "ZW" {
		// The library has dropped these lengths, but package lists still accepts them.
		p.lengths = []int32{5, 6, 8}
	}

	var prefixes []string
	for _, region := range all.GetMetadata() {
		if int(region.GetCountryCode()) != code {
			continue
		}
		p.lengths = append(p.lengths, region.GetGeneralDesc().GetPossibleLength()...)

		// The rules of the main country apply to the digits after a shared code.
		if region.GetId() == country || region.GetMainCountryForCode() {
			prefixes = append(prefixes,
				region.GetInternationalPrefix(), region.GetNationalPrefixForParsing())
		}
	}

	if p.prefix, err = regexp.Compile("^(?:" + strings.Join(prefixes, "|") + ")"); err != nil {
		return nil
	}
	p.prefix.Longest()
	return p
}

// Readings returns the E.164 forms that a cell may stand for, valid or not: a national number, and
// a number with the calling code but no +. It returns false if the cell needs a parser, because it
// may be foreign, or has a dialing prefix or other characters than digits. The plan may be nil.
func (p *Plan) Readings(cell string) (numbers []string, ok bool) {
	// People write 00 for + even in countries with another international prefix.
	if p == nil || strings.Trim(cell, "0123456789") != "" || strings.HasPrefix(cell, "00") {
		return nil, false
	}

	// In North America, the national prefix is also the calling code.
	national, hasCode := strings.CutPrefix(cell, p.code)
	prefix := p.prefix.FindString(cell)
	if (prefix != "" && prefix != p.code) || (hasCode && p.prefix.FindString(national) != "") {
		return nil, false
	}

	if p.hasLength(cell) {
		numbers = append(numbers, "+"+p.code+cell)
	}
	if hasCode && p.hasLength(national) {
		numbers = append(numbers, "+"+cell)
	}

	// A long number may have the calling code of another country, with other dialing prefixes.
	const shortestForeign = 11
	return numbers, hasCode || len(cell) < shortestForeign
}

func (p *Plan) hasLength(national string) bool {
	return slices.ContainsFunc(p.lengths, func(n int32) bool { return int(n) == len(national) })
}
