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

// IsEmpty reports whether the scope has no names, and so covers everything.
func (s *Scope) IsEmpty() bool { return len(s.Permissions)+len(s.Purposes)+len(s.Channels) == 0 }

// SetScope sets the scope of an event to what its sender listed, and returns an *EventError for a
// scope that the event can't have. sent is nil if the event came without a scope, which covers
// everything like the word.
//
// An event that allows something has to say what. So it can't have a list without names, such as
// the boxes that nobody ticked, nor names beside everything. A blocking event then applies to
// everything.
func (e *Event) SetScope(sent *Scope, everything bool) error {
	const field = "scope.everything"
	isEmpty := sent == nil || sent.IsEmpty()
	switch {
	case everything && e.Kind.scope() == scopePermissions && !e.IsDenial():
		return fault(field, "%s applies to single permissions: set only scope.permissions", e.Kind)
	case everything && !isEmpty && e.opensScope():
		return fault(field, "everything is true, but the scope has names too: omit one of them")
	case !everything && sent != nil && isEmpty && e.opensScope():
		return fault(field, "the scope of %s is empty: set everything to true, or add "+
			"permissions, purposes or channels", e.Kind)
	}
	e.Scope = Scope{}
	if !everything && !isEmpty {
		e.Scope = *sent
	}
	return nil
}

// opensScope reports whether the event may allow whatever is in its scope. A retraction is about
// the event that it names, and of the attributes only a guardian's authorisation has a scope.
func (e *Event) opensScope() bool {
	switch yes := e.Attributes.GuardianAuthorised; {
	case e.Kind == Retracted, e.Kind.scope() == scopePermissions:
		return false
	case e.Kind == AttributesSet:
		return yes != nil && *yes
	default:
		return e.Opens()
	}
}

// CoversPurpose reports whether a permission without a channel in the event's scope stands for the
// whole purpose. It does in blocking events, and in events that lift one.
func (e Event) CoversPurpose() bool { return e.IsDenial() || e.Kind.rule().endsDenial }

// Covers reports whether the event is about a permission.
func (e *Event) Covers(permission string) bool {
	s := &e.Scope
	purpose, channel := SplitPermission(permission)
	return s.IsEmpty() || slices.Contains(s.Permissions, permission) ||
		e.CoversPurpose() && slices.Contains(s.Permissions, purpose) ||
		slices.Contains(s.Purposes, purpose) ||
		channel != "" && slices.Contains(s.Channels, channel)
}

// eachCovered calls visit with the permission and the time of each grant that a denial covers.
func (r Record) eachCovered(denial *Event, n *Names, visit func(permission string, at Time)) {
	for i := range r.grantCount() {
		g := r.grant(i)
		if _, name := n.Name(g.permission); denial.Covers(name) {
			visit(name, g.at)
		}
	}
}

// LaterConsent is a consent that was given after a denial of it.
type LaterConsent struct {
	Permission string
	At         Time
}

// LaterConsents returns the consents in the record that override an opt-out, because they were
// given later. It returns the latest for each permission.
func (r Record) LaterConsents(denial Event, n *Names) (later []LaterConsent) {
	if !denial.isOptOut() && denial.Kind != Invalidated {
		return nil
	}
	r.eachCovered(&denial, n, func(permission string, at Time) {
		switch last := len(later) - 1; {
		case at <= denial.OccurredAt:
		case last >= 0 && later[last].Permission == permission: // grants are sorted
			later[last].At = at
		default:
			later = append(later, LaterConsent{permission, at})
		}
	})
	return later
}
