package tcf

import (
	"math"
	"math/bits"
	"slices"
	"time"
)

// Registration is an entry of the Global Vendor List.
type Registration struct {
	Vendor
	// Deleted is when the vendor's removal from the list takes effect, or zero.
	Deleted time.Time

	// Since holds, per purpose, the list version in which the vendor registered it with its current
	// basis. FlexibleSince holds the version in which it became flexible. Both are 0 if no earlier
	// registration is known.
	Since, FlexibleSince [12]uint16
}

// AsOf returns the registration as of a Global Vendor List version. Purposes registered later are
// omitted, because a consent dialog based on that version didn't show them.
func (r *Registration) AsOf(listVersion int) Vendor {
	v := r.Vendor
	for purpose := range r.Since {
		if int(r.Since[purpose]) > listVersion {
			v.Consent &^= 1 << purpose
			v.Interest &^= 1 << purpose
		}
		if int(max(r.Since[purpose], r.FlexibleSince[purpose])) > listVersion {
			v.Flexible &^= 1 << purpose
		}
	}
	return v
}

// gains returns a bitset of the purposes that were added or changed in a later list version
// (nonzero Since or FlexibleSince), and the latest such version.
func (r *Registration) gains() (purposes, newest uint16) {
	for purpose := range r.Since {
		if version := max(r.Since[purpose], r.FlexibleSince[purpose]); version > 0 {
			purposes |= 1 << purpose
			newest = max(newest, version)
		}
	}
	return purposes, newest
}

// IsDeleted reports whether the vendor has been removed from the Global Vendor List as of now.
func (r *Registration) IsDeleted(now time.Time) bool {
	return !r.Deleted.IsZero() && !now.Before(r.Deleted)
}

// Registry holds entries of the Global Vendor List. It is immutable.
type Registry struct {
	// Both tables are indexed by id. A request reads dozens of vendors, so their purposes are kept
	// in a separate, compact table.
	purposes []byBasis
	details  []details

	deletions []int64 // vendor deletion times in Unix milliseconds, sorted
	// gainers maps ids to the vendors that added or changed a purpose in a later list version
	// (nonzero Since or FlexibleSince). lastGain is the latest such version.
	gainers  map[int]*Registration
	lastGain uint16
	// onlyByConsent holds the purposes that no vendor has registered under legitimate interest, so
	// a NeedsConsent restriction on them has no effect.
	onlyByConsent Purposes
}

// byBasis packs two sets of purposes: consent in the low 32 bits, and legitimate interest in the
// high 32 bits.
type byBasis uint64

func byBasisOf(consent, interest Purposes) byBasis {
	return byBasis(interest)<<32 | byBasis(consent)
}

func (b byBasis) consent() Purposes  { return Purposes(b) }
func (b byBasis) interest() Purposes { return Purposes(b >> 32) }

// notDeleted is a flag in the unused bit 0 of a purpose set. It is set for vendors without a
// deletion date, so that one mask comparison checks both purposes and deletion.
const notDeleted Purposes = 1

// details are the rarely needed parts of a Registration.
type details struct {
	flexible Purposes
	isListed bool
	gained   uint16 // bitset of purposes added or changed after the initial registration
	deleted  int64  // deletion time in Unix milliseconds, or the sentinel "never"
}

const never = math.MaxInt64

// NewRegistry returns a registry of the given vendors. It ignores ids that a consent string can't
// encode. If an id occurs twice, the last entry wins.
func NewRegistry(vendors []Registration) *Registry {
	isValid := func(id int) bool { return id >= 1 && id < 1<<idBits }
	last := 0
	for i := range vendors {
		if id := vendors[i].ID; isValid(id) {
			last = max(last, id)
		}
	}

	r := &Registry{
		purposes:      make([]byBasis, last+1),
		details:       make([]details, last+1),
		gainers:       map[int]*Registration{},
		onlyByConsent: allPurposes,
	}
	for i := range vendors {
		v := &vendors[i]
		if !isValid(v.ID) {
			continue
		}

		// As in VendorBasis, consent wins if a purpose is registered on both bases.
		purposes := byBasisOf(v.Consent&allPurposes, v.Interest&allPurposes&^v.Consent)
		gained, lastGain := v.gains()
		rest := details{flexible: v.Flexible, isListed: true, gained: gained, deleted: never}
		if v.Deleted.IsZero() {
			purposes |= byBasisOf(notDeleted, notDeleted)
		} else {
			rest.deleted = v.Deleted.UnixMilli()
			r.deletions = append(r.deletions, rest.deleted)
		}
		r.purposes[v.ID] = purposes
		r.details[v.ID] = rest
		r.onlyByConsent &^= v.Interest

		if gained != 0 {
			r.gainers[v.ID] = &Registration{
				Vendor:        r.vendor(v.ID),
				Since:         v.Since,
				FlexibleSince: v.FlexibleSince,
			}
			r.lastGain = max(r.lastGain, lastGain)
		}
	}
	slices.Sort(r.deletions)
	return r
}

// Lookup returns the entry of a vendor, or false if the registry doesn't list it.
func (r *Registry) Lookup(id int) (Registration, bool) {
	if id < 1 || id >= len(r.details) || !r.details[id].isListed {
		return Registration{}, false
	}

	found := Registration{Vendor: r.vendor(id)}
	if r.details[id].gained != 0 {
		found = *r.gainers[id]
	}
	if deleted := r.details[id].deleted; deleted != never {
		found.Deleted = time.UnixMilli(deleted).UTC()
	}
	return found, true
}

func (r *Registry) vendor(id int) Vendor {
	return Vendor{
		ID:       id,
		Consent:  r.purposes[id].consent() & allPurposes,
		Interest: r.purposes[id].interest() & allPurposes,
		Flexible: r.details[id].flexible,
	}
}

// NextDeletion returns the first time after now at which a vendor is deleted, or false for none.
func (r *Registry) NextDeletion(now time.Time) (time.Time, bool) {
	at := now.UnixMilli()
	if len(r.deletions) == 0 || r.deletions[len(r.deletions)-1] <= at {
		return time.Time{}, false
	}
	next, _ := slices.BinarySearch(r.deletions, at+1)
	return time.UnixMilli(r.deletions[next]).UTC(), true
}

// AllowedByRegistry is the bulk form of VendorBasis. It returns the vendors in l that are allowed
// all the given purposes, according to their registrations as of the TC string's ListVersion. l
// must come from c.Vendors. Unlisted and deleted vendors aren't allowed. Like VendorBasis, it
// doesn't check whether the string is valid.
func (c *Consent) AllowedByRegistry(
	l *VendorList, r *Registry, purposes Purposes, now time.Time,
) Positions {
	// Find the purposes that publisher restrictions may affect. All others are evaluated in a
	// single pass.
	var restricted Purposes
	for purpose := range purposes.All {
		kinds := c.restrictions.kindsOf(purpose)
		if kinds&^NeedsConsent != 0 || (kinds != 0 && !r.onlyByConsent.Has(purpose)) {
			restricted |= 1 << purpose
		}
	}

	needed := purposes & allPurposes &^ restricted
	_, isDeletionAhead := r.NextDeletion(now)
	if !isDeletionAhead {
		needed |= notDeleted
	}

	accepted := byBasisOf(c.purposesAt(consentsAt)|notDeleted,
		c.purposesAt(interestsAt)&^consentOnly|notDeleted)
	var allowed Positions
	r.addAllowed(&allowed, l, needed, accepted)
	if isDeletionAhead {
		r.removeDeleted(&allowed, l, now)
	}

	for purpose := range restricted.All {
		c.removeRestricted(&allowed, l, r, purpose, accepted)
	}

	if r.lastGain > 0 {
		c.removeLaterGains(&allowed, l, r, purposes, restricted)
	}
	return allowed
}

// removeLaterGains removes vendors that are allowed only because of a registration change made
// after the TC string's vendor list version. Changes to flexible purposes matter only where the
// publisher has restrictions.
func (c *Consent) removeLaterGains(
	allowed *Positions, l *VendorList, r *Registry, purposes, restricted Purposes,
) {
	version := c.ListVersion()
	if version >= int(r.lastGain) {
		return
	}

	for word := range words(l.ids) {
		for rest := allowed[word]; rest != 0; rest &= rest - 1 {
			at := word*wordBits + bits.TrailingZeros64(rest)
			id := int(l.ids[at])
			gained := purposes & Purposes(r.details[id].gained)
			if gained != 0 && !c.allowsAsOf(r.gainers[id], version, gained, restricted) {
				allowed.remove(at)
			}
		}
	}
}

// allowsAsOf reports whether a currently allowed vendor is also allowed for the given purposes as
// of an older list version.
func (c *Consent) allowsAsOf(v *Registration, version int, purposes, restricted Purposes) bool {
	for purpose := range purposes.All {
		switch {
		case int(v.Since[purpose]) > version:
			return false
		case int(v.FlexibleSince[purpose]) > version && restricted.Has(purpose):
			if then := v.AsOf(version); !c.VendorBasis(&then, purpose).Allows() {
				return false
			}
		}
	}
	return true
}

// addAllowed adds each vendor for which the person has accepted all needed purposes, on the legal
// bases that the vendor registered. It ignores publisher restrictions.
func (r *Registry) addAllowed(
	allowed *Positions, l *VendorList, needed Purposes, accepted byBasis,
) {
	// The table is indexed by a vendor's consent bit and interest bit. These bits are effectively
	// random, so branches on them would be mispredicted.
	const consentHalf = 1<<32 - 1
	acceptedFor := [4]byBasis{0, accepted & consentHalf, accepted &^ consentHalf, accepted}

	for word := range words(l.ids) {
		ids := l.ids[word*wordBits:]
		consents, interests := l.consents[word], l.interests[word]
		var found uint64
		for i, id := range ids[:min(len(ids), wordBits)] {
			if int(id) >= len(r.purposes) {
				break
			}
			may := r.purposes[id] & acceptedFor[consents&1|interests&1<<1]
			found |= bitIf(needed&^(may.consent()|may.interest()) == 0) << (i & (wordBits - 1))
			consents >>= 1
			interests >>= 1
		}
		allowed[word] |= found
	}
}

// removeDeleted removes the vendors that are unlisted, or deleted by now.
func (r *Registry) removeDeleted(allowed *Positions, l *VendorList, now time.Time) {
	for at := range allowed.All() {
		if v := &r.details[l.ids[at]]; !v.isListed || v.deleted <= now.UnixMilli() {
			allowed.remove(at)
		}
	}
}

// removeRestricted evaluates a purpose that has publisher restrictions, and removes the denied
// vendors from allowed.
func (c *Consent) removeRestricted(
	allowed *Positions, l *VendorList, r *Registry, purpose int, accepted byBasis,
) {
	var ifUnrestricted Positions
	r.addAllowed(&ifUnrestricted, l, 1<<purpose, accepted)
	rules := c.restrictions.among(purpose, l.ids)

	for word := range words(l.ids) {
		hasRule := rules.notAllowed[word] | rules.needConsent[word] | rules.needInterest[word]
		allowed[word] &= ifUnrestricted[word] | hasRule

		for rest := allowed[word] & hasRule; rest != 0; rest &= rest - 1 {
			at := word*wordBits + bits.TrailingZeros64(rest)
			vendor := r.vendor(int(l.ids[at]))
			basis, isForbidden := vendor.basisUnder(rules.of(at), purpose)

			byConsent := basis == ByConsent && accepted.consent().Has(purpose) && l.consents.Has(at)
			byInterest := basis == ByInterest && accepted.interest().Has(purpose) &&
				l.interests.Has(at)
			if isForbidden || (!byConsent && !byInterest) {
				allowed.remove(at)
			}
		}
	}
}

// purposesAt decodes the purpose bitfield at a bit offset in the TC string's core segment.
func (c *Consent) purposesAt(at int) Purposes {
	field := uint32(c.read(at, purposeCount))
	return Purposes(bits.Reverse32(field) >> (32 - purposeCount - 1))
}

func bitIf(is bool) uint64 {
	if is {
		return 1
	}
	return 0
}
