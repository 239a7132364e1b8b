package rules

import (
	"cmp"
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
)

// WithDenialsOf merges one id at a time, and isn't commutative: a step may remove the information
// that a later step needs. Linked ids arrive in the order of their pseudonyms, and aliases in the
// caller's order. Neither may affect a decision, so this file orders the ids by their contents.
//
// Replicas store the result for linked ids, so a change of that order requires a new Rules version.

// mergeSource is another id of the person, as the input of a merge.
type mergeSource struct {
	record Record
	// matcher is nil if the histories aren't available to the merge.
	matcher *submissionMatcher

	rank mergeRank
	// originals is the result of originalTimesIn.
	originals []consent.Time
}

// mergeRank is the primary sort key of a merge. Lower ranks are merged first.
type mergeRank uint8

const (
	// rankFirst is for an id that might deny less after another id was merged.
	rankFirst mergeRank = iota
	rankPlain

	// The last ranks are for ids with a lifted opt-out. An open opt-out removes all the lifting
	// events that earlier steps copied, even unrelated ones (see dropBorrowedRevocations). In a
	// later step, borrowRevocations sees the open opt-outs, and compares their times.
	rankPartlyLifted
	rankLifted
)

// usualSources is the number of ids that a merge sorts without allocating. It covers the aliases of
// a check.
const usualSources = 7

// WithDenialsOfAll is WithDenialsOf for several ids. The result doesn't depend on their order. It
// modifies neither r nor others.
func (r Record) WithDenialsOfAll(others []Record, t *policy.Tenant) Record {
	switch len(others) {
	case 0:
		return r
	case 1:
		only := [1]mergeSource{{record: others[0]}}
		return r.WithDenialsOf(others[0], t).withLiftedSignalsOf(r, only[:], t)
	}

	// A replayed lifting event needs its original time before any step compares it with a blocking
	// event.
	r = r.withRevocationsDatedBy(others...)

	var space [usualSources]mergeSource
	sources := space[:0]
	for _, other := range others {
		// Most aliases are unknown, or have only consents. Those matter only as originals.
		if len(other.facts()) > 0 || r.hasReplayOf(other, nil) {
			sources = append(sources, mergeSource{record: other})
		}
	}

	r.sortSources(sources, t)
	return r.withSources(sources, t)
}

// sortSources puts the sources in the order in which they are merged into r.
func (r Record) sortSources(sources []mergeSource, t *policy.Tenant) {
	if len(sources) < 2 {
		return
	}

	// An opt-out under one of 100 linked ids takes 100 sorts, and indexes are faster to move.
	var space [usualSources]int
	order := slices.Grow(space[:0], len(sources))
	for i := range sources {
		source := &sources[i]
		source.originals = r.originalTimesIn(source)
		source.rank = r.rankOf(source, t)
		order = append(order, i)
	}
	slices.SortFunc(order, func(i, j int) int { return compareSources(&sources[i], &sources[j]) })

	for i, from := range order {
		// An earlier swap may have moved the source.
		for from < i {
			from = order[from]
		}
		sources[i], sources[from] = sources[from], sources[i]
	}
}

// withSources merges the sorted sources into the record.
func (r Record) withSources(sources []mergeSource, t *policy.Tenant) Record {
	own := r
	lastBackdating := 0
	for i := range sources {
		source := &sources[i]
		merged := r.withDenialsOf(source.record, t, source.matcher)
		if len(source.originals) > 0 && !merged.hasSameGrants(r) {
			lastBackdating = i
		}
		r = merged
	}

	// One id may have backdated a replay to before its use under an id that was merged earlier.
	for i := range lastBackdating {
		r = r.withUsesOf(&sources[i], t)
	}
	return r.withLiftedSignalsOf(own, sources, t)
}

// originalTimesIn returns the times of the source's consents that r has replayed, latest first.
func (r Record) originalTimesIn(source *mergeSource) (times []consent.Time) {
	for i := range r.grantCount() {
		if at := r.originalIn(source.record, i, source.matcher).at; at != 0 {
			times = append(times, at)
		}
	}

	slices.Sort(times)
	slices.Reverse(times)
	return times
}

// rankOf returns the rank of a source that is merged into r.
func (r Record) rankOf(source *mergeSource, t *policy.Tenant) mergeRank {
	other := source.record
	hasRefusal := other.guardianRefusal() != nil
	addsBirthDate := r.attributes()>>dateShift == 0 && other.attributes()>>dateShift != 0

	switch {
	case hasRefusal && r.hasOwnBirthDate():
		// A guardian's refusal for an adult is permanent, but would lapse if a third id's later
		// birth date were merged first (see keepPermanentRefusal).
		return rankFirst
	case addsBirthDate && !hasRefusal && slices.ContainsFunc(r.facts(), isAuthorisation):
		// If a third id's refusal first removed r's own authorization, r would inherit the wider
		// authorizations that come with the birth date (see addBirthDate).
		return rankFirst
	case len(source.originals) > 0 && len(other.factsOf(factKind(MarkInvalidated))) > 0:
		// The replay of an invalid consent is invalid too. It would no longer count as a replay if
		// a third id first backdated it to an earlier copy.
		return rankFirst
	case !other.mayLendRevocations():
		return rankPlain
	case other.hasOpenOptOut(event.MaxTime, t):
		return rankPartlyLifted
	default:
		return rankLifted
	}
}

// compareSources defines the order of a merge.
func compareSources(a, b *mergeSource) int {
	if a.rank != b.rank {
		return cmp.Compare(a.rank, b.rank)
	}

	// A replay matches only earlier consents, and each match backdates it. If the latest original
	// comes first, the replay gets the limits of all its originals. These times also distinguish
	// linked ids that have equal records, but different histories.
	if order := slices.Compare(b.originals, a.originals); order != 0 {
		return order
	}

	// A guardian's refusal is judged by the latest birth date so far, so earlier dates come first.
	if a.rank == rankFirst {
		dateA := a.record.attributes() >> dateShift
		dateB := b.record.attributes() >> dateShift
		if dateA != dateB {
			return cmp.Compare(dateA, dateB)
		}
	}
	return a.record.Compare(b.record)
}

// Compare orders records by their contents, so that no result depends on the order of pseudonyms.
// It ignores the header, and the words that ForDecisions omits.
func (r Record) Compare(other Record) int {
	// Blocking events are compared first, so that a new consent rarely changes the order.
	facts, otherFacts := r.facts(), other.facts()
	for len(facts) > 0 || len(otherFacts) > 0 {
		switch {
		case startsWithEvicted(facts):
			facts = facts[1:]
		case startsWithEvicted(otherFacts):
			otherFacts = otherFacts[1:]
		case len(facts) == 0 || len(otherFacts) == 0:
			return cmp.Compare(len(facts), len(otherFacts))
		case facts[0] != otherFacts[0]:
			return cmp.Compare(facts[0], otherFacts[0])
		default:
			facts, otherFacts = facts[1:], otherFacts[1:]
		}
	}
	return slices.Compare(r.grantWords(), other.grantWords())
}

// startsWithEvicted reports whether the first of the facts has the kind factEvicted.
func startsWithEvicted(facts []uint64) bool {
	return len(facts) > 0 && factKind(facts[0]>>(nameBits+timeBits)) == factEvicted
}

// withUsesOf ends the consents that were used under the source. It returns r itself if there are
// none.
func (r Record) withUsesOf(source *mergeSource, t *policy.Tenant) Record {
	used := r.usedUnder(source.record, source.matcher)
	if len(used) == 0 {
		return r
	}

	m := denialMerger{foldState: newFoldState(r, len(used), r.ownContext()), t: t}
	m.isMerge = true
	m.endUsed(used)

	// In a full record, endUsed withdraws all permissions instead.
	m.dropDenied()
	m.record.setHeader(r.Newest(), r.Index(), r.Tenant())
	return m.record
}
