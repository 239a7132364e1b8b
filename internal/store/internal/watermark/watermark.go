// Package watermark tracks the time of the latest events that may override a privacy signal's
// opt-out.
//
// The times tell whether a repeated signal needs to be written. Suppose that a browser sends Global
// Privacy Control on Monday, a customer consents on Tuesday, and the browser sends the signal again
// on Wednesday. A later check or link may show that both are one person, and Wednesday's signal
// must then override the consent. So it has to be written, even if the customer turns out to be
// unrelated. It can be skipped only if no id of the tenant has had an overriding event since
// Monday.
//
// Watermarks are upper bounds, and aren't replicated. A watermark that is too late only causes a
// redundant write, but a watermark that is too early loses an opt-out.
package watermark

import (
	"slices"
	"sync"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
)

// Watermarks records when each tenant last had an event that may override an opt-out, such as a
// consent. It is safe for concurrent use.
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

// class categorizes events by the opt-outs that they can override.
type class uint8

const (
	stringConsent        class = iota // a consent from a TC string
	undatedConsent                    // a consent with only an import time or a TC string date
	otherConsent                      // any other consent
	processingRevocation              // revokes an objection to processing, but not to marketing
	otherRevocation                   // other revoked objections, and overriding-grounds events
)

// New returns watermarks initialized to start, as if every class of overriding event had just
// occurred.
func New(start consent.Time) *Watermarks {
	return &Watermarks{start: start, latest: map[key]consent.Time{}}
}

// Observe raises the watermarks for an event. Call it after the event's timestamp is final, and
// before the event becomes visible.
func (w *Watermarks) Observe(tenant string, e *event.Event) {
	switch {
	case e.Kind == event.Granted && !e.IsDenial():
		// Include consents that lack a proof or a confirmation, because either may be added later.
		for _, permission := range e.Scope.Permissions {
			w.raise(key{tenant, classOfConsent(e), permission}, e.OccurredAt)
		}
	case e.Kind == event.ObjectionLifted && e.Objection == event.ObjectionProcessing:
		w.raise(key{tenant, processingRevocation, ""}, e.OccurredAt)
	case e.Kind == event.ObjectionLifted, e.Kind == event.GroundsRecorded:
		w.raise(key{tenant, otherRevocation, ""}, e.OccurredAt)
	}
}

func classOfConsent(e *event.Event) class {
	switch {
	case e.Undated && !mayLimitTCStringConsent(e):
		return undatedConsent
	case rules.IsStringConsent(e):
		return stringConsent
	default:
		return otherConsent
	}
}

// mayLimitTCStringConsent reports whether the undated consent e has a start or expiry date that
// doesn't fit a TC string. Decide recognizes a consent from a TC string by those dates. Since e's
// dates also apply to an earlier consent, they could make one from a TC string count as an ordinary
// consent.
func mayLimitTCStringConsent(e *event.Event) bool {
	dated := event.Event{Kind: e.Kind, OccurredAt: e.OccurredAt, Terms: e.Terms}
	hasDates := e.Terms.ValidFrom != 0 || e.Terms.ExpiresAt != 0
	return hasDates && !rules.IsStringConsent(&dated)
}

func (w *Watermarks) raise(k key, at consent.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.latest[k] = max(w.latest[k], at)
}

// Last implements backend.Overrides.
func (w *Watermarks) Last(
	t *policy.Tenant, optOut event.Kind, p *policy.Permission,
) consent.Time {
	w.mu.RLock()
	defer w.mu.RUnlock()

	last := w.start
	include := func(c class, permission string) {
		last = max(last, w.latest[key{t.Name, c, permission}])
	}
	include(otherRevocation, "")

	// Revoking an objection to processing doesn't revoke the objection to marketing.
	isObjection := optOut == event.Objected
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
		if !isObjection || !gpcOverridesTCStrings(denied) {
			include(stringConsent, denied.Name)
		}

		// An undated consent can't override an opt-out of the same permission, but may override an
		// opt-out of other advertising at the same address.
		if denied.ID != p.ID {
			include(undatedConsent, denied.Name)
		}
	}
	return last
}

// optOutApplies reports whether an opt-out from the first permission may deny p. It may if they are
// the same permission, or if both are advertising to the same address and p can be sent without
// consent.
func optOutApplies(optedOut, p *policy.Permission) bool {
	isOptedOut := func(s policy.ScopeID) bool {
		return s.ID == optedOut.ID || s.ID == optedOut.PurposeID
	}
	return p.ID == optedOut.ID || slices.ContainsFunc(p.SameAddress, isOptedOut)
}

// gpcOverridesTCStrings reports whether Global Privacy Control denies a permission despite the
// consent in a later TC string.
func gpcOverridesTCStrings(p *policy.Permission) bool { return p.HonoursGPC && p.TCF != 0 }
