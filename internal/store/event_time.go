package store

import (
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
)

// An event normally applies from the caller's timestamp. The store assigns a timestamp if that one
// is missing or invalid, and may also adjust a valid one: see correctSlowClock and
// dateReplayOfFutureEvent. The goal is that no earlier consent overrides an opt-out, and no replay
// looks newer than its original.

// eventDater sets the time from which one event of a write applies.
type eventDater struct {
	txn     *entryTxn
	key     Key
	subject *pendingSubject

	event      *event.Event
	sentAt     consent.Time // the caller's timestamp after any correction, or 0
	isImported bool
	keepsTime  bool // the timestamp isn't corrected for a slow clock
}

// date sets the event's time. names is the tenant's name table.
func (d *eventDater) date(names *event.Names) {
	ev := d.event
	blocksFromArrival := ev.OccurredAt == 0 && ev.IsDenial()

	// Clear MovedBy, which a live import may have set, if setTime replaces the timestamp.
	movedTo := ev.OccurredAt
	d.setTime()
	if ev.OccurredAt != movedTo {
		ev.MovedBy = 0
	}

	if !d.keepsTime {
		d.correctSlowClock(names)
	}

	// Break timestamp ties where needed, but only for a blocking event that was sent without a
	// timestamp. Moving it later is safe because it denies at least as much, whereas a moved
	// consent could override an opt-out.
	if blocksFromArrival && d.needsLaterTime() {
		ev.OccurredAt = d.subject.record.Newest() + 1
	}
}

// setTime ensures that the event has a valid timestamp. An event without one is placed after all
// events that earlier log entries recorded for the subject and its linked ids.
func (d *eventDater) setTime() {
	txn, s, ev := d.txn, d.subject, d.event
	now := txn.now

	// Pick a time after the newest event of the subject and its linked ids, which a fast clock may
	// have dated ahead of the cluster time. This isn't needed if the log entry carries no cluster
	// time: txn.now is then the entry's own timestamp, which is later than all events.
	if txn.clocked && (ev.OccurredAt < event.MinTime || ev.OccurredAt > now) {
		ev.OccurredAt = 0
		now = max(now, s.before.Newest()+1)
		for _, other := range othersInGroup(txn, s) {
			now = max(now, other.before.Newest()+1)
		}
	}
	*ev = ev.Clamped(now)
}

// correctSlowClock advances an opt-out to the time of a consent that it may really have followed,
// including consents under linked ids. For example, Anna consents at 12:00:05 and immediately
// unsubscribes through a system whose clock reads 12:00:01.
func (d *eventDater) correctSlowClock(names *event.Names) {
	txn, s, ev := d.txn, d.subject, d.event
	if !ev.IsDenial() {
		return
	}

	corrected := rules.CorrectClockSkew(*ev, s.record, names, txn.now).OccurredAt
	for _, other := range othersInGroup(txn, s) {
		moved := rules.CorrectClockSkew(*ev, other.record, names, txn.now)
		corrected = max(corrected, moved.OccurredAt)
	}

	// MovedBy preserves the caller's original timestamp.
	if ev.MayHaveSlowClock(txn.now) {
		ev.Live = true
		ev.MovedBy = corrected - ev.OccurredAt
	}
	ev.OccurredAt = corrected
}

// needsLaterTime reports whether a blocking event without a timestamp must be moved after another
// blocking event of this entry with the same time.
//
// Identical events need different times, because they would otherwise share an event id, and one
// retraction would cancel both. In a long history, distinct events get different times too, as an
// optimization: an event that sorts last can be applied without rereading the history.
func (d *eventDater) needsLaterTime() bool {
	s, ev := d.subject, d.event

	// Estimate the cost of rebuilding the record from its history. Each event in this log entry
	// counts tenfold, because each may trigger a rebuild. Skip counting the stored events if the
	// threshold is already reached, or the entry has no other events for the subject.
	weight := 10 * len(s.changes)
	if isRenewedObjection(ev) && !d.txn.predatesCorrections() {
		weight = 0 // see isPlainRenewal
	}
	if weight > 0 && weight < countedFrom {
		weight += d.txn.countEvents(d.key, countedFrom)
	}

	// An event with Undated set requires reading the history even if it sorts last, so a later time
	// would save nothing.
	followsAny := !ev.Undated && weight >= countedFrom

	return slices.ContainsFunc(s.changes, func(change eventChange) bool {
		other := change.event.event

		// At equal timestamps, blocking events are already folded after non-blocking ones.
		if other.OccurredAt != ev.OccurredAt {
			return false
		}
		if followsAny {
			return other.IsDenial()
		}

		// A signal has many objections, so hash only those of the same permissions.
		mayBeEqual := !d.isImported && slices.Equal(other.Scope.Permissions, ev.Scope.Permissions)
		return mayBeEqual && other.ID() == ev.ID()
	})
}

// dateReplay sets Event.Stamped if the event was sent without a timestamp. It also backdates
// replays that the subject's own history doesn't reveal: those of a future-dated event, and those
// of an event under a linked id.
//
// It reports whether it found and stored an earlier time from a linked id. That time also applies
// to the subject's other events with the same evidence.
func (d *eventDater) dateReplay() (isEarlier bool) {
	txn, key, s, ev := d.txn, d.key, d.subject, d.event
	ev.Stamped = ev.Stamped || d.sentAt == 0

	// The event may be a replay of one whose timestamp was in the future when it first arrived.
	// This matters only if it can grant a permission, and so override an opt-out. The earliest
	// releases didn't check for this: see recordsReplays.
	if !ev.Stamped && ev.MayAllow() && !recordsReplays(txn.rules) {
		d.dateReplayOfFutureEvent()
	}

	mayReplayLinked := (ev.Stamped || ev.Unique) && ev.IsReplayable() && s.links != nil
	if !mayReplayLinked {
		return false
	}

	// Example: Anna consents under her address, and opts out. The CRM then replays the consent
	// under her customer number, without a timestamp. The replay is backdated to the original, so
	// the opt-out still wins.
	for _, submission := range ev.SplitByPermission() {
		first := d.earliestInGroup(&submission)
		lookup := rules.LookupKeyOf(&submission)
		noted := txn.erasedAt(key, s)(lookup)

		// Store the earlier time under a hash of the evidence, as is done for erased events, so
		// that it is found whenever the record is rebuilt. Keep a stored time that is at least as
		// early.
		if first < submission.OccurredAt && (noted == 0 || first < noted) {
			s.keepEvidence(txn.state.pseudonyms.hashForm(key, lookup), first, txn.recordedAt)
			isEarlier = true
		}
	}
	return isEarlier
}

// dateReplayOfFutureEvent gives the replay of a future-dated event the timestamp that the store
// assigned to the original. For example, a consent sent on Monday with Friday's date applies from
// Monday. If it is replayed on Saturday, it must not override an opt-out from Tuesday.
func (d *eventDater) dateReplayOfFutureEvent() {
	txn, key, s, ev := d.txn, d.key, d.subject, d.event

	// Stored times are looked up by evidence, so build a synthetic reference from the id of the
	// event as the caller sent it. The prefix is invalid UTF-8, so it can't collide with a caller's
	// reference.
	asSent := *ev
	asSent.OccurredAt = d.sentAt
	id := asSent.ID()
	lookup := rules.LookupKeyOf(ev)
	lookup.Reference = "\xff" + string(id[:])

	// If a time is stored for this event, it is a replay, and gets that time. Otherwise store its
	// time for future replays, but only if it differs from the one that the caller sent. If it
	// doesn't, a replay already has the right time.
	if first := txn.erasedAt(key, s)(lookup); first != 0 {
		ev.OccurredAt = first
		ev.Stamped = true
	} else if isAhead := ev.OccurredAt != d.sentAt; isAhead {
		hash := txn.state.pseudonyms.hashEvidence(key, lookup)
		s.keepEvidence(hash, ev.OccurredAt, txn.recordedAt)
	}
}

// earliestInGroup returns the earliest time that the same event has under any of the subject's
// linked ids, or the event's own time if that is earlier.
func (d *eventDater) earliestInGroup(ev *event.Event) consent.Time {
	txn, s := d.txn, d.subject

	// Skip the history search for consents. Their replays are backdated later, when the linked ids'
	// records are merged: see rules.LinkedID.Served. A confirmation without a time doesn't need it
	// either, because after an opt-out it confirms only the consent with its reference.
	needsHistory := ev.Kind != event.Granted && (ev.Kind != event.Confirmed || ev.Unique)

	first := ev.OccurredAt
	for i, other := range othersInGroup(txn, s) {
		key := s.links.others[i].Key
		if needsHistory {
			txn.loadHistory(key, other)
			for j := range other.history {
				if original := other.history[j].event; rules.IsReplayOf(ev, original) {
					first = min(first, original.OccurredAt)
				}
			}
		}

		if erased := txn.erasedAt(key, other)(rules.LookupKeyOf(ev)); erased != 0 {
			first = min(first, erased)
		}
	}
	return first
}

// makeDistinctFromRetracted changes the time of a blocking event until it equals no retracted
// event. Otherwise the old retraction would cancel the new event too.
func makeDistinctFromRetracted(blocking *event.Event, history []event.Event) {
	retracted := map[event.ID]bool{}
	for i, by := range rules.Retractions(history) {
		if by >= 0 && history[i].Kind == blocking.Kind {
			retracted[history[i].ID()] = true
		}
	}

	for len(retracted) > 0 && retracted[blocking.ID()] {
		blocking.OccurredAt++
	}
}
