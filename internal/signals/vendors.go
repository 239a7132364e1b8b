package signals

import (
	"fmt"
	"math/bits"
	"slices"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/tcf"
)

const lastVendor = 1<<16 - 1 // the largest id that a consent string can name

// CheckVendors returns the field and the fault of a list of vendors that can't be asked about, or
// empty texts.
func CheckVendors(ids []uint32) (field, fault string) {
	if len(ids) > tcf.MaxVendors {
		return "signals.vendors", fmt.Sprintf("has %d vendors: ask about up to %d", len(ids),
			tcf.MaxVendors)
	}
	for i, id := range ids {
		if id-1 >= lastVendor {
			return fmt.Sprintf("signals.vendors[%d]", i), fmt.Sprintf("is %d: give an id of the "+
				"Global Vendor List, from 1 to %d", id, lastVendor)
		}
	}
	return "", ""
}

// vendorList has the vendors that a request asks about, and the answers of its TC strings to them.
type vendorList struct {
	ids       []uint32 // ascending
	tc, inGPP tcf.VendorList
}

const wordBits = 64

// words returns how many words of a tcf.Positions the list takes. Most take one of sixteen, so
// loops over these are faster than the methods of the type.
func (l *vendorList) words() int { return (len(l.ids) + wordBits - 1) / wordBits }

// NamesVendors reports whether the request asks about vendors: then DecideVendors answers.
func (a *Answers) NamesVendors() bool { return a.vendors.ids != nil }

// VendorDecision is the answer to a request about vendors. It allows if all of them are allowed.
// Otherwise it is the denial of one that isn't, with the obligations for the others.
type VendorDecision struct {
	consent.Decision
	Allowed []uint32 // ascending

	decided finding
	about   consent.TCF // the registration of the vendor that decided
}

// Signal returns the signal of the vendor that decided, with the reason in words.
func (d *VendorDecision) Signal() consent.Signal {
	signal := d.decided.signal
	signal.Why = d.decided.words(&d.about)
	return signal
}

// vendorGroup is a group of vendors with the same signal.
type vendorGroup struct {
	vendors tcf.Positions
	finding finding
	about   consent.TCF // for the words of the finding: the registration of the first one
	isOwn   bool        // it has the finding of a request without vendors, on which all depend
}

// DecideVendors decides a permission for each vendor of the request. Vendors with the same signal
// have the same answer, so the record is evaluated at most three times.
//
// No vendor is allowed if the policy's own vendor isn't, whether or not the request names that one.
// Passing data on to others is its own processing (Art. 4(2) GDPR).
func (a *Answers) DecideVendors(
	p *consent.Policy, permission *consent.Permission, r consent.Record, q consent.Question,
	times consent.Interval, latest time.Time,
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

		// The own vendor and the allowed ones mostly have the same signal.
		if !isDecided || q.Signal != g.finding.signal {
			q.Signal = g.finding.signal
			d = consent.DecideWithin(permission, r, q, times)
			isDecided = true
		}
		if d.NextChange != 0 && (change == 0 || d.NextChange < change) {
			change = d.NextChange
		}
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
		if is := rankOf(d, g.finding.signal); is > rank {
			rank = is
			answer = VendorDecision{Decision: d, decided: g.finding, about: g.about}
		}
	}

	answer.NextChange = change
	if isOwnDenied {
		return answer
	}

	if answer.Allowed = a.vendors.at(&allowed); answer.Allowed != nil {
		answer.Obligations = obligations
	}
	return answer
}

// at returns the ids at some positions, or nil for none.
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

// The ranks of the decisions for groups of vendors. The highest one is the answer. A denial by the
// record says most, because it holds for all vendors.
const (
	rankNoDecision = iota
	rankAllowed
	rankDeniedBySignal
	rankDeniedByRecord
)

func rankOf(d consent.Decision, signal consent.Signal) int {
	switch {
	case d.Allowed:
		return rankAllowed
	case signal.Kind == consent.SignalNone, signal.Kind == consent.SignalGiven:
		return rankDeniedByRecord
	default:
		return rankDeniedBySignal
	}
}

// groupVendors fills three empty groups: the policy's own vendor, the others that the strings
// allow, and all that are left. The own vendor has the signal of a request without vendors.
func (a *Answers) groupVendors(
	groups *[3]vendorGroup, p *consent.Policy, permission *consent.Permission, now time.Time,
) {
	own, others, denied := &groups[0], &groups[1], &groups[2]
	ids := a.vendors.ids

	if a.hasOneAnswerForAll(permission) {
		*own = vendorGroup{vendors: tcf.FirstPositions(len(ids)), about: p.TCF, isOwn: true}
		own.finding = a.find(&p.TCF, permission, now)

		// "Do not sell" is about bidders, whatever keys the policy has.
		if !own.finding.denies() {
			own.finding = a.findCommonObjection(permission)
		}
		return
	}

	// Many dialogs ask only for vendors, and leave out the publisher's own purposes. So a publisher
	// stops the others only if the person has refused it.
	own.finding = a.findOwn(p, permission, now)
	own.about = p.TCF
	own.isOwn = p.TCF.Vendor != 0 || own.finding.signal.Kind == consent.SignalRefused
	ownID := uint32(p.TCF.Vendor) //nolint:gosec // 16 bits
	if at, found := slices.BinarySearch(ids, ownID); found {
		own.vendors.Add(at)
	}

	others.finding, others.vendors = a.findOthers(permission, now)
	denied.vendors = tcf.FirstPositions(len(ids))
	for i := range a.vendors.words() {
		others.vendors[i] &^= own.vendors[i]
		denied.vendors[i] &^= own.vendors[i] | others.vendors[i]
	}

	if at, found := denied.vendors.First(); found {
		denied.about.Vendor = int(ids[at])
		denied.finding = a.findOther(int(ids[at]), permission, now)
	}
}

// hasOneAnswerForAll reports whether all vendors get the permission's own answer. A section for the
// US names no vendors. A TC string and the section for Canada do, and tcf demands one of them.
func (a *Answers) hasOneAnswerForAll(permission *consent.Permission) bool {
	return a.hasUS && !a.tc.given && !a.hasCanada && permission.TCF == 0
}

// findOthers returns the vendors for which findOther finds no opt-out, and their common finding.
func (a *Answers) findOthers(
	permission *consent.Permission, now time.Time,
) (f finding, allowed tcf.Positions) {
	isUnreadable := a.gppErr != nil || a.tc.err != nil || a.inGPP.err != nil
	if permission.TCF == 0 || isUnreadable || a.findCommonObjection(permission).cause != noCause {
		return finding{}, tcf.Positions{}
	}

	purposes := tcf.Purposes(permission.TCF)
	agrees := finding{signal: consent.Signal{Kind: consent.SignalGiven}, cause: agreed}

	if a.tc.given {
		f = a.tc.limit(agrees, now)
		allowed = a.tc.allowedVendors(&a.vendors.tc, purposes)
	} else {
		allowed = tcf.FirstPositions(len(a.vendors.ids))
	}
	if a.inGPP.given {
		if other := a.inGPP.limit(agrees, now); other.denies() {
			return other, tcf.Positions{}
		}
		allowed = allowed.And(a.inGPP.allowedVendors(&a.vendors.inGPP, purposes))
	}
	if a.hasCanada {
		allowed = allowed.And(a.canada.AllowedVendors(a.vendors.ids, purposes&^notInCanada))
	}

	if f.denies() || a.lacksConsent(&f, now) {
		return f, tcf.Positions{}
	}
	return f, allowed
}

// lacksConsent reports whether neither a finding nor the section for Canada has an answer that
// could allow another vendor.
func (a *Answers) lacksConsent(f *finding, now time.Time) bool {
	return f.signal.Kind == consent.SignalNone && !a.agreesInCanada(now)
}

// agreesInCanada reports whether a consent in the section for Canada is valid.
func (a *Answers) agreesInCanada(now time.Time) bool { return a.hasCanada && a.canada.Counts(now) }

func (s *tcString) allowedVendors(l *tcf.VendorList, purposes tcf.Purposes) tcf.Positions {
	if purposes.Has(deviceAccess) && s.OneTreatment() {
		return tcf.Positions{}
	}
	return s.AllowedVendors(l, purposes)
}

// findOther returns the finding for another vendor than the policy's own. The policy doesn't have
// its registration, so the stricter of the two possible ones counts. The consents on record are for
// the policy's own vendor, so without an answer to this one in the request, nothing allows it.
func (a *Answers) findOther(
	id int, permission *consent.Permission, now time.Time,
) (answer finding) {
	unanswered := finding{signal: consent.Signal{Kind: consent.SignalInvalid}, cause: notAnswered}
	if permission.TCF == 0 {
		return unanswered
	}

	for i, v := range tcf.StrictestVendor(id) {
		r := consent.TCF{
			Vendor: id, Consent: uint32(v.Consent), Interest: uint32(v.Interest),
			Flexible: uint32(v.Flexible),
		}
		f := a.find(&r, permission, now)
		if i > 0 && f.cause == notAllowed && !answer.denies() {
			f.cause = onlyByConsent
		}

		isStricter := f.denies() && f.rank() > answer.rank()
		if i == 0 || isStricter {
			answer = f
		}
		if answer.rank() == rankRefusedByPerson { // nothing is stricter
			break
		}
	}

	if a.lacksConsent(&answer, now) {
		if answer.cause == invalid {
			answer.signal = unanswered.signal
			return answer
		}
		return unanswered
	}
	return answer
}
