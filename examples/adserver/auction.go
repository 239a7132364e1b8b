package main

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strings"

	"github.com/prebid/openrtb/v20/openrtb2"
)

// bidder is a company that receives bid requests.
type bidder struct {
	Name string `json:"name"`
	// Vendor is the company's id in the IAB Global Vendor List. A bidder without an id receives no
	// personal data.
	Vendor uint32 `json:"vendor"`
}

// readBidders reads the bidder list and sorts it by vendor id, because consentd checks sorted
// vendor lists faster.
func readBidders(file string) (bidders []bidder, err error) {
	text, err := os.ReadFile(file)
	if err != nil {
		return nil, err
	}
	list := json.NewDecoder(bytes.NewReader(text))
	list.DisallowUnknownFields()
	if err := list.Decode(&bidders); err != nil {
		return nil, fmt.Errorf("%s isn't a list of bidders: %w", file, err)
	}
	if len(bidders) == 0 {
		return nil, fmt.Errorf("%s has no bidders: add one", file)
	}
	slices.SortStableFunc(bidders, func(a, b bidder) int { return int(a.Vendor) - int(b.Vendor) })
	return bidders, nil
}

// vendorsOf returns the bidders' vendor ids, skipping bidders that have none.
func vendorsOf(bidders []bidder) (ids []uint32) {
	for i := range bidders {
		if bidders[i].Vendor != 0 {
			ids = append(ids, bidders[i].Vendor)
		}
	}
	return ids
}

// sender sends the same bid request to several bidders, and returns their bids.
type sender func(request []byte, to []bidder) []openrtb2.SeatBid

// auction sends each bidder the personal data that it may receive. The request is encoded once for
// each set of permissions.
func (s *adserver) auction(
	r *openrtb2.BidRequest, d decision,
) (response openrtb2.BidResponse, err error) {
	var groups [everything + 1][]bidder
	for i, allowed := range d.allowed {
		groups[allowed] = append(groups[allowed], s.bidders[i])
	}

	response = openrtb2.BidResponse{ID: r.ID, Cur: "USD"}
	var kept [len(groups)][]string
	for allowed, bidders := range groups {
		if len(bidders) == 0 {
			continue
		}

		var stripped *openrtb2.BidRequest
		stripped, kept[allowed] = strip(r, uses(allowed))
		text, err := json.Marshal(stripped)
		if err != nil {
			return response, err
		}
		response.SeatBid = append(response.SeatBid, s.send(text, bidders)...)
	}

	if r.Test == 1 {
		explanation := Explanation{d.reasons[0], d.reasons[1], map[string][]string{}}
		for i, allowed := range d.allowed {
			explanation.Kept[s.bidders[i].Name] = kept[allowed]
		}
		response.Ext, err = json.Marshal(explanation)
	}
	return response, err
}

// Explanation is the response extension for a request in test mode (test: 1).
type Explanation struct {
	Personalization string              `json:"personalization"` // decision reason
	Measurement     string              `json:"measurement"`
	Kept            map[string][]string `json:"kept"` // the kinds of personal data, by bidder
}

// ad is an advertisement that the example's bidders can offer.
type ad struct {
	topic, text string
	price       float64 // CPM in dollars
}

var ads = []ad{
	{"cycling", "City bicycles, made to measure", 2.4},
	{"cooking", "Knives that stay sharp", 1.9},
	{"travel", "Night trains to the sea", 2.1},
}

var anyAd = ad{"", "Books for everybody", 0.8}

// personalFactor is the price of a personalized ad relative to a contextual ad.
const personalFactor = 1.5

// bid simulates the bidders, which all have the same ads. They see only the stripped request, and
// bid on the person's interests if present, or else on the page's topic.
func bid(request []byte, to []bidder) []openrtb2.SeatBid {
	var r struct {
		ID         string
		Imp        []struct{ ID string }
		User, Site struct{ Keywords string }
	}
	if err := json.Unmarshal(request, &r); err != nil {
		return nil
	}

	chosen := anyAd
	kind := "contextual"
	if found, ok := adFor(r.User.Keywords); ok {
		chosen = found
		kind = "personalized"
		chosen.price *= personalFactor
	} else if found, ok := adFor(r.Site.Keywords); ok {
		chosen = found
	}

	return []openrtb2.SeatBid{{
		Seat: to[0].Name,
		Bid: []openrtb2.Bid{{
			ID:    r.ID + "-1",
			ImpID: r.Imp[0].ID,
			CrID:  kind,
			Price: chosen.price,
			AdM:   "<p>" + chosen.text + "</p>",
		}},
	}}
}

func adFor(keywords string) (ad, bool) {
	for _, a := range ads {
		if strings.Contains(keywords, a.topic) {
			return a, true
		}
	}
	return ad{}, false
}
