package store

import (
	"slices"

	"github.com/consentd/consentd/consent"
)

// This file has all that the store knows about the meaning of commands and events of outdated
// rules: those before consent.OldestRules. They are found in the part of an old log that wasn't
// applied yet. The last release also writes by the first rules while it doesn't know the version of
// a member.
//
// Such a command is applied by the oldest rules that this version has. But it was acknowledged long
// ago, so each of its events is recorded, and keeps its EventID: a retraction may name it.

// isOutdated reports whether an older version applies the command with another result.
func (c *Command) isOutdated() bool {
	changesRecords := c.Write != nil || c.Import != nil || c.Restore != nil || c.Refold != nil
	return changesRecords && c.Rules < consent.OldestRules
}

// IsOutdatedEntry reports whether a store that applies a log entry becomes Deviating.
func IsOutdatedEntry(entry []byte) bool {
	d, _ := decodeEntry(entry, consent.NewestRules) // an invalid entry has no commands
	return slices.ContainsFunc(d.commands, func(c decodedCommand) bool { return c.isOutdated() })
}

// isOutdated reports whether the current command names outdated rules.
func (txn *entryTxn) isOutdated() bool { return txn.rules < consent.OldestRules }

// completeEvent adds to a new event what the rules of its command leave unsaid.
func (txn *entryTxn) completeEvent(k *KeyedEvent) {
	event := &k.Event
	if event.Kind == consent.Unlinked && len(event.Linked) == 0 {
		event.Linked = txn.idsOfUnlinked(k.Key)
	}
	if lacksStampedMark(event, txn.rules, txn.now) {
		event.Stamped = true
	}
}

// idsOfUnlinked returns the ids in a new Unlinked. Their number says which release's meaning the
// event has: see consent.Record.LinkPeriods.
func (txn *entryTxn) idsOfUnlinked(key Key) []Key {
	isKeptByRestore := txn.restoredAt != 0
	switch {
	case txn.rules < consent.FifthRules:
		return nil
	case txn.rules == consent.FifthRules, isKeptByRestore:
		return []Key{key}
	default:
		return []Key{key, key}
	}
}

// recordsCopies reports whether the current command records an event that is sent again. The first
// two releases recognized only equal times, and repeated lists.
func (txn *entryTxn) recordsCopies() bool { return txn.rules < consent.ThirdRules }

// foldOldCopy folds an event that only repeats an earlier one if its command recordsCopies, and
// reports whether it did.
func (txn *entryTxn) foldOldCopy(
	key Key, s *pendingSubject, event *consent.Event, foldCtx consent.FoldContext,
) bool {
	if !txn.recordsCopies() || event.OccurredAt <= s.record.ErasedAt() {
		return false
	}

	txn.loadHistory(key, s)
	id := event.ID()
	isRecorded := slices.ContainsFunc(s.history, func(h storedEvent) bool {
		// An undated event has the time of its list, so the same row in a later list equals it.
		earlier := *h.event
		if earlier.Undated && event.Undated {
			earlier.OccurredAt = event.OccurredAt
		}
		return earlier.ID() == id
	})
	if isRecorded || event.IsDenial() {
		return false
	}

	s.refold(append(txn.plainEvents(s.history), *event), foldCtx)
	return true
}

// longestDelivery is the time in milliseconds from a click to its arrival, with retries.
const longestDelivery = 10 * 1000

// lacksStampedMark reports whether an event is a consent or a sale without a time of its own, which
// the first two releases didn't mark. Such an event has the time of its arrival, or the time of the
// click shortly before.
func lacksStampedMark(event *consent.Event, writtenBy consent.Rules, arrival consent.Time) bool {
	if writtenBy >= consent.ThirdRules {
		return false
	}
	isConsent := event.Kind == consent.Granted && !event.IsDenial()
	isSale := event.Attributes.AddressFromSale != nil
	return (isConsent || isSale) && event.OccurredAt+longestDelivery >= arrival
}

// markStamped adds a missing mark to an event in the subject's history.
func (s *pendingSubject) markStamped(h *storedEvent) {
	if lacksStampedMark(h.event, s.record.FoldedBy(), h.stamp) {
		h.event.Stamped = true
		s.changes = append(s.changes, eventChange{event: *h})
	}
}
