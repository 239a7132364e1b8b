package enumerate

import (
	"fmt"
	"slices"
)

// trial holds one history, its decisions, and the data that the properties compare them with.
type trial struct {
	*search
	batch   *batch
	person  int
	history history
	view    view

	allowed      questionSet
	allowedAlone questionSet // decisions without an alias in the check
	previewed    questionSet // decisions from the preview of the last step, if any

	note string // extra detail for the failure report
}

func (s *search) newTrial(b *batch, person int, h history, told story, r records) *trial {
	t := &trial{search: s, batch: b, person: person, history: h}
	t.view.read(told, s.has("also"))

	t.allowedAlone = b.allowedBy(r, len(told))
	t.allowed = t.allowedAlone
	if s.has("also") {
		t.allowed = b.allowedBy(b.asChecked(r), len(told))
	}
	t.previewed = t.allowed
	return t
}

// storedTrial returns the trial for a history that b has already applied to its store.
func (s *search) storedTrial(b *batch, person int) *trial {
	return s.newTrial(b, person, b.histories[person], b.stories[person], b.stored(person))
}

func (t *trial) denied() questionSet { return (1<<len(t.questions) - 1) &^ t.allowed }

// changedBy returns the checks whose decision changes when the given steps are removed. The steps
// must be in descending order. The result is empty if the remaining history is invalid or itself
// violates a property.
func (t *trial) changedBy(steps ...int) questionSet {
	rest := t.history
	for _, index := range steps {
		shorter, ok := t.without(rest, index)
		if !ok {
			return 0
		}
		rest = shorter
	}

	allowed, isKnown := t.kept[rest]
	if !isKnown {
		return 0
	}
	return t.allowed ^ allowed
}

// wrongInPast returns the checks for which a historical query differs from the actual decision
// after the given number of steps.
func (t *trial) wrongInPast(steps int) questionSet {
	then := t.allowed
	mayBeUnknown := false
	if steps < len(t.view.story) {
		then = t.kept[t.history.prefix(steps)]
		mayBeUnknown = t.view.ever(func(s *step) bool { return s.is("erase", "undo", "restore") })
	}

	var past records
	for id := range t.ids {
		record, isKnown := t.batch.replica.pastRecord(t.batch.key(t.person, id), t.timeAfter(steps))
		switch {
		case isKnown:
			past[id] = record
		case mayBeUnknown:
			return 0
		default:
			t.note = fmt.Sprint("the past is unknown after step ", steps)
			return t.allowed | t.denied()
		}
	}

	wrong := then ^ t.batch.allowedBy(t.batch.asChecked(past), steps)
	if wrong != 0 {
		t.note = fmt.Sprint("the past differs after step ", steps)
	}
	return wrong
}

// inVariant returns the decisions of a store that applied the history using the given variant. If
// the topic doesn't enable that variant, it returns t.allowed.
func (t *trial) inVariant(option string) questionSet {
	if !t.has(option) {
		return t.allowed
	}

	variants := t.batch.variants
	if variants[option] == nil {
		other := t.replay(t.batch.histories, option)
		defer other.replica.close()
		for person := range other.histories {
			variants[option] = append(variants[option], other.answers(person))
		}
	}
	return variants[option][t.person]
}

// timeline encodes a history's steps in timestamp order, independent of arrival order. Each element
// packs three bytes: the step's rank by time, its index in the alphabet, and the rank of the form
// that it references.
type timeline [maxSteps]uint32

// arrival holds one arrival order of a timeline's steps, and the resulting decisions.
type arrival struct {
	history history
	allowed questionSet
}

// inFirstOrder returns the decisions for the first enumerated history that has the same dated
// events.
func (t *trial) inFirstOrder() questionSet {
	lacksOwnTime := func(s *step) bool { return !s.hasTime || s.written.isReplay() || s.has(after) }
	if t.pause <= clockSkew || t.view.ever(lacksOwnTime) {
		return t.allowed
	}

	key := t.timeline()
	first, isKnown := t.firstArrivals[key]
	if !isKnown {
		t.firstArrivals[key] = arrival{t.history, t.allowed}
		return t.allowed
	}
	if first.allowed != t.allowed {
		t.note = "unlike " + t.format(first.history)
	}
	return first.allowed
}

func (t *trial) timeline() (line timeline) {
	const timing = dated | before | sameAt

	told := t.view.story
	for i, s := range told {
		statement := slices.IndexFunc(t.letters, func(l *letter) bool {
			return l.verb == s.verb && l.words|timing == s.words|timing && slices.Equal(l.ids, s.ids)
		})
		line[i] = told.rank(s)<<16 | uint32(statement)<<8
		if s.has(sameForm) {
			line[i] |= told.rank(told[s.target])
		}
	}
	slices.Sort(line[:])
	return line
}

// rank returns the 1-based position of s in timestamp order.
func (told story) rank(s *step) uint32 {
	rank := uint32(1)
	for _, other := range told {
		if other.at < s.at {
			rank++
		}
	}
	return rank
}
