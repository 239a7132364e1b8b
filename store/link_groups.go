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
	stretchesBySet := map[string]stretches{}
	var setName []byte

	// The search is breadth-first, and the group is its queue.
	for i := 0; i < len(group); i++ {
		period := s(group[i].key)[group[i].period]
		for _, set := range period.Sets {
			setName = setName[:0]
			for _, key := range set {
				setName = appendKey(setName, key)
			}
			ofSet, found := stretchesBySet[string(setName)]
			if !found {
				ofSet = s.stretchesOf(set)
				stretchesBySet[string(setName)] = ofSet
			}

			joined := ofSet.containing(period)
			for _, next := range *joined {
				if !seen[next] {
					seen[next] = true
					group = append(group, next)
				}
			}

			// Each of these members has the set too, and needn't follow it again.
			*joined = nil
		}
	}
	return group
}

// stretches divides the members that have a set at each of its reunions. The set joins the members
// of one stretch. Most sets have no reunion, and so a single stretch.
type stretches struct {
	reunions []consent.Time
	members  [][]member // before the first reunion, and after each
}

// containing returns the members of the stretch that a period belongs to.
func (s stretches) containing(period consent.LinkPeriod) *[]member {
	reunionsBeforeEnd, _ := slices.BinarySearch(s.reunions, period.Until)
	return &s.members[reunionsBeforeEnd]
}

// stretchesOf returns the stretches of a set. An id is in them with each of its periods that has
// the set. After a retraction under that id, there may be none.
func (s linkSets) stretchesOf(set []Key) stretches {
	reunions := s.reunions(set)
	all := stretches{reunions, make([][]member, len(reunions)+1)}
	for _, key := range set {
		for number, period := range s(key) {
			if period.Has(set) {
				members := all.containing(period)
				*members = append(*members, member{key, number})
			}
		}
	}
	return all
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
