package consent

import (
	"cmp"
	"maps"
	"slices"
)

// Merge combines two records of one person, as of two spellings of one address. It keeps all
// blocking events, and the consents that are later than the blocking events of both records. Of an
// attribute that both records have, it keeps the value in r. The names are the tenant's.
func (r Record) Merge(other Record, names *Names) Record {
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
	permissions := map[NameID]bool{}
	describedAt := MaxTime
	for _, from := range [...]Record{r, other} {
		for _, word := range from.facts() {
			f.mergeFact(factOf(word))
		}
		for i := range from.grantCount() {
			permissions[from.grant(i).permission] = true
		}

		// The merged attributes are as old as the older of the two sets.
		if from.attributes() != 0 {
			describedAt = min(describedAt, from.subjectTime(firstDescribed))
		}
	}

	// The grants come after the facts, because they are compared with all blocking events.
	for _, id := range slices.Sorted(maps.Keys(permissions)) {
		f.mergeGrants(id, r, other)
	}

	if describedAt == MaxTime {
		describedAt = 0
	}
	f.setOrDrop(factSubject, firstDescribed, describedAt)
	f.record.setFormat(min(r.headerFormat(), other.headerFormat()))
	f.record.setHeader(max(r.Newest(), other.Newest()), max(r.Index(), other.Index()), r.Tenant())
	return f.record
}

// mergeFact adds a fact of one of the records in Merge.
func (f *foldState) mergeFact(kind factKind, id NameID, value uint64) {
	// These facts describe the grants of one record. mergeGrants sets dates and notes anew.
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
		// The earlier time is the stricter one. A guardian's refusal is the lowest value.
		value = min(known, value)
	case kind == factSubject && id >= revocationFacts && id < residenceFacts:
		// These are first times. A later time would make a replay look newer than an opt-out.
		value = min(known, value)
	default:
		// The other facts are mostly the latest time of a kind of event, as marks are.
		value = max(known, value)
	}
	f.set(kind, id, value)
}

// mergeGrants keeps the grants of a permission that no blocking event in either record ends. An
// objection or a suppression removes no dated grant, because Decide compares their times. An
// undated grant may be older than any blocking event, so they remove it too, as in addGrant.
func (f *foldState) mergeGrants(id NameID, records ...Record) {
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

	// A proven consent answers a request: see hasAnswered.
	if slices.ContainsFunc(list, limitedGrant.proven) {
		f.drop(factRequested, id)
	}
	f.setGrants(id, list)
}

// compareGrantTimes orders grants by time. At one instant an undated grant comes first, so that a
// dated grant can replace it in prune.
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

// limitByFirst narrows a grant to the dates of the grants before it that have the same instant. A
// consent that was replayed has the instant of its original. So a system that sends "for a year
// from today" each night doesn't keep the consent from ending.
func (g *limitedGrant) limitByFirst(list []limitedGrant) {
	for _, first := range list {
		if first.at == g.at {
			g.limit(first.validFrom, first.expiresAt)
		}
	}
}
