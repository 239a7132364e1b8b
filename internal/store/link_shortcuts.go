package store

import (
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/store/internal/linkgraph"
)

// A group is a set of ids that are linked as one person. Recomputing it after a change reads the
// links of all its current and former members. This file has fast paths for the two most common
// changes: an unlink at logout, and a new id's first link.

// relinkDirectly is the fast path for a write with a single link change. It updates the stored
// links directly, and reports whether that was possible. changed holds the link-changing events.
func (r *linkResolver) relinkDirectly(changed []*KeyedEvent) bool {
	switch {
	case len(changed) == 1 && changed[0].Event.Kind == event.Unlinked:
		return r.leaveGroup(changed[0].Key, &changed[0].Event)
	case len(changed) == 2 && isLinkOf(changed[0], changed[1]):
		a, b := changed[0], changed[1]
		return r.joinGroup(a, b) || r.joinGroup(b, a)
	default:
		return false
	}
}

// isLinkOf reports whether a and b are the two halves of a link between exactly two ids. A link is
// stored as one event under each id.
func isLinkOf(a, b *KeyedEvent) bool {
	ids := []Key{a.Key, b.Key}
	slices.SortFunc(ids, compareKeys)
	linksBoth := func(keyed *KeyedEvent) bool {
		return keyed.Event.Kind == event.Linked && slices.Equal(keyed.Event.Linked, ids)
	}
	return a.Key != b.Key && linksBoth(a) && linksBoth(b)
}

// isOnlyChange reports whether the current log entry changes the subject only by appending event,
// which must be newer than the rest of its history.
func (s *pendingSubject) isOnlyChange(ev *event.Event) bool {
	isPlain := s.record.ReassignedAt() == 0 && (s.links == nil || !s.links.relinked)
	addsOnlyEvent := len(s.changes) == 1 && s.changes[0].event.event == ev
	return isPlain && addsOnlyEvent && ev.OccurredAt > s.before.Newest()
}

// leaveGroup ends a subject's links at an unlink that is its newest event. The other ids stay
// linked to each other.
func (r *linkResolver) leaveGroup(key Key, unlink *event.Event) bool {
	// The fast path handles only LeaveAndShare. After the unlinks that older releases wrote, the
	// ids no longer share even their past events.
	s := r.txn.subject(key)
	keepsSharing := event.DecodeUnlinkMode(unlink.Linked) == event.LeaveAndShare
	if s.links == nil || !keepsSharing || !s.isOnlyChange(unlink) {
		return false
	}

	at := unlink.OccurredAt
	links := slices.Clone(s.links.others)
	for i := range links {
		if links[i].Until > at {
			links[i].Until = at
			r.txn.subject(links[i].Key).links.set(link{Key: key, Until: at}, at)
		}
	}

	slices.SortFunc(links, linkgraph.Compare)
	s.links.replace(links, at)
	return true
}

// joinGroup links a new id with an existing id (member), and with every id that member is linked
// to. It returns false if member may ever have been unlinked, because its stored links could then
// belong to different sets of ids.
func (r *linkResolver) joinGroup(added, member *KeyedEvent) bool {
	s, known := r.txn.subject(added.Key), r.txn.subject(member.Key)
	isNew := len(s.before) == 0 && s.isOnlyChange(&added.Event)
	if !isNew || known.links == nil || !known.isOnlyChange(&member.Event) {
		return false
	}

	hasLeft := false
	isEnd := func(kind event.Kind) bool {
		return kind == event.Unlinked || kind == event.Retracted
	}
	r.txn.eachEventAfterChanges(member.Key, event.MinTime, isEnd, func(*storedEvent) bool {
		hasLeft = true
		return false
	})
	if hasLeft {
		return false
	}

	at := min(added.Event.OccurredAt, member.Event.OccurredAt)
	links := append(slices.Clone(known.links.others), currentLink(member.Key))
	slices.SortFunc(links, linkgraph.Compare)
	s.links = &linkState{served: s.before}
	s.links.replace(links, at)

	for _, l := range links {
		r.txn.subject(l.Key).links.set(link{Key: added.Key, Until: l.Until}, at)
	}
	return true
}

// set adds or replaces one link. at is the time of the event that caused the change.
func (l *linkState) set(changed link, at consent.Time) {
	// Copy the list, because the cache may share it.
	others := append(make([]link, 0, len(l.others)+1), l.others...)
	others = slices.DeleteFunc(others, func(other link) bool { return other.Key == changed.Key })

	position, _ := slices.BinarySearchFunc(others, changed, linkgraph.Compare)
	l.replace(slices.Insert(others, position, changed), at)
}
