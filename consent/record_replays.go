package consent

import (
	"cmp"
	"slices"
)

// A consent may be replayed under another id: it has no time of its own, and another id of the
// person had its reference earlier. A merge gives it the time of that original. The merge of linked
// ids finds the original in the histories, with a submissionMatcher. Without one, it has only the
// hashes in the records: see record_submissions.go.

// otherOriginal is what another id knows about the submission that a grant replays.
type otherOriginal struct {
	// at is the time from which the replay applies. It is zero if the grant is no replay.
	at Time
	// index is the index of the original among the other id's grants, or -1 if it is no grant.
	index int
	// isUndated is set if a list had the submission without a date.
	isUndated bool
}

// findOriginal finds the original of a replay that arrived at a time under another id. It returns
// the time from which the replay applies, or zero if the record has no original.
//
// The original is the latest grant of the submission until then, and index is its index. If the
// permission has no such grant, the time is the first time of the submission, and index is -1.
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

	// A submission that this id got after the replay had arrived can't be its original.
	if at > arrived {
		return 0, -1
	}
	return at, -1
}

// isOfSubmission reports whether a grant belongs to the submission with a hash. A confirmed grant
// may have the hash of any fact with its time: see referenceHashOf.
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

// originalIn returns the original of the grant at an index under another id. matcher may be nil.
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

	// If both ids have the submission at the same time, there is nothing to backdate. But the store
	// may have given the replay the time of a removed original, without noting that it was undated.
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

// hasSameOriginals reports whether both records would give the same times, dates and uses to the
// replays under another id of the person.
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

// backdateReplays gives the replays of the other id's submissions the time, the confirmation and
// the dates that they have there.
func (m *denialMerger) backdateReplays(other Record) {
	// The loop runs backwards, so that a removal doesn't move the grants that are still to come.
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

// backdatePlainReplay is the short way for most people: the grant at the index is its permission's
// only grant, and neither record has a fact. So there are no dates, and the original is a grant.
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

// backdateReplaysOf backdates the replays among the grants of one permission. That may change the
// order of the grants, which must not widen the dates of any of them.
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

		// The dates of the first consent may rule out other bases. So a replay that becomes the
		// first takes the dates of all consents. A replay at position 0 was the first already, and
		// replaces no other grant in that role.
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

	// At equal times the replays come first, so that the dates of this id's own consents apply.
	list := slices.Concat(replays, rest)
	slices.SortStableFunc(list, func(a, b limitedGrant) int { return cmp.Compare(a.at, b.at) })
	limitEarlier(list, false)
	moveUses(list, before)
	m.setGrants(id, joinEqualGrants(list))
}

// limitOvertaken narrows the grants that a replay moves in front of, when it gets an earlier time.
// The replay has limited them as the later consent, and they stay limited. limitOvertaken reports
// whether the replay moves in front of all grants in the list.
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

// joinEqualGrants joins neighbours that differ at most in the hash of their reference, as a
// submission and its backdated replay do. A valid record has no such pair.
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

// backdate returns a replay as of the time of its original. fromOriginal has the other id's grants
// of the permission from the original on. It is empty if the original is no longer a grant there.
func (m *denialMerger) backdate(
	replay limitedGrant, found otherOriginal, other Record, fromOriginal []limitedGrant,
) limitedGrant {
	id := replay.permission
	purpose, channel := m.t.parts(id)
	arrived := replay.at
	at := found.at

	// Ids don't share invalidations, but the replay of an invalid consent is invalid too. An
	// invalid submission that left other consents in force has a mark without a time: see
	// invalidate. So any submission that is no longer a grant may be the invalid one.
	invalidatedAt := other.mark(MarkInvalidated, id, purpose, channel)
	isInvalid := at <= invalidatedAt || (invalidatedAt != 0 && len(fromOriginal) == 0)

	// A lifted objection takes back the dates of earlier consents, but not dates that were sent
	// after it. So a replay with dates stays after the revocation, unless an opt-out ends its
	// original. The later time could then move the replay past that opt-out. The replay never gets
	// a time after its arrival.
	liftedAt := m.record.lastLifted(MarkWithdrawn, ScopeID{id, purpose})
	hasDates := replay.validFrom != 0 || replay.expiresAt != 0
	if hasDates && liftedAt > at && m.endedAt(id) < at {
		at = min(arrived, liftedAt+1)
	}

	// A guardian's authorisation of all from before the replay arrived doesn't apply to it, because
	// the guardian can't be shown to have known the replay. If the earlier time would bring the
	// replay under that authorisation, the authorisation ends just before it, as in authoriseAll.
	if until := Time(m.record.fact(factAuthorised, 0)); at <= until && until < arrived {
		m.set(factAuthorised, 0, uint64(max(at-1, MinTime)))
	}

	// The hash of a confirmed grant is found by the grant's time, so its fact moves along.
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

	// The replay overrides a restriction only if its original does, which may be undated: see
	// addGrant.
	mayOverride := len(fromOriginal) > 0 && fromOriginal[0].flags&grantOverridesRestriction != 0
	if !mayOverride {
		replay.flags &^= grantOverridesRestriction
	}

	// The time of a list doesn't show that the consent is newer than a blocking event before it.
	// The flag lets dropUndated apply the blocking events of other ids. Without room for the flag,
	// the replay is invalid.
	if found.isUndated {
		replay.undated = m.fits(1)
		isInvalid = isInvalid || !replay.undated || m.followsDenial(replay.grant)
	}

	if isInvalid {
		m.invalid = append(m.invalid, grantKey{id, at})
	}
	return replay
}

// followsDenial reports whether the record has a blocking event from before a grant that an undated
// consent must not override.
func (m *denialMerger) followsDenial(g grant) bool {
	endedAt := m.endedAt(g.permission)
	firstReplaced := m.record.subjectTime(firstReplacedOptOut)
	return (endedAt != 0 && endedAt < g.at) || m.isDeniedBefore(g, m.record.facts(), firstReplaced)
}

// limitToOriginal gives a backdated replay no newer notice and no wider dates than its original
// has, and the time of the original's confirmation. The original is the first grant in the list.
func (g *limitedGrant) limitToOriginal(fromOriginal []limitedGrant) {
	original := &fromOriginal[0]
	g.notice = min(g.notice, original.notice)

	// An unconfirmed replay stays unconfirmed, because an alias must not turn DENY into ALLOW. If
	// only the replay is confirmed, that confirmation is its own, and keeps its time.
	if g.confirmedAt != 0 && original.confirmedAt != 0 {
		g.confirmedAt = max(g.at, original.confirmedAt)
	}

	// The later consents define how long the original lasts, too. An unconfirmed consent doesn't
	// limit a confirmed original: see limitEarlier.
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

// moveUses counts the uses again after some grants got earlier times. The uses keep their times, so
// the uses after an old grant go to the last grant in the list that isn't later than that grant.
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
