package store

import (
	"maps"
	"slices"

	"github.com/consentd/consentd/consent"
)

// mergeLinkedRecords computes the served records of linked subjects after all commands of the
// entry: each subject's own record with the blocking events of its links.
func (txn *entryTxn) mergeLinkedRecords() {
	// An id that passes to another person has other link periods.
	for key, s := range txn.subjects {
		if s.record.ReassignedAt() != s.before.ReassignedAt() {
			txn.regroupFrom([]Key{key})
		}
	}
	txn.dateSharedLiftings()

	// Both loops run over a copy, because they add subjects to the transaction.
	var tenants map[uint32]*consent.Tenant // most entries have no linked subject, and need none
	for _, s := range slices.Collect(maps.Values(txn.subjects)) {
		if s.links == nil {
			continue
		}
		if tenants == nil {
			tenants = txn.tenantsByNumber()
		}
		txn.markStale(s, tenants[s.record.Tenant()])
	}

	for _, key := range slices.Collect(maps.Keys(txn.subjects)) {
		if s := txn.subjects[key]; s.links != nil && s.links.stale {
			s.links.served = txn.mergedRecord(key, s, tenants[s.record.Tenant()])
		}
	}
}

// markStale marks the served records that a linked subject's changes may affect.
func (txn *entryTxn) markStale(s *pendingSubject, tenant *consent.Tenant) {
	ownBefore := s.links.stored.own
	s.links.stale = s.links.stale || !slices.Equal(s.record, ownBefore)
	blocksDifferently := s.links.stale && !s.record.HasSameDenials(ownBefore, tenant)
	isRedated := !s.isOfLastRelease() && (s.hasNewRules() || s.changesTimes())

	for _, other := range s.links.others {
		var isAffected bool
		switch {
		case isRedated:
			isAffected = true
		case other.until == consent.MaxTime:
			isAffected = blocksDifferently
		default:
			isAffected = s.changesShared(other.until, s.erasedChanges)
		}
		if isAffected {
			txn.subject(other.key).links.stale = true
		}
	}
}

// mergedRecord returns the served record of a linked subject. It has the entry's index if its facts
// have changed.
func (txn *entryTxn) mergedRecord(
	key Key, s *pendingSubject, tenant *consent.Tenant,
) consent.Record {
	own := link{key, consent.MaxTime}
	var others []consent.Record
	for _, other := range txn.sharingLinks(key, s) {
		// A link that ended before the id passed to another person belongs to the former owner.
		if other.until <= s.record.ReassignedAt() {
			continue
		}

		shared := txn.subject(other.key).record
		if other.until != consent.MaxTime {
			shared = txn.sharedWithFormerLink(other, tenant)
		}
		others = append(others, shared.WithSlowClock(
			txn.sharedEvents(other), s.record, txn.sharedEvents(own), tenant.Names))
	}

	served := slices.Clone(s.record).LinkedWith(others, tenant)
	if served.EqualFacts(s.before) {
		served.SetIndex(s.before.Index())
	} else {
		served.SetIndex(txn.index)
	}
	return served
}

// sharingLinks returns the links by which a subject gets blocking events.
func (txn *entryTxn) sharingLinks(key Key, s *pendingSubject) []link {
	if s.isOfLastRelease() {
		return s.links.others
	}

	givenUpAt := func(other Key) consent.Time { return txn.subject(other).record.ReassignedAt() }
	return txn.linkSets(map[Key][]consent.LinkPeriod{}).withGivenUp(key, s.links.others, givenUpAt)
}

// withGivenUp adds a subject's earlier links with ids that were given up, and linked again. The
// record of such an id begins anew, but the opt-outs from before still apply to its former owner.
func (s linkSets) withGivenUp(key Key, links []link, givenUpAt func(Key) consent.Time) []link {
	all := slices.Clip(links)
	for _, current := range links {
		givenUp := givenUpAt(current.key)
		if givenUp == 0 {
			continue
		}

		for number, period := range s(key) {
			for _, other := range s.group(member{key, number}) {
				former := link{other.key, min(period.Until, s(other.key)[other.period].Until)}
				endedBefore := former.until != 0 && former.until <= givenUp
				if other.key == current.key && endedBefore && !slices.Contains(all, former) {
					all = append(all, former)
				}
			}
		}
	}
	return all
}

// sharedEvents returns a reader of the events that an id shares by a link.
func (txn *entryTxn) sharedEvents(l link) consent.EventsBetween {
	return func(from, until consent.Time) []consent.Event {
		var events []storedEvent
		first := eventKey(nil, l.key, eventPosition{at: max(from, 0)})
		txn.eachEvent(first, nil, func(h storedEvent) error {
			if h.at > until {
				return errStop
			}
			events = append(events, h)
			return nil
		})

		s := txn.subject(l.key)
		events = withChanges(events, s.changes)

		// An opt-out that may have a slow clock may be retracted. The link events show that.
		if slices.ContainsFunc(events, func(h storedEvent) bool { return h.event.Live }) {
			events = append(events, txn.linkHistory(l.key)...)
		}
		return sharedBetween(txn.plainEvents(events), l)(from, until)
	}
}

// sharedBetween returns a reader of the events in a history that its id shares by a link.
func sharedBetween(history []consent.Event, l link) consent.EventsBetween {
	return func(from, until consent.Time) (events []consent.Event) {
		retractedBy := consent.Retractions(history) // nil without retractions
		for i := range history {
			event := &history[i]
			isBetween := from <= event.OccurredAt && event.OccurredAt <= until
			isRetracted := i < len(retractedBy) && retractedBy[i] >= 0
			if isBetween && event.SentAt() <= l.until && !isRetracted {
				events = append(events, *event)
			}
		}
		return events
	}
}

// hasNewRules reports whether the entry has folded the record by newer rules.
func (s *pendingSubject) hasNewRules() bool { return s.record.FoldedBy() != s.before.FoldedBy() }

// changesTimes reports whether the entry may change the times that the subject's events have for
// other ids, whether or not its record shows that.
func (s *pendingSubject) changesTimes() bool {
	hasNewHashes := len(s.erased) > 0 && s.erasedChanges == 0 // a step of an erasure brings no news
	return hasNewHashes || slices.ContainsFunc(s.changes, func(c eventChange) bool {
		event := c.event.event
		isOfFormerOwner := event.OccurredAt <= s.record.ReassignedAt()
		return event.Live || event.Kind == consent.Retracted || isOfFormerOwner ||
			slices.Contains(sharedLiftings, event.Kind)
	})
}

// changesShared reports whether the entry's changes from an index on concern events that the
// subject shares with ids that it was linked with until a time.
func (s *pendingSubject) changesShared(until consent.Time, from int) bool {
	return slices.ContainsFunc(s.changes[from:], func(c eventChange) bool {
		return c.removed || s.record.SharesUntil(until, c.event.event)
	})
}

// keepsShared reports whether the entry leaves unchanged what the subject shares with ids that it
// was linked with until a time.
func (s *pendingSubject) keepsShared(until consent.Time) bool {
	return !s.changesShared(until, 0) && len(s.erased) == 0 && !s.hasNewRules() &&
		s.record.ReassignedAt() == s.before.ReassignedAt()
}

// sharedWithFormerLink returns the blocking events that an id shares with the ids that it was
// linked with until a time. The cache keeps the result for long histories, because each write under
// those ids needs it.
func (txn *entryTxn) sharedWithFormerLink(former link, tenant *consent.Tenant) consent.Record {
	s := txn.subject(former.key)
	shared := txn.state.histories.sharedUntil(former.key, former.until)
	isUnchanged := s.keepsShared(former.until)
	if shared != nil && isUnchanged {
		return shared
	}

	// A stand-in loads the history without the later events, so the subject's own stays complete.
	then := &pendingSubject{changes: s.changes, run: duplicateRun{until: former.until}}
	txn.subjects[former.key] = then
	txn.loadHistory(former.key, then)
	txn.subjects[former.key] = s
	if txn.charge(foldCost(then.history)) != nil {
		return nil
	}

	history := txn.plainEvents(then.history)
	shared = s.record.FoldShared(history, former.until, txn.foldContext(former.key, s, tenant))
	if !txn.preview && then.run.read >= txn.minSummarized && isUnchanged {
		txn.state.histories.setSharedUntil(former.key, former.until, shared)
	}
	return shared
}
