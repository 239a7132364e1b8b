package store

import (
	"cmp"
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
)

// This file has the corrections of events that repeat a reference, where the fold's own rule isn't
// enough: see event_corrections.go.

// firstUseUnderFormerName returns the time of an earlier consent with the event's reference under a
// former name of p, or zero. The fold compares references only within one name.
func (c *eventCorrector) firstUseUnderFormerName(p *policy.Permission) (first consent.Time) {
	ev := c.event
	until := ev.Clamped(event.MaxTime).OccurredAt - 1
	mayBeReplay := ev.Evidence.Reference != "" && (ev.OccurredAt == 0 || ev.MayBeReplay())
	if !mayBeReplay {
		return 0
	}

	for _, former := range p.Former {
		_, name := c.tenant.Names.Name(former.ID)
		part := *ev
		part.Scope.Permissions = []string{name}

		for _, key := range c.ids() {
			s := c.txn.subject(key)
			if s.record.MayHaveSubmitted(former.ID, ev.Evidence.Reference, until) {
				removedAt := c.txn.erasedAt(key, s)(rules.LookupKeyOf(&part))
				first = earliest(first, earliest(removedAt, c.firstUse(key, &part)))
			}
		}
	}

	if first > until {
		return 0
	}
	return first
}

// firstUse returns the time of an id's first stored event that part repeats, or zero.
func (c *eventCorrector) firstUse(key Key, part *event.Event) consent.Time {
	for use := range c.txn.search(key, keyOfUse(part), event.MinTime, event.MaxTime+1) {
		// The rules of 0.14.0 overlook a confirmation or a lifting event of an earlier entry.
		isOverlooked := c.txn.predatesSyncCopies() && part.Kind != event.Granted && use.change == 0
		if !isOverlooked {
			return use.at
		}
	}
	return 0
}

// repeatsEndedEvent reports whether a Unique event repeats one that a blocking event has ended. The
// fold would only backdate it. It would then grow the history with each sync, and would apply from
// its own time if the original were retracted.
func (c *eventCorrector) repeatsEndedEvent() bool {
	ev := c.event
	if !ev.Unique || ev.Stamped {
		return false
	}

	for _, part := range ev.SplitByPermission() {
		// The record doesn't show what a revocation has lifted, so any repeat of one counts.
		endedAt := ev.OccurredAt - 1
		if !ev.Kind.Lifts() {
			endedAt = c.blockedAfterPossibleUse(&part)
		}
		if endedAt == 0 || endedAt >= ev.OccurredAt {
			continue
		}

		isOriginal := func(key Key) bool { return c.hasValidUse(key, &part, endedAt) }
		if slices.ContainsFunc(c.ids(), isOriginal) {
			return true
		}
	}
	return false
}

// blockedAfterPossibleUse returns the time of the latest blocking event for a consent or a
// confirmation, or zero if the records show that its reference wasn't used before that.
func (c *eventCorrector) blockedAfterPossibleUse(part *event.Event) consent.Time {
	p := c.tenant.Policy.Permission(part.FirstPermission())
	if p == nil {
		return 0
	}

	at := c.person().BlockedAt(p, c.tenant.Names)
	mayHaveUsed := func(key Key) bool {
		return c.txn.subject(key).record.MayHaveSubmitted(p.ID, part.Evidence.Reference, at)
	}
	if at == 0 || !slices.ContainsFunc(c.ids(), mayHaveUsed) {
		return 0
	}
	return at
}

// maxSearched is the length of a history from which hasValidUse doesn't read it.
const maxSearched = 500

// hasValidUse reports whether an id has an event up to the given time that part repeats, and that
// isn't retracted. One that was removed counts too.
func (c *eventCorrector) hasValidUse(key Key, part *event.Event, until consent.Time) bool {
	s := c.txn.subject(key)
	if at := c.txn.erasedAt(key, s)(rules.LookupKeyOf(part)); at != 0 && at <= until {
		return true
	}

	// The fold backdates the events of a backfill or a long history anyway.
	if len(s.changes) > maxRecentEvents || c.txn.isTooLongToSearch(key, s) {
		return false
	}

	for use := range c.txn.search(key, keyOfUse(part), event.MinTime, until+1) {
		if !c.txn.retractedOf(key).has(use.event) {
			return true
		}
	}
	return false
}

// isTooLongToSearch reports whether the ledger has maxSearched or more of a subject's events.
func (txn *entryTxn) isTooLongToSearch(key Key, s *pendingSubject) bool {
	if !s.isCounted && s.counted < maxSearched {
		s.counted = txn.countEvents(key, maxSearched)
		s.isCounted = s.counted < maxSearched
	}
	return s.counted >= maxSearched
}

// correctsUndoneImport reports whether the event takes the place of one whose import was undone,
// for example because its times were misread. After an opt-out, the event remains a replay.
func (c *eventCorrector) correctsUndoneImport() bool {
	if !c.event.Unique || len(c.event.Scope.Permissions) == 0 {
		return false
	}

	storedTime := c.txn.erasedAt(c.key, c.subject)
	for _, part := range c.event.SplitByPermission() {
		undoneAt := storedTime(rules.LookupKeyOf(&part).UndoneKey())
		p := c.tenant.Policy.Permission(part.FirstPermission())
		if undoneAt == 0 || undoneAt >= part.OccurredAt || p == nil {
			return false
		}

		isBlocked := c.person().BlockedAt(p, c.tenant.Names) >= undoneAt
		isFirst := cmp.Or(c.firstUse(c.key, &part), part.OccurredAt) >= part.OccurredAt
		if isBlocked || !isFirst {
			return false
		}
	}
	return true
}

// acceptCorrections lets the stored events that correct a newly undone import apply from their own
// times, and reports whether there are any. The correct list is usually imported before the undo.
func acceptCorrections(txn *entryTxn, key Key, s *pendingSubject, t *policy.Tenant) (found bool) {
	if txn.predatesCorrections() || t.Policy == nil {
		return false
	}

	for i := range s.history {
		stored := &s.history[i]
		corrector := eventCorrector{txn: txn, tenant: t, key: key, subject: s, event: stored.event}
		if !corrector.correctsUndoneImport() {
			continue
		}

		stored.event = new(*stored.event)
		stored.event.Unique = false
		s.changes = append(s.changes, eventChange{event: *stored, indexed: true})
		found = true
	}
	return found
}
