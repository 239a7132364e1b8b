// Package bid generates the check that an ad server sends for a bid request: an id with an alias,
// a TC string of about 750 characters, and 50 vendors.
package bid

import (
	"encoding/base64"
	"encoding/binary"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/internal/test/testtcf"
)

// ownVendor is the ad server's vendor id. It is the highest id, which determines the length of a TC
// string.
const ownVendor = 1400

// vendors returns the ids of 800 vendors, which is about the size of the Global Vendor List.
func vendors() (ids []int) {
	for id := 1; id <= ownVendor; id++ {
		if id%7 < 4 {
			ids = append(ids, id)
		}
	}
	return ids
}

// Policy adds the ad purpose and the vendors' registrations to a policy that ends with its
// purposes. The text must never change, because bench recognizes its tenants by their policy.
func Policy(base string) string {
	var text strings.Builder
	fmt.Fprintf(&text, `%s  ads:
    direct_marketing: true
    profiling_for_marketing: true
    terminal_equipment: true
    bases: [consent]
    expires_after: 13mo
    tcf: [1, 3, 4]
    gpc: objection
tcf:
  vendor: %d
  consent: [1, 3, 4]
  vendors:
`, base, ownVendor)

	const registration = "{consent: [1, 3, 4], interest: [2, 7, 10], flexible: [2, 7, 10]}"
	for _, id := range vendors() {
		if id != ownVendor {
			fmt.Fprintf(&text, "    %d: %s\n", id, registration)
		}
	}
	return text.String()
}

// Visitors generates checks and verifies their answers. A visitor accepts either all bidders, or
// half of them. Nobody refuses the purpose, because such a check skips the vendors' decisions. It
// is safe for concurrent use.
type Visitors struct {
	bidders   []uint32
	all, half choice
}

// choice is a TC string, and the bidders that it allows.
type choice struct {
	tcString string
	allowed  []uint32
}

// NewVisitors returns visitors with two-day-old TC strings.
func NewVisitors() *Visitors {
	// The bidders' ids are among the vendors, and above those that personalize overwrites.
	const bidders, firstBidder, bidderStep = 50, 105, 21

	v := new(Visitors)
	var refused []int
	for i := range bidders {
		id := firstBidder + i*bidderStep
		v.bidders = append(v.bidders, uint32(id))
		if i%2 == 0 {
			v.half.allowed = append(v.half.allowed, v.bidders[i])
		} else {
			refused = append(refused, id)
		}
	}

	dialog := testtcf.AcceptAll(time.Now().AddDate(0, 0, -2))
	dialog.Disclosed = vendors()
	dialog.Vendors = vendors()
	v.all = choice{dialog.String(), v.bidders}

	dialog.Refused = refused
	dialog.Vendors = slices.DeleteFunc(dialog.Vendors, func(id int) bool {
		return slices.Contains(refused, id)
	})
	v.half.tcString = dialog.String()
	return v
}

func (v *Visitors) choice(acceptsAll bool) choice {
	if acceptsAll {
		return v.all
	}
	return v.half
}

// Question returns the check for a subject. Each visitor number yields a different alias and a
// different TC string.
func (v *Visitors) Question(subject string, visitor uint64, acceptsAll bool) client.Question {
	number := base64.RawURLEncoding.EncodeToString(binary.BigEndian.AppendUint64(nil, visitor))
	return client.Question{
		Subject:     subject,
		Permission:  "ads",
		AlsoKnownAs: client.NewIDs("cookie-" + number),
		Signals: &client.Signals{
			TCString: personalize(v.choice(acceptsAll).tcString, number),
			Vendors:  v.bidders,
		},
	}
}

// personalize overwrites the consents for the vendors 5 to 70 with eleven base64 digits. Encoding
// a whole string for each request would take longer than the server needs to answer it.
func personalize(tcString, digits string) string {
	const offset = 39 // vendor 5 has bit 234 of the core segment, and a digit has six bits
	return tcString[:offset] + digits + tcString[offset+len(digits):]
}

// Allowed returns the bidders that a visitor accepts.
func (v *Visitors) Allowed(acceptsAll bool) []uint32 { return v.choice(acceptsAll).allowed }

// IsRight reports whether an answer allows exactly the bidders that the visitor accepts.
func (v *Visitors) IsRight(answer client.Answer, acceptsAll bool) bool {
	return answer.Allowed == acceptsAll && answer.AllowedVendors != nil &&
		slices.Equal(*answer.AllowedVendors, v.Allowed(acceptsAll))
}
