package tcf

// vendorSet is a set of vendors in a segment: a bit for each, or ranges of ids. Ranges are compared
// with an id and never expanded, because a short string can name hundreds of millions of ids.
type vendorSet struct {
	in          segment
	at          int // of the first bit or range
	last        int // the largest id with a bit
	ranges      int // number of ranges
	isRange     bool
	isFibonacci bool // the ranges are written as in the header of a GPP string
}

const (
	idBits    = 16
	countBits = 12
)

// takeVendors reads a set of vendors.
func (c *cursor) takeVendors() vendorSet {
	var set vendorSet
	c.takeCanadaVendors(&set, false) // the same format, but ranges needn't end with the last id
	return set
}

// takeRange reads a range of ids. A range of one id has no last one.
func (c *cursor) takeRange() (first, last int) {
	const groupBits, idMask = 1 + 2*idBits, 1<<idBits - 1
	if c.at+groupBits <= c.size() { // all at once
		bits := int(c.read(c.at, groupBits)) //nolint:gosec // 33 bits
		first, last = bits>>idBits&idMask, bits&idMask
		if bits>>(2*idBits) == 1 {
			c.at += groupBits
			return first, last
		}
		c.at += groupBits - idBits
		return first, first
	}
	isGroup := c.take(1) == 1
	first = c.take(idBits)
	if last = first; isGroup {
		last = c.take(idBits)
	}
	return first, last
}

func (c *cursor) skipRanges(n int) {
	for ; n > 0 && !c.short; n-- {
		c.takeRange()
	}
}

func (s *vendorSet) has(id int) bool {
	if !s.isRange {
		return s.in.listed(s.at, s.last, id)
	}
	in := cursor{segment: s.in, at: s.at}
	if !s.isFibonacci {
		found := false
		for range s.ranges {
			first, last := in.takeRange()
			found = found || first <= id && id <= last
		}
		return id >= 1 && found
	}
	for ranges := (idRanges{in: in, left: s.ranges}); ranges.next(); {
		if ranges.first <= id && id <= ranges.last {
			return true
		}
	}
	return false
}

// restrictions are what a publisher allows vendors, by purpose.
type restrictions struct {
	in segment
	at int
	n  int
	// The vendors of each restriction are written as in the section for Canada, and not as ranges
	// alone.
	isCanada, isFibonacci bool
}

const (
	purposeBits     = 6
	restrictionBits = 2
)

func (c *cursor) takeRestrictions() restrictions {
	r := restrictions{in: c.segment, n: c.take(countBits)}
	r.at = c.at
	for i := 0; i < r.n && !c.short; i++ {
		c.skip(purposeBits + restrictionBits)
		c.skipRanges(c.take(countBits))
	}
	return r
}

// about calls yield for each restriction of a purpose.
func (r *restrictions) about(purpose int, yield func(kind Restriction, vendors vendorSet)) {
	c := cursor{segment: r.in, at: r.at}
	for range r.n {
		isAbout := c.take(purposeBits) == purpose
		kind := Restriction(1) << c.take(restrictionBits)
		var vendors vendorSet
		if r.isCanada {
			c.takeCanadaVendors(&vendors, r.isFibonacci)
		} else {
			vendors = vendorSet{in: c.segment, isRange: true, ranges: c.take(countBits)}
			vendors.at = c.at
			c.skipRanges(vendors.ranges)
		}
		if isAbout {
			yield(kind, vendors)
		}
	}
}

// Restriction is a set of rules that a publisher has for a vendor and a purpose.
type Restriction uint8

// The restrictions.
const (
	NotAllowed    Restriction = 1 << iota // the vendor may not pursue the purpose
	NeedsConsent                          // only by consent
	NeedsInterest                         // only by legitimate interest
)

func (r *restrictions) of(purpose, vendor int) (found Restriction) {
	r.about(purpose, func(kind Restriction, vendors vendorSet) {
		if vendors.has(vendor) {
			found |= kind
		}
	})
	return found & (NotAllowed | NeedsConsent | NeedsInterest)
}
