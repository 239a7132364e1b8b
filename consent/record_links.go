package consent

import "slices"

// LinkedAt returns the time since which the id is linked with other ids, or zero.
func (r Record) LinkedAt() Time { return r.subjectTime(lastLinked) }

// subjectTime returns one of the times under factSubject, or zero.
func (r Record) subjectTime(id NameID) Time {
	// Facts are sorted, and most records end before these times. That saves the search.
	if facts := r.facts(); len(facts) == 0 || facts[len(facts)-1] < factKey(factSubject, id) {
		return 0
	}
	return Time(r.fact(factSubject, id))
}

// HasLinks reports whether the id is linked, or still shares blocking events with former links.
func (r Record) HasLinks() bool { return r.LinkedAt() != 0 || r.subjectTime(lastUnlinked) != 0 }

// ReassignedAt returns the time since which the id belongs to somebody else, or zero.
func (r Record) ReassignedAt() Time { return r.subjectTime(lastReassigned) }

// LinkPeriod has the links of an id between two events that ended all of them.
type LinkPeriod struct {
	// Sets has the ids of each link.
	Sets [][]Pseudonym
	// Until is the time up to which the ids share blocking events. It is MaxTime for the current
	// links, and zero if they share nothing any more.
	Until Time

	// isComplete is set if the period has the first copy of each link since the unlink before it.
	// Only then it has linkTimes.
	isComplete bool
	// linkTimes has the time of each set, or zero if a dropped copy may have come before it.
	linkTimes []Time
}

// Has reports whether the period has a link of exactly these ids.
func (p LinkPeriod) Has(ids []Pseudonym) bool {
	return slices.ContainsFunc(p.Sets, func(set []Pseudonym) bool { return slices.Equal(set, ids) })
}

// LinkedAnewAt returns the time of the period's first link of exactly these ids, if the history
// shows that no such link came between it and the unlink before. Otherwise it returns zero.
func (p LinkPeriod) LinkedAnewAt(ids []Pseudonym) Time {
	for i, at := range p.linkTimes {
		if slices.Equal(p.Sets[i], ids) {
			return at
		}
	}
	return 0
}

// add adds a link.
func (p *LinkPeriod) add(link *Event) {
	p.Sets = append(p.Sets, link.Linked)

	switch {
	case !p.isComplete:
		// No link of the period is known to be the first since the unlink.
	case link.Replaces != 0:
		// A restore leaves retracted links out, so even the first link may have replaced a copy.
		p.linkTimes = append(p.linkTimes, 0)
	default:
		p.linkTimes = append(p.linkTimes, link.OccurredAt)
	}
}

// ArrivesPromptly reports whether an unlink arrives when it happens, given the id's record. A late
// unlink may fall among the dropped copies of a link. A record doesn't show the copies that earlier
// releases have dropped, so the unlink also has to be recent. An unlink with a date of its own is
// never prompt, because dated events mean the same in any order of arrival.
func (e *Event) ArrivesPromptly(r Record, arrival Time) bool {
	const maxDelay Time = 10 * 1000
	isRecent := arrival-e.OccurredAt <= maxDelay
	return e.Stamped && isRecent && e.OccurredAt >= r.Newest()
}

// hasRetractedLink reports whether a history has a retracted link. The dropped copies of that link
// may still be meant, and no event shows their times.
func hasRetractedLink(history []Event, retractedBy []int) bool {
	for i := range history {
		if history[i].Kind == Linked && isRetractedAt(retractedBy, i) {
			return true
		}
	}
	return false
}

// keepsPastShared reports whether an unlink leaves the earlier blocking events shared. The length
// of an unlink's Linked field is a flag:
//
//   - With 2, the id leaves its group, which still shares the earlier blocking events.
//   - With 1, the id leaves its group, and shares nothing any more.
//   - With 0, as by the oldest rules, the links also end for the other ids in them.
func (e *Event) keepsPastShared() bool { return len(e.Linked) > 1 }

// LinkPeriods returns the links in a history that aren't retracted, given the id's own record. The
// current links come first. Then come the links that each Unlinked has ended, the newest first.
func (r Record) LinkPeriods(history []Event) []LinkPeriod {
	periods := []LinkPeriod{{Until: MaxTime}}
	history = withReplacedLinks(history)
	retractedBy := Retractions(history)
	mayLackLinks := hasRetractedLink(history, retractedBy)

	for _, i := range inOrder(history) {
		if !isEffective(history, retractedBy, i) {
			continue
		}
		event := &history[i]
		current := &periods[0]

		switch event.Kind {
		case Linked:
			current.add(event)
		case Unlinked:
			// If the id has passed to another person, the former owner keeps their opt-outs. The
			// record has dropped them, so all periods up to the reassignment go on sharing them.
			isShared := event.keepsPastShared() || event.OccurredAt <= r.ReassignedAt()

			// An unlink by the oldest rules ends the links for all ids, so no period is left.
			if !isShared && len(event.Linked) == 0 {
				*current = LinkPeriod{Until: MaxTime}
				continue
			}

			// The period stays even if it shares nothing, because its links connect other ids.
			current.Until = 0
			if isShared {
				current.Until = event.OccurredAt
			}
			next := LinkPeriod{Until: MaxTime, isComplete: event.Prompt && !mayLackLinks}
			periods = slices.Insert(periods, 0, next)
		}
	}
	return periods
}

// SharesUntil reports whether an event of this id applies to the ids that it was linked with until
// a time.
func (r Record) SharesUntil(until Time, event *Event) bool {
	switch {
	case event.Kind == Unlinked:
		// The unlink that ends the period is left out. As a reassignment it would drop all facts.
		return event.OccurredAt < until
	case event.SentAt() <= until, event.Kind.ChangesLinks():
		// An opt-out from a slow clock is shared by the time that it was sent with: see
		// clock_skew.go. A retraction applies whatever its time, because it may take back a shared
		// opt-out. A later link passes too, but adds no blocking event.
		return true
	}

	// Anna objects, unlinks the address, and lifts the objection there. The lifting has to reach
	// the ids that got the objection, unless the address belongs to somebody else by then. A
	// guardian's authorisation lifts a guardian's refusal in the same way. The owner is the same if
	// the period ended after the reassignment, or if the lifting came before it.
	lifts := event.Kind.rule().endsDenial || event.Attributes.isGuardianAuthorisation()
	isSameOwner := until > r.ReassignedAt() || event.OccurredAt < r.ReassignedAt()
	return lifts && isSameOwner
}

// FoldShared returns a record with the blocking events that the id shares with the ids that it was
// linked with until a time, given its own record and its history.
func (r Record) FoldShared(history []Event, until Time, c FoldContext) Record {
	c.Rules = r.ownContext().Rules
	shared := slices.DeleteFunc(slices.Clone(history), func(e Event) bool {
		return !r.SharesUntil(until, &e)
	})

	// An erasure without a time leaves little but blocking events and their liftings.
	f := newFoldState(FoldHistory(shared, c), 0, c)
	f.erase(0)

	// An invalidation concerns only its own id. If it stayed, it would make the copies under other
	// ids invalid: see backdate. The id's times after otherErased are no blocking events. Only the
	// times of submissions among them are shared, because they still date copies under other ids.
	f.dropFacts(func(kind factKind, id NameID, _ Time) bool {
		isSubmission := id >= submissionFacts && id < residenceFacts
		isOwnTime := kind == factSubject && id > otherErased && !isSubmission
		return kind == factKind(MarkInvalidated) || isOwnTime
	})
	return f.record
}
