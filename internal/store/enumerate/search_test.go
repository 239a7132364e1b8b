package enumerate

import (
	"iter"
	"math"
	"slices"
	"testing"
)

// search enumerates the histories of one topic breadth-first. A history that violates a property
// isn't extended.
type search struct {
	*topic
	t        *testing.T
	promises []*promise
	bug      bug              // injected bug, or empty for none
	only     map[history]bool // if non-nil, restricts the search to these histories

	kept          map[history]questionSet // decisions for shorter histories that passed
	broken        map[history]bool
	firstArrivals map[timeline]arrival
	next          []history // histories to extend in the next round
	tried         int
	forgetful     int       // number of histories that deleted an id
	patterns      []pattern // shortest first
}

// pattern is a minimal counterexample. It represents all counterexamples that violate the same
// property with the same verbs.
type pattern struct {
	promise  *promise
	verbs    []string
	history  history
	question question
	answer   string
	note     string
}

func newSearch(t *testing.T, of *topic) *search {
	t.Helper()
	return &search{
		topic: of, t: t, promises: promises,
		kept:          map[history]questionSet{},
		broken:        map[history]bool{},
		firstArrivals: map[timeline]arrival{},
	}
}

func (s *search) newReplica() replica {
	if s.bug != "" {
		return &buggyReplica{replica: &realReplica{t: s.t}, bug: s.bug}
	}
	return &realReplica{t: s.t}
}

func (s *search) run() {
	if s.has("forgets") {
		s.runForgetting()
		return
	}
	s.tryApplied([]history{{}})

	for len(s.next) > 0 {
		level := s.next
		s.next = nil

		var toApply []history
		for b := range s.batches(level) {
			pinned := b.replica.pin()
			for person, h := range b.histories {
				stored := s.storedTrial(b, person)
				stored.previewed = s.kept[h]
				if s.judge(stored, true) {
					toApply = append(toApply, s.extend(b, person)...)
				}
			}
			must(s.t, pinned.Close())
		}
		s.tryApplied(toApply)
	}
}

// extend previews each possible next step of a history, which is much faster than applying the
// longer history. It returns the histories that can't be previewed and must be applied.
func (s *search) extend(b *batch, person int) (toApply []history) {
	appliesAll := slices.ContainsFunc([]string{"instant", "renamed", "together", "summaries"}, s.has)

	for longer := range s.successors(b.histories[person]) {
		told, ok := s.tell(b.stories[person], longer)
		if !ok {
			continue
		}

		last := told[len(told)-1]
		mayBeEmpty := last.is("retract", "never")
		switch {
		case appliesAll && mayBeEmpty && len(b.retractions(person, told, last)) == 0:
		case appliesAll || last.isOperation():
			toApply = append(toApply, longer)
		default:
			if r, ok := b.preview(person, told); ok {
				s.try(s.newTrial(b, person, longer, told, r))
			}
		}
	}
	return toApply
}

// successors yields every extension of h by one step, with every possible target for "#".
func (s *search) successors(h history) iter.Seq[history] {
	return func(yield func(history) bool) {
		for i, l := range s.letters {
			targets := uint8(1)
			if l.hasTarget {
				targets += h.length
			}

			for target := range targets {
				longer := h.with(choice{uint8(i), target})
				isWanted := s.only == nil || s.only[longer]
				if isWanted && !yield(longer) {
					return
				}
			}
		}
	}
}

func (s *search) tryApplied(histories []history) {
	for b := range s.batches(histories) {
		for person, h := range b.histories {
			// For shorter histories, the properties that query the store are checked when the
			// history is extended.
			if t := s.storedTrial(b, person); s.try(t) && int(h.length) == s.length {
				s.judge(t, true)
			}
		}
	}
}

// try checks the decisions for a new history, and reports whether they satisfy the properties.
func (s *search) try(t *trial) bool {
	s.tried++
	if !s.judge(t, false) {
		return false
	}

	if int(t.history.length) < s.length {
		s.kept[t.history] = t.allowed
		s.next = append(s.next, t.history)
	}
	return true
}

// judge reports whether t satisfies every property whose needsStore field equals withStore.
func (s *search) judge(t *trial, withStore bool) bool {
	for _, p := range s.promises {
		if p.needsStore != withStore {
			continue
		}
		if wrong := p.brokenBy(t); wrong != 0 {
			s.noteBroken(t, p, wrong.first())
			return false
		}
	}
	return true
}

func (s *search) noteBroken(t *trial, p *promise, question int) {
	s.broken[t.history] = true
	if s.containsBroken(t.history, 2) {
		return
	}

	var verbs []string
	for _, step := range t.view.story {
		verbs = append(verbs, step.written.verb)
	}
	slices.Sort(verbs)

	isSame := func(other pattern) bool {
		return other.promise == p && slices.Equal(other.verbs, verbs)
	}
	if !slices.ContainsFunc(s.patterns, isSame) {
		s.patterns = append(s.patterns, pattern{
			promise: p, verbs: verbs, history: t.history, note: t.note,
			question: s.questions[question], answer: t.allowed.answer(question),
		})
	}
}

// containsBroken reports whether removing up to leftOut steps from h gives a known counterexample.
func (s *search) containsBroken(h history, leftOut int) bool {
	for i := range int(h.length) {
		rest, ok := s.without(h, i)
		if !ok {
			continue
		}

		for length := range int(rest.length) {
			if s.broken[rest.prefix(length+1)] {
				return true
			}
		}
		if leftOut > 1 && s.containsBroken(rest, leftOut-1) {
			return true
		}
	}
	return false
}

// batches applies histories of equal length in batches, and yields each batch while its store is
// open.
func (s *search) batches(histories []history) iter.Seq[*batch] {
	var shapes []history
	groups := map[history][]history{}
	for _, h := range histories {
		shape := s.operationsOf(h)
		if groups[shape] == nil {
			shapes = append(shapes, shape)
		}
		groups[shape] = append(groups[shape], h)
	}

	return func(yield func(*batch) bool) {
		for _, shape := range shapes {
			for part := range slices.Chunk(groups[shape], batchSize) {
				b := s.replay(part, "")
				goesOn := yield(b)
				b.replica.close()
				if !goesOn {
					return
				}
			}
		}
	}
}

// operationsOf returns h with every step except store-wide operations replaced by a placeholder.
func (s *search) operationsOf(h history) history {
	for i, c := range h.choices[:h.length] {
		if !s.letters[c.letter].isOperation() {
			h.choices[i] = choice{letter: math.MaxUint8}
		}
	}
	return h
}

// runSingle checks one history, along with the shorter histories that the properties compare it
// with.
func (s *search) runSingle(h history) {
	s.length = int(h.length) + 1 // so that the last step is applied, not just previewed
	s.only = map[history]bool{}
	s.include(h)
	s.run()
}

func (s *search) include(h history) {
	s.only[h] = true
	for i := range int(h.length) {
		if rest, ok := s.without(h, i); ok && !s.only[rest] {
			s.include(rest)
		}
	}
}
