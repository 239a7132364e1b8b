package event

// FirstPermission returns the event's first permission, which is its only one after
// SplitByPermission. It returns "" for event kinds that don't take permissions.
func (e *Event) FirstPermission() string {
	if e.Kind.rule().scope != scopePermissions || len(e.Scope.Permissions) == 0 {
		return ""
	}
	return e.Scope.Permissions[0]
}

// SplitByPermission returns one copy of the event per permission, because each copy may be a replay
// of a different earlier event. Event kinds that don't require permissions aren't split.
func (e *Event) SplitByPermission() []Event {
	if e.Kind.rule().scope != scopePermissions || len(e.Scope.Permissions) < 2 {
		return []Event{*e}
	}

	parts := make([]Event, len(e.Scope.Permissions))
	for i := range parts {
		parts[i] = *e
		parts[i].Scope.Permissions = e.Scope.Permissions[i : i+1]
	}
	return parts
}

// ReplayableParts returns the events to compare a later event with, to detect a replay of e: one
// copy of e per permission, or nil if this doesn't apply to e. An EvidenceAdded event with a
// reference is converted to the consent that it proves.
func (e *Event) ReplayableParts() []Event {
	// Include invalid consents, so that a replay that claims a valid method is still treated as
	// invalid.
	if e.IsReplayable() || e.Kind == Granted {
		return e.SplitByPermission()
	}
	if e.Kind != EvidenceAdded || e.Evidence.Reference == "" {
		return nil
	}

	proven := *e
	proven.Kind = Granted
	return proven.SplitByPermission()
}

// IsReplayable reports whether replays of the event are detected by its evidence. A later event
// with the same evidence is then a replay if it has no explicit time, or is Unique.
//
// Blocking events, including invalid consents, are never replays, because backdating one could let
// a consent override it.
func (e *Event) IsReplayable() bool {
	replays := e.Kind.rule().replays
	isIdentified := replays == byEvidence || (replays == byReference && e.Evidence.Reference != "")
	return isIdentified && !e.IsDenial()
}

// MayBeReplay reports whether the event could be a resent copy of an earlier one: it has no
// explicit time or is Unique, and IsReplayable is true.
func (e *Event) MayBeReplay() bool { return (e.LacksTime() || e.Unique) && e.IsReplayable() }

// MayBeUnique reports whether the event is a consent, a confirmation or a revocation with a
// reference and its own time. Such an event is Unique unless an importer made its reference up. The
// end of a bounce never is, because it overrides nobody's choice.
func (e *Event) MayBeUnique() bool {
	hasOwnTime := e.OccurredAt != 0 && !e.LacksTime()
	return hasOwnTime && e.Evidence.Reference != "" && e.IsReplayable() && e.Kind != Deliverable
}

// KindsToCompare returns the event kinds to look for among earlier events from e's source, to
// decide whether e is a replay. It returns nil if replays of e don't matter, or are detected by
// Evidence.Reference instead.
func (e *Event) KindsToCompare() []Kind {
	if e.IsReplayable() {
		return nil
	}
	return comparedKinds[e.Kind]
}

// CanBeReplaced reports whether the store may drop the event from the history in favor of a later
// duplicate (see ReplacedBy). That is true of links, and of attribute events stored exactly as sent
// (Verbatim). Other attribute events either have an explicit time and are never replays, or may
// have had fields stripped by an earlier release.
func (e *Event) CanBeReplaced() bool { return e.Kind == Linked || e.Verbatim }

// InterruptingKinds returns the event kinds that ReplacedBy needs as input: the event's own kind,
// and the kinds that can break a series of duplicates, so that the next one isn't redundant.
//
// Duplicate links are interrupted by an unlink, or by an invalidation, because a link after it may
// keep the id from being reassigned to a new owner (see isUntimedFullReassignment). Duplicate
// attributes are interrupted by an erasure. In both cases, a retraction may cancel the event that
// they repeat.
func (e *Event) InterruptingKinds() []Kind {
	if e.Kind == Linked {
		return []Kind{Linked, Unlinked, Invalidated, Retracted}
	}
	return []Kind{AttributesSet, Erased, Retracted}
}

// CountsForLinked reports whether the event is a blocking event that linked ids share.
func (e Event) CountsForLinked() bool {
	// A guardian's refusal can't be recognized by its kind, which is AttributesSet.
	return e.Kind.IsShared() || e.IsGuardianRefusal()
}
