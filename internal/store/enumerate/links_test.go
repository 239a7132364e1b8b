package enumerate

import (
	"cmp"
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
)

// links models which ids belong to the same person, as specified in docs/ids.md.
type links struct {
	linkedUntil  [maxIDs][maxIDs]consent.Time // zero if the two ids were never linked
	everLinked   persons                      // grouping that ignores unlinks
	reassignedAt [maxIDs]consent.Time         // when an id got a new owner
	formerOwner  [maxIDs][maxIDs]consent.Time // the id's linkedUntil at reassignment
	wasLinked    [maxSteps]bool               // per invalidation: the id was linked then
	lastUnlink   consent.Time
}

// persons maps each id to a person number. Linked ids share a number.
type persons [maxIDs]int

func (p *persons) join(ids []int) {
	for _, id := range ids {
		former := p[id]
		for other := range p {
			if p[other] == former {
				p[other] = p[ids[0]]
			}
		}
	}
}

// hasOther reports whether the person has another id.
func (p *persons) hasOther(id int) bool {
	return slices.Contains(p[:id], p[id]) || slices.Contains(p[id+1:], p[id])
}

// readLinks processes the link and unlink steps in timestamp order.
func (v *view) readLinks() {
	changes := make(story, 0, maxSteps)
	for _, s := range v.story {
		if s.is("link", "unlink", "invalidate") {
			changes = append(changes, s)
		}
	}

	// If timestamps are equal, links are applied last.
	order := []string{"invalidate", "unlink", "link"}
	rank := func(s *step) int { return slices.Index(order, s.verb) }
	slices.SortStableFunc(changes, func(a, b *step) int {
		return cmp.Or(cmp.Compare(a.at, b.at), rank(a)-rank(b))
	})

	var linkedSince [maxIDs]consent.Time
	current := persons{0, 1, 2}
	v.everLinked = current
	for _, s := range changes {
		switch {
		case s.is("invalidate"):
			v.wasLinked[s.index] = current.hasOther(s.id)
		case s.is("link") && v.applies(s):
			current.join(s.ids)
			for _, id := range s.ids {
				linkedSince[id] = cmp.Or(linkedSince[id], s.at)
			}
			v.everLinked.join(s.ids)
		case s.is("link") && v.restore != nil: // the restore may bring the link back
			v.everLinked.join(s.ids)
		case s.is("unlink") && v.applies(s):
			v.noteLinked(current, s.at)
			current[s.id] = maxIDs + s.index
			v.lastUnlink = s.at
			if linkedSince[s.id] != 0 && v.leavesOptOutsBehind(s, linkedSince[s.id]) {
				v.reassignedAt[s.id] = s.at
				v.formerOwner[s.id] = v.linkedUntil[s.id]
			}
			if !v.isLost(s) {
				linkedSince[s.id] = 0
			}
		}
	}
	v.noteLinked(current, event.MaxTime)
}

func (l *links) noteLinked(p persons, until consent.Time) {
	for x := range p {
		for y := range p {
			if p[x] == p[y] {
				l.linkedUntil[x][y] = until
			}
		}
	}
}

// reassigns reports whether the two steps form the documented sequence for reassigning an id:
// "invalidate NUMBER --all, and within five minutes unlink NUMBER".
func reassigns(invalidation, unlink *step) bool {
	delay := unlink.at - invalidation.at
	return invalidation.is("invalidate") && invalidation.has(everything) && unlink.is("unlink") &&
		invalidation.id == unlink.id && 0 <= delay && delay <= clockSkew
}

// leavesOptOutsBehind reports whether unlink reassigns an id that was linked at the invalidation
// and has had no event from the person since. Such an id starts with a clean record. Per the
// manual, "opt-outs stay with the person's other ids, or with this id if it had no link at the
// invalidation".
func (v *view) leavesOptOutsBehind(unlink *step, linkedSince consent.Time) bool {
	isLinkedAgain := v.some(func(s *step) bool {
		return s.is("unlink") && v.isLostBefore(s, unlink)
	})

	return v.some(func(invalidation *step) bool {
		isNew := invalidation.at > max(v.reassignedAt[unlink.id], linkedSince)
		wasLinked := v.wasLinked[invalidation.index] || isLinkedAgain
		return isNew && wasLinked && reassigns(invalidation, unlink) && !v.some(func(s *step) bool {
			isOfPerson := s.is("grant", "use") || s.isBlocking && !s.is("invalidate", "bounce")
			isBetween := invalidation.at < v.since(s) && s.at < unlink.at
			return isOfPerson && s.id == unlink.id && isBetween
		})
	})
}

// isOfFormerOwner reports whether a sale or contract predates the reassignment of its id.
func (v *view) isOfFormerOwner(fact *step) bool {
	return v.some(func(unlink *step) bool {
		return unlink.id == fact.id && v.some(func(invalidation *step) bool {
			isPair := reassigns(invalidation, unlink) ||
				reassignsByDate(invalidation, unlink) && !v.isLostBefore(unlink, invalidation)
			return isPair && max(invalidation.at, unlink.at) >= v.since(fact)
		})
	})
}

// isLost reports whether a restore discarded the unlink. Per the manual, "ids that were unlinked
// since are linked again". An unlink survives if the link that it removed is also newer than the
// backup.
func (v *view) isLost(unlink *step) bool {
	return v.isSinceBackup(unlink) && !v.some(func(s *step) bool {
		return s.is("link") && v.isSinceBackup(s) && s.at <= unlink.at
	})
}

// isLostBefore reports whether a restore discarded the unlink before the given later step.
func (v *view) isLostBefore(unlink, later *step) bool {
	return v.isLost(unlink) && later.index > v.restore.index
}

// awaitsUnlinkAgain reports whether an id is reassigned after a restore discarded an unlink. The
// ids are linked again at that point, and the manual requires the unlink to be recorded again.
func (v *view) awaitsUnlinkAgain() bool {
	return v.some(func(unlink *step) bool {
		return v.some(func(s *step) bool {
			isReassignment := reassignsByDate(s, unlink) ||
				s.is("unlink") && v.reassignedAt[s.id] == s.at
			return unlink.is("unlink") && isReassignment && v.isLostBefore(unlink, s)
		})
	})
}

// reassignsByDate reports whether the invalidation and the unlink may have been dated with the same
// day or minute. The unlink then takes effect at the start of that period, and the invalidation at
// the end.
func reassignsByDate(invalidation, unlink *step) bool {
	lead := invalidation.at - unlink.at
	isSameDate := unlink.has(bareDate) && lead <= day || unlink.hasTime && lead <= clockSkew
	return invalidation.is("invalidate") && invalidation.has(everything) && unlink.is("unlink") &&
		invalidation.id == unlink.id && 0 < lead && isSameDate
}

// nameAlias makes ids a and b share their opt-outs, as in a check with --also.
func (l *links) nameAlias() {
	for id := range maxIDs {
		until := max(l.linkedUntil[0][id], l.linkedUntil[1][id])
		l.linkedUntil[0][id] = until
		l.linkedUntil[1][id] = until
	}
	l.everLinked.join([]int{0, 1})
}

func (l *links) hasNewOwner() bool { return l.reassignedAt != [maxIDs]consent.Time{} }

func (l *links) areLinked(x, y int) bool { return l.shares(x, y, event.MaxTime) }

// shares reports whether an event recorded under id y at the given time applies to id x. This is
// the case if the ids were linked at that time or later.
func (l *links) shares(x, y int, at consent.Time) bool {
	return x == y || l.reassignedAt[x] <= at && at <= l.linkedUntil[x][y]
}

// reaches reports whether optOut applies to the current owner of the id being checked.
func (l *links) reaches(q question, optOut *step) bool {
	if optOut.at < l.reassignedAt[optOut.id] && !l.knowsFormerOwner(q.id, optOut) {
		return false
	}
	return l.shares(q.id, optOut.id, optOut.at) && optOut.at >= l.reassignedAt[q.id]
}

// knowsFormerOwner reports whether id is linked to any of the ids that retained optOut when
// optOut's own id was reassigned.
func (l *links) knowsFormerOwner(id int, optOut *step) bool {
	for kept, until := range l.formerOwner[optOut.id] {
		if kept != optOut.id && optOut.at <= until && l.shares(id, kept, optOut.at) {
			return true
		}
	}
	return false
}

// mayShare is like shares, but also returns true in cases that the manual leaves unspecified.
func (v *view) mayShare(x, y int, at consent.Time) bool {
	isOpen := v.everLinked[x] == v.everLinked[y] && (v.restore != nil || at <= v.lastUnlink)
	return at <= v.linkedUntil[x][y] || isOpen
}
