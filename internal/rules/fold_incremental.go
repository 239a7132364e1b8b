package rules

import (
	"cmp"
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
)

// maxIncrementalWords limits the size of the records that an IncrementalFold keeps, and thereby its
// memory use.
const maxIncrementalWords = 256

// IncrementalFold gives the results of FoldLate for a series of events, without refolding the whole
// history for each. It keeps the record after each timestamp. A new event refolds only from its own
// time, and only until the record is the same as it was without that event.
//
// That is exact only if events affect each other through the record alone. An IncrementalFold
// therefore supports consents, uses, links and blocking events, unless one may refer to a consent
// by its evidence. The id must have no removed events: FoldContext.StoredTime must find nothing.
type IncrementalFold struct {
	c        FoldContext
	events   []event.Event // the history, followed by the added events
	instants instants
	steps    instants // the instants that affect the record: see isInsideRun

	// These sets hold the evidence references of consents, and of events that may refer to one.
	consents, referrers map[string]bool

	refolded int
}

// instant holds the events with one timestamp.
type instant struct {
	at     consent.Time
	events []int  // indexes in IncrementalFold.events, in ascending order
	after  Record // the record after these events, without its final header; only for steps
}

// instants is a list in time order.
type instants []*instant

func (list instants) find(at consent.Time) (position int, found bool) {
	return slices.BinarySearchFunc(list, at, func(i *instant, at consent.Time) int {
		return cmp.Compare(i.at, at)
	})
}

// NewIncrementalFold folds a history, whose record is r. It returns nil if the history isn't
// supported.
func NewIncrementalFold(r Record, history []event.Event, c FoldContext) *IncrementalFold {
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
	isFolded := len(history) > 0 && f.refoldAround(f.instants[0].at)
	if !isFolded || !f.record().EqualExceptRevision(r) {
		return nil
	}

	f.refolded = 0
	return f
}

// Add is like FoldLate for the history and the events that Add has kept. If the event isn't
// supported, ok is false, and f must not be used again.
func (f *IncrementalFold) Add(
	r Record, ev event.Event,
) (next Record, outcome LateOutcome, ok bool) {
	// An event without an explicit time may replay an event of any other time.
	if ev.LacksTime() {
		return r, LateOutcome{}, false
	}

	if position, found := f.instants.find(ev.OccurredAt); found {
		sameTime := f.eventsAt(f.instants[position])
		if i := f.c.IndexOfOriginal(sameTime, ev); i >= 0 {
			effect := f.c.exactReplayEffect(r, sameTime, i)
			return r, LateOutcome{Effect: effect, ReplayOf: f.instants[position].events[i]}, true
		}
	}
	if !f.admit(&ev) {
		return r, LateOutcome{}, false
	}

	f.events = append(f.events, ev)
	changed := f.insert(len(f.events) - 1)
	if !f.refoldAround(changed.at) {
		return r, LateOutcome{}, false
	}

	next = f.record()
	step, _ := f.steps.find(changed.at)
	_, atItsTime := f.foldInstant(f.recordBefore(step), changed)
	effect := f.c.finishLate(r, next, &ev, watchedEvent{effect: atItsTime})
	return next, LateOutcome{Effect: effect, Keep: true, ReplayOf: -1}, true
}

// Refolded returns the number of events that the calls of Add have folded, as a measure of their
// cost.
func (f *IncrementalFold) Refolded() int { return f.refolded }

// admit reports whether an event is supported together with the earlier ones, and notes its
// reference.
func (f *IncrementalFold) admit(e *event.Event) bool {
	isConsent := e.Kind == event.Granted && !e.IsDenial()
	if !isConsent && e.Kind != event.Used {
		keepsEarlierEvents := e.Kind != event.Erased
		return e.Kind == event.Linked || (e.Kind.IsDenial() && keepsEarlierEvents)
	}

	// A use may name a consent. A consent may replay another one, or pass its dates on to it.
	reference := e.Evidence.Reference
	refers := reference != ""
	if isConsent {
		refers = e.LacksTime() || e.Terms.IsLimited()
	}
	refersToConsent := refers && f.consents[reference]
	isReferredTo := isConsent && f.referrers[reference]
	if refersToConsent || isReferredTo {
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

// insert adds f.events[index] to its instant, and returns that instant.
func (f *IncrementalFold) insert(index int) *instant {
	at := f.events[index].OccurredAt
	position, found := f.instants.find(at)
	if !found {
		f.instants = slices.Insert(f.instants, position, &instant{at: at})
	}
	changed := f.instants[position]
	changed.events = append(changed.events, index)

	// The event may have split or extended a run of opt-outs, which affects both neighbors.
	for i := max(position-1, 0); i < min(position+2, len(f.instants)); i++ {
		f.updateStep(i)
	}
	return changed
}

// updateStep adds the instant at a position to f.steps, or removes it.
func (f *IncrementalFold) updateStep(position int) {
	current := f.instants[position]
	step, wasStep := f.steps.find(current.at)
	switch isStep := !f.isInsideRun(position); {
	case isStep && !wasStep:
		f.steps = slices.Insert(f.steps, step, current)
	case wasStep && !isStep:
		f.steps = slices.Delete(f.steps, step, step+1)
		current.after = nil
	}
}

func (f *IncrementalFold) eventsAt(current *instant) []event.Event {
	events := make([]event.Event, len(current.events))
	for i, index := range current.events {
		events[i] = f.events[index]
	}

	f.refolded += len(events)
	return events
}

// refoldAround updates the records after an event was inserted at a time. It returns false if a
// record is too large.
func (f *IncrementalFold) refoldAround(changed consent.Time) bool {
	// Start one step earlier, because insert may have added that step.
	first, _ := f.steps.find(changed)
	for step := max(first-1, 0); step < len(f.steps); step++ {
		current := f.steps[step]
		record, _ := f.foldInstant(f.recordBefore(step), current)
		if len(record) > maxIncrementalWords {
			return false
		}

		hasConverged := current.at > changed && slices.Equal(record, current.after)
		if hasConverged {
			break // all later records are unchanged too
		}
		current.after = record
	}
	return true
}

// isInsideRun reports whether an instant lies between two others with the same opt-out. Only the
// first and the last of such a run affect the record. An import creates long runs, because it
// writes all opt-outs before the consents.
func (f *IncrementalFold) isInsideRun(position int) bool {
	return f.repeatsOptOut(position) && f.repeatsOptOut(position+1)
}

// repeatsOptOut reports whether an instant and the previous one consist of the same withdrawal or
// refusal.
func (f *IncrementalFold) repeatsOptOut(position int) bool {
	if position == 0 || position == len(f.instants) {
		return false
	}
	previous, current := f.instants[position-1].events, f.instants[position].events
	if len(previous) > 1 || len(current) > 1 {
		return false
	}

	a, b := &f.events[previous[0]], &f.events[current[0]]
	endsConsents := a.Kind == event.Withdrawn || a.Kind == event.Refused
	return endsConsents && a.Kind == b.Kind && listsSameNames(&a.Scope, &b.Scope)
}

func listsSameNames(a, b *event.Scope) bool {
	return slices.Equal(a.Permissions, b.Permissions) &&
		slices.Equal(a.Purposes, b.Purposes) &&
		slices.Equal(a.Channels, b.Channels)
}

func (f *IncrementalFold) recordBefore(step int) Record {
	if step == 0 {
		return nil
	}
	return f.steps[step-1].after
}

// foldInstant returns the record after an instant, and the effect of its last added event.
func (f *IncrementalFold) foldInstant(before Record, current *instant) (Record, event.Effect) {
	state := newFoldState(before, grantWords, f.c)

	ev := &f.events[current.events[0]]
	needsTimeline := len(current.events) > 1 || ev.LacksTime()
	if !needsTimeline {
		f.refolded++
		effect := state.apply(ev)
		state.keepReference(ev)
		return state.record, effect
	}

	state.applyAll(f.eventsAt(current), len(current.events)-1)
	return state.record, state.watched[0].effect
}

// record returns the record of all events.
func (f *IncrementalFold) record() Record {
	last := f.steps[len(f.steps)-1]
	record := slices.Clone(last.after)
	record.setHeader(last.at, f.c.Index, f.c.Tenant)
	return record
}
