package tcf

import (
	"strings"
	"time"
)

// Canada is the section of a GPP string for Canada. It is like a TC string, with express consent in
// the place of consent, and implied consent in the place of legitimate interest. The framework has
// no purpose 1 there, so its bits are always 0.
type Canada struct {
	core           segment
	vendorsExpress vendorSet
	vendorsImplied vendorSet
	restrictions   restrictions
}

// The offsets of the purposes, in bits.
const (
	expressAt       = 151
	impliedAt       = expressAt + purposeCount
	canadaVendorsAt = impliedAt + purposeCount
	canadaFirst     = 1 // the only version
)

// Counts reports whether the section's consents are valid at a time: for 13 months, as in a TC
// string.
func (c *Canada) Counts(now time.Time) bool {
	if c.core == "" {
		return false
	}
	updated := timeOf(c.core.read(updatedAt, timeBits))
	return !updated.After(now.Add(MaxLead)) && now.Before(updated.AddDate(0, maxMonths, 0))
}

// Canada returns the section for Canada, and whether there is one.
func (g *GPP) Canada() (c Canada, found bool, err error) {
	text, found := g.Section(SectionCanada)
	if !found {
		return c, false, nil
	}
	c, err = ParseCanada(text)
	return c, true, err
}

// ParseCanada reads the text of the section for Canada.
func ParseCanada(text string) (c Canada, err error) {
	text, _, _ = strings.Cut(text, ".")
	core, err := newSegment(text)
	if err != nil {
		return c, err
	}
	in := cursor{segment: core}
	if in.take(charBits) != canadaFirst {
		return c, ErrSection
	}
	// Older dialogs write ranges of vendors as in a TC string. Only one of the two fits.
	for _, isFibonacci := range [...]bool{true, false} {
		c = Canada{core: core}
		in = cursor{segment: core}
		in.skip(canadaVendorsAt)
		fits := in.takeCanadaVendors(&c.vendorsExpress, isFibonacci)
		fits = in.takeCanadaVendors(&c.vendorsImplied, isFibonacci) && fits
		c.restrictions = restrictions{
			in: core, isCanada: true, isFibonacci: isFibonacci, n: in.take(countBits),
		}
		c.restrictions.at = in.at
		for i := 0; i < c.restrictions.n && !in.short; i++ {
			in.skip(purposeBits + restrictionBits)
			fits = in.takeCanadaVendors(new(vendorSet), isFibonacci) && fits
		}
		if fits && !in.short {
			return c, nil
		}
	}
	return Canada{}, ErrTruncated
}

// takeCanadaVendors reads a set of vendors, and reports whether its ranges end with its last id.
func (c *cursor) takeCanadaVendors(set *vendorSet, isFibonacci bool) bool {
	*set = vendorSet{
		in: c.segment, last: c.take(idBits), isRange: c.take(1) == 1, isFibonacci: isFibonacci,
	}
	if !set.isRange {
		set.at = c.at
		c.skip(set.last)
		return true
	}
	last := 0
	if isFibonacci {
		ranges := c.takeIDRanges()
		set.at, set.ranges = c.at, ranges.left
		for ranges.next() {
			last = ranges.last
		}
		*c = ranges.in
		return last == set.last
	}
	set.ranges = c.take(countBits)
	set.at = c.at
	for i := 0; i < set.ranges && !c.short; i++ {
		_, last = c.takeRange()
	}
	return last == set.last
}

// Express reports whether the person agreed to a purpose.
func (c Canada) Express(purpose int) bool { return c.core.listed(expressAt, purposeCount, purpose) }

// Implied reports whether the person was told of a purpose, and didn't object.
func (c Canada) Implied(purpose int) bool { return c.core.listed(impliedAt, purposeCount, purpose) }

// Allows reports whether a vendor may pursue a purpose, by the person's answers to both and by the
// publisher's restrictions.
func (c *Canada) Allows(vendor, purpose int) bool {
	rules := c.restrictions.of(purpose, vendor)
	return rules&NotAllowed == 0 &&
		(rules&NeedsInterest == 0 && c.Express(purpose) && c.vendorsExpress.has(vendor) ||
			rules&NeedsConsent == 0 && c.Implied(purpose) && c.vendorsImplied.has(vendor))
}
