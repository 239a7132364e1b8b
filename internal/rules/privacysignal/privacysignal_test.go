package privacysignal

import (
	"bytes"
	"encoding/json"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/proto/wire"
	"github.com/google/go-cmp/cmp"
)

// vectors returns the TC strings in package tcf's test data, keyed by name.
func vectors(tb testing.TB) map[string]string {
	tb.Helper()
	file, err := os.ReadFile("../../../tcf/testdata/strings.ndjson")
	if err != nil {
		tb.Fatal(err)
	}
	all := map[string]string{}
	for line := range bytes.Lines(file) {
		var v struct{ Name, String string }
		if err := json.Unmarshal(line, &v); err != nil {
			tb.Fatal(err)
		}
		all[v.Name] = v.String
	}
	return all
}

func newPolicy(tb testing.TB, document string) *policy.Policy {
	tb.Helper()
	p, err := rules.ParsePolicy([]byte(document))
	if err != nil {
		tb.Fatal(err)
	}
	bound, _, err := p.Bind(1, nil)
	if err != nil {
		tb.Fatal(err)
	}
	return bound
}

var (
	answered  = time.Date(2026, time.June, 1, 0, 0, 0, 0, time.UTC) // the date of strings N1 to N6
	june2026  = answered.AddDate(0, 0, 14)
	usOptOut  = "BVQVAAAAAACA.YA"
	usNothing = "BAAAAAAAAAA"
)

// TestVendors checks the decisions for TC strings N1 to N5 and two vendors from Global Vendor List
// 7. Each IAB purpose maps to a separate permission.
func TestVendors(t *testing.T) {
	const (
		googleAds = "{vendor: 755, consent: [1, 3, 4], interest: [2, 7, 9, 10], " +
			"flexible: [2, 7, 9, 10]}"
		index = "{vendor: 32, consent: [1, 3, 4], interest: [2, 7, 10], flexible: [2, 7, 10]}"
	)
	type answers struct{ Given, Allowed []int }
	for vendor, strings := range map[string]map[string]answers{
		googleAds: {
			"N1": {[]int{1, 3, 4}, []int{1, 2, 3, 4, 7, 9, 10}},
			"N2": {}, "N3": {}, "N4": {},
			"N5": {[]int{1, 2, 3}, []int{1, 2, 3, 7}},
		},
		index: {
			"N1": {[]int{1, 3, 4}, []int{1, 2, 3, 4, 7, 10}},
			"N2": {}, "N3": {[]int{1}, []int{1}}, "N4": {},
			"N5": {[]int{1, 3, 4}, []int{1, 2, 3, 4, 7}},
		},
	} {
		document := "tcf: " + vendor + "\npurposes:\n"
		for _, purpose := range []int{1, 3, 4} {
			document += fmt.Sprintf("  p%d: {bases: [consent], tcf: [%d]}\n", purpose, purpose)
		}
		for _, purpose := range []int{2, 7, 9, 10} {
			if purpose != 9 || vendor == googleAds {
				document += fmt.Sprintf("  p%d: {bases: [legitimate_interest], assessment: LIA-1, "+
					"notice_at_collection: true, tcf: [%d]}\n", purpose, purpose)
			}
		}
		p := newPolicy(t, document)
		for name, want := range strings {
			a := Decode(&wire.Signals{TCString: vectors(t)[name]})
			var got answers
			for purpose := range 12 {
				one := p.Permission(fmt.Sprintf("p%d", purpose))
				if one == nil {
					continue
				}
				signal := a.For(p, one, june2026)
				if signal.Kind == rules.SignalGiven {
					got.Given = append(got.Given, purpose)
				}
				d := rules.Decide(one, nil, rules.Question{Signal: signal},
					consent.TimeOf(june2026))
				if d.Allowed {
					got.Allowed = append(got.Allowed, purpose)
				}
			}
			if diff := cmp.Diff(want, got); diff != "" {
				t.Errorf("string %s, vendor %s: purposes mismatch (-want +got):\n%s",
					name, vendor, diff)
			}
		}
	}
}

// adPolicy has one permission for each way a permission can depend on signals.
const adPolicy = `
tcf: {vendor: 755, consent: [1, 3, 4], interest: [2, 7, 9, 10]}
purposes:
  ads: {bases: [consent], tcf: [1, 3, 4, 7]}
  reports: {bases: [legitimate_interest], tcf: [7]}
  sale: {bases: [legitimate_interest], gpc: objection}
  both: {bases: [consent], tcf: [3], gpc: objection}
  newsletter: {bases: [consent]}
`

// TestSignals checks the signal that each request produces for the permissions of adPolicy, listed
// in policy order.
func TestSignals(t *testing.T) {
	const none, given, refused, objected, invalid = rules.SignalNone, rules.SignalGiven,
		rules.SignalRefused, rules.SignalObjected, rules.SignalInvalid
	const serviceAt = 138
	texts := vectors(t)
	agreed, no, undisclosed := texts["N1"], texts["N2"], texts["N4"]
	gpp := func(eu, us string) string { return "DBACMMA~" + eu + "~" + us }
	later := answered.AddDate(0, 13, 0)
	for _, tt := range []struct {
		name string
		r    wire.Signals
		now  time.Time
		want [4]rules.SignalKind // ads, reports, sale, both
	}{
		{"nothing", wire.Signals{}, june2026, [4]rules.SignalKind{}},
		{"agreed", wire.Signals{TCString: agreed}, june2026,
			[4]rules.SignalKind{given, none, none, given}},
		{"refused", wire.Signals{TCString: no}, june2026,
			[4]rules.SignalKind{refused, refused, none, refused}},
		{"agreed to an undisclosed vendor", wire.Signals{TCString: undisclosed}, june2026,
			[4]rules.SignalKind{invalid, invalid, none, invalid}},
		{"in the last month", wire.Signals{TCString: agreed}, later.Add(-time.Millisecond),
			[4]rules.SignalKind{given, none, none, given}},
		{"too old", wire.Signals{TCString: agreed}, later, [4]rules.SignalKind{}},
		{"refused, and too old", wire.Signals{TCString: no}, later,
			[4]rules.SignalKind{refused, refused, none, refused}},
		{"from the future", wire.Signals{TCString: agreed}, answered.Add(-25 * time.Hour),
			[4]rules.SignalKind{invalid, invalid, none, invalid}},
		{"refused, from the future", wire.Signals{TCString: no}, answered.Add(-25 * time.Hour),
			[4]rules.SignalKind{refused, refused, none, refused}},
		{"for several sites", wire.Signals{TCString: flip(agreed, serviceAt)}, june2026,
			[4]rules.SignalKind{invalid, invalid, none, invalid}},
		{"refused for several sites", wire.Signals{TCString: flip(no, serviceAt)}, june2026,
			[4]rules.SignalKind{refused, refused, none, refused}},
		{"cut", wire.Signals{TCString: agreed[:40]}, june2026,
			[4]rules.SignalKind{invalid, invalid, none, invalid}},

		{"agreed in the GPP string", wire.Signals{GPP: gpp(agreed, usNothing)}, june2026,
			[4]rules.SignalKind{given, none, none, given}},
		{"the TC string comes first", wire.Signals{TCString: no, GPP: gpp(agreed, usNothing)}, june2026,
			[4]rules.SignalKind{refused, refused, none, refused}},
		{"also if it can't be read", wire.Signals{TCString: "C", GPP: gpp(agreed, usNothing)}, june2026,
			[4]rules.SignalKind{invalid, invalid, none, invalid}},
		{"refused in the GPP string alone", wire.Signals{TCString: agreed, GPP: gpp(no, usNothing)},
			june2026, [4]rules.SignalKind{refused, refused, none, refused}},
		{"the same in the GPP string", wire.Signals{TCString: agreed, GPP: gpp(agreed, usNothing)},
			june2026, [4]rules.SignalKind{given, none, none, given}},
		{"refused where it doesn't count",
			wire.Signals{TCString: agreed, GPP: gpp(no, usNothing), GPPSID: []int32{7}}, june2026,
			[4]rules.SignalKind{given, none, none, given}},
		{"the section for the EU is missing",
			wire.Signals{GPP: "DBABLA~" + usNothing, GPPSID: []int32{2}}, june2026,
			[4]rules.SignalKind{invalid, invalid, none, invalid}},
		{"it is missing beside a TC string",
			wire.Signals{TCString: agreed, GPP: "DBABLA~" + usNothing, GPPSID: []int32{2}}, june2026,
			[4]rules.SignalKind{given, none, none, given}},
		{"the section for a state is missing",
			wire.Signals{GPP: gpp(agreed, usNothing), GPPSID: []int32{2, 8}}, june2026,
			[4]rules.SignalKind{objected, objected, objected, objected}},
		{"a section without answers is missing",
			wire.Signals{GPP: gpp(agreed, usNothing), GPPSID: []int32{1, 2}}, june2026,
			[4]rules.SignalKind{given, none, none, given}},
		{"the section for the EU isn't in force",
			wire.Signals{GPP: gpp(no, usNothing), GPPSID: []int32{7}}, june2026,
			[4]rules.SignalKind{}},
		{"the section for the EU can't be read", wire.Signals{GPP: gpp("C", usNothing)}, june2026,
			[4]rules.SignalKind{invalid, invalid, none, invalid}},
		{"opted out in the US",
			wire.Signals{GPP: gpp(agreed, usOptOut), GPPSID: []int32{2, 7}}, june2026,
			[4]rules.SignalKind{objected, objected, objected, objected}},
		{"opted out in the US, and refused", wire.Signals{GPP: gpp(no, usOptOut)}, june2026,
			[4]rules.SignalKind{refused, refused, objected, refused}},
		{"opted out where it doesn't count",
			wire.Signals{GPP: gpp(agreed, usOptOut), GPPSID: []int32{2}}, june2026,
			[4]rules.SignalKind{given, none, none, given}},
		{"no section is in force", wire.Signals{GPP: gpp(no, usOptOut), GPPSID: []int32{-1}}, june2026,
			[4]rules.SignalKind{}},
		{"only the first version of the framework is in force",
			wire.Signals{GPP: gpp(agreed, usOptOut), GPPSID: []int32{1}}, june2026,
			[4]rules.SignalKind{objected, objected, objected, objected}},
		{"a section for the US is in force, without a string",
			wire.Signals{TCString: agreed, GPPSID: []int32{7}}, june2026,
			[4]rules.SignalKind{objected, objected, objected, objected}},
		{"the section for the EU is in force, without any string",
			wire.Signals{GPPSID: []int32{2}}, june2026,
			[4]rules.SignalKind{}},
		{"no section, GPP string ignored", wire.Signals{GPP: "D", GPPSID: []int32{-1}}, june2026,
			[4]rules.SignalKind{}},
		{"opted out, and the dialog doesn't know yet what is in force",
			wire.Signals{GPP: gpp(agreed, usOptOut), GPPSID: []int32{0}}, june2026,
			[4]rules.SignalKind{objected, objected, objected, objected}},
		{"refused, and the dialog doesn't know yet",
			wire.Signals{GPP: gpp(no, usNothing), GPPSID: []int32{-1, 0}}, june2026,
			[4]rules.SignalKind{refused, refused, none, refused}},
		{"agreed, and the dialog doesn't know yet",
			wire.Signals{GPP: gpp(agreed, usNothing), GPPSID: []int32{0}}, june2026,
			[4]rules.SignalKind{given, none, none, given}},
		{"a missing section is listed together with section 0",
			wire.Signals{GPP: gpp(agreed, usNothing), GPPSID: []int32{0, 8}}, june2026,
			[4]rules.SignalKind{objected, objected, objected, objected}},
		{"a section for the US can't be read", wire.Signals{GPP: gpp(agreed, "x")}, june2026,
			[4]rules.SignalKind{objected, objected, objected, objected}},
		{"the GPP string can't be read", wire.Signals{TCString: agreed, GPP: "D"}, june2026,
			[4]rules.SignalKind{invalid, invalid, invalid, invalid}},
		{"the GPP string can't be read, and the person refused", wire.Signals{TCString: no, GPP: "D"},
			june2026, [4]rules.SignalKind{refused, refused, invalid, refused}},

		{"Global Privacy Control", wire.Signals{GPC: true}, june2026,
			[4]rules.SignalKind{none, none, objected, objected}},
		{"Global Privacy Control, and agreed", wire.Signals{GPC: true, TCString: agreed}, june2026,
			[4]rules.SignalKind{given, none, objected, objected}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			p := newPolicy(t, adPolicy)
			a := Decode(&tt.r)
			for i, name := range []string{"ads", "reports", "sale", "both"} {
				got := a.For(p, p.Permission(name), tt.now)
				if got.Kind != tt.want[i] {
					t.Errorf("For(%s) = %+v, want kind %d", name, got, tt.want[i])
				}
				checkExplained(t, &a, p, p.Permission(name), tt.now)
			}
			if got := a.Explain(p, p.Permission("newsletter"), tt.now); got != (rules.Signal{}) {
				t.Errorf("Explain(newsletter) = %+v, want the zero Signal", got)
			}
		})
	}
}

// checkExplained checks that Explain returns the same signal as For, with a reason for every kind
// except SignalNone.
func checkExplained(
	t *testing.T, a *Answers, p *policy.Policy, one *policy.Permission, now time.Time,
) {
	t.Helper()
	got, want := a.Explain(p, one, now), a.For(p, one, now)
	why := got.Why
	if got.Why = ""; got != want {
		t.Errorf("Explain(%s) = %+v, want %+v as returned by For", one.Name, got, want)
	}
	if got.Kind != rules.SignalNone && why == "" || strings.Contains(why, "tcf:") {
		t.Errorf("Explain(%s) = %+v with reason %q, want a non-empty reason without \"tcf:\"",
			one.Name, got, why)
	}
}

// TestTimes checks that a signal's timestamp is never in the future, because the person may have
// opted out since.
func TestTimes(t *testing.T) {
	p := newPolicy(t, adPolicy)
	a := Decode(&wire.Signals{TCString: vectors(t)["N1"]})
	day, before := consent.TimeOf(answered), consent.TimeOf(answered.AddDate(0, 0, -1))
	expiry := consent.TimeOf(answered.AddDate(0, 13, 0))
	for _, tt := range []struct {
		name string
		now  time.Time
		want rules.Signal
	}{
		{"on the day", answered,
			rules.Signal{Kind: rules.SignalGiven, At: day, Until: expiry}},
		{"from a clock that is ahead", answered.Add(-time.Hour),
			rules.Signal{Kind: rules.SignalGiven, At: before, Until: day}},
		{"from a wrong clock", answered.AddDate(0, 0, -2),
			rules.Signal{Kind: rules.SignalInvalid, Until: before}},
	} {
		if got := a.For(p, p.Permission("ads"), tt.now); got != tt.want {
			t.Errorf("%s: For(ads) = %+v, want %+v", tt.name, got, tt.want)
		}
	}
}

// TestUndisclosedVendor checks that the refusal of a purpose also applies to undisclosed vendors.
func TestUndisclosedVendor(t *testing.T) {
	p := newPolicy(t, strings.Replace(adPolicy, "755", "100", 1))
	for name, want := range map[string]rules.SignalKind{
		"N1": rules.SignalInvalid, "N2": rules.SignalRefused,
	} {
		a := Decode(&wire.Signals{TCString: vectors(t)[name]})
		if got := a.Explain(p, p.Permission("ads"), june2026); got.Kind != want {
			t.Errorf("string %s: Explain(ads) = %+v, want kind %d", name, got, want)
		}
	}
}

// TestPublisher uses TC string N6, which grants the publisher purposes 1, 5 and 6 by consent, and
// purposes 2 and 8 by legitimate interest.
func TestPublisher(t *testing.T) {
	p := newPolicy(t, `
tcf: {publisher: true}
purposes:
  content: {bases: [consent], tcf: [1, 5, 6]}
  profiles: {bases: [consent], tcf: [1, 5, 6, 8]}
  reports: {bases: [legitimate_interest], tcf: [8]}
  ads: {bases: [consent], tcf: [1, 3]}
`)
	n6 := vectors(t)["N6"]
	withoutPublisher, _, _ := strings.Cut(n6, ".cY")
	for name, want := range map[string][2]rules.SignalKind{
		"content":  {rules.SignalGiven, rules.SignalInvalid},
		"profiles": {rules.SignalRefused, rules.SignalInvalid},
		"reports":  {rules.SignalNone, rules.SignalInvalid},
		"ads":      {rules.SignalRefused, rules.SignalInvalid},
	} {
		for i, text := range []string{n6, withoutPublisher} {
			a := Decode(&wire.Signals{TCString: text})
			if got := a.For(p, p.Permission(name), june2026); got.Kind != want[i] {
				t.Errorf("For(%s) with TC string %s = %+v, want kind %d", name, text, got, want[i])
			}
			checkExplained(t, &a, p, p.Permission(name), june2026)
		}
	}
}

// TestOneTreatment checks that purpose 1 is denied if the person wasn't asked about it, regardless
// of the string's consent bits.
func TestOneTreatment(t *testing.T) {
	const oneTreatmentAt = 200
	a := Decode(&wire.Signals{TCString: flip(vectors(t)["N1"], oneTreatmentAt)})
	p := newPolicy(t, adPolicy)
	for name, want := range map[string]rules.SignalKind{
		"ads": rules.SignalRefused, "both": rules.SignalGiven,
	} {
		if got := a.Explain(p, p.Permission(name), june2026); got.Kind != want {
			t.Errorf("Explain(%s) = %+v, want kind %d", name, got, want)
		}
	}
}

// TestAnswered checks that Answered reports a refusal only if the person refused, and that such a
// refusal takes precedence over a publisher restriction.
func TestAnswered(t *testing.T) {
	const consentsAt, oneTreatmentAt = 152, 200
	texts := vectors(t)
	p := newPolicy(t, adPolicy)
	for _, tt := range []struct {
		name, text string
		want       rules.SignalKind
	}{
		{"agreed", texts["N1"], rules.SignalGiven},
		{"refused", texts["N2"], rules.SignalRefused},
		{"forbidden by the publisher", texts["N5"], rules.SignalNone},
		{"forbidden, and refused", flip(texts["N5"], consentsAt+4-1), rules.SignalRefused},
		{"purpose 1 wasn't asked", flip(texts["N1"], oneTreatmentAt), rules.SignalNone},
		{"purpose 1 wasn't asked, and 3 was refused",
			flip(flip(texts["N1"], oneTreatmentAt), consentsAt+3-1), rules.SignalRefused},
		{"cut", "C", rules.SignalInvalid},
	} {
		a := Decode(&wire.Signals{TCString: tt.text})
		if got := a.Answered(p, p.Permission("ads"), june2026); got.Kind != tt.want ||
			(got.Why == "") != (got.Kind == rules.SignalNone) {
			t.Errorf("%s: Answered(ads) = %+v, want kind %d and a reason unless the kind is "+
				"SignalNone", tt.name, got, tt.want)
		}
	}
}

// flip inverts one bit of a base64url string.
func flip(text string, at int) string {
	const alphabet, bits = "ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789-_", 6
	i := at / bits
	changed := strings.IndexByte(alphabet, text[i]) ^ 1<<(bits-1-at%bits)
	return text[:i] + alphabet[changed:changed+1] + text[i+1:]
}

// TestCanada uses strings from the IAB's library. TCF Canada has no purpose 1.
func TestCanada(t *testing.T) {
	p := newPolicy(t, adPolicy+"  statistics: {bases: [legitimate_interest], tcf: [7]}\n")
	const none, objected = rules.SignalNone, rules.SignalObjected
	for name, tt := range map[string]struct {
		section string
		want    [4]rules.SignalKind // ads, sale, statistics, newsletter
	}{
		"agreed to all purposes and the vendor": {
			"BQlH_MAQlH_MAAAAAAENAACAAP_AAAAAAAXnACVklGAAAAA", [4]rules.SignalKind{},
		},
		"refused the vendor": {
			"BQlH_MAQlH_MAAAAAAENAACAAP_AAAAAAAAAYABAAAAAA",
			[4]rules.SignalKind{objected, objected, objected, none},
		},
		"objected to all but statistics": {
			"BQlH_MAQlH_MAAAAAAENAACAAAAAAAQAAAAAAvOACgCYAAA",
			[4]rules.SignalKind{objected, objected, none, none},
		},
		"refused everything": {
			"BQlH_MAQlH_MAAAAAAENAACAAAAAAAAAAAAAAAAAAA",
			[4]rules.SignalKind{objected, objected, objected, none},
		},
		"cut": {
			"BQlH_MAQlH_MAAAAAAENAACAAP_AAAAAAAXnAC",
			[4]rules.SignalKind{objected, objected, objected, none},
		},
	} {
		a := Decode(&wire.Signals{GPP: "DBABDA~" + tt.section + ".YAAAAAAAAAA"})
		for i, of := range []string{"ads", "sale", "statistics", "newsletter"} {
			if got := a.For(p, p.Permission(of), june2026); got.Kind != tt.want[i] {
				t.Errorf("%s: For(%s) = %+v, want kind %d", name, of, got, tt.want[i])
			}
		}
	}
}

// TestIgnored checks that ExplainIgnored reports a signal only if the policy doesn't configure it
// for the purpose.
func TestIgnored(t *testing.T) {
	const gpc = "Global Privacy Control, because the purpose has no gpc: objection"
	p, agreed := newPolicy(t, adPolicy), vectors(t)["N1"]
	for _, tt := range []struct {
		r          wire.Signals
		permission string
		want       string
	}{
		{wire.Signals{GPC: true}, "newsletter", gpc},
		{wire.Signals{GPC: true}, "ads", gpc},
		{wire.Signals{GPC: true}, "sale", ""},
		{wire.Signals{TCString: agreed}, "ads", ""},
		{wire.Signals{TCString: agreed}, "sale", "the consent string, because the purpose has no tcf"},
		{wire.Signals{GPP: "DBABLA~" + usOptOut}, "sale", ""},
		{wire.Signals{GPP: "DBABLA~" + usOptOut, GPC: true}, "newsletter",
			gpc + "; the GPP string, because the purpose has neither tcf nor gpc: objection"},
		{wire.Signals{}, "newsletter", ""},
	} {
		a := Decode(&tt.r)
		if got := a.ExplainIgnored(p, p.Permission(tt.permission)); got != tt.want {
			t.Errorf("signals %+v: ExplainIgnored(%s) = %q, want %q",
				tt.r, tt.permission, got, tt.want)
		}
	}
}

func TestExplainReasons(t *testing.T) {
	texts := vectors(t)
	p := newPolicy(t, adPolicy)
	for _, tt := range []struct {
		r          wire.Signals
		permission string
		want       string
	}{
		{wire.Signals{TCString: texts["N1"]}, "ads", "the consent string grants consent"},
		{wire.Signals{TCString: texts["N1"]}, "reports",
			"the consent string has no objection, but no consent either"},
		{wire.Signals{TCString: texts["N2"]}, "ads", "the person refused purpose 1, or wasn't asked"},
		{wire.Signals{TCString: texts["N3"]}, "ads",
			"the person agreed to purpose 1, but not to vendor 755"},
		{wire.Signals{TCString: texts["N4"]}, "ads", "vendor 755 wasn't shown to the person"},
		{wire.Signals{TCString: texts["N5"]}, "ads",
			"the publisher doesn't allow vendor 755 to use purpose 4"},
		{wire.Signals{TCString: "C"}, "ads", "the consent string is truncated"},
		{wire.Signals{GPC: true}, "sale", "the browser sent Global Privacy Control"},
		{wire.Signals{GPP: "DBABLA~" + usOptOut}, "sale", "section 7 of the GPP string has an opt-out"},
		{wire.Signals{GPP: "DBABLA~B"}, "sale",
			"section 7 of the GPP string: the consent string is truncated"},
		{wire.Signals{GPP: "DBABLA~" + usNothing, GPPSID: []int32{2}}, "ads",
			"section 2 (EU) is listed in gpp_sid, but missing from the GPP string"},
		{wire.Signals{GPP: "DBABLA~" + usNothing, GPPSID: []int32{9, 8}}, "sale",
			"section 8 of the GPP string: listed in gpp_sid, but missing from the GPP string"},
		{wire.Signals{}, "ads", ""},
	} {
		a := Decode(&tt.r)
		if got := a.Explain(p, p.Permission(tt.permission), june2026).Why; got != tt.want {
			t.Errorf("signals %+v: Explain(%s).Why = %q, want %q",
				tt.r, tt.permission, got, tt.want)
		}
	}
}

// TestManySectionsAreQuick checks that decoding time barely grows with the number of sections. An 8
// KiB string can have thousands of sections, and a request can list millions of section ids.
func TestManySectionsAreQuick(t *testing.T) {
	const sections1To5001 = "DBAB6RSM"
	decode := func(gpp string) (least time.Duration) {
		r := wire.Signals{GPP: gpp, GPPSID: slices.Repeat([]int32{9999}, 2e6)}
		least = time.Hour
		for range 10 { // some runs may be preempted on a busy machine
			began := time.Now()
			if a := Decode(&r); a.gppErr != nil {
				t.Fatal(a.gppErr)
			}
			least = min(least, time.Since(began))
		}
		return least
	}
	one, all := decode("DBABLA~"+usNothing), decode(sections1To5001+strings.Repeat("~", 5001))
	if all > 100*one+time.Millisecond {
		t.Errorf("Decode() took %s for 5001 sections and %s for one, want at most 100 times "+
			"as long", all, one)
	}
}

// TestAllocatesNothing checks that the hot path doesn't allocate.
func TestAllocatesNothing(t *testing.T) {
	p, texts := newPolicy(t, adPolicy), vectors(t)
	gpp := "DBACMMA~" + texts["N1"] + "~" + usOptOut
	for name, r := range map[string]*wire.Signals{
		"a TC string": {TCString: texts["N5"]},
		"GPP":         {GPP: gpp, GPPSID: []int32{2, 7}, GPC: true},
		"unreadable":  {TCString: "?", GPP: "?"},
	} {
		allocations := testing.AllocsPerRun(100, func() {
			a := Decode(r)
			for i := range p.Permissions {
				a.For(p, &p.Permissions[i], june2026)
			}
		})
		if allocations != 0 {
			t.Errorf("%s: got %v allocations, want 0", name, allocations)
		}
	}
}

func BenchmarkSignals(b *testing.B) {
	p, r := newPolicy(b, adPolicy), &wire.Signals{TCString: vectors(b)["N5"]}
	ads := p.Permission("ads")
	b.ReportAllocs()
	for b.Loop() {
		a := Decode(r)
		a.For(p, ads, june2026)
	}
}

// FuzzDecode decodes arbitrary strings. Explain must agree with For, and a malformed string must
// never grant consent.
func FuzzDecode(f *testing.F) {
	p := newPolicy(f, adPolicy)
	for _, text := range vectors(f) {
		f.Add(text, "", int32(0))
		f.Add("", "DBACMMA~"+text+"~"+usOptOut, int32(7))
	}
	f.Add("", "DBABEYA~YBABY.AhVQ.QA", int32(24))
	f.Fuzz(func(t *testing.T, tc, gpp string, sid int32) {
		r := wire.Signals{TCString: tc, GPP: gpp}
		if sid != 0 {
			r.GPPSID = []int32{sid}
		}
		a := Decode(&r)
		for i := range p.Permissions {
			one := &p.Permissions[i]
			checkExplained(t, &a, p, one, june2026)
			signal := a.For(p, one, june2026)
			if signal.Kind == rules.SignalGiven && (a.tc.err != nil ||
				signal.At == 0 || signal.At > consent.TimeOf(june2026) || one.TCF == 0) {
				t.Fatalf("signals %+v: For(%s) = %+v, want SignalGiven only for a valid TC string "+
					"and TCF purpose", r, one.Name, signal)
			}
		}
		r.Vendors = []uint32{2, 755, 800, lastVendor}
		for i := range p.Permissions {
			checkVendors(t, &r, p, &p.Permissions[i], june2026)
		}
	})
}
