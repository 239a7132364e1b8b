package people

import (
	"slices"
	"strings"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// linkIndex tells whether some ids may be linked with ids other than themselves.
//
// It can't count those other ids. A history shows neither their further links, nor whether a link
// was retracted or ended under one of them. So the index errs in one direction only: it never
// reports that the ids are complete if they aren't.
type linkIndex struct {
	links   map[string][]*consentv1.RecordedEvent // each id's unretracted links
	holders map[string][]string                   // the ids whose histories have each link
	// isLinked is set for the ids that have a link after their last unlink.
	isLinked map[string]bool
}

func newLinkIndex(subjects []Subject) linkIndex {
	index := linkIndex{
		links:    map[string][]*consentv1.RecordedEvent{},
		holders:  map[string][]string{},
		isLinked: map[string]bool{},
	}
	for i := range subjects {
		index.add(linkKey(subjects[i].ID), subjects[i].Events)
	}
	return index
}

// linkKey keeps two spellings of one address from passing for two ids of a link.
func linkKey(id string) string { return strings.ToLower(strings.TrimSpace(id)) }

func (x linkIndex) add(id string, history []*consentv1.RecordedEvent) {
	for _, e := range history {
		if name := e.GetLink(); name != "" && !slices.Contains(x.holders[name], id) {
			x.holders[name] = append(x.holders[name], id)
		}
	}

	// A link from before an unlink is kept, because the id's former partners stay linked with
	// each other.
	isLinked := false
	for _, e := range effectiveEvents(history) {
		switch e.GetEvent().GetKind() {
		case consentv1.EventKind_EVENT_KIND_LINKED:
			x.links[id] = append(x.links[id], e)
			isLinked = true
		case consentv1.EventKind_EVENT_KIND_UNLINKED:
			isLinked = false
		}
	}
	x.isLinked[id] = x.isLinked[id] || isLinked
}

// leadsOutside reports whether the links of id, followed transitively, name an id that isn't in the
// index.
func (x linkIndex) leadsOutside(id string) bool {
	id = linkKey(id)
	if !x.isLinked[id] {
		return false
	}

	reached := []string{id}
	for i := 0; i < len(reached); i++ {
		for _, link := range x.links[reached[i]] {
			holders := x.holders[link.GetLink()]
			if len(holders) <= int(link.GetLinkedIds()) { // that count omits the id itself
				return true
			}
			for _, holder := range holders {
				if !slices.Contains(reached, holder) {
					reached = append(reached, holder)
				}
			}
		}
	}
	return false
}

// MayHaveOtherIDs reports whether a link names an id that isn't in the file. consentd stores only
// the pseudonyms of such ids.
func (f *File) MayHaveOtherIDs() bool {
	index := newLinkIndex(f.Subjects)
	return slices.ContainsFunc(f.Subjects, func(s Subject) bool { return index.leadsOutside(s.ID) })
}
