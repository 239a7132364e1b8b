package store

import (
	"slices"

	"github.com/consentd/consentd/consent"
)

// Attributes, links and privacy signal opt-outs are stored as sent, even if they are replays. Each
// replay replaces the previous one, so a history contains only the original and the newest replay.
// DESIGN.md explains why replays aren't dropped on arrival.

// replayPruner removes the earlier replay that a new event of a subject makes unnecessary.
type replayPruner struct {
	txn     *entryTxn
	key     Key
	subject *pendingSubject
	added   storedEvent // the event that was just added to the history
}

// prune removes the earlier replay, if there is one.
func (p *replayPruner) prune(foldCtx consent.FoldContext) {
	switch isRenewal := p.added.event.IsDenial() && p.added.event.Replaces != 0; {
	case isRenewal:
		p.replaceRenewedOptOut()
	case p.mayReplaceReplay():
		p.replaceReplay(foldCtx)
	}
}

// replaceRenewedOptOut removes the previous renewal of the opt-out that the new event renews. A
// browser sends Global Privacy Control with every page view, and each signal must override all
// earlier consents. Only the first and last events of such a run are kept.
func (p *replayPruner) replaceRenewedOptOut() {
	txn, key, s, added := p.txn, p.key, p.subject, &p.added
	renewal := added.event
	candidates := txn.eventsAt(key, s.changes, renewal.Replaces)
	i := slices.IndexFunc(candidates, func(h storedEvent) bool {
		isSame := h.event.Kind == renewal.Kind && h.event.Objection == renewal.Objection &&
			h.event.Evidence.Reference == renewal.Evidence.Reference &&
			slices.Equal(h.event.Scope.Permissions, renewal.Scope.Permissions)
		isEarlierRenewal := h.event.Replaces != 0 && h.at < added.at
		return isSame && isEarlierRenewal && len(h.recordings) == 0
	})
	if i < 0 {
		return
	}
	previous := &candidates[i]

	// Keep the previous renewal if an id was unlinked between the two, because the new renewal
	// doesn't apply to that id.
	endedSince := func(l link) bool { return previous.at <= l.Until && l.Until < added.at }
	if s.links != nil && slices.ContainsFunc(s.links.others, endedSince) {
		return
	}

	// Keep the previous renewal if another event may depend on it. Look for such events, for
	// example retractions, starting at the opt-out that it renewed.
	isInterrupted := false
	interrupts := func(kind consent.EventKind) bool {
		isRoutine := kind == consent.Linked || kind == consent.Used || kind == consent.AttributesSet
		return !isRoutine && !kind.IsDenial()
	}
	txn.eachEventAfterChanges(key, previous.event.Replaces, interrupts, func(*storedEvent) bool {
		isInterrupted = true
		return false
	})
	if !isInterrupted {
		s.removeReplay(previous)
	}
}

// mayReplaceReplay reports whether the added event may take the place of an earlier replay. It
// reads nothing from the ledger.
func (p *replayPruner) mayReplaceReplay() bool {
	s, added := p.subject, &p.added

	// A new subject has no original in the ledger, so its history isn't searched.
	isNewSubject := len(s.before) == 0

	// Outdated rules kept every replay, so a retraction in the same log may refer to any of them.
	if p.txn.isOutdated() {
		return false
	}

	// Out-of-order attributes never replace a replay, but out-of-order links may.
	hasLateAttributes := added.at < s.record.Newest() && added.event.Kind != consent.Linked

	return added.event.CanBeReplaced() && !isNewSubject && !hasLateAttributes
}

// replaceReplay removes the previous replay of the added link or attributes, but keeps the
// original. This stops nightly syncs and per-login links from growing the history.
func (p *replayPruner) replaceReplay(foldCtx consent.FoldContext) {
	txn, key, s, added := p.txn, p.key, p.subject, &p.added

	// Skip very long histories, which are too slow to search. For a loaded history, use run.read
	// instead of scanning the ledger. len(s.history) would be too low, because it omits repeated
	// blocking events.
	isShort := s.loaded && s.run.read < MaxUntestedEvents
	if !isShort && txn.isVeryLong(key) {
		return
	}

	// Pruning needs three events: the original, a replay and the new event.
	history := sinceLastUnlink(txn.historyOf(key, s, added.event.InterruptingKinds()...), added)
	if len(history) < 3 {
		return
	}

	run := foldCtx.ReplacedBy(txn.plainEvents(history))
	for i := len(run) - 1; i > 0; i-- {
		first, previous := &history[run[0]], &history[run[i]]

		// An import may be undone, so imported and permanent events don't replace each other.
		hasSameLifetime := (previous.importedBy() == 0) == (added.importedBy() == 0)

		// Keep a replay that arrived before its original. Decisions were based on it until the
		// original arrived, so point-in-time checks depend on it.
		hasDecidedPast := previous.recordedAt < first.recordedAt
		if !hasSameLifetime || hasDecidedPast {
			continue
		}
		if p.isNeededRefusal(history, run[i-1], run[i], foldCtx) {
			return
		}

		// Record which link was replaced, so that it applies again if the new link is retracted:
		// see consent/fold_links.go.
		if added.event.Kind == consent.Linked {
			added.event.Replaces = previous.at
		}

		// Move the replay's recordings to the original, so that undoing the original's import
		// doesn't remove the event.
		s.addRecordings(first, previous.recordings...)
		s.removeReplay(previous)
		return
	}
}

// sinceLastUnlink trims history to start at the last unlink before the added event, because a link
// replaces earlier replays only back to an unlink. A history with a retraction isn't trimmed.
func sinceLastUnlink(history []storedEvent, added *storedEvent) []storedEvent {
	var unlinkedAt consent.Time
	for i := range history {
		switch h := &history[i]; {
		case h.event.Kind == consent.Retracted:
			return history
		case h.event.Kind == consent.Unlinked && h.at < added.at:
			unlinkedAt = max(unlinkedAt, h.at)
		}
	}
	return slices.DeleteFunc(history, func(h storedEvent) bool { return h.at < unlinkedAt })
}

// isNeededRefusal reports whether history[index] is a replay of a guardian's refusal that can't be
// pruned, because its timestamp matters. history[before] is the previous identical event.
func (p *replayPruner) isNeededRefusal(
	history []storedEvent, before, index int, foldCtx consent.FoldContext,
) bool {
	txn, s := p.txn, p.subject
	refusal := history[index]
	if answer := refusal.event.Attributes.GuardianAuthorised; answer == nil || *answer {
		return false
	}

	// Keep the refusal if removing it would change the record. For example, the record may store
	// the time of the last refusal before the child came of age.
	with := consent.FoldHistory(txn.plainEvents(history), foldCtx)
	others := slices.Delete(slices.Clone(history), index, index+1)
	if !with.EqualFacts(consent.FoldHistory(txn.plainEvents(others), foldCtx)) {
		return true
	}

	// Also keep the refusal if it revokes an authorization that the guardian gave under a linked id
	// since the previous refusal.
	isEnded := func(h storedEvent) bool {
		answer := h.event.Attributes.GuardianAuthorised
		isAuthorization := answer != nil && *answer
		isBetweenReplays := history[before].at <= h.at && h.at <= refusal.at
		return isAuthorization && isBetweenReplays
	}
	return s.links != nil && slices.ContainsFunc(s.links.others, func(l link) bool {
		attributes := txn.historyOf(l.Key, txn.subject(l.Key), consent.AttributesSet)
		return slices.ContainsFunc(attributes, isEnded)
	})
}
