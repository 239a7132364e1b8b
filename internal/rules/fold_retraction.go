package rules

import (
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
)

// Retractions returns, for each event in history, the index of the retraction that cancels it, or
// -1. It returns nil if there are no retractions.
//
// A retraction can itself be retracted, so resolution is recursive. Cycles are impossible, because
// retractions identify their targets by content hash. Revisions aren't used as identifiers, because
// a restore changes them.
func Retractions(history []event.Event) (retractedBy []int) {
	if !hasRetraction(history) {
		return nil
	}

	const unresolved = -2
	ids := make([]event.ID, len(history))
	retractionsOf := map[event.ID][]int{}
	retractedBy = make([]int, len(history))
	for i := range history {
		ids[i] = history[i].ID()
		retractedBy[i] = unresolved
		if history[i].Kind == event.Retracted {
			target := history[i].Retraction.Of
			retractionsOf[target] = append(retractionsOf[target], i)
		}
	}

	// An event is canceled by the first of its retractions that isn't itself retracted.
	var resolve func(ev int) int
	resolve = func(ev int) int {
		if retractedBy[ev] == unresolved {
			retractedBy[ev] = -1
			for _, retraction := range retractionsOf[ids[ev]] {
				if resolve(retraction) < 0 {
					retractedBy[ev] = retraction
					break
				}
			}
		}
		return retractedBy[ev]
	}
	for i := range history {
		resolve(i)
	}
	return retractedBy
}

// hasRetraction reports whether history contains a retraction. It avoids slices.ContainsFunc, which
// would copy each event.
func hasRetraction(history []event.Event) bool {
	for i := range history {
		if history[i].Kind == event.Retracted {
			return true
		}
	}
	return false
}

// isRetractedAt reports whether the event at index is retracted. retractedBy is the result of
// Retractions.
func isRetractedAt(retractedBy []int, index int) bool {
	return len(retractedBy) > 0 && retractedBy[index] >= 0
}

// isEffective reports whether the indexed event is neither a retraction nor retracted. Only such
// events are folded.
func isEffective(events []event.Event, retractedBy []int, index int) bool {
	return events[index].Kind != event.Retracted && !isRetractedAt(retractedBy, index)
}

// onlyRetractions returns the retractions in a history.
func onlyRetractions(history []event.Event) []event.Event {
	if !hasRetraction(history) {
		return nil
	}

	isOther := func(e event.Event) bool { return e.Kind != event.Retracted }
	return slices.DeleteFunc(slices.Clone(history), isOther)
}

// RetractionFold folds retractions into one history, one after the other. The effect of each
// retraction depends on the record after it, so several can't share one fold at the end. Instead,
// a retraction refolds only the steps that it affects: see stepCache.
type RetractionFold struct {
	c       FoldContext
	history []event.Event // including the added retractions
	newest  consent.Time

	indexesOf     map[event.ID][]int
	retractionsOf map[event.ID][]event.ID

	// reshaping holds the kinds of events whose retraction may add, move or alter other steps.
	reshaping map[event.Kind]bool
	// hasSourceRevocation is set if a revocation has neither a time nor a reference.
	hasSourceRevocation bool

	// steps is nil before the first retraction, and after one that has reshaped the timeline.
	steps *stepCache
	// isUncacheable is set once a stepCache has failed for this history.
	isUncacheable bool

	refolded int
}

const (
	// minCachedHistory is the length from which a history is worth a stepCache.
	minCachedHistory = 8
	// fullFoldFactor is the cost per event of folding a whole history, relative to one step.
	fullFoldFactor = 16
)

// NewRetractionFold copies and indexes a history. c.StoredTime and c.ErasedSubmissions must return
// the same results as long as the fold is used.
func NewRetractionFold(history []event.Event, c FoldContext) *RetractionFold {
	f := &RetractionFold{
		c:             c,
		history:       append(make([]event.Event, 0, len(history)+1), history...),
		indexesOf:     make(map[event.ID][]int, len(history)+1),
		retractionsOf: map[event.ID][]event.ID{},
		reshaping:     map[event.Kind]bool{event.Erased: true},
	}
	for i := range history {
		f.index(i)
		f.noteReshaping(&history[i])
	}
	return f
}

// index adds f.history[i] to the indexes.
func (f *RetractionFold) index(i int) {
	ev := &f.history[i]
	id := ev.ID()

	f.newest = max(f.newest, ev.OccurredAt)
	f.indexesOf[id] = append(f.indexesOf[id], i)
	if ev.Kind == event.Retracted {
		f.retractionsOf[ev.Retraction.Of] = append(f.retractionsOf[ev.Retraction.Of], id)
	}
}

// noteReshaping notes the kinds of other events on which the steps of ev depend.
func (f *RetractionFold) noteReshaping(ev *event.Event) {
	switch {
	case ev.Kind == event.Unlinked:
		// See reassignedAtOnce.
		f.reshaping[event.Unlinked] = true
		f.reshaping[event.Invalidated] = true
	case ev.Kind == event.Linked && ev.Replaces != 0:
		// See replacedLink.
		f.reshaping[event.Linked] = true
	case mayReplaySource(ev) && ev.Kind == event.AttributesSet:
		// See findSourceReplays.
		f.reshaping[event.AttributesSet] = true
	case mayReplaySource(ev):
		f.hasSourceRevocation = true
	}
}

// Add folds a retraction into r, which must be the record of the history and of the retractions
// added so far. It returns the new record.
//
// A retraction that changes no decision is Superseded if it cancels an event, and Unchanged if its
// target is unknown or already retracted.
func (f *RetractionFold) Add(r Record, retraction event.Event) (Record, LateOutcome) {
	if original := f.indexOfOriginal(&retraction); original >= 0 {
		effect := event.Unchanged
		if f.isRetracted(f.history[original].ID()) {
			effect = event.Superseded
		}
		return r, LateOutcome{Effect: effect, ReplayOf: original}
	}

	target := retraction.Retraction.Of
	ifUnchanged := watchedEvent{effect: event.Unchanged}
	if len(f.indexesOf[target]) > 0 && !f.isRetracted(target) {
		ifUnchanged.effect = event.Superseded
	}

	f.history = append(f.history, retraction)
	f.index(len(f.history) - 1)
	next := f.refold(f.finalTarget(target))

	effect := f.c.finishLate(r, next, &retraction, ifUnchanged)
	return next, LateOutcome{Effect: effect, Keep: true, ReplayOf: -1}
}

// Refolded returns the number of steps that the calls of Add have refolded.
func (f *RetractionFold) Refolded() int { return f.refolded }

// indexOfOriginal is like FoldContext.IndexOfOriginal, but looks a dated retraction up by its id.
func (f *RetractionFold) indexOfOriginal(retraction *event.Event) int {
	if matchesAtAnyTime(retraction) {
		return f.c.IndexOfOriginal(f.history, *retraction)
	}
	if equal := f.indexesOf[retraction.ID()]; len(equal) > 0 {
		return equal[0]
	}
	return -1
}

// isRetracted reports whether an event has a retraction that isn't itself retracted.
func (f *RetractionFold) isRetracted(id event.ID) bool {
	return slices.ContainsFunc(f.retractionsOf[id], func(retraction event.ID) bool {
		return !f.isRetracted(retraction)
	})
}

// finalTarget follows a chain of retractions to the event that they cancel or bring back.
func (f *RetractionFold) finalTarget(id event.ID) event.ID {
	for {
		indexes := f.indexesOf[id]
		if len(indexes) == 0 || f.history[indexes[0]].Kind != event.Retracted {
			return id
		}
		id = f.history[indexes[0]].Retraction.Of
	}
}

// refold returns the history's record after the retractions of one event have changed.
func (f *RetractionFold) refold(target event.ID) Record {
	if len(f.history) >= minCachedHistory && !f.isUncacheable && f.isLocal(target) {
		if f.steps == nil {
			f.steps = newStepCache(f.history, f.c)
			f.refolded += fullFoldFactor * len(f.history)
		} else {
			f.steps.setRetracted(f.indexesOf[target], f.isRetracted(target))
		}

		record, refolded := f.steps.refold()
		f.refolded += refolded
		if record != nil {
			record.setHeader(f.newest, f.c.Index, f.c.Tenant)
			return record
		}
		f.isUncacheable = true
	}

	f.steps = nil
	f.refolded += fullFoldFactor * len(f.history)
	return FoldHistory(f.history, f.c)
}

// isLocal reports whether retracting an event only disables its own steps and those of its replays,
// and leaves the rest of the timeline as it is.
func (f *RetractionFold) isLocal(target event.ID) bool {
	indexes := f.indexesOf[target]
	if len(indexes) == 0 {
		return false
	}

	ev := &f.history[indexes[0]]
	isStored := func(key LookupKey) bool { return f.c.storedTime(key) != 0 }
	switch {
	case f.reshaping[ev.Kind]:
		return false
	case f.hasSourceRevocation && (isLiftable(ev.Kind) || isBareRevocation(ev)):
		// The event may decide whether that revocation is a replay: see findSourceReplays.
		return false
	default:
		// An equal event may have been removed. The retraction then also affects the replays of
		// that event: see statements.removed.
		return !slices.ContainsFunc(Traces(ev, Removal{HasRetraction: true}), isStored)
	}
}
