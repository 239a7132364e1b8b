package store

import (
	"slices"

	"github.com/consentd/consentd/consent"
)

// member is a subject in one of its periods.
type member struct {
	key    Key
	period int
}

// group returns a member, and all members that links connect with it.
func (s linkSets) group(start member) []member {
	group := []member{start}
	seen := map[member]bool{start: true}
	joinedBySet := map[string]map[member][]member{}
	var setName []byte

	// The search is breadth-first, and the group is its queue.
	for i := 0; i < len(group); i++ {
		current := group[i]
		for _, set := range s(current.key)[current.period].Sets {
			setName = setName[:0]
			for _, key := range set {
				setName = appendKey(setName, key)
			}
			joined, found := joinedBySet[string(setName)]
			if !found {
				joined = s.joinedBy(set)
				joinedBySet[string(setName)] = joined
			}

			for _, next := range joined[current] {
				// The same set would only lead from there to the same members.
				delete(joined, next)
				if !seen[next] {
					seen[next] = true
					group = append(group, next)
				}
			}
		}
	}
	return group
}

// joinedBy returns the members that a set joins with each member that has it. Two members are
// joined if both have the set, and no reunion lies between them. After an unlink or a retraction,
// an id may have no such member.
func (s linkSets) joinedBy(set []Key) map[member][]member {
	reunions := s.reunions(set)
	stretches := make([][]member, len(reunions)+1)
	for _, key := range set {
		for number, period := range s(key) {
			if period.Has(set) {
				reunionsBeforeEnd, _ := slices.BinarySearch(reunions, period.Until)
				stretch := &stretches[reunionsBeforeEnd]
				*stretch = append(*stretch, member{key, number})
			}
		}
	}

	joined := map[member][]member{}
	for _, stretch := range stretches {
		for _, m := range stretch {
			joined[m] = stretch
		}
	}
	return joined
}

// reunions returns the sorted times at which the ids of a set were linked again after each of them
// had left. Anna's phone and laptop were once in a group with the family's tablet, and both were
// unlinked. A new link of phone and laptop must not bring the tablet back.
//
// Each history has to show the same link as its first since the unlink. In doubt there is no
// reunion, and the ids share more.
func (s linkSets) reunions(set []Key) (times []consent.Time) {
	// linkedAnew counts for each time how many ids, from the first on, were linked anew then.
	linkedAnew := map[consent.Time]int{}
	for position, key := range set {
		for _, period := range s(key) {
			if at := period.LinkedAnewAt(set); at != 0 && linkedAnew[at] == position {
				linkedAnew[at]++
			}
		}
	}

	for at, ids := range linkedAnew {
		if ids == len(set) {
			times = append(times, at)
		}
	}
	slices.Sort(times)
	return times
}
