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

// FormPermission returns the single permission of an event produced by SplitByPermission. It
// returns "" for event kinds that don't take permissions.
func (e *Event) FormPermission() string {
	if e.Kind.scope() != scopePermissions || len(e.Scope.Permissions) == 0 {
		return ""
	}
	return e.Scope.Permissions[0]
}

// SplitByPermission returns one copy of the event per permission, because each permission may have
// a different original. Event kinds that don't require permissions aren't split.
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

// ReplayableParts returns the parts of the event that later events may replay, one per permission.
// A proof with a reference is returned as the consent that it proves.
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

// MayBeReplay reports whether the event is replayable and has no explicit time.
func (e *Event) MayBeReplay() bool { return e.lacksTime() && e.IsReplayable() }

// IsReplayOf reports whether the event has the same evidence as original, which makes it a replay
// unless it has an explicit time. The event must be a result of SplitByPermission.
func (e *Event) IsReplayOf(original *Event) bool {
	hasSameKey := func(known Event) bool { return known.evidenceKey() == e.evidenceKey() }
	return e.IsReplayable() && slices.ContainsFunc(original.ReplayableParts(), hasSameKey)
}

// RestatedKinds returns the kinds of earlier events from the same source that determine whether
// this event is a replay. It returns nil if replays of the event don't matter, or are detected by
// reference.
func (e *Event) RestatedKinds() []EventKind {
	if e.IsReplayable() {
		return nil
	}
	return comparedKinds[e.Kind]
}

// Restates reports whether previous, an earlier event from the same source, repeats or contradicts
// e. If so, it determines whether e is a replay.
//
// The fold doesn't call Restates. It uses sources.lastValue for attributes and Event.overlaps for
// revocations, both of which ignore Evidence.Method.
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

// sharesName reports whether either event covers a name in the other's scope.
func (e *Event) sharesName(other *Event) bool {
	return slices.ContainsFunc(e.Scope.probeNames(), other.Covers) ||
		slices.ContainsFunc(other.Scope.probeNames(), e.Covers)
}

// probeNames returns the scope's names in the form that Event.Covers takes. The list begins with
// the empty name, which an empty scope covers, so that two empty scopes overlap.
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
// A profiling-only revocation doesn't lift a general objection (ObjectionUnclear), which sets no
// profiling mark. A general revocation does lift a profiling objection. But if it is resent after
// such an objection, it is still treated as a replay, which fails closed.
func objectionsMatch(a, b ObjectionKind) bool {
	isUnclear := a == ObjectionUnclear || b == ObjectionUnclear
	isProfiling := a == ObjectionProfiling || b == ObjectionProfiling
	return a == b || (isUnclear && !isProfiling)
}

// DependsOnHistory reports whether the event must be folded with FoldLate instead of Fold.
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
		// Only confirmations and uses look up a grant by reference. Proofs use GrantAt, and other
		// kinds don't target a specific grant.
		return (e.Kind == Confirmed || e.Kind == Used) && r.grantCount() > 0
	}
}

// submissionKey identifies a submission within the history being folded.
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

// submissionState is the per-submission state of a fold.
type submissionState struct {
	// at is the time from which the submission applies, or zero if it hasn't applied yet.
	at Time
	// validFrom and expiresAt are the narrowest dates that the submission was sent with.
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

	// Merge a replay into its original only if no blocking event followed the original. Otherwise
	// the submission applies from this grant's time. Include restrictions and profiling objections,
	// which f.deniedAt omits, because a later consent may override them too.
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

	// Match erased submissions too. Otherwise their confirmations would confirm all newer consents.
	if !named && f.c.Erased != nil {
		_, permission := f.c.Names.Name(id)
		scope := Scope{Permissions: []string{permission}}
		named = f.c.Erased(&Event{Kind: Granted, Evidence: event.Evidence, Scope: scope}) != 0
	}
	return known.at, named
}

// isNamedBy reports whether a use refers to g. submittedAt comes from namedSubmission. If two
// systems sent the same submission with different times, the use refers to both grants.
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
	// A revocation with no time or reference is an exact replay if it equals its source's latest
	// event. The generic loop below would miss an intervening blocking event from that source.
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

		// If the timestamps needn't match, copy the new event's timestamp before comparing the
		// encodings.
		old := history[i].withoutArrivalMetadata()
		switch {
		case mayBeReplay && old.OccurredAt <= event.OccurredAt:
			// Ignore the timestamps only if the stored event isn't newer. Otherwise the new event
			// may be the original.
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
