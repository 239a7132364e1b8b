package consent

import (
	"slices"
	"strconv"
)

// The summary of a long history has the time at which a source last spoke about each thing. The
// events of these times are enough to tell whether facts, a lifting or a proof are news.

// ofSource marks the Kind of the keys with such times.
const ofSource EventKind = 0x80

// sourceKeys returns the keys under which the event is the last word of its source.
func (e *Event) sourceKeys() (keys []SaidKey) {
	source := e.Evidence.Source
	switch {
	case e.Kind == AttributesSet:
		keys = e.factKeys(e.Evidence.Reference)
		if e.Evidence.Reference != "" {
			keys = append(keys, e.factKeys("")...)
		}
	case e.Kind == EvidenceAdded:
		for _, form := range e.EachForm() {
			keys = append(keys, SaidKey{Kind: ofSource, Reference: form.statement().Evidence.Reference})
		}
	case e.isBareLifting():
		keys = []SaidKey{{Kind: ofSource | e.Kind, Source: source}, {Kind: ofSource, Source: source}}
	case e.Kind == Unlinked:
		keys = []SaidKey{{Kind: ofSource | Unlinked}}
	case e.Kind.isLiftable():
		keys = []SaidKey{{Kind: ofSource, Source: source}}
	}
	return keys
}

// dependentKeys returns the keys of the events that may mean something else after a blocking event.
// An unlink may give the id up, and a lifting may no longer be a repetition.
func (e *Event) dependentKeys() (keys []SaidKey) {
	if !e.Kind.IsDenial() {
		return nil
	}
	if e.Kind == Invalidated {
		return []SaidKey{{Kind: ofSource | Unlinked}}
	}

	for lifting := Granted; lifting <= Unlinked; lifting++ {
		if slices.Contains(restatedKinds[lifting], e.Kind) {
			keys = append(keys, SaidKey{Kind: ofSource | lifting, Source: e.Evidence.Source})
		}
	}
	return keys
}

// changesLaterEvents reports whether a late event precedes an event under its dependentKeys.
func (c *FoldContext) changesLaterEvents(e *Event, known map[SaidKey]Said) bool {
	if c.isLastRelease() && e.Kind != Invalidated {
		return false
	}
	isLater := func(key SaidKey) bool { return known[key].At >= e.OccurredAt }
	return slices.ContainsFunc(e.dependentKeys(), isLater)
}

// factKeys returns a key for each of the event's fields.
func (e *Event) factKeys(reference string) (keys []SaidKey) {
	scope := e.Scope.text()
	for field := range e.Attributes.fields().each {
		key := SaidKey{
			Kind: ofSource | AttributesSet, Method: Method(field), Source: e.Evidence.Source,
			Reference: reference, Permission: scope,
		}
		if e.hidesCorrector(field) { // only an equal value matters
			key.Permission += strconv.Itoa(e.Attributes.value(field))
		}
		keys = append(keys, key)
	}
	return keys
}

// sayOfSource notes that an event is the last word of its source.
func (e *Event) sayOfSource(known map[SaidKey]Said, isRetracted bool) {
	isAgain := false
	for _, key := range e.sourceKeys() { // those with the reference come first
		said := known[key]
		isAgain = isAgain || key.Reference != "" && said.Flags != 0

		said.At = max(said.At, e.OccurredAt)
		said.Flags |= SaidBefore
		if isRetracted {
			said.Flags |= SaidRetracted
		}
		if isAgain && key.Reference == "" { // it may not be the last word: see sources.addFacts
			said.Flags |= SaidSeveral
		}
		known[key] = said
	}
}

// knownRestatement returns what the newest event of a history repeats of its source, and whether the
// summary is enough to tell. If the history has the same lifting, recorded is its time.
func (c *FoldContext) knownRestatement(
	r Record, e *Event, known map[SaidKey]Said, at func(Time) []Event,
) (found *restatement, recorded Time, isEnough bool) {
	isProof := e.Kind == EvidenceAdded && e.lacksTime()
	if c.isLastRelease() || !e.mayRestate() && !isProof {
		return nil, 0, true
	}

	keys := e.sourceKeys()
	switch {
	case isProof:
		return nil, 0, !slices.ContainsFunc(keys, func(k SaidKey) bool { return known[k].Flags != 0 })
	case e.Kind == AttributesSet:
		keys = e.factKeys(e.Evidence.Reference)
	case known[keys[0]].Flags == 0: // it is the first such lifting of its source
		return nil, 0, true
	default:
		keys = keys[1:]
	}

	events, isEnough := lastWords(e, keys, known, at)
	if !isEnough || r.ErasedAt() != 0 && len(events) > 0 {
		return nil, 0, false
	}
	s := c.statementsOf(append(events, *e))
	found = s.restatements()[len(events)]

	switch {
	case e.Kind == AttributesSet:
		return found, 0, true
	case found.last >= 0: // in other words, it applies from a time in the past
		last := &events[found.last]
		return nil, last.OccurredAt, last.contentID() == e.contentID()
	}
	isContradicted := slices.ContainsFunc(events, func(said Event) bool {
		return slices.Contains(e.RestatedKinds(), said.Kind) && e.Restates(&said)
	})
	return nil, 0, isContradicted
}

// lastWords returns the events of an event's source at the times under some keys. They aren't enough
// if one of them may not apply, or has arrived after the event.
func lastWords(
	e *Event, keys []SaidKey, known map[SaidKey]Said, at func(Time) []Event,
) (events []Event, isEnough bool) {
	var times []Time
	for _, key := range keys {
		said := known[key]
		if said.Flags&^SaidBefore != 0 {
			return nil, false
		}
		if said.Flags != 0 && !slices.Contains(times, said.At) {
			times = append(times, said.At)
		}
	}

	for _, time := range times {
		for _, said := range at(time) {
			isSameSort := (said.Kind == AttributesSet) == (e.Kind == AttributesSet)
			if said.Evidence.Source != e.Evidence.Source || !isSameSort {
				continue
			}
			if said.Recorded.isLaterThan(e.Recorded) {
				return nil, false
			}
			events = append(events, said)
		}
	}
	return events, true
}
