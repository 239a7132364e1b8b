package store

import (
	"maps"
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/store/internal/linkgraph"
)

// A revocation or a proof may be a replay of an event recorded under a linked id. The original's
// timestamp is called the replay's shared time. This file computes and stores shared times, as
// defined in consent/fold_linked_replays.go. It also handles unlinks, whose effect depends on
// linked ids too: see dateUnlinks.

// sharedRevocations are the kinds of events that revoke an opt-out under all ids of a person.
var sharedRevocations = []consent.EventKind{
	consent.ObjectionLifted, consent.Unsuppressed, consent.Unrestricted, consent.GroundsRecorded,
}

// dateSharedEvents backdates revocations and proofs without a timestamp to their first occurrence
// under any of the person's ids. Anna revokes an objection, and objects again. A CRM then replays
// the old revocation under her customer number, which may be linked only later.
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

		// If only the id's links changed, recompute its shared times but not the rest of the
		// group's.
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
		hasEarlierReference := d.subject.record.HasLiftings() && d.findEarlierRevocations()
		hasOtherTimes := d.updateSharedTimes()
		if hasEarlierReference || hasOtherTimes {
			d.refold()
		}
	}
}

// hasNewRevocation reports whether the entry changes a shared revocation that can be replayed.
func (s *pendingSubject) hasNewRevocation() bool {
	return slices.ContainsFunc(s.changes, func(c eventChange) bool {
		return slices.Contains(sharedRevocations, c.event.event.Kind) &&
			c.event.event.IsReplayable()
	})
}

// changesSharedTimes reports whether the entry's changes to a linked subject may change the time of
// an event in its group.
func changesSharedTimes(txn *entryTxn, s *pendingSubject) bool {
	return slices.ContainsFunc(s.changes[s.erasedChanges:], func(c eventChange) bool {
		event := c.event.event
		switch {
		case !event.Kind.DecidesSharedTimes():
			return false
		case event.Kind != consent.Granted && !event.IsDenial(), c.removed:
			// A revocation or proof may itself be a replay that must be backdated. A retraction or
			// removal may eliminate the original of another replay.
			return true
		}

		// A consent or blocking event only affects the timestamps of later events, so it can be
		// ignored if it is the newest event in the group.
		isLate := func(id *pendingSubject) bool { return event.OccurredAt <= id.before.Newest() }
		return isLate(s) || slices.ContainsFunc(othersInGroup(txn, s), isLate)
	})
}

// sharedDater backdates a subject's replayed events to their originals under linked ids. It stores
// each timestamp under a hash, for the fold to look up.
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
// It stores the earlier times as evidence hashes, and reports whether it found any.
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
			hash := txn.state.pseudonyms.hashForm(key, h.event)
			firsts[hash] = earliest(firsts[hash], h.at)
		}

		for _, h := range candidates {
			hash := txn.state.pseudonyms.hashForm(key, h.event)

			// The revocation may have been erased under either id, so check the evidence hashes
			// too. Store the time only if it is earlier than all times known for the subject.
			first := earliest(firsts[hash], txn.erasedAt(l.Key, other)(h.event))
			if first != 0 && first < earliest(h.at, txn.erasedAt(key, s)(h.event)) {
				s.keepEvidence(hash, first, txn.recordedAt)
				isEarlier = true
			}
		}
	}
	return isEarlier
}

// updateSharedTimes computes the shared times of a linked subject's events, and reports whether any
// has changed.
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

	erasedUnderAny := func(event *consent.Event) (first consent.Time) {
		for _, id := range ids {
			first = earliest(first, txn.erasedAt(id, txn.subject(id))(event))
		}
		return first
	}
	for _, shared := range consent.SharedTimes(own, others, erasedUnderAny) {
		if d.setSharedTime(shared) {
			isChanged = true
		}
	}
	return isChanged
}

// setSharedTime stores a shared time as an evidence hash, for the fold to look up. It reports
// whether the time changed.
func (d sharedDater) setSharedTime(shared consent.SharedTime) bool {
	txn, key, s := d.txn, d.key, d.subject
	known := earliest(shared.Key.OccurredAt, txn.erasedAt(key, s)(&shared.Key))
	if shared.At == known {
		return false
	}

	hash := txn.state.pseudonyms.hashForm(key, &shared.Key)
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
			// Refold if the shared time precedes the unlink, even if it is unchanged: a restore
			// copies shared times without folding them into the record.
			isChanged := d.setSharedTime(shared)
			needsRefold = needsRefold || isChanged || shared.At < shared.Key.OccurredAt
		}

		if needsRefold {
			d.refold()
		}
	}
}

// reassignmentsStaleFrom returns the time from which the id's unlinks must be checked for
// reassignments again, or zero if the entry affects none.
func (s *pendingSubject) reassignmentsStaleFrom() consent.Time {
	if s.links == nil || !s.record.MayBeGivenUp() {
		return 0
	}

	// Recheck all unlinks after an out-of-order invalidation, which can turn an existing unlink
	// into a reassignment.
	isLate := func(c eventChange) bool {
		return c.event.event.Kind == consent.Invalidated && c.event.at <= s.before.Newest()
	}
	if s.hasNewRules() || slices.ContainsFunc(s.changes, isLate) {
		return consent.MinTime
	}
	return s.links.regroupedFrom
}

// lastSharedTimes computes consent.LastSharedTime for the unlinks that may reassign the id. It
// skips unlinks that the entry can't have affected.
func (d sharedDater) lastSharedTimes() (times []consent.SharedTime) {
	txn, key, s := d.txn, d.key, d.subject
	ownEvents := sharedEvents(txn, currentLink(key))
	from := s.reassignmentsStaleFrom()

	for number, period := range s.record.LinkPeriods(linkEventsOf(txn, key)) {
		// Skip the current period, which has no unlink, and periods ended by an older release,
		// which have no end time. Also skip unlinks that predate the entry's link changes.
		if number == 0 || period.Until < from || len(period.Sets) == 0 {
			continue
		}
		invalidatedAt := consent.InvalidationBefore(period.Until, ownEvents)
		if invalidatedAt == 0 {
			continue
		}

		// Ignore links made after the invalidation, because they may belong to the id's next owner.
		graph := linkgraph.New(linkSource{txn: txn, before: invalidatedAt})
		sharedUntil := min(period.Until, graph.LastLeaving(key, number))
		times = append(times, consent.LastSharedTime(period.Until, sharedUntil))
	}
	return times
}

// mayHaveSharedTimes reports whether any of the subject's events may have a shared time, without
// reading its history. It is false for most people, who have neither revocations nor opt-outs.
func (d sharedDater) mayHaveSharedTimes() bool {
	txn, key, s := d.txn, d.key, d.subject
	hasOptOut := func(l link) bool { return txn.subject(l.Key).record.HasOptOut() }

	// Look for opt-outs under every linked id. Also check the record from before the entry, which
	// may have removed an opt-out that determined a shared time, and the hashes left by erased
	// events.
	return s.record.HasLiftings() || s.record.HasOptOut() || s.before.HasOptOut() ||
		slices.ContainsFunc(s.links.others, hasOptOut) || txn.hasHashes(key, s)
}

// lacksEventToDate reports whether a history is known to have no event with a shared time. It
// returns false for a very long history, without reading it.
func lacksEventToDate(txn *entryTxn, key Key) bool {
	if txn.isVeryLong(key) {
		return false
	}

	lacks := true
	txn.eachEventAfterChanges(key, consent.MinTime, isRevocationOrProof, func(h *storedEvent) bool {
		lacks = lacks && !h.event.HasSharedTime()
		return lacks
	})
	return lacks
}

// eventsToDate collects the input for consent.SharedTimes: the events of ids[0], and those that the
// other ids share with it through the given links. It returns nil if there is nothing to compute.
func eventsToDate(txn *entryTxn, ids []Key, links []link) (own, others []consent.Event) {
	isOwnLong := txn.isVeryLong(ids[0])
	if !isOwnLong {
		own = eventsInLedger(txn, ids[0], consent.EventKind.DecidesSharedTimes)
	}

	// Avoid reading a very long history unless the entry can change a shared time.
	hasLong := isOwnLong || slices.ContainsFunc(ids[1:], txn.isVeryLong)
	mayChange := func(id Key) bool { return txn.subject(id).mayChangeOrigins() }
	if hasLong && !slices.ContainsFunc(ids, mayChange) {
		return nil, nil
	}

	for _, l := range links {
		for _, event := range eventsOfOtherID(txn, l.Key) {
			if txn.subject(l.Key).record.SharesUntil(l.Until, &event) {
				others = append(others, event)
			}
		}
	}

	// Skip a very long history unless a linked id holds a possible original or its evidence hash.
	// Such a history's blocking events aren't read, so a new revocation could be mistaken for a
	// replay.
	if isOwnLong {
		isOriginal := func(e consent.Event) bool { return mayBeOriginal(e.Kind) }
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

// isRevocationOrProof reports whether events of a kind may have a shared time.
func isRevocationOrProof(kind consent.EventKind) bool {
	return kind == consent.EvidenceAdded || slices.Contains(sharedRevocations, kind)
}

// mayBeOriginal reports whether an event of this kind can be the original of a replayed revocation
// or proof. A proof counts as a replay of a consent with the same reference.
func mayBeOriginal(kind consent.EventKind) bool {
	return kind == consent.Granted || isRevocationOrProof(kind)
}

// mayChangeOrigins reports whether the entry's changes to this id may change a shared time in a
// group with a very long history. Opt-outs after the id's first can't: see mayHaveSharedTimes and
// assumedOptOuts.
func (s *pendingSubject) mayChangeOrigins() bool {
	hasOtherLinks := s.links != nil && s.links.relinked
	hasFirstOptOut := s.record.HasOptOut() && !s.before.HasOptOut()
	if hasOtherLinks || hasFirstOptOut || s.hasNewRules() {
		return true
	}

	return slices.ContainsFunc(s.changes[s.erasedChanges:], func(c eventChange) bool {
		return isRevocationOrProof(c.event.event.Kind) || c.event.event.Kind == consent.Retracted
	})
}

// assumedOptOuts returns a synthetic opt-out at the time of each proof, in place of the unread
// opt-outs of a very long history. A replayed proof therefore always gets its original time.
func assumedOptOuts(events []consent.Event) (optOuts []consent.Event) {
	// Use a source that can't match any caller's (invalid UTF-8). An opt-out with the same source
	// as a revocation could prevent that revocation from being recognized as a replay.
	unknown := consent.Evidence{Source: "\xff"}
	for i := range events {
		if events[i].Kind == consent.EvidenceAdded {
			optOuts = append(optOuts, consent.Event{
				Kind: consent.Withdrawn, OccurredAt: events[i].OccurredAt, Evidence: unknown,
			})
		}
	}
	return optOuts
}

// eventsOfOtherID returns a linked id's events that can affect timestamps in other ids' histories.
// It omits the blocking events of a very long history. That fails closed, because more revocations
// are then treated as replays.
func eventsOfOtherID(txn *entryTxn, key Key) []consent.Event {
	if txn.isVeryLong(key) {
		return eventsInLedger(txn, key, mayBeOriginal)
	}
	return eventsInLedger(txn, key, consent.EventKind.DecidesSharedTimes)
}

// eventsInLedger returns a subject's events of the wanted kinds, including the entry's. It bypasses
// the loaded history, which may omit replayed blocking events on some replicas.
func eventsInLedger(
	txn *entryTxn, key Key, isWanted func(consent.EventKind) bool,
) (events []consent.Event) {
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
