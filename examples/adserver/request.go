package main

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/tcf"
	"github.com/prebid/openrtb/v20/adcom1"
	"github.com/prebid/openrtb/v20/openrtb2"
)

const maxRequestBytes = 256 << 10

// request is an OpenRTB 2.6 bid request with the person's privacy choices.
type request struct {
	*openrtb2.BidRequest
	// choices holds the privacy signals from the standard fields and from the extensions. If they
	// differ, the strictest applies.
	choices     []client.Signals
	isForMinors bool
}

// readRequest parses an OpenRTB bid request (version 2.6 or older), and normalizes it to the 2.6
// layout.
func readRequest(body io.Reader) (r request, err error) {
	text, err := io.ReadAll(io.LimitReader(body, maxRequestBytes+1))
	switch {
	case err != nil:
		return r, fmt.Errorf("the bid request can't be read: %w", err)
	case len(text) > maxRequestBytes:
		return r, fmt.Errorf("the bid request has more than %d bytes: send fewer impressions",
			maxRequestBytes)
	}

	r.BidRequest = new(openrtb2.BidRequest)
	if err := json.Unmarshal(text, r.BidRequest); err != nil {
		return r, fmt.Errorf("the bid request isn't OpenRTB: %w", err)
	}
	if r.ID == "" || len(r.Imp) == 0 {
		return r, errors.New("the bid request has no id or no imp: both are required")
	}

	r.User = cmp.Or(r.User, new(openrtb2.User))
	r.Device = cmp.Or(r.Device, new(openrtb2.Device))
	r.Regs = cmp.Or(r.Regs, new(openrtb2.Regs))
	r.Source = cmp.Or(r.Source, new(openrtb2.Source))

	err = r.readExtensions()
	return r, err
}

// readExtensions reads the person's privacy choices, and copies OpenRTB 2.5 extension fields to
// their OpenRTB 2.6 equivalents.
func (r *request) readExtensions() error {
	var user struct {
		Consent string         `json:"consent"`
		EIDs    []openrtb2.EID `json:"eids"`
	}
	var regs struct {
		GDPR      *int8           `json:"gdpr"`
		USPrivacy string          `json:"us_privacy"`
		GPP       string          `json:"gpp"`
		GPPSID    []int8          `json:"gpp_sid"`
		GPC       json.RawMessage `json:"gpc"`
		Minors    json.RawMessage `json:"s22580"` // the page or app is for minors
	}
	var device struct {
		ATTS json.RawMessage `json:"atts"`
	}
	var source struct {
		SChain *openrtb2.SupplyChain `json:"schain"`
	}

	err := errors.Join(
		readExtension("user", r.User.Ext, &user), readExtension("regs", r.Regs.Ext, &regs),
		readExtension("device", r.Device.Ext, &device),
		readExtension("source", r.Source.Ext, &source),
	)
	if err != nil {
		return err
	}

	objects := isSet(regs.GPC) || deniesTracking(device.ATTS) ||
		isFlagSet(r.Device.DNT) || isFlagSet(r.Device.Lmt) ||
		optsOut(r.Regs.USPrivacy) || optsOut(regs.USPrivacy)
	inFields := newSignals(r.User.Consent, r.Regs.GPP, r.Regs.GPPSID, objects)
	inExtensions := newSignals(user.Consent, regs.GPP, regs.GPPSID, objects)
	r.choices = mergeChoices(inFields, inExtensions)

	r.User.Consent = cmp.Or(r.User.Consent, user.Consent)
	r.User.EIDs = append(r.User.EIDs, user.EIDs...)
	r.Regs.GDPR = cmp.Or(r.Regs.GDPR, regs.GDPR)
	r.Regs.USPrivacy = cmp.Or(r.Regs.USPrivacy, regs.USPrivacy)
	r.Regs.GPP = cmp.Or(r.Regs.GPP, regs.GPP)
	if len(r.Regs.GPPSID) == 0 {
		r.Regs.GPPSID = regs.GPPSID
	}
	r.isForMinors = isSet(regs.Minors)
	r.Source.SChain = cmp.Or(r.Source.SChain, source.SChain)
	return nil
}

func readExtension(of string, text json.RawMessage, to any) error {
	if len(text) == 0 {
		return nil
	}
	if err := json.Unmarshal(text, to); err != nil {
		return fmt.Errorf("%s.ext of the bid request isn't OpenRTB: %w", of, err)
	}
	return nil
}

// newSignals builds the privacy signals from either the standard fields or the extensions.
//
// regs.gdpr is ignored, so 0 doesn't disable the check: the exchange guesses this flag, mostly from
// an IP address, and a withdrawal applies wherever the person travels. A request without a consent
// string therefore gets a contextual ad.
//
// To support US visitors, define the channels "eu" and "us" for each purpose, so that a refusal in
// Europe denies both. If a request has a US section in its GPP string and no TC string, check the
// "us" channel. That result then applies to every bidder. See ../../docs/ads.md.
func newSignals(consent, gpp string, gppSID []int8, objects bool) client.Signals {
	s := client.Signals{TCString: consent, GPP: gpp, GPC: objects}
	for _, id := range gppSID {
		s.GPPSID = append(s.GPPSID, int32(id))
	}
	return s
}

// mergeChoices fills in strings missing from a or b with those of the other, and returns the
// distinct results.
func mergeChoices(a, b client.Signals) []client.Signals {
	a.TCString, b.TCString = cmp.Or(a.TCString, b.TCString), cmp.Or(b.TCString, a.TCString)
	a.GPP, b.GPP = cmp.Or(a.GPP, b.GPP), cmp.Or(b.GPP, a.GPP)

	if a.GPP == b.GPP && len(a.GPPSID) == 0 {
		a.GPPSID = b.GPPSID
	} else if a.GPP == b.GPP && len(b.GPPSID) == 0 {
		b.GPPSID = a.GPPSID
	}

	if a.TCString == b.TCString && a.GPP == b.GPP && slices.Equal(a.GPPSID, b.GPPSID) {
		return []client.Signals{a}
	}
	return []client.Signals{a, b}
}

func isFlagSet(flag *int8) bool { return flag != nil && *flag != 0 }

// isSet reports whether a flag such as Global Privacy Control is on. The specification uses "1",
// but exchanges also send 1 and true, so anything but an empty or false value counts.
func isSet(gpc json.RawMessage) bool {
	switch strings.ToLower(strings.Trim(string(gpc), "\" \t")) {
	case "", "0", "false", "null":
		return false
	}
	return true
}

// deniesTracking reports whether Apple's ATT status is set to anything but 3 (authorized).
func deniesTracking(atts json.RawMessage) bool {
	text := strings.Trim(string(atts), `"`)
	return text != "" && text != "null" && text != "3"
}

// optsOut reports whether a US Privacy string has an opt-out, or is malformed.
func optsOut(usPrivacy string) bool {
	if usPrivacy == "" {
		return false
	}
	optOuts, err := tcf.ParseUSPrivacy(usPrivacy)
	return err != nil || optOuts.Any()
}

// isChild reports whether the person may be under 18. Minors' profiles aren't shared with bidders
// (Regulation (EU) 2022/2065, Article 28).
func (r *request) isChild(now time.Time) bool {
	mayBeUnder18 := r.User.Yob != 0 && int64(now.Year())-r.User.Yob <= 18
	return r.Regs.COPPA != 0 || r.isForMinors || mayBeUnder18
}

// ids returns the person's ids, most stable first: cross-device ids, the device id, cookie ids, and
// the rest. It omits ids that can't be checked, such as the all-zero advertising id.
func (r *request) ids() (all []string) {
	add := func(id string) {
		_, fault := consent.CheckableSubject(id, true)
		if fault == "" && !slices.Contains(all, id) {
			all = append(all, id)
		}
	}

	addEIDs := func(ofPersons bool) {
		for _, e := range r.User.EIDs {
			for _, u := range e.UIDs {
				if u.ID != "" && (u.AType == adcom1.AgentTypePerson) == ofPersons {
					add(e.Source + ":" + u.ID) // ids are only unique within a source
				}
			}
		}
	}

	addEIDs(true)
	add(r.Device.IFA)
	add(r.User.ID)
	add(r.User.BuyerUID)
	d := r.Device
	for _, hash := range []string{d.DIDSHA1, d.DIDMD5, d.DPIDSHA1, d.DPIDMD5, d.MACSHA1, d.MACMD5} {
		add(hash)
	}
	addEIDs(false)
	return all
}

// sharesLocation reports whether all TC strings opt in to precise geolocation (special feature 1).
// It is false for an expired string, or if another region's law may apply.
func (r *request) sharesLocation(now time.Time) bool {
	return !slices.ContainsFunc(r.choices, func(s client.Signals) bool {
		const preciseLocation = 1
		all := euStrings(&s)
		return len(all) == 0 || slices.ContainsFunc(all, func(text string) bool {
			c, err := tcf.Parse(text)
			return err != nil || c.Valid(now) != nil || !c.Feature(preciseLocation)
		})
	})
}

// euStrings returns the TC strings in s. It returns nil if a GPP section for a region outside the
// EU may apply.
func euStrings(s *client.Signals) (all []string) {
	isEU := func(id int32) bool { return id == int32(tcf.SectionEU) }
	if slices.ContainsFunc(s.GPPSID, func(id int32) bool { return id > 0 && !isEU(id) }) {
		return nil
	}
	if s.TCString != "" {
		all = append(all, s.TCString)
	}
	if s.GPP == "" {
		return all
	}
	gpp, err := tcf.ParseGPP(s.GPP)
	if err != nil {
		return nil
	}
	for id, text := range gpp.Sections {
		switch {
		case isEU(int32(id)):
			all = append(all, text)
		case !slices.ContainsFunc(s.GPPSID, isEU):
			return nil
		}
	}
	return all
}
