package consent

import (
	"cmp"
	"slices"
)

// This file backdates consents that are replayed across ids. Such a consent has no explicit time,
// and has a reference that another of the person's ids had earlier. For linked ids, a
// submissionMatcher finds the original in the histories. Otherwise the merge uses the hashes in the
// records (see record_submissions.go).

// otherOriginal describes a replayed grant's original under another id.
type otherOriginal struct {
	// at is the original's time, or zero if the grant isn't a replay.
	at Time
	// index is the original's index in the other id's grants, or -1 if it has no grant there.
	index int
	// isUndated is set if the submission was imported without a date.
	isUndated bool
}

// findOriginal searches r for the original of a consent that arrived under another id. It returns
// the original's time, or zero if there is none.
//
// The original is the submission's latest grant that isn't newer than the replay's arrival. If
// there is no such grant, findOriginal returns the submission's earliest known time, and index -1.
func (r Record) findOriginal(
	permission NameID, hash referenceHash, arrived Time,
) (at Time, index int) {
	for i, end := r.grantsOf(permission); i < end; i++ {
		if g := r.grant(i); g.at <= arrived && r.isOfSubmission(g, hash) {
			at, index = g.at, i
		}
	}
	if at != 0 {
		return at, index
	}

	for _, word := range r.submissionTimes() {
		if known, knownAt := submissionOf(word); hash.isSameSubmission(known) {
			at = earlier(at, knownAt)
		}
	}
	if at == 0 {
		at = cmp.Or(r.lastSubmissionAt(permission, hash), r.guessedOriginal())
	}

	// A submission that is newer than the replay can't be its original.
	if at > arrived {
		return 0, -1
	}
	return at, -1
}

// isOfSubmission reports whether g matches a reference hash. A confirmed grant doesn't store its
// hash, so it matches any submission fact with the same timestamp (see referenceHashOf).
func (r Record) isOfSubmission(g grant, hash referenceHash) bool {
	if g.confirmedAt == 0 {
		return g.hash.isSameSubmission(hash)
	}

	for _, word := range r.submissionTimes() {
		if known, at := submissionOf(word); at == g.at && hash.isSameSubmission(known) {
			return true
		}
	}
	return false
}

// originalIn looks up the original of grant i in another id's record. matcher may be nil.
func (r Record) originalIn(other Record, i int, matcher *submissionMatcher) otherOriginal {
	g := r.grant(i)
	if matcher != nil {
		return matcher.originalOf(g, other)
	}

	hash := r.referenceHashOf(g)
	hasOwnTime := hash&hashLacksTime == 0
	hasReference := hash&hashMask != 0
	if hasOwnTime || !hasReference {
		return otherOriginal{}
	}

	at, index := other.findOriginal(g.permission, hash, g.at)
	if at == 0 {
		return otherOriginal{}
	}
	isUndated := other.wasUndated(hash, at)

	// If both ids have the submission with the same timestamp, there is nothing to backdate. Still
	// return the original if only the other id marks it as undated: the store may have backdated
	// the replay to a removed original without copying that flag.
	if at == g.at && (!isUndated || r.wasUndated(hash, at)) {
		return otherOriginal{}
	}
	return otherOriginal{at: at, index: index, isUndated: isUndated}
}

// hasReplayOf reports whether the record has a replay of one of the other id's submissions.
func (r Record) hasReplayOf(other Record, matcher *submissionMatcher) bool {
	if len(other) <= headerWords {
		return false
	}

	for i := range r.grantCount() {
		if r.originalIn(other, i, matcher).at != 0 {
			return true
		}
	}
	return false
}

// hasSameOriginals reports whether both records have the same grants, submission times, validity
// periods and uses. If so, they have the same effect on replays under another id.
func (r Record) hasSameOriginals(other Record) bool {
	return slices.Equal(r.grantWords(), other.grantWords()) &&
		slices.Equal(r.submissionTimes(), other.submissionTimes()) &&
		slices.Equal(r.termFacts(), other.termFacts()) &&
		r.hasSameUses(other)
}

// termFacts returns the facts with the start and end dates of all grants.
func (r Record) termFacts() []uint64 {
	return r.factsFrom(factKey(factValidFrom, 0), factKey(factAttributes, 0))
}

// backdateReplays updates replays of the other id's submissions with their originals' timestamps,
// confirmation times and validity periods.
func (m *denialMerger) backdateReplays(other Record) {
	// Iterate backwards, so that removals don't shift unvisited grants.
	for end := m.record.grantCount(); end > 0; {
		id := m.record.grant(end - 1).permission
		first, _ := m.record.grantsOf(id)

		hasFacts := len(m.record.facts()) > 0 || len(other.facts()) > 0
		if end-first == 1 && !hasFacts && m.matcher == nil {
			m.backdatePlainReplay(first, other)
		} else {
			m.backdateReplaysOf(id, other)
		}
		end = first
	}
}

// backdatePlainReplay is the fast path for when grant i is its permission's only grant, neither
// record has facts, and there is no matcher. There are then no start or end dates, and any original
// is a grant.
func (m *denialMerger) backdatePlainReplay(i int, other Record) {
	first := m.record.originalIn(other, i, nil)
	if first.at == 0 {
		return
	}

	g := m.record.grant(i)
	g.at = first.at
	g.notice = min(g.notice, other.grant(first.index).notice)
	offset := headerWords + grantWords*i
	m.record[offset], m.record[offset+1] = g.words()
}

// backdateReplaysOf backdates the replayed grants of one permission. This may reorder the grants,
// but must not extend any grant's validity period.
func (m *denialMerger) backdateReplaysOf(id NameID, other Record) {
	var space, otherSpace grantBuffer
	before := m.record.limitedGrants(space[:0], id)
	first, _ := m.record.grantsOf(id)
	otherGrants := other.limitedGrants(otherSpace[:0], id)
	otherFirst, _ := other.grantsOf(id)

	var replays, rest []limitedGrant
	for i, g := range before {
		found := m.record.originalIn(other, first+i, m.matcher)
		if found.at == 0 {
			rest = append(rest, g)
			continue
		}

		var fromOriginal []limitedGrant
		if found.index >= 0 {
			fromOriginal = otherGrants[found.index-otherFirst:]
		}
		backdated := m.backdate(g, found, other, fromOriginal)

		// The oldest grant's start and end dates can rule out other bases. If backdating makes the
		// replay the oldest grant, preserve that by narrowing it to the dates of all the grants.
		passesReplays := limitOvertaken(replays, g, backdated.at)
		passesRest := limitOvertaken(rest, g, backdated.at)
		if i > 0 && passesReplays && passesRest {
			for _, old := range before {
				backdated.limit(old.validFrom, old.expiresAt)
			}
		}
		replays = append(replays, backdated)
	}
	if len(replays) == 0 {
		return
	}

	// Sort replays before other grants with the same timestamp, so that those grants' dates also
	// restrict the replays.
	list := slices.Concat(replays, rest)
	slices.SortStableFunc(list, func(a, b limitedGrant) int { return cmp.Compare(a.at, b.at) })
	limitEarlier(list, false)
	moveUses(list, before)
	m.setGrants(id, joinEqualGrants(list))
}

// limitOvertaken applies a replay's start and end dates to the grants that will follow it once it
// is backdated. As the later consent, the replay restricted those grants, and reordering must
// preserve that. It reports whether all grants in list will follow the replay.
func limitOvertaken(list []limitedGrant, replay limitedGrant, at Time) (overtakesAll bool) {
	overtakesAll = true
	for i := range list {
		// At equal times the replay comes first: see backdateReplaysOf.
		if list[i].at >= at {
			list[i].limit(replay.validFrom, replay.expiresAt)
		} else {
			overtakesAll = false
		}
	}
	return overtakesAll
}

// joinEqualGrants merges adjacent grants that are equal except for their reference hash, such as an
// original and its backdated replay. A valid record has no such pairs.
func joinEqualGrants(list []limitedGrant) []limitedGrant {
	for i := len(list) - 1; i > 0; i-- {
		kept, next := &list[i-1], list[i]
		next.hash = kept.hash
		if kept.grant != next.grant {
			continue
		}

		kept.limit(next.validFrom, next.expiresAt)
		kept.addUses(next)
		kept.ended = kept.ended || next.ended
		list = slices.Delete(list, i, i+1)
	}
	return list
}

// backdate returns replay moved to the time of its original. fromOriginal holds the other id's
// grants for the permission, starting with the original. It is empty if the original's grant was
// removed.
func (m *denialMerger) backdate(
	replay limitedGrant, found otherOriginal, other Record, fromOriginal []limitedGrant,
) limitedGrant {
	id := replay.permission
	purpose, channel := m.t.parts(id)
	arrived := replay.at
	at := found.at

	// The replay of an invalid consent is invalid too, even though ids don't share invalidations.
	// If other consents survived the invalidation, the record doesn't say which one was invalid
	// (see invalidate). So treat any original that has lost its grant as invalid.
	invalidatedAt := other.mark(MarkInvalidated, id, purpose, channel)
	isInvalid := at <= invalidatedAt || (invalidatedAt != 0 && len(fromOriginal) == 0)

	// Backdating the replay to before a revocation would let the revocation lift its start and end
	// dates. So place it just after the revocation, but no later than its arrival. Skip this if an
	// opt-out cancels the original, because the replay could end up after that opt-out.
	liftedAt := m.record.lastLifted(MarkWithdrawn, ScopeID{id, purpose})
	hasDates := replay.validFrom != 0 || replay.expiresAt != 0
	if hasDates && liftedAt > at && m.endedAt(id) < at {
		at = min(arrived, liftedAt+1)
	}

	// A global guardian authorization doesn't cover a replay that arrived after it, because the
	// guardian may not have known about the consent. If backdating would bring the replay under the
	// authorization, move the cutoff to just before it, as authoriseAll does.
	if until := Time(m.record.fact(factAuthorised, 0)); at <= until && until < arrived {
		m.set(factAuthorised, 0, uint64(max(at-1, MinTime)))
	}

	// Backdate the stored submission time too. A confirmed grant doesn't store its reference hash,
	// which is looked up by that time instead.
	if replay.confirmedAt != 0 {
		m.rememberSubmission(m.record.referenceHashOf(replay.grant), at)
	}
	if m.matcher != nil {
		m.matcher.own.move(replay.grant, at)
	}
	replay.at = at
	if len(fromOriginal) > 0 {
		replay.limitToOriginal(fromOriginal)
	}

	// A replay may override a restriction only if its original does. An undated original never does
	// (see addGrant).
	mayOverride := len(fromOriginal) > 0 && fromOriginal[0].flags&grantOverridesRestriction != 0
	if !mayOverride {
		replay.flags &^= grantOverridesRestriction
	}

	// An undated original may be older than blocking events with earlier timestamps. Flag the
	// replay as undated, so that dropUndated applies the other ids' blocking events to it. If the
	// record has no room for the flag, invalidate the replay.
	if found.isUndated {
		replay.undated = m.fits(1)
		isInvalid = isInvalid || !replay.undated || m.followsDenial(replay.grant)
	}

	if isInvalid {
		m.invalid = append(m.invalid, grantKey{id, at})
	}
	return replay
}

// followsDenial reports whether g is preceded by a blocking event that an undated consent must not
// override.
func (m *denialMerger) followsDenial(g grant) bool {
	endedAt := m.endedAt(g.permission)
	firstReplaced := m.record.subjectTime(firstReplacedOptOut)
	return (endedAt != 0 && endedAt < g.at) || m.isDeniedBefore(g, m.record.facts(), firstReplaced)
}

// limitToOriginal caps a replay's notice version and validity period at those of its original,
// fromOriginal[0]. If both are confirmed, it also copies the confirmation time.
func (g *limitedGrant) limitToOriginal(fromOriginal []limitedGrant) {
	original := &fromOriginal[0]
	g.notice = min(g.notice, original.notice)

	// Use the original's confirmation time only if both are confirmed. An unconfirmed replay stays
	// unconfirmed, because an alias must not turn DENY into ALLOW.
	if g.confirmedAt != 0 && original.confirmedAt != 0 {
		g.confirmedAt = max(g.at, original.confirmedAt)
	}

	// Later consents also restrict the original, except that an unconfirmed consent doesn't
	// restrict a confirmed one (see limitEarlier).
	for _, later := range fromOriginal {
		if later.confirmedAt != 0 || original.confirmedAt == 0 {
			g.limit(later.validFrom, later.expiresAt)
		}
	}
}

// dropInvalidReplays removes the replays of submissions that are invalid under the other id.
func (m *denialMerger) dropInvalidReplays() {
	if len(m.invalid) == 0 {
		return
	}
	m.dropGrants(asInvalid, func(g limitedGrant) bool {
		return slices.Contains(m.invalid, g.key())
	})
}

// moveUses redistributes the use counts after grants were backdated. Uses keep their original time,
// so each count moves to the newest grant that is no later than the count's former grant was.
func moveUses(list, before []limitedGrant) {
	for i := range list {
		list[i].uses = 0
	}

	for _, old := range before {
		i := len(list) - 1
		for i > 0 && list[i].at > old.at {
			i--
		}
		list[i].addUses(old)
	}
}
