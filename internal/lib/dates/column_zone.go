package dates

import (
	"regexp"
	"strings"
	"time"
)

// ColumnZone is the time zone of a column's values that state none.
//
// The user gives one zone for a whole file, and a column's name may state another. Either can be
// wrong: unsubscribed_at_utc is in UTC even in a file from Berlin, but "Date (UTC+01:00) Berlin"
// is two hours ahead in summer. So neither zone overrides the other, and a value means both times.
type ColumnZone struct {
	given *time.Location // nil if unknown
	named *time.Location // nil if unclear; the same as given if the name states no zone
}

// NewColumnZone returns the zone of the column with that name. given is the user's zone, or nil.
func NewColumnZone(name string, given *time.Location) ColumnZone {
	named, isStated := zoneInName(name)
	if !isStated {
		named = given
	}
	return ColumnZone{given: given, named: named}
}

// IsKnown reports whether the user gave a zone. A column's name isn't reliable enough alone.
func (z ColumnZone) IsKnown() bool { return z.given != nil }

// Range returns the instants that a value may refer to.
func (z ColumnZone) Range(t Time) Range {
	at := t.Range(z.given)
	if z.named == z.given {
		return at
	}

	byName := t.Range(z.named)
	if byName.Earliest.Before(at.Earliest) {
		at.Earliest = byName.Earliest
	}
	if byName.Latest.After(at.Latest) {
		at.Latest = byName.Latest
	}
	if byName.OptOut.After(at.OptOut) {
		at.OptOut = byName.OptOut
	}
	return at
}

var (
	// camelBoundary matches the letters on both sides of a word boundary in createdAtUtc.
	camelBoundary = regexp.MustCompile(`([a-z])([A-Z])`)
	// utcWord matches UTC or GMT in a lowercase name. UTC may also end a word, as in createdatutc.
	// GMT may not, because of mgmt.
	utcWord = regexp.MustCompile(`\butc|\bgmt|utc\b`)
	// signedOffset captures a sign and its digits, but not the hyphen in opt-in-2.
	signedOffset = regexp.MustCompile(`(?:\W|^|utc|gmt)([+-]) *(\d[\d:.]*)`)
	// unsignedOffset matches an offset whose direction is unknown, as in gmt_2.
	unsignedOffset = regexp.MustCompile(`(?:utc|gmt)[ (]*0*[1-9]`)
	// nameSymbols unifies the spellings of separators and signs.
	nameSymbols = strings.NewReplacer("_", " ", "plus", "+", "minus", "-", "−", "-", "–", "-",
		"‑", "-")
)

// zoneInName returns the time zone that a column's name states, as in unsubscribed_at_utc or
// "Date (GMT+2)". The zone is nil if the name states none, or if its offset is unclear.
func zoneInName(name string) (zone *time.Location, isStated bool) {
	words := nameSymbols.Replace(strings.ToLower(camelBoundary.ReplaceAllString(name, "$1 $2")))
	if !utcWord.MatchString(words) {
		return nil, false
	}
	if unsignedOffset.MatchString(words) {
		return nil, true
	}

	offset := signedOffset.FindStringSubmatch(words)
	if offset == nil {
		return time.UTC, true
	}

	sign, digits := offset[1], offset[2]
	if strings.IndexByte(digits, ':') == 1 {
		digits = "0" + digits
	}
	seconds, isValid := parseOffset(sign + digits)
	if !isValid {
		return nil, true
	}
	return time.FixedZone("", seconds), true
}
