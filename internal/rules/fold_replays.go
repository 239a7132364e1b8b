package rules

import (
	"reflect"
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
)

// A form's reference is usually the only detail that two systems agree on. So a consent is
// identified by its permission and reference, a pair called a submission. Resending a submission
// never extends it (see foldState.absorbReplay).

// isSubmission reports whether the event is a consent with a reference. It may be invalid.
func isSubmission(e *event.Event) bool {
	return e.Kind == event.Granted && e.Evidence.Reference != ""
}

// IsReplayOf reports whether e has the same evidence as the given earlier event. If so, e is a
// replay of it, provided that e.MayBeReplay is true. e must come from SplitByPermission.
func IsReplayOf(e, original *event.Event) bool {
	hasSameKey := func(known event.Event) bool { return evidenceKey(&known) == evidenceKey(e) }
	return e.IsReplayable() && slices.ContainsFunc(original.ReplayableParts(), hasSameKey)
}

// MayRepeatOrContradict reports whether previous, an earlier event from the same source, may repeat
// or contradict e. Only such events matter in deciding whether e is a replay. For attributes, only
// the reference and scope are compared.
//
// The fold has its own comparisons, which unlike MayRepeatOrContradict ignore Evidence.Method:
// sources.lastValue for attributes, and overlaps for revocations.
func MayRepeatOrContradict(e, previous *event.Event) bool {
	sharesName := sharesName(e, previous)

	switch {
	case e.Kind == event.AttributesSet:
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
func sharesName(e, other *event.Event) bool {
	return slices.ContainsFunc(probeNames(&e.Scope), other.Covers) ||
		slices.ContainsFunc(probeNames(&other.Scope), e.Covers)
}

// probeNames returns the scope's permissions, purposes and channels as arguments for Event.Covers.
// It always includes "", which an empty scope covers, so that two empty scopes count as
// overlapping.
func probeNames(s *event.Scope) []string {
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
func objectionsMatch(a, b event.ObjectionKind) bool {
	isUnclear := a == event.ObjectionUnclear || b == event.ObjectionUnclear
	isProfiling := a == event.ObjectionProfiling || b == event.ObjectionProfiling
	return a == b || (isUnclear && !isProfiling)
}

// DependsOnHistory reports whether applying the event to r requires the id's earlier events. If so,
// the caller must use FoldLate instead of Fold.
func DependsOnHistory(e *event.Event, r Record) bool {
	switch {
	case e.OccurredAt <= r.Newest(), e.Kind == event.Retracted, isUndated(e):
		// The event is out of order, retracts an earlier event, or may come from a repeated import.
		return true
	case len(r) == 0:
		// The id has no history.
		return false
	case e.MayBeReplay(), mayReplayAuthorisation(e):
		// Replay detection compares evidence, which is stored only in the history.
		return true
	case mayReplaySource(e), e.Kind == event.EvidenceAdded && e.LacksTime():
		return true
	case e.Evidence.Reference == "":
		// The remaining cases need the history only to look up a reference.
		return false
	case e.Kind == event.Granted:
		// The consent may duplicate an earlier submission, which either still has a grant or was
		// canceled by a blocking event.
		return r.grantCount() > 0 || !hasNoDenials(r.facts())
	default:
		// Of the other kinds, only confirmations and uses identify their consent by its evidence
		// reference. EvidenceAdded identifies it by time (GrantAt), and the rest don't refer to a
		// specific consent.
		return (e.Kind == event.Confirmed || e.Kind == event.Used) && r.grantCount() > 0
	}
}

// submissionKey identifies a submission: the consent to one permission on one submitted form.
type submissionKey struct {
	permission event.NameID
	reference  string
}

// grantKey identifies grants by permission and timestamp.
type grantKey struct {
	permission event.NameID
	at         consent.Time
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
	at consent.Time
	// validFrom and expiresAt are the latest start date and the earliest end date among the events.
	validFrom, expiresAt consent.Time
}

// absorbReplay reports whether added duplicates an earlier consent, and so must not be appended to
// list. A duplicate can only narrow the validity period of its original. A consent with a shared
// reference and a different explicit time is a new grant, but inherits the submission's earlier
// start and end dates.
func (f *foldState) absorbReplay(list []limitedGrant, added *limitedGrant, ev *event.Event) bool {
	reference := ev.Evidence.Reference
	key := submissionKey{permission: added.permission, reference: reference}
	original := f.submissions[key]

	// A consent without a reference or time could be a replay of any grant, so it inherits the
	// dates of all of them.
	if reference == "" && ev.MayBeReplay() {
		for _, known := range list {
			added.limit(known.validFrom, known.expiresAt)
		}
	}
	added.limit(original.validFrom, original.expiresAt)

	// Treat a resent consent as a duplicate only if no blocking event followed the earlier copy.
	// Otherwise the consent applies from added.at.
	blockedAt := f.blockedAt(added.permission)
	hasNoNewTime := ev.MayBeReplay() || added.at == original.at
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
func (f *foldState) namedSubmission(
	id event.NameID, ev *event.Event,
) (at consent.Time, named bool) {
	if ev.Evidence.Reference == "" || f.submissions == nil {
		return 0, false
	}
	known, named := f.submissions[submissionKey{id, ev.Evidence.Reference}]

	// A consent that was erased also counts as found. Otherwise its confirmation would seem to
	// refer to no specific consent, and would confirm all newer ones.
	if !named && f.c.StoredTime != nil {
		key := LookupKeyOf(ev)
		key.Kind = event.Granted
		_, key.Permission = f.c.Names.Name(id)
		named = f.c.StoredTime(key) != 0
	}
	return known.at, named
}

// isNamedBy reports whether a use event refers to the consent g. submittedAt is the time that
// namedSubmission returned for the use. If two systems sent the same form with different times,
// there are two grants, and the use refers to both.
func (f *foldState) isNamedBy(g grant, use *event.Event, submittedAt consent.Time) bool {
	hasReference := f.grantReferences[referencedGrant{g.key(), use.Evidence.Reference}]
	return g.at == submittedAt || hasReference
}

// matchesAtAnyTime reports whether the event is undated, and so duplicates an identical event from
// any other import. Attributes are excluded, because they can change and change back.
func matchesAtAnyTime(e *event.Event) bool { return e.Undated && e.Kind != event.AttributesSet }

// matchesEarlierCopies reports whether the event duplicates an earlier one that differs only in its
// time. A Unique event doesn't, because its own time applies if the earlier one is retracted.
func (c *FoldContext) matchesEarlierCopies(e *event.Event) bool {
	return e.LacksTime() && c.mayBeReplay(e)
}

// IndexOfOriginal returns the index in history of the event that event exactly replays, or -1.
// Exact replays needn't be stored. If event has no explicit time, the comparison ignores
// OccurredAt, Undated and Stamped.
func (c *FoldContext) IndexOfOriginal(history []event.Event, ev event.Event) int {
	// A revocation with no time or reference is an exact replay if it equals the latest event from
	// the same source. Handle it separately, because the loop below wouldn't notice that the source
	// sent a blocking event between the two copies.
	if isBareRevocation(&ev) && ev.LacksTime() {
		s := c.statementsOf(append(slices.Clip(history), ev))
		last := s.findSourceReplays().revocations[len(history)].last
		if last >= 0 && history[last].ContentID() == ev.ContentID() {
			return last
		}
	}

	matchesEarlier := c.matchesEarlierCopies(&ev)
	anyTime := matchesAtAnyTime(&ev)
	encoded := event.AppendEvent(nil, ev.WithoutArrivalMetadata())
	var encodedOld []byte
	for i := range history {
		// The choices of a form differ only in their permissions.
		mayBeEqual := history[i].Kind == ev.Kind &&
			history[i].Evidence.Reference == ev.Evidence.Reference &&
			slices.Equal(history[i].Scope.Permissions, ev.Scope.Permissions)
		if !mayBeEqual {
			continue
		}

		// Events are compared by their encodings. To ignore a difference in time, give the copy of
		// the stored event the new event's timestamp.
		old := history[i].WithoutArrivalMetadata()
		switch {
		case matchesEarlier && old.OccurredAt <= ev.OccurredAt:
			// Ignore the timestamps only if the stored event isn't newer. If it is, it may itself
			// be a replay of the incoming event.
			old.OccurredAt, old.Undated = ev.OccurredAt, ev.Undated
		case anyTime && old.Undated:
			// Both events are undated, so their times are irrelevant (see matchesAtAnyTime).
			old.OccurredAt = ev.OccurredAt
		case old.OccurredAt != ev.OccurredAt:
			continue
		}

		encodedOld = event.AppendEvent(encodedOld[:0], old)
		if slices.Equal(encoded, encodedOld) {
			return i
		}
	}
	return -1
}

// exactReplayEffect returns the effect of an exact replay of history[index]. It returns Superseded
// if the original no longer applies, to tell the caller that the replay didn't restore it.
func (c *FoldContext) exactReplayEffect(r Record, history []event.Event, index int) event.Effect {
	original := &history[index]
	hasNoGrant := func(permission string) bool {
		first, end := r.grantsOf(c.Names.ID(event.PermissionName, permission))
		return first == end
	}
	isLaterOpposite := func(word uint64) bool {
		kind, _, at := factOf(word)
		return factEvents[kind].IsDenial() && consent.Time(at) > original.OccurredAt &&
			slices.Contains(original.Kind.ComparedKinds(), factEvents[kind])
	}

	// An invalid consent has no grant, but still applies as a blocking event.
	isConsent := original.Kind == event.Granted && !original.IsDenial()

	switch {
	case isRetractedAt(Retractions(history), index):
		// Replaying a retracted event doesn't reinstate it.
		return event.Superseded
	case isConsent && slices.ContainsFunc(original.Scope.Permissions, hasNoGrant):
		// The original consent no longer has a grant, and replaying it doesn't restore one.
		return event.Superseded
	case slices.ContainsFunc(r.facts(), isLaterOpposite):
		// A blocking event followed the original revocation, and the replay doesn't lift it.
		return event.Superseded
	default:
		return event.Unchanged
	}
}
