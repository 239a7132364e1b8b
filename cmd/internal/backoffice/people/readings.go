package people

import (
	"iter"
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
)

// A reading gives an exact time to a use and to each event that has none. Suppose that Anna
// consents on 3 May at 09:00, and a message is recorded with only that day. In one reading, the
// message comes first and is denied. In another, it comes second and is allowed. So a document says
// "unclear".
//
// No document tries every order. For each time that the use may have had, it tries the order that
// allows the least and the order that allows the most.

// candidateTimes returns the times within a use's span at which its decision may differ, in order.
func (h history) candidateTimes(use span) []consent.Time {
	times := []consent.Time{use.first, use.last}
	for _, e := range h.until(use.last) {
		if e.OccurredAt > use.first {
			times = append(times, e.OccurredAt)
		}
	}
	slices.Sort(times)
	return slices.Compact(times)
}

// readings yields the cases that arrange gives for a use. It skips the reading in which every time
// is the recorded one.
func (c useCase) readings(use span, arrange func(useCase) history) iter.Seq[useCase] {
	return func(yield func(useCase) bool) {
		for _, at := range c.events.candidateTimes(use) {
			reading := c
			reading.at = at
			reading.events = arrange(reading).sorted()

			isRecorded := at == c.at && slices.Equal(reading.events, c.events)
			if !isRecorded && !yield(reading) {
				return
			}
		}
	}
}

// strictest returns the order that allows the least. Among earlier events, the recorded order is
// the strictest already, because a blocking event is stored at the end of its day.
func (c useCase) strictest() history {
	arranged := slices.Clone(c.events)
	isConfirmed := false // a consent must stay before its confirmation
	for i, e := range slices.Backward(c.events) {
		isEarlier := e.OccurredAt <= c.at
		switch {
		case e.IsDenial() && !isEarlier && e.span.first <= c.at:
			arranged[i] = e.movedTo(c.at)
		case e.Kind == event.Granted && isConfirmed:
		case e.MayAllow() && isEarlier && e.span.last > c.at:
			arranged[i] = e.movedTo(e.span.last)
		case e.confirms(c.permission.Name) && isEarlier:
			isConfirmed = true
		}
	}
	return arranged
}

// mildest returns the order that allows the most. Blocking events come after the use, or as early
// as possible, so that consents override them.
func (c useCase) mildest() history {
	arranged := slices.Clone(c.events)
	confirmedAt := c.at // a consent must stay before its confirmation
	for i, e := range slices.Backward(c.events) {
		mayBeEarlier := e.MayAllow() && e.span.first <= c.at
		switch {
		case e.IsDenial() && e.span.last > c.at:
			arranged[i] = e.movedTo(e.span.last)
		case e.IsDenial() && !e.Undated: // an undated opt-out was still the person's last word
			arranged[i] = e.movedTo(e.span.first)
		case mayBeEarlier && e.Kind == event.Granted:
			arranged[i] = e.movedTo(min(e.span.last, confirmedAt))
		case mayBeEarlier:
			arranged[i] = e.movedTo(min(e.span.last, c.at))
		}

		if e.confirms(c.permission.Name) {
			confirmedAt = min(arranged[i].OccurredAt, c.at)
		}
	}
	return arranged
}

// movedTo returns e with another time.
func (e *entry) movedTo(at consent.Time) *entry {
	if at == e.OccurredAt {
		return e
	}
	moved := *e
	moved.OccurredAt = at
	return &moved
}
