package testads

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/consentd/consentd/internal/test/testtcf"
)

// Policy is the policy for an ad server with the vendor id OwnVendor. It declares the two
// permissions listed in Permissions.
const Policy = `
tcf: {vendor: 755, consent: [1, 3, 4], interest: [2, 7, 9, 10], flexible: [2, 7, 9, 10]}
purposes:
  ad_personalization:
    direct_marketing: true
    profiling_for_marketing: true
    terminal_equipment: true
    bases: [consent]
    expires_after: 13mo
    tcf: [1, 3, 4]
    gpc: objection
  ad_measurement:
    direct_marketing: false
    terminal_equipment: true
    bases: [consent]
    expires_after: 13mo
    tcf: [1, 7]
    gpc: objection
`

// lastVendor is the highest vendor id in the generated Global Vendor List.
const lastVendor = 1500

// PolicyWithVendors returns Policy with 1,500 vendor registrations, distributed like those of real
// bidders. Each value of week alters one in a hundred registrations.
func PolicyWithVendors(week int) string {
	registrations := [...]string{
		"consent: [1, 3, 4], interest: [2, 7, 9, 10], flexible: [2, 7, 9, 10]",
		"consent: [1, 2, 3, 4, 7, 9, 10]",
		"consent: [1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11], flexible: [2, 7, 8, 9, 10, 11]",
		"consent: [1, 3, 4], interest: [2, 7, 10]",
		"consent: [1, 2, 3, 4, 7]",
		"consent: [1, 2, 7, 10], flexible: [2, 7, 10]",
		"consent: [1], interest: [7, 8, 9]",
		"consent: [1, 3, 4], interest: [2, 7], deleted: 2025-03-04",
	}
	r := rand.New(rand.NewPCG(3, 0))

	var section strings.Builder
	section.WriteString("tcf:\n  vendor: 755\n  consent: [1, 3, 4]\n  interest: [2, 7, 9, 10]\n" +
		"  flexible: [2, 7, 9, 10]\n  vendors:\n")
	for id := 1; id <= lastVendor; id++ {
		kind := r.IntN(len(registrations))
		if id%100 == week%100 {
			kind = (kind + 1 + week/100) % len(registrations)
		}
		if id == OwnVendor {
			kind = 0
		}
		fmt.Fprintf(&section, "    %d: {%s} # Example Vendor %d, Inc.\n", id,
			registrations[kind], id)
	}

	_, purposes, _ := strings.Cut(Policy, "purposes:")
	return section.String() + "purposes:" + purposes
}

// OwnVendor is the ad server's id in the Global Vendor List.
const OwnVendor = 755

// Permissions are the permissions that every request checks.
var Permissions = []string{"ad_personalization", "ad_measurement"}

// Request is an ad server's check for one visitor.
type Request struct {
	Subject, Alias string   // UUIDs
	TCString       string   // 500 to 850 characters, with publisher restrictions
	Vendors        []uint32 // 50 bidders, ascending
}

// Shape describes a consent dialog by its number of vendors and publisher restrictions.
type Shape struct {
	Name         string
	vendors      int // number of vendors that the dialog lists
	restrictions int
	restricted   int // number of vendors that each restriction applies to
}

// Shapes covers both vendor encodings of a TC string: ranges and a bit field.
var Shapes = []Shape{{"ranges", 52, 8, 10}, {"bits", 900, 3, 4}}

// Requests generates requests for n visitors, each with a two-day-old TC string and a different
// vendor set. All visitors accept the purposes and the ad server, but a few bidders are denied.
func (s Shape) Requests(n int) []Request {
	r := rand.New(rand.NewPCG(2, uint64(len(s.Name))))
	requests := make([]Request, n)
	for i := range requests {
		requests[i] = s.request(r)
	}
	return requests
}

func (s Shape) request(r *rand.Rand) Request {
	const (
		bidders  = 50
		unlisted = 3 // bidders missing from the consent dialog
	)
	others := slices.DeleteFunc(r.Perm(lastVendor), func(id int) bool {
		return id == 0 || id == OwnVendor
	})
	listed := append([]int{OwnVendor}, others[unlisted:unlisted+s.vendors-1]...)

	choice := testtcf.AcceptAll(time.Now().AddDate(0, 0, -2))
	choice.UsesRanges = true
	choice.Disclosed = listed
	choice.Vendors = listed
	choice.Objected = listed[len(listed)*3/4:]
	for _, purpose := range []int{7, 2, 4, 8, 9, 10, 11, 3}[:s.restrictions] {
		from := 1 + r.IntN(bidders-s.restricted)
		choice.Restrictions = append(choice.Restrictions, testtcf.Restriction{
			Purpose: purpose,
			Type:    testtcf.NeedsConsent,
			Vendors: listed[from:][:s.restricted],
		})
	}

	request := Request{Subject: randomUUID(r), Alias: randomUUID(r), TCString: choice.String()}
	for _, id := range others[:bidders] {
		request.Vendors = append(request.Vendors, uint32(id))
	}
	slices.Sort(request.Vendors)
	return request
}
