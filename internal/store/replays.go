package store

import (
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
)

// Attributes, links and privacy signal opt-outs are stored as sent, even if they are replays. Each
// replay replaces the previous one, so a history contains only the original and the newest replay.
// README.md explains why replays aren't dropped on arrival.

// replayPruner keeps resent events from growing a subject's history, by removing the previous
// resent copy when a new one is added.
type replayPruner struct {
	txn     *entryTxn
	key     Key
	subject *pendingSubject
	added   storedEvent // the event that was just added to the history
}

// prune removes the earlier replay, if there is one.
func (p *replayPruner) prune(foldCtx rules.FoldContext) {
	switch isRenewal := p.added.event.IsDenial() && p.added.event.Replaces != 0; {
	case isRenewal:
		p.replaceRenewedOptOut()
	case p.mayReplaceReplay():
		p.replaceReplay(foldCtx)
	}
}

// replaceRenewedOptOut removes the earlier renewals of a repeated opt-out, so that only the first
// and the newest copy are kept. For example, a browser sends Global Privacy Control with every page
// view. Each repeat ("renewal") is written, because it must override all earlier consents.
//
// Event.Replaces names the newest copy that the server has seen. Two tabs may have renewed that
// copy at once, so the search continues from there.
func (p *replayPruner) replaceRenewedOptOut() {
	renewal := p.added.event
	var renewals []storedEvent
	from := min(renewal.Replaces, p.added.at) // a tie may have moved that copy past this one
	for h := range p.txn.search(p.key, keyOfRenewal(renewal), from, event.MaxTime+1) {
		isSame := h.event.Objection == renewal.Objection &&
			slices.Equal(h.event.Scope.Permissions, renewal.Scope.Permissions)
		if isSame && len(h.recordings) == 0 {
			renewals = append(renewals, *h.storedEvent)
		}
	}

	newest := p.added.at
	if p.txn.predatesCorrections() {
		renewals = onlyNamedRenewal(renewals, renewal)
	} else {
		for i := range renewals {
			newest = max(newest, renewals[i].at)
		}
	}
	for i := range renewals {
		if renewals[i].at < newest {
			p.removeRenewal(&renewals[i], newest)
		}
	}
}

// removeRenewal removes a renewal that a later one at the given time repeats, unless it is needed.
func (p *replayPruner) removeRenewal(previous *storedEvent, renewedAt consent.Time) {
	txn, key, s := p.txn, p.key, p.subject

	// Keep the previous copy if an id has been unlinked since, because the new copy doesn't apply
	// to that id.
	endedSince := func(l link) bool { return previous.at <= l.Until && l.Until < renewedAt }
	if s.links != nil && slices.ContainsFunc(s.links.others, endedSince) {
		return
	}

	// Keep the previous copy if another event, such as a retraction, may depend on it. Search from
	// the time of the still earlier opt-out that it repeated.
	for range txn.search(key, interruptionKey, previous.event.Replaces, event.MaxTime+1) {
		return
	}
	s.removeReplay(previous)
}

// mayReplaceReplay reports whether the added event could make an earlier resent copy redundant. It
// is a precheck that reads nothing from the ledger.
func (p *replayPruner) mayReplaceReplay() bool {
	s, added := p.subject, &p.added

	// A new subject has no earlier copy in the ledger, so its history isn't searched.
	isNewSubject := len(s.before) == 0

	// Don't prune for commands from before version.OldestFold. Those versions kept every replay,
	// so a retraction later in the log may refer to any of them.
	if p.txn.isOutdated() {
		return false
	}

	// An event that is older than the record's newest event replaces an earlier copy only if it is
	// a link, not if it sets attributes.
	hasLateAttributes := added.at < s.record.Newest() && added.event.Kind != event.Linked

	return added.event.CanBeReplaced() && !isNewSubject && !hasLateAttributes
}

// replaceReplay removes the previous replay of the added link or attributes, but keeps the
// original. This stops nightly syncs and per-login links from growing the history.
func (p *replayPruner) replaceReplay(foldCtx rules.FoldContext) {
	txn, key, s, added := p.txn, p.key, p.subject, &p.added

	// Skip very long histories, which are too slow to search. If the history is loaded, s.run.read
	// gives its length without a ledger scan. len(s.history) would be too low, because it omits
	// repeated blocking events.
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
		// see internal/rules/fold_links.go.
		if added.event.Kind == event.Linked {
			added.event.Replaces = previous.at
		}

		// Credit the writes that sent the removed copy to the first copy. Otherwise, undoing the
		// import that wrote the first copy would delete an event that other writes also sent.
		s.addRecordings(first, previous.recordings...)
		s.removeReplay(previous)
		return
	}
}

// sinceLastUnlink drops the events before the last unlink that precedes the added event, because a
// link made after an unlink doesn't replace one made before it. A history with a retraction is
// returned unchanged.
func sinceLastUnlink(history []storedEvent, added *storedEvent) []storedEvent {
	var unlinkedAt consent.Time
	for i := range history {
		switch h := &history[i]; {
		case h.event.Kind == event.Retracted:
			return history
		case h.event.Kind == event.Unlinked && h.at < added.at:
			unlinkedAt = max(unlinkedAt, h.at)
		}
	}
	return slices.DeleteFunc(history, func(h storedEvent) bool { return h.at < unlinkedAt })
}

// isNeededRefusal reports whether history[index] is a guardian's refusal that must be kept because
// its timestamp matters, although it repeats history[before].
func (p *replayPruner) isNeededRefusal(
	history []storedEvent, before, index int, foldCtx rules.FoldContext,
) bool {
	txn, s := p.txn, p.subject
	refusal := history[index]
	if answer := refusal.event.Attributes.GuardianAuthorised; answer == nil || *answer {
		return false
	}

	// Keep the refusal if removing it would change the record. For example, the record may store
	// the time of the last refusal before the child came of age.
	with := rules.FoldHistory(txn.plainEvents(history), foldCtx)
	others := slices.Delete(slices.Clone(history), index, index+1)
	if !with.EqualFacts(rules.FoldHistory(txn.plainEvents(others), foldCtx)) {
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
		attributes := txn.historyOf(l.Key, txn.subject(l.Key), event.AttributesSet)
		return slices.ContainsFunc(attributes, isEnded)
	})
}
