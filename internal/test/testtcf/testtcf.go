// Package testtcf builds TC strings for tests. TC strings expire after 13 months, so tests generate
// them relative to their own clock.
package testtcf

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
)

// Sample GPP strings for US visitors. They carry no timestamp.
const (
	DoNotSell     = "DBABBg~BVUAAABY.QA" // GPP section 8 (California), opted out
	MaySell       = "DBABBg~BVoAAABY.QA" // GPP section 8 (California), not opted out
	TexasNoOptOut = "DBABEw~BVoAAAWA.QA" // GPP section 16
)

// Choice is a person's choice in a consent dialog.
type Choice struct {
	At        time.Time // the string's timestamp; real CMPs truncate it to the day
	Purposes  []int     // purposes with consent
	Interests []int     // purposes with a legitimate interest and no objection
	Vendors   []int     // vendors with both consent and legitimate interest
	Objected  []int     // subset of Vendors without legitimate interest
	Refused   []int     // vendors with a legitimate interest, and without consent
	Disclosed []int     // the vendors that the dialog listed

	ListVersion  int // Global Vendor List version; 7 by default
	Restrictions []Restriction
	UsesRanges   bool // range-encode vendors when that is shorter than a bit field

	DeviceNotAsked bool // the dialog didn't ask for purpose 1

	// PublisherPurposes lists the consented purposes in the publisher segment. Nil omits the
	// segment.
	PublisherPurposes []int
	// HasEmptyPublisher adds an all-zero publisher segment, as many CMPs do by default.
	HasEmptyPublisher bool
}

// Restriction is a TCF publisher restriction on one purpose for a set of vendors.
type Restriction struct {
	Purpose, Type int
	Vendors       []int
}

// NeedsConsent is the Type of a restriction that demands consent.
const NeedsConsent = 1

// Day truncates at to midnight UTC.
func Day(at time.Time) time.Time { return at.UTC().Truncate(24 * time.Hour) }

// AcceptAll returns an "accept all" choice for vendors 12, 32 and 755, made on the given day.
func AcceptAll(at time.Time) Choice {
	c := RejectAll(at)
	c.Purposes = []int{1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11}
	c.Interests = []int{2, 7, 8, 9, 10, 11}
	c.Vendors = c.Disclosed
	return c
}

// RejectAll is the "reject all" counterpart of AcceptAll.
func RejectAll(at time.Time) Choice { return Choice{At: Day(at), Disclosed: []int{12, 32, 755}} }

// String returns the TC string.
func (c Choice) String() string {
	const (
		header          = "000010"                                   // version 2
		dialog          = "000100101100" + "000000000010" + "000001" // CMP id 300, version, screen
		scopeNoFeatures = "10" + "000000000000"                      // service-specific scope
		germany         = "000011000100"
	)
	// Encode the language (EN), the vendor list version, and the TCF policy version (4).
	textsAndPolicy := "000100001101" + fmt.Sprintf("%012b", cmp.Or(c.ListVersion, 7)) + "000100"
	tenths := fmt.Sprintf("%036b", c.At.UnixMilli()/100)
	notAsked := "0"
	if c.DeviceNotAsked {
		notAsked = "1"
	}

	withInterest := slices.DeleteFunc(slices.Clone(c.Vendors), func(id int) bool {
		return slices.Contains(c.Objected, id)
	})
	withInterest = append(withInterest, c.Refused...)
	restrictions := fmt.Sprintf("%012b", len(c.Restrictions))
	for _, r := range c.Restrictions {
		restrictions += fmt.Sprintf("%06b%02b", r.Purpose, r.Type) + rangesOf(r.Vendors)
	}

	segments := []string{
		encode(header + tenths + tenths + dialog + textsAndPolicy + scopeNoFeatures +
			bitsOf(c.Purposes, purposeBits) + bitsOf(c.Interests, purposeBits) + notAsked +
			germany + c.vendorBits(c.Vendors) + c.vendorBits(withInterest) + restrictions),
		encode("001" + c.vendorBits(c.Disclosed)),
	}
	if c.PublisherPurposes != nil {
		own := bitsOf(c.PublisherPurposes, purposeBits) + bitsOf(c.Interests, purposeBits)
		segments = append(segments, encode("011"+own+"000000"))
	}
	if c.HasEmptyPublisher {
		segments = append(segments, encode("011"+bitsOf(nil, 2*purposeBits)+"000000"))
	}
	return strings.Join(segments, ".")
}

// InGPP returns a GPP string with the TC string as its only section, number 2.
func (c Choice) InGPP() string { return "DBABMA~" + c.String() }

const purposeBits = 24

// bitsOf encodes members as a bit field covering 1 to size.
func bitsOf(members []int, size int) string {
	digits := []byte(strings.Repeat("0", size))
	for _, n := range members {
		digits[n-1] = '1'
	}
	return string(digits)
}

func (c Choice) vendorBits(ids []int) string {
	last := slices.Max(append([]int{0}, ids...))
	if ranges := rangesOf(ids); c.UsesRanges && len(ranges) < last {
		return fmt.Sprintf("%016b1", last) + ranges
	}
	return fmt.Sprintf("%016b0", last) + bitsOf(ids, last)
}

// rangesOf range-encodes ids as a count followed by the runs of consecutive ids.
func rangesOf(ids []int) string {
	var ranges strings.Builder
	count := 0
	for ids = slices.Sorted(slices.Values(ids)); len(ids) > 0; count++ {
		n := 1
		for n < len(ids) && ids[n] == ids[0]+n {
			n++
		}
		if n == 1 {
			fmt.Fprintf(&ranges, "0%016b", ids[0])
		} else {
			fmt.Fprintf(&ranges, "1%016b%016b", ids[0], ids[n-1])
		}
		ids = ids[n:]
	}
	return fmt.Sprintf("%012b", count) + ranges.String()
}

// encode pads a bit string to whole bytes, and encodes it as base64url.
func encode(digits string) string {
	const alphabet = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_"
	digits += strings.Repeat("0", (24-len(digits)%24)%24)

	var text []byte
	for six := range slices.Chunk([]byte(digits), 6) {
		value := 0
		for _, digit := range six {
			value = value<<1 | int(digit-'0')
		}
		text = append(text, alphabet[value])
	}
	return string(text)
}
