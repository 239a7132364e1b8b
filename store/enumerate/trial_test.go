package enumerate

import (
	"fmt"
	"slices"
)

// trial is one history with its answers, and with all that a promise compares them to.
type trial struct {
	*search
	batch   *batch
	person  int
	history history
	view    view

	allowed      questionSet
	allowedAlone questionSet // without an alias in the check
	previewed    questionSet // by the preview of the last step, if there was one

	note string // what a predicate adds to the report of a failure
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

// storedTrial returns the trial of a history that a batch has applied.
func (s *search) storedTrial(b *batch, person int) *trial {
	return s.newTrial(b, person, b.histories[person], b.stories[person], b.stored(person))
}

func (t *trial) denied() questionSet { return (1<<len(t.questions) - 1) &^ t.allowed }

// changedBy returns the questions that get another answer without some steps, given last first. It
// returns none if the rest makes no sense, or breaks a promise itself.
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

// wrongInPast returns the questions whose past answers aren't those after a number of steps.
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

// inVariant returns the answers of a store that got the history in another way, if the topic has
// that option.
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

// timeline is what the steps of a history say, in the order of their own times. Each number has
// three bytes: the rank of a step's time, its statement, and the rank of the form that it names.
type timeline [maxSteps]uint32

// arrival is one order in which the steps of a timeline arrived.
type arrival struct {
	history history
	allowed questionSet
}

// inFirstOrder returns the answers of the first history with the same dated events.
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

// rank returns the place of a step in the order of time, from 1.
func (told story) rank(s *step) uint32 {
	rank := uint32(1)
	for _, other := range told {
		if other.at < s.at {
			rank++
		}
	}
	return rank
}
