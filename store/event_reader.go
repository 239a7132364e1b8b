package store

import (
	"cmp"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/consentd/consentd/consent"
)

// eventReader reads the histories in a ledger, and charges a budget for that. It keeps its first
// error, so a caller may read several times and check once. Only the reader has to be set.
type eventReader struct {
	reader pebble.Reader
	budget costBudget
	err    error

	eventBuf []consent.Event // scratch space for plainEvents
}

// fail keeps an error, unless there is one already. err may be nil.
func (r *eventReader) fail(err error) { r.err = cmp.Or(r.err, err) }

// charge adds a cost to the budget, and returns the reader's first error. An exceeded budget is
// such an error, so a dry run ends wherever a failure of the ledger would end an entry.
func (r *eventReader) charge(cost int) error {
	r.budget.add(cost)
	if r.budget.isExceeded() {
		r.fail(consent.ErrLongHistory)
	}
	return r.err
}

// eachEvent calls visit for a subject's events from a key on, until visit returns an error or
// errStop. It skips events that are only retained as evidence. If isWanted isn't nil, it also skips
// the other kinds, without decoding them.
func (r *eventReader) eachEvent(
	first []byte, isWanted func(consent.EventKind) bool, visit func(storedEvent) error,
) {
	r.fail(scanEvents(r.reader, first, func(key, value []byte) error {
		// An unreadable value isn't skipped, so that decoding it reports the error.
		if fields, header, _ := readEventHeader(value); fields.err == nil {
			isRetained := header.retainedUntil != 0
			if isRetained || (isWanted != nil && !isWanted(consent.EventKindOf(fields.rest))) {
				return r.charge(costScanned)
			}
		}

		event, err := decodeEventValue(key, value)
		if err != nil {
			return cmp.Or(r.charge(costScanned+costLoaded), err)
		}
		err = visit(event)
		return cmp.Or(r.charge(costScanned+costLoaded), err)
	}))
}

// eventsOfKind returns a subject's events of some kinds.
func (r *eventReader) eventsOfKind(key Key, isWanted func(consent.EventKind) bool) []storedEvent {
	var events []storedEvent
	r.eachEvent(subjectPrefix(nil, key), isWanted, func(stored storedEvent) error {
		events = append(events, stored)
		return nil
	})
	return events
}

// eventsAt returns a subject's events of one time, with the changes that the ledger still lacks.
func (r *eventReader) eventsAt(key Key, changes []eventChange, at consent.Time) []storedEvent {
	var events []storedEvent
	r.eachEvent(eventKey(nil, key, eventPosition{at: at}), nil, func(stored storedEvent) error {
		if stored.at != at {
			return errStop
		}
		events = append(events, stored)
		return nil
	})

	hasOtherTime := func(change eventChange) bool { return change.event.at != at }
	return withChanges(events, slices.DeleteFunc(slices.Clone(changes), hasOtherTime))
}

// timesAround returns the times of a subject's last event before a time, and of its first event
// after it, as far as the ledger has such events. It skips events that are only retained.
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
		LowerBound: subjectPrefix(nil, key), UpperBound: eventKey(nil, key, eventPosition{at: at}),
	}
	r.fail(iterate(r.reader, &earlier, seekLast, func(position, _ []byte) error {
		times = append(times, eventTime(position))
		return errStop
	}))

	r.eachEvent(eventKey(nil, key, eventPosition{at: at + 1}), nil, func(next storedEvent) error {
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

// plainEvents returns the events of a history as the fold takes them. The result is valid until the
// next call.
func (r *eventReader) plainEvents(history []storedEvent) []consent.Event {
	// The additional place is for the event that is folded next.
	r.eventBuf = slices.Grow(r.eventBuf[:0], len(history)+1)
	for i := range history {
		r.eventBuf = append(r.eventBuf, history[i].recorded().ToFold())
	}
	return r.eventBuf
}
