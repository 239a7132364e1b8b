package consent

import "slices"

// A history keeps the first and the newest of the links that each login sends. The newest stands
// for the replay that it has replaced, too: see Event.Replaces. Anna's ids are linked in January,
// March and June. The link of June is retracted, and an unlink of February arrives late. The ids
// are still linked since March.

// replacedLink returns the link that a retracted link has replaced, and whether it applies. The
// history no longer shows the replaced link, so nobody can retract it by itself. Instead it applies
// only while the history has an earlier equal link that isn't retracted.
func replacedLink(history []Event, retractedBy []int, index int) (replaced Event, applies bool) {
	link := &history[index]
	if link.Replaces == 0 || !isRetractedAt(retractedBy, index) {
		return replaced, false
	}

	replaced = *link
	replaced.OccurredAt = link.Replaces
	replaced.Replaces = 0
	for i := range history {
		isEarlierLink := history[i].Kind == Linked && history[i].differsOnlyInTime(link) &&
			history[i].OccurredAt <= replaced.OccurredAt
		if isEarlierLink && isEffective(history, retractedBy, i) {
			return replaced, true
		}
	}
	return replaced, false
}

// withReplacedLinks returns the history with the replaced links that apply again appended to it.
func withReplacedLinks(history []Event) []Event {
	var retractedBy []int
	all := slices.Clip(history)
	for i := range history {
		if history[i].Replaces == 0 {
			continue
		}

		// Retractions are looked up only once a link has replaced another. Without any retraction,
		// no replaced link applies again.
		if retractedBy == nil {
			if retractedBy = Retractions(history); retractedBy == nil {
				break
			}
		}
		if replaced, applies := replacedLink(history, retractedBy, i); applies {
			all = append(all, replaced)
		}
	}
	return all
}
