package rules

import (
	"slices"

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

// noOpRetractionEffect returns the Effect to report for a retraction that changes no decision:
// Superseded if it cancels an event that made no difference, or Unchanged if the target event is
// unknown or already retracted.
func noOpRetractionEffect(history []event.Event, target event.ID) event.Effect {
	retractedBy := Retractions(history)
	for i := range history {
		if history[i].ID() == target && !isRetractedAt(retractedBy, i) {
			return event.Superseded
		}
	}
	return event.Unchanged
}

// onlyRetractions returns the retractions in a history.
func onlyRetractions(history []event.Event) []event.Event {
	if !hasRetraction(history) {
		return nil
	}

	isOther := func(e event.Event) bool { return e.Kind != event.Retracted }
	return slices.DeleteFunc(slices.Clone(history), isOther)
}
