package rules

import (
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
)

// MayPrecedeOptOut reports whether the event is a consent dated only seconds after a recorded
// opt-out. If the sender's clock is ahead, the consent may actually be the earlier event.
func MayPrecedeOptOut(e event.Event, r Record, n *event.Names) bool {
	// Keep the window short to avoid false positives. Some shops report a pending double opt-in as
	// an opt-out, and send the consent as soon as the person confirms it.
	const maxLead consent.Time = 10 * 1000

	// A consent by an invalid method is a blocking event, and can't undo an opt-out.
	if e.Kind != event.Granted || e.IsDenial() {
		return false
	}
	for _, permission := range e.Scope.Permissions {
		id := n.ID(event.PermissionName, permission)
		purpose, channel := n.Parts(id)
		for kind := range factKinds {
			if !kind.isOptOut() {
				continue
			}

			// Check whether the consent is dated just after the opt-out. If it is dated no later,
			// the opt-out wins anyway. A missing opt-out has time zero, which is far outside the
			// window.
			lead := e.OccurredAt - r.mark(MarkKind(kind), id, purpose, channel)
			if lead > 0 && lead < maxLead {
				return true
			}
		}
	}
	return false
}

// factEvents maps the fact kinds of blocking events and revocations to the event kind that sets
// them. All other kinds map to zero, including factRequested and factLastUsed.
var factEvents = [factKinds]event.Kind{
	MarkWithdrawn:          event.Withdrawn,
	MarkRefused:            event.Refused,
	MarkInvalidated:        event.Invalidated,
	MarkObjectedMarketing:  event.Objected,
	MarkObjectedProcessing: event.Objected,
	MarkLiftedMarketing:    event.ObjectionLifted,
	MarkLiftedProcessing:   event.ObjectionLifted,
	MarkUndeliverable:      event.Undeliverable,
	MarkDeliverable:        event.Deliverable,
	MarkGrounds:            event.GroundsRecorded,
	factSuppressed:         event.Suppressed,
	factRestricted:         event.Restricted,
	factErased:             event.Erased,
	MarkObjectedProfiling:  event.Objected,
	MarkLiftedProfiling:    event.ObjectionLifted,
}

// isOptOut reports whether facts of this kind store the time of an opt-out.
func (k factKind) isOptOut() bool { return factEvents[k].IsOptOut() }

// isSharedAcrossIDs reports whether facts of this kind store the time of a blocking event that
// applies to all of a person's ids.
func (k factKind) isSharedAcrossIDs() bool { return factEvents[k].IsShared() }

// eachCovered calls visit for each grant in the scope of a blocking event.
func (r Record) eachCovered(
	denial *event.Event, n *event.Names, visit func(permission string, at consent.Time),
) {
	for i := range r.grantCount() {
		consent := r.grant(i)
		if _, name := n.Name(consent.permission); denial.Covers(name) {
			visit(name, consent.at)
		}
	}
}

// LaterConsents returns the consents in the record that override an opt-out, because they were
// given later. It returns the latest for each permission.
func (r Record) LaterConsents(denial event.Event, n *event.Names) (later []event.LaterConsent) {
	// Only opt-outs and invalidations qualify. A newer consent alone doesn't override a restriction
	// or bounce, and an invalid consent doesn't withdraw anything.
	if !denial.IsOptOut() && denial.Kind != event.Invalidated {
		return nil
	}

	r.eachCovered(&denial, n, func(permission string, at consent.Time) {
		if at <= denial.OccurredAt {
			return
		}

		// Consents are sorted by permission and time, so a later consent replaces the last entry.
		if last := len(later) - 1; last >= 0 && later[last].Permission == permission {
			later[last].At = at
		} else {
			later = append(later, event.LaterConsent{Permission: permission, At: at})
		}
	})
	return later
}
