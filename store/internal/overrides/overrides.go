// Package overrides keeps watermarks of the events that may override the opt-out of a signal.
//
// A cookie sends Global Privacy Control on Monday, a customer consents on Tuesday, and the cookie
// sends the signal again on Wednesday. Only a later check or link shows that the two are one
// person, and Wednesday's signal then has to end the consent. So the replay has to be written, even
// if the customer turns out to be a stranger. Without an overriding event of anybody since Monday,
// the replay adds nothing.
//
// The watermarks are upper bounds, and no replicated state. A watermark that is too late costs a
// write. A watermark that is too early loses an opt-out.
package overrides

import (
	"slices"
	"sync"

	"github.com/consentd/consentd/consent"
)

// Watermarks has the time of the latest overriding events of each tenant. It is safe for concurrent
// use.
type Watermarks struct {
	start consent.Time

	mu     sync.RWMutex
	latest map[key]consent.Time
}

type key struct {
	tenant     string
	class      class
	permission string // empty for revocations, which are rare and may have any scope
}

// class is a group of events that override the same opt-outs.
type class uint8

const (
	stringConsent        class = iota // a consent from a TC string
	undatedConsent                    // a consent with only its list's time or its string's day
	otherConsent                      // any other consent
	processingRevocation              // a revocation of only the objection to processing
	otherRevocation                   // any other revoked objection, and overriding grounds
)

// New returns the watermarks of a state that may have any event up to a time.
func New(start consent.Time) *Watermarks {
	return &Watermarks{start: start, latest: map[key]consent.Time{}}
}

// Observe raises the watermarks for an event, which has its final time. It has to be called before
// the event becomes visible.
func (w *Watermarks) Observe(tenant string, e *consent.Event) {
	switch {
	case e.Kind == consent.Granted && !e.IsDenial():
		// A consent without a proof or a confirmation is included, because both may follow.
		for _, permission := range e.Scope.Permissions {
			w.raise(key{tenant, classOfConsent(e), permission}, e.OccurredAt)
		}
	case e.Kind == consent.ObjectionLifted && e.Objection == consent.ObjectionProcessing:
		w.raise(key{tenant, processingRevocation, ""}, e.OccurredAt)
	case e.Kind == consent.ObjectionLifted, e.Kind == consent.GroundsRecorded:
		w.raise(key{tenant, otherRevocation, ""}, e.OccurredAt)
	}
}

func classOfConsent(e *consent.Event) class {
	switch {
	case e.Undated && !mayLimitString(e):
		return undatedConsent
	case e.IsStringConsent():
		return stringConsent
	default:
		return otherConsent
	}
}

// mayLimitString reports whether an undated consent has other dates than a TC string's. These also
// limit an earlier string's consent, which Decide then takes for an ordinary consent.
func mayLimitString(e *consent.Event) bool {
	dated := consent.Event{Kind: e.Kind, OccurredAt: e.OccurredAt, Terms: e.Terms}
	hasDates := e.Terms.ValidFrom != 0 || e.Terms.ExpiresAt != 0
	return hasDates && !dated.IsStringConsent()
}

func (w *Watermarks) raise(k key, at consent.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.latest[k] = max(w.latest[k], at)
}

// Last implements consent.Overrides.
func (w *Watermarks) Last(
	t *consent.Tenant, optOut consent.EventKind, p *consent.Permission,
) consent.Time {
	w.mu.RLock()
	defer w.mu.RUnlock()

	last := w.start
	include := func(c class, permission string) {
		last = max(last, w.latest[key{t.Name, c, permission}])
	}
	include(otherRevocation, "")

	// The objection to marketing outlasts a revocation of the objection to processing.
	isObjection := optOut == consent.Objected
	objectsToMarketing := isObjection && (p.DirectMarketing || p.ProfilingForMarketing)
	if !objectsToMarketing {
		include(processingRevocation, "")
	}

	for i := range t.Policy.Permissions {
		denied := &t.Policy.Permissions[i]
		if !optOutApplies(p, denied) {
			continue
		}

		include(otherConsent, denied.Name)
		if !isObjection || !objectionOutweighsStrings(denied) {
			include(stringConsent, denied.Name)
		}

		// An undated consent loses against an opt-out of its own permission, but may win against an
		// opt-out of other advertising at the address.
		if denied.ID != p.ID {
			include(undatedConsent, denied.Name)
		}
	}
	return last
}

// optOutApplies reports whether an opt-out of one permission may deny a permission: the same one,
// or advertising without consent at the same address.
func optOutApplies(optedOut, p *consent.Permission) bool {
	isOptedOut := func(s consent.ScopeID) bool {
		return s.ID == optedOut.ID || s.ID == optedOut.PurposeID
	}
	return p.ID == optedOut.ID || slices.ContainsFunc(p.SameAddress, isOptedOut)
}

// objectionOutweighsStrings reports whether Global Privacy Control denies a permission in spite of
// the consent in a later TC string.
func objectionOutweighsStrings(p *consent.Permission) bool { return p.HonoursGPC && p.TCF != 0 }
