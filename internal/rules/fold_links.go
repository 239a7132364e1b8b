package rules

import (
	"slices"

	"github.com/consentd/consentd/internal/rules/event"
)

// Applications resend the same Linked event on every login, so a history keeps only the first and
// the latest of these duplicates. The latest stores the time of the duplicate that it replaced (see
// Event.Replaces).
//
// For example, Anna's ids are linked in January, March and June. The June link is retracted, and a
// February unlink arrives late. The ids are still linked, as of March.

// replacedLink reconstructs the older duplicate that was dropped in favor of history[index], and
// reports whether it applies again because history[index] was retracted. A dropped event can't
// itself be retracted, so it applies only while the history has an earlier, identical link that
// isn't retracted.
func replacedLink(
	history []event.Event, retractedBy []int, index int,
) (replaced event.Event, applies bool) {
	link := &history[index]
	if link.Replaces == 0 || !isRetractedAt(retractedBy, index) {
		return replaced, false
	}

	replaced = *link
	replaced.OccurredAt = link.Replaces
	replaced.Replaces = 0
	for i := range history {
		isEarlierLink := history[i].Kind == event.Linked && differsOnlyInTime(&history[i], link) &&
			history[i].OccurredAt <= replaced.OccurredAt
		if isEarlierLink && isEffective(history, retractedBy, i) {
			return replaced, true
		}
	}
	return replaced, false
}

// withReplacedLinks returns the history plus any Linked events that were dropped in favor of a
// newer duplicate, and apply again because that duplicate was retracted.
func withReplacedLinks(history []event.Event) []event.Event {
	var retractedBy []int
	all := slices.Clip(history)
	for i := range history {
		if history[i].Replaces == 0 {
			continue
		}

		// Compute the retractions lazily. If there are none, no replaced link can apply.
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
