package consent

import "slices"

// Retractions returns, for each event in history, the index of the retraction that cancels it, or
// -1. It returns nil if there are no retractions.
//
// A retraction can itself be retracted, so resolution is recursive. Cycles are impossible, because
// retractions identify their targets by content hash. Revisions aren't used as identifiers, because
// a restore changes them.
func Retractions(history []Event) (retractedBy []int) {
	if !hasRetraction(history) {
		return nil
	}

	const unresolved = -2
	ids := make([]EventID, len(history))
	retractionsOf := map[EventID][]int{}
	retractedBy = make([]int, len(history))
	for i := range history {
		ids[i] = history[i].ID()
		retractedBy[i] = unresolved
		if history[i].Kind == Retracted {
			target := history[i].Retraction.Of
			retractionsOf[target] = append(retractionsOf[target], i)
		}
	}

	// An event is canceled by the first of its retractions that isn't itself retracted.
	var resolve func(event int) int
	resolve = func(event int) int {
		if retractedBy[event] == unresolved {
			retractedBy[event] = -1
			for _, retraction := range retractionsOf[ids[event]] {
				if resolve(retraction) < 0 {
					retractedBy[event] = retraction
					break
				}
			}
		}
		return retractedBy[event]
	}
	for i := range history {
		resolve(i)
	}
	return retractedBy
}

// hasRetraction reports whether history contains a retraction. It avoids slices.ContainsFunc, which
// would copy each event.
func hasRetraction(history []Event) bool {
	for i := range history {
		if history[i].Kind == Retracted {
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
func isEffective(events []Event, retractedBy []int, index int) bool {
	return events[index].Kind != Retracted && !isRetractedAt(retractedBy, index)
}

// noOpRetractionEffect returns the Effect to report for a retraction that changes no decision:
// Superseded if it cancels an event that made no difference, or Unchanged if the target event is
// unknown or already retracted.
func noOpRetractionEffect(history []Event, target EventID) Effect {
	retractedBy := Retractions(history)
	for i := range history {
		if history[i].ID() == target && !isRetractedAt(retractedBy, i) {
			return Superseded
		}
	}
	return Unchanged
}

// onlyRetractions returns the retractions in a history.
func onlyRetractions(history []Event) []Event {
	if !hasRetraction(history) {
		return nil
	}

	isOther := func(e Event) bool { return e.Kind != Retracted }
	return slices.DeleteFunc(slices.Clone(history), isOther)
}
