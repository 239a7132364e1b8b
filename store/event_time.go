package store

import (
	"slices"

	"github.com/consentd/consentd/consent"
)

// An event applies from its own time, if the caller sent a valid one. Otherwise the store chooses a
// time, by which no opt-out loses to an earlier consent, and no replay looks newer than its
// original.

// eventDater sets the time from which one event of a write applies.
type eventDater struct {
	txn     *entryTxn
	key     Key
	subject *pendingSubject

	event      *consent.Event
	sentAt     consent.Time // the time that the caller gave the event; 0 for none
	isImported bool
}

// date sets the event's time. names are those of the tenant.
func (d *eventDater) date(names *consent.Names) {
	event := d.event
	blocksFromArrival := event.OccurredAt == 0 && event.IsDenial()

	// A live import may have moved the event, which says nothing about a time that replaces it.
	movedTo := event.OccurredAt
	d.setTime()
	if event.OccurredAt != movedTo {
		event.MovedBy = 0
	}

	if !d.isImported { // the events of a list keep their dates
		d.correctSlowClock(names)
	}

	// Only a blocking event without a time may move. It denies no less at a later time, whereas a
	// consent could pass an opt-out. An event with a date of its own keeps that date.
	if blocksFromArrival && d.needsLaterTime() {
		event.OccurredAt = d.subject.record.Newest() + 1
	}
}

// setTime gives the event a valid time. An event without one of its own follows all events that the
// subject's group had before the entry.
func (d *eventDater) setTime() {
	txn, s, event := d.txn, d.subject, d.event
	now := txn.now

	// In an entry without the cluster's clock, now is the stamp, which follows all events anyway.
	// The cluster's clock may be behind events that got their times from a clock that was ahead.
	if txn.clocked && (event.OccurredAt < consent.MinTime || event.OccurredAt > now) {
		event.OccurredAt = 0
		now = max(now, s.before.Newest()+1)
		for _, other := range othersInGroup(txn, s) {
			now = max(now, other.before.Newest()+1)
		}
	}
	*event = event.Clamped(now)
}

// correctSlowClock gives an opt-out the time of a consent that it may follow. Anna consents at
// 12:00:05 and unsubscribes at once, in a system whose clock says 12:00:01. She may have consented
// under another of her ids.
func (d *eventDater) correctSlowClock(names *consent.Names) {
	txn, s, event := d.txn, d.subject, d.event
	if !event.IsDenial() {
		return
	}

	corrected := event.CorrectClockSkew(s.record, names, txn.now).OccurredAt
	for _, other := range othersInGroup(txn, s) {
		corrected = max(corrected, event.CorrectClockSkew(other.record, names, txn.now).OccurredAt)
	}

	// The opt-out also keeps the time that was sent.
	if event.MayHaveSlowClock(txn.now) {
		event.Live = true
		event.MovedBy = corrected - event.OccurredAt
	}
	event.OccurredAt = corrected
}

// needsLaterTime reports whether a blocking event without a time of its own has to follow another
// blocking event that the entry has at the same time.
//
// It has to if the two are equal. Equal events are one event, so a retraction would take back both,
// although one of them may be the person's own. Among very many events it always has to, because
// an event that follows all others needs no history.
func (d *eventDater) needsLaterTime() bool {
	s, event := d.subject, d.event

	// An event of the entry weighs more, because each of them may fold all others. The ledger's
	// events are counted only if they can change the result.
	weight := 10 * len(s.changes)
	if weight > 0 && weight < countedFrom {
		weight += d.txn.countEvents(d.key, countedFrom)
	}

	// An undated event needs the history at any time, so a later time would save nothing.
	followsAny := !event.Undated && weight >= countedFrom

	return slices.ContainsFunc(s.changes, func(change eventChange) bool {
		other := change.event.event

		// A blocking event is folded last among the events of its time, so it follows those that
		// don't block anyway.
		if other.OccurredAt != event.OccurredAt || !other.IsDenial() {
			return false
		}
		return followsAny || (!d.isImported && other.ID() == event.ID())
	})
}

// dateReplay marks an event without a time of its own. It also finds the original of an event where
// the subject's own history doesn't show it.
//
// It reports whether events with the same evidence now apply from an earlier time.
func (d *eventDater) dateReplay() (isEarlier bool) {
	txn, key, s, event := d.txn, d.key, d.subject, d.event
	event.Stamped = event.Stamped || d.sentAt == 0

	// An event with a date of its own may have been sent before, when that date was still ahead.
	// Only an event that may allow something could undo an opt-out by looking newer. The releases
	// that recorded replays didn't look for such an original.
	if !event.Stamped && event.MayAllow() && !recordsReplays(txn.rules) {
		d.dateReplayOfFutureEvent()
	}

	// The rest is for an event without a time whose original may be under a linked id.
	if !event.Stamped || !event.IsReplayable() || s.links == nil {
		return false
	}

	// Anna consents under her address, and opts out. The CRM then sends the same consent under her
	// customer number, without a time. It applies from its first time, so the opt-out still wins.
	for _, submission := range event.SplitByPermission() {
		first := d.firstOfPerson(&submission)
		noted := txn.erasedAt(key, s)(&submission)

		// The earlier time is kept as a hash, as for erased evidence, so each later fold finds it.
		// If the subject has noted that time or an earlier one, its replays don't move.
		if first < submission.OccurredAt && (noted == 0 || first < noted) {
			s.keepEvidence(txn.state.pseudonyms.hashForm(key, &submission), first, txn.recordedAt)
			isEarlier = true
		}
	}
	return isEarlier
}

// dateReplayOfFutureEvent gives an event that was first sent with a date in the future the time
// that it got then. On Monday the CRM sends Anna's consent with Friday's date, and it applies from
// Monday. On Tuesday she opts out. On Saturday the same event would look newer than her opt-out.
func (d *eventDater) dateReplayOfFutureEvent() {
	txn, key, s, event := d.txn, d.key, d.subject, d.event

	// The reference stands for the whole event as it was sent. A caller's reference can't equal it,
	// because that is text.
	asSent := *event
	asSent.OccurredAt = d.sentAt
	id := asSent.ID()
	asSent.Evidence.Reference = "\xff" + string(id[:])

	// A replay gets the time that was noted for its original. An original is noted only if the
	// store has replaced its date. Otherwise a replay has the same time anyway.
	if first := txn.erasedAt(key, s)(&asSent); first != 0 {
		event.OccurredAt = first
		event.Stamped = true
	} else if isAhead := event.OccurredAt != d.sentAt; isAhead {
		hash := txn.state.pseudonyms.hashEvidence(key, &asSent)
		s.keepEvidence(hash, event.OccurredAt, txn.recordedAt)
	}
}

// firstOfPerson returns the first time at which another id of the subject's group got a submission,
// or the submission's own time if that is earlier.
func (d *eventDater) firstOfPerson(event *consent.Event) consent.Time {
	txn, s := d.txn, d.subject

	// Consents and confirmations are dated when the served record is merged: see
	// consent.LinkedID.Served.
	needsHistory := event.Kind != consent.Granted && event.Kind != consent.Confirmed

	first := event.OccurredAt
	for i, other := range othersInGroup(txn, s) {
		key := s.links.others[i].Key
		if needsHistory {
			txn.loadHistory(key, other)
			for j := range other.history {
				if original := other.history[j].event; event.IsReplayOf(original) {
					first = min(first, original.OccurredAt)
				}
			}
		}

		if erased := txn.erasedAt(key, other)(event); erased != 0 {
			first = min(first, erased)
		}
	}
	return first
}

// makeDistinctFromRetracted changes the time of a blocking event until it equals no retracted
// event. Otherwise the old retraction would take back the new event too.
func makeDistinctFromRetracted(blocking *consent.Event, history []consent.Event) {
	retracted := map[consent.EventID]bool{}
	for i, by := range consent.Retractions(history) {
		if by >= 0 && history[i].Kind == blocking.Kind {
			retracted[history[i].ID()] = true
		}
	}

	for len(retracted) > 0 && retracted[blocking.ID()] {
		blocking.OccurredAt++
	}
}
