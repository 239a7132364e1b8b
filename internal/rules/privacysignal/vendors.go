package privacysignal

import (
	"fmt"
	"math/bits"
	"slices"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/internal/rules/vendorlines"
	"github.com/consentd/consentd/tcf"
)

const lastVendor = 1<<16 - 1 // the largest id that a consent string can name

// CheckVendors validates a vendor list. It returns the invalid field and a description of the
// problem, or empty strings.
func CheckVendors(ids []uint32) (field, fault string) {
	if len(ids) > tcf.MaxVendors {
		return "signals.vendors", fmt.Sprintf("has %d vendors: must have at most %d", len(ids),
			tcf.MaxVendors)
	}
	for i, id := range ids {
		if id-1 >= lastVendor {
			return fmt.Sprintf("signals.vendors[%d]", i), fmt.Sprintf("is %d: must be a Global "+
				"Vendor List id from 1 to %d", id, lastVendor)
		}
	}
	return "", ""
}

// vendorList holds a request's vendors, and their entries in its TC strings.
type vendorList struct {
	ids       []uint32 // ascending
	tc, inGPP tcf.VendorList
}

const wordBits = 64

// words returns the number of tcf.Positions words in use. Most lists need only one of the 16, so a
// loop over the used words is faster than the tcf.Positions methods.
func (l *vendorList) words() int { return (len(l.ids) + wordBits - 1) / wordBits }

// NamesVendors reports whether the request lists vendors. If so, use DecideVendors.
func (a *Answers) NamesVendors() bool { return a.vendors.ids != nil }

// VendorDecision is the decision for a request that lists vendors. It is an ALLOW only if every
// vendor is allowed. A denial carries one denied vendor's reason and the allowed vendors'
// obligations.
type VendorDecision struct {
	consent.Decision
	Allowed []uint32 // allowed vendor ids in ascending order

	decided verdict
	about   policy.TCF // registration of the vendor that determined the decision
}

// Signal returns the privacy signal, with its explanation, of the vendor that determined the
// decision.
func (d *VendorDecision) Signal() rules.Signal {
	signal := d.decided.signal
	signal.Why = d.decided.describe(&d.about)
	return signal
}

// Reword rewrites the failed conditions of a vendor-specific denial. Their default text blames the
// consent string, which may be valid.
func (d *VendorDecision) Reword(failed []rules.FailedCondition) {
	remedy, advice := d.decided.vendorRemedy(d.about.Vendor)
	if remedy == rules.RemedyNone {
		return
	}

	why := d.decided.describe(&d.about)
	for i := range failed {
		if f := &failed[i]; f.Reason == consent.ReasonSignalInvalid {
			f.Summary, f.Detail = why, why
			f.Remedy, f.Advice = remedy, advice
		}
	}
}

// vendorRemedy returns the remedy for a vendor that is denied in spite of a valid request, or
// RemedyNone for other verdicts.
func (f *verdict) vendorRemedy(vendor int) (rules.Remedy, string) {
	switch {
	case f.cause == unlisted:
		return rules.RemedyMendPolicy, fmt.Sprintf("Add the vendor with 'consentd policy "+
			"vendors POLICY LIST --vendor %d', and apply the policy.", vendor)
	case f.cause == deleted, f.basis == tcf.Unregistered:
		return rules.RemedyDontContact, "Send personal data only to the allowed vendors. If " +
			"the registration has changed, update it with 'consentd policy vendors'."
	case f.cause == registeredLater:
		return rules.RemedyUseAnotherChannel, "Send personal data only to the allowed vendors, " +
			"until your CMP has asked the person again with the current list."
	case f.cause == notAnswered:
		return rules.RemedyAttachProof, "For a permission with tcf, send the TC string. For " +
			"any other, send a GPP string for the US or gpp_sid -1, and no TC string."
	default:
		return rules.RemedyNone, ""
	}
}

// vendorGroup is a group of vendors with the same signal.
type vendorGroup struct {
	vendors tcf.Positions
	verdict verdict
	about   policy.TCF // identifies the group's first vendor in explanations
	isOwn   bool       // the policy's own vendor or publisher, whose denial denies all vendors
}

// DecideVendors decides a permission for each vendor of the request. Vendors with the same signal
// have the same answer, so the record is evaluated at most three times.
//
// If the policy's own vendor is denied, all vendors are, even if the request doesn't list it.
// Disclosing data to other vendors is itself processing (Art. 4(2) GDPR).
func (a *Answers) DecideVendors(
	p *policy.Policy, permission *policy.Permission, r rules.Record, q rules.Question,
	times rules.Interval, latest time.Time,
) (answer VendorDecision) {
	var allowed tcf.Positions
	var obligations consent.Obligations
	var change consent.Time
	rank := rankNoDecision
	isOwnDenied := false
	var d consent.Decision
	isDecided := false

	var groups [3]vendorGroup
	a.groupVendors(&groups, p, permission, latest)
	for i := range groups {
		g := &groups[i]
		_, isNamed := g.vendors.First()
		if !isNamed && !g.isOwn {
			continue
		}

		// Reuse the previous group's decision if the signal is the same, as it usually is for the
		// policy's own vendor and the other allowed vendors.
		if !isDecided || q.Signal != g.verdict.signal {
			q.Signal = g.verdict.signal
			d = rules.DecideWithin(permission, r, q, times)
			isDecided = true
		}
		change = firstChange(change, d.NextChange)
		if d.Allowed && !isNamed {
			continue
		}

		if d.Allowed {
			for i := range a.vendors.words() {
				allowed[i] |= g.vendors[i]
			}
			obligations |= d.Obligations
		} else if g.isOwn {
			isOwnDenied = true
		}
		if is := rankOf(d, g.verdict.signal); is > rank {
			rank = is
			answer = VendorDecision{Decision: d, decided: g.verdict, about: g.about}
		}
	}

	answer.NextChange = firstChange(change, nextDeletion(p, permission, latest))
	if isOwnDenied {
		return answer
	}

	if answer.Allowed = a.vendors.at(&allowed); answer.Allowed != nil {
		answer.Obligations = obligations
	}
	return answer
}

// firstChange returns the earlier of two times, where zero means never.
func firstChange(a, b consent.Time) consent.Time {
	if a == 0 || b == 0 {
		return max(a, b)
	}
	return min(a, b)
}

// nextDeletion returns the next time at which a vendor's deletion from the Global Vendor List may
// affect the permission, or zero.
func nextDeletion(p *policy.Policy, permission *policy.Permission, now time.Time) consent.Time {
	if p.Vendors == nil || permission.TCF == 0 {
		return 0
	}
	if at, found := p.Vendors.NextDeletion(now); found {
		return consent.TimeOf(at)
	}
	return 0
}

// at returns the vendor ids at the given positions, or nil if there are none.
func (l *vendorList) at(positions *tcf.Positions) []uint32 {
	count := positions.Len()
	if count == 0 {
		return nil
	}

	ids, found := l.ids, make([]uint32, count)
	for i, n := 0, 0; n < count; i++ {
		for word := positions[i]; word != 0; word &= word - 1 {
			found[n] = ids[i*wordBits+bits.TrailingZeros64(word)]
			n++
		}
	}
	return found
}

// Precedence for merging the decisions of vendor groups, from lowest to highest. A denial based on
// the stored record ranks highest, because it applies to all vendors.
const (
	rankNoDecision = iota
	rankAllowed
	rankDeniedBySignal
	rankDeniedByRecord
)

func rankOf(d consent.Decision, signal rules.Signal) int {
	switch {
	case d.Allowed:
		return rankAllowed
	case signal.Kind == rules.SignalNone, signal.Kind == rules.SignalGiven:
		return rankDeniedByRecord
	default:
		return rankDeniedBySignal
	}
}

// groupVendors partitions the vendors into the policy's own vendor, other allowed vendors, and
// denied vendors. The first group gets the same signal as a request without vendors.
func (a *Answers) groupVendors(
	groups *[3]vendorGroup, p *policy.Policy, permission *policy.Permission, now time.Time,
) {
	own, others, denied := &groups[0], &groups[1], &groups[2]
	ids := a.vendors.ids

	if a.hasOneAnswerForAll(permission) {
		*own = vendorGroup{vendors: tcf.FirstPositions(len(ids)), about: p.TCF, isOwn: true}
		own.verdict = a.find(&p.TCF, permission, now)

		// Apply a "do not sell" opt-out to bidders even if the policy doesn't enable the signal.
		if !own.verdict.denies() {
			own.verdict = a.findCommonObjection(permission)
		}
		return
	}

	// Many CMPs ask only about vendors and omit the publisher's own purposes, so the publisher's
	// verdict blocks the vendors only if it is a refusal.
	own.verdict = a.findOwn(p, permission, now)
	own.about = p.TCF
	own.isOwn = p.TCF.Vendor != 0 || own.verdict.signal.Kind == rules.SignalRefused
	ownID := uint32(p.TCF.Vendor)
	if at, found := slices.BinarySearch(ids, ownID); found {
		own.vendors.Add(at)
	}

	others.verdict, others.vendors = a.findOthers(p.Vendors, permission, &own.verdict, now)
	denied.vendors = tcf.FirstPositions(len(ids))
	for i := range a.vendors.words() {
		others.vendors[i] &^= own.vendors[i]
		denied.vendors[i] &^= own.vendors[i] | others.vendors[i]
	}

	if at, found := denied.vendors.First(); found {
		denied.about.Vendor = int(ids[at])
		denied.verdict = a.findOther(p.Vendors, int(ids[at]), permission, now)

		// findOthers denied this vendor, so findOther should too. Fail closed if they disagree,
		// because this verdict applies to all denied vendors.
		if !denied.verdict.denies() {
			denied.verdict = unanswered
		}
	}
}

// unanswered is the verdict for a vendor that none of the request's consent strings covers.
var unanswered = verdict{signal: rules.Signal{Kind: rules.SignalInvalid}, cause: notAnswered}

// hasOneAnswerForAll reports whether the permission's decision applies to all vendors alike.
func (a *Answers) hasOneAnswerForAll(permission *policy.Permission) bool {
	switch {
	case a.tc.given, a.hasCanada, permission.TCF != 0:
		// The answer may differ by vendor: TC strings and the Canadian GPP section have per-vendor
		// choices, and a permission with the tcf key requires one of them.
		return false
	case a.hasUS:
		// US sections have no per-vendor choices.
		return true
	default:
		// If no GPP section covers the visitor's region, all vendors share the answer, unless the
		// permission requires consent: recorded consents don't extend to other vendors.
		return a.noSectionApplies && !needsConsent(permission)
	}
}

// needsConsent reports whether a permission is never allowed without a consent. That includes
// access to the device, for which a policy accepts no other basis.
func needsConsent(permission *policy.Permission) bool {
	isOtherBasis := func(b consent.Basis) bool { return b != consent.BasisConsent }
	return !slices.ContainsFunc(permission.Bases, isOtherBasis)
}

// findOthers is the bulk form of findOther. It returns the third-party vendors that the signals
// don't deny, and their shared verdict, given the verdict for the policy's own registration. The
// registry is nil if the policy doesn't set tcf.vendors.
func (a *Answers) findOthers(
	registry *tcf.Registry, permission *policy.Permission, own *verdict, now time.Time,
) (f verdict, allowed tcf.Positions) {
	isUnreadable := a.gppErr != nil || a.tc.err != nil || a.inGPP.err != nil
	if permission.TCF == 0 || isUnreadable || a.findCommonObjection(permission).cause != noCause {
		return verdict{}, tcf.Positions{}
	}

	purposes := tcf.Purposes(permission.TCF)
	agrees := verdict{signal: rules.Signal{Kind: rules.SignalGiven}, cause: agreed}

	switch {
	case a.tc.given:
		// Treat the string as a consent only if the person consented to at least one purpose.
		// Otherwise the vendors rely on legitimate interest alone, and the stored record decides
		// whether data may be shared with them.
		f = verdict{cause: byInterest}
		if own.cause == agreed || a.tc.consentsToAny(purposes) {
			f = agrees
		}
		f = a.tc.limit(f, now)
		allowed = a.tc.allowedVendors(&a.vendors.tc, registry, purposes, now)
	case registry != nil:
		allowed = a.vendors.registeredFor(registry, purposes, now)
	default:
		allowed = tcf.FirstPositions(len(a.vendors.ids))
	}

	if a.inGPP.given {
		if other := a.inGPP.limit(agrees, now); other.denies() {
			return other, tcf.Positions{}
		}
		allowed = allowed.And(a.inGPP.allowedVendors(&a.vendors.inGPP, registry, purposes, now))
	}
	if a.hasCanada {
		allowed = allowed.And(a.canada.AllowedVendors(a.vendors.ids, purposes&^notInCanada))
	}

	if f.denies() || a.lacksAnswer(&f, now) {
		return f, tcf.Positions{}
	}
	return f, allowed
}

// lacksAnswer reports whether neither f nor the Canadian section contains a user choice that could
// allow a third-party vendor.
func (a *Answers) lacksAnswer(f *verdict, now time.Time) bool {
	return f.signal.Kind == rules.SignalNone && f.cause != byInterest && !a.agreesInCanada(now)
}

// agreesInCanada reports whether a consent in the Canadian section is valid.
func (a *Answers) agreesInCanada(now time.Time) bool { return a.hasCanada && a.canada.Counts(now) }

func (s *tcString) consentsToAny(purposes tcf.Purposes) bool {
	for purpose := range purposes.All {
		if s.PurposeConsent(purpose) {
			return true
		}
	}
	return false
}

func (s *tcString) allowedVendors(
	l *tcf.VendorList, registry *tcf.Registry, purposes tcf.Purposes, now time.Time,
) tcf.Positions {
	switch {
	case purposes.Has(deviceAccess) && s.OneTreatment():
		return tcf.Positions{}
	case registry == nil:
		return s.AllowedVendors(l, purposes)
	default:
		return s.AllowedByRegistry(l, registry, purposes, now)
	}
}

// registeredFor returns the vendors that are registered for all given purposes, on any basis.
func (l *vendorList) registeredFor(
	registry *tcf.Registry, purposes tcf.Purposes, now time.Time,
) (registered tcf.Positions) {
	for at, id := range l.ids {
		if _, f := findRegistration(registry, int(id), purposes, now); !f.denies() {
			registered.Add(at)
		}
	}
	return registered
}

// findRegistration returns a vendor's registration. The verdict is a denial if the vendor is
// unlisted, deleted, or not registered for all given purposes.
func findRegistration(
	registry *tcf.Registry, id int, purposes tcf.Purposes, now time.Time,
) (tcf.Vendor, verdict) {
	entry, isListed := registry.Lookup(id)
	entry.ID = id

	denial := verdict{signal: rules.Signal{Kind: rules.SignalInvalid}}
	switch missing := purposes &^ (entry.Consent | entry.Interest); {
	case !isListed:
		denial.cause = unlisted
	case entry.IsDeleted(now):
		denial.cause = deleted
	case missing != 0:
		denial.cause = notAllowed
		denial.basis = tcf.Unregistered
		denial.purpose = bits.TrailingZeros32(uint32(missing))
	default:
		return entry.Vendor, verdict{}
	}
	return entry.Vendor, denial
}

// findOther returns the verdict for a third-party vendor. Recorded consents cover only the policy's
// own vendor, so a third party is denied unless the request's strings cover it.
func (a *Answers) findOther(
	registry *tcf.Registry, id int, permission *policy.Permission, now time.Time,
) (answer verdict) {
	switch {
	case permission.TCF == 0:
		return unanswered
	case registry == nil:
		answer = a.findStrictest(id, permission, now)
	default:
		answer = a.findRegistered(registry, id, permission, now)
	}

	if !a.lacksAnswer(&answer, now) {
		return answer
	}
	if answer.cause == invalid {
		answer.signal = unanswered.signal
		return answer
	}
	return unanswered
}

// findRegistered returns a vendor's verdict when the policy sets tcf.vendors.
func (a *Answers) findRegistered(
	registry *tcf.Registry, id int, permission *policy.Permission, now time.Time,
) verdict {
	vendor, unregistered := findRegistration(registry, id, tcf.Purposes(permission.TCF), now)
	answer := a.findVendor(vendor, permission, now)

	// If both deny, report the person's opt-out rather than the registration problem.
	isOptOut := answer.signal.Kind == rules.SignalObjected || answer.rank() == rankRefusedByPerson
	if unregistered.denies() && !isOptOut {
		return unregistered
	}
	if answer.denies() {
		return answer
	}

	entry, _ := registry.Lookup(id)
	return a.withoutLaterGains(answer, &entry, permission)
}

// withoutLaterGains turns answer into a denial if it relies on a purpose or legal basis that the
// vendor registered after the TC string's vendor list version.
func (a *Answers) withoutLaterGains(
	answer verdict, entry *tcf.Registration, permission *policy.Permission,
) verdict {
	if !vendorlines.HasVersions(*entry) {
		return answer
	}

	for _, s := range [...]*tcString{&a.tc, &a.inGPP} {
		if !s.given {
			continue
		}

		then := entry.AsOf(s.ListVersion())
		if then == entry.Vendor {
			continue
		}
		for purpose := range tcf.Purposes(permission.TCF).All {
			isGained := s.VendorBasis(&entry.Vendor, purpose).Allows() &&
				!s.VendorBasis(&then, purpose).Allows()
			if isGained {
				invalid := rules.Signal{Kind: rules.SignalInvalid}
				return verdict{signal: invalid, cause: registeredLater, purpose: purpose}
			}
		}
	}
	return answer
}

// findStrictest returns the verdict for a vendor whose registration is unknown: the stricter
// verdict of the two possible bases.
func (a *Answers) findStrictest(
	id int, permission *policy.Permission, now time.Time,
) (answer verdict) {
	for i, vendor := range tcf.StrictestVendor(id) {
		f := a.findVendor(vendor, permission, now)
		if i > 0 && f.cause == notAllowed && !answer.denies() {
			f.cause = onlyByConsent
		}

		isStricter := f.denies() && f.rank() > answer.rank()
		if i == 0 || isStricter {
			answer = f
		}
		if answer.rank() == rankRefusedByPerson { // the highest rank, so stop early
			break
		}
	}
	return answer
}

// findVendor is like find, but for a third-party vendor.
func (a *Answers) findVendor(v tcf.Vendor, permission *policy.Permission, now time.Time) verdict {
	r := policy.TCF{
		Vendor:   v.ID,
		Consent:  uint32(v.Consent),
		Interest: uint32(v.Interest),
		Flexible: uint32(v.Flexible),
	}
	return a.find(&r, permission, now)
}
