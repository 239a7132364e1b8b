package rules

import (
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
)

// Survivor is an event that a restore keeps although it isn't in the backup.
type Survivor struct {
	// Of is the index of the event in the history.
	Of int
	// Event is the event, minus any attributes that the restore discards.
	Event event.Event
}

// Survivors returns the events of a history that must be kept when restoring a backup without them,
// in time order. These are the events whose loss could turn DENY into ALLOW, even if they also
// allow something. Retracted events don't survive. backup is the id's record in the backup.
//
// An unlink is kept only if it follows a link made after the backup. Such a pair doesn't cancel
// out, because the link may have connected other ids.
//
// Setting a boolean attribute to true is discarded if that can only add permissions, unless the
// attribute is already true in the backup or is later set to false. In the sequence false, true,
// false, dropping the true could make the second false look like a replay of the first.
func Survivors(history []event.Event, backup Record) (survivors []Survivor) {
	retractedBy := Retractions(history)
	retractions := onlyRetractions(history)
	firstNewLink := firstLinkAfter(history, retractedBy, backup.LinkedAt())
	lastFalse := lastFalseAnswers(history, retractedBy)

	// Only retractions look up events by id, so skip the hashing if there are none.
	byID := map[event.ID]*event.Event{}
	if retractedBy != nil {
		for i := range history {
			byID[history[i].ID()] = &history[i]
		}
	}

	for _, i := range inOrder(history) {
		ev := history[i]

		// If this is a retracted link that had replaced an earlier link, the earlier one may apply
		// again, and must then be kept.
		if replaced, applies := replacedLink(history, retractedBy, i); applies {
			survivors = append(survivors, Survivor{i, replaced})
		}

		switch {
		case isRetractedAt(retractedBy, i), !mayRestrictIn(byID, &ev):
			continue
		case ev.Kind == event.Unlinked && ev.OccurredAt < firstNewLink:
			// This unlink ends only links that are in the backup. Discarding it links those ids
			// again, which is safe because a link can only add blocking events.
			continue
		case ev.Kind == event.AttributesSet:
			kept := survivingAttributes(&ev, lastFalse, backup)
			if kept == (event.Attributes{}) {
				continue
			}
			ev = withAttributes(ev, retractions, kept)
		}
		survivors = append(survivors, Survivor{i, ev})
	}
	return survivors
}

// firstLinkAfter returns the time of the first effective link after the given time, or MaxTime.
func firstLinkAfter(history []event.Event, retractedBy []int, after consent.Time) consent.Time {
	first := event.MaxTime
	for i := range history {
		e := &history[i]
		if e.Kind == event.Linked && e.OccurredAt > after && isEffective(history, retractedBy, i) {
			first = min(first, e.OccurredAt)
		}
	}
	return first
}

// answerTimes holds one timestamp per boolean attribute, in the order of Attributes.Answers.
type answerTimes [5]consent.Time

// lastFalseAnswers returns when each boolean attribute was last set to false, ignoring retracted
// events.
func lastFalseAnswers(history []event.Event, retractedBy []int) (last answerTimes) {
	for i := range history {
		if !isEffective(history, retractedBy, i) {
			continue
		}
		for j, field := range history[i].Attributes.Answers() {
			if isSetTo(*field, false) {
				last[j] = max(last[j], history[i].OccurredAt)
			}
		}
	}
	return last
}

// survivingAttributes returns the attributes of an event that a restore keeps.
func survivingAttributes(ev *event.Event, lastFalse answerTimes, backup Record) event.Attributes {
	kept := ev.Attributes
	for i, field := range kept.Answers() {
		// Each boolean attribute takes two bits in a record.
		question := answer(2 * i)

		// A true value can only add permissions, except for the Business attribute: the law for
		// businesses may be stricter.
		onlyAllows := isSetTo(*field, true) && question != answerBusiness

		// Discard such a value, unless the attribute is later set to false or is already true in
		// the backup (see Survivors).
		if onlyAllows && ev.OccurredAt > lastFalse[i] && !backup.attributes().isTrue(question) {
			*field = nil
		}
	}
	return kept
}

// mayRestrictIn reports whether ev may remove permissions. history resolves retraction targets.
func mayRestrictIn(history map[event.ID]*event.Event, ev *event.Event) bool {
	if ev.Kind == event.Retracted {
		// A retraction may remove a permission if the retracted event may have granted one. Assume
		// so if that event is missing: it must have been erased, and erasures keep blocking events.
		target := history[ev.Retraction.Of]
		return target == nil || mayAllowIn(history, target)
	}

	// A consent with a start or end date can remove permissions, because the dates also apply to
	// earlier consents.
	hasDates := ev.Kind == event.Granted && ev.Terms.IsLimited()
	return ev.IsDenial() || ev.IsGuardianRefusal() || hasDates || ev.Kind.MayLimit()
}

// mayAllowIn reports whether ev may grant a permission. A retraction may do so if its target in
// history may remove permissions.
func mayAllowIn(history map[event.ID]*event.Event, ev *event.Event) bool {
	if ev.Kind != event.Retracted {
		return ev.MayAllow()
	}
	target := history[ev.Retraction.Of]

	// If the retracted event is missing, it was erased. Erasures keep blocking events, so it wasn't
	// one, and retracting it grants nothing.
	return target != nil && (target.IsDenial() || mayRestrictIn(history, target))
}
