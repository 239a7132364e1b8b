package store

import (
	"bytes"
	"cmp"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
)

// eventReader reads histories from a ledger, and charges the cost to a budget. Its first error is
// sticky, so a caller may read several times and check once. Only the reader field is required.
type eventReader struct {
	reader pebble.Reader
	budget costBudget
	err    error

	eventBuf []event.Event // scratch space for plainEvents
}

// fail records err unless an error is already set. err may be nil.
func (r *eventReader) fail(err error) { r.err = cmp.Or(r.err, err) }

// charge counts cost against the read budget, and returns the result of checkBudget.
func (r *eventReader) charge(cost int) error {
	r.budget.add(cost)
	return r.checkBudget()
}

// checkBudget returns r.err. An exceeded budget first sets r.err to ErrLongHistory, so a dry run
// aborts the same way as after a read error.
func (r *eventReader) checkBudget() error {
	if r.budget.isExceeded() {
		r.fail(consent.ErrLongHistory)
	}
	return r.err
}

// exhaustBudget spends more than the whole budget, so that a dry run rejects its command.
func (r *eventReader) exhaustBudget() error { return r.charge(maxCost + 1) }

// eachEvent calls visit for a subject's events, starting at the key first, until visit returns an
// error or errStop. It skips events that are only retained as evidence. An optional isWanted
// filters events by kind before they are decoded.
func (r *eventReader) eachEvent(
	first []byte, isWanted func(event.Kind) bool, visit func(storedEvent) error,
) {
	r.fail(scanEvents(r.reader, first, func(key, value []byte) error {
		// An unreadable value isn't skipped, so that decoding it reports the error.
		if fields, header, _ := readEventHeader(value); fields.Err == nil {
			isRetained := header.retainedUntil != 0
			if isRetained || (isWanted != nil && !isWanted(event.EventKindOf(fields.Rest))) {
				return r.charge(costScanned)
			}
		}

		ev, err := decodeEventValue(key, value)
		if err != nil {
			return cmp.Or(r.charge(costScanned+costLoaded), err)
		}
		err = visit(ev)
		return cmp.Or(r.charge(costScanned+costLoaded), err)
	}))
}

// eachEventFrom is like eachEvent, but starts at a time.
func (r *eventReader) eachEventFrom(
	key Key, from consent.Time, isWanted func(event.Kind) bool,
	visit func(storedEvent) error,
) {
	first := make([]byte, 0, eventKeyBytes)
	r.eachEvent(eventKey(first, key, eventPosition{at: from}), isWanted, visit)
}

// eventsWith returns a subject's events that have one of the given evidence references. The read
// doesn't count against the budget, so a long history never blocks a linked id's consent.
func (r *eventReader) eventsWith(key Key, references []string) (events []storedEvent) {
	// References are encoded verbatim, so a substring search avoids decoding most events.
	texts := make([][]byte, len(references))
	for i, reference := range references {
		texts[i] = []byte(reference)
	}
	r.fail(scanEvents(r.reader, subjectPrefix(nil, key), func(position, value []byte) error {
		isInValue := func(text []byte) bool { return bytes.Contains(value, text) }
		if !slices.ContainsFunc(texts, isInValue) {
			return nil
		}
		stored, err := decodeEventValue(position, value)
		if err == nil && stored.retainedUntil == 0 && hasReference(stored.event, references) {
			events = append(events, stored)
		}
		return err
	}))
	return events
}

// eventsOfKind returns a subject's events whose kind satisfies isWanted.
func (r *eventReader) eventsOfKind(key Key, isWanted func(event.Kind) bool) []storedEvent {
	var events []storedEvent
	r.eachEvent(subjectPrefix(nil, key), isWanted, func(stored storedEvent) error {
		events = append(events, stored)
		return nil
	})
	return events
}

// ofKinds returns a copy of the events whose kind satisfies isWanted, with capacity for one more.
func ofKinds(history []storedEvent, isWanted func(event.Kind) bool) []storedEvent {
	count := 0
	for i := range history {
		if isWanted(history[i].event.Kind) {
			count++
		}
	}
	if count == 0 {
		return nil
	}

	events := make([]storedEvent, 0, count+1)
	for i := range history {
		if isWanted(history[i].event.Kind) {
			events = append(events, history[i])
		}
	}
	return events
}

// eventsAt returns a subject's events with the given timestamp, including uncommitted changes.
func (r *eventReader) eventsAt(key Key, changes []eventChange, at consent.Time) []storedEvent {
	var events []storedEvent
	r.eachEventFrom(key, at, nil, func(stored storedEvent) error {
		if stored.at != at {
			return errStop
		}
		events = append(events, stored)
		return nil
	})

	var changed []eventChange
	for i := range changes {
		if changes[i].event.at == at {
			changed = append(changed, changes[i])
		}
	}
	return withChanges(events, changed)
}

// timesAround returns the timestamps of a subject's nearest events before and after at, if the
// ledger has any. It skips events that are only retained as evidence.
func (r *eventReader) timesAround(key Key, at consent.Time) (times []consent.Time) {
	isRetained := func(iter *pebble.Iterator) bool {
		_, header, _ := readEventHeader(iter.Value())
		return header.retainedUntil != 0
	}
	seekLast := func(iter *pebble.Iterator) bool {
		found := iter.Last()
		for found && isRetained(iter) {
			found = iter.Prev()
		}
		return found
	}

	earlier := pebble.IterOptions{
		LowerBound: subjectPrefix(nil, key),
		UpperBound: eventKey(nil, key, eventPosition{at: at}),
	}
	r.fail(iterate(r.reader, &earlier, seekLast, func(position, _ []byte) error {
		times = append(times, eventTime(position))
		return errStop
	}))

	r.eachEventFrom(key, at+1, nil, func(next storedEvent) error {
		times = append(times, next.at)
		return errStop
	})
	return times
}

// countEvents counts a subject's events, up to a limit.
func (r *eventReader) countEvents(key Key, limit int) (count int) {
	r.fail(scanEvents(r.reader, subjectPrefix(nil, key), func(_, _ []byte) error {
		count++
		if count == limit {
			return errStop
		}
		return nil
	}))
	return count
}

// isVeryLong reports whether a subject's history is too long to reread on every write.
func (r *eventReader) isVeryLong(key Key) bool {
	return r.countEvents(key, MaxUntestedEvents) == MaxUntestedEvents
}

// plainEvents converts a history to the fold's input type. The result is valid until the next call.
func (r *eventReader) plainEvents(history []storedEvent) []event.Event {
	// Reserve one more slot for the event that is folded next.
	r.eventBuf = slices.Grow(r.eventBuf[:0], len(history)+1)
	for i := range history {
		r.eventBuf = append(r.eventBuf, history[i].recorded().ToFold())
	}
	return r.eventBuf
}
