package tcf

import (
	"iter"
	"math/bits"
	"slices"
)

// MaxVendors is the largest number of vendors in a list.
const MaxVendors = 1000

const wordBits = 64

// Positions is a set of vendors, by their positions in a list of up to MaxVendors.
type Positions [(MaxVendors + wordBits - 1) / wordBits]uint64

// FirstPositions returns the set of the first n positions.
func FirstPositions(n int) (p Positions) {
	p.add(0, n)
	return p
}

// add adds the positions in [first, end).
func (p *Positions) add(first, end int) { setBits(p[:], first, end) }

// Add adds a position.
func (p *Positions) Add(at int) { p[at/wordBits] |= 1 << (at % wordBits) }

func (p *Positions) remove(at int) { p[at/wordBits] &^= 1 << (at % wordBits) }

// Has reports whether a position is in the set.
func (p *Positions) Has(at int) bool { return p[at/wordBits]>>(at%wordBits)&1 == 1 }

// First returns the lowest position, or false for an empty set.
func (p *Positions) First() (at int, found bool) {
	for i := range p {
		if p[i] != 0 {
			return i*wordBits + bits.TrailingZeros64(p[i]), true
		}
	}
	return 0, false
}

// All returns the positions, ascending.
func (p *Positions) All() iter.Seq[int] {
	return func(yield func(int) bool) {
		for i, word := range p {
			for ; word != 0; word &= word - 1 {
				if !yield(i*wordBits + bits.TrailingZeros64(word)) {
					return
				}
			}
		}
	}
}

// Len returns the number of positions.
func (p *Positions) Len() (n int) {
	for i := range p {
		if p[i] != 0 {
			n += bits.OnesCount64(p[i])
		}
	}
	return n
}

// And returns the intersection of p and other.
func (p Positions) And(other Positions) Positions {
	for i := range p {
		p[i] &= other[i]
	}
	return p
}

// Or returns the union of p and other.
func (p Positions) Or(other Positions) Positions {
	for i := range p {
		p[i] |= other[i]
	}
	return p
}

// without returns the positions that aren't in the other set.
func (p Positions) without(other Positions) Positions {
	for i := range p {
		p[i] &^= other[i]
	}
	return p
}

// among returns the indexes in ids of the vendors that the set contains. ids must be sorted.
func (s *vendorSet) among(ids []uint32) (found Positions) {
	s.addAmong(&found, ids)
	return found
}

// addAmong adds to found the indexes in ids of the vendors that the set contains.
func (s *vendorSet) addAmong(found *Positions, ids []uint32) {
	if !s.isRange {
		for i := 0; i < len(ids); i += wordBits {
			found[i/wordBits] |= s.amongBits(ids[i:min(i+wordBits, len(ids))])
		}
		return
	}

	end := 0
	in := s.readRanges()
	for in.next() {
		for _, r := range in.batch[:in.n] {
			begin := seek(ids, end, r.first)
			end = begin
			if begin < len(ids) && ids[begin] <= r.last {
				end = seek(ids, begin+1, r.last+1)
				found.add(begin, end)
			}
		}
	}
}

// amongBits implements among for a bitfield-encoded set and up to 64 ids.
func (s *vendorSet) amongBits(ids []uint32) (found uint64) {
	in, before, last := s.in, uint(s.at-1), uint(s.last)
	for i, id := range ids {
		if uint(id) > last {
			break
		}
		found |= in.digit(before+uint(id)) << (uint(i) % wordBits)
	}
	return found
}

func (s *indexedSet) addAmong(found *Positions, ids []uint32) {
	areIndexed := s.isRange && len(ids) > 0 && ids[len(ids)-1] < indexedIDs
	if !areIndexed {
		s.vendorSet.addAmong(found, ids)
		return
	}

	for from := 0; from < len(ids); from += wordBits {
		var word uint64
		for _, id := range slices.Backward(ids[from:min(from+wordBits, len(ids))]) {
			word = word<<1 | s.inRanges[id/wordBits]>>(id%wordBits)&1
		}
		found[from/wordBits] |= word
	}
}

// words returns the number of bitset words needed for a list.
func words(ids []uint32) int { return (len(ids) + wordBits - 1) / wordBits }

// seek returns the index of the first id >= least. It starts at ids[from] if possible, because
// ranges are usually in ascending order.
func seek(ids []uint32, from int, least uint32) int {
	if from > 0 && ids[from-1] >= least {
		from = 0
	}

	// A linear search suits most lists, which are short. Skip ahead in long ones, to bound the
	// worst case.
	const stride = 32
	for from+stride < len(ids) && ids[from+stride] < least {
		from += stride
	}
	for from < len(ids) && ids[from] < least {
		from++
	}
	return from
}

// restricted holds the vendors affected by each kind of publisher restriction on one purpose.
type restricted struct{ notAllowed, needConsent, needInterest Positions }

// of returns the restrictions of the vendor at a position.
func (r *restricted) of(at int) (rules Restriction) {
	if r.notAllowed.Has(at) {
		rules |= NotAllowed
	}
	if r.needConsent.Has(at) {
		rules |= NeedsConsent
	}
	if r.needInterest.Has(at) {
		rules |= NeedsInterest
	}
	return rules
}

// among returns a purpose's restrictions for an ascending list of vendors.
func (r *restrictions) among(purpose int, ids []uint32) (found restricted) {
	r.forPurpose(purpose, func(kind Restriction, vendors vendorSet) {
		switch kind {
		case NotAllowed:
			vendors.addAmong(&found.notAllowed, ids)
		case NeedsConsent:
			vendors.addAmong(&found.needConsent, ids)
		case NeedsInterest:
			vendors.addAmong(&found.needInterest, ids)
		}
	})
	return found
}

// VendorList holds a TC string's choices for a list of vendors.
type VendorList struct {
	ids                 []uint32
	consents, interests Positions // both omit vendors that weren't disclosed to the person
}

// Vendors returns the choices for up to MaxVendors vendors. The ids must be positive and ascending.
func (c *Consent) Vendors(ids []uint32) (l VendorList) {
	l.ids = ids
	c.vendorConsents.addAmong(&l.consents, ids)
	c.vendorInterests.addAmong(&l.interests, ids)
	if !c.hasDisclosed {
		return l
	}

	var shown Positions
	c.disclosed.addAmong(&shown, ids)
	for i := range words(ids) {
		l.consents[i] &= shown[i]
		l.interests[i] &= shown[i]
	}
	return l
}

// AllowedVendors returns the vendors in l that may pursue all the given purposes, whichever legal
// basis they declared. A purpose that supports legitimate interest must therefore be allowed under
// both that and consent, unless the publisher requires consent. l must come from c.Vendors. Like
// VendorBasis, it doesn't check whether the TC string is valid.
func (c *Consent) AllowedVendors(l *VendorList, purposes Purposes) Positions {
	allowed := l.consents
	for purpose := range purposes.All {
		if !c.PurposeConsent(purpose) {
			return Positions{}
		}
		mayRestOnInterest := !consentOnly.Has(purpose)
		if !mayRestOnInterest && c.restrictions.kindsOf(purpose)&^NeedsConsent == 0 {
			continue
		}

		rules := c.restrictions.among(purpose, l.ids)
		for i := range words(l.ids) {
			allowed[i] &^= rules.notAllowed[i] | rules.needInterest[i]
			switch {
			case mayRestOnInterest && c.PurposeInterest(purpose):
				allowed[i] &= rules.needConsent[i] | l.interests[i]
			case mayRestOnInterest:
				allowed[i] &= rules.needConsent[i]
			}
		}
	}
	return allowed
}

// StrictestVendor returns the two worst-case Global Vendor List entries for a vendor: one declares
// consent for all purposes, and the other legitimate interest wherever possible. AllowedVendors
// includes a vendor if VendorBasis allows all purposes under both.
func StrictestVendor(id int) [2]Vendor {
	const all = allPurposes
	return [...]Vendor{
		{ID: id, Consent: all},
		{ID: id, Consent: consentOnly, Interest: all &^ consentOnly, Flexible: all},
	}
}

// AllowedVendors returns the vendors for which Allows is true for all the given purposes. ids must
// be ascending, with at most MaxVendors elements.
func (c *Canada) AllowedVendors(ids []uint32, purposes Purposes) Positions {
	allowed := FirstPositions(len(ids))
	express := c.vendorsExpress.among(ids)
	implied := c.vendorsImplied.among(ids)

	for purpose := range purposes.All {
		var either Positions
		rules := c.restrictions.among(purpose, ids)
		if c.Express(purpose) {
			either = express.without(rules.needInterest)
		}
		if c.Implied(purpose) {
			either = either.Or(implied.without(rules.needConsent))
		}
		allowed = allowed.And(either).without(rules.notAllowed)
	}
	return allowed
}
