package consent

import (
	"reflect"
	"slices"
)

// A form's reference is usually the only detail that two systems agree on. So a consent is
// identified by its permission and reference, a pair called a submission. Resending a submission
// never extends it (see foldState.absorbReplay).

// isSubmission reports whether the event is a consent with a reference. It may be invalid.
func (e *Event) isSubmission() bool { return e.Kind == Granted && e.Evidence.Reference != "" }

// FormPermission returns the event's first permission, which is its only one after
// SplitByPermission. It returns "" for event kinds that don't take permissions.
func (e *Event) FormPermission() string {
	if e.Kind.scope() != scopePermissions || len(e.Scope.Permissions) == 0 {
		return ""
	}
	return e.Scope.Permissions[0]
}

// SplitByPermission returns one copy of the event per permission, because each copy may be a replay
// of a different earlier event. Event kinds that don't require permissions aren't split.
func (e *Event) SplitByPermission() []Event {
	if e.Kind.scope() != scopePermissions || len(e.Scope.Permissions) < 2 {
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
// with the same evidence and no explicit time is then a replay.
//
// Blocking events, including invalid consents, are never replays, because backdating one could let
// a consent override it.
func (e *Event) IsReplayable() bool {
	replays := e.Kind.rule().replays
	isIdentified := replays == byEvidence || (replays == byReference && e.Evidence.Reference != "")
	return isIdentified && !e.IsDenial()
}

// MayBeReplay reports whether the event could be a resent copy of an earlier one: it has no
// explicit time, and IsReplayable is true.
func (e *Event) MayBeReplay() bool { return e.lacksTime() && e.IsReplayable() }

// IsReplayOf reports whether e has the same evidence as the given earlier event. If so, e is a
// replay of it, unless e has an explicit time. e must come from SplitByPermission.
func (e *Event) IsReplayOf(original *Event) bool {
	hasSameKey := func(known Event) bool { return known.evidenceKey() == e.evidenceKey() }
	return e.IsReplayable() && slices.ContainsFunc(original.ReplayableParts(), hasSameKey)
}

// RestatedKinds returns the event kinds to look for among earlier events from e's source, to decide
// whether e is a replay. It returns nil if replays of e don't matter, or are detected by
// Evidence.Reference instead.
func (e *Event) RestatedKinds() []EventKind {
	if e.IsReplayable() {
		return nil
	}
	return comparedKinds[e.Kind]
}

// Restates reports whether previous, an earlier event from the same source, may repeat or
// contradict e. Only such events matter in deciding whether e is a replay. For attributes, only the
// reference and scope are compared.
//
// The fold has its own comparisons, which unlike Restates ignore Evidence.Method: sources.lastValue
// for attributes, and Event.overlaps for revocations.
func (e *Event) Restates(previous *Event) bool {
	sharesName := e.sharesName(previous)

	switch {
	case e.Kind == AttributesSet:
		// Attributes with a reference are compared only with events that have the same reference.
		// The scopes must also match, because a guardian's decision for other permissions is a
		// separate attribute.
		reference := e.Evidence.Reference
		isSameRecord := reference == "" || previous.Evidence.Reference == reference
		return isSameRecord && reflect.DeepEqual(previous.Scope, e.Scope)
	case previous.Kind == e.Kind:
		isSameEvidence := previous.Evidence.Method == e.Evidence.Method &&
			previous.Evidence.Reference == e.Evidence.Reference
		return sharesName && isSameEvidence && previous.Objection == e.Objection
	default:
		// The earlier event is a blocking event, which this event may lift.
		return sharesName && objectionsMatch(previous.Objection, e.Objection)
	}
}

// sharesName reports whether the events' scopes overlap: one covers a permission, purpose or
// channel that the other lists.
func (e *Event) sharesName(other *Event) bool {
	return slices.ContainsFunc(e.Scope.probeNames(), other.Covers) ||
		slices.ContainsFunc(other.Scope.probeNames(), e.Covers)
}

// probeNames returns the scope's permissions, purposes and channels as arguments for Event.Covers.
// It always includes "", which an empty scope covers, so that two empty scopes count as
// overlapping.
func (s *Scope) probeNames() []string {
	names := slices.Concat([]string{""}, s.Permissions, s.Purposes)
	for _, channel := range s.Channels {
		names = append(names, "/"+channel)
	}
	return names
}

// objectionsMatch reports whether a revocation and a blocking event have matching objection kinds.
// ObjectionUnclear matches marketing and processing, but not ObjectionProfiling.
//
// The exception holds in both directions. Revoking only a profiling objection doesn't lift a
// general one (ObjectionUnclear), which isn't stored as an objection to profiling. A general
// revocation does lift a profiling objection, but if it is resent after one, it still counts as a
// replay. That fails closed.
func objectionsMatch(a, b ObjectionKind) bool {
	isUnclear := a == ObjectionUnclear || b == ObjectionUnclear
	isProfiling := a == ObjectionProfiling || b == ObjectionProfiling
	return a == b || (isUnclear && !isProfiling)
}

// DependsOnHistory reports whether applying the event to r requires the id's earlier events. If so,
// the caller must use FoldLate instead of Fold.
func (e *Event) DependsOnHistory(r Record) bool {
	switch {
	case e.OccurredAt <= r.Newest(), e.Kind == Retracted, e.isUndated():
		// The event is out of order, retracts an earlier event, or may come from a repeated import.
		return true
	case len(r) == 0:
		// The id has no history.
		return false
	case e.MayBeReplay(), e.mayReplayAuthorisation():
		// Replay detection compares evidence, which is stored only in the history.
		return true
	case e.mayReplaySource(), e.Kind == EvidenceAdded && e.lacksTime():
		return true
	case e.Evidence.Reference == "":
		// The remaining cases need the history only to look up a reference.
		return false
	case e.Kind == Granted:
		// The consent may duplicate an earlier submission, which either still has a grant or was
		// canceled by a blocking event.
		return r.grantCount() > 0 || !hasNoDenials(r.facts())
	default:
		// Of the other kinds, only confirmations and uses identify their consent by its evidence
		// reference. EvidenceAdded identifies it by time (GrantAt), and the rest don't refer to a
		// specific consent.
		return (e.Kind == Confirmed || e.Kind == Used) && r.grantCount() > 0
	}
}

// submissionKey identifies a submission: the consent to one permission on one submitted form.
type submissionKey struct {
	permission NameID
	reference  string
}

// grantKey identifies grants by permission and timestamp.
type grantKey struct {
	permission NameID
	at         Time
}

func (g grant) key() grantKey { return grantKey{g.permission, g.at} }

// referencedGrant pairs a grant with the reference of one of its consent events. The reference may
// be empty.
type referencedGrant struct {
	grant     grantKey
	reference string
}

// submissionState is what a fold remembers about the consent events that share a submissionKey.
type submissionState struct {
	// at is when the consent took effect, or zero if it hasn't yet.
	at Time
	// validFrom and expiresAt are the latest start date and the earliest end date among the events.
	validFrom, expiresAt Time
}

// absorbReplay reports whether added duplicates an earlier consent, and so must not be appended to
// list. A duplicate can only narrow the validity period of its original. A resubmission with a
// different explicit time is a new grant, but inherits the submission's earlier start and end
// dates.
func (f *foldState) absorbReplay(list []limitedGrant, added *limitedGrant, event *Event) bool {
	reference := event.Evidence.Reference
	key := submissionKey{permission: added.permission, reference: reference}
	original := f.submissions[key]

	// A consent without a reference or time could be a replay of any grant, so it inherits the
	// dates of all of them.
	if reference == "" && event.MayBeReplay() {
		for _, known := range list {
			added.limit(known.validFrom, known.expiresAt)
		}
	}
	added.limit(original.validFrom, original.expiresAt)

	// Treat a resent consent as a duplicate only if no blocking event followed the earlier copy.
	// Otherwise the consent applies from added.at. f.deniedAt omits restrictions and profiling
	// objections, so add them here, because a later consent may override them too.
	blockedAt := max(f.deniedAt(added.permission), f.record.RestrictedAt(),
		f.unliftedObjection(MarkObjectedProfiling, MarkLiftedProfiling, added.permission))
	hasNoNewTime := event.MayBeReplay() || added.at == original.at
	isReplay := hasNoNewTime && original.at != 0 && blockedAt < original.at
	appliesFrom := added.at
	if isReplay {
		appliesFrom = original.at
	}

	// Later replays, confirmations and uses look the submission up by its reference.
	if f.submissions != nil && reference != "" {
		f.submissions[key] = submissionState{appliesFrom, added.validFrom, added.expiresAt}
	}
	if f.grantReferences != nil {
		f.grantReferences[referencedGrant{added.key(), reference}] = true
	}

	// Also merge into a grant that has the same timestamp and is at least as strong.
	for i := range list {
		if list[i].at == appliesFrom && (isReplay || list[i].replaces(*added)) {
			list[i].limit(added.validFrom, added.expiresAt)
			limitEarlier(list, false)
			isReplay = true
		}
	}
	return isReplay
}

// namedSubmission looks up the submission that a confirmation or use refers to. It returns the time
// from which that submission applies, and whether it was found.
func (f *foldState) namedSubmission(id NameID, event *Event) (at Time, named bool) {
	if event.Evidence.Reference == "" || f.submissions == nil {
		return 0, false
	}
	known, named := f.submissions[submissionKey{id, event.Evidence.Reference}]

	// A consent that was erased also counts as found. Otherwise its confirmation would seem to
	// refer to no specific consent, and would confirm all newer ones.
	if !named && f.c.Erased != nil {
		_, permission := f.c.Names.Name(id)
		scope := Scope{Permissions: []string{permission}}
		named = f.c.Erased(&Event{Kind: Granted, Evidence: event.Evidence, Scope: scope}) != 0
	}
	return known.at, named
}

// isNamedBy reports whether a use event refers to the consent g. submittedAt is the time that
// namedSubmission returned for the use. If two systems sent the same form with different times,
// there are two grants, and the use refers to both.
func (f *foldState) isNamedBy(g grant, use *Event, submittedAt Time) bool {
	hasReference := f.grantReferences[referencedGrant{g.key(), use.Evidence.Reference}]
	return g.at == submittedAt || hasReference
}

// matchesAtAnyTime reports whether the event is undated, and so duplicates an identical event from
// any other import. Attributes are excluded, because they can change and change back.
func (e *Event) matchesAtAnyTime() bool { return e.Undated && e.Kind != AttributesSet }

// IndexOfOriginal returns the index in history of the event that event exactly replays, or -1.
// Exact replays needn't be stored. If event has no explicit time, the comparison ignores
// OccurredAt, Undated and Stamped.
func (c *FoldContext) IndexOfOriginal(history []Event, event Event) int {
	// A revocation with no time or reference is an exact replay if it equals the latest event from
	// the same source. Handle it separately, because the loop below wouldn't notice that the source
	// sent a blocking event between the two copies.
	if event.isBareRevocation() && event.lacksTime() {
		s := c.statementsOf(append(slices.Clip(history), event))
		last := s.findSourceReplays().revocations[len(history)].last
		if last >= 0 && history[last].contentID() == event.contentID() {
			return last
		}
	}

	mayBeReplay := c.mayBeReplay(&event)
	anyTime := event.matchesAtAnyTime()
	encoded := AppendEvent(nil, event.withoutArrivalMetadata())
	var encodedOld []byte
	for i := range history {
		if history[i].Kind != event.Kind ||
			history[i].Evidence.Reference != event.Evidence.Reference {
			continue
		}

		// Events are compared by their encodings. To ignore a difference in time, give the copy of
		// the stored event the new event's timestamp.
		old := history[i].withoutArrivalMetadata()
		switch {
		case mayBeReplay && old.OccurredAt <= event.OccurredAt:
			// Ignore the timestamps only if the stored event isn't newer. If it is, it may itself
			// be a replay of the incoming event.
			old.OccurredAt, old.Undated = event.OccurredAt, event.Undated
		case anyTime && old.Undated:
			// Both events are undated, so their times are irrelevant (see matchesAtAnyTime).
			old.OccurredAt = event.OccurredAt
		case old.OccurredAt != event.OccurredAt:
			continue
		}

		encodedOld = AppendEvent(encodedOld[:0], old)
		if slices.Equal(encoded, encodedOld) {
			return i
		}
	}
	return -1
}

// exactReplayEffect returns the effect of an exact replay of history[index]. It returns Superseded
// if the original no longer applies, to tell the caller that the replay didn't restore it.
func (c *FoldContext) exactReplayEffect(r Record, history []Event, index int) Effect {
	original := &history[index]
	hasNoGrant := func(permission string) bool {
		first, end := r.grantsOf(c.Names.ID(PermissionName, permission))
		return first == end
	}
	isLaterOpposite := func(word uint64) bool {
		kind, _, at := factOf(word)
		return factEvents[kind].IsDenial() && Time(at) > original.OccurredAt &&
			slices.Contains(comparedKinds[original.Kind], factEvents[kind])
	}

	// An invalid consent has no grant, but still applies as a blocking event.
	isConsent := original.Kind == Granted && !original.IsDenial()

	switch {
	case isRetractedAt(Retractions(history), index):
		// Replaying a retracted event doesn't reinstate it.
		return Superseded
	case isConsent && slices.ContainsFunc(original.Scope.Permissions, hasNoGrant):
		// The original consent no longer has a grant, and replaying it doesn't restore one.
		return Superseded
	case slices.ContainsFunc(r.facts(), isLaterOpposite):
		// A blocking event followed the original revocation, and the replay doesn't lift it.
		return Superseded
	default:
		return Unchanged
	}
}
