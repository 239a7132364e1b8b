package store

import (
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
)

// A merge applies the clock skew correction that neither side could make, because one had the
// consent and the other the opt-out.
//
// Anna consents at 12:00 at one side. At 12:01, she unsubscribes at the other, through a system
// whose clock reads 11:59. A single server would have moved the opt-out to 12:00. Answers under
// linked ids need no help, because the records compare them: see rules.Record.WithSlowClock.

// moveSourceOptOuts moves each opt-out of the source to the last of the cluster's consents that it
// cancels. sent is the source's history.
func moveSourceOptOuts(
	txn *entryTxn, subject Key, survivors []rules.Survivor, sent []storedEvent,
) {
	for i := range survivors {
		theirs := sent[survivors[i].Of]
		theirs.event = &survivors[i].Event
		if !theirs.event.Live {
			continue
		}

		eachEventWithinSkew(txn, subject, theirs.event.OccurredAt, func(ours *storedEvent) {
			// An earlier merge may have moved the opt-out to a consent that is gone by now.
			moved := movedTo(*theirs.event, ours.at)
			wasMoved := ours.event.SentAt() == moved.SentAt() && ours.event.ID() == moved.ID()
			if wasMoved || cancelsDespiteClock(&theirs, ours) {
				*theirs.event = moved
			}
		})
	}
}

// movedClusterOptOuts returns a copy of each opt-out of the cluster that cancels a consent which
// only the source has. The copy has the time of that consent, so it also survives the consent's
// replay. The original has to stay, because retractions refer to its id, which includes its time.
func movedClusterOptOuts(
	txn *entryTxn, subject Key, consents []*storedEvent, inCluster map[event.ID]storedEvent,
) (copies []storedEvent) {
	// Only the last consent that an opt-out cancels matters.
	isDecided := map[eventPosition]bool{}
	for _, given := range slices.Backward(consents) {
		_, isKnown := inCluster[given.event.ID()]
		from := max(given.at, event.MaxClockSkew) - event.MaxClockSkew

		eachEventWithinSkew(txn, subject, from, func(ours *storedEvent) {
			if isDecided[ours.eventPosition] || !cancelsDespiteClock(ours, given) {
				return
			}
			isDecided[ours.eventPosition] = true

			if !isKnown && !isRetractedIn(txn, subject, ours.event) {
				copied := *ours
				copied.event = new(movedTo(*ours.event, given.at))
				copies = append(copies, copied)
			}
		})
	}
	return copies
}

// consentsIn returns the consents in history[first:end] that aren't retracted. plain has the events
// of the whole history.
func consentsIn(
	history []storedEvent, plain []event.Event, first, end int,
) (consents []*storedEvent) {
	retractedBy := rules.Retractions(plain)
	for i := first; i < end; i++ {
		isRetracted := i < len(retractedBy) && retractedBy[i] >= 0
		if isConsent(&plain[i]) && !isRetracted {
			consents = append(consents, &history[i])
		}
	}
	return consents
}

// movedTo returns an opt-out with a corrected time.
func movedTo(optOut event.Event, at consent.Time) event.Event {
	optOut.MovedBy = at - optOut.SentAt()
	optOut.OccurredAt = at
	return optOut
}

// eachEventWithinSkew visits the cluster's events from the given time until MaxClockSkew later.
func eachEventWithinSkew(txn *entryTxn, subject Key, from consent.Time, visit func(*storedEvent)) {
	txn.eachEventFrom(subject, from, nil, func(stored storedEvent) error {
		if stored.at > from+event.MaxClockSkew {
			return errStop
		}
		visit(&stored)
		return nil
	})
}

// cancelsDespiteClock reports whether an opt-out is dated before a consent, but would have been
// moved to its time if one server had received both: see rules.CorrectClockSkew.
func cancelsDespiteClock(optOut, given *storedEvent) bool {
	asSent := *optOut.event
	asSent.OccurredAt = asSent.SentAt()

	isDatedJustBefore := optOut.event.OccurredAt < given.at && asSent.MayFollowInStream(given.event)
	arrivedLater := given.recordedAt < optOut.recordedAt

	// A live import may deliver its rows late.
	arrivedInTime := optOut.recordedAt <= given.at+event.MaxClockSkew || optOut.importedBy() != 0
	return asSent.Live && isDatedJustBefore && arrivedLater && arrivedInTime
}

// isRetractedIn reports whether the cluster has retracted one of a subject's events.
func isRetractedIn(txn *entryTxn, subject Key, ev *event.Event) bool {
	events := []event.Event{*ev}
	isRetraction := func(kind event.Kind) bool { return kind == event.Retracted }
	txn.eachEventFrom(subject, 0, isRetraction, func(stored storedEvent) error {
		events = append(events, *stored.event)
		return nil
	})

	retractedBy := rules.Retractions(events)
	return len(retractedBy) > 0 && retractedBy[0] >= 0
}
