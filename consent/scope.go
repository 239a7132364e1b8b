package consent

import "slices"

// scopeRule defines which scopes are valid for an event kind.
type scopeRule uint8

const (
	scopeAny         scopeRule = iota // any names, or empty for all permissions
	scopePermissions                  // at least one permission, and nothing else
	scopeSubject                      // must be empty: the event covers the whole subject
)

func (k EventKind) scope() scopeRule { return k.rule().scope }

// IsEmpty reports whether the scope has no names, and so applies to everything.
func (s *Scope) IsEmpty() bool { return len(s.Permissions)+len(s.Purposes)+len(s.Channels) == 0 }

// SetScope sets the event's scope from a request, and returns an *EventError if the scope is
// invalid for the event. If sent is nil, the request had no scope, and the event applies to all
// permissions.
//
// An event that may allow something needs an unambiguous scope. It is rejected if sent is empty, as
// from a form with no boxes ticked, or if it has both names and the everything flag. In both cases,
// a blocking event applies to all permissions instead.
func (e *Event) SetScope(sent *Scope, everything bool) error {
	const field = "scope.everything"
	hasNames := sent != nil && !sent.IsEmpty()
	isEmptyList := sent != nil && !hasNames

	switch {
	case everything && e.Kind.scope() == scopePermissions && !e.IsDenial():
		// An invalid consent is exempt, because it is a blocking event and must not be lost.
		return fault(field, "%s applies to individual permissions: set only scope.permissions",
			e.Kind)
	case everything && hasNames && e.emptyScopeAllowsAll():
		return fault(field, "can't be combined with a list of names: set only one of them")
	case !everything && isEmptyList && e.emptyScopeAllowsAll():
		return fault(field, "the scope of %s is empty: set everything to true, or add "+
			"permissions, purposes or channels", e.Kind)
	}

	e.Scope = Scope{}
	if !everything && hasNames {
		e.Scope = *sent
	}
	return nil
}

// emptyScopeAllowsAll reports whether the event may allow everything if its scope is empty.
func (e *Event) emptyScopeAllowsAll() bool {
	switch {
	case e.Kind == Retracted:
		// A retraction applies to its target event, not to a scope.
		return false
	case e.Kind.scope() == scopePermissions:
		// ValidateEvent rejects these kinds without a permission.
		return false
	case e.Kind == AttributesSet:
		// A guardian's authorization is the only attribute that allows the permissions in its
		// scope. Other attributes have no scope, and a guardian's refusal can't allow anything.
		authorised := e.Attributes.GuardianAuthorised
		return authorised != nil && *authorised
	default:
		return e.MayAllow()
	}
}

// CoversPurpose reports whether a permission without a channel in the event's scope covers all
// channels of that purpose. This is true for blocking events and their revocations.
func (e Event) CoversPurpose() bool { return e.IsDenial() || e.Kind.rule().endsDenial }

// Covers reports whether the event's scope includes a permission.
func (e *Event) Covers(permission string) bool {
	scope := &e.Scope
	purpose, channel := SplitPermission(permission)
	switch {
	case scope.IsEmpty(), slices.Contains(scope.Permissions, permission):
		return true
	case e.CoversPurpose() && slices.Contains(scope.Permissions, purpose):
		// For example, an opt-out of "newsletter" covers newsletter/email.
		return true
	case slices.Contains(scope.Purposes, purpose):
		return true
	default:
		return channel != "" && slices.Contains(scope.Channels, channel)
	}
}

// eachCovered calls visit for each grant in the scope of a blocking event.
func (r Record) eachCovered(denial *Event, n *Names, visit func(permission string, at Time)) {
	for i := range r.grantCount() {
		consent := r.grant(i)
		if _, name := n.Name(consent.permission); denial.Covers(name) {
			visit(name, consent.at)
		}
	}
}

// LaterConsent is a consent that overrides a blocking event for the same permission, because it was
// given later.
type LaterConsent struct {
	Permission string
	At         Time
}

// LaterConsents returns the consents in the record that override an opt-out, because they were
// given later. It returns the latest for each permission.
func (r Record) LaterConsents(denial Event, n *Names) (later []LaterConsent) {
	// Only opt-outs and invalidations qualify. A newer consent alone doesn't override a restriction
	// or bounce, and an invalid consent doesn't withdraw anything.
	if !denial.isOptOut() && denial.Kind != Invalidated {
		return nil
	}

	r.eachCovered(&denial, n, func(permission string, at Time) {
		if at <= denial.OccurredAt {
			return
		}

		// Consents are sorted by permission and time, so a later consent replaces the last entry.
		if last := len(later) - 1; last >= 0 && later[last].Permission == permission {
			later[last].At = at
		} else {
			later = append(later, LaterConsent{permission, at})
		}
	})
	return later
}
