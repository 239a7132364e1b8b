package store

import (
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/version"
)

// Rules before version.OldestFold are outdated. This file handles the semantics of their commands
// and events. Such commands come from the unapplied tail of an old log, or from an older release
// that falls back to its oldest rules while a member's version is unknown.
//
// A command with outdated rules is applied under version.OldestFold instead. The old release has
// already acknowledged it, so each event must be stored with the event.ID that it had there, which
// a retraction may refer to.

// outdatedRestoreTimeout replaces restoreTimeout under outdated rules. Those releases resumed
// accepting writes after this timeout, so a longer one would reject writes that they accepted.
const outdatedRestoreTimeout = 5_000

// isOutdated reports whether an older version would apply the command differently. Only commands
// that fold events are affected by the rules version.
func (c *Command) isOutdated() bool {
	changesRecords := c.Write != nil || c.Import != nil || c.Restore != nil || c.Refold != nil
	return changesRecords && c.Rules < version.OldestFold
}

// IsOutdatedEntry reports whether a log entry has a command that an older release would apply
// differently. Applying such an entry sets the store's Agreement to Deviating.
func IsOutdatedEntry(entry []byte) bool {
	// Ignore the error: an invalid entry yields no commands here, and Apply reports it.
	decoded, _ := decodeEntry(entry, version.NewestRules)
	return slices.ContainsFunc(decoded.commands, func(command decodedCommand) bool {
		return command.isOutdated()
	})
}

// isOutdated reports whether the current command uses outdated rules.
func (txn *entryTxn) isOutdated() bool { return txn.rules < version.OldestFold }

// completeEvent sets the fields of a new event that depend on its command's rules. A history
// doesn't store the rules version, so the event itself must encode its semantics for later folds.
func completeEvent(txn *entryTxn, keyed *KeyedEvent, isRestored bool) {
	ev := &keyed.Event

	// An Unlinked event encodes its mode in the Linked field. Fill it in unless it is already set.
	if ev.Kind == event.Unlinked && len(ev.Linked) == 0 {
		ev.Linked = idsOfUnlinked(keyed.Key, txn.rules, isRestored)
	}
	if lacksStampedMark(ev, txn.rules, txn.now) {
		ev.Stamped = true
	}
}

// idsOfUnlinked returns the Linked field for a new Unlinked event. Unlinking behaves differently in
// different rules versions, and the field encodes which behavior applies: see event.UnlinkMode.
func idsOfUnlinked(key Key, writtenBy version.Rules, isRestored bool) []Key {
	switch {
	case writtenBy < version.StrictAttributeRules:
		return event.EncodeUnlinkMode(event.Dissolve, key)
	case writtenBy == version.StrictAttributeRules, isRestored:
		// A restored unlink without a mode comes from an older release, where unlinked ids shared
		// no events.
		return event.EncodeUnlinkMode(event.Leave, key)
	default:
		return event.EncodeUnlinkMode(event.LeaveAndShare, key)
	}
}

// recordsReplays reports whether the given rules store replays as new events. The first two
// releases detected a replay only if its timestamp matched, or if a list was imported again.
func recordsReplays(writtenBy version.Rules) bool { return writtenBy < version.ReplayTimeRules }

// recordsReplayOf is called for an event that this release would drop as a replay. It reports
// whether the release that wrote the command may have stored it anyway. Under outdated rules, that
// includes any proof without a timestamp, and any revocation of an opt-out with neither a timestamp
// nor a reference.
func recordsReplayOf(txn *entryTxn, ev *event.Event) bool {
	lacksTime := ev.Stamped || ev.Undated
	isProof := ev.Kind == event.EvidenceAdded
	isBareRevocation := ev.Kind != event.AttributesSet && len(ev.KindsToCompare()) > 0

	mayBeReplay := lacksTime && (isProof || isBareRevocation)
	return recordsReplays(txn.rules) || (txn.isOutdated() && mayBeReplay)
}

// foldOldReplay folds an event that the current rules would drop as a replay, but that the release
// that wrote the command would have recorded. It reports whether it folded the event.
func foldOldReplay(
	txn *entryTxn, key Key, subject *pendingSubject, ev *event.Event,
	foldCtx rules.FoldContext,
) bool {
	if !recordsReplayOf(txn, ev) {
		return false
	}
	// The old releases also dropped events that predate an erasure.
	if isErased := ev.OccurredAt <= subject.record.ErasedAt(); isErased {
		return false
	}

	// Never fold a blocking event here: the current rules drop one only if it is a duplicate, as
	// the old releases did. hasEqualEvent may not find its earlier copy, because loadHistory skips
	// repeated events: see replayRun.
	txn.loadHistory(key, subject)
	if hasEqualEvent(subject.history, ev) || ev.IsDenial() {
		return false
	}

	subject.refold(append(txn.plainEvents(subject.history), *ev), foldCtx)
	return true
}

// hasEqualEvent reports whether history contains ev, using the equality rule of the first two
// releases.
func hasEqualEvent(history []storedEvent, ev *event.Event) bool {
	id := ev.ID()
	return slices.ContainsFunc(history, func(stored storedEvent) bool {
		// An undated event gets its import's time, so compare undated events without their times.
		earlier := *stored.event
		if earlier.Undated && ev.Undated {
			earlier.OccurredAt = ev.OccurredAt
		}
		return earlier.ID() == id
	})
}

// longestDelivery is the longest expected delay between a user action and its event's arrival,
// including retries, in milliseconds.
const longestDelivery = 10 * 1000

// lacksStampedMark reports whether an event is a consent or sale that was sent without a timestamp
// to one of the first two releases. Later releases flag this with event.Event.Stamped. For the
// first two, it is inferred from an event time at or shortly before the event's arrival.
func lacksStampedMark(ev *event.Event, writtenBy version.Rules, arrival consent.Time) bool {
	if writtenBy >= version.ReplayTimeRules {
		return false
	}

	// A consent with an invalid method counts as a blocking event.
	isConsent := ev.Kind == event.Granted && !ev.IsDenial()
	isSale := ev.Attributes.AddressFromSale != nil
	isDatedOnArrival := ev.OccurredAt+longestDelivery >= arrival
	return (isConsent || isSale) && isDatedOnArrival
}

// markStamped sets the Stamped flag (sent without a timestamp) on a stored event if an old release
// omitted it. The flag is persisted, because it is inferred from the record's rules version, which
// the refold overwrites.
func (s *pendingSubject) markStamped(stored *storedEvent) {
	if lacksStampedMark(stored.event, s.record.FoldedBy(), stored.recordedAt) {
		stored.event.Stamped = true
		s.changes = append(s.changes, eventChange{event: *stored})
	}
}

// predatesCorrections reports whether the current command is from before the log corrected events.
// Such a command isn't outdated, and must have exactly the result that it had in its release. A
// replica that is upgraded after a crash may apply it again, while the others don't.
func (txn *entryTxn) predatesCorrections() bool { return txn.rules < version.CorrectionRules }

// predatesSyncCopies reports whether the current command has the rules of 0.14.0 or earlier ones.
func (txn *entryTxn) predatesSyncCopies() bool { return txn.rules < version.SyncCopyRules }

// onlyNamedRenewal returns the renewal that added names in Event.Replaces, if there is one. A
// command that predatesCorrections replaces no other.
func onlyNamedRenewal(renewals []storedEvent, added *event.Event) []storedEvent {
	i := slices.IndexFunc(renewals, func(h storedEvent) bool { return h.at == added.Replaces })
	if i < 0 {
		return nil
	}
	return renewals[i : i+1]
}
