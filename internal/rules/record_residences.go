package rules

import (
	"cmp"
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
)

// A residence is a country and the time until which the person lived there, or MaxTime if they
// still do. A consent is evaluated under the law that applied when it was given. If Anna consents
// at 14 where the age of consent is 16, and then moves to a country where it is 13, her consent
// still needs a guardian's authorization.
//
// A residence is stored as a factSubject entry whose value is the end time. Its id has this bit
// layout:
//
//	residenceFacts 1 | fromOther 1 | position 4 | country 10
//
// The fromOther bit marks a residence from another of the person's ids. The position field
// distinguishes multiple stays in the same country. Temporary lists outside the record omit both,
// and are sorted by time. An id's own current country is stored as an attribute instead.
const (
	residenceFacts    event.NameID = 1 << 15
	fromOther         event.NameID = 1 << 14
	positionShift                  = 2 * letterBits
	residencePosition event.NameID = 1 << positionShift

	// A record keeps up to maxResidences residences with up to maxMoves distinct end times. The
	// limits apply separately to the id's own residences and to merged ones. Beyond them, the
	// oldest periods are combined.
	maxResidences = 64
	maxMoves      = int(fromOther / residencePosition)
)

// newResidence encodes a residence as a fact.
func newResidence(until consent.Time, country [2]byte) uint64 {
	code := event.NameID(attributes(0).withCountry(string(country[:])) >> countryShift)
	return factKey(factSubject, residenceFacts|code) | uint64(until)
}

// residenceOf decodes a residence fact.
func residenceOf(word uint64) (until consent.Time, country [2]byte) {
	_, id, at := factOf(word)
	code := attributes(id & (residencePosition - 1))
	return consent.Time(at), (code << countryShift).country()
}

// residenceEnd returns the time until which a residence applied.
func residenceEnd(word uint64) consent.Time { return consent.Time(word) & event.MaxTime }

// residenceWords returns the record's encoded residences. Pass 0 for the id's own, or fromOther for
// those merged from the person's other ids.
func (r Record) residenceWords(origin event.NameID) []uint64 {
	first := residenceFacts | origin
	return r.factsFrom(factKey(factSubject, first), factKey(factSubject, first+(fromOther-1)))
}

// eachCountry calls visit with each country that applies to the person at the given time. This id's
// own country comes first, and is zero if none was ever known.
func (r Record) eachCountry(at consent.Time, visit func(country [2]byte)) {
	if !visitResidences(r.residenceWords(0), at, visit) {
		visit(r.Country())
	}
	visitResidences(r.residenceWords(fromOther), at, visit)
}

// visitResidences calls visit for each country of residence at the given time, and reports whether
// there were any. Only end times are stored, so it selects the residences that end soonest after
// that time.
func visitResidences(words []uint64, at consent.Time, visit func(country [2]byte)) (found bool) {
	// A residence that ends at MaxTime is current. It also matches at == MaxTime, which callers
	// pass to get the current countries.
	nextEnd := event.MaxTime + 1
	for _, word := range words {
		if until := residenceEnd(word); until > at || until == event.MaxTime {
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

// hasMoved reports whether this id's country changed in (since, until]. A consent may be valid in
// only one of the countries.
func (r Record) hasMoved(since, until consent.Time) bool {
	return slices.ContainsFunc(r.residenceWords(0), func(word uint64) bool {
		movedAt := residenceEnd(word)
		return movedAt > since && movedAt <= until
	})
}

// residences returns all residences in the record, including the current country.
func (r Record) residences() []uint64 {
	own := slices.Clone(r.residenceWords(0))
	if country := r.Country(); country != [2]byte{} {
		own = append(own, newResidence(event.MaxTime, country))
	}
	return uniteResidences(own, r.residenceWords(fromOther))
}

// uniteResidences returns the union of two residence timelines. A residence is split wherever the
// other timeline has a move.
func uniteResidences(a, b []uint64) (united []uint64) {
	for _, word := range slices.Concat(a, b) {
		until := residenceEnd(word)
		for _, list := range [...][]uint64{a, b} {
			// End times are exclusive, so query the preceding instant.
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

// setResidences replaces the id's own residences if origin is 0, or those merged from the person's
// other ids if it is fromOther.
func (f *foldState) setResidences(origin event.NameID, list []uint64) {
	list = fitResidences(sortResidences(list))

	// Fact ids must be unique, so number the residences within each country.
	positions := map[[2]byte]event.NameID{}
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
	f.addEffect(event.Applied)
}

// anyCountry stands for more countries than a record holds. No country has this code.
var anyCountry = [2]byte{'Z', 'Z'}

// fitResidences shrinks a sorted list to the record's limits by repeatedly merging the two oldest
// periods. Consents in a merged period are subject to the strictest of its countries.
func fitResidences(list []uint64) []uint64 {
	for len(list) > 0 {
		periods, secondStart := countPeriods(list)
		fits := periods <= maxMoves && len(list) <= maxResidences
		if fits || periods == 1 {
			break
		}

		until := residenceEnd(list[secondStart])
		for i, word := range list[:secondStart] {
			list[i] = word&^uint64(event.MaxTime) | uint64(until)
		}
		list = sortResidences(list)
	}

	// If the list still doesn't fit, too many countries apply at once. Replace them all.
	if len(list) > maxResidences {
		return []uint64{newResidence(residenceEnd(list[0]), anyCountry)}
	}
	return list
}

// countPeriods returns the number of distinct end times in a sorted, non-empty list of residences.
// secondStart is the first index at which the end time changes, or zero if it never does.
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

// move handles a change of the country attribute. It saves the previous country as a residence,
// because that country's law still governs earlier consents. A cleared country keeps applying until
// another is recorded, so clearing it can't allow anything.
func (f *foldState) move(from, to [2]byte, at consent.Time) {
	words := slices.Clone(f.record.residenceWords(0))

	// Add the previous country as open-ended. The loop below ends it if there is a new country.
	if from != [2]byte{} && from != to {
		words = append(words, newResidence(event.MaxTime, from))
	}

	var list []uint64
	for _, word := range words {
		until, country := residenceOf(word)
		if until == event.MaxTime && to != [2]byte{} {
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

// eachAgeCountry calls visit with each country whose age of consent applies at the given time. Zero
// represents an unknown country, for which the policy's default applies.
func (r Record) eachAgeCountry(at consent.Time, visit func(country [2]byte)) {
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

	// The policy's default age of consent applies if none of the person's ids has a country. It
	// also applies if one id has a birth date but no country, because linking it must not lower its
	// age of consent. If that is another id, the bornWithoutCountry flag is set.
	defaultApplies := !hasAnyCountry || !r.inheritsBirthDate() ||
		r.fact(factSubject, bornElsewhere)&bornWithoutCountry != 0
	if defaultApplies {
		visit([2]byte{})
	}
}

// reachesConsentAgeAt returns when the person reaches the highest age of consent that applied at
// givenAt.
func (r Record) reachesConsentAgeAt(
	p *policy.Permission, born event.Date, givenAt consent.Time,
) (from consent.Time) {
	// A cleared birth date applies only to consents given before it was cleared.
	if clearedAt := r.subjectTime(birthCleared); clearedAt != 0 && givenAt > clearedAt {
		return 0
	}

	r.eachAgeCountry(givenAt, func(country [2]byte) {
		from = max(from, born.Reaches(r.ageOfConsent(p, country, givenAt), country))
	})
	return from
}

// ageOfConsent returns the age of consent in one of the countries that eachAgeCountry visits.
func (r Record) ageOfConsent(p *policy.Permission, country [2]byte, givenAt consent.Time) int {
	age := p.AgeOfConsentAt(country, givenAt)

	// Some systems send the same code for an unknown country, to which the default age applies.
	mayBeAnywhere := country == anyCountry && r.Country() != anyCountry
	if mayBeAnywhere && !p.TrustsRecord {
		return max(age, policy.AdultAge)
	}
	return age
}
