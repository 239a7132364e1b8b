package store

import (
	"slices"

	"github.com/consentd/consentd/consent"
)

// withCorrectedClocks applies the clock skew correction that neither side could make, because one
// had the consent and the other the opt-out. sent is the source's history.
//
// Anna consents at 12:00 at one side. At 12:01, she unsubscribes at the other, through a system
// whose clock reads 11:59. A single server would have moved the opt-out to 12:00. Answers under
// linked ids need no help, because the records compare them: see consent.Record.WithSlowClock.
func withCorrectedClocks(
	txn *entryTxn, subject Key, survivors []consent.Survivor, sent []storedEvent,
) []consent.Survivor {
	kept := survivors[:0]
	for _, survivor := range survivors {
		theirs := sent[survivor.Of]
		theirs.event = &survivor.Event

		switch {
		case theirs.event.Live:
			moveToConsents(txn, subject, &theirs)
		case isConsent(theirs.event):
			removeCanceled(txn, subject, &theirs)
			if len(theirs.event.Scope.Permissions) == 0 {
				continue
			}
		}
		kept = append(kept, survivor)
	}
	return kept
}

// moveToConsents moves an opt-out of the source to the last of the cluster's consents that it
// cancels.
func moveToConsents(txn *entryTxn, subject Key, optOut *storedEvent) {
	event := optOut.event
	sentAt := event.SentAt()

	eachEventWithinSkew(txn, subject, event.OccurredAt, func(ours *storedEvent) {
		if cancelsDespiteClock(optOut, ours) {
			event.OccurredAt, event.MovedBy = ours.at, ours.at-sentAt
		}
	})
}

// removeCanceled removes the permissions that the cluster's opt-outs cancel from a consent of the
// source. Moving those opt-outs instead would change their ids, which retractions refer to.
func removeCanceled(txn *entryTxn, subject Key, given *storedEvent) {
	scope := &given.event.Scope
	from := max(given.at, consent.MaxClockSkew) - consent.MaxClockSkew

	eachEventWithinSkew(txn, subject, from, func(ours *storedEvent) {
		if cancelsDespiteClock(ours, given) && !isRetractedIn(txn, subject, ours.event) {
			others := slices.Clone(scope.Permissions)
			scope.Permissions = slices.DeleteFunc(others, ours.event.Covers)
		}
	})
}

// eachEventWithinSkew visits the cluster's events from the given time until MaxClockSkew later.
func eachEventWithinSkew(txn *entryTxn, subject Key, from consent.Time, visit func(*storedEvent)) {
	txn.eachEventFrom(subject, from, nil, func(stored storedEvent) error {
		if stored.at > from+consent.MaxClockSkew {
			return errStop
		}
		visit(&stored)
		return nil
	})
}

// cancelsDespiteClock reports whether an opt-out is dated before a consent, but would have been
// moved to its time if one server had received both: see consent.Event.CorrectClockSkew.
func cancelsDespiteClock(optOut, given *storedEvent) bool {
	asSent := *optOut.event
	asSent.OccurredAt = asSent.SentAt()

	isDatedJustBefore := optOut.event.OccurredAt < given.at && asSent.MayFollowInStream(given.event)
	arrivedLater := given.recordedAt < optOut.recordedAt

	// A live import may deliver its rows late.
	arrivedInTime := optOut.recordedAt <= given.at+consent.MaxClockSkew || optOut.importedBy() != 0
	return asSent.Live && isDatedJustBefore && arrivedLater && arrivedInTime
}

// isRetractedIn reports whether the cluster has retracted one of a subject's events.
func isRetractedIn(txn *entryTxn, subject Key, event *consent.Event) bool {
	events := []consent.Event{*event}
	isRetraction := func(kind consent.EventKind) bool { return kind == consent.Retracted }
	txn.eachEventFrom(subject, 0, isRetraction, func(stored storedEvent) error {
		events = append(events, *stored.event)
		return nil
	})

	retractedBy := consent.Retractions(events)
	return len(retractedBy) > 0 && retractedBy[0] >= 0
}
