package rules

import (
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
)

// This file detects replays of events that describe current state, such as "has a contract":
// attributes, and revoked opt-outs without an evidence reference. State can change and change back,
// so a repeated value is a replay only if the source system hasn't sent a different value in
// between. In "yes, yes" the last event is a replay; in "yes, no, yes" it is new.
//
// "In between" must hold for both event time and arrival order. Suppose that Anna cancels on
// Monday, and the cancellation arrives on Friday. The nightly "has a contract" events since Monday
// were sent without knowledge of it, so they remain replays.
//
// fold_revocations.go has the rules for revocations.

// isBareRevocation reports whether the event lifts a blocking event, and has no reference.
func isBareRevocation(e *event.Event) bool {
	// KindsToCompare is non-empty only for attributes and for revocations without a reference, so
	// exclude attributes. An event that records grounds for overriding an objection counts as a
	// revocation.
	return e.Kind != event.AttributesSet && e.MayAllow() && len(e.KindsToCompare()) > 0
}

// isLiftable reports whether a revocation can apply to events of this kind. That is true of all
// blocking events except invalidations.
func isLiftable(k event.Kind) bool { return k.IsDenial() && k != event.Invalidated }

// mayReplaySource reports whether the event must be compared with earlier events from the same
// source to detect a replay.
func mayReplaySource(e *event.Event) bool {
	return e.LacksTime() && (e.Kind == event.AttributesSet || isBareRevocation(e))
}

// sourceReplays holds the results of per-source replay detection, keyed by event index.
type sourceReplays struct {
	attributes  map[int]*attributeReplay
	revocations map[int]*revocationReplay
}

// attributeReplay is the result of replay detection for an attribute event without an explicit
// time.
type attributeReplay struct {
	// replayed holds the fields that replay the source's last value.
	replayed attributeFields
	// unnamed holds the fields that the source has never sent before.
	unnamed attributeFields
	// weak holds the fields that may set an empty attribute, but not overwrite one. They repeat an
	// earlier event that was retracted after this one. This event stays in effect because it also
	// carries a new value.
	weak attributeFields
	// firstAt holds, per field, the time of the earlier event that the field repeats. It is set
	// only if that event was removed from the history.
	firstAt [attributeFieldCount]consent.Time
}

// sourceKey groups attribute events by source and reference. An empty reference selects all of the
// source's events.
type sourceKey struct{ source, reference string }

// statedAttributes pairs the index of an attribute event with the fields that it set. Later events
// from the same source are compared with these fields to detect replays.
type statedAttributes struct {
	event  int
	fields attributeFields
}

// sources tracks what each source system has sent, while scanning a history in time order.
type sources struct {
	*statements

	// found holds the replays detected so far.
	found sourceReplays
	// attributes maps each source to the attributes that it has sent so far, oldest first.
	attributes map[sourceKey][]statedAttributes
	// revocations maps each source to the indexes of its revocations and blocking events, oldest
	// first.
	revocations map[string][]int
	// erasedAt is the time of the latest erasure so far.
	erasedAt consent.Time
	// keepsGuardians is set if the history has a guardian's refusal, in which case guardian
	// decisions survive an erasure.
	keepsGuardians bool
}

// findSourceReplays detects replayed attributes and revocations by comparing each candidate with
// earlier events from its source.
func (s *statements) findSourceReplays() sourceReplays {
	isCandidate := func(e event.Event) bool { return mayReplaySource(&e) }
	if !slices.ContainsFunc(s.events, isCandidate) {
		return sourceReplays{}
	}

	all := sources{
		statements:     s,
		found:          sourceReplays{map[int]*attributeReplay{}, map[int]*revocationReplay{}},
		attributes:     map[sourceKey][]statedAttributes{},
		revocations:    map[string][]int{},
		keepsGuardians: hasGuardianRefusal(s.events),
	}

	// Retracted attributes and revocations are tracked, so that their replays are treated as
	// retracted too. Retracted blocking events are skipped, so that they don't make the next
	// revocation look new.
	for _, i := range inOrder(s.events) {
		switch e := &s.events[i]; {
		case e.Kind == event.AttributesSet:
			all.addAttributes(i)
		case isBareRevocation(e):
			all.addRevocation(i)
		case isLiftable(e.Kind) && isEffective(s.events, s.retractedBy, i):
			all.addBlocking(i)
		}
	}
	return all.found
}

// addBlocking tracks a blocking event, so that the next matching revocation from the same source
// isn't treated as a replay.
func (s *sources) addBlocking(index int) {
	e := &s.events[index]
	s.revocations[e.Evidence.Source] = append(s.revocations[e.Evidence.Source], index)

	// An erasure removes the attributes of every source.
	if e.Kind == event.Erased {
		s.erasedAt = e.OccurredAt
	}
}

// addRevocation tracks a revocation without a reference. It can be a replay only if it has no
// explicit time.
func (s *sources) addRevocation(index int) {
	e := &s.events[index]
	if e.LacksTime() {
		s.found.revocations[index] = s.findRevocationReplay(index)
	}
	s.revocations[e.Evidence.Source] = append(s.revocations[e.Evidence.Source], index)
}

// addAttributes determines which attributes of an event are replays, and updates its source's
// latest values.
func (s *sources) addAttributes(index int) {
	ev := &s.events[index]
	stated := statedAttributes{index, presentFields(&ev.Attributes)}
	changed := stated
	if ev.LacksTime() {
		found, retracted := s.findAttributeReplay(ev)
		s.found.attributes[index] = found

		// Don't track the replay of a retracted attribute, so that the next replay is also compared
		// with the retracted event.
		stated.fields &^= retracted
		changed.fields &^= found.replayed
	}

	own := sourceKey{ev.Evidence.Source, ev.Evidence.Reference}
	s.attributes[own] = append(s.attributes[own], stated)

	// Also track the values for the source as a whole. Replayed fields are left out, so that
	// resending a past order doesn't change the source's latest values.
	if own.reference != "" {
		all := sourceKey{source: own.source}
		s.attributes[all] = append(s.attributes[all], changed)
	}
}

// findAttributeReplay compares each attribute of an event that has no explicit time with its
// source's latest value. retracted is the set of fields that merely replay retracted attributes.
func (s *sources) findAttributeReplay(
	ev *event.Event,
) (found *attributeReplay, retracted attributeFields) {
	found = &attributeReplay{}
	var retractedLater attributeFields
	for field := range presentFields(&ev.Attributes).each {
		first, isGone, isNamed := s.originalOfAttribute(ev, field)
		if !isNamed {
			found.unnamed.add(field)
		}

		// Treat the field as new if it repeats no earlier event, or if it passed the replay filter
		// that earlier releases applied on arrival (see mayOmit).
		if first.at == 0 || !mayOmit(ev, field) {
			continue
		}

		found.replayed.add(field)
		switch {
		case first.retractedAt > ev.OccurredAt:
			// The value was sent, resent by this event, and then retracted. The retraction covers
			// this event too, unless it also has a new value (see below).
			retractedLater.add(field)
		case first.retractedAt != 0:
			// The replay came after the retraction, and must not bring the attribute back.
			retracted.add(field)
		case isGone:
			// The event that first sent the value is no longer in the history, so the value is also
			// applied at that event's time (see appendAttributes).
			found.firstAt[field] = first.at
		}
	}

	// Suppose that event B repeats values of event A, and A is then retracted. If B has nothing
	// new, it counts as retracted too. If it also has a new value, such as a second order, it stays
	// in effect, but its repeated values can't overwrite a correction.
	if hasNewValue := found.replayed != presentFields(&ev.Attributes); hasNewValue {
		found.replayed &^= retractedLater
		found.weak = retractedLater
		return found, retracted
	}
	return found, retracted | retractedLater
}

// originalOfAttribute finds the earlier event whose value for field this event repeats, or returns
// the zero value. isGone reports whether the earlier event was removed from the history, and
// isNamed whether the source has sent the field before.
func (s *sources) originalOfAttribute(
	ev *event.Event, field attributeField,
) (first original, isGone, isNamed bool) {
	last := s.lastValue(ev, field)
	value := fieldValue(&ev.Attributes, field)
	if last >= 0 && fieldValue(&s.events[last].Attributes, field) == value {
		return s.own(last), false, true
	}

	// The value may repeat an event that was removed from the history. Ignore such a match if it is
	// newer than this event, if the source has sent another value since, or if it was erased. A
	// failed lookup returns time zero, and so counts as erased. A retracted event matches even
	// after an erasure, so that its replays stay retracted (see Traces).
	key := attributeKey(ev, field, ev.Evidence.Reference)
	removed := s.removed(key, s.c.storedTime(key))
	isContradicted := last >= 0 && s.events[last].OccurredAt >= removed.at
	isErased := removed.at <= s.erasedAt && removed.retractedAt == 0
	if removed.at > ev.OccurredAt || isContradicted || isErased {
		return original{}, false, last >= 0
	}
	return removed, true, true
}

// lastValue returns the index of the latest event from the same source that set field, or -1.
func (s *sources) lastValue(ev *event.Event, field attributeField) int {
	key := sourceKey{ev.Evidence.Source, ev.Evidence.Reference}
	for _, stated := range slices.Backward(s.attributes[key]) {
		// Compare only events with the same scope, because a guardian decides separately for
		// different permissions.
		previous := &s.events[stated.event]
		if !stated.fields.has(field) ||
			!slices.Equal(previous.Scope.Permissions, ev.Scope.Permissions) {
			continue
		}

		isRetracted := !isEffective(s.events, s.retractedBy, stated.event)
		outlivesErasure := field == fieldGuardian && s.keepsGuardians
		isErased := previous.OccurredAt <= s.erasedAt && !outlivesErasure
		switch {
		case isErased && !isRetracted:
			// Ignore erased attributes. Retracted ones are still matched, so that their replays
			// stay retracted (see Traces).
			continue
		case fieldValue(&previous.Attributes, field) == fieldValue(&ev.Attributes, field):
			// Match an event with the same value even if it was retracted, so that the replay is
			// treated as retracted too.
			return stated.event
		case isRetracted,
			previous.Recorded.IsLaterThan(ev.Recorded),
			hasAmbiguousSource(ev, field):
			// Skip this event, because its different value doesn't prove that the source changed
			// the attribute. It was retracted, arrived after the event being checked, or may come
			// from another system.
			continue
		default:
			return stated.event
		}
	}
	return -1
}

// hasAmbiguousSource reports whether a different value of field may be another system's correction.
// This applies to birth dates and countries that are sent without a source.
//
// For example, support corrects Lena's birth date to a child's, and a nightly sync resends the
// adult date. If neither sets a source, that would look like one source changing the value back.
func hasAmbiguousSource(e *event.Event, field attributeField) bool {
	return e.Evidence.Source == "" && (field == fieldBirthDate || field == fieldCountry)
}

// ReplacedBy returns the indexes of the earlier duplicates of a new link or attribute event, oldest
// first, going back to the last event that interrupted them. Only the first and the newest in such
// a series matter, so the store can drop the rest, and nightly syncs don't grow the ledger.
//
// events must contain all events in the history that have one of the InterruptingKinds, followed by
// the new event.
func (c *FoldContext) ReplacedBy(events []event.Event) (run []int) {
	addedIndex := len(events) - 1
	added := &events[addedIndex]
	s := c.statementsOf(events)
	replays := s.findSourceReplays().attributes

	for _, i := range inOrder(events) {
		ev := &events[i]
		fields := presentFields(&ev.Attributes)

		// Start a new series at any event that isn't a replay, unless it only sets unrelated
		// attributes. Links never interrupt the series, because linking other ids doesn't affect
		// this link. Attribute events count as replays only if Verbatim is set (see CanBeReplaced).
		replaysAllAttributes := ev.Verbatim && replays[i] != nil && replays[i].replayed == fields
		isReplay := ev.Kind == event.Linked || replaysAllAttributes
		isAboutOtherFields := ev.Kind == event.AttributesSet &&
			fields&presentFields(&added.Attributes) == 0
		if !isReplay && !isAboutOtherFields {
			run = nil
		}

		if i == addedIndex {
			return run
		}

		// Exclude retracted events, so that the store never keeps one in place of an effective
		// duplicate.
		if differsOnlyInTime(ev, added) && isEffective(events, s.retractedBy, i) {
			run = append(run, i)
		}
	}
	return nil
}

// differsOnlyInTime reports whether two events are equal except for their times. Links are compared
// only by their ids, because each login may use a different reference.
func differsOnlyInTime(e, other *event.Event) bool {
	if e.Kind == event.Linked && other.Kind == event.Linked {
		return slices.Equal(e.Linked, other.Linked)
	}
	return e.Evidence == other.Evidence && e.ContentID() == other.ContentID()
}
