package consent

import "slices"

// scopeRule defines the names that the scope of an event may and must have.
type scopeRule uint8

const (
	scopeAny         scopeRule = iota // permissions, purposes and channels, or nothing for all
	scopePermissions                  // at least one permission, and nothing else
	scopeSubject                      // nothing: the event covers the whole subject
)

func (k EventKind) scope() scopeRule { return k.rule().scope }

// IsEmpty reports whether the scope has no names, and so applies to everything.
func (s *Scope) IsEmpty() bool { return len(s.Permissions)+len(s.Purposes)+len(s.Channels) == 0 }

// SetScope sets the scope of an event to what its sender listed, and returns an *EventError for a
// scope that the event can't have. sent is nil if the event came without a scope. It then applies
// to everything, as if everything were true.
//
// An event that allows something has to say what. So it can't have a list without names, such as
// the boxes that nobody ticked, nor names beside everything. A blocking event with such a scope
// applies to everything.
func (e *Event) SetScope(sent *Scope, everything bool) error {
	const field = "scope.everything"
	hasNames := sent != nil && !sent.IsEmpty()
	isEmptyList := sent != nil && !hasNames

	switch {
	case everything && e.Kind.scope() == scopePermissions && !e.IsDenial():
		// An invalid consent is exempt, because it is a blocking event and must not be lost.
		return fault(field, "%s applies to individual permissions: set only scope.permissions",
			e.Kind)
	case everything && hasNames && e.opensScope():
		return fault(field, "everything is true, but the scope has names too: omit one of them")
	case !everything && isEmptyList && e.opensScope():
		return fault(field, "the scope of %s is empty: set everything to true, or add "+
			"permissions, purposes or channels", e.Kind)
	}

	e.Scope = Scope{}
	if !everything && hasNames {
		e.Scope = *sent
	}
	return nil
}

// opensScope reports whether the event may allow everything if its scope is empty.
func (e *Event) opensScope() bool {
	switch {
	case e.Kind == Retracted:
		// A retraction is about the event that it names.
		return false
	case e.Kind.scope() == scopePermissions:
		// ValidateEvent refuses these kinds without a permission.
		return false
	case e.Kind == AttributesSet:
		// Of the attributes, only a guardian's answer has a scope, and a refusal allows nothing.
		authorised := e.Attributes.GuardianAuthorised
		return authorised != nil && *authorised
	default:
		return e.MayAllow()
	}
}

// CoversPurpose reports whether a permission without a channel in the event's scope stands for the
// whole purpose. It does in blocking events, and in the events that lift them.
func (e Event) CoversPurpose() bool { return e.IsDenial() || e.Kind.rule().endsDenial }

// Covers reports whether the event is about a permission.
func (e *Event) Covers(permission string) bool {
	scope := &e.Scope
	purpose, channel := SplitPermission(permission)
	switch {
	case scope.IsEmpty(), slices.Contains(scope.Permissions, permission):
		return true
	case e.CoversPurpose() && slices.Contains(scope.Permissions, purpose):
		// Anna unsubscribes from "newsletter". That includes newsletter/email.
		return true
	case slices.Contains(scope.Purposes, purpose):
		return true
	default:
		return channel != "" && slices.Contains(scope.Channels, channel)
	}
}

// eachCovered calls visit with the permission and the time of each consent that a blocking event is
// about.
func (r Record) eachCovered(denial *Event, n *Names, visit func(permission string, at Time)) {
	for i := range r.grantCount() {
		consent := r.grant(i)
		if _, name := n.Name(consent.permission); denial.Covers(name) {
			visit(name, consent.at)
		}
	}
}

// LaterConsent is a consent that was given after a blocking event about its permission.
type LaterConsent struct {
	Permission string
	At         Time
}

// LaterConsents returns the consents in the record that override an opt-out, because they were
// given later. It returns the latest for each permission.
func (r Record) LaterConsents(denial Event, n *Names) (later []LaterConsent) {
	// An invalidation ends the consents up to its time, as an opt-out does. Being later isn't
	// enough to override a restriction or a bounce, and an invalid consent withdraws nothing.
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
