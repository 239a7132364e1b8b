package dates

import (
	"regexp"
	"strings"
	"time"
)

var (
	// camelBoundary matches the letters on both sides of a word boundary in createdAtUtc.
	camelBoundary = regexp.MustCompile(`([a-z])([A-Z])`)
	// namedZone matches UTC or GMT in a lowercase name, and captures the sign and the digits of an
	// offset. UTC may also end a word, as in createdatutc. GMT may not, because of mgmt.
	namedZone = regexp.MustCompile(`(?:\butc|\bgmt|utc\b)(?:[ (]*([+-]?) *(\d[\d:.]*))?`)
	// nameSymbols unifies the spellings of separators and signs.
	nameSymbols = strings.NewReplacer("_", " ", "plus", "+", "minus", "-", "−", "-", "–", "-")
)

// ZoneInName returns the time zone that a column's name states, as in unsubscribed_at_utc or
// "Date (GMT+2)". It returns nil if the name states none, or if its offset is unclear, as in gmt_2.
func ZoneInName(name string) *time.Location {
	words := strings.ToLower(camelBoundary.ReplaceAllString(name, "$1 $2"))
	found := namedZone.FindStringSubmatch(nameSymbols.Replace(words))
	if found == nil {
		return nil
	}

	sign, digits := found[1], found[2]
	if strings.Trim(digits, "0:") == "" {
		return time.UTC
	}
	if strings.IndexByte(digits, ':') == 1 {
		digits = "0" + digits
	}

	seconds, isValid := parseOffset(sign + digits)
	if !isValid {
		return nil
	}
	return time.FixedZone("UTC"+sign+digits, seconds)
}
