package consent

import (
	"cmp"
	"slices"
)

// A residence is a country that applied to a person until a time, or until MaxTime if it still
// does. A consent is judged by the law of its day. Anna consents at 14 in a country with a limit of
// 16, and then moves to a country with a limit of 13. Her consent still needs a guardian.
//
// In a record, a residence is a fact under factSubject, with the time as its value. Its number has
// these bits:
//
//	residenceFacts 1 | fromOther 1 | position 4 | country 10
//
// fromOther says that the residence comes from another id of the person. The position tells several
// residences in one country apart. The lists that functions pass around have neither of the two,
// and are sorted by time. An id's current country isn't a residence, but an attribute.
const (
	residenceFacts    NameID = 1 << 15
	fromOther         NameID = 1 << 14
	positionShift            = 2 * letterBits
	residencePosition NameID = 1 << positionShift

	// A record keeps up to maxResidences residences with up to maxMoves different ends, once for
	// the id itself and once for the other ids. Beyond that, the oldest are merged.
	maxResidences = 64
	maxMoves      = int(fromOther / residencePosition)
)

// newResidence returns the word of a residence.
func newResidence(until Time, country [2]byte) uint64 {
	code := NameID(attributes(0).withCountry(string(country[:])) >> countryShift)
	return factKey(factSubject, residenceFacts|code) | uint64(until)
}

// residenceOf returns the parts of a residence's word.
func residenceOf(word uint64) (until Time, country [2]byte) {
	_, id, at := factOf(word)
	code := attributes(id & (residencePosition - 1))
	return Time(at), (code << countryShift).country()
}

// residenceEnd returns the time until which a residence applied.
func residenceEnd(word uint64) Time { return Time(word) & MaxTime }

// residenceWords returns the facts of residences. origin is 0 for this id, or fromOther.
func (r Record) residenceWords(origin NameID) []uint64 {
	first := residenceFacts | origin
	return r.factsFrom(factKey(factSubject, first), factKey(factSubject, first+(fromOther-1)))
}

// eachCountry calls visit with each country that applies to the person at a time. This id's own
// country comes first, and is zero if none was ever known.
func (r Record) eachCountry(at Time, visit func(country [2]byte)) {
	if !visitResidences(r.residenceWords(0), at, visit) {
		visit(r.Country())
	}
	visitResidences(r.residenceWords(fromOther), at, visit)
}

// visitResidences calls visit with the countries that apply at a time, and reports whether there
// are any. A residence has no start, so the residences that end next apply.
func visitResidences(words []uint64, at Time, visit func(country [2]byte)) (found bool) {
	// A residence until MaxTime still applies, also if the caller asks for MaxTime to get today's
	// countries.
	nextEnd := MaxTime + 1
	for _, word := range words {
		if until := residenceEnd(word); until > at || until == MaxTime {
			nextEnd = min(nextEnd, until)
		}
	}

	for _, word := range words {
		if until, country := residenceOf(word); until == nextEnd {
			visit(country)
			found = true
		}
	}
	return found
}

// hasMoved reports whether the person moved between two times, by the countries of this id. A
// consent may be valid in one country alone.
func (r Record) hasMoved(since, until Time) bool {
	return slices.ContainsFunc(r.residenceWords(0), func(word uint64) bool {
		movedAt := residenceEnd(word)
		return movedAt > since && movedAt <= until
	})
}

// residences returns all residences of the person that this record has, with the current country.
func (r Record) residences() []uint64 {
	own := slices.Clone(r.residenceWords(0))
	if country := r.Country(); country != [2]byte{} {
		own = append(own, newResidence(MaxTime, country))
	}
	return uniteResidences(own, r.residenceWords(fromOther))
}

// uniteResidences returns a list in which the countries of both lists apply at each time. A
// residence is split wherever the other list has a move.
func uniteResidences(a, b []uint64) (united []uint64) {
	for _, word := range slices.Concat(a, b) {
		until := residenceEnd(word)
		for _, list := range [...][]uint64{a, b} {
			// A residence no longer applies at its end, so the lists are asked for the instant
			// before.
			visitResidences(list, until-1, func(country [2]byte) {
				united = append(united, newResidence(until, country))
			})
		}
	}
	return sortResidences(united)
}

// sortResidences sorts residences by their end, and removes duplicates.
func sortResidences(list []uint64) []uint64 {
	slices.SortFunc(list, func(a, b uint64) int {
		return cmp.Or(cmp.Compare(residenceEnd(a), residenceEnd(b)), cmp.Compare(a, b))
	})
	return slices.Compact(list)
}

// setResidences replaces the residences in the record. origin is 0 for this id, or fromOther.
func (f *foldState) setResidences(origin NameID, list []uint64) {
	list = fitResidences(sortResidences(list))

	// Each fact needs a number of its own, so the residences in one country are counted.
	positions := map[[2]byte]NameID{}
	for i, word := range list {
		_, country := residenceOf(word)
		list[i] |= factKey(0, origin|positions[country]<<positionShift)
		positions[country]++
	}
	slices.Sort(list)

	old := f.record.residenceWords(origin)
	if slices.Equal(old, list) {
		return
	}

	facts := f.record.facts()
	start, _ := findFact(facts, factSubject, residenceFacts|origin)
	start += len(f.record) - len(facts)
	f.record = slices.Replace(f.record, start, start+len(old), list...)
	f.addEffect(Applied)
}

// fitResidences shortens a sorted list until it fits into a record. It merges the two oldest
// periods, so that a consent of that time is judged by the strictest of their countries.
func fitResidences(list []uint64) []uint64 {
	for len(list) > 0 {
		periods, secondStart := countPeriods(list)
		fits := periods <= maxMoves && len(list) <= maxResidences
		if fits || periods == 1 {
			break
		}

		until := residenceEnd(list[secondStart])
		for i, word := range list[:secondStart] {
			list[i] = word&^uint64(MaxTime) | uint64(until)
		}
		list = sortResidences(list)
	}

	// Too many countries apply at once. ZZ is the code of no country, and stands for them all.
	if len(list) > maxResidences {
		return []uint64{newResidence(residenceEnd(list[0]), [2]byte{'Z', 'Z'})}
	}
	return list
}

// countPeriods returns the number of different ends in a sorted list of residences, which isn't
// empty. secondStart is the index of the first residence with the second end, or zero.
func countPeriods(list []uint64) (periods, secondStart int) {
	periods = 1
	for i := 1; i < len(list); i++ {
		if residenceEnd(list[i]) != residenceEnd(list[i-1]) {
			periods++
			secondStart = cmp.Or(secondStart, i)
		}
	}
	return periods, secondStart
}

// move keeps the country that the person leaves, for the consents until then. A country that is
// cleared goes on applying until another is recorded, so that clearing it allows nothing.
func (f *foldState) move(from, to [2]byte, at Time) {
	words := slices.Clone(f.record.residenceWords(0))

	// The country that is left has no end at first. The loop ends it if there is a new country.
	if from != [2]byte{} && from != to {
		words = append(words, newResidence(MaxTime, from))
	}

	var list []uint64
	for _, word := range words {
		until, country := residenceOf(word)
		if until == MaxTime && to != [2]byte{} {
			// The country was cleared and is recorded again, so the person hasn't moved.
			if country == to {
				continue
			}
			until = at
		}
		list = append(list, newResidence(until, country))
	}
	f.setResidences(0, list)
}

// eachHome calls visit with each country whose age of consent applies at a time. Zero stands for an
// unknown country, for which the policy's default applies.
func (r Record) eachHome(at Time, visit func(country [2]byte)) {
	lacksOwnCountry := false
	hasAnyCountry := false
	r.eachCountry(at, func(country [2]byte) {
		if country == [2]byte{} {
			lacksOwnCountry = true
			return
		}
		hasAnyCountry = true
		visit(country)
	})
	if !lacksOwnCountry {
		return
	}

	// The default applies to each id with a birth date and no country. A link to an id with a
	// country must not lower that age. This id is such an id, unless its birth date is borrowed. A
	// borrowed date from an id without a country has bornAnywhere. If no id has a country, the
	// default is the only age that there is.
	defaultApplies := !hasAnyCountry || !r.isBornElsewhere() ||
		r.fact(factSubject, bornElsewhere)&bornAnywhere != 0
	if defaultApplies {
		visit([2]byte{})
	}
}

// consentsFrom returns the time from which a person may consent alone, by the highest age that
// applies at the time of the consent.
func (r Record) consentsFrom(p *Permission, born Date, givenAt Time) (from Time) {
	// A birth date that was cleared limits only the consents until then.
	if clearedAt := r.subjectTime(birthCleared); clearedAt != 0 && givenAt > clearedAt {
		return 0
	}

	r.eachHome(givenAt, func(country [2]byte) {
		from = max(from, born.reaches(p.ageOfConsent(country, givenAt), country))
	})
	return from
}
