// Package linkgraph determines which ids belong to one person, and until when, from the links in
// their histories.
//
// Each node represents one id during one period: see consent.LinkPeriod. A link connects the
// periods that contain the same set of ids, and a group is a connected component. An app that
// unlinks its id at each logout has thousands of periods in one group, so each group is resolved
// only once.
package linkgraph

import (
	"cmp"
	"encoding/binary"
	"slices"

	"github.com/consentd/consentd/consent"
)

// Key is the pseudonym of an id.
type Key = consent.Pseudonym

// Link refers to another id with which blocking events are shared: all events while the ids are
// linked, and afterward only those up to Until.
type Link struct {
	Key   Key
	Until consent.Time // consent.MaxTime for a current link
}

// IsCurrent reports whether the two ids are still linked.
func (l Link) IsCurrent() bool { return l.Until == consent.MaxTime }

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

// Graph resolves links. It caches each id's periods, so it doesn't see later changes to a history.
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
	// Periods returns the periods of an id, the current period first.
	Periods(key Key) []consent.LinkPeriod
}

// New returns a graph that reads its links from source.
func New(source Source) *Graph {
	return &Graph{source: source, ids: map[Key]*id{}, sets: map[string]*set{}}
}

// id holds the graph nodes of one pseudonym.
type id struct {
	key     Key
	periods []consent.LinkPeriod
	nodes   []node // one for each period
}

// node represents one id during one link period.
type node struct {
	id     *id
	period *consent.LinkPeriod
	sets   []*set
	group  *group // nil until it is resolved
	seenIn int    // visit marker: the last search to reach this node
}

// group is a connected component.
type group struct {
	// lastEnds lists each id with the end of its last period in the group, in key order.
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
			// Unlinks written by older releases have a zero time and share no events.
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

// IsLinked reports whether key's current period contains a link between exactly the given ids.
func (g *Graph) IsLinked(key Key, ids []Key) bool { return g.idOf(key).periods[0].Has(ids) }

// Ends returns the end time of each period in which two ids were in the same group. Such a period
// ends as soon as either id leaves.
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

// LastLeaving considers key's group during the given period, and returns the time at which its last
// other member left. It returns zero if there were no other members, and consent.MaxTime if one
// remains.
func (g *Graph) LastLeaving(key Key, period int) (at consent.Time) {
	for _, other := range g.groupOf(&g.idOf(key).nodes[period]).lastEnds {
		if other.Key != key {
			at = max(at, other.Until)
		}
	}
	return at
}

// groupsOf returns the groups of an id's periods, each once.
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

		// Coalesce consecutive periods of the same id, which leaves far fewer entries to sort.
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

// idOf returns the id for a key, and loads its periods on first use.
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
			// Ignore a link that doesn't include its own id, because it would be one-directional.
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

// set represents a link between a specific set of ids. Its reunions (see reunionsOf) divide time
// into stretches, and it connects only the nodes within a stretch. Most sets have one stretch.
type set struct {
	keys []Key
	// nodes[i] lists the nodes of keys[i] that contain this link, once that id's periods are
	// loaded. It may be empty after a retraction.
	nodes [][]*node

	reunions  []consent.Time
	stretches []stretch // the len(reunions)+1 intervals; computed lazily
}

type stretch struct {
	nodes  []*node
	seenIn int // visit marker: the last search to reach this stretch
}

// stretchOf returns the stretch of s (an interval between reunions) in which n's period ends.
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

// reunionsOf returns the sorted times at which the ids of a set were linked again after each of
// them had left. Anna's phone and laptop were once in a group with the family's tablet, and both
// were unlinked. A new link of phone and laptop must not bring the tablet back.
//
// A reunion requires the same link to be the first one after the unlink in every id's history.
// Ambiguous cases aren't reunions, which errs toward sharing more blocking events.
func (g *Graph) reunionsOf(s *set) (times []consent.Time) {
	// Fast path: the ids can't all have been relinked if one was never unlinked.
	hasNeverLeft := func(key Key) bool { return len(g.idOf(key).periods) == 1 }
	if slices.ContainsFunc(s.keys, hasNeverLeft) {
		return nil
	}

	// Intersect the ids' relink times. A time's count grows only if all preceding ids had it too.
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
