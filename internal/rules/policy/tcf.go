package policy

import (
	"slices"
	"strconv"
	"strings"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/vendorlines"
	"github.com/consentd/consentd/internal/rules/version"
	"go.yaml.in/yaml/v3"
)

// TCF limits and purpose sets. In a set, bit n represents purpose n.
const (
	iabPurposeCount = vendorlines.LastPurpose
	maxVendor       = vendorlines.LastVendor

	storeOnDevice uint32 = 1 << 1
	// needConsent is the set of purposes for which TCF 2.2 disallows legitimate interest.
	needConsent = storeOnDevice | 1<<3 | 1<<4 | 1<<5 | 1<<6
)

// purposesText formats a set of purposes, such as "purposes 3, 4".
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

// iabPurposes parses a list of TCF purposes into a bitmask.
func (p *parser) iabPurposes(n node) (set uint32, ok bool) {
	if n.Kind != yaml.SequenceNode {
		p.Add(n, "expected a list of TCF purposes, found %s: use numbers, such as [1, 3, 4]",
			n.Describe())
		return 0, false
	}

	ok = p.NotEmpty(n)
	for _, item := range n.Items() {
		purpose, valid := p.Integer(item, 1, iabPurposeCount)
		if valid && set>>purpose&1 == 1 {
			p.Add(item, "duplicate purpose %d: remove it", purpose)
			valid = false
		}
		ok = ok && valid
		set |= 1 << purpose
	}
	return set, ok
}

// registration parses the tenant's TCF registration, and reports whether it is valid.
func (p *parser) registration(n node) bool {
	tcf := &p.policy.TCF
	lists := map[string]node{} // the purpose lists that the document sets
	known := keys{
		"consent":  into(&tcf.Consent, p.iabPurposes),
		"interest": into(&tcf.Interest, p.iabPurposes),
		"flexible": into(&tcf.Flexible, p.iabPurposes),
	}.Noting(lists)
	known["publisher"] = into(&tcf.Publisher, p.Boolean)
	known["vendor"] = integer(p, &tcf.Vendor, 1, maxVendor)

	// An error in another vendor's entry doesn't invalidate the tenant's registration.
	var vendorsKey node
	p.addKeysSince(version.LinkedReplayRules, known, keys{"vendors": func(key, value node) bool {
		vendorsKey = key
		p.vendors(value)
		return true
	}})
	if !p.Object(n, known) {
		return false
	}

	faultsBefore := len(p.Faults)
	switch {
	case tcf.Vendor != 0 && tcf.Publisher:
		p.Add(n, "vendor and publisher are mutually exclusive: remove one, or use a separate "+
			"tenant for each")
		return false
	case tcf.Vendor == 0 && !tcf.Publisher:
		p.Add(n, "missing vendor or publisher: set vendor to your id in the Global Vendor List, "+
			"or set publisher: true")
		return false
	case tcf.Publisher:
		for key, at := range lists {
			p.Add(at, "publishers don't register purposes: remove %s", key)
		}
		return len(lists) == 0
	}

	if tcf.Consent|tcf.Interest == 0 {
		p.Add(n, "vendor %d has no purposes: list its registered purposes under consent and "+
			"interest", tcf.Vendor)
	}
	p.checkRegisteredBases(tcf, lists)
	p.compareOwnEntry(vendorsKey)
	return len(p.Faults) == faultsBefore
}

// checkRegisteredBases rejects combinations of purposes and bases that the Global Vendor List
// doesn't permit.
func (p *parser) checkRegisteredBases(tcf *TCF, lists map[string]node) {
	registered := tcf.Consent | tcf.Interest

	// Report each invalid purpose at most once per list.
	refuse := func(key string, wrong uint32, format string) {
		if wrong != 0 {
			p.Add(lists[key], format, purposesText(wrong))
		}
	}
	refuse("interest", tcf.Interest&needConsent,
		"legitimate interest isn't allowed for %s since TCF 2.2: move it to consent")
	refuse("interest", tcf.Interest&tcf.Consent&^needConsent,
		"both consent and interest list %s: keep only the basis that the vendor registered")
	refuse("flexible", tcf.Flexible&^registered,
		"neither consent nor interest lists %s: add it there, or remove it here")
	refuse("flexible", tcf.Flexible&registered&needConsent,
		"only consent is allowed for %s: remove it here")
}

// The values of the gpc key.
const gpcObjection, gpcIgnore = "objection", "ignore"

// checkSignals rejects tcf and gpc settings that the permission can't honor.
func (p *parser) checkSignals(d *draft) {
	// The default is never an error, because a document that was once accepted must remain valid.
	setsObjection := d.HonoursGPC && !d.GPCByDefault
	if unobjectable := d.unobjectableBases(); setsObjection && unobjectable != "" {
		p.Add(d.at("gpc"), "%s is based on %s, which people can't object to: remove that basis, "+
			"or set gpc: ignore", d.Name, unobjectable)
	}

	// The remaining checks apply to permissions that use consent strings. Skip them if the
	// registration is invalid, to avoid follow-on errors.
	if d.TCF == 0 || p.tcfInvalid {
		return
	}

	tcf := &p.policy.TCF
	for _, reason := range slices.Concat(tcf.basisConflicts(d), d.tcfSettingConflicts()) {
		p.Add(d.at("tcf"), "%s can't use consent strings: %s", d.Name, reason)
	}
}

// unobjectableBases formats the permission's bases that people can't opt out of, or returns "".
func (d *draft) unobjectableBases() string {
	var names []string
	for _, basis := range d.Bases {
		if !IsSubjectToOptOut(basis) {
			names = append(names, basis.String())
		}
	}
	return strings.Join(names, " and ")
}

// basisConflicts describes the conflicts between a permission's purposes and bases and the
// registration.
func (t *TCF) basisConflicts(d *draft) (reasons []string) {
	isVendor := t.Vendor != 0
	if *t == (TCF{}) {
		reasons = append(reasons, "missing TCF registration: add a top-level tcf key with vendor "+
			"or publisher")
	}

	// A vendor must be registered for each TCF purpose that it uses. Publishers don't register
	// purposes.
	if missing := d.TCF &^ (t.Consent | t.Interest); isVendor && missing != 0 {
		reasons = append(reasons, "vendor "+strconv.Itoa(t.Vendor)+" isn't registered for "+
			purposesText(missing)+": remove it, or add it to the top-level tcf key")
	}

	hasConsent := d.HasBasis(consent.BasisConsent)
	hasInterest := d.HasBasis(consent.BasisLegitimateInterest)
	if !hasConsent && !hasInterest {
		reasons = append(reasons, "they only apply to consent and legitimate_interest: list "+
			"one of these bases, or remove tcf")
	} else if unobjectable := d.unobjectableBases(); unobjectable != "" {
		// Reject bases that people can't opt out of, because an opt-out in the consent string would
		// have no effect on them.
		reasons = append(reasons, "an opt-out in a consent string has no effect on "+unobjectable+
			": remove that basis or the tcf key")
	}

	// For a vendor, the registration defines which purposes need consent. A publisher may ask for
	// consent to any purpose, and must do so where the TCF requires it.
	needingConsent := d.TCF & t.Consent
	if t.Publisher {
		needingConsent = d.TCF & needConsent
	}
	if isVendor && hasConsent && needingConsent == 0 {
		reasons = append(reasons, "CMPs never ask for consent to "+purposesText(d.TCF)+
			": list legitimate_interest instead of consent, or use another TCF purpose")
	}
	if hasInterest && needingConsent != 0 {
		// Reject the basis. Otherwise a check without a consent string would fall back to
		// legitimate interest for a purpose that requires consent.
		reasons = append(reasons, "legitimate_interest isn't allowed for "+
			purposesText(needingConsent)+": remove the basis, or change tcf")
	}
	return reasons
}

// tcfSettingConflicts describes the permission's requirements that a consent string can't meet.
func (d *draft) tcfSettingConflicts() (reasons []string) {
	// Device access requires consent (Sec. 25 TDDDG), which the TCF collects as purpose 1.
	if d.NeedsDeviceConsent() && d.TCF&storeOnDevice == 0 {
		reasons = append(reasons,
			"terminal_equipment requires consent to purpose 1 (device access): add 1 to tcf")
	}
	if d.Kind.IsOutbound() {
		reasons = append(reasons, "they only cover websites and "+
			"apps, and "+d.Kind.String()+" needs "+
			"separate consent: remove tcf from this channel")
	}

	// A consent banner provides neither double opt-in nor explicit consent. Requiring either is a
	// conflict only if consent is one of the permission's bases. Otherwise the TC string is used
	// for legitimate interest, which checkBases has already validated.
	var key, demand string
	switch {
	case d.DoubleOptIn:
		key, demand = "double_opt_in", "confirmed"
	case d.SpecialCategory:
		key, demand = "special_category", "explicit"
	case d.SignificantDecision:
		key, demand = "significant_decision", "explicit"
	}
	if key != "" && d.HasBasis(consent.BasisConsent) {
		reasons = append(reasons, key+" requires "+demand+" consent, which the TCF doesn't "+
			"provide: remove tcf or "+key)
	}
	return reasons
}
