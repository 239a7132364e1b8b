// Package privacysignal evaluates a request's privacy signals: TC strings, GPP strings and Global
// Privacy Control. Replicas, sidecars and the SDK share it, so that their decisions agree.
package privacysignal

import (
	"cmp"
	"errors"
	"math/bits"
	"slices"
	"time"

	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/proto/wire"
	"github.com/consentd/consentd/tcf"
)

// sections is a bit set of GPP section ids. The top bit represents all ids from 63 up, which are
// currently unassigned.
type sections uint64

func sectionsOf(id tcf.Section) sections { return 1 << min(max(id, 0), 63) }

// notApplicable is the gpp_sid value for "no section applies". 0 means that the CMP doesn't know
// yet.
const notApplicable = -1

// inForce returns the GPP sections that apply, and the sections that gpp_sid lists. All sections
// apply if gpp_sid is empty or undetermined, or lists a section in unevaluatedSections.
func inForce(gppSID []int32) (applicable, named sections) {
	isUnknown := len(gppSID) == 0
	for _, id := range gppSID {
		if id > 0 {
			named |= sectionsOf(tcf.Section(id))
		}
		if id != notApplicable && (id <= 0 || unevaluatedSections.has(tcf.Section(id))) {
			isUnknown = true
		}
	}

	if isUnknown {
		return ^sections(0), named
	}
	return named, named
}

func (s sections) has(id tcf.Section) bool { return s&sectionsOf(id) != 0 }

// Answers holds a request's decoded privacy signals. It references the request's strings, and isn't
// safe for concurrent use.
type Answers struct {
	tc tcString // from the tc_string field, or else from the GPP string
	// inGPP is the GPP string's TC section, if it differs from the tc_string field. Only its
	// opt-outs apply.
	inGPP tcString

	tcField wire.SignalSet // the field that tc comes from

	gppErr    error
	optOut    tcf.Section // first applicable section that is malformed or has an opt-out
	optOutErr error
	hasUS     bool        // a US section applies
	doNotSell tcf.Section // first applicable section with an advertising opt-out
	hasCanada bool
	canada    tcf.Canada

	noSectionApplies bool // gpp_sid is -1

	gpc bool

	vendors vendorList // empty unless the request lists vendors
}

// Decode parses a request's privacy signals. A malformed consent string results in a denial. Decode
// doesn't allocate unless the request's vendors are unsorted.
func Decode(s *wire.Signals) (a Answers) {
	a.Decode(s)
	return a
}

// Decode decodes s in place, which avoids a copy. The receiver must be the zero value.
func (a *Answers) Decode(s *wire.Signals) {
	a.readStrings(s)
	if len(s.Vendors) == 0 {
		return
	}

	ids := s.Vendors
	for i := range ids[1:] {
		if ids[i] >= ids[i+1] {
			ids = slices.Clone(ids)
			slices.Sort(ids)
			ids = slices.Compact(ids)
			break
		}
	}

	a.vendors.ids = ids
	if a.tc.given && a.tc.err == nil {
		a.vendors.tc = a.tc.Vendors(ids)
	}
	if a.inGPP.given && a.inGPP.err == nil {
		a.vendors.inGPP = a.inGPP.Vendors(ids)
	}
}

// readStrings reads the TC string, and the sections of the GPP string that are in force.
func (a *Answers) readStrings(r *wire.Signals) {
	a.gpc = r.GPC
	a.tcField = wire.SignalGPP
	if r.TCString != "" {
		a.tcField = wire.SignalTCString
		a.tc.parse(r.TCString)
	}

	applicable, missing := inForce(r.GPPSID)
	if applicable == 0 {
		a.noSectionApplies = true
		return
	}

	var gpp tcf.GPP
	if r.GPP == "" {
		// A missing EU section isn't an error here, because the tc_string field can replace it. If
		// that is empty too, the stored record decides. Any other missing section causes a denial.
		missing &^= sectionsOf(tcf.SectionEU)
	} else {
		gpp, a.gppErr = tcf.ParseGPP(r.GPP)
		if a.gppErr != nil {
			return
		}
	}

	for id, text := range gpp.Sections {
		missing &^= sectionsOf(id)
		if applicable.has(id) {
			a.readSection(id, text, r.TCString)
		}
	}
	a.addMissing(missing)
}

// readSection reads a section of the GPP string, and skips sections without user choices.
// ownTCString is the request's tc_string field.
func (a *Answers) readSection(id tcf.Section, text, ownTCString string) {
	switch {
	case id == tcf.SectionEU && ownTCString == "":
		a.tc.parse(text)
	case id == tcf.SectionEU && ownTCString != text:
		a.inGPP.parse(text)
	case id == tcf.SectionCanada:
		var err error
		if a.canada, err = tcf.ParseCanada(text); err != nil {
			a.addOptOut(id, err)
		}
		a.hasCanada = err == nil
	case id >= tcf.SectionUSPrivacy:
		a.readUSSection(id, text)
	}
}

// addMissing marks sections listed in gpp_sid but absent from the GPP string as unreadable, because
// they may have contained an opt-out. A separate TC string substitutes for the EU section.
func (a *Answers) addMissing(missing sections) {
	if missing.has(tcf.SectionEU) && !a.tc.given {
		a.tc = tcString{given: true, err: errMissingEU}
	}

	missing &^= unevaluatedSections | sectionsOf(tcf.SectionEU)
	if missing != 0 {
		first := tcf.Section(bits.TrailingZeros64(uint64(missing)))
		a.addOptOut(first, errMissing)
	}
}

func (a *Answers) readUSSection(id tcf.Section, text string) {
	a.hasUS = true
	optOuts, err := tcf.ParseOptOuts(id, text)
	if err != nil || optOuts.Any() {
		a.addOptOut(id, err)
	}

	// Only these fields count as an objection to ads. Other opt-outs deny just this request.
	objects := optOuts.Sale || optOuts.Sharing || optOuts.TargetedAds || optOuts.GPC
	if err == nil && objects && a.doNotSell == 0 {
		a.doNotSell = id
	}
}

// Errors for sections that apply, but are missing from the GPP string.
var (
	errMissing   = errors.New("listed in gpp_sid, but missing from the GPP string")
	errMissingEU = errors.New("section 2 (EU) is listed in gpp_sid, but missing from the GPP " +
		"string")
)

// unevaluatedSections are the sections that aren't evaluated: TCF v1, the header, and signal
// integrity.
const unevaluatedSections sections = 1<<1 | 1<<3 | 1<<4

// tcString is a decoded TC string. The zero value means that the string is absent.
type tcString struct {
	tcf.Consent
	err   error
	given bool
	dates dates
}

// dates caches a TC string's timestamps, and its validity at a given time. They are needed for
// every vendor and permission in a request, and calendar arithmetic is slow.
type dates struct {
	areKnown        bool
	now             time.Time
	updated, expiry time.Time
	invalid         error
}

func (s *tcString) datesAt(now time.Time) *dates {
	if d := &s.dates; !d.areKnown || !d.now.Equal(now) {
		*d = dates{true, now, s.Updated(), s.Expiry(), s.Valid(now)}
	}
	return &s.dates
}

func (s *tcString) parse(text string) {
	s.given = true
	s.Consent, s.err = tcf.Parse(text)
}

func (a *Answers) addOptOut(id tcf.Section, err error) {
	if a.optOut == 0 {
		a.optOut = id
		a.optOutErr = err
	}
}

// For returns the signal that applies to the permission at the given time. It doesn't allocate.
func (a *Answers) For(
	p *policy.Policy, permission *policy.Permission, now time.Time,
) rules.Signal {
	return a.findOwn(p, permission, now).signal
}

// Explain is like For, but also sets the signal's explanation.
func (a *Answers) Explain(
	p *policy.Policy, permission *policy.Permission, now time.Time,
) rules.Signal {
	f := a.findOwn(p, permission, now)
	f.signal.Why = f.describe(&p.TCF)
	return f.signal
}

// findOwn returns the verdict for the policy's own TCF vendor or publisher.
func (a *Answers) findOwn(
	p *policy.Policy, permission *policy.Permission, now time.Time,
) verdict {
	if refusal := a.findRefusedSibling(p, permission); refusal.denies() {
		return refusal
	}
	return a.findOwnVendor(p, permission, now)
}

// findOwnVendor returns the verdict for the tenant's own TCF vendor id, tcf.vendor in the policy.
// If tcf.vendors lists that vendor, it also denies purposes that the vendor registered only after
// the Global Vendor List version in the TC string.
func (a *Answers) findOwnVendor(
	p *policy.Policy, permission *policy.Permission, now time.Time,
) verdict {
	answer := a.find(&p.TCF, permission, now)
	if answer.denies() || permission.TCF == 0 || p.Vendors == nil {
		return answer
	}

	entry, _ := p.Vendors.Lookup(p.TCF.Vendor)
	entry.Vendor = tcf.Vendor{
		ID:       p.TCF.Vendor,
		Consent:  tcf.Purposes(p.TCF.Consent),
		Interest: tcf.Purposes(p.TCF.Interest),
		Flexible: tcf.Purposes(p.TCF.Flexible),
	}
	return a.withoutLaterGains(answer, &entry, permission)
}

// findRefusedSibling looks in the TC string for a refusal of the same purpose on another channel.
// It applies to non-TCF permissions that such a refusal would deny if it were recorded. For
// example, Anna clicks "reject all" in Europe, and must stay denied if the site later mistakes her
// for a US visitor, whose ads need no consent.
func (a *Answers) findRefusedSibling(p *policy.Policy, permission *policy.Permission) verdict {
	advertisesWithoutConsent := len(permission.SameAddress) > 0
	if !a.tc.given || permission.TCF != 0 || !advertisesWithoutConsent {
		return verdict{}
	}

	for i := range p.Permissions {
		sibling := &p.Permissions[i]
		if sibling.PurposeID != permission.PurposeID || sibling.Kind != permission.Kind {
			continue
		}
		f := a.findInTCStrings(&p.TCF, sibling, anyTime)
		if f.signal.Kind == rules.SignalRefused && f.isPersonal() {
			return f
		}
	}
	return verdict{}
}

// anyTime is a placeholder time for looking up refusals, which apply at any age.
var anyTime time.Time

// find evaluates all of the request's signals for a permission and a TCF registration. Denials take
// precedence.
func (a *Answers) find(r *policy.TCF, permission *policy.Permission, now time.Time) verdict {
	readsOptOuts := readsOptOuts(permission)
	if !readsOptOuts && !permission.NeedsDeviceConsent() {
		return verdict{}
	}

	answer := a.findInTCStrings(r, permission, now)
	if answer.signal.Kind == rules.SignalRefused {
		return answer
	}

	if readsOptOuts {
		if f := a.findCommonObjection(permission); f.cause != noCause {
			return f
		}
		if a.hasCanada && !a.isAllowedInCanada(r, permission) {
			return verdict{
				signal:  rules.Signal{Kind: rules.SignalObjected},
				cause:   optedOut,
				section: tcf.SectionCanada,
			}
		}
	}

	if a.gppErr != nil {
		return verdict{
			signal: rules.Signal{Kind: rules.SignalInvalid},
			cause:  unreadable,
			err:    a.gppErr,
		}
	}
	return answer
}

// readsOptOuts reports whether opt-outs in a GPP string's Canadian and US sections apply to a
// permission.
func readsOptOuts(permission *policy.Permission) bool {
	return permission.TCF != 0 || permission.HonoursGPC
}

// findInTCStrings returns the TC string's verdict, unless the GPP string embeds a different TC
// string with a stronger denial.
func (a *Answers) findInTCStrings(
	r *policy.TCF, permission *policy.Permission, now time.Time,
) verdict {
	answer := a.tc.find(r, permission, now)
	if !a.inGPP.given {
		return answer
	}

	other := a.inGPP.find(r, permission, now)
	if other.denies() && other.rank() > answer.rank() {
		return other
	}
	return answer
}

// isAllowedInCanada reports whether the Canadian section allows all purposes of a permission.
func (a *Answers) isAllowedInCanada(r *policy.TCF, permission *policy.Permission) bool {
	purposes := cmp.Or(tcf.Purposes(permission.TCF), adsByProfile)
	for purpose := range (purposes &^ notInCanada).All {
		allowed := a.canada.Express(purpose) || a.canada.Implied(purpose)
		if r.Vendor != 0 {
			allowed = a.canada.Allows(r.Vendor, purpose)
		}
		if !allowed {
			return false
		}
	}
	return true
}

// adsByProfile is the bitmask of the ad profiling purposes. The Canadian section must allow them if
// a permission declares no TCF purposes of its own.
const adsByProfile = 1<<3 | 1<<4

// notInCanada is the bit for purpose 1, which TCF Canada doesn't define.
const notInCanada = 1 << 1

// findCommonObjection returns the objection that holds for every vendor.
func (a *Answers) findCommonObjection(permission *policy.Permission) verdict {
	objected := rules.Signal{Kind: rules.SignalObjected}
	switch {
	case a.gpc && permission.HonoursGPC:
		return verdict{signal: objected, cause: privacyControl}
	case a.optOut != 0:
		return verdict{signal: objected, cause: optedOut, section: a.optOut, err: a.optOutErr}
	default:
		return verdict{}
	}
}
