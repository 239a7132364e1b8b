package store

import (
	"slices"

	"github.com/consentd/consentd/consent"
)

// Attributes, links and the opt-outs of signals are stored as they were sent, even if they are
// replays. Each replay then replaces the replay before it, so a history has only the original and
// the newest replay. DESIGN.md says why a replay isn't dropped on arrival.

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

// replaceRenewedOptOut removes the opt-out that an added opt-out renews, if that was a renewal
// itself. A browser sends Global Privacy Control with every page view, and each view has to end the
// consents so far. The history keeps the first and the newest of such a run.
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

	// A link that has ended since shares the previous renewal, but not the added one.
	endedSince := func(l link) bool { return previous.at <= l.Until && l.Until < added.at }
	if s.links != nil && slices.ContainsFunc(s.links.others, endedSince) {
		return
	}

	// Without the previous renewal, another event since the opt-out before it might mean something
	// else. A retraction may name the previous renewal, or the opt-out that takes its place.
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

	// Outdated rules kept each replay, so a retraction in the same log may name any of them.
	if p.txn.isOutdated() {
		return false
	}

	// Late attributes are left alone. A link may replace a replay although other events are newer.
	hasLateAttributes := added.at < s.record.Newest() && added.event.Kind != consent.Linked

	return added.event.CanBeReplaced() && !isNewSubject && !hasLateAttributes
}

// replaceReplay removes the previous replay of the added link or attributes. The original stays. So
// a nightly sync and a link at each login don't grow the history.
func (p *replayPruner) replaceReplay(foldCtx consent.FoldContext) {
	txn, key, s, added := p.txn, p.key, p.subject, &p.added

	// In a very long history, the search would take too long. Loading a history has counted its
	// events already, so a short history that is loaded needs no further scan of the ledger. The
	// count is in run.read, because s.history lacks the middle of each run of blocking events.
	isShort := s.loaded && s.run.read < MaxUntestedEvents
	if !isShort && txn.isVeryLong(key) {
		return
	}

	// A replay can go only between the original and the new event, which makes three.
	history := sinceLastUnlink(txn.historyOf(key, s, added.event.InterruptingKinds()...), added)
	if len(history) < 3 {
		return
	}

	run := foldCtx.ReplacedBy(txn.plainEvents(history))
	for i := len(run) - 1; i > 0; i-- {
		first, previous := &history[run[0]], &history[run[i]]

		// An import may be undone, so an imported event and a lasting event don't replace each
		// other.
		isAsLasting := (previous.importedBy() == 0) == (added.importedBy() == 0)

		// The original may have arrived late. A replay that was recorded before it has decided the
		// answers in between, so past answers need that replay.
		hasDecidedPast := previous.recordedAt < first.recordedAt
		if !isAsLasting || hasDecidedPast {
			continue
		}
		if p.isNeededRefusal(history, run[i-1], run[i], foldCtx) {
			return
		}

		// If the new link is retracted, the removed link has to apply again: see
		// consent/fold_links.go.
		if added.event.Kind == consent.Linked {
			added.event.Replaces = previous.at
		}

		// The original has to stay as long as the replay would, whichever imports are undone.
		s.recordAgain(first, previous.recordings...)
		s.removeReplay(previous)
		return
	}
}

// sinceLastUnlink returns the part of a history in which an added event may have replays to
// replace. An unlink ends each run of links. A retraction has to be found at any time.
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

// isNeededRefusal reports whether the replay at an index of a history is a guardian's refusal whose
// own time matters, given the index of the equal event before it.
func (p *replayPruner) isNeededRefusal(
	history []storedEvent, before, index int, foldCtx consent.FoldContext,
) bool {
	txn, s := p.txn, p.subject
	refusal := history[index]
	if answer := refusal.event.Attributes.GuardianAuthorised; answer == nil || *answer {
		return false
	}

	// The refusal is needed if the record differs without it. For example, the record may have the
	// time of the last refusal before the child came of age.
	with := consent.FoldHistory(txn.plainEvents(history), foldCtx)
	others := slices.Delete(slices.Clone(history), index, index+1)
	if !with.EqualFacts(consent.FoldHistory(txn.plainEvents(others), foldCtx)) {
		return true
	}

	// The guardian may have authorised under a linked id since the refusal before. This refusal has
	// then ended that authorisation.
	isEnded := func(h storedEvent) bool {
		answer := h.event.Attributes.GuardianAuthorised
		isAuthorisation := answer != nil && *answer
		isBetweenReplays := history[before].at <= h.at && h.at <= refusal.at
		return isAuthorisation && isBetweenReplays
	}
	return s.links != nil && slices.ContainsFunc(s.links.others, func(l link) bool {
		attributes := txn.historyOf(l.Key, txn.subject(l.Key), consent.AttributesSet)
		return slices.ContainsFunc(attributes, isEnded)
	})
}
