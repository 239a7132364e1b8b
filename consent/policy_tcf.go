package consent

import (
	"strconv"
	"strings"

	"go.yaml.in/yaml/v3"
)

// The purposes of the IAB's framework. Sets have bit 1 for purpose 1, and so on.
const (
	iabPurposeCount = 11
	maxVendor       = 1<<16 - 1

	storeOnDevice uint32 = 1 << 1
	// needConsent are the purposes that can't rest on legitimate interest since TCF 2.2.
	needConsent = storeOnDevice | 1<<3 | 1<<4 | 1<<5 | 1<<6
)

// purposesText returns the purposes of a set, as "purposes 3, 4".
func purposesText(set uint32) string {
	var numbers []string
	for purpose := 1; purpose <= iabPurposeCount; purpose++ {
		if set>>purpose&1 == 1 {
			numbers = append(numbers, strconv.Itoa(purpose))
		}
	}
	if len(numbers) == 1 {
		return "purpose " + numbers[0]
	}
	return "purposes " + join(numbers)
}

func (p *policyParser) iabPurposes(n node) (set uint32, ok bool) {
	if n.Kind != yaml.SequenceNode {
		p.Add(n, "expected numbers of the IAB's purposes, found %s: write them as [1, 3, "+
			"4]", n.Describe())
		return 0, false
	}
	ok = p.NotEmpty(n)
	for _, item := range n.Items() {
		purpose, valid := p.Integer(item, 1, iabPurposeCount)
		if valid && set>>purpose&1 == 1 {
			p.Add(item, "%d is listed twice: keep it once", purpose)
			valid = false
		}
		ok = ok && valid
		set |= 1 << purpose
	}
	return set, ok
}

// registration reads the tenant's registration in the framework. It reports whether it could be
// read, and has no contradictions.
func (p *policyParser) registration(n node) bool {
	r, set := &p.policy.TCF, map[string]node{}
	known := keys{
		"consent":  into(&r.Consent, p.iabPurposes),
		"interest": into(&r.Interest, p.iabPurposes),
		"flexible": into(&r.Flexible, p.iabPurposes),
	}.Noting(set)
	known["publisher"] = into(&r.Publisher, p.Boolean)
	known["vendor"] = integer(p, &r.Vendor, 1, maxVendor)
	if !p.Object(n, known) {
		return false
	}
	before := len(p.Faults)
	switch { // no entry of the Global Vendor List can have these
	case r.Vendor != 0 && r.Publisher:
		p.Add(n, "a tenant is a vendor or the publisher, not both: keep one, and use another "+
			"tenant for the other")
		return false
	case r.Vendor == 0 && !r.Publisher:
		p.Add(n, "it isn't clear whose answers to read from a consent string: write vendor with "+
			"your id in the Global Vendor List, or publisher: true")
		return false
	case r.Publisher:
		for key, at := range set {
			p.Add(at, "a publisher registers no purposes: leave %s out", key)
		}
		return len(set) == 0
	case r.Consent|r.Interest == 0:
		p.Add(n, "vendor %d has no purposes: list those of its registration under consent and "+
			"interest", r.Vendor)
	}
	for _, wrong := range []struct {
		key, format string
		purposes    uint32
	}{
		{"interest", "legitimate interest isn't allowed for %s since TCF 2.2: move it to consent",
			r.Interest & needConsent},
		{"interest", "consent lists %s too: keep it only where the vendor is registered",
			r.Interest & r.Consent &^ needConsent},
		{"flexible", "neither consent nor interest lists %s: add it there, or remove it here",
			r.Flexible &^ (r.Consent | r.Interest)},
		{"flexible", "only consent is allowed for %s: remove it here",
			r.Flexible & (r.Consent | r.Interest) & needConsent},
	} {
		if wrong.purposes != 0 {
			p.Add(set[wrong.key], wrong.format, purposesText(wrong.purposes))
		}
	}
	return len(p.Faults) == before
}

// The meanings of Global Privacy Control.
const gpcObjection, gpcIgnore = "objection", "ignore"

// checkSignals refuses a permission that can't follow the signals of a request.
func (p *policyParser) checkSignals(d *draft) {
	var names []string
	for _, b := range d.Bases {
		if !isOpenToDenials(b) {
			names = append(names, b.String())
		}
	}
	closed := strings.Join(names, " and ")
	if d.HonoursGPC && closed != "" {
		p.Add(d.at("gpc"), "%s rests on %s too, to which people can't object: remove that basis, "+
			"or write gpc: ignore", d.Name, closed)
	}
	if d.TCF == 0 || p.tcfInvalid {
		return
	}
	refuse := func(isBroken bool, reason string) {
		if isBroken {
			p.Add(d.at("tcf"), "%s can't use consent strings: %s", d.Name, reason)
		}
	}
	r := &p.policy.TCF
	isVendor, isRegistered := r.Vendor != 0, *r != (TCF{})
	onConsent, onInterest := d.HasBasis(BasisConsent), d.HasBasis(BasisLegitimateInterest)
	missing, asked := d.TCF&^(r.Consent|r.Interest), r.Consent
	if r.Publisher {
		asked = needConsent
	}
	refuse(!isRegistered, "it isn't clear whose answers to read from them: write tcf at the top, "+
		"with vendor or publisher")
	refuse(isVendor && missing != 0, "vendor "+strconv.Itoa(r.Vendor)+" isn't registered for "+
		purposesText(missing)+": remove it, or complete tcf at the top")
	refuse(!onConsent && !onInterest, "they only apply to consent and legitimate_interest: list "+
		"one of these bases, or remove tcf")
	// An ALLOW on such a basis would outlast an opt-out in the string.
	refuse((onConsent || onInterest) && closed != "", `an opt-out in them has no effect on `+closed+
		": remove that basis, or tcf")
	refuse(isVendor && onConsent && d.TCF&asked == 0, // a publisher may ask for any
		"dialogs never ask for consent to "+purposesText(d.TCF)+": list legitimate_interest "+
			"in place of consent, or another purpose of the IAB")
	// Without a string, it would allow what nobody has agreed to.
	refuse(onInterest && d.TCF&asked != 0, "legitimate_interest isn't allowed for "+
		purposesText(d.TCF&asked)+": remove one of the two")
	refuse(d.NeedsDeviceConsent() && d.TCF&storeOnDevice == 0, // Sec. 25 TDDDG
		"terminal_equipment needs the consent to purpose 1, access to devices: add 1")
	refuse(d.Kind.reachesPeople(), "they are about pages and apps, and "+d.Kind.String()+" needs "+
		"a consent of its own: write tcf only at other channels")
	key, such := "", "explicit" // what the answer to a dialog never is
	switch {
	case d.DoubleOptIn:
		key, such = "double_opt_in", "confirmed"
	case d.SpecialCategory:
		key = "special_category"
	case d.SignificantDecision:
		key = "significant_decision"
	}
	refuse(key != "" && onConsent, "their consent is never "+such+", as "+key+" requires: remove "+
		"one of the two")
}
