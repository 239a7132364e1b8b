package consent

import (
	"encoding/binary"
	"slices"
	"strings"
)

// Systems send what they know again, each night, and mostly without a date. Anna consents on Monday
// and opts out on Tuesday. On Wednesday the CRM sends her consent again, which must not undo Tuesday.
//
// One rule covers all events that may allow something. Each makes one or more statements, and a
// statement has a key. Without a time of its own, a statement is the first one with its key, sent
// again. It has the time of that one, and is undated or retracted if that one is.
//
//	consent, confirmation, proof   kind, permission and reference
//	lifting with a reference       kind and reference
//	lifting without one            kind, scope and source
//	fact                           field, value, source, and the reference if there is one
//
// A source can change its mind about the last two: see fold_sources.go.
//
// The first statement may be gone, after an erasure, an undo or a restore. The store then keeps keyed
// hashes of its key and its flags, with its time: see Traces and FoldContext.Erased.
//
// The obvious way is to compare an event with the record while it arrives. But a record has no
// evidence, and a later write may retract the first event, or bring an earlier one.

// origin is the first statement with some key.
type origin struct {
	at          Time
	isUndated   bool // at is only the time of a list
	retractedAt Time // the time of its retraction; zero for none
}

// lacksTime reports whether the event's time is only that of its arrival, or of its list.
func (e *Event) lacksTime() bool { return e.Stamped || e.Undated }

// mayRepeat reports whether an event may repeat one with the same evidence.
func (c *FoldContext) mayRepeat(e *Event) bool {
	return e.MayRepeat() || e.Kind == EvidenceAdded && e.lacksTime() && !c.isLastRelease()
}

// keyed returns an event that only stands for the key of a statement. No reference of a caller
// equals its own, because those are text. The store keeps hashes of it, so the encoding is fixed.
func (e *Event) keyed(kind EventKind, numbers [2]int64, texts ...string) Event {
	key := append(make([]byte, 0, 128), 0xff)
	for _, number := range numbers {
		key = binary.AppendVarint(key, number)
	}
	for _, text := range texts {
		key = append(binary.AppendUvarint(key, uint64(len(text))), text...)
	}
	return Event{Kind: kind, OccurredAt: e.OccurredAt, Evidence: Evidence{Reference: string(key)}}
}

// text returns the scope as a part of a key.
func (s *Scope) text() string {
	return strings.Join(s.Permissions, ",") + ";" + strings.Join(s.Purposes, ",") + ";" +
		strings.Join(s.Channels, ",")
}

// statement returns an event with the key of one of EachForm as its evidenceKey.
func (e *Event) statement() Event {
	switch proof := &e.Evidence; {
	case e.Kind == EvidenceAdded && proof.Reference != "":
		return e.keyed(e.Kind, [2]int64{int64(e.GrantAt)}, e.FormPermission(), proof.Reference)
	case e.Kind == EvidenceAdded:
		return e.keyed(e.Kind, [2]int64{int64(e.GrantAt), int64(proof.Method)}, e.FormPermission(),
			proof.Source, proof.NoticeHash)
	case e.isBareLifting():
		return e.keyed(e.Kind, [2]int64{int64(e.Objection), int64(proof.Method)}, e.Scope.text(),
			proof.Source)
	default:
		return *e
	}
}

// flagged returns the key under which a removed statement has a flag.
func (e *Event) flagged(flag string) Event {
	k := e.evidenceKey()
	return e.keyed(Retracted, [2]int64{int64(k.Kind), int64(k.Method)}, flag, k.Permission,
		k.Reference, k.Source)
}

// undatedFlag is the flag of a consent with the time of a list. That of a retracted statement is the
// EventID that the retraction names, so that the retraction can still be taken back.
const undatedFlag = "undated"

// Removal says why an event leaves a history.
type Removal struct {
	IsErasure     bool // otherwise it is an undo or a restore
	HasRetraction bool // a retraction names the event, whether or not that applies
}

// Traces returns what FoldContext.Erased has to know of a removed event, beside its
// RepeatableForms: the keys of its other statements, and the flags of all.
//
// An erased fact leaves no trace unless it was retracted, because whoever has the cluster's key
// could guess a birth date from its hash.
func (e *Event) Traces(why Removal) (traces []Event) {
	switch {
	case e.Kind == EvidenceAdded, e.isBareLifting():
		for _, form := range e.EachForm() {
			traces = append(traces, form.statement())
		}
	case e.Kind == AttributesSet && (why.HasRetraction || !why.IsErasure):
		traces = e.factStatements()
	}

	for _, statement := range slices.Concat(traces, e.RepeatableForms()) {
		if e.Kind == Granted && e.isUndated() {
			traces = append(traces, statement.flagged(undatedFlag))
		}
		if why.HasRetraction {
			id := e.ID()
			traces = append(traces, statement.flagged(string(id[:])))
		}
	}
	return traces
}

// statements finds the origins of the statements in a history.
type statements struct {
	c      *FoldContext
	events []Event
	by     []int           // see Retractions
	first  map[SaidKey]int // the first event with each evidence; nil if none may repeat another
	// the effective retractions of events that are gone
	ofRemoved []*Event
}

func (c *FoldContext) statementsOf(events []Event) statements {
	s := statements{c: c, events: events, by: Retractions(events)}
	s.findRetractionsOfRemoved()
	for i := range events {
		if c.mayRepeat(&events[i]) {
			s.findFirsts()
			break
		}
	}
	return s
}

func (s *statements) findRetractionsOfRemoved() {
	if s.by == nil {
		return
	}
	hasTarget := map[int]bool{}
	for _, retraction := range s.by {
		hasTarget[retraction] = true
	}
	for i := range s.events {
		if s.events[i].Kind == Retracted && s.by[i] < 0 && !hasTarget[i] {
			s.ofRemoved = append(s.ofRemoved, &s.events[i])
		}
	}
}

func (s *statements) findFirsts() {
	s.first = make(map[SaidKey]int, len(s.events))
	add := func(i int, statement Event) {
		key := statement.evidenceKey()
		if first, found := s.first[key]; !found || isFirst(&s.events[i], &s.events[first]) {
			s.first[key] = i
		}
	}

	// A proof also names the form of its consent. Proofs come last, so that the order of the events
	// has no effect.
	for _, isProof := range [...]bool{false, true} {
		for i := range s.events {
			e := &s.events[i]
			if (e.Kind == EvidenceAdded) != isProof {
				continue
			}
			for _, form := range e.RepeatableForms() {
				add(i, form)
			}
			if isProof {
				for _, form := range e.EachForm() {
					add(i, form.statement())
				}
			}
		}
	}
}

// isFirst reports whether a form applies from one event and not from another, which was the first
// of its kind so far. Evidence may name a form before the consent itself does. But if that has a
// time, what repeats it adds nothing to it.
func isFirst(e, other *Event) bool {
	isDated := func(e *Event) bool { return e.Kind == Granted && !e.IsDenial() && !e.MayRepeat() }
	switch {
	case isDated(e) == isDated(other):
	case e.Kind == EvidenceAdded:
		return false
	case e.OccurredAt == other.OccurredAt:
		return isDated(e)
	}
	return e.OccurredAt < other.OccurredAt
}

// own returns the origin of an event that repeats nothing.
func (s *statements) own(index int) origin {
	e := &s.events[index]
	o := origin{at: e.OccurredAt, isUndated: e.Kind == Granted && e.isUndated()}
	if index < len(s.by) && s.by[index] >= 0 {
		o.retractedAt = s.events[s.by[index]].OccurredAt
	}
	return o
}

// originOf returns the origin of one of the forms of an event that mayRepeat another.
func (s *statements) originOf(form *Event) origin {
	statement := form.statement()
	index := s.first[statement.evidenceKey()]
	first, inHistory := &s.events[index], s.own(index)

	// A first copy with a time of its own applies from then, even if another id has an earlier one.
	if first.Kind == form.Kind && !first.IsDenial() && !first.lacksTime() {
		return inHistory
	}
	removed := s.removed(&statement)
	switch {
	case removed.at == 0 || removed.at > inHistory.at:
		return inHistory
	case s.c.isLastRelease():
		return originOfLastRelease(inHistory, removed)
	}
	removed.retractedAt = max(removed.retractedAt, inHistory.retractedAt)
	return removed
}

// removed returns the origin of a statement among the events that are gone, or the zero origin.
func (s *statements) removed(statement *Event) (o origin) {
	if s.c.Erased == nil {
		return o
	}
	o.at = s.c.Erased(statement)
	if o.at == 0 || s.c.isLastRelease() {
		return o
	}

	o.isUndated = statement.Kind == Granted && s.c.Erased(new(statement.flagged(undatedFlag))) == o.at
	for _, retraction := range s.ofRemoved {
		if s.c.Erased(new(statement.flagged(string(retraction.Retraction.Of[:])))) != 0 {
			o.retractedAt = max(o.retractedAt, retraction.OccurredAt)
		}
	}
	return o
}
