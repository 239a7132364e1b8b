package store

import (
	"cmp"
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/version"
)

// Until all replicas are upgraded, they apply commands as 0.13.0 does, which corrects no event and
// doesn't know Event.Unique. A write is then previewed under the newest rules, and proposed with
// the corrections that the preview has made.

// isLastRelease reports whether the current command has the rules of 0.13.0 or earlier ones.
func (txn *entryTxn) isLastRelease() bool { return txn.rules < version.TenthRules }

// onlyNamedRenewal returns the renewal that added names in Event.Replaces, if there is one.
func onlyNamedRenewal(renewals []storedEvent, added *event.Event) []storedEvent {
	i := slices.IndexFunc(renewals, func(h storedEvent) bool { return h.at == added.Replaces })
	if i < 0 {
		return nil
	}
	return renewals[i : i+1]
}

// Uncorrected returns the write without the fields that 0.13.0 doesn't know.
func (w *WriteCommand) Uncorrected() *WriteCommand {
	plain := *w
	plain.Request = Request{}
	plain.Events = slices.Clone(w.Events)
	for i := range plain.Events {
		plain.Events[i].Event.Unique = false
	}
	return &plain
}

// ForLastRelease returns a write that 0.13.0 can apply, with the corrections that the given one
// would get now. A Unique event that repeats a reference is stamped, which makes it a replay.
func (s *Store) ForLastRelease(write *WriteCommand, now consent.Time) (*WriteCommand, error) {
	txn, _, err := s.beginPreview(now)
	if err != nil {
		return nil, err
	}
	defer txn.endPreview()

	previewed := *write
	previewed.Events = slices.Clone(write.Events)
	corrections := make([]correction, len(write.Events))
	txn.collectRetractions(&previewed)
	_, refused := pendingWrite{WriteCommand: &previewed, corrections: corrections}.apply(txn)
	if err := cmp.Or(txn.err, refused); err != nil {
		return nil, err
	}
	markReplays(txn, &previewed, corrections)

	plain := write.Uncorrected()
	events := plain.Events[:0]
	for i, c := range corrections {
		keyed := plain.Events[i]
		ev := &keyed.Event

		// Dated on arrival, a consent would override the opt-outs that follow the preview.
		if ev.Kind == event.Granted && !ev.IsDenial() && ev.OccurredAt == 0 && !ev.Undated {
			c.at = previewed.Events[i].Event.OccurredAt
		}
		if c.at != 0 {
			ev.Replaces = previewed.Events[i].Event.Replaces
		}

		c.applyTo(ev)
		if !c.isDropped { // only copies are dropped, so the caller's events keep their positions
			events = append(events, keyed)
		}
	}
	plain.Events = events
	return plain, txn.err
}

// markReplays marks the correction of each Unique replay. The transaction has applied the write.
func markReplays(txn *entryTxn, write *WriteCommand, corrections []correction) {
	positions := map[Key][]int{}
	for i := range write.Events {
		// The rules of 0.13.0 date the replay of a future-dated event themselves, and stamp it.
		if ev := &write.Events[i].Event; ev.Unique && !ev.Stamped {
			positions[write.Events[i].Key] = append(positions[write.Events[i].Key], i)
		}
	}
	if len(positions) == 0 {
		return
	}

	mergeLinkedRecords(txn)
	tenant := txn.tenant(write.Tenant)
	for key, ofSubject := range positions {
		events := make([]event.Event, len(ofSubject))
		for i, position := range ofSubject {
			events[i] = write.Events[position].Event
		}

		history, storedTime := possibleOriginals(txn, key, events)
		foldCtx := rules.FoldContext{StoredTime: storedTime}
		record := txn.subject(key).served()
		for i, mayRepeat := range foldCtx.MayBeReplays(history, events, record, &tenant) {
			if mayRepeat {
				corrections[ofSubject[i]].isReplay = true
			}
		}
	}
}

// possibleOriginals returns the events of a subject and its linked ids that the given ones may
// repeat, with all retractions, and a function for the times of the removed ones.
func possibleOriginals(
	txn *entryTxn, key Key, events []event.Event,
) (history []event.Event, storedTime func(rules.LookupKey) consent.Time) {
	references := map[string]bool{}
	for i := range events {
		references[events[i].Evidence.Reference] = true
	}

	ids := []Key{key}
	if links := txn.subject(key).links; links != nil {
		for _, other := range links.others {
			ids = append(ids, other.Key)
		}
	}

	isWanted := func(kind event.Kind) bool {
		return kind != event.Used && kind != event.Linked && kind != event.EvidenceAdded
	}
	for _, id := range ids {
		s := txn.subject(id)
		stored := s.history
		if !s.loaded && len(s.before) > 0 {
			stored = txn.eventsOfKind(id, isWanted)
		}
		for _, h := range withChanges(slices.Clone(stored), s.changes) {
			changesOriginals := h.event.Kind == event.Retracted || h.event.Kind == event.Erased
			isUse := isWanted(h.event.Kind) && references[h.event.Evidence.Reference]
			if changesOriginals || isUse {
				history = append(history, *h.event)
			}
		}
	}

	return history, func(lookup rules.LookupKey) (first consent.Time) {
		for _, id := range ids {
			first = earliest(first, txn.erasedAt(id, txn.subject(id))(lookup))
		}
		return first
	}
}
