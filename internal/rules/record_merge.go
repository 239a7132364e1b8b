package rules

import (
	"cmp"
	"maps"
	"slices"

	"github.com/consentd/consentd/internal/rules/event"
)

// Merge combines two records of one person, such as those for two spellings of an address. It keeps
// all blocking events, and the consents that are newer than the blocking events of both records. If
// both set an attribute, r wins. names must be the tenant's.
func (r Record) Merge(other Record, names *event.Names) Record {
	switch {
	case len(other) == 0:
		return r
	case len(r) == 0:
		return other
	}

	f := foldState{
		record: make(Record, headerWords, len(r)+len(other)),
		c:      FoldContext{Names: names},
	}
	permissions := map[event.NameID]bool{}
	describedAt := event.MaxTime
	for _, from := range [...]Record{r, other} {
		for _, word := range from.facts() {
			f.mergeFact(factOf(word))
		}
		for i := range from.grantCount() {
			permissions[from.grant(i).permission] = true
		}

		// The merged attributes get the earlier of the two attributesSince times.
		if from.attributes() != 0 {
			describedAt = min(describedAt, from.subjectTime(attributesSince))
		}
	}

	// Merge grants after facts, so that they are checked against the blocking events of both
	// records.
	for _, id := range slices.Sorted(maps.Keys(permissions)) {
		f.mergeGrants(id, r, other)
	}

	if describedAt == event.MaxTime {
		describedAt = 0
	}
	f.setOrDrop(factSubject, attributesSince, describedAt)
	f.record.setFormat(min(r.headerFormat(), other.headerFormat()))
	f.record.setHeader(max(r.Newest(), other.Newest()), max(r.Index(), other.Index()), r.Tenant())
	return f.record
}

// mergeFact merges one fact from either input of Merge.
func (f *foldState) mergeFact(kind factKind, id event.NameID, value uint64) {
	// Skip facts that describe one input's grants. mergeGrants rebuilds the start dates, end dates
	// and grantNotes for the merged grants.
	if kind.isTerm() || kind == factEvicted || kind == factUndated {
		return
	}

	known := f.record.fact(kind, id)
	switch {
	case known == 0:
		// Only this record has the fact.
	case kind == factAttributes:
		// The attributes of the first record take precedence.
		value = uint64(attributes(value).with(attributes(known).expand()))
	case kind == factEnded, kind == factAuthorised:
		// Keep the earlier time, which is stricter. A guardian's refusal is encoded as the minimum,
		// so it always wins.
		value = min(known, value)
	case kind == factSubject && id >= revocationFacts && id < residenceFacts:
		// These facts store when a consent form or the revocation of an opt-out was first seen, so
		// keep the earlier time. The later one could make a replay look newer than an opt-out.
		value = min(known, value)
	default:
		// Most other facts store the latest time of an event, so keep the later value.
		value = max(known, value)
	}
	f.set(kind, id, value)
}

// mergeGrants keeps the permission's grants that aren't canceled by a blocking event in either
// record. Objections and suppressions don't remove dated grants, because Decide compares their
// times. They do remove undated grants, which may predate them (see addGrant).
func (f *foldState) mergeGrants(id event.NameID, records ...Record) {
	endedAt := max(f.refusedAt(id), f.record.ErasedAt())
	isBlocked := f.deniedAt(id) != 0

	var list []limitedGrant
	for _, r := range records {
		for _, g := range r.limitedGrants(nil, id) {
			mayBeOlder := g.undated && isBlocked
			if g.at > endedAt && !mayBeOlder {
				list = append(list, g)
			}
		}
	}

	slices.SortStableFunc(list, compareGrantTimes)
	for i := range list {
		list[i].limitByFirst(list[:i])
		limitAll(list[:i], list[i])
	}

	list = f.prune(list, id)
	for len(list) > maxGrants {
		list = f.evictWeakest(list, id)
	}

	// A consent with proof answers any pending request for consent (see hasAnswered).
	if slices.ContainsFunc(list, limitedGrant.proven) {
		f.drop(factRequested, id)
	}
	f.setGrants(id, list)
}

// compareGrantTimes orders grants by time. On a tie, an undated grant sorts first, so that prune
// can replace it with a dated one.
func compareGrantTimes(a, b limitedGrant) int {
	switch {
	case a.at != b.at || a.undated == b.undated:
		return cmp.Compare(a.at, b.at)
	case a.undated:
		return -1
	default:
		return 1
	}
}

// limitByFirst narrows g's start and end dates to those of the grants in list that have the same
// timestamp. A replay is backdated to the consent that it repeats, so resending "valid for a year
// from today" every night can't extend that consent.
func (g *limitedGrant) limitByFirst(list []limitedGrant) {
	for _, first := range list {
		if first.at == g.at {
			g.limit(first.validFrom, first.expiresAt)
		}
	}
}
