package consent

import "slices"

// Facts, and liftings without a reference, say how things are: "has a contract", "may be mailed
// again". A source may say that, then the opposite, and then mean it anew. So such a statement
// repeats an earlier one only if its source has said nothing else about it in between.
//
// "In between" is by time and by arrival. Anna's cancellation of Monday may arrive on Friday. The
// "has a contract" of the nights since was sent without knowing of it, and stays a repetition.

// isBareLifting reports whether the event lifts a denial, and has no reference.
func (e *Event) isBareLifting() bool {
	return e.Kind != AttributesSet && e.Opens() && len(e.RestatedKinds()) > 0
}

// isLiftable reports whether an event of the kind may be the opposite of a lifting.
func (k EventKind) isLiftable() bool { return k.IsDenial() && k != Invalidated }

// mayRestate reports whether the event may repeat what its source has said.
func (e *Event) mayRestate() bool {
	return e.lacksTime() && (e.Kind == AttributesSet || e.isBareLifting())
}

// restatement says what an event repeats of its source.
type restatement struct {
	// Of a lifting: its origin, and the event that said it last, or -1.
	origin origin
	last   int

	// Of facts: the fields that repeat a value, and those that the source has never named.
	repeated, unheard factFields
	// the fields that repeat a value which was retracted later, beside news: they override nothing
	weak factFields
	// the first times of the repeated fields whose first event is gone
	firstAt [factFieldCount]Time
}

// sourceKey names the statements of one source: all, or those with one reference.
type sourceKey struct{ source, reference string }

// saidFacts are the fields of an event that its source has said anew.
type saidFacts struct {
	event  int
	fields factFields
}

// sources follows what each source has said, in the order of time.
type sources struct {
	*statements
	found    map[int]*restatement      // by event
	facts    map[sourceKey][]saidFacts // the newest last
	liftings map[string][]int          // the liftings and denials of a source, the newest last
	erasedAt Time
	// An erasure keeps a guardian's answers if one of them is a refusal.
	keepsGuardians bool
}

// restatements returns what the events repeat of their sources, by index. It has all that mayRestate.
func (s *statements) restatements() map[int]*restatement {
	isCandidate := func(e Event) bool { return e.mayRestate() }
	if s.c.isLastRelease() || !slices.ContainsFunc(s.events, isCandidate) {
		return nil
	}

	all := sources{
		statements: s, found: map[int]*restatement{}, facts: map[sourceKey][]saidFacts{},
		liftings: map[string][]int{}, keepsGuardians: hasGuardiansNo(s.events),
	}
	for _, i := range inOrder(s.events) {
		switch e := &s.events[i]; {
		case e.Kind == AttributesSet:
			all.addFacts(i)
		case e.isBareLifting():
			all.addLifting(i)
		case e.Kind.isLiftable() && isEffective(s.events, s.by, i):
			all.addDenial(i)
		}
	}
	return all.found
}

func (s *sources) addDenial(index int) {
	e := &s.events[index]
	s.liftings[e.Evidence.Source] = append(s.liftings[e.Evidence.Source], index)
	if e.Kind == Erased {
		s.erasedAt = e.OccurredAt
	}
}

func (s *sources) addLifting(index int) {
	e := &s.events[index]
	if e.lacksTime() {
		s.found[index] = s.restatedLifting(index)
	}
	s.liftings[e.Evidence.Source] = append(s.liftings[e.Evidence.Source], index)
}

// restatedLifting returns what a lifting without time and reference repeats.
func (s *sources) restatedLifting(index int) *restatement {
	e := &s.events[index]
	statement := e.statement()
	last := s.lastAbout(e)

	if last >= 0 && s.events[last].Kind == e.Kind {
		first := s.own(last)
		if earlier := s.found[last]; earlier != nil {
			first.at = earlier.origin.at
			first.retractedAt = max(first.retractedAt, earlier.origin.retractedAt)
		}
		// Another scope may correct the retracted one.
		if s.events[last].statement().Evidence != statement.Evidence {
			first.retractedAt = 0
		}
		return &restatement{origin: first, last: last}
	}

	removed := s.removed(&statement)
	isContradicted := last >= 0 && s.events[last].OccurredAt >= removed.at
	if removed.at == 0 || removed.at > e.OccurredAt || isContradicted {
		return &restatement{origin: s.own(index), last: -1}
	}
	return &restatement{origin: removed, last: -1}
}

// lastAbout returns the index of the last lifting or denial of a lifting's source that is about the
// same, or -1.
func (s *sources) lastAbout(lifting *Event) int {
	kinds := lifting.RestatedKinds()
	for _, i := range slices.Backward(s.liftings[lifting.Evidence.Source]) {
		said := &s.events[i]
		cameLate := said.Kind != lifting.Kind && said.Recorded.isLaterThan(lifting.Recorded)
		if slices.Contains(kinds, said.Kind) && !cameLate && lifting.Restates(said) {
			return i
		}
	}
	return -1
}

func (s *sources) addFacts(index int) {
	e := &s.events[index]
	said := saidFacts{index, e.Attributes.fields()}
	anew := said
	if e.lacksTime() {
		found, takenBack := s.restatedFacts(e)
		s.found[index] = found
		said.fields &^= takenBack
		anew.fields &^= found.repeated
	}

	own := sourceKey{e.Evidence.Source, e.Evidence.Reference}
	s.facts[own] = append(s.facts[own], said)

	// An old order that is sent again under its reference isn't the source's newest word.
	if all := (sourceKey{source: own.source}); own != all {
		s.facts[all] = append(s.facts[all], anew)
	}
}

// restatedFacts returns what facts without a time repeat, and which of them repeat retracted ones.
func (s *sources) restatedFacts(e *Event) (found *restatement, takenBack factFields) {
	found = &restatement{}
	var takenBackLater factFields
	for field := range e.Attributes.fields().each {
		first, isGone, isHeard := s.originOfFact(e, field)
		if !isHeard {
			found.unheard.add(field)
		}
		if first.at == 0 || !e.mayOmit(field) {
			continue
		}

		found.repeated.add(field)
		switch {
		case first.retractedAt > e.OccurredAt:
			takenBackLater.add(field)
		case first.retractedAt != 0:
			takenBack.add(field)
		case isGone:
			found.firstAt[field] = first.at
		}
	}

	// A retraction takes the mere copies of an event along. But an event with news that was there
	// already, such as a second order, stands for itself, unless somebody has corrected it.
	if hasNews := found.repeated != e.Attributes.fields(); hasNews {
		found.repeated &^= takenBackLater
		found.weak = takenBackLater
		return found, takenBack
	}
	return found, takenBack | takenBackLater
}

// originOfFact returns the statement that a field repeats, or the zero origin. It also reports
// whether that statement is gone, and whether the source has said anything about the field.
func (s *sources) originOfFact(e *Event, field factField) (first origin, isGone, isHeard bool) {
	last := s.lastValue(e, field)
	if last >= 0 && s.events[last].Attributes.value(field) == e.Attributes.value(field) {
		return s.own(last), false, true
	}

	removed := s.removed(new(e.factStatement(field, e.Evidence.Reference)))
	isContradicted := last >= 0 && s.events[last].OccurredAt >= removed.at
	isErased := removed.at <= s.erasedAt && removed.retractedAt == 0
	if removed.at > e.OccurredAt || isContradicted || isErased {
		return origin{}, false, last >= 0
	}
	return removed, true, true
}

// lastValue returns the index of the event in which an event's source has named a field last, or -1.
func (s *sources) lastValue(e *Event, field factField) int {
	for _, facts := range slices.Backward(s.facts[sourceKey{e.Evidence.Source, e.Evidence.Reference}]) {
		said := &s.events[facts.event]
		if !facts.fields.has(field) || !slices.Equal(said.Scope.Permissions, e.Scope.Permissions) {
			continue
		}

		isRetracted := !isEffective(s.events, s.by, facts.event)
		isErased := said.OccurredAt <= s.erasedAt && (field != fieldGuardian || !s.keepsGuardians)
		switch {
		case isErased && !isRetracted:
		case said.Attributes.value(field) == e.Attributes.value(field):
			return facts.event
		case isRetracted, said.Recorded.isLaterThan(e.Recorded), e.hidesCorrector(field):
		default:
			return facts.event
		}
	}
	return -1
}

// hidesCorrector reports whether another value of a field may be somebody else's correction. Without
// a source, nobody knows who has corrected a birth date or a country.
func (e *Event) hidesCorrector(field factField) bool {
	return e.Evidence.Source == "" && (field == fieldBirthDate || field == fieldCountry)
}

// CanBeReplaced reports whether the event may be one of the result of ReplacedBy. A guardian's
// refusal isn't: like an opt-out, it is news each time.
func (e *Event) CanBeReplaced() bool {
	return e.Kind == Linked || e.Verbatim && !e.isGuardiansNo()
}

// InterruptingKinds returns the kinds of the events that ReplacedBy needs for this one.
func (e *Event) InterruptingKinds() []EventKind {
	if e.Kind == Linked {
		return []EventKind{Linked, Unlinked, Invalidated, Retracted}
	}
	return []EventKind{AttributesSet, Erased, Retracted}
}

// ReplacedBy returns the indexes of the earlier copies of a link or of facts that have followed each
// other without any news, the oldest first. Only the first time and the newest of such a run matter.
// events are all of a history with the InterruptingKinds of the last of them, which is the new one.
func (c *FoldContext) ReplacedBy(events []Event) (run []int) {
	newest := len(events) - 1
	added := &events[newest]
	s := c.statementsOf(events)
	found := s.restatements()

	for _, i := range inOrder(events) {
		e := &events[i]
		isRepetition := e.Kind == Linked ||
			e.Verbatim && found[i] != nil && found[i].repeated == e.Attributes.fields()
		isAboutOthers := e.Kind == AttributesSet && e.Attributes.fields()&added.Attributes.fields() == 0
		if !isRepetition && !isAboutOthers {
			run = nil
		}
		if i == newest {
			return run
		}
		if e.isCopyOf(added) && isEffective(events, s.by, i) {
			run = append(run, i)
		}
	}
	return nil
}

// isCopyOf reports whether two events differ only in their times. Each login may have a reference of its
// own, so only the ids of links are compared.
func (e *Event) isCopyOf(other *Event) bool {
	if e.Kind == Linked && other.Kind == Linked {
		return slices.Equal(e.Linked, other.Linked)
	}
	return e.Evidence == other.Evidence && e.contentID() == other.contentID()
}
