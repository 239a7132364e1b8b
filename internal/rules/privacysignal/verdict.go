package privacysignal

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/policy"
	"github.com/consentd/consentd/tcf"
)

// verdict is the result of evaluating privacy signals: a rules.Signal, and the reason for it.
type verdict struct {
	signal  rules.Signal
	cause   cause
	basis   tcf.Basis   // set if cause is notAllowed
	purpose int         // set if cause is notAllowed or registeredLater
	section tcf.Section // set if cause is optedOut
	err     error       // used if cause is unreadable, invalid or optedOut
}

type cause uint8

const (
	noCause         cause = iota
	agreed                // consent was given for at least one purpose
	byInterest            // legitimate interest applies: no consent, but no objection
	notAllowed            // a purpose isn't allowed
	notAsked              // the CMP didn't ask about device access (TCF purpose 1)
	noPublisher           // the string contains no choices for the publisher
	emptyPublisher        // the publisher segment was left blank
	unreadable            // the string can't be read
	invalid               // the string parses, but its consent isn't valid
	privacyControl        // Global Privacy Control
	optedOut              // opt-out in a Canadian or US section of the GPP string
	notAnswered           // no consent string in the request covers the vendor
	onlyByConsent         // consent is required, but the vendor may rely on legitimate interest
	unlisted              // the vendor isn't listed in tcf.vendors
	deleted               // the vendor is deleted from the Global Vendor List
	registeredLater       // the vendor registered the purpose after the string was created
)

// isPersonal reports whether the verdict is the person's choice, rather than a publisher
// restriction or a purpose that the CMP didn't ask for.
func (f *verdict) isPersonal() bool { return isPersonal(f.cause, f.basis) }

func isPersonal(c cause, basis tcf.Basis) bool { return c != notAsked && basis != tcf.Restricted }

// denies reports whether the verdict of a TC string is an opt-out.
func (f *verdict) denies() bool { return f.rank() >= rankInvalid }

// Precedence of TC string verdicts. The highest rank wins.
const (
	rankNone = iota
	rankGiven
	rankInvalid
	rankRefused
	rankRefusedByPerson
)

func (f *verdict) rank() int { return rankOfSignal(f.signal.Kind, f.isPersonal()) }

func rankOfSignal(kind rules.SignalKind, isPersonal bool) int {
	switch {
	case kind == rules.SignalNone:
		return rankNone
	case kind == rules.SignalGiven:
		return rankGiven
	case kind != rules.SignalRefused:
		return rankInvalid
	case !isPersonal:
		return rankRefused
	default:
		return rankRefusedByPerson
	}
}

// find evaluates the TC string for a permission.
func (s *tcString) find(r *policy.TCF, permission *policy.Permission, now time.Time) verdict {
	switch {
	case !s.given, permission.TCF == 0 && !permission.NeedsDeviceConsent():
		return verdict{}
	case s.err != nil:
		return verdict{
			signal: rules.Signal{Kind: rules.SignalInvalid},
			cause:  unreadable,
			err:    s.err,
		}
	case permission.TCF == 0:
		return s.readDeviceRefusal(r)
	case r.Publisher && !slices.Contains(permission.Bases, consent.BasisLegitimateInterest):
		// A publisher has no vendor registration, so follow the permission's legal bases, and
		// require consent for every purpose.
		strict := *r
		strict.Consent = permission.TCF
		return s.read(&strict, permission.TCF, now)
	default:
		return s.read(r, permission.TCF, now)
	}
}

// deviceAccess is TCF purpose 1: storing or accessing information on a device.
const deviceAccess = 1

// readDeviceRefusal returns a denial if the person refused device access, and otherwise the zero
// verdict. It is used for permissions without the tcf key, which a TC string can deny but never
// allow.
func (s *tcString) readDeviceRefusal(r *policy.TCF) verdict {
	refusal := verdict{
		signal:  rules.Signal{Kind: rules.SignalRefused},
		cause:   notAllowed,
		purpose: deviceAccess,
		basis:   tcf.Refused,
	}
	vendor := tcf.Vendor{ID: r.Vendor, Consent: tcf.PurposesOf(deviceAccess)}

	switch {
	case s.OneTreatment(): // the CMP didn't ask about device access
		return verdict{}
	case r.Publisher && s.HasPublisher() && !s.isPublisherDefault(r, deviceAccess):
		if s.PublisherConsent(deviceAccess) {
			return verdict{}
		}
		return refusal
	case !s.PurposeConsent(deviceAccess):
		return refusal
	case r.Vendor != 0 && s.VendorBasis(&vendor, deviceAccess) == tcf.VendorRefused:
		refusal.basis = tcf.VendorRefused
		return refusal
	default:
		return verdict{}
	}
}

// read evaluates a parsed TC string for a set of purposes. The person's refusal of a purpose takes
// precedence over all other problems.
func (s *tcString) read(r *policy.TCF, purposes uint32, now time.Time) verdict {
	// A verdict is large, so build one only for the deciding purpose.
	var deciding purposeAnswer
	for purpose := range tcf.Purposes(purposes).All {
		if one := s.readPurpose(r, purpose); one.rank() > deciding.rank() {
			deciding = one
		}
	}

	answer := verdict{
		signal:  rules.Signal{Kind: deciding.kind},
		cause:   cmp.Or(deciding.cause, byInterest),
		purpose: deciding.purpose,
		basis:   deciding.basis,
	}
	if answer.denies() {
		return answer
	}
	return s.limit(answer, now)
}

// purposeAnswer is a compact verdict for a single TCF purpose. The zero value means legitimate
// interest without an objection.
type purposeAnswer struct {
	kind    rules.SignalKind
	cause   cause
	basis   tcf.Basis
	purpose int
}

func (a purposeAnswer) rank() int { return rankOfSignal(a.kind, isPersonal(a.cause, a.basis)) }

// readPurpose evaluates one purpose, ignoring the TC string's age.
func (s *tcString) readPurpose(r *policy.TCF, purpose int) purposeAnswer {
	if purpose == deviceAccess && s.OneTreatment() {
		return purposeAnswer{kind: rules.SignalRefused, cause: notAsked}
	}
	if r.Publisher && !s.HasPublisher() {
		return purposeAnswer{kind: rules.SignalInvalid, cause: noPublisher}
	}
	if r.Publisher && s.isPublisherDefault(r, purpose) {
		return purposeAnswer{kind: rules.SignalInvalid, cause: emptyPublisher}
	}

	switch basis := s.basisFor(r, purpose); basis {
	case tcf.ByConsent:
		return purposeAnswer{kind: rules.SignalGiven, cause: agreed}
	case tcf.ByInterest:
		return purposeAnswer{}
	case tcf.Undisclosed, tcf.Unregistered:
		return purposeAnswer{rules.SignalInvalid, notAllowed, basis, purpose}
	default:
		return purposeAnswer{rules.SignalRefused, notAllowed, basis, purpose}
	}
}

// isPublisherDefault reports whether the publisher segment is a CMP default rather than a choice.
// An unconfigured CMP often sends all zeros, even after "accept all". If the core segment also
// refuses the purpose, the zeros are a refusal.
func (s *tcString) isPublisherDefault(r *policy.TCF, purpose int) bool {
	if !s.isPublisherEmpty() {
		return false
	}

	// Many CMPs leave the legitimate interest bits set after "reject all", so trust them only if
	// the person consented to at least one purpose.
	mayRestOnInterest := !tcf.Purposes(r.Consent).Has(purpose)
	acceptsInterest := mayRestOnInterest && s.PurposeInterest(purpose) &&
		s.consentsToAny(anyPurpose)
	return s.PurposeConsent(purpose) || acceptsInterest
}

const anyPurpose = ^tcf.Purposes(0)

// isPublisherEmpty reports whether the publisher's segment has only zeros.
func (s *tcString) isPublisherEmpty() bool {
	for purpose := range anyPurpose.All {
		if s.PublisherConsent(purpose) || s.PublisherInterest(purpose) {
			return false
		}
	}
	return s.CustomPurposes() == 0
}

// basisFor returns the publisher's or vendor's legal basis for purpose, or the reason that there is
// none.
func (s *tcString) basisFor(r *policy.TCF, purpose int) tcf.Basis {
	isByConsent := tcf.Purposes(r.Consent).Has(purpose)
	if r.Publisher {
		// Don't accept legitimate interest if the policy requires consent.
		basis := s.PublisherBasis(purpose)
		if basis == tcf.ByInterest && isByConsent {
			return tcf.Refused
		}
		return basis
	}

	vendor := tcf.Vendor{
		ID:       r.Vendor,
		Consent:  tcf.Purposes(r.Consent),
		Interest: tcf.Purposes(r.Interest),
		Flexible: tcf.Purposes(r.Flexible),
	}
	basis := s.VendorBasis(&vendor, purpose)

	// A refused purpose applies even if the vendor wasn't disclosed to the person.
	if basis == tcf.Undisclosed && isByConsent && !s.PurposeConsent(purpose) {
		return tcf.Refused
	}
	return basis
}

// limit applies the TC string's dates to answer, which must not be an opt-out. An expired or
// invalid string makes the verdict invalid. Otherwise a consent gets its start and end time.
func (s *tcString) limit(answer verdict, now time.Time) verdict {
	dates := s.datesAt(now)
	updated, err := dates.updated, dates.invalid
	switch {
	case errors.Is(err, tcf.ErrTooOld):
		return verdict{cause: invalid, err: err}
	case err != nil:
		answer = verdict{
			signal: rules.Signal{Kind: rules.SignalInvalid},
			cause:  invalid,
			err:    err,
		}
		if errors.Is(err, tcf.ErrFuture) {
			answer.signal.Until = consent.TimeOf(updated.Add(-tcf.MaxLead))
		}
	case answer.signal.Kind == rules.SignalGiven && updated.After(now):
		// The TC string is dated in the future, so its clock was ahead. Backdate the consent, so
		// that it can't override an opt-out that actually came later.
		answer.signal.At = consent.TimeOf(updated.Add(-tcf.MaxLead))
		answer.signal.Until = consent.TimeOf(updated)
	case answer.signal.Kind == rules.SignalGiven:
		answer.signal.At = consent.TimeOf(updated)
		answer.signal.Until = consent.TimeOf(dates.expiry)
	}
	return answer
}

// describe explains the cause, or returns "" if there is no signal.
func (f *verdict) describe(r *policy.TCF) string {
	switch f.cause {
	case agreed:
		return "the consent string grants consent"
	case byInterest:
		return "the consent string has no objection, but no consent either"
	case notAllowed:
		return f.whyNotAllowed(r.Vendor)
	case notAsked:
		return "the CMP didn't ask for purpose 1 (device access)"
	case noPublisher:
		return "the consent string has no publisher segment"
	case emptyPublisher:
		return "the consent string's publisher segment has only zeros: configure the CMP to " +
			"fill the Publisher TC segment"
	case unreadable, invalid:
		return strings.TrimPrefix(f.err.Error(), "tcf: ")
	case privacyControl:
		return "the browser sent Global Privacy Control"
	case optedOut:
		if f.err != nil {
			return fmt.Sprintf("section %d of the GPP string: %s", f.section,
				strings.TrimPrefix(f.err.Error(), "tcf: "))
		}
		return fmt.Sprintf("section %d of the GPP string has an opt-out", f.section)
	case notAnswered:
		return fmt.Sprintf("no applicable consent string covers vendor %d",
			r.Vendor)
	case onlyByConsent:
		return fmt.Sprintf("vendor %d may only use purpose %d with consent, but may be "+
			"registered for it with legitimate interest", r.Vendor, f.purpose)
	case unlisted:
		return fmt.Sprintf("vendor %d isn't listed under tcf.vendors in the policy", r.Vendor)
	case registeredLater:
		return fmt.Sprintf("the consent string predates vendor %d's current registration for "+
			"purpose %d", r.Vendor, f.purpose)
	case deleted:
		return fmt.Sprintf("vendor %d is deleted from the Global Vendor List", r.Vendor)
	default:
		return ""
	}
}

// whyNotAllowed describes why a TC string doesn't allow the verdict's purpose.
func (f *verdict) whyNotAllowed(vendor int) string {
	switch f.basis {
	case tcf.VendorRefused:
		return fmt.Sprintf("the person agreed to purpose %d, but not to vendor %d", f.purpose,
			vendor)
	case tcf.Restricted:
		return fmt.Sprintf("the publisher doesn't allow vendor %d to use purpose %d",
			vendor, f.purpose)
	case tcf.Undisclosed:
		return fmt.Sprintf("vendor %d wasn't shown to the person", vendor)
	case tcf.Unregistered:
		return fmt.Sprintf("vendor %d isn't registered for purpose %d", vendor, f.purpose)
	default:
		return fmt.Sprintf("the person refused purpose %d, or wasn't asked", f.purpose)
	}
}
