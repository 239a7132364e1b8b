package consent

import "slices"

// A revocation without time and reference is new only for what its source has blocked since it last
// sent that revocation. Each night the CRM sends "no objection to anything". Anna objects to
// profiling at the desk, and leaves the newsletter in the CRM. The next night's revocation is then
// new for the newsletter, and old for the profiling.

// revocationReplay says which earlier revocations a revocation without time and reference replays.
type revocationReplay struct {
	// original is the first of the revocations that the source has replayed since.
	original original
	// last is the index of the source's latest event about the same thing if that is a revocation,
	// or -1.
	last int
	// isContradicted is set if that latest event blocks all that the revocation names.
	isContradicted bool
	// renewals are the parts of the revocation that its source has blocked since the original.
	renewals []renewal
}

// renewal is a part of a replayed revocation that applies from a later time than the rest.
type renewal struct {
	at        Time
	scope     Scope
	objection ObjectionKind
}

// findRevocationReplay finds the original of a revocation without time and reference.
func (s *sources) findRevocationReplay(index int) *revocationReplay {
	revocation := &s.events[index]
	key := revocation.statementKey()
	related := s.relatedTo(revocation)
	found := &revocationReplay{original: s.own(index), last: -1}

	// The source's latest event shows whether the revocation may be an exact replay of that event,
	// or follows a blocking event for all that it names.
	if len(related) > 0 {
		last := &s.events[related[0]]
		if last.Kind == revocation.Kind {
			found.last = related[0]
		}
		found.isContradicted = last.Kind != revocation.Kind && last.includes(revocation)
	}

	// The revocation replays the earlier revocations, which may be replays themselves. The oldest
	// of them comes last, and decides whether the original is retracted.
	isReplay := false
	for _, i := range related {
		if s.events[i].Kind != revocation.Kind {
			continue
		}
		first := s.originalOfRevocation(i)

		// A revocation with another scope may be the correction of a retracted revocation.
		if s.events[i].statementKey() != key {
			first.retractedAt = 0
		}
		at := min(found.original.at, first.at)
		found.original = original{at: at, retractedAt: first.retractedAt}
		isReplay = true
	}

	// It may also replay a revocation that is gone, unless the history has a later event about all
	// of it.
	removed := s.removed(key, s.c.traceTime(key))
	isEarlier := removed.at != 0 && removed.at <= found.original.at
	if isEarlier && !s.isSettledSince(revocation, related, removed.at) {
		found.original = removed
		isReplay = true
	}

	// Another id of the person may have had it earlier: see fold_person.go.
	if shared := s.c.sharedTime(revocation, sharedOriginal); shared < found.original.at {
		found.original.at = shared
		isReplay = true
	}

	// A new revocation applies from its own time as a whole, so it needs no renewals.
	if isReplay {
		found.renewals = s.renewals(revocation, related, found.original.at)
	}
	return found
}

// relatedTo returns the indexes of the source's revocations and blocking events that are about the
// same thing as a revocation, the newest first. The list ends with the first that includes all of
// it.
func (s *sources) relatedTo(revocation *Event) (related []int) {
	for _, i := range slices.Backward(s.revocations[revocation.Evidence.Source]) {
		previous := &s.events[i]

		// A blocking event that arrived after the revocation doesn't make the revocation new. Its
		// source sent the revocation without knowing of it. An earlier revocation is an original
		// whenever it has arrived.
		cameLate := previous.Kind != revocation.Kind &&
			previous.Recorded.isLaterThan(revocation.Recorded)
		if cameLate || !revocation.overlaps(previous) {
			continue
		}

		related = append(related, i)
		if previous.includes(revocation) {
			break
		}
	}
	return related
}

// originalOfRevocation returns the original of a revocation that the sources have noted.
func (s *sources) originalOfRevocation(index int) original {
	first := s.own(index)
	if chain := s.found.revocations[index]; chain != nil {
		first.at = chain.original.at
		first.retractedAt = max(first.retractedAt, chain.original.retractedAt)
	}
	return first
}

// isSettledSince reports whether the history alone decides the original of a revocation, whether or
// not a removed revocation was sent at a time. The oldest related event has to be about the whole
// revocation. If it is a blocking event since that time, it has made the revocation new. If it is
// another revocation, its original applies.
func (s *sources) isSettledSince(revocation *Event, related []int, at Time) bool {
	if len(related) == 0 {
		return false
	}

	oldest := &s.events[related[len(related)-1]]
	return oldest.includes(revocation) &&
		(oldest.Kind == revocation.Kind || oldest.OccurredAt >= at)
}

// renewals returns the parts of a revocation that its source has blocked since a time, given the
// result of relatedTo. Each part applies from the first revocation after its blocking event.
func (s *sources) renewals(revocation *Event, related []int, since Time) (renewals []renewal) {
	var laterRevocations []*Event
	for _, i := range related {
		event := &s.events[i]
		if event.Kind == revocation.Kind {
			laterRevocations = append(laterRevocations, event)
			continue
		}
		if event.OccurredAt < since {
			// The revocation applies from its original anyway, which is after this blocking event.
			break
		}

		part := renewal{at: revocation.OccurredAt, objection: revocation.Objection}

		// The list has the newest revocation first, so the last match is the first revocation after
		// the blocking event. Another id of the person may have had that revocation earlier still.
		for _, later := range laterRevocations {
			if later.overlaps(event) {
				part.at = later.OccurredAt
			}
		}
		part.at = min(part.at, s.c.sharedTime(revocation, sharedRenewal))

		// The revocation is new only for the kind of objection that the source has recorded. Other
		// revocations have no such kind. A withdrawal, a refusal or an unclear objection is about
		// all kinds, and narrows nothing.
		if revocation.Kind == ObjectionLifted && event.Objection != ObjectionUnclear {
			part.objection = event.Objection
		}

		var isNamed bool
		if part.scope, isNamed = commonScope(revocation, event); isNamed {
			renewals = append(renewals, part)
		}
	}
	return renewals
}

// overlaps reports whether a revocation and another revocation or blocking event are about the same
// thing, at least in part. The method makes no difference.
func (e *Event) overlaps(other *Event) bool {
	if !slices.Contains(e.RestatedKinds(), other.Kind) || !e.sharesName(other) {
		return false
	}
	if other.Kind != e.Kind {
		return objectionsMatch(other.Objection, e.Objection)
	}

	// An unclear revocation lifts each kind of objection.
	isUnclear := e.Objection == ObjectionUnclear || other.Objection == ObjectionUnclear
	return isUnclear || e.Objection == other.Objection
}

// includes reports whether an event that overlaps a revocation is about all that the revocation
// names.
func (e *Event) includes(revocation *Event) bool {
	// An event about one kind of objection leaves out a part of a revocation of all kinds.
	isOtherKind := revocation.Kind == ObjectionLifted && e.Objection != ObjectionUnclear &&
		e.Objection != revocation.Objection

	switch {
	case isOtherKind:
		return false
	case revocation.Scope.IsEmpty():
		// The revocation is about everything, which no list of names includes.
		return e.Scope.IsEmpty()
	default:
		covered := revocation.Scope.coveredBy(e)
		return covered.text() == revocation.Scope.text()
	}
}

// commonScope returns the names that both events are about, and whether there are any. A purpose in
// one event and a channel in the other have no common name.
func commonScope(a, b *Event) (common Scope, isNamed bool) {
	if a.Scope.IsEmpty() && b.Scope.IsEmpty() {
		return common, true
	}

	ofA, ofB := a.Scope.coveredBy(b), b.Scope.coveredBy(a)
	common = Scope{
		Permissions: slices.Concat(ofA.Permissions, ofB.Permissions),
		Purposes:    slices.Concat(ofA.Purposes, ofB.Purposes),
		Channels:    slices.Concat(ofA.Channels, ofB.Channels),
	}
	return common, !common.IsEmpty()
}

// coveredBy returns the names of the scope that an event is about as a whole.
func (s *Scope) coveredBy(event *Event) Scope {
	filter := func(names []string, prefix string) []string {
		isUncovered := func(name string) bool { return !event.Covers(prefix + name) }
		return slices.DeleteFunc(slices.Clone(names), isUncovered)
	}
	return Scope{
		Permissions: filter(s.Permissions, ""),
		Purposes:    filter(s.Purposes, ""),
		Channels:    filter(s.Channels, "/"),
	}
}
