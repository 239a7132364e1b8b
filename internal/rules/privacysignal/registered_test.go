package privacysignal

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/test/testrapid"
	"github.com/consentd/consentd/internal/test/testtcf"
	"github.com/consentd/consentd/proto/wire"
	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"
)

// listedVendor is an entry of the Global Vendor List, as the specification describes it.
type listedVendor struct {
	consent, interest, flexible []int
	deleted                     time.Time
	since, flexibleSince        map[int]int // by purpose
}

// The types of publisher restrictions.
const (
	typeNotAllowed = iota
	typeRequireConsent
	typeRequireInterest
)

// mayPursue is a naive reference implementation of the TCF specification. It works on the person's
// choices rather than the encoded string, and shares no code with the product.
func mayPursue(c *testtcf.Choice, id int, v *listedVendor, purpose int, now time.Time) bool {
	isRestricted := func(kind int) bool {
		return slices.ContainsFunc(c.Restrictions, func(r testtcf.Restriction) bool {
			return r.Type == kind && r.Purpose == purpose && slices.Contains(r.Vendors, id)
		})
	}
	if v == nil || !slices.Contains(c.Disclosed, id) || isRestricted(typeNotAllowed) {
		return false
	}
	if !v.deleted.IsZero() && !now.Before(v.deleted) {
		return false
	}
	if purpose == 1 && c.DeviceNotAsked || v.since[purpose] > c.ListVersion {
		return false
	}

	onConsent := slices.Contains(v.consent, purpose)
	onInterest := slices.Contains(v.interest, purpose)
	isFlexible := slices.Contains(v.flexible, purpose) && v.flexibleSince[purpose] <= c.ListVersion
	if isRestricted(typeRequireConsent) && isRestricted(typeRequireInterest) {
		return false
	}
	if isRestricted(typeRequireConsent) {
		onConsent, onInterest = onConsent || isFlexible, false
	}
	if isRestricted(typeRequireInterest) {
		onConsent, onInterest = false, onInterest || isFlexible
	}

	hasConsent := slices.Contains(c.Vendors, id)
	hasInterest := (hasConsent && !slices.Contains(c.Objected, id)) ||
		slices.Contains(c.Refused, id)
	if onConsent {
		return hasConsent && slices.Contains(c.Purposes, purpose)
	}
	return onInterest && hasInterest && slices.Contains(c.Interests, purpose)
}

var (
	allPurposes      = []int{1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11}
	interestPurposes = []int{2, 7, 8, 9, 10, 11}
	someListVersion  = rapid.IntRange(160, 163)
)

// drawMost returns a large random subset of from, so that many vendors are allowed.
func drawMost(t *rapid.T, from []int, label string) []int {
	without := rapid.SliceOfN(rapid.SampledFrom(from), 0, 1+len(from)/4).Draw(t, "without "+label)
	return slices.DeleteFunc(slices.Clone(from), func(n int) bool {
		return slices.Contains(without, n)
	})
}

func drawListedVendor(t *rapid.T) *listedVendor {
	v := new(listedVendor)
	for _, purpose := range drawMost(t, allPurposes, "registered purposes") {
		hasChoice := slices.Contains(interestPurposes, purpose)
		if hasChoice && rapid.Bool().Draw(t, "by interest") {
			v.interest = append(v.interest, purpose)
		} else {
			v.consent = append(v.consent, purpose)
		}
		if hasChoice && rapid.Bool().Draw(t, "flexible") {
			v.flexible = append(v.flexible, purpose)
		}
	}
	if oneIn(t, 3, "has gained purposes") {
		versions := rapid.MapOfN(rapid.SampledFrom(allPurposes), someListVersion, 1, 5)
		v.since, v.flexibleSince = versions.Draw(t, "since"), versions.Draw(t, "flexible since")
	}
	if oneIn(t, 6, "deleted") {
		v.deleted = june2026.AddDate(0, 0, rapid.IntRange(-1, 1).Draw(t, "day of the deletion"))
	}
	return v
}

func drawChoice(t *rapid.T, ids []int) testtcf.Choice {
	c := testtcf.Choice{
		At: answered, ListVersion: someListVersion.Draw(t, "list version"),
		Purposes:  drawMost(t, allPurposes, "consents"),
		Interests: drawMost(t, interestPurposes, "interests"),
		Disclosed: drawMost(t, ids, "disclosed"), Vendors: drawMost(t, ids, "vendors"),
		Objected:   rapid.SliceOfN(rapid.SampledFrom(ids), 0, 20).Draw(t, "objected"),
		UsesRanges: rapid.Bool().Draw(t, "ranges"), DeviceNotAsked: oneIn(t, 20, "not asked"),
	}
	for _, id := range ids {
		if !slices.Contains(c.Vendors, id) && rapid.Bool().Draw(t, "keeps its interest") {
			c.Refused = append(c.Refused, id)
		}
	}

	for range rapid.IntRange(0, 12).Draw(t, "restrictions") {
		c.Restrictions = append(c.Restrictions, testtcf.Restriction{
			Purpose: rapid.SampledFrom([]int{1, 2, 2, 3, 7, 7, 7, 10}).Draw(t, "purpose"),
			Type:    rapid.IntRange(0, 3).Draw(t, "type"),
			Vendors: rapid.SliceOfNDistinct(rapid.SampledFrom(ids), 1, 30, rapid.ID[int]).
				Draw(t, "restricted vendors"),
		})
	}
	return c
}

func flowList(numbers []int) string { return strings.ReplaceAll(fmt.Sprint(numbers), " ", ", ") }

func flowMap(numbers map[int]int) string {
	return strings.NewReplacer("map[", "{", "]", "}", " ", ", ", ":", ": ").Replace(fmt.Sprint(numbers))
}

// TestVendorsFollowTheSpecification compares the allowed vendors with mayPursue for random vendor
// lists and TC strings. The tenant is a publisher with the person's consent, so it denies no
// vendor.
func TestVendorsFollowTheSpecification(t *testing.T) {
	allowed, denied := 0, 0
	testrapid.Check(t, func(t *rapid.T) {
		anyID := rapid.OneOf(rapid.IntRange(1, 100), rapid.IntRange(1, 3000))
		size := rapid.SampledFrom([]int{1, 10, 70, 140}).Draw(t, "size")
		ids := rapid.SliceOfNDistinct(anyID, size, size, rapid.ID[int]).Draw(t, "ids")

		list := map[int]*listedVendor{}
		document := "tcf:\n  publisher: true\n  vendors:\n"
		for _, id := range drawMost(t, ids, "listed") {
			v := drawListedVendor(t)
			list[id] = v
			document += fmt.Sprintf("    %d: {consent: %s, interest: %s, flexible: %s", id,
				flowList(v.consent), flowList(v.interest), flowList(v.flexible))
			if v.since != nil {
				document += ", since: " + flowMap(v.since) + ", flexible_since: " + flowMap(v.flexibleSince)
			}
			if !v.deleted.IsZero() {
				document += ", deleted: " + v.deleted.Format(time.DateOnly)
			}
			document += "}\n"
		}

		purposes := rapid.SampledFrom([][]int{{1, 3, 4}, {1, 7}, {2}, {7}, {2, 7, 10}, {1, 5, 8}}).
			Draw(t, "purposes")
		document += "purposes: {ads: {bases: [consent], tcf: " + flowList(purposes) + "}}\n"
		p, err := rules.ParsePolicy([]byte(document))
		if err != nil {
			t.Fatal(err)
		}

		choice := drawChoice(t, ids)
		choice.PublisherPurposes = allPurposes
		r := wire.Signals{TCString: choice.String()}
		if rapid.Bool().Draw(t, "in a GPP string") {
			r = wire.Signals{GPP: choice.InGPP()}
		}

		var want []uint32
		for _, id := range ids {
			r.Vendors = append(r.Vendors, uint32(id))
			isDenied := func(purpose int) bool {
				return !mayPursue(&choice, id, list[id], purpose, june2026)
			}
			if !slices.ContainsFunc(purposes, isDenied) {
				want = append(want, uint32(id))
			}
		}
		slices.Sort(want)

		got := decideVendors(p, "ads", &r, june2026)
		if diff := cmp.Diff(want, got.Allowed); diff != "" {
			t.Fatalf("allowed vendors mismatch (-want +got):\n%s", diff)
		}
		if got.Decision.Allowed != (len(want) == len(ids)) {
			t.Fatalf("Decision = %+v with %d of %d vendors allowed, want ALLOW if and only if "+
				"all are", got.Decision, len(want), len(ids))
		}

		// Denials are explained by the per-vendor verdict, which comes from VendorBasis.
		a := Decode(&r)
		for _, id := range r.Vendors {
			f := a.findOther(p.Vendors, int(id), p.Permission("ads"), june2026)
			if f.denies() == slices.Contains(want, id) {
				t.Fatalf("findOther(vendor %d) = %+v: allowed = %t, want %t",
					id, f, !f.denies(), slices.Contains(want, id))
			}
		}
		allowed += len(want)
		denied += len(ids) - len(want)
	})
	if allowed < 100 || denied < 100 {
		t.Errorf("got %d allowed and %d denied vendors, want at least 100 of each", allowed, denied)
	}
}

// decideVendors calls DecideVendors for a person without a record.
func decideVendors(
	p *policy.Policy, permission string, r *wire.Signals, now time.Time,
) VendorDecision {
	bound, _, _ := p.Bind(1, nil)
	a := Decode(r)
	return a.DecideVendors(bound, bound.Permission(permission), nil, rules.Question{},
		rules.Instant(consent.TimeOf(now)), now)
}

const registeredVendors = `
  vendors:
    12: {consent: [1, 3, 4], interest: [2, 7]}
    32: {consent: [1, 2, 7]}
    52: {consent: [1, 3, 4], deleted: 2026-06-20}
    62: {consent: [1, 3, 4], since: {3: 7, 4: 8}}
purposes:
  ads: {bases: [consent], tcf: [1, 3, 4], gpc: objection}
  basic: {bases: [legitimate_interest], assessment: A, notice_at_collection: true, tcf: [2]}
  sale: {bases: [legitimate_interest], assessment: A, notice_at_collection: true, gpc: objection}
`

func TestRegisteredVendors(t *testing.T) {
	p := newPolicy(t,
		"tcf:\n  vendor: 755\n  consent: [1, 3, 4]\n  interest: [2]"+registeredVendors)
	deletion := time.Date(2026, time.June, 20, 0, 0, 0, 0, time.UTC)

	accepted := testtcf.AcceptAll(answered)
	accepted.Vendors = []int{12, 32, 52, 62, 99, 755}
	accepted.Disclosed = accepted.Vendors
	all := wire.Signals{TCString: accepted.String()}

	onlyInterests := accepted
	onlyInterests.Purposes, onlyInterests.Vendors = nil, nil
	onlyInterests.Refused = accepted.Vendors
	rejected := wire.Signals{TCString: onlyInterests.String()}

	for _, tt := range []struct {
		name, permission string
		r                wire.Signals
		now              time.Time
		asked, allowed   []uint32
		why              string
	}{
		{"unregistered purposes", "ads", all, june2026, []uint32{12, 32}, []uint32{12},
			"vendor 32 isn't registered for purpose 3"},
		{"unlisted", "ads", all, june2026, []uint32{12, 99}, []uint32{12},
			"vendor 99 isn't listed under tcf.vendors in the policy"},
		{"gained after the string", "ads", all, june2026, []uint32{12, 62}, []uint32{12},
			"the consent string predates vendor 62's current registration for purpose 4"},
		{"the own vendor needs no entry", "ads", all, june2026, []uint32{755}, []uint32{755},
			"the consent string grants consent"},
		{"before the deletion", "ads", all, deletion.Add(-time.Millisecond), []uint32{52},
			[]uint32{52}, "the consent string grants consent"},
		{"deleted", "ads", all, deletion, []uint32{12, 52}, []uint32{12},
			"vendor 52 is deleted from the Global Vendor List"},
		{"reject all", "ads", rejected, june2026, []uint32{12, 99}, nil,
			"the person refused purpose 1, or wasn't asked"},
		{"reject all leaves the interests", "basic", rejected, june2026, []uint32{12, 32},
			[]uint32{12}, "the person refused purpose 2, or wasn't asked"},
		{"too old", "basic", all, june2026.AddDate(2, 0, 0), []uint32{12}, nil,
			"the consent string is older than 13 months: ask for consent again"},
		{"no string", "basic", wire.Signals{}, june2026, []uint32{12}, nil,
			"no applicable consent string covers vendor 12"},
		{"the US has no registrations", "sale", wire.Signals{GPP: testtcf.MaySell}, june2026,
			[]uint32{12, 99}, []uint32{12, 99}, ""},
	} {
		tt.r.Vendors = tt.asked
		got := decideVendors(p, tt.permission, &tt.r, tt.now)
		if why := got.Signal().Why; !slices.Equal(got.Allowed, tt.allowed) || why != tt.why {
			t.Errorf("%s: allowed vendors, reason = %v, %q, want %v, %q",
				tt.name, got.Allowed, why, tt.allowed, tt.why)
		}
	}

	all.Vendors = []uint32{52}
	if got := decideVendors(p, "ads", &all, june2026); got.NextChange != consent.TimeOf(deletion) {
		t.Errorf("NextChange = %v, want the vendor's deletion time %v", got.NextChange, deletion)
	}
}

// TestOwnVendorGainedPurpose checks that the "since" versions in the tenant's own vendor entry
// apply both to checks and to recorded answers.
func TestOwnVendorGainedPurpose(t *testing.T) {
	p := newPolicy(t, `
tcf:
  vendor: 755
  consent: [1, 3, 4]
  vendors:
    755: {consent: [1, 3, 4], since: {3: 11}}
purposes:
  ads: {bases: [consent], tcf: [1, 3, 4]}
  storage: {bases: [consent], tcf: [1]}
`)
	for _, tt := range []struct {
		permission  string
		listVersion int
		want        rules.SignalKind
	}{
		{"ads", 10, rules.SignalInvalid},
		{"ads", 11, rules.SignalGiven},
		{"storage", 10, rules.SignalGiven},
	} {
		choice := testtcf.AcceptAll(answered)
		choice.ListVersion = tt.listVersion
		a := Decode(&wire.Signals{TCString: choice.String()})

		permission := p.Permission(tt.permission)
		checked, recorded := a.For(p, permission, june2026), a.Answered(p, permission, june2026)
		if checked.Kind != tt.want || recorded.Kind != tt.want {
			t.Errorf("%s, list version %d: For() = %+v, Answered() = %+v, want kind %v",
				tt.permission, tt.listVersion, checked, recorded, tt.want)
		}
	}
}

// TestVendorInterestIsNotConsent checks that a vendor's legitimate interest doesn't replace the
// consent that a publisher needs to share data. The TC string has no publisher segment.
func TestVendorInterestIsNotConsent(t *testing.T) {
	p := newPolicy(t, "tcf:\n  publisher: true\n  vendors: {12: {interest: [2]}}\n"+
		"purposes: {basic: {bases: [consent], tcf: [2]}}")
	choice := testtcf.AcceptAll(answered)
	r := wire.Signals{TCString: choice.String(), Vendors: []uint32{12}}
	if got := decideVendors(p, "basic", &r, june2026); got.Reason != consent.ReasonConsent {
		t.Errorf("Reason after accepting all purposes = %v, want ReasonConsent", got.Reason)
	}

	choice.Purposes = nil
	r.TCString = choice.String()
	if got := decideVendors(p, "basic", &r, june2026); got.Reason != consent.ReasonNoConsent {
		t.Errorf("Reason without consent = %v (allowed vendors %v), want ReasonNoConsent",
			got.Reason, got.Allowed)
	}
}

// TestRegistrationsApplyToBothStrings sends two different TC strings. Only the string embedded in
// the GPP string objects to vendor 32. Vendor 12 relies on legitimate interest in both.
func TestRegistrationsApplyToBothStrings(t *testing.T) {
	p := newPolicy(t, "tcf:\n  publisher: true\n"+
		"  vendors: {12: {interest: [7]}, 32: {interest: [7]}}\n"+
		"purposes: {reports: {bases: [consent], tcf: [7]}}")
	inGPP := testtcf.AcceptAll(answered)
	inGPP.Vendors, inGPP.Refused = nil, []int{12}
	r := wire.Signals{
		TCString: testtcf.AcceptAll(answered).String(), GPP: inGPP.InGPP(),
		Vendors: []uint32{12, 32},
	}

	if got := decideVendors(p, "reports", &r, june2026); !slices.Equal(got.Allowed, []uint32{12}) {
		t.Errorf("allowed vendors = %v, want [12]", got.Allowed)
	}
}

// TestRegistrationsApplyInCanada checks vendor registrations against a Canadian section that grants
// purposes 3 and 4 to vendor 12.
func TestRegistrationsApplyInCanada(t *testing.T) {
	r := wire.Signals{
		GPP: "DBABDA~BOsdsoAOsdsoAEsABBENCWCAAGAAAAAAAAAYABAAEAA", Vendors: []uint32{12},
	}
	now := time.Date(2020, time.June, 1, 0, 0, 0, 0, time.UTC)
	for vendors, want := range map[string]int{
		"12: {consent: [1, 3, 4]}": 1, "12: {consent: [1, 3]}": 0, "13: {consent: [1, 3, 4]}": 0,
	} {
		p := newPolicy(t, "tcf: {publisher: true, vendors: {"+vendors+"}}\n"+
			"purposes: {ads: {bases: [consent], tcf: [1, 3, 4]}}")
		a := Decode(&r)
		_, allowed := a.findOthers(p.Vendors, p.Permission("ads"), new(verdict), now)
		alone := a.findOther(p.Vendors, 12, p.Permission("ads"), now)
		if allowed.Len() != want || alone.denies() != (want == 0) {
			t.Errorf("%s: findOthers() allowed %d vendors, want %d; findOther() = %+v, want it "+
				"to agree", vendors, allowed.Len(), want, alone)
		}
	}
}

// TestEmptyPublisherSegment checks that an all-zero publisher segment is treated as a CMP default
// if the core segment grants consent.
func TestEmptyPublisherSegment(t *testing.T) {
	p := newPolicy(t, `
tcf: {publisher: true}
purposes:
  ads: {bases: [consent], tcf: [1, 3, 4]}
  reports: {bases: [legitimate_interest], assessment: A, notice_at_collection: true, tcf: [7]}
  cookie: {bases: [consent], terminal_equipment: true}
`)
	const none, invalid, refused = rules.SignalNone, rules.SignalInvalid, rules.SignalRefused
	for _, tt := range []struct {
		name                 string
		purposes, interests  []int
		ads, reports, cookie rules.SignalKind
	}{
		{"accept all", allPurposes, interestPurposes, invalid, invalid, none},
		{"accept all, with purpose 7 by interest", []int{1, 3, 4}, []int{7}, invalid,
			invalid, none},
		{"no profiles, and an objection", []int{1, 2}, []int{2}, refused, refused, none},
		{"reject all", nil, nil, refused, refused, refused},
		{"reject all, with the interests left on", nil, interestPurposes, refused,
			refused, refused},
	} {
		choice := testtcf.AcceptAll(answered)
		choice.Purposes, choice.Interests = tt.purposes, tt.interests
		choice.HasEmptyPublisher = true
		r := wire.Signals{TCString: choice.String()}

		a := Decode(&r)
		for name, want := range map[string]rules.SignalKind{
			"ads": tt.ads, "reports": tt.reports, "cookie": tt.cookie,
		} {
			if got := a.Answered(p, p.Permission(name), june2026); got.Kind != want {
				t.Errorf("%s: Answered(%s) = %+v, want kind %d", tt.name, name, got, want)
			}
		}

		r.Vendors = []uint32{12, 32}
		got := decideVendors(p, "ads", &r, june2026)
		if got.Decision.Allowed != (tt.ads == invalid) {
			t.Errorf("%s: Decision.Allowed = %t (vendors %v), want %t",
				tt.name, got.Decision.Allowed, got.Allowed, tt.ads == invalid)
		}
	}
}

// TestPublisherSegmentWithCustomPurpose checks that zeros in a publisher segment with a custom
// purpose are a refusal. A CMP that lists a custom purpose is configured to fill in the segment.
func TestPublisherSegmentWithCustomPurpose(t *testing.T) {
	const oneCustomPurpose = ".YAAAAAAAAI" // no consent or interest bits are set
	p := newPolicy(t, "tcf: {publisher: true}\npurposes: {ads: {bases: [consent], tcf: [1, 3]}}")
	a := Decode(&wire.Signals{TCString: testtcf.AcceptAll(answered).String() + oneCustomPurpose})

	if got := a.Answered(p, p.Permission("ads"), june2026); got.Kind != rules.SignalRefused {
		t.Errorf("Answered(ads) = %+v, want SignalRefused", got)
	}
}
