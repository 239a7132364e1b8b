package privacysignal

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/test/testads"
	"github.com/consentd/consentd/internal/test/testrapid"
	"github.com/consentd/consentd/internal/test/testtcf"
	"github.com/consentd/consentd/proto/wire"
	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"
)

// canadaSections both allow all purposes. The first allows vendor 755, and the second doesn't.
var canadaSections = []string{
	"BQlH_MAQlH_MAAAAAAENAACAAP_AAAAAAAXnACVklGAAAAA", "BQlH_MAQlH_MAAAAAAENAACAAP_AAAAAAAAAYABAAAAAA",
}

// drawRequest returns a request with a random TC string, GPP string and GPC flag.
func drawRequest(t *rapid.T, texts map[string]string) (r wire.Signals) {
	texts["none"] = ""
	kinds := append(slices.Repeat([]string{"N1", "N5"}, len(texts)), slices.Sorted(maps.Keys(texts))...)
	r.TCString = drawString(t, texts[rapid.SampledFrom(kinds).Draw(t, "string")])
	r.GPC = oneIn(t, 8, "GPC")
	switch rapid.IntRange(0, 5).Draw(t, "GPP") {
	case 0:
		us := rapid.SampledFrom([]string{usNothing, usOptOut, "x"}).Draw(t, "US section")
		r.GPP = "DBACMMA~" + texts[rapid.SampledFrom(kinds).Draw(t, "string in GPP")] + "~" + us
	case 1:
		r.GPP = "DBABDA~" + rapid.SampledFrom(canadaSections).Draw(t, "Canada") + ".YAAAAAAAAAA"
	}
	return r
}

const vendorPolicy = `
tcf: {vendor: 755, consent: [1, 3, 4], interest: [2, 7, 9, 10]}
purposes:
  ads: {bases: [consent], tcf: [1, 3, 4]}
  measurement: {bases: [consent], tcf: [1, 7], gpc: objection}
  reports: {bases: [legitimate_interest], assessment: A, notice_at_collection: true, tcf: [2, 7]}
  sale: {bases: [legitimate_interest], assessment: A, notice_at_collection: true, gpc: objection}
`

// failer is a *testing.T or a *rapid.T.
type failer interface {
	Helper()
	Fatalf(format string, args ...any)
}

// checkVendors checks that DecideVendors agrees with deciding each vendor separately, for a person
// without a record. It returns the ids of the allowed vendors.
func checkVendors(
	t failer, r *wire.Signals, p *policy.Policy, one *policy.Permission, now time.Time,
) (allowed []uint32) {
	t.Helper()
	a, at := Decode(r), consent.TimeOf(now)
	decide := func(s rules.Signal) bool {
		return rules.Decide(one, nil, rules.Question{Signal: s}, at).Allowed
	}
	asked := slices.Compact(slices.Sorted(slices.Values(r.Vendors)))
	own := a.For(p, one, now)
	for _, id := range asked {
		signal := a.findOther(p.Vendors, int(id), one, now).signal
		if int(id) == p.TCF.Vendor || a.hasOneAnswerForAll(one) {
			signal = own
		}
		if decide(signal) && decide(own) {
			allowed = append(allowed, id)
		}
	}
	got := a.DecideVendors(p, one, nil, rules.Question{}, rules.Instant(at), now)
	if diff := cmp.Diff(allowed, got.Allowed); diff != "" {
		t.Fatalf("DecideVendors(%s).Allowed mismatch (-want +got):\n%s", one.Name, diff)
	}
	if got.Decision.Allowed != (len(allowed) == len(asked)) {
		t.Fatalf("Decision = %+v with %d of %d vendors allowed, want ALLOW if and only if all are",
			got.Decision, len(allowed), len(asked))
	}
	return allowed
}

// TestVendorListMatchesSingleVendors checks random requests with vendor lists. A vendor that is
// allowed as part of a list must also be allowed as the policy's own vendor, with any registration.
func TestVendorListMatchesSingleVendors(t *testing.T) {
	const all, consentOnly = 1<<12 - 2, 1<<1 | 1<<3 | 1<<4 | 1<<5 | 1<<6
	p, texts := newPolicy(t, vendorPolicy), vectors(t)
	testrapid.Check(t, func(t *rapid.T) {
		r := drawRequest(t, texts)
		r.Vendors = rapid.SliceOfN(rapid.SampledFrom([]uint32{2, 3, 32, 52, 755, 65535}), 1, 4).
			Draw(t, "vendors")
		one := &p.Permissions[rapid.IntRange(0, len(p.Permissions)-1).Draw(t, "permission")]
		now := answered.AddDate(0, 0, rapid.IntRange(-2, 500).Draw(t, "today"))
		allowed := checkVendors(t, &r, p, one, now)
		a := Decode(&r)
		for _, id := range allowed {
			if int(id) == p.TCF.Vendor {
				continue
			}
			interest := rapid.Uint32Range(0, all).Draw(t, "interest") &^ consentOnly
			registered := policy.TCF{
				Vendor: int(id), Consent: all &^ interest, Interest: interest, Flexible: all,
			}
			f := a.find(&registered, one, now)
			if f.denies() {
				t.Fatalf("%s: vendor %d is allowed in a list, but find(%+v) = %+v, want no denial",
					one.Name, id, registered, f)
			}
		}
	})
}

func TestBidders(t *testing.T) {
	const byInterest = "bases: [legitimate_interest], assessment: A, notice_at_collection: true"
	p := newPolicy(t, vendorPolicy+"  statistics: {"+byInterest+"}\n")
	accepted, hidden, refused := testtcf.AcceptAll(answered), testtcf.AcceptAll(answered),
		testtcf.AcceptAll(answered)
	hidden.Vendors, hidden.Disclosed = []int{12, 32}, []int{12, 32}
	refused.Vendors = []int{12, 32}
	const doNotSell, maySell = testtcf.DoNotSell, testtcf.MaySell
	none := []int32{-1}

	for _, tt := range []struct {
		name, permission string
		r                wire.Signals
		want             consent.Reason // applies to both bidders
	}{
		{"all agreed", "ads", wire.Signals{TCString: accepted.String()}, consent.ReasonConsent},
		{"the own vendor wasn't shown", "ads", wire.Signals{TCString: hidden.String()},
			consent.ReasonSignalInvalid},
		{"the own vendor is refused", "ads", wire.Signals{TCString: refused.String()},
			consent.ReasonSignalRefused},
		{"the own vendor's interest is refused", "reports", wire.Signals{GPP: refused.InGPP()},
			consent.ReasonSignalRefused},

		{"the US", "sale", wire.Signals{GPP: maySell}, consent.ReasonLegitimateInterest},
		{"do not sell", "sale", wire.Signals{GPP: doNotSell}, consent.ReasonSignalObjected},
		{"do not sell, without gpc in the policy", "statistics", wire.Signals{GPP: doNotSell},
			consent.ReasonSignalObjected},
		{"the US and GPC", "sale", wire.Signals{GPP: maySell, GPC: true},
			consent.ReasonSignalObjected},
		{"no section applies", "sale", wire.Signals{GPP: "DBAA", GPPSID: none},
			consent.ReasonLegitimateInterest},
		{"no section applies, without a string", "sale", wire.Signals{GPPSID: none},
			consent.ReasonLegitimateInterest},
		{"no section applies, but GPC", "sale", wire.Signals{GPPSID: none, GPC: true},
			consent.ReasonSignalObjected},
		{"no section applies, and tcf", "reports", wire.Signals{GPPSID: none},
			consent.ReasonSignalInvalid},
		{"no section applies, but a TC string", "sale",
			wire.Signals{GPPSID: none, TCString: accepted.String()}, consent.ReasonSignalInvalid},
		{"the dialog doesn't know yet", "sale", wire.Signals{GPP: "DBAA", GPPSID: []int32{0}},
			consent.ReasonSignalInvalid},
		{"the US and a TC string", "sale", wire.Signals{GPP: maySell, TCString: accepted.String()},
			consent.ReasonSignalInvalid},
		{"the US and tcf", "reports", wire.Signals{GPP: maySell}, consent.ReasonSignalInvalid},
		{"no signal", "sale", wire.Signals{}, consent.ReasonSignalInvalid},
	} {
		tt.r.Vendors = []uint32{12, 32}
		var want []uint32
		if tt.want.Allows() {
			want = tt.r.Vendors
		}

		a := Decode(&tt.r)
		got := a.DecideVendors(p, p.Permission(tt.permission), nil, rules.Question{},
			rules.Instant(consent.TimeOf(june2026)), june2026)
		if got.Reason != tt.want || !slices.Equal(got.Allowed, want) {
			t.Errorf("%s: reason, allowed vendors = %v, %v, want %v, %v",
				tt.name, got.Reason, got.Allowed, tt.want, want)
		}
	}
}

// TestNoSectionAndConsent checks that a recorded consent doesn't extend to bidders when gpp_sid is
// -1.
func TestNoSectionAndConsent(t *testing.T) {
	for settings, want := range map[string]bool{
		"bases: [consent]": false, "bases: [consent, contract], necessary_for_contract: true": true,
		"bases: [consent], terminal_equipment: true": false,
	} {
		p := newPolicy(t, "purposes: {ads: {"+settings+"}}")
		a := Decode(&wire.Signals{GPPSID: []int32{-1}, Vendors: []uint32{12}})
		if got := a.hasOneAnswerForAll(p.Permission("ads")); got != want {
			t.Errorf("hasOneAnswerForAll(%s) = %t, want %t", settings, got, want)
		}
	}
}

func TestBiddersOfPublisher(t *testing.T) {
	p := newPolicy(t, "tcf: {publisher: true}\npurposes: {ads: {bases: [consent], tcf: [1, 3]}}")
	for name, tt := range map[string]struct {
		ownPurposes []int
		allowed     int
	}{
		"agreed": {[]int{1, 3}, 2}, "refused": {[]int{1}, 0}, "not asked": {nil, 2},
	} {
		choice := testtcf.AcceptAll(answered)
		choice.PublisherPurposes = tt.ownPurposes

		a := Decode(&wire.Signals{TCString: choice.String(), Vendors: []uint32{12, 32}})
		got := a.DecideVendors(p, p.Permission("ads"), nil, rules.Question{},
			rules.Instant(consent.TimeOf(june2026)), june2026)
		if len(got.Allowed) != tt.allowed {
			t.Errorf("%s: allowed vendors = %v, want %d vendors", name, got.Allowed, tt.allowed)
		}
	}
}

// TestOldStringOfCanada checks that a Canadian consent string from 2020 is valid for 13 months.
func TestOldStringOfCanada(t *testing.T) {
	const agreed = "DBABDA~BOsdsoAOsdsoAEsABBENCWCAAGAAAAAAAAAYABAAEAA"
	p := newPolicy(t, vendorPolicy)
	a := Decode(&wire.Signals{GPP: agreed, Vendors: []uint32{12}})
	for year, want := range map[int]int{2019: 0, 2020: 1, 2021: 0} {
		now := time.Date(year, time.June, 1, 0, 0, 0, 0, time.UTC)
		_, allowed := a.findOthers(nil, p.Permission("ads"), new(verdict), now)
		if allowed.Len() != want {
			t.Errorf("year %d: got %d allowed vendors, want %d", year, allowed.Len(), want)
		}
	}
}

// BenchmarkAdRequest measures decoding an ad request's signals and deciding its permissions, with
// and without 1,500 registered vendors. In the updated list, every eighth vendor has gained a
// purpose since the strings were created.
func BenchmarkAdRequest(b *testing.B) {
	const entry = "{consent: [1, 2, 3, 4, 7, 9, 10]"
	updated := strings.ReplaceAll(testads.PolicyWithVendors(0), entry, entry+", since: {9: 900}")

	for _, shape := range testads.Shapes {
		benchmarkAdRequest(b, shape.Name, testads.Policy, shape)
		benchmarkAdRequest(b, shape.Name+"-registered", testads.PolicyWithVendors(0), shape)
		benchmarkAdRequest(b, shape.Name+"-updated", updated, shape)
	}
}

func benchmarkAdRequest(b *testing.B, name, pol string, shape testads.Shape) {
	b.Helper()
	p := newPolicy(b, pol)
	now := time.Now()
	times := rules.Instant(consent.TimeOf(now))
	requests := shape.Requests(1024)

	b.Run(name, func(b *testing.B) {
		b.ReportAllocs()
		for i := 0; b.Loop(); i++ {
			r := &requests[i%len(requests)]
			var a Answers
			a.Decode(&wire.Signals{TCString: r.TCString, Vendors: r.Vendors})
			for j := range p.Permissions {
				d := a.DecideVendors(p, &p.Permissions[j], nil, rules.Question{}, times, now)
				if len(d.Allowed) == 0 {
					b.Fatalf("DecideVendors() = %+v, want an allowed vendor", d.Decision)
				}
			}
		}
	})
}
