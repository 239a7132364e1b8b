package store

import (
	"cmp"
	"iter"
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
)

// One log entry can have thousands of events of one id, such as a guest account in an import. If
// each of them searched the id's history, the entry would take quadratic time, and everybody's
// opt-outs would wait behind it. So the entry indexes the history, and reads each part of it once.

// eventIndex finds a subject's events by their indexKey. It lasts for one entry.
type eventIndex struct {
	events map[indexKey][]indexedEvent // each list is sorted by time

	// from and until enclose the times that have been read from the ledger, excluding until.
	from, until consent.Time
	// changes is the number of the entry's changes that are indexed.
	changes int
	// lastChange has the number of each changed event's last change, counted from one.
	lastChange map[eventPosition]int
}

// indexedEvent is a version of an event. It is outdated once the entry changes the event again.
type indexedEvent struct {
	*storedEvent
	change int // zero for the ledger's version
}

// indexKey is what the events of one search have in common.
type indexKey struct {
	kind       event.Kind
	permission string
	reference  string
}

var (
	// optOutKey finds all opt-outs.
	optOutKey = indexKey{reference: "opt-out"}
	// interruptionKey finds the events that may depend on an earlier opt-out, such as retractions.
	interruptionKey = indexKey{reference: "interruption"}
)

// keyOfUse finds the events that part repeats, as in rules.IsReplayOf. part must be replayable, and
// have a reference and at most one permission.
func keyOfUse(part *event.Event) indexKey {
	return indexKey{part.Kind, part.FirstPermission(), part.Evidence.Reference}
}

// keyOfRenewal finds the renewals of an opt-out, and possibly those of some similar ones.
func keyOfRenewal(optOut *event.Event) indexKey {
	key := indexKey{kind: optOut.Kind, reference: "\xff" + optOut.Evidence.Reference}
	if permissions := optOut.Scope.Permissions; len(permissions) > 0 {
		key.permission = permissions[0]
	}
	return key
}

// isIndexed reports whether a search may need events of a kind. The other kinds are frequent.
func isIndexed(kind event.Kind) bool {
	return kind != event.Linked && kind != event.Used && kind != event.AttributesSet
}

// newEventIndex returns an index of the subject's history if that is loaded whole. Otherwise the
// index is empty, and begins to read the ledger at the given time.
func newEventIndex(s *pendingSubject, from consent.Time) *eventIndex {
	x := &eventIndex{
		events:     map[indexKey][]indexedEvent{},
		from:       from,
		until:      from,
		lastChange: map[eventPosition]int{},
	}
	if !s.loaded || s.run.leftOut {
		return x
	}

	x.from, x.until = 0, event.MaxTime+1
	history := ofKinds(s.history, isIndexed)
	for i := range history {
		x.add(indexedEvent{storedEvent: &history[i]})
	}
	return x
}

// search returns a subject's events with a key, from the time from to just before until, in time
// order. They include the entry's changes. The read doesn't count against the budget, so a long
// history never blocks a linked id's consent.
func (txn *entryTxn) search(
	subject Key, key indexKey, from, until consent.Time,
) iter.Seq[indexedEvent] {
	s := txn.subject(subject)
	if s.index == nil {
		s.index = newEventIndex(s, from)
	}

	x := s.index
	if from < x.from {
		x.read(&txn.eventReader, subject, from, x.from)
		x.from = from
	}
	if until > x.until {
		// A list's next row is usually a little later, so read ahead.
		x.read(&txn.eventReader, subject, x.until, until+wholeDay)
		x.until = until + wholeDay
	}
	x.addChanges(s.changes)

	events := x.events[key]
	events = events[firstFrom(events, from):firstFrom(events, max(from, until))]
	return func(yield func(indexedEvent) bool) {
		for _, found := range events {
			isCurrent := found.change == x.lastChange[found.eventPosition]
			if isCurrent && !yield(found) {
				return
			}
		}
	}
}

// read adds the ledger's events in a time range.
func (x *eventIndex) read(r *eventReader, subject Key, from, until consent.Time) {
	first := eventKey(make([]byte, 0, eventKeyBytes), subject, eventPosition{at: from})
	r.fail(scanEvents(r.reader, first, func(position, value []byte) error {
		if eventTime(position) >= until {
			return errStop
		}

		// An unreadable value isn't skipped, so that decoding it reports the error.
		fields, _, _ := readEventHeader(value)
		if fields.Err == nil && !isIndexed(event.EventKindOf(fields.Rest)) {
			return nil
		}

		stored, err := decodeEventValue(position, value)
		if err != nil {
			return err
		}
		x.add(indexedEvent{storedEvent: &stored})
		return nil
	}))
}

// addChanges adds those of the entry's changes that are new to the index.
func (x *eventIndex) addChanges(changes []eventChange) {
	for _, change := range changes[x.changes:] {
		x.changes++
		x.lastChange[change.event.eventPosition] = x.changes
		if !change.removed && isIndexed(change.event.event.Kind) {
			x.add(indexedEvent{&change.event, x.changes})
		}
	}
}

// add files an event under all of its keys, unless it is only retained as evidence.
func (x *eventIndex) add(added indexedEvent) {
	if added.retainedUntil != 0 {
		return
	}
	file := func(key indexKey) {
		events := x.events[key]
		x.events[key] = slices.Insert(events, firstFrom(events, added.at+1), added)
	}

	ev := added.event
	if ev.Evidence.Reference != "" {
		for _, part := range ev.ReplayableParts() {
			file(keyOfUse(&part))
		}
	}
	if ev.Replaces != 0 {
		file(keyOfRenewal(ev))
	}
	if ev.IsOptOut() {
		file(optOutKey)
	}
	if !ev.Kind.IsDenial() {
		file(interruptionKey)
	}
}

// firstFrom returns the position of the first event at or after a time.
func firstFrom(events []indexedEvent, at consent.Time) int {
	i, _ := slices.BinarySearchFunc(events, at, func(e indexedEvent, at consent.Time) int {
		return cmp.Compare(e.at, at)
	})
	return i
}

// knownRetractions caches the result of retractedOf.
type knownRetractions struct {
	targets retractionTargets
	changes int // the number of the entry's changes that targets reflects
}

// retractedOf returns the targets of a subject's effective retractions, including the entry's. It
// reads the history again only after one of them has changed.
func (txn *entryTxn) retractedOf(subject Key) retractionTargets {
	s := txn.subject(subject)
	changesRetraction := func(c eventChange) bool { return c.event.event.Kind == event.Retracted }
	known := s.retractions
	if known == nil || slices.ContainsFunc(s.changes[known.changes:], changesRetraction) {
		history := txn.plainEvents(txn.historyOf(subject, s, event.Retracted))
		s.retractions = &knownRetractions{targets: retractionTargetsOf(history)}
	}

	s.retractions.changes = len(s.changes)
	return s.retractions.targets
}
