package rules

import (
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
)

// This file backdates replays. Source systems resend their data every night, usually without
// timestamps. Anna consents on Monday, and opts out on Tuesday. When the CRM resends her consent on
// Wednesday, it must not undo the opt-out.
//
// One rule covers all events that may allow something. An event is split into statements, such as
// one per permission or attribute, with the keys listed below. The first statement with a given key
// is called the original. A later one without an explicit time is a replay: it takes the original's
// time, and counts as undated or retracted if the original does. A later one that is Unique takes
// only the time, because the CRM may send Monday's consent with the time of the row's last change.
//
//	consent, confirmation, proof   kind, permission and reference
//	revocation with a reference    kind and reference
//	revocation without one         kind, scope and source
//	attribute                      field, value, source, and the reference if there is one
//
// Attributes and revocations without a reference describe state that can change back and forth, so
// they have additional rules (see fold_sources.go). For replays across linked ids, see
// fold_linked_replays.go.
//
// If an erasure, import undo or restore removes the first occurrence, the store keeps its time,
// indexed by keyed hashes that also encode whether it was undated or retracted (see Traces and
// FoldContext.StoredTime).
//
// Comparing each event with the record on arrival would be simpler. But records don't store
// evidence, and a later write may retract the original or add an earlier one.

// original describes the first occurrence of a replayed event. Replays inherit its time and flags.
type original struct {
	at consent.Time
	// isUndated is set for a consent that was imported without a date. The time above is then only
	// that of the imported list.
	isUndated bool
	// retractedAt is when the first occurrence was retracted, or zero.
	retractedAt consent.Time
}

// mayBeReplay is like Event.MayBeReplay, but is also true for an EvidenceAdded event without an
// explicit time.
func (c *FoldContext) mayBeReplay(e *event.Event) bool {
	if e.MayBeReplay() {
		return true
	}
	return e.Kind == event.EvidenceAdded && e.LacksTime()
}

// Removal describes why an event is removed from a history.
type Removal struct {
	// IsErasure is true if an erasure removes the event, and false if an import undo or a restore
	// does.
	IsErasure bool
	// HasRetraction is set if a retraction targets the event, even if that retraction isn't in
	// effect.
	HasRetraction bool
	// IsUndone is set if the event's import is undone. A corrected import may follow.
	IsUndone bool
}

// Traces returns the extra keys under which the caller must store the event's time when it removes
// the event, so that its replays are still detected. The keys cover the parts of the event that
// ReplayableParts omits, and record whether it was undated or retracted.
//
// For an erasure, Traces returns no keys for attributes unless they were retracted. The keys are
// stored as hashes, from which anyone with the cluster's secret key could brute-force a birth date.
// Sale dates are the exception (see ErasedSales).
func Traces(e *event.Event, why Removal) (keys []LookupKey) {
	switch {
	case hasEncodedKey(e):
		// Add the keys that ReplayableParts omits: those of proofs, and of revocations that have no
		// evidence reference.
		for _, part := range e.SplitByPermission() {
			keys = append(keys, statementKey(&part))
		}
	case e.Kind == event.AttributesSet && (why.HasRetraction || !why.IsErasure):
		keys = attributeKeys(e)
	}

	statements := slices.Clip(keys)
	for _, part := range e.ReplayableParts() {
		statements = append(statements, evidenceKey(&part))
	}
	for _, statement := range statements {
		// Store the undated flag only for consents, because other replays don't inherit it (see
		// statements.own).
		if e.Kind == event.Granted && isUndated(e) {
			keys = append(keys, statement.undatedKey())
		}
		if why.HasRetraction {
			keys = append(keys, statement.retractedKey(e.ID()))
		}
		if why.IsUndone && e.MayBeUnique() {
			keys = append(keys, statement.UndoneKey())
		}
	}
	return keys
}

// statements indexes a history for replay detection. It maps each replayed event to its first
// occurrence.
type statements struct {
	c      *FoldContext
	events []event.Event

	// retractedBy holds the index of each event's retraction: see Retractions.
	retractedBy []int
	// first maps each replay-detection key to the index of the first event with that key. It is nil
	// if no event may be a replay.
	first map[LookupKey]int
	// firstValid is like first, but omits the retracted events, and the replays that inherit their
	// retraction. It is nil until it is needed.
	firstValid map[LookupKey]int
	// ofRemoved lists the effective retractions whose targets were removed from the history.
	ofRemoved []*event.Event
}

// statementsOf builds the replay-detection index for a history.
func (c *FoldContext) statementsOf(events []event.Event) statements {
	s := statements{c: c, events: events, retractedBy: Retractions(events)}
	s.findRetractionsOfRemoved()

	// Build s.first only if some event may be a replay, which is rare.
	for i := range events {
		if c.mayBeReplay(&events[i]) {
			s.findFirsts()
			break
		}
	}
	return s
}

// findRetractionsOfRemoved collects in s.ofRemoved the retractions whose target is no longer in the
// history.
func (s *statements) findRetractionsOfRemoved() {
	if s.retractedBy == nil {
		return
	}

	hasTarget := map[int]bool{}
	for _, retraction := range s.retractedBy {
		hasTarget[retraction] = true
	}
	for i := range s.events {
		if s.events[i].Kind == event.Retracted && s.retractedBy[i] < 0 && !hasTarget[i] {
			s.ofRemoved = append(s.ofRemoved, &s.events[i])
		}
	}
}

// findFirsts builds s.first, which maps each replay-detection key to its first occurrence.
func (s *statements) findFirsts() {
	s.first = make(map[LookupKey]int, len(s.events))
	add := func(i int, key LookupKey) {
		first, found := s.first[key]
		if !found || isBetterOriginal(&s.events[i], &s.events[first]) {
			s.first[key] = i
		}
	}

	for i := range s.events {
		if s.events[i].Kind != event.EvidenceAdded {
			for _, part := range s.events[i].ReplayableParts() {
				add(i, evidenceKey(&part))
			}
		}
	}

	// Index each proof under its own key, and under the key of the consent that it proves. Proofs
	// are added last, so that the result doesn't depend on event order.
	for i := range s.events {
		proof := &s.events[i]
		if proof.Kind != event.EvidenceAdded {
			continue
		}
		for _, consent := range proof.ReplayableParts() {
			add(i, evidenceKey(&consent))
		}
		for _, part := range proof.SplitByPermission() {
			add(i, statementKey(&part))
		}
	}
}

// isBetterOriginal reports whether ev, rather than current, should count as the first occurrence
// of their shared key. The earlier one usually wins.
func isBetterOriginal(ev, current *event.Event) bool {
	// An invalid consent gets no preference, because it adds no grant to the record.
	isDatedConsent := func(e *event.Event) bool {
		return e.Kind == event.Granted && !e.IsDenial() && !e.LacksTime()
	}
	if isDatedConsent(ev) != isDatedConsent(current) {
		// A proof never displaces a consent whose time is trusted, even if the proof is older.
		// Replays must merge into that consent.
		if ev.Kind == event.EvidenceAdded && !current.Unique {
			return false
		}
		if ev.OccurredAt == current.OccurredAt {
			// Break ties in favor of the consent with an explicit time. Otherwise the order of the
			// history would determine whether replays inherit the other event's Undated flag.
			return isDatedConsent(ev)
		}
	}
	return ev.OccurredAt < current.OccurredAt
}

// own returns the time and flags of s.events[index] itself, even if it is a replay of an earlier
// event.
//
// The result is flagged as undated only for a consent, whose replays inherit the flag (see
// applyAt). An undated proof may also be the first event with a consent's key, but doesn't pass the
// flag on.
func (s *statements) own(index int) original {
	e := &s.events[index]
	own := original{at: e.OccurredAt, isUndated: e.Kind == event.Granted && isUndated(e)}
	if isRetractedAt(s.retractedBy, index) {
		own.retractedAt = s.events[s.retractedBy[index]].OccurredAt
	}
	return own
}

// originalOf returns the first occurrence of an event that may be a replay. The event must come
// from SplitByPermission.
func (s *statements) originalOf(part *event.Event) original {
	// Usually this is the first event with the same key. A proof that doesn't specify its consent's
	// time (GrantAt) needs more work, because it could wrongly attach to a newer consent.
	first := s.firstWithKeyOf(part)
	if !part.LacksTime() {
		return s.originalOfUnique(part, first)
	}
	if part.Kind != event.EvidenceAdded || part.GrantAt != 0 {
		return first
	}

	// Backdate the proof to the first consent with the same evidence reference, so that a form
	// submitted in January can't prove a consent given in March. If that first consent was
	// retracted, treat the proof as retracted too.
	for _, proven := range part.ReplayableParts() {
		if submitted := s.firstWithKeyOf(&proven); submitted.at < first.at {
			first.at = submitted.at
			first.retractedAt = max(first.retractedAt, submitted.retractedAt)
		}
	}

	// The original may be under a linked id (see fold_linked_replays.go).
	first.at = min(first.at, s.c.sharedTime(part, sharedOriginal))
	return first
}

// originalOfUnique returns the original of a Unique event, given the first occurrence of its key.
//
// A bug records Anna's consent with a wrong time, and an operator retracts it. Her consent is then
// sent with the right time. That event is the new original, so its own replays are backdated to it.
func (s *statements) originalOfUnique(part *event.Event, first original) original {
	if first.retractedAt == 0 {
		return original{at: first.at}
	}

	// An erasure may have removed the correction too, and only the first time is remembered.
	erasesFirst := func(e event.Event) bool {
		return e.Kind == event.Erased && first.at <= e.OccurredAt && e.OccurredAt < part.OccurredAt
	}
	if s.c.missingOriginalTime(part) != 0 && slices.ContainsFunc(s.events, erasesFirst) {
		return original{at: first.at}
	}

	if s.firstValid == nil {
		s.findFirstValid()
	}
	if i, found := s.firstValid[statementKey(part)]; found {
		return original{at: min(s.events[i].OccurredAt, part.OccurredAt)}
	}
	return original{at: part.OccurredAt}
}

// findFirstValid builds s.firstValid.
func (s *statements) findFirstValid() {
	s.firstValid = map[LookupKey]int{}
	for i := range s.events {
		ev := &s.events[i]
		if ev.Kind == event.EvidenceAdded || isRetractedAt(s.retractedBy, i) {
			continue
		}

		for _, part := range ev.ReplayableParts() {
			if ev.LacksTime() && s.firstWithKeyOf(&part).retractedAt != 0 {
				continue
			}
			key := evidenceKey(&part)
			if j, found := s.firstValid[key]; !found || ev.OccurredAt < s.events[j].OccurredAt {
				s.firstValid[key] = i
			}
		}
	}
}

// firstWithKeyOf returns the first occurrence of the given event's replay-detection key, searching
// both the history and the events removed from it.
func (s *statements) firstWithKeyOf(part *event.Event) original {
	key := statementKey(part)
	index := s.first[key]
	first := &s.events[index]
	inHistory := s.own(index)

	// If the first event in the history can't be a replay, trust its time, even if another id has
	// an earlier occurrence. The exceptions are an invalid consent, and a proof that merely refers
	// to the consent.
	if first.Kind == part.Kind && !first.IsDenial() && !first.LacksTime() && !first.Unique {
		return inHistory
	}

	removed := s.removed(key, s.c.missingOriginalTime(part))
	switch {
	case removed.at == 0 || removed.at > inHistory.at:
		// No removed event precedes the one in the history.
		return inHistory
	default:
		// The removed event came first. Treat it as retracted if either it or the first occurrence
		// in the history was retracted.
		removed.retractedAt = max(removed.retractedAt, inHistory.retractedAt)
		return removed
	}
}

// removed reconstructs a first occurrence that is missing from the history, given its key and the
// time stored for it. It returns the zero value if that time is zero.
func (s *statements) removed(key LookupKey, at consent.Time) original {
	first := original{at: at}
	if at == 0 {
		return first
	}

	// If the removed event was an undated consent, Traces stored an extra key for it. Removing a
	// later undated replay stores that key too, so it counts only if its time matches.
	if key.Kind == event.Granted {
		first.isUndated = s.c.storedTime(key.undatedKey()) == at
	}
	for _, retraction := range s.ofRemoved {
		if s.c.storedTime(key.retractedKey(retraction.Retraction.Of)) != 0 {
			first.retractedAt = max(first.retractedAt, retraction.OccurredAt)
		}
	}
	return first
}
