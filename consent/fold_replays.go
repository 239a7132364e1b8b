package consent

import (
	"reflect"
	"slices"
)

// Two systems rarely agree on more than the reference of a form that a person has sent. So a
// consent is identified by its permission and its reference, and the pair is called a submission.
// Sending a submission again adds nothing to it: see foldState.absorbReplay.

// isSubmission reports whether the event is a consent with a reference. It may be invalid.
func (e *Event) isSubmission() bool { return e.Kind == Granted && e.Evidence.Reference != "" }

// FormPermission returns the permission of an event that SplitByPermission has returned. It is
// empty for the kinds of event that name no permissions.
func (e *Event) FormPermission() string {
	if e.Kind.scope() != scopePermissions || len(e.Scope.Permissions) == 0 {
		return ""
	}
	return e.Scope.Permissions[0]
}

// SplitByPermission returns a copy of the event for each of its permissions, because each
// permission may have been sent before at another time. An event of a kind that names no
// permissions stays whole.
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

// ReplayableParts returns the parts of the event that later events may replay, one for each
// permission. A proof with a reference stands for the consent that it proves.
func (e *Event) ReplayableParts() []Event {
	// An invalid consent is included, so that it stays invalid if it is replayed as a valid one.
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

// IsReplayable reports whether the event is known by its evidence: an event with the same evidence
// and without a time of its own replays it.
//
// A blocking event is new each time, because an earlier time could let a consent override it. That
// includes an invalid consent.
func (e *Event) IsReplayable() bool {
	replays := e.Kind.rule().replays
	isIdentified := replays == byEvidence || (replays == byReference && e.Evidence.Reference != "")
	return isIdentified && !e.IsDenial()
}

// MayBeReplay reports whether the event may be the replay of an earlier event: it
// IsReplayable, and has no time of its own.
func (e *Event) MayBeReplay() bool { return e.lacksTime() && e.IsReplayable() }

// IsReplayOf reports whether the event has the evidence of an original. It then replays the
// original if it has no time of its own. The event has to be a result of SplitByPermission.
func (e *Event) IsReplayOf(original *Event) bool {
	hasSameKey := func(known Event) bool { return known.evidenceKey() == e.evidenceKey() }
	return e.IsReplayable() && slices.ContainsFunc(original.ReplayableParts(), hasSameKey)
}

// RestatedKinds returns the kinds of the earlier events that show whether an event without a date
// is new, or a replay of its source. It is nil if that makes no difference, or if the reference
// shows it.
func (e *Event) RestatedKinds() []EventKind {
	if e.IsReplayable() {
		return nil
	}
	return comparedKinds[e.Kind]
}

// Restates reports whether an earlier event of the same source is about the same thing as this
// event, whether it says the same or the opposite. That event decides whether this event is a
// replay.
//
// The newest rules compare attributes in lastValue, and revocations in overlaps, where the method
// makes no difference.
func (e *Event) Restates(previous *Event) bool {
	sharesName := e.sharesName(previous)

	switch {
	case e.Kind == AttributesSet:
		// Attributes with a reference are compared only with the attributes under that reference. A
		// guardian's answer about other permissions is another attribute, so the scopes have to be
		// equal.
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

// sharesName reports whether one event is about any name in the scope of the other.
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

// objectionsMatch reports whether a revocation and a blocking event are about the same kind of
// objection. An unclear kind matches marketing and processing, but not profiling alone.
//
// A revocation for profiling alone doesn't end an unclear objection, which has no mark for
// profiling. An unclear revocation does end an objection to profiling. But that objection doesn't
// make a replay of the revocation new, which can only deny.
func objectionsMatch(a, b ObjectionKind) bool {
	isUnclear := a == ObjectionUnclear || b == ObjectionUnclear
	isProfiling := a == ObjectionProfiling || b == ObjectionProfiling
	return a == b || (isUnclear && !isProfiling)
}

// DependsOnHistory reports whether folding the event onto a record needs the id's history: FoldLate
// instead of Fold.
func (e *Event) DependsOnHistory(r Record) bool {
	switch {
	case e.OccurredAt <= r.Newest(), e.Kind == Retracted, e.isUndated():
		// The event belongs among the earlier events, takes one of them out, or may be from a list
		// that was imported before.
		return true
	case len(r) == 0:
		// The id has no earlier events that this event could replay or name.
		return false
	case e.MayBeReplay(), e.mayReplayAuthorisation():
		// Only the history has the evidence that shows a replay.
		return true
	case e.mayReplaySource(), e.Kind == EvidenceAdded && e.lacksTime():
		return true
	case e.Evidence.Reference == "":
		// The remaining cases need the history only to look up a reference.
		return false
	case e.Kind == Granted:
		// The record may have the submission as a grant, or a blocking event may have ended it.
		return r.grantCount() > 0 || !hasNoDenials(r.facts())
	default:
		// The reference may name one of the grants. Only a confirmation and a use find their grant
		// by the reference. A proof finds it by GrantAt, and the remaining kinds are about no
		// single grant.
		return (e.Kind == Confirmed || e.Kind == Used) && r.grantCount() > 0
	}
}

// submissionKey identifies a submission in the history that is folded.
type submissionKey struct {
	permission NameID
	reference  string
}

// grantKey identifies the grants of one permission and instant.
type grantKey struct {
	permission NameID
	at         Time
}

func (g grant) key() grantKey { return grantKey{g.permission, g.at} }

// referencedGrant is a grant with the reference of a consent behind it. The reference may be empty.
type referencedGrant struct {
	grant     grantKey
	reference string
}

// submissionState is what a fold remembers of a consent with a reference.
type submissionState struct {
	// at is the time from which the submission applies, or zero if it hasn't applied yet.
	at Time
	// validFrom and expiresAt are the narrowest dates that the submission was sent with.
	validFrom, expiresAt Time
}

// absorbReplay compares a new grant with the earlier consents of its submission, and reports
// whether it adds nothing to the permission's list of grants. Such a replay can only narrow the
// dates of its original in the list. A consent with another time of its own is new, but
// absorbReplay narrows it to the submission's old dates.
func (f *foldState) absorbReplay(list []limitedGrant, added *limitedGrant, event *Event) bool {
	reference := event.Evidence.Reference
	key := submissionKey{permission: added.permission, reference: reference}
	original := f.submissions[key]

	// Without a reference and a time, the consent may be any of the person's consents.
	if reference == "" && event.MayBeReplay() {
		for _, known := range list {
			added.limit(known.validFrom, known.expiresAt)
		}
	}
	added.limit(original.validFrom, original.expiresAt)

	// A replay merges into an original that no blocking event has followed. Otherwise the
	// submission applies from the time of this grant. A restriction and an objection to profiling
	// are added to the events of deniedAt, because a later consent may override them too.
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

	// A grant of the same instant that has everything absorbs the new grant, too.
	for i := range list {
		if list[i].at == appliesFrom && (isReplay || list[i].replaces(*added)) {
			list[i].limit(added.validFrom, added.expiresAt)
			limitEarlier(list, false)
			isReplay = true
		}
	}
	return isReplay
}

// namedSubmission reports whether the reference of a confirmation or a use names a submission, and
// returns the time from which that submission applies.
func (f *foldState) namedSubmission(id NameID, event *Event) (at Time, named bool) {
	if event.Evidence.Reference == "" || f.submissions == nil {
		return 0, false
	}
	known, named := f.submissions[submissionKey{id, event.Evidence.Reference}]

	// An erased submission is still named, or its confirmation would confirm all newer consents.
	if !named && f.c.Erased != nil {
		_, permission := f.c.Names.Name(id)
		scope := Scope{Permissions: []string{permission}}
		named = f.c.Erased(&Event{Kind: Granted, Evidence: event.Evidence, Scope: scope}) != 0
	}
	return known.at, named
}

// isNamedBy reports whether a use names the submission of a grant, given the time from
// namedSubmission. Two systems may have sent one submission with different times, and the use then
// names both grants.
func (f *foldState) isNamedBy(g grant, use *Event, submittedAt Time) bool {
	hasReference := f.grantReferences[referencedGrant{g.key(), use.Evidence.Reference}]
	return g.at == submittedAt || hasReference
}

// matchesAtAnyTime reports whether the event is from a list, and is an exact replay of an equal
// event from any other list. Attributes never are, because they can change, and change back.
func (e *Event) matchesAtAnyTime() bool { return e.Undated && e.Kind != AttributesSet }

// IndexOfOriginal returns the index of the event in the history of which a new event is an exact
// replay, or -1. The ledger needn't keep an exact replay. An event without a time of its own equals
// an event that differs only in OccurredAt, Undated and Stamped.
func (c *FoldContext) IndexOfOriginal(history []Event, event Event) int {
	// A revocation without time and reference is an exact replay if it equals its source's latest
	// event. The loop below can't tell that, because the source may have blocked something in
	// between.
	if event.isBareRevocation() && event.lacksTime() {
		s := c.statementsOf(append(slices.Clip(history), event))
		last := s.findSourceReplays().revocations[len(history)].last
		if last >= 0 && history[last].contentID() == event.contentID() {
			return last
		}
	}

	mayBeReplay := c.mayBeReplay(&event)
	anyTime := event.matchesAtAnyTime()
	encoded := AppendEvent(nil, event.withoutNotes())
	var encodedOld []byte
	for i := range history {
		if history[i].Kind != event.Kind ||
			history[i].Evidence.Reference != event.Evidence.Reference {
			continue
		}

		// Where the times may differ, the old event gets the new time for the comparison.
		old := history[i].withoutNotes()
		switch {
		case mayBeReplay && old.OccurredAt <= event.OccurredAt:
			// A new event from before the old event isn't matched here, because it may be the
			// original.
			old.OccurredAt, old.Undated = event.OccurredAt, event.Undated
		case anyTime && old.Undated:
			// Both events have only the times of their lists. An old event with a time of its own
			// isn't matched here: see matchesAtAnyTime.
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

// exactReplayEffect returns the effect of an event that the history has already, at an index. It is
// Superseded if the original no longer applies, so that the caller learns that nothing is allowed
// again.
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
		// A retracted event stays retracted.
		return Superseded
	case isConsent && slices.ContainsFunc(original.Scope.Permissions, hasNoGrant):
		// A consent that has ended stays ended.
		return Superseded
	case slices.ContainsFunc(r.facts(), isLaterOpposite):
		// A revocation lifts no later blocking event.
		return Superseded
	default:
		return Unchanged
	}
}
