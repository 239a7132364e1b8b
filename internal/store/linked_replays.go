package store

import (
	"maps"
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/store/internal/linkgraph"
)

// An event that revokes an opt-out or adds a proof may be a replay of one that was first recorded
// under a linked id. The replay must then take effect at the time of that first occurrence, called
// its shared time. This file computes and stores shared times, as defined in
// internal/rules/fold_linked_replays.go. It also handles unlinks, whose effect depends on linked
// ids too:
// see dateUnlinks.

// sharedRevocations are the kinds of events that revoke an opt-out under all ids of a person.
var sharedRevocations = []event.Kind{
	event.ObjectionLifted, event.Unsuppressed, event.Unrestricted, event.GroundsRecorded,
}

// dateSharedEvents backdates revocations and proofs without a timestamp to their first occurrence
// under any of the person's ids. For example, Anna revokes an objection, and objects again. A CRM
// then replays the old revocation under her customer number, which may be linked only later.
// Backdating keeps the replay from revoking her second objection.
func dateSharedEvents(txn *entryTxn) {
	// The keys are collected first, because the second loop adds subjects to the transaction.
	var linked []Key
	for key, s := range txn.subjects {
		if s.links != nil {
			linked = append(linked, key)
		}
	}

	var concerned map[Key]bool
	for _, key := range linked {
		s := txn.subjects[key]

		// A rules upgrade may change the timestamps computed for existing events.
		changesGroup := s.hasNewRules() || s.hasNewRevocation() || changesSharedTimes(txn, s)

		// If only the id's links changed, redo the backdating for this id, but not for its linked
		// ids.
		if !changesGroup && !s.links.relinked {
			continue
		}
		if concerned == nil {
			concerned = map[Key]bool{}
		}
		concerned[key] = true

		if changesGroup {
			for _, other := range s.links.others {
				concerned[other.Key] = true
			}
		}
	}
	if concerned == nil {
		return
	}

	for _, key := range slices.SortedFunc(maps.Keys(concerned), compareKeys) {
		d := sharedDater{txn: txn, key: key, subject: txn.subject(key)}
		hasEarlierReference := d.subject.record.HasRevocations() && d.findEarlierRevocations()
		hasOtherTimes := d.updateSharedTimes()
		if hasEarlierReference || hasOtherTimes {
			d.refold()
		}
	}
}

// hasNewRevocation reports whether the current log entry adds or changes a replayable event that
// revokes an opt-out for all of the person's ids.
func (s *pendingSubject) hasNewRevocation() bool {
	return slices.ContainsFunc(s.changes, func(c eventChange) bool {
		return slices.Contains(sharedRevocations, c.event.event.Kind) &&
			c.event.event.IsReplayable()
	})
}

// changesSharedTimes reports whether this transaction's changes to s may affect how replays are
// backdated, under s or any id linked to it.
func changesSharedTimes(txn *entryTxn, s *pendingSubject) bool {
	return slices.ContainsFunc(s.changes[s.erasedChanges:], func(c eventChange) bool {
		ev := c.event.event
		switch {
		case !rules.DecidesSharedTimes(ev.Kind):
			return false
		case ev.Kind != event.Granted && !ev.IsDenial(), c.removed:
			// A revocation or proof may itself be a replay that must be backdated. A retraction or
			// removal may eliminate the event to whose time a replay was backdated.
			return true
		}

		// A consent or blocking event affects only how later events are backdated, so ignore it if
		// it is newer than all events of this id and its linked ids.
		isLate := func(id *pendingSubject) bool { return ev.OccurredAt <= id.before.Newest() }
		return isLate(s) || slices.ContainsFunc(othersInGroup(txn, s), isLate)
	})
}

// sharedDater backdates a subject's replayed events to their first occurrence under any linked id.
// It stores each time keyed by a hash of the event, to be looked up when the record is rebuilt.
type sharedDater struct {
	txn     *entryTxn
	key     Key
	subject *pendingSubject
}

// refold refolds the subject's history. Updated timestamps don't affect the record until then.
func (d sharedDater) refold() {
	txn, key, s := d.txn, d.key, d.subject
	if txn.loadToFold(key, s, false) == nil {
		tenant := txn.tenantsByNumber()[s.record.Tenant()]
		s.refold(txn.plainEvents(s.history), txn.foldContext(key, s, tenant))
	}
}

// findEarlierRevocations looks for revocations that a linked id received before this subject did.
// It stores each earlier time, keyed by a hash of the revocation, and reports whether it found any.
func (d sharedDater) findEarlierRevocations() (isEarlier bool) {
	txn, key, s := d.txn, d.key, d.subject

	// Only a revocation without an explicit timestamp can be backdated.
	keepsTime := func(h storedEvent) bool { return !h.event.MayBeReplay() }
	candidates := slices.DeleteFunc(txn.historyOf(key, s, sharedRevocations...), keepsTime)
	if len(candidates) == 0 {
		return false
	}

	// Include a former owner's links. A revocation with the same reference as one by the former
	// owner is a replay, and must not revoke the new owner's opt-out.
	for _, l := range s.links.others {
		other := txn.subject(l.Key)
		firsts := map[Key]consent.Time{}
		for _, h := range txn.historyOf(l.Key, other, sharedRevocations...) {
			hash := txn.state.pseudonyms.hashForm(key, rules.LookupKeyOf(h.event))
			firsts[hash] = earliest(firsts[hash], h.at)
		}

		for _, h := range candidates {
			lookup := rules.LookupKeyOf(h.event)
			hash := txn.state.pseudonyms.hashForm(key, lookup)

			// An erased revocation leaves a hash with its time, so check those under both ids too.
			// Store the linked id's time only if it is earlier than all times known for this
			// subject.
			first := earliest(firsts[hash], txn.erasedAt(l.Key, other)(lookup))
			if first != 0 && first < earliest(h.at, txn.erasedAt(key, s)(lookup)) {
				s.keepEvidence(hash, first, txn.recordedAt)
				isEarlier = true
			}
		}
	}
	return isEarlier
}

// updateSharedTimes recomputes the times to which a linked subject's replayed events are backdated,
// and reports whether any has changed.
func (d sharedDater) updateSharedTimes() (isChanged bool) {
	txn, key, s := d.txn, d.key, d.subject
	if !d.mayHaveSharedTimes() || lacksEventToDate(txn, key) {
		return false
	}

	ids := []Key{key}
	var links []link
	for _, l := range s.links.others {
		// Skip the former owner's links, which ended before the id was reassigned.
		if l.Until > s.record.ReassignedAt() {
			ids = append(ids, l.Key)
			links = append(links, l)
		}
	}

	own, others := eventsToDate(txn, ids, links)
	if len(own) == 0 {
		return false
	}

	erasedUnderAny := func(lookup rules.LookupKey) (first consent.Time) {
		for _, id := range ids {
			first = earliest(first, txn.erasedAt(id, txn.subject(id))(lookup))
		}
		return first
	}
	for _, shared := range rules.SharedTimes(own, others, erasedUnderAny) {
		if d.setSharedTime(shared) {
			isChanged = true
		}
	}
	return isChanged
}

// setSharedTime stores shared.At under a hash of shared.Key, to be looked up when the
// record is rebuilt. It reports whether the time changed.
func (d sharedDater) setSharedTime(shared rules.SharedTime) bool {
	txn, key, s := d.txn, d.key, d.subject
	known := earliest(shared.OccurredAt, txn.erasedAt(key, s)(shared.Key))
	if shared.At == known {
		return false
	}

	hash := txn.state.pseudonyms.hashForm(key, shared.Key)
	s.keepEvidence(hash, shared.At, txn.recordedAt)
	return true
}

// dateUnlinks computes, for each unlink that may reassign an id, the last time at which the id was
// still linked to another. For example, Anna unlinks her customer number, objects under her phone
// number, and then gives up the phone number. No other id shares the objection, so the phone number
// must keep it.
func dateUnlinks(txn *entryTxn) {
	var concerned []Key
	for key, s := range txn.subjects {
		if s.reassignmentsStaleFrom() != 0 {
			concerned = append(concerned, key)
		}
	}

	for _, key := range concerned {
		d := sharedDater{txn: txn, key: key, subject: txn.subjects[key]}
		needsRefold := false
		for _, shared := range d.lastSharedTimes() {
			// If the id's links ended before this unlink, rebuild the record even if the stored
			// time is unchanged: a restore copies these times without applying them to the record.
			isChanged := d.setSharedTime(shared)
			needsRefold = needsRefold || isChanged || shared.At < shared.OccurredAt
		}

		if needsRefold {
			d.refold()
		}
	}
}

// reassignmentsStaleFrom returns the earliest time at which the current log entry may change
// whether an unlink passes the id to a new owner. Unlinks from then on must be reevaluated. It
// returns zero if none is affected.
func (s *pendingSubject) reassignmentsStaleFrom() consent.Time {
	if s.links == nil || !s.record.MayBeReassigned() {
		return 0
	}

	// An invalidation followed by an unlink can pass the id to a new owner, so recheck all unlinks
	// if an invalidation arrives out of order.
	isLate := func(c eventChange) bool {
		return c.event.event.Kind == event.Invalidated && c.event.at <= s.before.Newest()
	}
	if s.hasNewRules() || slices.ContainsFunc(s.changes, isLate) {
		return event.MinTime
	}
	return s.links.regroupedFrom
}

// lastSharedTimes returns, for each unlink that may pass the id to a new owner, when the id was
// last linked to another (see rules.LastSharedTime). It skips unlinks that this transaction can't
// have affected.
func (d sharedDater) lastSharedTimes() (times []rules.SharedTime) {
	txn, key, s := d.txn, d.key, d.subject
	ownEvents := sharedEvents(txn, currentLink(key))
	from := s.reassignmentsStaleFrom()

	for number, period := range s.record.LinkPeriods(linkEventsOf(txn, key)) {
		// A period is the time between two unlinks. Skip period 0, which is still open, and periods
		// ended by an older release, which have no end time. Also skip those that ended before this
		// transaction's link changes.
		if number == 0 || period.Until < from || len(period.Sets) == 0 {
			continue
		}
		invalidatedAt := rules.InvalidationBefore(period.Until, ownEvents)
		if invalidatedAt == 0 {
			continue
		}

		// Ignore links made after the invalidation, because they may belong to the id's next owner.
		graph := linkgraph.New(linkSource{txn: txn, before: invalidatedAt})
		sharedUntil := min(period.Until, graph.LastLeaving(key, number))
		times = append(times, rules.LastSharedTime(period.Until, sharedUntil))
	}
	return times
}

// mayHaveSharedTimes reports whether any of the subject's events may need backdating as a replay,
// without reading its history. It is false for most people, who have neither revocations nor
// opt-outs.
func (d sharedDater) mayHaveSharedTimes() bool {
	txn, key, s := d.txn, d.key, d.subject
	hasOptOut := func(l link) bool { return txn.subject(l.Key).record.HasOptOut() }

	// Look for opt-outs under every linked id, and for hashes left by erased events. Check s.before
	// too, because this transaction may have removed an opt-out that caused a replay to be
	// backdated.
	return s.record.HasRevocations() || s.record.HasOptOut() || s.before.HasOptOut() ||
		slices.ContainsFunc(s.links.others, hasOptOut) || txn.hasHashes(key, s)
}

// lacksEventToDate reports whether a history is known to have no revocation or proof that could be
// backdated. It returns false for a very long history, without reading it.
func lacksEventToDate(txn *entryTxn, key Key) bool {
	if txn.isVeryLong(key) {
		return false
	}

	lacks := true
	txn.eachEventAfterChanges(key, event.MinTime, isRevocationOrProof, func(h *storedEvent) bool {
		lacks = lacks && !rules.HasSharedTime(h.event)
		return lacks
	})
	return lacks
}

// eventsToDate collects the input for rules.SharedTimes: the events of ids[0], and the events of
// its linked ids that also apply to it. It returns nil if there is nothing to compute.
func eventsToDate(txn *entryTxn, ids []Key, links []link) (own, others []event.Event) {
	isOwnLong := txn.isVeryLong(ids[0])
	if !isOwnLong {
		own = eventsInLedger(txn, ids[0], rules.DecidesSharedTimes)
	}

	// Avoid reading a very long history unless this transaction can change how a replay is
	// backdated.
	hasLong := isOwnLong || slices.ContainsFunc(ids[1:], txn.isVeryLong)
	mayChange := func(id Key) bool { return txn.subject(id).mayChangeOrigins() }
	if hasLong && !slices.ContainsFunc(ids, mayChange) {
		return nil, nil
	}

	for _, l := range links {
		for _, ev := range eventsOfOtherID(txn, l.Key) {
			if txn.subject(l.Key).record.SharesUntil(l.Until, &ev) {
				others = append(others, ev)
			}
		}
	}

	// If this id's history is very long, continue only if a linked id has an event that could have
	// been replayed here, or the hash of an erased one. The blocking events of such a history
	// aren't read, so a new revocation could be mistaken for a replay.
	if isOwnLong {
		isOriginal := func(e event.Event) bool { return mayBeOriginal(e.Kind) }
		hasHashes := func(id Key) bool { return txn.hasHashes(id, txn.subject(id)) }
		if !slices.ContainsFunc(others, isOriginal) && !slices.ContainsFunc(ids[1:], hasHashes) {
			return nil, nil
		}
		own = eventsInLedger(txn, ids[0], mayBeOriginal)
	}

	if hasLong {
		others = append(others, assumedOptOuts(own)...)
	}
	return own, others
}

// isRevocationOrProof reports whether events of this kind revoke an opt-out or add a proof. Only
// those are backdated to their first occurrence under a linked id.
func isRevocationOrProof(kind event.Kind) bool {
	return kind == event.EvidenceAdded || slices.Contains(sharedRevocations, kind)
}

// mayBeOriginal reports whether a revocation or proof can be a replay of an event of this kind.
// That includes consents, because a proof counts as a replay of a consent with the same reference.
func mayBeOriginal(kind event.Kind) bool {
	return kind == event.Granted || isRevocationOrProof(kind)
}

// mayChangeOrigins reports whether the current log entry's changes to this id may affect how
// replays are backdated, given that one of the person's ids has a very long history. Of the id's
// opt-outs, only the first can: it enables backdating (see mayHaveSharedTimes), and assumedOptOuts
// stands in for the rest.
func (s *pendingSubject) mayChangeOrigins() bool {
	hasOtherLinks := s.links != nil && s.links.relinked
	hasFirstOptOut := s.record.HasOptOut() && !s.before.HasOptOut()
	if hasOtherLinks || hasFirstOptOut || s.hasNewRules() {
		return true
	}

	return slices.ContainsFunc(s.changes[s.erasedChanges:], func(c eventChange) bool {
		return isRevocationOrProof(c.event.event.Kind) || c.event.event.Kind == event.Retracted
	})
}

// assumedOptOuts returns a synthetic opt-out at the time of each proof. They stand in for the real
// opt-outs of a history that is too long to read, so that a replayed proof is always backdated to
// its first occurrence.
func assumedOptOuts(events []event.Event) (optOuts []event.Event) {
	// Give the opt-outs an Evidence.Source that no caller can send (invalid UTF-8). If it matched a
	// revocation's source, that revocation might not be recognized as a replay.
	unknown := event.Evidence{Source: "\xff"}
	for i := range events {
		if events[i].Kind == event.EvidenceAdded {
			optOuts = append(optOuts, event.Event{
				Kind:       event.Withdrawn,
				OccurredAt: events[i].OccurredAt,
				Evidence:   unknown,
			})
		}
	}
	return optOuts
}

// eventsOfOtherID returns a linked id's events that can affect timestamps in other ids' histories.
// It omits the blocking events of a very long history. That fails closed, because more revocations
// are then treated as replays.
func eventsOfOtherID(txn *entryTxn, key Key) []event.Event {
	if txn.isVeryLong(key) {
		return eventsInLedger(txn, key, mayBeOriginal)
	}
	return eventsInLedger(txn, key, rules.DecidesSharedTimes)
}

// eventsInLedger reads a subject's events of the wanted kinds from the ledger, and applies this
// transaction's changes. It doesn't use the history already in memory, which may omit replayed
// blocking events on some replicas.
func eventsInLedger(
	txn *entryTxn, key Key, isWanted func(event.Kind) bool,
) (events []event.Event) {
	for _, h := range withChanges(txn.eventsOfKind(key, isWanted), txn.subject(key).changes) {
		if isWanted(h.event.Kind) {
			events = append(events, h.recorded().ToFold())
		}
	}
	return events
}

// earliest returns the earlier of two times, ignoring zero.
func earliest(a, b consent.Time) consent.Time {
	if a == 0 || b == 0 {
		return max(a, b)
	}
	return min(a, b)
}
