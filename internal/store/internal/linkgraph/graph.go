// Package linkgraph determines which ids belong to one person, and until when, from the links in
// their histories.
//
// An id's unlinks divide its history into periods (see rules.LinkPeriod), and each period is a
// node. A link between some ids connects those of their periods that contain it. A group is a
// connected component: the ids of one person. Groups are cached, because an app that unlinks its id
// at each logout has thousands of periods in one group.
package linkgraph

import (
	"cmp"
	"encoding/binary"
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
)

// Key is the pseudonym of an id.
type Key = event.Pseudonym

// Link refers to another id with which blocking events are shared: all events while the ids are
// linked, and afterward only those up to Until.
type Link struct {
	Key   Key
	Until consent.Time // event.MaxTime for a current link
}

// IsCurrent reports whether the two ids are still linked.
func (l Link) IsCurrent() bool { return l.Until == event.MaxTime }

// Compare sorts current links before former links, and both by their keys.
func Compare(a, b Link) int {
	switch {
	case a.IsCurrent() == b.IsCurrent():
		return CompareKeys(a.Key, b.Key)
	case a.IsCurrent():
		return -1
	default:
		return 1
	}
}

// CompareKeys sorts keys as the ledger does.
func CompareKeys(a, b Key) int {
	if a[0] != b[0] {
		return cmp.Compare(a[0], b[0])
	}
	return cmp.Compare(a[1], b[1])
}

// Graph finds the ids that are linked to an id, directly or indirectly. It reads each id's links
// only once, so it doesn't see later changes to a history.
type Graph struct {
	source Source
	ids    map[Key]*id
	sets   map[string]*set

	searches int // generation counter for the seenIn fields

	// Scratch space.
	nameBuf []byte
	linkBuf []Link
}

// Source provides the links of ids.
type Source interface {
	// Periods returns an id's links, split into periods at each unlink. The current period is
	// first.
	Periods(key Key) []rules.LinkPeriod
}

// New returns a graph that reads its links from source.
func New(source Source) *Graph {
	return &Graph{source: source, ids: map[Key]*id{}, sets: map[string]*set{}}
}

// id holds the graph nodes of one pseudonym.
type id struct {
	key     Key
	periods []rules.LinkPeriod
	nodes   []node // nodes[i] represents periods[i]
}

// node represents one id during one period, the time between two of its unlinks.
type node struct {
	id     *id
	period *rules.LinkPeriod
	sets   []*set
	group  *group // nil until it is resolved
	seenIn int    // visit marker: the last search to reach this node
}

// group is a connected component.
type group struct {
	// lastEnds lists the group's ids in key order, each with the time at which it last left the
	// group (event.MaxTime if it is still a member).
	lastEnds []Link
	seenIn   int // visit marker: the last groupsOf call to return this group
}

// AppendLinks appends an id's current and former links, sorted by Compare. A link ends when either
// id leaves the group. For ids that were linked several times, the latest end is used.
func (g *Graph) AppendLinks(dst []Link, key Key) []Link {
	// Skip single-id groups, such as the one that an id is in after it was unlinked.
	isAlone := func(found *group) bool { return len(found.lastEnds) == 1 }
	groups := slices.DeleteFunc(g.groupsOf(key), isAlone)

	all := g.linkBuf[:0]
	for _, found := range groups {
		own, _ := slices.BinarySearchFunc(found.lastEnds, key, func(l Link, key Key) int {
			return CompareKeys(l.Key, key)
		})
		leftAt := found.lastEnds[own].Until

		for _, other := range found.lastEnds {
			// until is zero after an unlink written by an older release. Such ids no longer share
			// any events, so omit the link.
			if until := min(leftAt, other.Until); other.Key != key && until != 0 {
				all = append(all, Link{other.Key, until})
			}
		}
	}
	g.linkBuf = all
	if len(groups) > 1 {
		all = latestOfEach(all)
	}

	// Append current links, then former ones. The list is already in key order, so no sort is
	// needed.
	for _, isCurrent := range [...]bool{true, false} {
		for _, l := range all {
			if l.IsCurrent() == isCurrent {
				dst = append(dst, l)
			}
		}
	}
	return dst
}

// latestOfEach sorts and deduplicates links by key, keeping the latest Until.
func latestOfEach(links []Link) []Link {
	latest := map[Key]consent.Time{}
	for _, l := range links {
		latest[l.Key] = max(latest[l.Key], l.Until)
	}

	links = links[:0]
	for key, until := range latest {
		links = append(links, Link{key, until})
	}
	slices.SortFunc(links, func(a, b Link) int { return CompareKeys(a.Key, b.Key) })
	return links
}

// Connected returns the ids that are or were in a group with key, whether or not they share events.
// The result includes key, and may contain duplicates.
func (g *Graph) Connected(key Key) (keys []Key) {
	for _, found := range g.groupsOf(key) {
		for _, other := range found.lastEnds {
			keys = append(keys, other.Key)
		}
	}
	return keys
}

// IsLinked reports whether key has had a link between exactly the given ids since its last unlink.
func (g *Graph) IsLinked(key Key, ids []Key) bool { return g.idOf(key).periods[0].Has(ids) }

// Ends returns each time at which key and other stopped being linked, directly or indirectly,
// because one of them was unlinked. A current link yields event.MaxTime.
func (g *Graph) Ends(key, other Key) (ends []consent.Time) {
	nodes := g.idOf(key).nodes
	for i := range nodes {
		for _, member := range g.search(&nodes[i]) {
			if member.id.key == other {
				ends = append(ends, min(nodes[i].period.Until, member.period.Until))
			}
		}
	}
	return ends
}

// LastLeaving returns when the last other id was unlinked from a group of linked ids: the one that
// key was in during period, an index into Source.Periods. It returns zero if the group had no other
// ids, and event.MaxTime if one remains.
func (g *Graph) LastLeaving(key Key, period int) (at consent.Time) {
	for _, other := range g.groupOf(&g.idOf(key).nodes[period]).lastEnds {
		if other.Key != key {
			at = max(at, other.Until)
		}
	}
	return at
}

// groupsOf returns the distinct connected components that an id belongs or once belonged to.
func (g *Graph) groupsOf(key Key) (groups []*group) {
	nodes := g.idOf(key).nodes
	for i := range nodes {
		g.groupOf(&nodes[i])
	}

	g.searches++
	for i := range nodes {
		if found := nodes[i].group; found.seenIn != g.searches {
			found.seenIn = g.searches
			groups = append(groups, found)
		}
	}
	return groups
}

// groupOf returns a node's group, and caches it for all members.
func (g *Graph) groupOf(start *node) *group {
	if start.group != nil {
		return start.group
	}

	found := &group{}
	for _, member := range g.search(start) {
		member.group = found

		// Merge consecutive nodes of the same id into one entry, so that latestOfEach has far fewer
		// to process.
		end := Link{member.id.key, member.period.Until}
		if last := len(found.lastEnds) - 1; last >= 0 && found.lastEnds[last].Key == end.Key {
			found.lastEnds[last].Until = max(found.lastEnds[last].Until, end.Until)
		} else {
			found.lastEnds = append(found.lastEnds, end)
		}
	}
	if len(found.lastEnds) > 1 {
		found.lastEnds = latestOfEach(found.lastEnds)
	}
	return found
}

// search returns all nodes that are reachable from start, including start, breadth-first.
func (g *Graph) search(start *node) []*node {
	g.searches++
	start.seenIn = g.searches

	// The result doubles as the queue.
	members := []*node{start}
	for i := 0; i < len(members); i++ {
		for _, s := range members[i].sets {
			joined := g.stretchOf(s, members[i])
			if joined.seenIn == g.searches {
				continue
			}
			joined.seenIn = g.searches

			for _, next := range joined.nodes {
				if next.seenIn != g.searches {
					next.seenIn = g.searches
					members = append(members, next)
				}
			}
		}
	}
	return members
}

// idOf returns the graph's entry for key. On first use, it builds the entry's nodes from g.source.
func (g *Graph) idOf(key Key) *id {
	if known := g.ids[key]; known != nil {
		return known
	}

	added := &id{key: key, periods: g.source.Periods(key)}
	added.nodes = make([]node, len(added.periods))
	g.ids[key] = added

	// The nodes share one backing array of sets, preallocated so that appends never move it.
	count := 0
	for i := range added.periods {
		count += len(added.periods[i].Sets)
	}
	sets := make([]*set, 0, count)

	for i := range added.periods {
		n := &added.nodes[i]
		n.id, n.period = added, &added.periods[i]

		first := len(sets)
		for _, keys := range n.period.Sets {
			// Ignore a link in key's history that doesn't list key: the other ids would have no
			// edge back to it.
			position := slices.Index(keys, key)
			if position < 0 {
				continue
			}

			s := g.setOf(keys)
			nodes := s.nodes[position]
			if isRepeated := len(nodes) > 0 && nodes[len(nodes)-1] == n; !isRepeated {
				s.nodes[position] = append(nodes, n)
				sets = append(sets, s)
			}
		}
		n.sets = sets[first:]
	}
	return added
}

// setOf returns the interned set of the given ids.
func (g *Graph) setOf(keys []Key) *set {
	g.nameBuf = g.nameBuf[:0]
	for _, key := range keys {
		g.nameBuf = binary.BigEndian.AppendUint64(g.nameBuf, key[0])
		g.nameBuf = binary.BigEndian.AppendUint64(g.nameBuf, key[1])
	}

	s := g.sets[string(g.nameBuf)]
	if s == nil {
		s = &set{keys: keys, nodes: make([][]*node, len(keys))}
		g.sets[string(g.nameBuf)] = s
	}
	return s
}

// set represents a link between specific ids. If they were all unlinked and then linked again (a
// reunion, see reunionsOf), the old and the new link must stay separate. So reunions divide time
// into intervals, called stretches, and only nodes in the same stretch are connected. Most sets
// have one stretch.
type set struct {
	keys []Key
	// nodes[i] lists the nodes of keys[i] that contain this link. idOf fills it when it loads that
	// id. It may stay empty if the link was retracted.
	nodes [][]*node

	reunions  []consent.Time
	stretches []stretch // the intervals into which reunions divides time; computed lazily
}

type stretch struct {
	nodes  []*node
	seenIn int // value of Graph.searches at the last visit
}

// stretchOf returns the nodes that the link s connects n to: those that end in the same interval
// between s.reunions as n.
func (g *Graph) stretchOf(s *set, n *node) *stretch {
	if s.stretches == nil {
		for _, key := range s.keys {
			g.idOf(key)
		}

		s.reunions = g.reunionsOf(s)
		s.stretches = make([]stretch, len(s.reunions)+1)
		for _, nodes := range s.nodes {
			for _, member := range nodes {
				joined := g.stretchOf(s, member)
				joined.nodes = append(joined.nodes, member)
			}
		}
	}

	reunionsBeforeEnd, _ := slices.BinarySearch(s.reunions, n.period.Until)
	return &s.stretches[reunionsBeforeEnd]
}

// reunionsOf returns the sorted times at which the ids of s were linked again after all of them had
// been unlinked. For example, Anna's phone and laptop were once linked with the family's tablet,
// and both were unlinked. Relinking phone and laptop must not bring the tablet back.
//
// A link counts only if, for every id, it is the first link after the unlink. Otherwise it stays
// connected to the old link, which errs toward sharing more blocking events.
func (g *Graph) reunionsOf(s *set) (times []consent.Time) {
	// Fast path: return early if any id was never unlinked, and so has a single period.
	hasNeverLeft := func(key Key) bool { return len(g.idOf(key).periods) == 1 }
	if slices.ContainsFunc(s.keys, hasNeverLeft) {
		return nil
	}

	// Find the times at which every id was relinked, by counting the ids per time. An id is counted
	// only once, and only if all ids before it were.
	linkedAnew := map[consent.Time]int{}
	for position, nodes := range s.nodes {
		for _, n := range nodes {
			if at := n.period.LinkedAnewAt(s.keys); at != 0 && linkedAnew[at] == position {
				linkedAnew[at]++
			}
		}
	}

	for at, ids := range linkedAnew {
		if ids == len(s.keys) {
			times = append(times, at)
		}
	}
	slices.Sort(times)
	return times
}
