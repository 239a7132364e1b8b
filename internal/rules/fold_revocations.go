package rules

import (
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
)

// A resent revocation without a time or reference is a replay, except for opt-outs that the same
// source recorded since it last sent the revocation. For example, the CRM sends "no objection to
// anything" every night. Anna objects to profiling at the service desk, and unsubscribes from the
// newsletter in the CRM. The next night's revocation lifts the newsletter opt-out, but not the
// objection.

// revocationReplay is the result of replay detection for a revocation without a time or reference.
type revocationReplay struct {
	// original is the first revocation in the chain of replays.
	original original
	// last is the index of the source's latest overlapping event, or -1 if that isn't a revocation.
	last int
	// isContradicted is set if the source's latest event in this scope is a blocking event that
	// covers everything the revocation lifts.
	isContradicted bool
	// renewals are the parts of the revocation that count as new and aren't backdated, because the
	// same source sent a blocking event for them after it first sent the revocation.
	renewals []renewal
}

// renewal is the part of a resent revocation that counts as new. For example, a source sends "no
// objection to anything", then a newsletter opt-out, then "no objection" again. The resend is new
// for the newsletter, and is a backdated replay for everything else.
type renewal struct {
	at        consent.Time
	scope     event.Scope
	objection event.ObjectionKind
}

// findRevocationReplay finds the original of a revocation that has no explicit time or reference.
func (s *sources) findRevocationReplay(index int) *revocationReplay {
	revocation := &s.events[index]
	key := statementKey(revocation)
	related := s.relatedTo(revocation)
	found := &revocationReplay{original: s.own(index), last: -1}

	// Check whether the source's latest event is a revocation, which this one may exactly replay,
	// or a blocking event that covers the entire scope.
	if len(related) > 0 {
		last := &s.events[related[0]]
		if last.Kind == revocation.Kind {
			found.last = related[0]
		}
		found.isContradicted = last.Kind != revocation.Kind && includes(last, revocation)
	}

	// If the source has sent overlapping revocations before, this one is a replay: backdate it to
	// when the earliest was first sent. It also counts as retracted if the oldest one, visited
	// last, is.
	isReplay := false
	for _, i := range related {
		if s.events[i].Kind != revocation.Kind {
			continue
		}
		first := s.originalOfRevocation(i)

		// If the earlier revocation has a different scope, its retraction doesn't carry over: this
		// one may have been sent to correct it.
		if statementKey(&s.events[i]) != key {
			first.retractedAt = 0
		}
		at := min(found.original.at, first.at)
		found.original = original{at: at, retractedAt: first.retractedAt}
		isReplay = true
	}

	// The first occurrence may have been removed from the history, leaving only its time. Backdate
	// to that time, unless the remaining events make it irrelevant.
	removed := s.removed(key, s.c.storedTime(key))
	isEarlier := removed.at != 0 && removed.at <= found.original.at
	if isEarlier && !s.canIgnoreRemoved(revocation, related, removed.at) {
		found.original = removed
		isReplay = true
	}

	// The revocation may have been sent even earlier under a linked id (see
	// fold_linked_replays.go).
	if shared := s.c.sharedTime(revocation, sharedOriginal); shared < found.original.at {
		found.original.at = shared
		isReplay = true
	}

	// For a replay, find the parts that are exempt from backdating. Any other revocation applies in
	// full at its own time.
	if isReplay {
		found.renewals = s.renewals(revocation, related, found.original.at)
	}
	return found
}

// relatedTo returns the indexes of the same source's revocations and blocking events that overlap
// revocation, newest first. It stops at the first one that covers the entire scope.
func (s *sources) relatedTo(revocation *event.Event) (related []int) {
	for _, i := range slices.Backward(s.revocations[revocation.Evidence.Source]) {
		previous := &s.events[i]

		// Skip a blocking event that was recorded after the revocation, because the source can't
		// have meant to lift it. Earlier-dated revocations count even if they arrived later.
		cameLate := previous.Kind != revocation.Kind &&
			previous.Recorded.IsLaterThan(revocation.Recorded)
		if cameLate || !overlaps(revocation, previous) {
			continue
		}

		related = append(related, i)
		if includes(previous, revocation) {
			break
		}
	}
	return related
}

// originalOfRevocation returns when the revocation s.events[index] was first sent, and when it was
// retracted, if ever. Replay detection must already have processed it.
func (s *sources) originalOfRevocation(index int) original {
	first := s.own(index)
	if chain := s.found.revocations[index]; chain != nil {
		first.at = chain.original.at
		first.retractedAt = max(first.retractedAt, chain.original.retractedAt)
	}
	return first
}

// canIgnoreRemoved reports whether replay detection can ignore an earlier copy of revocation that
// was sent at the given time and later removed from the history. It can if the oldest event in
// related covers the revocation's entire scope, and is either:
//   - a revocation, which then counts as the first occurrence; or
//   - a blocking event no older than the removed copy, after which a resend isn't a replay.
func (s *sources) canIgnoreRemoved(revocation *event.Event, related []int, at consent.Time) bool {
	if len(related) == 0 {
		return false
	}

	oldest := &s.events[related[len(related)-1]]
	return includes(oldest, revocation) &&
		(oldest.Kind == revocation.Kind || oldest.OccurredAt >= at)
}

// renewals returns the parts of a resent revocation that count as new, because the same source has
// sent a blocking event for them in between. Each part is dated at the first resend after its
// blocking event. since is when the revocation was first sent, and related is the result of
// relatedTo.
func (s *sources) renewals(
	revocation *event.Event, related []int, since consent.Time,
) (renewals []renewal) {
	var laterRevocations []*event.Event
	for _, i := range related {
		ev := &s.events[i]
		if ev.Kind == revocation.Kind {
			laterRevocations = append(laterRevocations, ev)
			continue
		}
		if ev.OccurredAt < since {
			// This blocking event and all remaining ones predate the original revocation, which
			// already lifts them.
			break
		}

		part := renewal{at: revocation.OccurredAt, objection: revocation.Objection}

		// laterRevocations is sorted newest first, so the last match is the first revocation after
		// the blocking event. A linked id may have an even earlier one.
		for _, later := range laterRevocations {
			if overlaps(later, ev) {
				part.at = later.OccurredAt
			}
		}
		part.at = min(part.at, s.c.sharedTime(revocation, sharedRenewal))

		// If the source sent one kind of objection, such as to profiling, the revocation is new
		// only for that kind. Withdrawals, refusals and ObjectionUnclear cover all kinds.
		if revocation.Kind == event.ObjectionLifted && ev.Objection != event.ObjectionUnclear {
			part.objection = ev.Objection
		}

		var isNamed bool
		if part.scope, isNamed = commonScope(revocation, ev); isNamed {
			renewals = append(renewals, part)
		}
	}
	return renewals
}

// overlaps reports whether the revocation e and another revocation or blocking event overlap in
// kind and scope. The method is ignored.
func overlaps(e, other *event.Event) bool {
	if !slices.Contains(e.KindsToCompare(), other.Kind) || !sharesName(e, other) {
		return false
	}
	if other.Kind != e.Kind {
		return objectionsMatch(other.Objection, e.Objection)
	}

	// A revocation with ObjectionUnclear lifts all kinds of objections, so it overlaps any other.
	isUnclear := e.Objection == event.ObjectionUnclear || other.Objection == event.ObjectionUnclear
	return isUnclear || e.Objection == other.Objection
}

// includes reports whether e, which must overlap revocation, covers it completely.
func includes(e, revocation *event.Event) bool {
	// The objection kinds must be covered too: an objection to profiling alone doesn't cover a
	// revocation of all objections.
	isOtherKind := revocation.Kind == event.ObjectionLifted &&
		e.Objection != event.ObjectionUnclear && e.Objection != revocation.Objection

	switch {
	case isOtherKind:
		return false
	case revocation.Scope.IsEmpty():
		// Only a global event covers a global revocation.
		return e.Scope.IsEmpty()
	default:
		covered := coveredBy(&revocation.Scope, e)
		return scopeText(&covered) == scopeText(&revocation.Scope)
	}
}

// commonScope returns the intersection of two events' scopes, and whether they intersect. A purpose
// in one and a channel in the other aren't considered to intersect.
func commonScope(a, b *event.Event) (common event.Scope, isNamed bool) {
	if a.Scope.IsEmpty() && b.Scope.IsEmpty() {
		return common, true
	}

	ofA, ofB := coveredBy(&a.Scope, b), coveredBy(&b.Scope, a)
	common = event.Scope{
		Permissions: slices.Concat(ofA.Permissions, ofB.Permissions),
		Purposes:    slices.Concat(ofA.Purposes, ofB.Purposes),
		Channels:    slices.Concat(ofA.Channels, ofB.Channels),
	}
	return common, !common.IsEmpty()
}

// coveredBy returns the names in the scope that event covers completely.
func coveredBy(s *event.Scope, ev *event.Event) event.Scope {
	filter := func(names []string, prefix string) []string {
		isUncovered := func(name string) bool { return !ev.Covers(prefix + name) }
		return slices.DeleteFunc(slices.Clone(names), isUncovered)
	}
	return event.Scope{
		Permissions: filter(s.Permissions, ""),
		Purposes:    filter(s.Purposes, ""),
		Channels:    filter(s.Channels, "/"),
	}
}
