package tcf

import (
	"errors"
	"math/bits"
	"time"
)

// Purposes is a set of purposes: bit 1 stands for purpose 1, and so on.
type Purposes uint32

// PurposesOf returns the set of the given purposes. It ignores ids that are out of range.
func PurposesOf(ids ...int) (p Purposes) {
	for _, id := range ids {
		if id >= 1 && id <= purposeCount {
			p |= 1 << id
		}
	}
	return p
}

// Has reports whether a purpose is in the set.
func (p Purposes) Has(id int) bool { return id >= 1 && id <= purposeCount && p>>id&1 == 1 }

// All calls yield for each purpose in the set, in order, until yield returns false.
func (p Purposes) All(yield func(id int) bool) {
	for rest := uint32(p & allPurposes); rest != 0; rest &= rest - 1 {
		if !yield(bits.TrailingZeros32(rest)) {
			return
		}
	}
}

const allPurposes Purposes = 1<<(purposeCount+1) - 2

// consentOnly is the set of purposes for which TCF 2.2 disallows legitimate interest.
const consentOnly Purposes = 1<<1 | 1<<3 | 1<<4 | 1<<5 | 1<<6

// Vendor is the registration of a vendor in the Global Vendor List.
type Vendor struct {
	ID       int
	Consent  Purposes // purposes based on consent
	Interest Purposes // purposes based on legitimate interest
	Flexible Purposes // purposes for which the publisher may require the other basis
}

// Basis is the legal basis that allows a purpose, or the reason why the purpose is denied. The zero
// value denies.
type Basis uint8

// Legal bases and denial reasons.
const (
	Refused       Basis = iota // the person didn't agree, or objected
	ByConsent                  // the person agreed
	ByInterest                 // the person was informed, and didn't object
	Unregistered               // the vendor isn't registered for this purpose
	Undisclosed                // the vendor wasn't shown to the person
	Restricted                 // the publisher doesn't allow it, although the person agreed
	VendorRefused              // the person agreed to the purpose, but not to the vendor
)

// Allows reports whether b permits processing.
func (b Basis) Allows() bool { return b == ByConsent || b == ByInterest }

// VendorBasis returns a vendor's legal basis for a purpose, or the reason for denying it. It
// doesn't check whether the TC string is valid.
func (c *Consent) VendorBasis(v *Vendor, purpose int) Basis {
	if c.hasDisclosed && !c.disclosed.has(v.ID) {
		return Undisclosed
	}

	// A publisher restriction has no effect if it requires the basis that the vendor registered.
	var harmless Restriction
	switch {
	case v.Consent.Has(purpose):
		harmless = NeedsConsent
	case v.Interest.Has(purpose):
		harmless = NeedsInterest
	default:
		return Unregistered
	}

	var rules Restriction
	if c.restrictions.kindsOf(purpose)&^harmless != 0 {
		rules = c.restrictions.of(purpose, v.ID)
	}

	basis, restricted := v.basisUnder(rules, purpose)
	if basis == ByInterest && consentOnly.Has(purpose) {
		return Restricted
	}

	agreedToPurpose := c.PurposeConsent(purpose)
	agreedToVendor := c.vendorConsents.has(v.ID)
	if basis == ByInterest {
		agreedToPurpose = c.PurposeInterest(purpose)
		agreedToVendor = c.vendorInterests.has(v.ID)
	}

	// Check the person's choices first, because Restricted implies that they agreed.
	switch {
	case !agreedToPurpose:
		return Refused
	case !agreedToVendor:
		return VendorRefused
	case restricted:
		return Restricted
	default:
		return basis
	}
}

// basisUnder returns the vendor's required legal basis for purpose under the publisher's
// restrictions, or Unregistered. It also reports whether the restrictions forbid the purpose.
func (v *Vendor) basisUnder(rules Restriction, purpose int) (basis Basis, restricted bool) {
	// Purpose 1, storing data on the device, always needs consent, so it is never flexible.
	isFlexible := v.Flexible.Has(purpose) && purpose != 1
	switch {
	case v.Consent.Has(purpose):
		return rules.applyTo(ByConsent, isFlexible)
	case v.Interest.Has(purpose):
		return rules.applyTo(ByInterest, isFlexible)
	default:
		return Unregistered, false
	}
}

// applyTo returns the basis that a vendor must use under the publisher's restrictions, and whether
// they forbid the purpose. A vendor can switch from its registered basis only if the purpose is
// flexible.
func (r Restriction) applyTo(registered Basis, isFlexible bool) (basis Basis, restricted bool) {
	demanded := registered
	switch r {
	case 0:
		// There is no publisher restriction.
	case NeedsConsent:
		demanded = ByConsent
	case NeedsInterest:
		demanded = ByInterest
	default:
		// The publisher forbids the purpose, or has conflicting restrictions.
		return registered, true
	}

	if demanded != registered && !isFlexible {
		return registered, true
	}
	return demanded, false
}

// PublisherBasis returns the publisher's own legal basis for a purpose, or Refused. Consent takes
// precedence over legitimate interest.
func (c *Consent) PublisherBasis(purpose int) Basis {
	switch {
	case c.PublisherConsent(purpose):
		return ByConsent
	case c.PublisherInterest(purpose) && !consentOnly.Has(purpose):
		return ByInterest
	default:
		return Refused
	}
}

// Errors for well-formed TC strings whose consents aren't valid.
var (
	errGlobal = errors.New("tcf: the consent string isn't service-specific (global scope)")
	ErrTooOld = errors.New("tcf: the consent string is older than 13 months: ask for " +
		"consent again")
	ErrFuture = errors.New("tcf: the consent string is dated more than a day ahead: check " +
		"the clocks")
	errPolicy      = errors.New("tcf: outdated TCF policy version: update the CMP")
	errUndisclosed = errors.New("tcf: missing disclosed vendors segment (required since TCF 2.3)")
)

// MaxLead is how far in the future a valid consent string may be dated, to allow for clock skew and
// time zones.
const MaxLead = 24 * time.Hour

// maxMonths is the lifetime of a consent, after which the TCF requires asking again.
const maxMonths = 13

// TC strings created on or after these dates must use at least TCF policy version 4, and list the
// disclosed vendors, respectively.
var (
	policy4Since    = time.Date(2023, time.October, 1, 0, 0, 0, 0, time.UTC)
	disclosureSince = time.Date(2026, time.March, 1, 0, 0, 0, 0, time.UTC)
)

// Expiry returns when the TC string's consents expire.
func (c *Consent) Expiry() time.Time { return c.Updated().AddDate(0, maxMonths, 0) }

// Valid returns an error if the TC string's consents aren't valid at the given time. Its opt-outs
// apply regardless. ErrTooOld is returned only if all other checks pass.
func (c *Consent) Valid(now time.Time) error {
	const firstPolicy4 = 4
	made := c.Updated()
	switch {
	case !c.isServiceSpecific():
		return errGlobal
	case made.After(now.Add(MaxLead)):
		return ErrFuture
	case c.policyVersion() < firstPolicy4 && !made.Before(policy4Since):
		return errPolicy
	case !c.hasDisclosed && !made.Before(disclosureSince):
		return errUndisclosed
	case !now.Before(c.Expiry()):
		return ErrTooOld
	default:
		return nil
	}
}
