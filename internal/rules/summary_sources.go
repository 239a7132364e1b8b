package rules

import (
	"slices"
	"strconv"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
)

// This file detects whether a source, such as a CRM, has resent an event, without reading the whole
// history. The history's summary stores the time of each source's latest event per attribute,
// revocation kind and proof. The replay rules in fold_sources.go need only the events at those
// times.

// ofSource is a bit in SummaryKey.Kind that marks the per-source entries defined in this file.
const ofSource event.Kind = 0x80

// sourceKeys returns the keys of the per-source entries that the event updates.
func sourceKeys(e *event.Event) (keys []SummaryKey) {
	// A source's revocable blocking events, and its revocations without a reference, share the key
	// anyKind, so its entry holds the time of whichever came last.
	anyKind := SummaryKey{Kind: ofSource, Source: e.Evidence.Source}

	switch {
	case e.Kind == event.AttributesSet:
		// The source may later resend these attributes without their Evidence.Reference, so index
		// them both with and without it.
		keys = sourceAttributeKeys(e, e.Evidence.Reference)
		if e.Evidence.Reference != "" {
			keys = append(keys, sourceAttributeKeys(e, "")...)
		}
	case e.Kind == event.EvidenceAdded:
		for _, part := range e.SplitByPermission() {
			encoded := statementKey(&part).Reference
			keys = append(keys, SummaryKey{Kind: ofSource, Reference: encoded})
		}
	case isBareRevocation(e):
		// Only revocations without an Evidence.Reference are tracked by source. The others are
		// looked up by their reference: see namedKeys.
		keys = []SummaryKey{{Kind: ofSource | e.Kind, Source: e.Evidence.Source}, anyKind}
	case e.Kind == event.Unlinked:
		// All unlinks share one key. An invalidation followed by an unlink can mean that the id was
		// reassigned to another person, even if their sources differ (see dependentKeys).
		keys = []SummaryKey{{Kind: ofSource | event.Unlinked}}
	case isLiftable(e.Kind):
		keys = []SummaryKey{anyKind}
	}
	return keys
}

// dependentKeys returns the summary keys of events whose meaning may change if the blocking event e
// is inserted before them:
//   - If e is an invalidation, a later unlink may now reassign the id to another person.
//   - If e is an opt-out, a later revocation from the same source is new rather than a replay.
func dependentKeys(e *event.Event) (keys []SummaryKey) {
	if !e.Kind.IsDenial() {
		return nil
	}
	if e.Kind == event.Invalidated {
		return []SummaryKey{{Kind: ofSource | event.Unlinked}}
	}

	for revocation := event.Granted; revocation <= event.Unlinked; revocation++ {
		if slices.Contains(revocation.ComparedKinds(), e.Kind) {
			keys = append(keys, SummaryKey{Kind: ofSource | revocation, Source: e.Evidence.Source})
		}
	}
	return keys
}

// changesLaterEvents reports whether an out-of-order event precedes one that depends on it (see
// dependentKeys).
func (c *FoldContext) changesLaterEvents(
	ev *event.Event, summary map[SummaryKey]SummaryEntry,
) bool {
	isLater := func(key SummaryKey) bool { return summary[key].At >= ev.OccurredAt }
	return slices.ContainsFunc(dependentKeys(ev), isLater)
}

// sourceAttributeKeys returns one summary key for each attribute that the event sets. The keys are
// specific to the event's source and scope, and to the given evidence reference.
func sourceAttributeKeys(e *event.Event, reference string) (keys []SummaryKey) {
	scope := scopeText(&e.Scope)
	for field := range presentFields(&e.Attributes).each {
		// If a birth date or country has no source, it can only be a replay of an event with the
		// same value (see lastValue). So each value gets its own key.
		topic := scope
		if hasAmbiguousSource(e, field) {
			topic += strconv.Itoa(fieldValue(&e.Attributes, field))
		}
		keys = append(keys, sourceAttributeKey(e.Evidence.Source, reference, field, topic))
	}
	return keys
}

// sourceAttributeKey returns the summary key for one attribute from one source. It stores field in
// SummaryKey.Method and topic in SummaryKey.Permission, which is safe because keys are only
// compared, never interpreted.
func sourceAttributeKey(source, reference string, field attributeField, topic string) SummaryKey {
	return SummaryKey{
		Kind:       ofSource | event.AttributesSet,
		Source:     source,
		Reference:  reference,
		Method:     event.Method(field),
		Permission: topic,
	}
}

// updateSourceEntries updates the summary's per-source entries for the event.
func updateSourceEntries(e *event.Event, summary map[SummaryKey]SummaryEntry, isRetracted bool) {
	// isKnownReference is set if an earlier event had the same reference. sourceKeys lists the keys
	// with a reference first, so it is final before the loop reaches the other keys.
	isKnownReference := false
	for _, key := range sourceKeys(e) {
		entry := summary[key]
		if key.Reference != "" && entry.Flags != 0 {
			isKnownReference = true
		}

		entry.At = max(entry.At, e.OccurredAt)
		entry.Flags |= sourceIsSeen
		if isRetracted {
			entry.Flags |= sourceHasRetraction
		}

		// The source may be resending old data, such as a past order. Flag the entry, because such
		// an event doesn't hold the source's latest values (see sources.addAttributes).
		if isKnownReference && key.Reference == "" {
			entry.Flags |= sourceTimeMayBeReplay
		}
		summary[key] = entry
	}
}

// sourceReplayFromSummary uses the summary to determine whether ev, the newest in its history,
// repeats an earlier event from the same source. found describes the repeated attributes. If ev
// exactly repeats a revocation, liftedAt is that revocation's time. If isEnough is false, the
// caller must read the full history instead.
func (c *FoldContext) sourceReplayFromSummary(
	r Record, ev *event.Event, summary map[SummaryKey]SummaryEntry,
	eventsAt func(consent.Time) []event.Event,
) (found *attributeReplay, liftedAt consent.Time, isEnough bool) {
	isProof := ev.Kind == event.EvidenceAdded && ev.LacksTime()
	mayBeReplay := isProof || mayReplaySource(ev)
	if !mayBeReplay {
		return nil, 0, true
	}

	keys := sourceKeys(ev)
	switch {
	case isProof:
		// A proof that was sent before must be backdated, which requires the full history. A proof
		// that doesn't name its consent (GrantAt is zero) may also repeat the evidence of a consent
		// with the same reference, so look for those too (see originalOf).
		if ev.GrantAt == 0 {
			keys = append(keys, namedKeys(ev)...)
		}
		isKnown := func(key SummaryKey) bool { return summary[key].Flags != 0 }
		return nil, 0, !slices.ContainsFunc(keys, isKnown)
	case ev.Kind == event.AttributesSet:
		// If the event has a reference, it can only replay attributes that were sent with the same
		// reference: see lastValue.
		keys = sourceAttributeKeys(ev, ev.Evidence.Reference)
	case summary[keys[0]].Flags == 0:
		// The event is its source's first revocation of this kind.
		return nil, 0, true
	default:
		// Compare the revocation with the source's latest revocation or blocking event, which
		// keys[1] tracks.
		keys = keys[1:]
	}

	// Run replay detection on just the source's latest events. They wouldn't reveal a later
	// erasure, so if there are any and the id has been erased, fall back to the full history.
	events, isEnough := latestOfSource(ev, keys, summary, eventsAt)
	if !isEnough || (r.ErasedAt() != 0 && len(events) > 0) {
		return nil, 0, false
	}
	s := c.statementsOf(append(events, *ev))
	replays := s.findSourceReplays()
	if ev.Kind == event.AttributesSet {
		return replays.attributes[len(events)], 0, true
	}

	// If the revocation is identical to the one it replays, the summary is enough. If it differs,
	// it must be backdated, which requires the full history.
	revocation := replays.revocations[len(events)]
	if revocation.last >= 0 {
		last := &events[revocation.last]
		return nil, last.OccurredAt, last.ContentID() == ev.ContentID()
	}

	// No earlier revocation matched. That is conclusive only if the source's latest event blocks
	// everything that this revocation lifts, which makes the revocation new. Otherwise the full
	// history is needed.
	return nil, 0, revocation.isContradicted
}

// latestOfSource loads the most recent events that the given event's source sent for each key.
// isEnough is false if the caller needs the full history instead, because one of them may be
// retracted, may itself be a replay, or was recorded after the given event.
func latestOfSource(
	ev *event.Event, keys []SummaryKey,
	summary map[SummaryKey]SummaryEntry, eventsAt func(consent.Time) []event.Event,
) (events []event.Event, isEnough bool) {
	var times []consent.Time
	for _, key := range keys {
		entry := summary[key]

		if entry.has(sourceHasRetraction | sourceTimeMayBeReplay) {
			return nil, false
		}
		if entry.Flags != 0 && !slices.Contains(times, entry.At) {
			times = append(times, entry.At)
		}
	}

	for _, at := range times {
		for _, other := range eventsAt(at) {
			// Compare attribute events only with each other, and revocations only with
			// non-attribute events.
			isComparable := (other.Kind == event.AttributesSet) == (ev.Kind == event.AttributesSet)
			if other.Evidence.Source != ev.Evidence.Source || !isComparable {
				continue
			}
			if other.Recorded.IsLaterThan(ev.Recorded) {
				return nil, false
			}
			events = append(events, other)
		}
	}
	return events, true
}
