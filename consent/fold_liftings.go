package consent

import "slices"

// A lifting without time and reference is new only for what its source has blocked since it last
// sent that lifting. Each night the CRM sends "no objection to anything". Anna objects to profiling
// at the desk, and leaves the newsletter in the CRM. The next night's lifting is then new for the
// newsletter, and old for the profiling.

// liftingReplay says which earlier liftings a lifting without time and reference replays.
type liftingReplay struct {
	// original is the first of the liftings that the source has replayed since.
	original original
	// last is the index of the source's latest event about the same thing if that is a lifting, or
	// -1.
	last int
	// isContradicted is set if that latest event blocks all that the lifting names.
	isContradicted bool
	// renewals are the parts of the lifting that its source has blocked since the original.
	renewals []renewal
}

// renewal is a part of a replayed lifting that applies from a later time than the rest.
type renewal struct {
	at        Time
	scope     Scope
	objection ObjectionKind
}

// findLiftingReplay finds the original of a lifting without time and reference.
func (s *sources) findLiftingReplay(index int) *liftingReplay {
	lifting := &s.events[index]
	key := lifting.statementKey()
	related := s.relatedTo(lifting)
	found := &liftingReplay{original: s.own(index), last: -1}

	// The source's latest event shows whether the lifting may be an exact replay of that event, or
	// follows a blocking event for all that it names.
	if len(related) > 0 {
		last := &s.events[related[0]]
		if last.Kind == lifting.Kind {
			found.last = related[0]
		}
		found.isContradicted = last.Kind != lifting.Kind && last.includes(lifting)
	}

	// The lifting replays the earlier liftings, which may be replays themselves. The oldest of them
	// comes last, and decides whether the original is retracted.
	isReplay := false
	for _, i := range related {
		if s.events[i].Kind != lifting.Kind {
			continue
		}
		first := s.originalOfLifting(i)

		// A lifting with another scope may be the correction of a retracted lifting.
		if s.events[i].statementKey() != key {
			first.retractedAt = 0
		}
		at := min(found.original.at, first.at)
		found.original = original{at: at, retractedAt: first.retractedAt}
		isReplay = true
	}

	// It may also replay a lifting that is gone, unless the history has a later event about all of
	// it.
	removed := s.removed(key, s.c.traceTime(key))
	isEarlier := removed.at != 0 && removed.at <= found.original.at
	if isEarlier && !s.isSettledSince(lifting, related, removed.at) {
		found.original = removed
		isReplay = true
	}

	// Another id of the person may have had it earlier: see fold_person.go.
	if shared := s.c.sharedTime(lifting, sharedOriginal); shared < found.original.at {
		found.original.at = shared
		isReplay = true
	}

	// A new lifting applies from its own time as a whole, so it needs no renewals.
	if isReplay {
		found.renewals = s.renewals(lifting, related, found.original.at)
	}
	return found
}

// relatedTo returns the indexes of the source's liftings and blocking events that are about the
// same thing as a lifting, the newest first. The list ends with the first that includes all of it.
func (s *sources) relatedTo(lifting *Event) (related []int) {
	for _, i := range slices.Backward(s.liftings[lifting.Evidence.Source]) {
		previous := &s.events[i]

		// A blocking event that arrived after the lifting doesn't make the lifting new. Its source
		// sent the lifting without knowing of it. An earlier lifting is an original whenever it has
		// arrived.
		cameLate := previous.Kind != lifting.Kind && previous.Recorded.isLaterThan(lifting.Recorded)
		if cameLate || !lifting.overlaps(previous) {
			continue
		}

		related = append(related, i)
		if previous.includes(lifting) {
			break
		}
	}
	return related
}

// originalOfLifting returns the original of a lifting that the sources have noted.
func (s *sources) originalOfLifting(index int) original {
	first := s.own(index)
	if chain := s.found.liftings[index]; chain != nil {
		first.at = chain.original.at
		first.retractedAt = max(first.retractedAt, chain.original.retractedAt)
	}
	return first
}

// isSettledSince reports whether the history alone decides the original of a lifting, whether or
// not a removed lifting was sent at a time. The oldest related event has to be about the whole
// lifting. If it is a blocking event since that time, it has made the lifting new. If it is another
// lifting, its original applies.
func (s *sources) isSettledSince(lifting *Event, related []int, at Time) bool {
	if len(related) == 0 {
		return false
	}

	oldest := &s.events[related[len(related)-1]]
	return oldest.includes(lifting) && (oldest.Kind == lifting.Kind || oldest.OccurredAt >= at)
}

// renewals returns the parts of a lifting that its source has blocked since a time, given the
// result of relatedTo. Each part applies from the first lifting after its blocking event.
func (s *sources) renewals(lifting *Event, related []int, since Time) (renewals []renewal) {
	var laterLiftings []*Event
	for _, i := range related {
		event := &s.events[i]
		if event.Kind == lifting.Kind {
			laterLiftings = append(laterLiftings, event)
			continue
		}
		if event.OccurredAt < since {
			// The lifting applies from its original anyway, which is after this blocking event.
			break
		}

		part := renewal{at: lifting.OccurredAt, objection: lifting.Objection}

		// The list has the newest lifting first, so the last match is the first lifting after the
		// blocking event. Another id of the person may have had that lifting earlier still.
		for _, later := range laterLiftings {
			if later.overlaps(event) {
				part.at = later.OccurredAt
			}
		}
		part.at = min(part.at, s.c.sharedTime(lifting, sharedRenewal))

		// The lifting is new only for the kind of objection that the source has recorded. Other
		// liftings have no such kind. A withdrawal, a refusal or an unclear objection is about all
		// kinds, and narrows nothing.
		if lifting.Kind == ObjectionLifted && event.Objection != ObjectionUnclear {
			part.objection = event.Objection
		}

		var isNamed bool
		if part.scope, isNamed = commonScope(lifting, event); isNamed {
			renewals = append(renewals, part)
		}
	}
	return renewals
}

// overlaps reports whether a lifting and another lifting or blocking event are about the same
// thing, at least in part. The method makes no difference.
func (e *Event) overlaps(other *Event) bool {
	if !slices.Contains(e.RestatedKinds(), other.Kind) || !e.sharesName(other) {
		return false
	}
	if other.Kind != e.Kind {
		return objectionsMatch(other.Objection, e.Objection)
	}

	// An unclear lifting lifts each kind of objection.
	isUnclear := e.Objection == ObjectionUnclear || other.Objection == ObjectionUnclear
	return isUnclear || e.Objection == other.Objection
}

// includes reports whether an event that overlaps a lifting is about all that the lifting names.
func (e *Event) includes(lifting *Event) bool {
	// An event about one kind of objection leaves out a part of a lifting of all kinds.
	isOtherKind := lifting.Kind == ObjectionLifted && e.Objection != ObjectionUnclear &&
		e.Objection != lifting.Objection

	switch {
	case isOtherKind:
		return false
	case lifting.Scope.IsEmpty():
		// The lifting is about everything, which no list of names includes.
		return e.Scope.IsEmpty()
	default:
		covered := lifting.Scope.coveredBy(e)
		return covered.text() == lifting.Scope.text()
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
