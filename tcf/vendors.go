package tcf

// vendorSet is a set of vendors in a segment, encoded as a bitfield or as id ranges. Ranges are
// never expanded, because a short string can cover hundreds of millions of ids.
type vendorSet struct {
	in          segment
	at          int // bit offset of the bitfield or the first range
	last        int // maximum vendor id in the header
	ranges      int // number of ranges
	isRange     bool
	isFibonacci bool // ranges are Fibonacci-coded, as in GPP headers
}

const (
	idBits    = 16
	countBits = 12
)

// takeVendorSet reads a vendor set, and reports whether its ranges end at its declared maximum id.
func (c *cursor) takeVendorSet(set *vendorSet, isFibonacci bool) bool {
	c.takeVendorHeader(set, isFibonacci)
	if !set.isRange {
		return true
	}

	last := 0
	in := set.readRanges()
	for in.next() {
		last = int(in.batch[in.n-1].last)
	}
	c.at, c.short = in.at, c.short || in.short
	return last == set.last
}

// takeVendorHeader reads a vendor set up to its first range. A bitfield is consumed entirely.
func (c *cursor) takeVendorHeader(set *vendorSet, isFibonacci bool) {
	*set = vendorSet{in: c.segment, isFibonacci: isFibonacci}
	set.last = c.take(idBits)
	set.isRange = c.take(1) == 1
	if set.isRange {
		set.ranges = c.take(countBits)
	}

	set.at = c.at
	if !set.isRange {
		c.skip(set.last)
	}
}

// has reports whether the set contains a vendor. It returns false for the invalid id 0, even if a
// range includes it.
func (s *vendorSet) has(id int) bool {
	if !s.isRange {
		return s.in.listed(s.at, s.last, id)
	}

	in := s.readRanges()
	for in.next() {
		for _, r := range in.batch[:in.n] {
			if int(r.first) <= id && id <= int(r.last) {
				return id >= 1
			}
		}
	}
	return false
}

// indexedIDs is the number of vendor ids in an indexedSet. The Global Vendor List has ids up to
// about 1,500, and adds some 150 a year.
const indexedIDs = 2560

// indexedSet is a vendor set whose ranges are decoded once into a bitmap, because a request looks
// up vendors for every purpose. Lookups of ids beyond the bitmap scan the encoded string.
type indexedSet struct {
	vendorSet
	inRanges [indexedIDs / wordBits]uint64
}

// takeVendors reads a TC string's vendor set into an empty set. Its ranges needn't end at the
// declared maximum id.
func (c *cursor) takeVendors(set *indexedSet) {
	c.takeVendorHeader(&set.vendorSet, false)
	if !set.isRange {
		return
	}

	in := set.readRanges()
	for in.next() {
		for _, r := range in.batch[:in.n] {
			if id := r.first; id == r.last && id < indexedIDs {
				set.inRanges[id/wordBits] |= 1 << (id % wordBits)
			} else {
				setBits(set.inRanges[:], int(r.first), min(int(r.last)+1, indexedIDs))
			}
		}
	}
	c.at, c.short = in.at, c.short || in.short
}

// setBits sets the bits in [first, end).
func setBits(words []uint64, first, end int) {
	for first < end {
		stop := min(end, first/wordBits*wordBits+wordBits)
		words[first/wordBits] |= ^uint64(0) >> (wordBits - (stop - first)) << (first % wordBits)
		first = stop
	}
}

func (s *indexedSet) has(id int) bool {
	if s.isRange && id >= 1 && id < indexedIDs {
		return s.inRanges[id/wordBits]>>(id%wordBits)&1 == 1
	}
	return s.vendorSet.has(id)
}

// restrictions holds a publisher's restrictions on vendors, by purpose.
type restrictions struct {
	in segment
	// byPurpose is an index, so that only the restrictions that a request needs are decoded.
	// Out-of-range purposes share slot 0.
	byPurpose [purposeCount + 1]struct {
		at    int32 // the offset of the first restriction
		n     int16
		kinds Restriction
	}
	// In the Canadian section, each restriction has a full vendor set instead of bare ranges.
	isCanada, isFibonacci bool
}

const (
	purposeBits     = 6
	restrictionBits = 2
)

func slotOf(purpose int) int {
	if purpose < 0 || purpose > purposeCount {
		return 0
	}
	return purpose
}

// takeRestrictions reads the restrictions into r, whose encoding flags must already be set. It
// reports whether the input matches that encoding.
func (c *cursor) takeRestrictions(r *restrictions) (fits bool) {
	r.in = c.segment
	for n := c.take(countBits); n > 0 && !c.short; n-- {
		at := c.at
		purpose, kind := c.takeRestrictionHeader()
		slot := &r.byPurpose[slotOf(purpose)]
		if slot.n == 0 {
			slot.at = int32(at) // 4,095 restrictions fit into 2^31 bits
		}
		slot.n++
		slot.kinds |= kind

		if !r.isCanada {
			c.skipRanges(c.take(countBits))
		} else if !c.takeVendorSet(new(vendorSet), r.isFibonacci) {
			return false
		}
	}
	return !c.short
}

func (c *cursor) takeRestrictionHeader() (purpose int, kind Restriction) {
	header := c.take(purposeBits + restrictionBits)
	return header >> restrictionBits, 1 << (header % (1 << restrictionBits))
}

// kindsOf returns the kinds of restrictions that a purpose may have, for any vendor.
func (r *restrictions) kindsOf(purpose int) Restriction {
	return r.byPurpose[slotOf(purpose)].kinds
}

// forPurpose calls yield for each restriction on a purpose.
func (r *restrictions) forPurpose(purpose int, yield func(kind Restriction, vendors vendorSet)) {
	slot := slotOf(purpose)
	c := cursor{segment: r.in, at: int(r.byPurpose[slot].at)}
	for left := r.byPurpose[slot].n; left > 0; {
		of, kind := c.takeRestrictionHeader()
		if slotOf(of) == slot {
			left--
		}

		var vendors vendorSet
		if r.isCanada {
			c.takeVendorSet(&vendors, r.isFibonacci)
		} else {
			vendors = vendorSet{in: c.segment, isRange: true, ranges: c.take(countBits)}
			vendors.at = c.at
			if left > 0 {
				c.skipRanges(vendors.ranges)
			}
		}

		if of == purpose {
			yield(kind, vendors)
		}
	}
}

// Restriction is a bitset of publisher restrictions for one vendor and purpose.
type Restriction uint8

// Publisher restriction types.
const (
	NotAllowed    Restriction = 1 << iota // the vendor may not pursue the purpose
	NeedsConsent                          // consent is required
	NeedsInterest                         // legitimate interest is required
)

func (r *restrictions) of(purpose, vendor int) (found Restriction) {
	r.forPurpose(purpose, func(kind Restriction, vendors vendorSet) {
		if vendors.has(vendor) {
			found |= kind
		}
	})
	return found & (NotAllowed | NeedsConsent | NeedsInterest)
}
