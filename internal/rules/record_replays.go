package rules

import (
	"cmp"
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
)

// This file handles a consent that is recorded under one of a person's ids (the original), and
// resent without a timestamp under another (the replay). Both have the same evidence reference, so
// they count as one form submission. When the ids' records are merged, the replay is backdated to
// the time of the original.
//
// For linked ids, a submissionMatcher finds the original in the histories. Otherwise the merge
// compares the reference hashes stored in the records (see record_submissions.go).

// otherOriginal describes a replayed grant's original under another id.
type otherOriginal struct {
	// at is the original's time, or zero if the grant isn't a replay.
	at consent.Time
	// index is the original's index in the other id's grants, or -1 if it has no grant there.
	index int
	// isUndated is set if the original consent was imported without a date.
	isUndated bool
}

// findOriginal searches r for the consent that another id's consent replays, given the replay's
// reference hash and arrival time. It returns that consent's time, or zero if there is none.
//
// It picks the latest grant with the same reference that isn't newer than the replay. If r has no
// such grant, it returns the earliest time that r has stored for the reference, and index -1.
func (r Record) findOriginal(
	permission event.NameID, hash referenceHash, arrived consent.Time,
) (at consent.Time, index int) {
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
		at = r.lastSubmissionAt(permission, hash)
	}

	// A submission that is newer than the replay can't be its original.
	if at > arrived {
		return 0, -1
	}
	return at, -1
}

// isOfSubmission reports whether g has the evidence reference with the given hash. A confirmed
// grant doesn't store its hash, so it is looked up by the grant's time in r.submissionTimes (see
// referenceHashOf).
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

	// If both consents already have the same time, there is nothing to backdate. The exception is
	// when only the other id's consent is flagged as undated, so the replay still needs that flag.
	// The store may omit it when it backdates a replay to an event that was removed.
	if at == g.at && (!isUndated || r.wasUndated(hash, at)) {
		return otherOriginal{}
	}
	return otherOriginal{at: at, index: index, isUndated: isUndated}
}

// hasReplayOf reports whether any grant in r replays a consent in another id's record.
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

// hasSameOriginals reports whether the two records are interchangeable for backdating another id's
// replays: they have the same grants, submission times, validity periods and uses.
func (r Record) hasSameOriginals(other Record) bool {
	return slices.Equal(r.grantWords(), other.grantWords()) &&
		slices.Equal(r.submissionTimes(), other.submissionTimes()) &&
		slices.Equal(r.termFacts(), other.termFacts()) &&
		r.hasSameUses(other)
}

// termFacts returns the part of the record that encodes the grants' start and end dates.
func (r Record) termFacts() []uint64 {
	return r.factsFrom(factKey(factValidFrom, 0), factKey(factAttributes, 0))
}

// backdateReplays finds the grants in m.record that replay a consent in another id's record. It
// updates each with that consent's timestamp, confirmation time and validity period.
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

// backdatePlainReplay is a fast path for backdateReplaysOf. It requires that grant i is its
// permission's only grant, Record.facts is empty for both records, and m.matcher is nil. So there
// are no start or end dates to adjust, and the original, if any, is among the other record's
// grants.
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
func (m *denialMerger) backdateReplaysOf(id event.NameID, other Record) {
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

		// The start and end dates of the oldest grant also limit the use of legal bases other than
		// consent. If the replay becomes the oldest grant, restrict it to the dates of all the
		// grants, so that this limit isn't lost.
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

	// A grant's start and end dates also restrict the grants before it. Put replays first among
	// grants with the same timestamp, so that the others restrict them.
	list := slices.Concat(replays, rest)
	slices.SortStableFunc(list, func(a, b limitedGrant) int { return cmp.Compare(a.at, b.at) })
	limitEarlier(list, false)
	moveUses(list, before)
	m.setGrants(id, joinEqualGrants(list))
}

// limitOvertaken applies a replay's start and end dates to the grants in list that it moves ahead
// of when it is backdated to the given time. A consent's dates restrict only earlier consents, so
// the move would otherwise free those grants from them. It reports whether the replay moves ahead
// of the whole list.
func limitOvertaken(list []limitedGrant, replay limitedGrant, at consent.Time) (overtakesAll bool) {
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

// backdate returns the replayed grant, moved to the time of the original consent in the other id's
// record. fromOriginal holds that consent's grant, followed by that id's later grants for the
// permission. It is empty if the record no longer has the original grant.
func (m *denialMerger) backdate(
	replay limitedGrant, found otherOriginal, other Record, fromOriginal []limitedGrant,
) limitedGrant {
	id := replay.permission
	purpose, channel := tenantParts(m.t, id)
	arrived := replay.at
	at := found.at

	// Invalidations normally apply to one id only, but the replay of an invalid consent is invalid
	// too. If an invalidation hit only some consents, the record doesn't say which (see
	// invalidate). So assume that it hit the original if the record no longer has that grant.
	invalidatedAt := other.mark(MarkInvalidated, id, purpose, channel)
	isInvalid := at <= invalidatedAt || (invalidatedAt != 0 && len(fromOriginal) == 0)

	// Revoking a withdrawal also lifts the start and end dates of earlier consents. To keep the
	// replay's dates in force, backdate it only to just after the revocation, and never move it
	// past its arrival. Skip this if an opt-out cancels the original consent, because the replay
	// could end up after that opt-out.
	liftedAt := m.record.lastLifted(MarkWithdrawn, policy.ScopeID{ID: id, PurposeID: purpose})
	hasDates := replay.validFrom != 0 || replay.expiresAt != 0
	if hasDates && liftedAt > at && m.endedAt(id) < at {
		at = min(arrived, liftedAt+1)
	}

	// A guardian's authorization for all permissions covers the consents up to a cutoff time. It
	// must not cover a replay that arrived later, which the guardian may not have known about. So
	// if backdating crosses the cutoff, move the cutoff to just before the replay, as authoriseAll
	// does.
	if until := consent.Time(m.record.fact(factAuthorised, 0)); at <= until && until < arrived {
		m.set(factAuthorised, 0, uint64(max(at-1, event.MinTime)))
	}

	// A confirmed grant's reference hash is stored separately, and looked up by the grant's time.
	// Store it under the new time, so that the lookup still works.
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

	// The replay may override a restriction of processing only if the original consent does. A
	// consent imported without a date never does (see addGrant).
	mayOverride := len(fromOriginal) > 0 && fromOriginal[0].flags&grantOverridesRestriction != 0
	if !mayOverride {
		replay.flags &^= grantOverridesRestriction
	}

	// The original was imported without a date, so it may really predate blocking events that have
	// earlier timestamps. Flag the replay as undated too, so that dropUndated applies the other
	// ids' blocking events to it. If the record has no room for the flag, invalidate the replay.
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

	// Apply the start and end dates of the original and of the consents after it, which restrict it
	// too. If the original is confirmed, skip unconfirmed consents, as limitEarlier does.
	for _, later := range fromOriginal {
		if later.confirmedAt != 0 || original.confirmedAt == 0 {
			g.limit(later.validFrom, later.expiresAt)
		}
	}
}

// dropInvalidReplays removes the replayed grants that backdate found to be invalid.
func (m *denialMerger) dropInvalidReplays() {
	if len(m.invalid) == 0 {
		return
	}
	m.dropGrants(asInvalid, func(g limitedGrant) bool {
		return slices.Contains(m.invalid, g.key())
	})
}

// moveUses reassigns the use counts from the grants as they were before backdating to the grants in
// list. Uses aren't backdated: the count of a grant that had time T goes to the newest grant that
// now has time T or earlier.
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
