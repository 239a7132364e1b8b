package event

import (
	"slices"

	"github.com/consentd/consentd/consent"
)

// scopeRule defines which scopes are valid for an event kind.
type scopeRule uint8

const (
	scopeAny         scopeRule = iota // any names, or empty for all permissions
	scopePermissions                  // at least one permission, and nothing else
	scopeSubject                      // must be empty: the event covers the whole subject
)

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
	case everything && e.Kind.rule().scope == scopePermissions && !e.IsDenial():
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
	case e.Kind.rule().scope == scopePermissions:
		// Validate rejects these kinds without a permission.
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
func (e Event) CoversPurpose() bool { return e.IsDenial() || e.Kind.EndsDenial() }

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

// LaterConsent is a consent that overrides a blocking event for the same permission, because it was
// given later.
type LaterConsent struct {
	Permission string
	At         consent.Time
}
