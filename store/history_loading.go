package store

import (
	"bytes"
	"cmp"
	"encoding/binary"
	"slices"

	"github.com/cockroachdb/pebble/v2"
	"github.com/consentd/consentd/consent"
)

// A program that is stuck may repeat one blocking event for days, until no memory holds the events.
// So of a run of equal blocking events, or of equal events that lift them, a loaded history has
// only the first and the newest. The events in between make no difference to a record, unless the
// first or the newest is retracted. A retracted event is therefore in no run.

// duplicateRun is the state of loading a history, with the run of equal events at its end.
type duplicateRun struct {
	first      []byte       // the first event, encoded; empty if that event can't begin a run
	key, value []byte       // the newest event, which isn't loaded yet; empty if there is none
	read       int          // the number of events read, loaded or not
	leftOut    bool         // an event of some run isn't loaded
	until      consent.Time // if set, later blocking events, uses and consents aren't loaded
	// retracted has the events that the subject's retractions name. It is nil before the first run.
	retracted map[consent.EventID]bool
}

// loadHistory reads the subject's history from the ledger, unless it is loaded already.
func (txn *entryTxn) loadHistory(key Key, s *pendingSubject) {
	if !s.loaded {
		txn.loadTogether(unlimited, key)
	}
}

// loadToFold loads a history that is folded next, perhaps with a late event. It returns the
// transaction's error.
func (txn *entryTxn) loadToFold(key Key, s *pendingSubject, isLate bool) error {
	txn.loadHistory(key, s)
	if isLate && s.run.read > maxLateHistory {
		txn.budget.add(maxCost) // so a dry run fails
	}

	for i := range s.history {
		s.markStamped(&s.history[i])
	}
	return txn.charge(foldCost(s.history))
}

// loadTogether loads the histories of subjects, unless they have limit events or more. In key
// order, that is faster than one after the other.
func (txn *entryTxn) loadTogether(limit int, subjects ...Key) {
	if !txn.preview && len(subjects) > 0 {
		txn.store.lastHistoryRead.Store(&subjects[0])
	}

	txn.fail(scanSubjects(txn.reader, subjects, func(i int, key, value []byte) error {
		s := txn.subjects[subjects[i]]
		if len(s.history) == limit {
			return errStop
		}

		loaded := len(s.history)
		s.run.read++
		err := txn.loadEvent(s, key, value)
		return cmp.Or(err, txn.charge(costScanned+costLoaded*(len(s.history)-loaded)))
	}))

	for _, key := range subjects {
		s := txn.subjects[key]
		if len(s.history) == limit {
			s.history = nil
			s.run = duplicateRun{}
			continue
		}

		txn.fail(s.endRun())
		s.history = withChanges(s.history, s.changes)
		s.loaded = true
	}
}

// loadShort reads the short histories that the events of a write need.
func (txn *entryTxn) loadShort(w *WriteCommand) {
	var subjects []Key
	for i := range w.Events {
		txn.loop.Pace()
		key, event := w.Events[i].Key, &w.Events[i].Event
		s := txn.subject(key)
		followsAll := event.OccurredAt == 0 && event.IsDenial()
		isUnread := !s.loaded && s.summary == nil && len(s.record) > 0
		if isUnread && !followsAll && event.DependsOnHistory(s.record) {
			subjects = append(subjects, key)
		}
	}

	// A single history gains nothing from being loaded ahead.
	if len(subjects) < 2 {
		return
	}
	slices.SortFunc(subjects, compareKeys)
	txn.loadAhead(slices.Compact(subjects))
}

// loadAhead reads the short histories of some subjects, which are in key order, and whether they
// have hashes of erased evidence.
func (txn *entryTxn) loadAhead(subjects []Key) {
	for _, key := range subjects {
		txn.subject(key)
	}
	txn.loadTogether(txn.minSummarized, subjects...)

	// One iterator finds out for all subjects what hasEvidence would.
	bounds := pebble.IterOptions{
		LowerBound: []byte{prefixEvidence}, UpperBound: []byte{prefixEvidence + 1},
	}
	txn.fail(iterate(txn.reader, &bounds, func(iter *pebble.Iterator) bool {
		for _, key := range subjects {
			s := txn.subjects[key]
			prefix := appendKey([]byte{prefixEvidence}, key)
			s.evidenceFound = len(s.before) > 0 && iter.SeekGE(prefix) &&
				bytes.HasPrefix(iter.Key(), prefix)
			s.evidenceRead = iter.Error() == nil
			if !s.evidenceRead {
				break // the next position would forget the error
			}
		}
		return false
	}, nil))
}

// loadEvent adds the next event of the ledger to a history, or holds it back as the newest of a
// run. An unreadable event passes all tests, so that decoding it reports the error.
func (txn *entryTxn) loadEvent(s *pendingSubject, key, value []byte) error {
	fields, stored, header := readEventHeader(value)
	isReadable := fields.err == nil
	encoded := fields.rest
	run := &s.run
	if isReadable && stored.retainedUntil != 0 {
		return nil
	}
	if isReadable && run.until != 0 && isUnshared(key, encoded, run.until) {
		return nil
	}

	// An event with recordings is in no run, because an undo has to find it.
	canRepeat := isReadable && header.recordings == nil && txn.minSummarized != unlimited
	isEqual := canRepeat && consent.IsEncodedRepeat(encoded, run.first)
	if isEqual && !s.arrivedBeforeRun(key) && !txn.isRetracted(s, key, encoded) {
		run.leftOut = run.leftOut || len(run.key) > 0
		run.key = append(run.key[:0], key...)
		run.value = append(run.value[:0], value...)
		return nil
	}

	// The event ends the run, and may begin the next one.
	if err := s.endRun(); err != nil {
		return err
	}
	run.first = run.first[:0]
	if canRepeat {
		run.first = append(run.first, encoded...)
	}
	return s.add(key, value)
}

// arrivedBeforeRun reports whether an event has arrived before the first of the current run. It may
// then be the only event of the run that a lifting knew of.
func (s *pendingSubject) arrivedBeforeRun(key []byte) bool {
	const timeBytes = 8
	index := binary.BigEndian.Uint64(key[subjectPrefixBytes+timeBytes:])
	return index < s.history[len(s.history)-1].index
}

// isUnshared reports whether an encoded event is of a frequent kind, and too late for the ids that
// were linked until a time.
func isUnshared(key, encoded []byte, until consent.Time) bool {
	kind := consent.EventKindOf(encoded)
	at := consent.Time(binary.BigEndian.Uint64(key[subjectPrefixBytes:]))
	isFrequent := kind.IsDenial() || kind == consent.Used || kind == consent.Granted
	switch {
	case at <= until, !isFrequent:
		return false
	case at > until+consent.MaxClockSkew:
		return true
	}

	// An opt-out from a slow clock may have been moved beyond the end of the link.
	event, err := consent.DecodeEvent(encoded)
	return err == nil && event.SentAt() > until
}

// isRetracted reports whether a retraction names the next event of the current run, or its first.
func (txn *entryTxn) isRetracted(s *pendingSubject, key, encoded []byte) bool {
	if s.run.retracted == nil {
		s.run.retracted = map[consent.EventID]bool{}
		for _, h := range txn.eventsOfKind(decodeKey(key[1:]), isRetraction) {
			s.run.retracted[h.event.Retraction.Of] = true
		}
	}
	if len(s.run.retracted)+len(txn.retracts) == 0 {
		return false
	}

	event, err := consent.DecodeEvent(encoded)
	txn.fail(cmp.Or(err, txn.charge(costLoaded+costHashed)))

	both := []consent.EventID{event.ID(), s.history[len(s.history)-1].event.ID()}
	return slices.ContainsFunc(both, func(id consent.EventID) bool {
		return s.run.retracted[id] || txn.retracts[id]
	})
}

func isRetraction(kind consent.EventKind) bool { return kind == consent.Retracted }

// collectRetractions notes the events that a write retracts. It has to run before any history is
// loaded, so that no run leaves out an event that is needed. w may be nil.
func (txn *entryTxn) collectRetractions(w *WriteCommand) {
	if w == nil {
		return
	}

	for i := range w.Events {
		if event := &w.Events[i].Event; event.Kind == consent.Retracted {
			if txn.retracts == nil {
				txn.retracts = map[consent.EventID]bool{}
			}
			txn.retracts[event.Retraction.Of] = true
		}
	}
}

// endRun loads the newest event of the current run.
func (s *pendingSubject) endRun() error {
	if len(s.run.key) == 0 {
		return nil
	}
	defer func() { s.run.key = s.run.key[:0] }()
	return s.add(s.run.key, s.run.value)
}

func (s *pendingSubject) add(key, value []byte) error {
	event, err := decodeEventValue(key, value)
	if err == nil {
		s.history = append(s.history, event)
	}
	return err
}

// withChanges returns events of the ledger with the changes of an entry. New events follow.
func withChanges(events []storedEvent, changes []eventChange) []storedEvent {
	if len(changes) == 0 {
		return events
	}

	newest := map[eventPosition]*eventChange{}
	for i := range changes {
		newest[changes[i].event.eventPosition] = &changes[i]
	}

	changed := events[:0]
	// add appends the newest version of a changed event, once, unless it no longer applies.
	add := func(at eventPosition) (isChanged bool) {
		c := newest[at]
		if c != nil && !c.removed && c.event.retainedUntil == 0 {
			changed = append(changed, c.event)
		}
		delete(newest, at)
		return c != nil
	}

	for _, h := range events {
		if !add(h.eventPosition) {
			changed = append(changed, h)
		}
	}
	for i := range changes {
		add(changes[i].event.eventPosition)
	}
	return changed
}

// loadLeftOut loads the left-out events at each time from which a new event may apply. They can be
// the same event, or leave it without an effect.
func (txn *entryTxn) loadLeftOut(
	key Key, s *pendingSubject, event *consent.Event, foldCtx consent.FoldContext,
) {
	if !s.run.leftOut {
		return
	}

	// A copy applies from the time of its original, which may be erased.
	times := []consent.Time{event.OccurredAt}
	for _, submission := range event.SplitByPermission() {
		times = append(times, foldCtx.Erased(&submission))
		for i := range s.history {
			if submission.IsRepeatOf(s.history[i].event) {
				times = append(times, s.history[i].at)
			}
		}
	}

	slices.Sort(times)
	for _, at := range slices.Compact(times) {
		for _, stored := range txn.eventsAt(key, s.changes, at) {
			s.insertIfMissing(stored)
		}
	}
}

// insertIfMissing adds an event to the history, in order among the events of the same time.
func (s *pendingSubject) insertIfMissing(event storedEvent) {
	next := slices.IndexFunc(s.history, func(other storedEvent) bool {
		return other.at == event.at && other.compare(event.eventPosition) >= 0
	})
	if next < 0 {
		s.history = append(s.history, event)
	} else if s.history[next].eventPosition != event.eventPosition {
		s.history = slices.Insert(s.history, next, event)
	}
}
