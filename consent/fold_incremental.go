package consent

import (
	"cmp"
	"slices"
)

// maxIncrementalWords limits the size of the records that an IncrementalFold keeps, and thereby its
// memory use.
const maxIncrementalWords = 256

// skipsPerFold is about how many events can be skipped in the time that folding one takes.
const skipsPerFold = 16

// IncrementalFold gives the results of FoldLate for a series of events, without refolding the whole
// history for each. It keeps the record after each timestamp. A new event refolds only from its own
// time, and only until the record is the same as it was without that event.
//
// That is exact only if events affect each other through the record alone. An IncrementalFold
// therefore supports consents, uses and blocking events, unless one may refer to a consent by its
// evidence. The id must have no removed events: FoldContext.Erased must find nothing.
type IncrementalFold struct {
	c        FoldContext
	events   []Event   // the history, followed by the added events
	instants []instant // in time order

	// These sets hold the evidence references of consents, and of events that may refer to one.
	consents, referrers map[string]bool

	refolded, skipped int
}

// instant holds the events with one timestamp.
type instant struct {
	at     Time
	events []int  // indexes in IncrementalFold.events, in ascending order
	after  Record // the record after these events, without its final header; nil if skipped
}

// NewIncrementalFold folds a history, whose record is r. It returns nil if the history isn't
// supported.
func NewIncrementalFold(r Record, history []Event, c FoldContext) *IncrementalFold {
	f := &IncrementalFold{c: c, consents: map[string]bool{}, referrers: map[string]bool{}}
	for i := range history {
		if !f.admit(&history[i]) {
			return nil
		}
	}

	f.events = slices.Clone(history)
	for i := range history {
		f.insert(i)
	}
	if len(history) == 0 || !f.refoldFrom(0) || !f.record().EqualExceptRevision(r) {
		return nil
	}

	f.refolded, f.skipped = 0, 0
	return f
}

// Add is like FoldLate for the history and the events that Add has kept. If the event isn't
// supported, ok is false, and f must not be used again.
func (f *IncrementalFold) Add(r Record, event Event) (next Record, outcome LateOutcome, ok bool) {
	// An event without an explicit time may replay an event of any other time.
	if event.lacksTime() {
		return r, LateOutcome{}, false
	}

	if position, found := f.find(event.OccurredAt); found {
		sameTime := f.eventsAt(position)
		if i := f.c.IndexOfOriginal(sameTime, event); i >= 0 {
			effect := f.c.exactReplayEffect(r, sameTime, i)
			return r, LateOutcome{Effect: effect, ReplayOf: f.instants[position].events[i]}, true
		}
	}
	if !f.admit(&event) {
		return r, LateOutcome{}, false
	}

	f.events = append(f.events, event)
	position := f.insert(len(f.events) - 1)
	if !f.refoldFrom(position) {
		return r, LateOutcome{}, false
	}

	next = f.record()
	_, atItsTime := f.foldInstant(position)
	effect := f.c.finishLate(r, next, f.events, &event, watchedEvent{effect: atItsTime})
	return next, LateOutcome{Effect: effect, Keep: true, ReplayOf: -1}, true
}

// Refolded returns the number of events that the calls of Add have folded, as a measure of their
// cost.
func (f *IncrementalFold) Refolded() int { return f.refolded + f.skipped/skipsPerFold }

// admit reports whether an event is supported together with the earlier ones, and notes its
// reference.
func (f *IncrementalFold) admit(e *Event) bool {
	isConsent := e.Kind == Granted && !e.IsDenial()
	if !isConsent && e.Kind != Used {
		return e.Kind.IsDenial() && e.Kind != Erased
	}

	// A use may name a consent. A consent may replay another one, or pass its dates on to it.
	reference := e.Evidence.Reference
	refers := reference != ""
	if isConsent {
		refers = e.lacksTime() || e.Terms.isLimited()
	}
	if (refers && f.consents[reference]) || (isConsent && f.referrers[reference]) {
		return false
	}

	if isConsent {
		f.consents[reference] = true
	}
	if refers {
		f.referrers[reference] = true
	}
	return true
}

func (f *IncrementalFold) find(at Time) (position int, found bool) {
	return slices.BinarySearchFunc(f.instants, at, func(i instant, at Time) int {
		return cmp.Compare(i.at, at)
	})
}

// insert adds f.events[index] to its instant, and returns the position of that instant.
func (f *IncrementalFold) insert(index int) (position int) {
	at := f.events[index].OccurredAt
	position, found := f.find(at)
	if !found {
		f.instants = slices.Insert(f.instants, position, instant{at: at})
	}
	f.instants[position].events = append(f.instants[position].events, index)
	return position
}

func (f *IncrementalFold) eventsAt(position int) []Event {
	indexes := f.instants[position].events
	events := make([]Event, len(indexes))
	for i, index := range indexes {
		events[i] = f.events[index]
	}

	f.refolded += len(events)
	return events
}

// refoldFrom updates the records after an instant has changed. It returns false if a record is too
// large.
func (f *IncrementalFold) refoldFrom(changed int) bool {
	// Both neighbors are refolded too, because the change may have split a run of opt-outs.
	for position := max(changed-1, 0); position < len(f.instants); position++ {
		known := &f.instants[position].after
		if f.repeatsOptOut(position) && f.repeatsOptOut(position+1) {
			*known = nil
			f.skipped++
			continue
		}

		record, _ := f.foldInstant(position)
		if len(record) > maxIncrementalWords {
			return false
		}

		if position > changed && slices.Equal(record, *known) {
			break // all later records are unchanged too
		}
		*known = record
	}
	return true
}

// repeatsOptOut reports whether an instant and the previous one consist of the same withdrawal or
// refusal. Only the first and the last of such a run affect the record. An import creates long
// runs, because it writes all opt-outs before the consents.
func (f *IncrementalFold) repeatsOptOut(position int) bool {
	if position == 0 || position == len(f.instants) {
		return false
	}
	previous, current := f.instants[position-1].events, f.instants[position].events
	if len(previous) > 1 || len(current) > 1 {
		return false
	}

	a, b := &f.events[previous[0]], &f.events[current[0]]
	return (a.Kind == Withdrawn || a.Kind == Refused) && a.Kind == b.Kind &&
		slices.Equal(a.Scope.Permissions, b.Scope.Permissions) &&
		slices.Equal(a.Scope.Purposes, b.Scope.Purposes) &&
		slices.Equal(a.Scope.Channels, b.Scope.Channels)
}

// foldInstant returns the record after an instant, and the effect of its last added event.
func (f *IncrementalFold) foldInstant(position int) (Record, Effect) {
	var before Record
	for i := position - 1; i >= 0 && before == nil; i-- {
		before = f.instants[i].after
		f.skipped++
	}
	state := newFoldState(before, grantWords, f.c)

	// A single event with an explicit time needs no timeline.
	indexes := f.instants[position].events
	if event := &f.events[indexes[0]]; len(indexes) == 1 && !event.lacksTime() {
		f.refolded++
		effect := state.apply(event)
		state.keepReference(event)
		return state.record, effect
	}

	state.applyAll(f.eventsAt(position), len(indexes)-1)
	return state.record, state.watched[0].effect
}

// record returns the record of all events.
func (f *IncrementalFold) record() Record {
	last := &f.instants[len(f.instants)-1]
	record := slices.Clone(last.after)
	record.setHeader(last.at, f.c.Index, f.c.Tenant)
	return record
}
