package store

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/store/internal/linkgraph"
)

// linkResolver updates the groups of linked ids for one write. It works in two steps: check runs
// before the events are folded and may reject the write, and resolve runs after them.
//
// The resolver only determines which ids are linked. Once per log entry, mergeLinkedRecords then
// merges their blocking events into the records that checks read.
type linkResolver struct {
	txn        *entryTxn
	events     []KeyedEvent
	isRestored bool // see pendingWrite.isRestored

	// exists marks the events that repeat an existing link, as every login does. The check method
	// fills it in.
	exists []bool
}

// maxLinked limits how many ids may be linked together, because a new blocking event for one of
// them must be merged into the records of all.
const maxLinked = 100

// check determines which of the write's links already exist, without modifying the transaction. It
// returns consent.ErrTooManyLinks if a group would become too large.
func (r *linkResolver) check() error {
	txn, events := r.txn, r.events

	// A retraction can restore links by canceling an Unlinked or another retraction.
	histories := r.linkEventsWithRetractions()
	periods := map[Key][]rules.LinkPeriod{}
	for key, history := range histories {
		periods[key] = txn.subject(key).record.LinkPeriods(history)
	}
	graph := linkGraph(txn, periods)

	added := map[Key][]Key{} // potential new links, by subject
	for key := range histories {
		added[key] = membersOf(graph.AppendLinks(nil, key))
	}

	r.exists = r.existingLinks(graph)
	unlinkedAt := r.oldUnlinks()
	for i := range events {
		key, ev := events[i].Key, &events[i].Event

		// Count only new links, and skip ids that the same write unlinks again.
		isEnded := func(id Key) bool {
			return isOldEvent(ev, txn.now) && ev.OccurredAt < unlinkedAt[id]
		}
		if ev.Kind != event.Linked || r.exists[i] || isEnded(key) {
			continue
		}
		for _, other := range ev.Linked {
			if !isEnded(other) {
				added[key] = append(added[key], other)
			}
		}
	}
	return r.checkGroupSizes(added)
}

// oldUnlinks returns the time of each subject's latest unlink in the write, considering only
// unlinks old enough that the store won't adjust their timestamps. A link that such an unlink ends
// doesn't count toward maxLinked, so that a backfill can link and unlink years' worth of tokens.
func (r *linkResolver) oldUnlinks() (unlinkedAt map[Key]consent.Time) {
	// Outdated rules counted ids toward maxLinked even if the same write unlinked them. Keep doing
	// so for commands written under those rules, so that a rejected write stays rejected.
	if r.txn.isOutdated() {
		return nil
	}

	unlinkedAt = map[Key]consent.Time{}
	for i := range r.events {
		key, ev := r.events[i].Key, &r.events[i].Event
		if ev.Kind != event.Unlinked || !isOldEvent(ev, r.txn.now) || ev.MayBeReplay() {
			continue
		}

		// Ignore the unlink if the subject has any retraction. It may be a replay of a retracted
		// unlink, in which case it ends no link.
		if len(r.txn.historyOf(key, r.txn.subject(key), event.Retracted)) == 0 {
			unlinkedAt[key] = max(unlinkedAt[key], ev.OccurredAt)
		}
	}
	return unlinkedAt
}

// linkEventsWithRetractions returns, for each subject with retractions in this write, its link
// events with those retractions appended.
func (r *linkResolver) linkEventsWithRetractions() map[Key][]event.Event {
	histories := map[Key][]event.Event{}
	for i := range r.events {
		if key, ev := r.events[i].Key, &r.events[i].Event; ev.Kind == event.Retracted {
			histories[key] = append(histories[key], *ev)
		}
	}

	// The fold needs these histories too, and reading them in one pass is faster.
	isLoaded := func(key Key) bool { return r.txn.subject(key).loaded }
	unread := slices.DeleteFunc(slices.SortedFunc(maps.Keys(histories), compareKeys), isLoaded)
	if len(unread) > 1 {
		r.txn.prefetchHistories(unread)
	}

	for key, retractions := range histories {
		r.txn.loadHistory(key, r.txn.subject(key))
		histories[key] = append(linkEventsOf(r.txn, key), retractions...)
	}
	return histories
}

// existingLinks reports, for each event, whether it is a link that already exists.
func (r *linkResolver) existingLinks(graph *linkgraph.Graph) []bool {
	exists := make([]bool, len(r.events))

	// Treat all links as new if the write also has an unlink or a retraction, so that a link wins
	// over an unlink with the same timestamp. Restored links are always new too; otherwise a later
	// restore would lose an Unlinked event.
	mayEndLinks := slices.ContainsFunc(r.events, func(keyed KeyedEvent) bool {
		return keyed.Event.Kind == event.Retracted || keyed.Event.Kind == event.Unlinked
	})
	if mayEndLinks || r.isRestored {
		return exists
	}

	for i := range r.events {
		key, ev := r.events[i].Key, &r.events[i].Event
		if ev.Kind != event.Linked || !r.isGroup(key, ev.Linked) {
			continue
		}
		// A self-link always counts as existing. An indirect connection doesn't, because the ids in
		// between may be unlinked later.
		exists[i] = len(ev.Linked) < 2 || graph.IsLinked(key, ev.Linked)
	}
	return exists
}

// checkGroupSizes returns consent.ErrTooManyLinks if added links would make a group too large.
func (r *linkResolver) checkGroupSizes(added map[Key][]Key) error {
	counted := map[Key]bool{}
	for i := range r.events {
		key := r.events[i].Key

		// Count each set of linked ids once, and only if the write may enlarge it.
		if counted[key] || len(added[key]) == 0 {
			continue
		}

		// Collect the group with a breadth-first search over existing and new links.
		group := []Key{key}
		counted[key] = true
		isListed := map[Key]bool{} // ids already seen in another id's list of links
		for next := 0; next < len(group); next++ {
			id := group[next]

			// Each id stores the full list of ids linked to it, so read that list for only one of
			// them.
			var members []Key
			if !isListed[id] {
				members = r.txn.subject(id).links.group()
			}
			for _, member := range members {
				isListed[member] = true
			}

			for _, other := range append(members, added[id]...) {
				if !counted[other] {
					counted[other] = true
					group = append(group, other)
				}
			}
		}

		if len(group) > maxLinked {
			return fmt.Errorf("%w (the group would have %d ids)",
				consent.ErrTooManyLinks, len(group))
		}
	}
	return nil
}

// isGroup reports whether all given subjects are currently linked to key, directly or indirectly.
func (r *linkResolver) isGroup(key Key, subjects []Key) bool {
	var others []link
	if links := r.txn.subject(key).links; links != nil {
		others = links.others
	}
	return !slices.ContainsFunc(subjects, func(subject Key) bool {
		return subject != key && !hasCurrentLink(others, subject)
	})
}

// resolve recomputes which ids are linked after the write. For each new Linked event, it stores in
// effects whether the link took effect.
func (r *linkResolver) resolve(effects []event.Effect) {
	var changed []*KeyedEvent
	for i := range r.events {
		key, ev := r.events[i].Key, &r.events[i].Event

		// A duplicate link is a no-op unless it arrives out of order, in which case it may predate
		// an unlink.
		isLate := ev.OccurredAt < r.txn.subject(key).record.Newest()
		if ev.Kind.ChangesLinks() && (!r.exists[i] || isLate) {
			changed = append(changed, &r.events[i])
		}
	}

	// A restore can't use the fast path, because it writes each side of a link separately.
	if len(changed) > 0 && (r.isRestored || !r.relinkDirectly(changed)) {
		subjects, from := r.subjectsOf(changed)
		regroupFrom(r.txn, subjects, from)
	}

	for i := range r.events {
		key, ev := r.events[i].Key, &r.events[i].Event

		// Set the effect of each new link. Duplicates keep the effect already computed.
		if ev.Kind != event.Linked || r.exists[i] {
			continue
		}
		if r.isGroup(key, ev.Linked) {
			effects[i] = event.Applied
		} else {
			effects[i] = event.Superseded // a later unlink has already ended the link
		}
	}
}

// subjectsOf returns the subjects affected by the given link changes, and the earliest affected
// time.
func (r *linkResolver) subjectsOf(changed []*KeyedEvent) (subjects []Key, from consent.Time) {
	from = event.MaxTime
	hasRetracted := map[Key]bool{}
	for _, keyed := range changed {
		subjects = append(subjects, keyed.Key)
		from = min(from, keyed.Event.OccurredAt)

		// A retraction may also affect ids that the subject was previously linked to.
		if keyed.Event.Kind == event.Retracted && !hasRetracted[keyed.Key] {
			hasRetracted[keyed.Key] = true
			from = event.MinTime
			for _, earlier := range linkEventsOf(r.txn, keyed.Key) {
				subjects = append(subjects, earlier.Linked...)
			}
		}
	}
	return subjects, from
}

// regroupFrom recomputes the links of the changed subjects, and of all ids currently or formerly
// linked to them. The last argument is a lower bound on the changed events' timestamps.
func regroupFrom(txn *entryTxn, changed []Key, from consent.Time) {
	graph := linkGraph(txn, nil)
	concerned := map[Key]bool{}
	for _, key := range slices.Compact(slices.SortedFunc(slices.Values(changed), compareKeys)) {
		for _, other := range graph.Connected(key) {
			concerned[other] = true
		}

		// Add the previously linked ids, because the graph search misses links that were just
		// removed.
		if before := txn.subject(key).links; before != nil {
			for _, other := range before.others {
				concerned[other.Key] = true
			}
		}
	}

	for key := range concerned {
		// Skip a subject that has never been linked: checks read its own record, with nothing
		// merged in.
		s := txn.subject(key)
		if s.links == nil && !s.record.HasLinks() {
			continue
		}

		s.links = cmp.Or(s.links, &linkState{served: s.before})
		others := make([]link, 0, len(s.links.others)+1)
		s.links.replace(graph.AppendLinks(others, key), from)
	}
}
