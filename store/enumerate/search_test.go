package enumerate

import (
	"iter"
	"math"
	"slices"
	"testing"
)

// search tries the histories of one topic, breadth first. A history that breaks a promise isn't
// extended.
type search struct {
	*topic
	t        *testing.T
	promises []*promise
	bug      bug              // empty for the product as it is
	only     map[history]bool // nil for all histories

	kept          map[history]questionSet // the answers of shorter histories that keep the promises
	broken        map[history]bool
	firstArrivals map[timeline]arrival
	next          []history // to be extended
	tried         int
	forgetful     int       // the tried histories in which an id was deleted
	patterns      []pattern // shortest first
}

// pattern is a counterexample from which no step can be left out. It stands for all that break the
// same promise with the same verbs.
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

// extend tries each next step of a history by a preview, which is much faster than applying the
// longer history. It returns the histories for which a preview isn't enough.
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

// successors yields a history with each letter appended, and each # as each step.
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
			// The store of a shorter history is asked when that history is extended.
			if t := s.storedTrial(b, person); s.try(t) && int(h.length) == s.length {
				s.judge(t, true)
			}
		}
	}
}

// try judges the answers of a new history, and reports whether they keep the promises.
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

// judge reports whether a trial keeps the promises that need the store, or those that don't.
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

// containsBroken reports whether leaving out up to some steps gives another counterexample.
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

// batches applies histories of one length, and yields each store while it is open.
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

// operationsOf returns a history in which all steps but the operations are alike.
func (s *search) operationsOf(h history) history {
	for i, c := range h.choices[:h.length] {
		if !s.letters[c.letter].isOperation() {
			h.choices[i] = choice{letter: math.MaxUint8}
		}
	}
	return h
}

// runSingle tries one history, and the shorter ones that the promises compare it with.
func (s *search) runSingle(h history) {
	s.length = int(h.length) + 1 // so that its last step is applied too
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
