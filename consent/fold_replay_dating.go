package consent

import "slices"

// This file backdates replays. Source systems resend their data every night, usually without
// timestamps. Anna consents on Monday, and opts out on Tuesday. When the CRM resends her consent on
// Wednesday, it must not undo the opt-out.
//
// One rule covers all events that may allow something. Each event consists of one or more
// statements, identified by the keys below. A statement without an explicit time is a replay of the
// first statement with the same key. It inherits that original's time, and its undated and
// retracted status.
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
// If an erasure, undo or restore removes the original, the store keeps its time under keyed hashes
// of its key and flags (see Traces and FoldContext.Erased).
//
// Comparing each event with the record on arrival would be simpler. But records don't store
// evidence, and a later write may retract the original or add an earlier one.

// original describes the first occurrence of a replayed event. Replays inherit its time and flags.
type original struct {
	at Time
	// isUndated is set if the original is an undated consent, in which case at is only the time of
	// the imported list.
	isUndated bool
	// retractedAt is the time of the statement's retraction, or zero.
	retractedAt Time
}

// lacksTime reports whether the event has no explicit time, so that OccurredAt only reflects when
// it was sent or imported.
func (e *Event) lacksTime() bool { return e.Stamped || e.Undated }

// mayBeReplay is like Event.MayBeReplay, but also includes proofs without an explicit time.
func (c *FoldContext) mayBeReplay(e *Event) bool {
	if e.MayBeReplay() {
		return true
	}
	return e.Kind == EvidenceAdded && e.lacksTime()
}

// Removal describes why an event is removed from a history.
type Removal struct {
	// IsErasure is false for an undo or a restore.
	IsErasure bool
	// HasRetraction is set if a retraction targets the event, even if that retraction isn't in
	// effect.
	HasRetraction bool
}

// Traces returns the extra keys that the caller must store when it removes the event, so that
// FoldContext.Erased still detects its replays. They identify the statements that ReplayableParts
// omits, and record which statements were undated or retracted. The returned Event values are only
// lookup keys that carry the event's time, and must not be folded.
//
// Erased attributes get no keys unless they were retracted, because anyone with the cluster's key
// could brute-force a birth date from its hash. Sale dates are the exception (see ErasedSales).
func (e *Event) Traces(why Removal) (traces []Event) {
	for _, key := range e.traceKeys(why) {
		traces = append(traces, key.exported(e.OccurredAt))
	}
	return traces
}

func (e *Event) traceKeys(why Removal) (keys []lookupKey) {
	switch {
	case e.hasEncodedKey():
		// ReplayableParts doesn't return the keys of proofs or of revocations without a reference,
		// so add them here.
		for _, part := range e.SplitByPermission() {
			keys = append(keys, part.statementKey())
		}
	case e.Kind == AttributesSet && (why.HasRetraction || !why.IsErasure):
		keys = e.attributeKeys()
	}

	statements := slices.Clip(keys)
	for _, part := range e.ReplayableParts() {
		statements = append(statements, part.evidenceKey())
	}
	for _, statement := range statements {
		// Only replays of consents inherit the undated flag (see statements.own).
		if e.Kind == Granted && e.isUndated() {
			keys = append(keys, statement.undatedKey())
		}
		if why.HasRetraction {
			keys = append(keys, statement.retractedKey(e.ID()))
		}
	}
	return keys
}

// statements indexes a history for replay detection. It maps each replayed event to its first
// occurrence.
type statements struct {
	c      *FoldContext
	events []Event

	// retractedBy is the result of Retractions.
	retractedBy []int
	// first holds the index of the first event with each statementKey. It is nil if no event may
	// replay another.
	first map[lookupKey]int
	// ofRemoved lists the effective retractions whose targets were removed from the history.
	ofRemoved []*Event
}

// statementsOf builds the replay-detection index for a history.
func (c *FoldContext) statementsOf(events []Event) statements {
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

// findRetractionsOfRemoved populates ofRemoved.
func (s *statements) findRetractionsOfRemoved() {
	if s.retractedBy == nil {
		return
	}

	hasTarget := map[int]bool{}
	for _, retraction := range s.retractedBy {
		hasTarget[retraction] = true
	}
	for i := range s.events {
		if s.events[i].Kind == Retracted && s.retractedBy[i] < 0 && !hasTarget[i] {
			s.ofRemoved = append(s.ofRemoved, &s.events[i])
		}
	}
}

// findFirsts populates s.first with the original of each statement.
func (s *statements) findFirsts() {
	s.first = make(map[lookupKey]int, len(s.events))
	add := func(i int, key lookupKey) {
		first, found := s.first[key]
		if !found || isBetterOriginal(&s.events[i], &s.events[first]) {
			s.first[key] = i
		}
	}

	for i := range s.events {
		if s.events[i].Kind != EvidenceAdded {
			for _, part := range s.events[i].ReplayableParts() {
				add(i, part.evidenceKey())
			}
		}
	}

	// A proof is indexed under both its own key and its consent's key. Proofs are added last, so
	// that the result doesn't depend on event order.
	for i := range s.events {
		proof := &s.events[i]
		if proof.Kind != EvidenceAdded {
			continue
		}
		for _, consent := range proof.ReplayableParts() {
			add(i, consent.evidenceKey())
		}
		for _, part := range proof.SplitByPermission() {
			add(i, part.statementKey())
		}
	}
}

// isBetterOriginal reports whether event should replace current as a statement's original. The
// earlier event usually wins.
func isBetterOriginal(event, current *Event) bool {
	// Only valid consents are preferred as originals, because an invalid consent adds no grant.
	isDatedConsent := func(e *Event) bool {
		return e.Kind == Granted && !e.IsDenial() && !e.MayBeReplay()
	}
	if isDatedConsent(event) != isDatedConsent(current) {
		// A proof may predate its consent. A consent with an explicit time is still the original,
		// so that its replays merge into it.
		if event.Kind == EvidenceAdded {
			return false
		}
		if event.OccurredAt == current.OccurredAt {
			// Break ties in favor of the consent with an explicit time. Otherwise the order of the
			// history would determine whether its replays are undated.
			return isDatedConsent(event)
		}
	}
	return event.OccurredAt < current.OccurredAt
}

// own returns the time and flags of the event at index, without backdating it.
//
// Only an undated consent makes its replays undated (see applyAt). An undated proof may be a
// consent's original, but doesn't have that effect.
func (s *statements) own(index int) original {
	e := &s.events[index]
	own := original{at: e.OccurredAt, isUndated: e.Kind == Granted && e.isUndated()}
	if isRetractedAt(s.retractedBy, index) {
		own.retractedAt = s.events[s.retractedBy[index]].OccurredAt
	}
	return own
}

// originalOf returns the original of a possible replay. part must be a result of SplitByPermission.
func (s *statements) originalOf(part *Event) original {
	// One lookup is enough, except for a proof without GrantAt, which could wrongly attach to a
	// newer consent.
	first := s.firstWithKeyOf(part)
	if part.Kind != EvidenceAdded || part.GrantAt != 0 {
		return first
	}

	// Backdate a proof without GrantAt to the first consent with the same reference, so that a
	// January form can't prove a March consent. If that consent was retracted, treat the proof as
	// retracted too.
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

// firstWithKeyOf returns the first statement with the same key as part, searching both the history
// and removed events.
func (s *statements) firstWithKeyOf(part *Event) original {
	key := part.statementKey()
	index := s.first[key]
	first := &s.events[index]
	inHistory := s.own(index)

	// An original with an explicit time is authoritative, even if another id had the statement
	// earlier. That doesn't hold for an invalid consent, or for a proof that merely references the
	// submission.
	if first.Kind == part.Kind && !first.IsDenial() && !first.lacksTime() {
		return inHistory
	}

	removed := s.removed(key, s.c.missingOriginalTime(part))
	switch {
	case removed.at == 0 || removed.at > inHistory.at:
		// No earlier event with this key was removed.
		return inHistory
	default:
		// The removed event is the original. Treat it as retracted if either it or the first
		// occurrence in the history was retracted.
		removed.retractedAt = max(removed.retractedAt, inHistory.retractedAt)
		return removed
	}
}

// removed reconstructs an original that is missing from the history, from its key and stored time.
// It returns the zero value if at is zero.
func (s *statements) removed(key lookupKey, at Time) original {
	first := original{at: at}
	if at == 0 {
		return first
	}

	// Look up the original's undated flag, which only consents have. It is stored under a separate
	// key (see Traces). A later undated replay stores the same key, so the stored time must match
	// the original's.
	if key.kind == Granted {
		first.isUndated = s.c.traceTime(key.undatedKey()) == at
	}
	for _, retraction := range s.ofRemoved {
		if s.c.traceTime(key.retractedKey(retraction.Retraction.Of)) != 0 {
			first.retractedAt = max(first.retractedAt, retraction.OccurredAt)
		}
	}
	return first
}
