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

// add adds the positions from first on, up to and without end.
func (p *Positions) add(first, end int) {
	for first < end {
		stop := min(end, first/wordBits*wordBits+wordBits)
		p[first/wordBits] |= ^uint64(0) >> (wordBits - (stop - first)) << (first % wordBits)
		first = stop
	}
}

// Add adds a position.
func (p *Positions) Add(at int) { p.add(at, at+1) }

// Has reports whether a position is in the set.
func (p *Positions) Has(at int) bool { return p[at/wordBits]>>(at%wordBits)&1 == 1 }

// First returns the lowest position, or false for an empty set.
func (p *Positions) First() (at int, found bool) {
	for at := range p.All() {
		return at, true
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
	for _, word := range p {
		n += bits.OnesCount64(word)
	}
	return n
}

// And returns the positions that are in both sets.
func (p Positions) And(other Positions) Positions {
	for i := range p {
		p[i] &= other[i]
	}
	return p
}

// Or returns the positions that are in any of the sets.
func (p Positions) Or(other Positions) Positions {
	for i := range p {
		p[i] |= other[i]
	}
	return p
}

// Without returns the positions that aren't in the other set.
func (p Positions) Without(other Positions) Positions {
	for i := range p {
		p[i] &^= other[i]
	}
	return p
}

// among returns the positions of the set's vendors in an ascending list.
func (s *vendorSet) among(ids []uint32) (found Positions) {
	if !s.isRange {
		for i := 0; i < len(ids); i += wordBits {
			found[i/wordBits] = s.amongBits(ids[i:min(i+wordBits, len(ids))])
		}
		return found
	}

	var first, last, end int
	in := cursor{segment: s.in, at: s.at}
	fibonacci := idRanges{in: in, left: s.ranges}
	for range s.ranges {
		if s.isFibonacci {
			fibonacci.next()
			first, last = fibonacci.first, fibonacci.last
		} else {
			first, last = in.takeRange()
		}

		begin := seek(ids, end, first)
		end = seek(ids, begin, last+1)
		found.add(begin, end)
	}
	return found
}

// amongBits is among for up to 64 vendors of a set with a bit for each. It reads the bits of
// vendors with near ids at once.
func (s *vendorSet) amongBits(ids []uint32) (found uint64) {
	const most, several = 36, 4
	var read uint64
	end := 0 // of the bits that were read
	for i, id := range ids {
		if int(id) > s.last {
			break
		}
		at := s.at + int(id) - 1
		if at >= end {
			end = at + 1
			if i+several < len(ids) && ids[i+several]-id < most {
				end = min(at+most, s.in.size())
			}
			read = s.in.read(at, end-at)
		}
		found |= read >> ((end - 1 - at) % wordBits) & 1 << (i % wordBits)
	}
	return found
}

// seek returns the position of the first id that is at least least. Ranges are mostly ascending, so
// that it is near the position from.
func seek(ids []uint32, from, least int) int {
	const near = 8
	if from > 0 && int(ids[from-1]) >= least {
		from = 0
	}
	for range near {
		if from == len(ids) || int(ids[from]) >= least {
			return from
		}
		from++
	}
	rest, _ := slices.BinarySearchFunc(ids[from:], least, func(id uint32, least int) int {
		return int(id) - least
	})
	return from + rest
}

// restricted are the vendors of a list with restrictions for one purpose.
type restricted struct{ notAllowed, needConsent, needInterest Positions }

// among is of for an ascending list of vendors.
func (r *restrictions) among(purpose int, ids []uint32) (found restricted) {
	r.about(purpose, func(kind Restriction, vendors vendorSet) {
		switch kind {
		case NotAllowed:
			found.notAllowed = found.notAllowed.Or(vendors.among(ids))
		case NeedsConsent:
			found.needConsent = found.needConsent.Or(vendors.among(ids))
		case NeedsInterest:
			found.needInterest = found.needInterest.Or(vendors.among(ids))
		}
	})
	return found
}

// VendorList has the answers of a TC string to a list of vendors.
type VendorList struct {
	ids                 []uint32
	consents, interests Positions // without the vendors that weren't shown
}

// Vendors returns the answers to up to MaxVendors vendors, whose ids are ascending and above 0.
func (c *Consent) Vendors(ids []uint32) VendorList {
	l := VendorList{
		ids: ids, consents: c.vendorConsents.among(ids), interests: c.vendorInterests.among(ids),
	}
	if c.hasDisclosed {
		shown := c.disclosed.among(ids)
		l.consents = l.consents.And(shown)
		l.interests = l.interests.And(shown)
	}
	return l
}

// AllowedVendors returns the vendors of a list of this string that may pursue all of some purposes,
// whatever the basis that they are registered with. So a purpose that can rest on legitimate
// interest has to be allowed on both bases, unless the publisher demands consent. Like VendorBasis,
// it doesn't consider whether the string is valid.
func (c *Consent) AllowedVendors(l *VendorList, purposes Purposes) Positions {
	allowed := l.consents
	for purpose := range purposes.All {
		if !c.PurposeConsent(purpose) {
			return Positions{}
		}
		rules := c.restrictions.among(purpose, l.ids)
		allowed = allowed.Without(rules.notAllowed).Without(rules.needInterest)
		if consentOnly.Has(purpose) {
			continue
		}
		onBoth := rules.needConsent
		if c.PurposeInterest(purpose) {
			onBoth = onBoth.Or(l.interests)
		}
		allowed = allowed.And(onBoth)
	}
	return allowed
}

// StrictestVendor returns two registrations of a vendor: for all purposes by consent, and by
// legitimate interest where that is possible. AllowedVendors has a vendor if VendorBasis allows all
// purposes with both.
func StrictestVendor(id int) [2]Vendor {
	const all Purposes = 1<<(purposeCount+1) - 2
	return [...]Vendor{
		{ID: id, Consent: all},
		{ID: id, Consent: consentOnly, Interest: all &^ consentOnly, Flexible: all},
	}
}

// AllowedVendors is Allows for an ascending list of up to MaxVendors vendors, and for all of some
// purposes.
func (c *Canada) AllowedVendors(ids []uint32, purposes Purposes) Positions {
	allowed := FirstPositions(len(ids))
	express := c.vendorsExpress.among(ids)
	implied := c.vendorsImplied.among(ids)

	for purpose := range purposes.All {
		var either Positions
		rules := c.restrictions.among(purpose, ids)
		if c.Express(purpose) {
			either = express.Without(rules.needInterest)
		}
		if c.Implied(purpose) {
			either = either.Or(implied.Without(rules.needConsent))
		}
		allowed = allowed.And(either).Without(rules.notAllowed)
	}
	return allowed
}
