package main

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/prebid/openrtb/v20/adcom1"
	"github.com/prebid/openrtb/v20/openrtb2"
)

const (
	ownIDs  = "shop.example" // OpenRTB extended id (EID) source for the shop's customer ids
	website = "news.example"
)

const (
	bidderCount      = 50
	vendorCount      = 800 // vendors that the CMP lists
	vendorsPerBidder = vendorCount / bidderCount
	ownVendor        = 755 // the ad server in policy.yaml; no bidder has this id
)

// answer is a consent scenario: what people chose, and how consentd learns of it.
type answer struct {
	words   string // label in the report
	percent int    // share of the population
	consent string // TC string
	gpc     bool
	// record returns the events to record before the request. It may be nil.
	record func(p *person) []*consentv1.Event
	// Expected bidder counts. personalized counts bidders that receive ids and profiles, and
	// measured counts bidders that receive the full IP address.
	personalized, measured int
}

// withIDs is the number of bidders with an id in the Global Vendor List.
const withIDs = bidderCount - 1

var (
	all        = firstVendors(vendorCount)
	everything = choice{
		purposes:  []int{1, 2, 3, 4, 7, 9, 10},
		interests: []int{2, 7, 9, 10},
		features:  []int{1},
		vendors:   all,
		disclosed: all,
	}
	withoutLocation = choice{
		purposes:  everything.purposes,
		interests: everything.interests,
		vendors:   all,
		disclosed: all,
	}
	measurementOnly = choice{
		purposes:  []int{1, 7},
		interests: []int{7},
		vendors:   all,
		disclosed: all,
	}
	nothing = choice{disclosed: all}
)

// firstVendors returns the first n vendor ids.
func firstVendors(n int) []int {
	ids := make([]int, n)
	for i := range ids {
		ids[i] = i + 1
	}
	return ids
}

// with returns a copy of c that consents only to vendor ids 1 through vendors and to the ad server.
func (c choice) with(vendors int) choice {
	c.vendors = append(firstVendors(vendors), ownVendor)
	return c
}

// refusingAdServer returns a copy of c that withholds consent from the ad server's own vendor id.
func (c choice) refusingAdServer() choice {
	c.vendors = withoutOwnVendor(c.vendors)
	return c
}

// omittingAdServer returns the choice in a dialog that doesn't list the ad server's own vendor.
func (c choice) omittingAdServer() choice {
	c.disclosed = withoutOwnVendor(c.disclosed)
	return c.refusingAdServer()
}

func withoutOwnVendor(ids []int) []int {
	return slices.DeleteFunc(slices.Clone(ids), func(id int) bool { return id == ownVendor })
}

const (
	tooOld = 400 * 24 * time.Hour // age of an expired TC string: over 13 months
	cutAt  = 40                   // length of a string truncated inside its core segment
)

// made returns the TC string for c, backdated by ago.
func (c choice) made(ago time.Duration) string {
	c.at = time.Now().Add(-ago)
	return c.String()
}

var answers = []answer{
	{
		words:        "accepted everything",
		percent:      24,
		consent:      everything.made(0),
		personalized: withProfiles(withIDs),
		measured:     withIDs,
	},
	{
		words:        "accepted all but precise location",
		percent:      14,
		consent:      withoutLocation.made(0),
		personalized: withProfiles(withIDs),
		measured:     withIDs,
	},
	{
		words:    "accepted measurement only",
		percent:  10,
		consent:  measurementOnly.made(0),
		measured: withIDs,
	},
	{words: "rejected everything", percent: 18, consent: nothing.made(0)},
	{
		words:        "accepted 20 of the bidders",
		percent:      3,
		consent:      everything.with(20 * vendorsPerBidder).made(0),
		personalized: withProfiles(20),
		measured:     20,
	},
	{
		words:   "accepted the bidders, not the ad server",
		percent: 2,
		consent: everything.refusingAdServer().made(0),
	},
	{
		words:   "accepted, but the ad server wasn't listed",
		percent: 2,
		consent: everything.omittingAdServer().made(0),
	},
	{words: "accepted more than 13 months ago", percent: 4, consent: everything.made(tooOld)},
	{words: "no consent string", percent: 6},
	{words: "malformed consent string", percent: 3, consent: everything.made(0)[:cutAt]},
	{
		words:   "accepted, but the browser sends GPC",
		percent: 4,
		consent: everything.made(0),
		gpc:     true,
	},
	{
		words:   "withdrew under the customer id",
		percent: 3,
		consent: everything.made(0),
		record: func(p *person) []*consentv1.Event {
			return []*consentv1.Event{withdrawal(p.customer())}
		},
	},
	{
		words:   "objected to advertising by letter",
		percent: 2,
		consent: everything.made(0),
		record: func(p *person) []*consentv1.Event {
			return []*consentv1.Event{{
				Subject:   p.customer(),
				Kind:      consentv1.EventKind_EVENT_KIND_OBJECTED,
				Objection: consentv1.ObjectionKind_OBJECTION_KIND_MARKETING,
			}}
		},
	},
	{
		words:   "withdrew in this browser, then logged in",
		percent: 3,
		consent: everything.made(0),
		record: func(p *person) []*consentv1.Event {
			return []*consentv1.Event{withdrawal(p.cookie)}
		},
	},
	{
		words:   "withdrew under a linked email address",
		percent: 2,
		consent: everything.made(0),
		record: func(p *person) []*consentv1.Event {
			return []*consentv1.Event{withdrawal(p.email), {
				Subject: p.customer(),
				Kind:    consentv1.EventKind_EVENT_KIND_LINKED,
				Linked:  []string{p.email},
			}}
		},
	},
}

func withdrawal(subject string) *consentv1.Event {
	return &consentv1.Event{
		Subject: subject,
		Kind:    consentv1.EventKind_EVENT_KIND_WITHDRAWN,
		Scope:   &consentv1.Scope{Permissions: []string{"ad_personalization", "ad_measurement"}},
	}
}

// person is a made-up person with a browser.
type person struct {
	answer                       *answer
	number                       int
	cookie, buyer, device, email string
	interest, gender, ip         string
	born                         int64
}

func (p *person) customer() string { return fmt.Sprintf("%s:%d", ownIDs, p.number) }

// population generates size people, distributed over the consent scenarios by percentage.
func population(random *rand.Rand, size int) []person {
	people := make([]person, 0, size)
	for i := range answers {
		a := &answers[i]
		for range size * a.percent / 100 {
			n := len(people)
			people = append(people, person{
				answer:   a,
				number:   1000 + n,
				cookie:   uuid(random),
				buyer:    uuid(random),
				device:   uuid(random),
				email:    fmt.Sprintf("customer-%d@example.com", n),
				interest: pick(random, "cycling", "cooking", "travel"),
				gender:   pick(random, "F", "M", "O"),
				ip:       fmt.Sprintf("203.0.113.%d", 1+random.IntN(254)),
				born:     1940 + random.Int64N(66),
			})
		}
	}
	return people
}

func uuid(random *rand.Rand) string {
	a, b := random.Uint64(), random.Uint64()
	return fmt.Sprintf("%08x-%04x-4%03x-%04x-%012x", a>>32, a>>16&0xffff, a&0xfff,
		b>>48&0x3fff|0x8000, b&0xffffffffffff)
}

func pick(random *rand.Rand, from ...string) string { return from[random.IntN(len(from))] }

// request returns a bid request for a page view. One in four uses OpenRTB 2.5, which has the
// consent string in an extension.
func (p *person) request(random *rand.Rand, number int) []byte {
	banner := &openrtb2.Banner{W: new(int64(300)), H: new(int64(250))}
	r := openrtb2.BidRequest{
		ID:   fmt.Sprintf("request-%d", number),
		Test: 1,
		Imp:  []openrtb2.Imp{{ID: "1", Banner: banner}},
		Site: &openrtb2.Site{
			Domain:   website,
			Keywords: pick(random, "cycling", "cooking", "travel", "politics"),
			Page: fmt.Sprintf("https://%s/%d?newsletter=%d",
				website, random.IntN(500), p.number),
		},
		User: &openrtb2.User{
			ID:       p.cookie,
			BuyerUID: p.buyer,
			Yob:      p.born,
			Gender:   p.gender,
			Keywords: p.interest,
			EIDs: []openrtb2.EID{{
				Source: ownIDs,
				UIDs: []openrtb2.UID{{
					ID:    fmt.Sprint(p.number),
					AType: adcom1.AgentTypePerson,
				}},
			}},
		},
		Device: &openrtb2.Device{
			IFA:      p.device,
			IP:       p.ip,
			OS:       "Android",
			Language: "de",
			Geo:      &openrtb2.Geo{Lat: new(52.52), Lon: new(13.40), Country: "DEU"},
		},
		Regs: new(openrtb2.Regs),
	}

	regs := map[string]any{}
	if p.answer.gpc {
		regs["gpc"] = "1"
	}
	if random.IntN(4) == 0 {
		regs["gdpr"] = 1
		r.User.Ext = toJSON(map[string]string{"consent": p.answer.consent})
	} else {
		r.Regs.GDPR = new(int8(1))
		r.User.Consent = p.answer.consent
	}
	r.Regs.Ext = toJSON(regs)
	return toJSON(r)
}

// toJSON encodes one of the demo's own values, which can't fail.
func toJSON(value any) []byte {
	text, _ := json.Marshal(value)
	return text
}
