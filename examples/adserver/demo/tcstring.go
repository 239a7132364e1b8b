package main

import (
	"encoding/base64"
	"fmt"
	"math/big"
	"slices"
	"strings"
	"time"
)

// choice is a person's choice in a TCF CMP.
type choice struct {
	at        time.Time
	purposes  []int // purposes with consent
	interests []int // purposes with a legitimate interest and no objection
	features  []int // special features with an opt-in
	vendors   []int // vendors with both consent and legitimate interest
	disclosed []int // vendors that the banner listed
}

// String encodes c as a TCF v2.3 consent string.
func (c choice) String() string {
	const (
		version          = 2
		consentPlatform  = 300
		platformVersion  = 2
		screen           = 1
		vendorList       = 7
		policyVersion    = 4
		disclosedVendors = 1
	)
	tenths := int(c.at.Truncate(24*time.Hour).UnixMilli() / 100) // truncated to the day

	var core bits
	core.number(version, 6)
	core.number(tenths, 36) // creation time
	core.number(tenths, 36) // time of the last update
	core.number(consentPlatform, 12)
	core.number(platformVersion, 12)
	core.number(screen, 6)
	core.letters("EN")
	core.number(vendorList, 12)
	core.number(policyVersion, 6)
	core.number(1, 1) // service-specific, which is mandatory
	core.number(0, 1) // no non-standard texts

	core.set(c.features, 12)
	core.set(c.purposes, 24)
	core.set(c.interests, 24)
	core.number(0, 1) // purpose 1 was disclosed
	core.letters("DE")
	core.vendors(c.vendors)
	core.vendors(c.vendors)
	core.number(0, 12) // no publisher restrictions

	var disclosed bits
	disclosed.number(disclosedVendors, 3)
	disclosed.vendors(c.disclosed)

	return core.String() + "." + disclosed.String()
}

// bits builds a bit string. It is slow, but easy to verify against the specification.
type bits struct{ digits strings.Builder }

func (b *bits) number(n, size int) { fmt.Fprintf(&b.digits, "%0*b", size, n) }

func (b *bits) letters(code string) {
	for _, letter := range code {
		b.number(int(letter-'A'), 6)
	}
}

// set writes a bit field of the given size, in which bit n (counting from 1) is set if n is in
// members.
func (b *bits) set(members []int, size int) {
	for n := 1; n <= size; n++ {
		if slices.Contains(members, n) {
			b.number(1, 1)
		} else {
			b.number(0, 1)
		}
	}
}

// vendors writes sorted ids as a bit field or as ranges, whichever is shorter.
func (b *bits) vendors(ids []int) {
	if len(ids) == 0 {
		b.number(0, 16+1)
		return
	}
	last := ids[len(ids)-1]
	b.number(last, 16)
	if last <= 12+len(ids)*(1+16) {
		b.number(0, 1)
		b.set(ids, last)
		return
	}
	b.number(1, 1) // ranges follow
	b.number(len(ids), 12)
	for _, id := range ids {
		b.number(id, 1+16)
	}
}

// String returns the bits in base64url, zero-padded to a multiple of 24 bits.
func (b *bits) String() string {
	digits := b.digits.String()
	digits += strings.Repeat("0", (24-len(digits)%24)%24)
	number, _ := new(big.Int).SetString(digits, 2)
	return base64.URLEncoding.EncodeToString(number.FillBytes(make([]byte, len(digits)/8)))
}
