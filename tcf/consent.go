package tcf

import (
	"errors"
	"strings"
	"time"
)

// Errors for malformed consent strings.
var (
	errEmpty     = errors.New("tcf: the consent string is empty")
	errTooLong   = errors.New("tcf: the consent string is longer than 8 KiB")
	errCharacter = errors.New("tcf: invalid base64url character, such as a space or a URL " +
		"escape: send the string URL-decoded")
	errVersion   = errors.New("tcf: unsupported TC string version: expected version 2 (prefix C)")
	ErrTruncated = errors.New("tcf: the consent string is truncated")
	errSegment   = errors.New("tcf: the consent string has a duplicate or unknown segment")
)

// Bit offsets of the core segment's fields.
const (
	createdAt        = 6
	updatedAt        = 42
	cmpAt            = 78
	cmpVersionAt     = 90
	screenAt         = 102
	languageAt       = 108
	listVersionAt    = 120
	policyVersionAt  = 132
	serviceAt        = 138
	featuresAt       = 140
	consentsAt       = 152
	interestsAt      = 176
	oneTreatmentAt   = 200
	countryAt        = 201
	vendorConsentsAt = 213

	timeBits     = 36
	letterBits   = 6
	featureCount = 12
	purposeCount = 24
)

// Types of the optional segments, which may follow the core segment in any order.
const (
	segmentTypeBits  = 3
	typeDisclosed    = 1
	typeAllowed      = 2 // no longer used
	typePublisher    = 3
	customPurposesAt = segmentTypeBits + 2*purposeCount
)

// Consent is a parsed TC string: a person's choices in a consent dialog, and the publisher's
// restrictions on vendors. It references the input string.
type Consent struct {
	core            segment
	vendorConsents  indexedSet
	vendorInterests indexedSet
	restrictions    restrictions
	disclosed       indexedSet
	hasDisclosed    bool
	publisher       segment
	customPurposes  int
}

// Parse parses a TC string with all its segments. It returns an error if any part is truncated or
// malformed. Use Valid to check whether its consents apply.
func Parse(text string) (c Consent, err error) {
	switch {
	case text == "":
		return c, errEmpty
	case len(text) > maxBytes:
		return c, errTooLong
	case !strings.HasPrefix(text, "C"):
		return c, errVersion
	}

	core, rest, more := strings.Cut(text, ".")
	if c.core, err = newSegment(core); err != nil {
		return Consent{}, err
	}

	in := cursor{segment: c.core}
	in.skip(vendorConsentsAt)
	in.takeVendors(&c.vendorConsents)
	in.takeVendors(&c.vendorInterests)
	if !in.takeRestrictions(&c.restrictions) {
		return Consent{}, ErrTruncated
	}

	for more {
		var part string
		part, rest, more = strings.Cut(rest, ".")
		if err := c.parseSegment(part); err != nil {
			return Consent{}, err
		}
	}
	return c, nil
}

// parseSegment parses an optional segment. It rejects duplicate disclosed-vendors and publisher
// segments.
func (c *Consent) parseSegment(text string) error {
	part, err := newSegment(text)
	if err != nil {
		return err
	}

	in := cursor{segment: part}
	switch in.take(segmentTypeBits) {
	case typeDisclosed:
		if c.hasDisclosed {
			return errSegment
		}
		in.takeVendors(&c.disclosed)
		c.hasDisclosed = true
	case typeAllowed:
		// The allowed-vendors segment is obsolete, so ignore it.
	case typePublisher:
		if c.publisher != "" {
			return errSegment
		}

		// Each purpose has two bits: consent and legitimate interest.
		in.skip(2 * purposeCount)
		c.customPurposes = in.take(purposeBits)
		in.skip(2 * c.customPurposes)
		c.publisher = part
	default:
		return errSegment
	}

	if in.short {
		return ErrTruncated
	}
	return nil
}

func (c *Consent) number(at, bits int) int {
	return int(c.read(at, bits))
}

func (c *Consent) read(at, bits int) uint64 {
	if c.core == "" {
		return 0
	}
	return c.core.read(at, bits)
}

// time decodes the timestamp at an offset.
func (c *Consent) time(at int) time.Time { return timeOf(c.read(at, timeBits)) }

// timeOf converts deciseconds since the Unix epoch to a time.Time.
func timeOf(tenths uint64) time.Time {
	return time.UnixMilli(int64(tenths) * 100).UTC()
}

// Created returns when the TC string was created. Newer CMPs set it to the same time as Updated.
func (c *Consent) Created() time.Time { return c.time(createdAt) }

// Updated returns when the person's choices last changed, rounded down to the day.
func (c *Consent) Updated() time.Time { return c.time(updatedAt) }

// CMP returns the id and version of the consent management platform, and its screen number.
func (c *Consent) CMP() (id, version, screen int) {
	return c.number(cmpAt, 12), c.number(cmpVersionAt, 12), c.number(screenAt, 6)
}

// ListVersion returns the version of the Global Vendor List that was shown.
func (c *Consent) ListVersion() int { return c.number(listVersionAt, 12) }

// policyVersion returns the version of the framework's policy: 4 for TCF 2.2.
func (c *Consent) policyVersion() int { return c.number(policyVersionAt, 6) }

// isServiceSpecific reports whether the TC string applies to a single site or app. Otherwise it is
// invalid.
func (c *Consent) isServiceSpecific() bool { return c.core.bit(serviceAt) }

// OneTreatment reports whether purpose 1 wasn't disclosed, because the publisher's country requires
// no consent for it.
func (c *Consent) OneTreatment() bool { return c.core.bit(oneTreatmentAt) }

// Feature reports whether the person agreed to a special feature: 1 is precise location, 2 scanning
// the device.
func (c *Consent) Feature(id int) bool { return c.core.listed(featuresAt, featureCount, id) }

// PurposeConsent reports whether the person agreed to a purpose.
func (c *Consent) PurposeConsent(purpose int) bool {
	return c.core.listed(consentsAt, purposeCount, purpose)
}

// PurposeInterest reports whether a purpose's legitimate interest was disclosed, and the person
// didn't object.
func (c *Consent) PurposeInterest(purpose int) bool {
	return c.core.listed(interestsAt, purposeCount, purpose)
}

// VendorConsent reports whether the person agreed to a vendor.
func (c *Consent) VendorConsent(id int) bool { return c.vendorConsents.has(id) }

// Restriction returns the publisher's restrictions for a purpose and a vendor.
func (c *Consent) Restriction(purpose, vendor int) Restriction {
	return c.restrictions.of(purpose, vendor)
}

// isDisclosed reports whether the TC string lists a vendor as disclosed.
func (c *Consent) isDisclosed(vendor int) bool { return c.disclosed.has(vendor) }

// HasPublisher reports whether the TC string has a publisher purposes segment.
func (c *Consent) HasPublisher() bool { return c.publisher != "" }

// PublisherConsent reports whether the person agreed to a purpose of the publisher itself.
func (c *Consent) PublisherConsent(purpose int) bool {
	return c.publisher.listed(segmentTypeBits, purposeCount, purpose)
}

// PublisherInterest reports whether the publisher's own legitimate interest was disclosed, and the
// person didn't object.
func (c *Consent) PublisherInterest(purpose int) bool {
	return c.publisher.listed(segmentTypeBits+purposeCount, purposeCount, purpose)
}

// CustomPurposes returns the number of purposes that the publisher defined itself.
func (c *Consent) CustomPurposes() int { return c.customPurposes }
