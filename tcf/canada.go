package tcf

import (
	"strings"
	"time"
)

// Canada is the Canadian section of a GPP string. It resembles a TC string, with express consent
// instead of consent, and implied consent instead of legitimate interest. The Canadian framework
// has no purpose 1, so its bits are always 0.
type Canada struct {
	core           segment
	vendorsExpress vendorSet
	vendorsImplied vendorSet
	restrictions   restrictions
}

// Bit offsets of the Canadian section's fields.
const (
	expressAt       = 151
	impliedAt       = expressAt + purposeCount
	canadaVendorsAt = impliedAt + purposeCount
	canadaVersion   = 1 // the only supported section version
)

// Counts reports whether the section's consents are valid at the given time. Like those in a TC
// string, they expire after 13 months.
func (c *Canada) Counts(now time.Time) bool {
	if c.core == "" {
		return false
	}
	updated := timeOf(c.core.read(updatedAt, timeBits))
	return !updated.After(now.Add(MaxLead)) && now.Before(updated.AddDate(0, maxMonths, 0))
}

// ParseCanada parses the Canadian section of a GPP string.
func ParseCanada(text string) (c Canada, err error) {
	text, _, _ = strings.Cut(text, ".")
	core, err := newSegment(text)
	if err != nil {
		return c, err
	}

	in := cursor{segment: core}
	if in.take(charBits) != canadaVersion {
		return c, errSection
	}

	// Try both encodings of vendor ranges, because older CMPs use the TC string encoding instead of
	// Fibonacci coding. Only one of them parses.
	for _, isFibonacci := range [...]bool{true, false} {
		c = Canada{core: core}
		if c.readVendors(isFibonacci) {
			return c, nil
		}
	}
	return Canada{}, ErrTruncated
}

// readVendors reads the vendor sets and restrictions with the given range encoding, and reports
// whether that succeeded.
func (c *Canada) readVendors(isFibonacci bool) (fits bool) {
	in := cursor{segment: c.core}
	in.skip(canadaVendorsAt)
	if !in.takeVendorSet(&c.vendorsExpress, isFibonacci) {
		return false
	}
	if !in.takeVendorSet(&c.vendorsImplied, isFibonacci) {
		return false
	}

	c.restrictions = restrictions{isCanada: true, isFibonacci: isFibonacci}
	return in.takeRestrictions(&c.restrictions)
}

// Express reports whether the person agreed to a purpose.
func (c Canada) Express(purpose int) bool { return c.core.listed(expressAt, purposeCount, purpose) }

// Implied reports whether the person was informed of a purpose, and didn't object.
func (c Canada) Implied(purpose int) bool { return c.core.listed(impliedAt, purposeCount, purpose) }

// Allows reports whether a vendor may pursue a purpose, given the person's choices and the
// publisher's restrictions.
func (c *Canada) Allows(vendor, purpose int) bool {
	rules := c.restrictions.of(purpose, vendor)
	if rules&NotAllowed != 0 {
		return false
	}

	byExpress := rules&NeedsInterest == 0 && c.Express(purpose) && c.vendorsExpress.has(vendor)
	if byExpress {
		return true
	}
	return rules&NeedsConsent == 0 && c.Implied(purpose) && c.vendorsImplied.has(vendor)
}
