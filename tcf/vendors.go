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

// takeVendors reads a set of vendors of a TC string. Its ranges needn't end with its last id.
func (c *cursor) takeVendors() vendorSet {
	var set vendorSet
	c.takeVendorSet(&set, false)
	return set
}

// takeVendorSet reads a set of vendors, and reports whether its ranges end with its last id.
func (c *cursor) takeVendorSet(set *vendorSet, isFibonacci bool) bool {
	*set = vendorSet{in: c.segment, isFibonacci: isFibonacci}
	set.last = c.take(idBits)
	set.isRange = c.take(1) == 1
	if !set.isRange {
		set.at = c.at
		c.skip(set.last)
		return true
	}

	last := 0
	if isFibonacci {
		ranges := c.takeIDRanges()
		set.at = c.at
		set.ranges = ranges.left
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

// takeRange reads a range of ids: a bit that says whether it is a group of ids, the first id, and
// only for a group the last id.
func (c *cursor) takeRange() (first, last int) {
	const (
		groupBits = 1 + 2*idBits
		idMask    = 1<<idBits - 1
	)

	// One read takes all three fields, unless the segment ends too soon for a group.
	if c.at+groupBits <= c.size() {
		bits := int(c.read(c.at, groupBits)) //nolint:gosec // 33 bits
		first, last = bits>>idBits&idMask, bits&idMask
		if isGroup := bits>>(2*idBits) == 1; isGroup {
			c.at += groupBits
			return first, last
		}
		c.at += groupBits - idBits
		return first, first
	}

	isGroup := c.take(1) == 1
	first = c.take(idBits)
	if !isGroup {
		return first, first
	}
	return first, c.take(idBits)
}

func (c *cursor) skipRanges(n int) {
	for ; n > 0 && !c.short; n-- {
		c.takeRange()
	}
}

// has reports whether the set contains a vendor. No vendor has the id 0, even if a range names it.
func (s *vendorSet) has(id int) bool {
	if !s.isRange {
		return s.in.listed(s.at, s.last, id)
	}

	in := cursor{segment: s.in, at: s.at}
	if !s.isFibonacci {
		found := false
		for range s.ranges {
			first, last := in.takeRange()
			if first <= id && id <= last {
				found = true
			}
		}
		return id >= 1 && found
	}

	ranges := idRanges{in: in, left: s.ranges}
	for ranges.next() {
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
			c.takeVendorSet(&vendors, r.isFibonacci)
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
