package rules

import (
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
)

// WithDenialsOf merges the blocking events of another id of the same person into the record, at
// their original times. It merges withdrawals, refusals, objections, suppressions, restrictions,
// guardian refusals and restrictive attributes (see record_limits.go). An erasure is merged as a
// global withdrawal. The other id's consents, remaining attributes, bounces and fully lifted
// objections are ignored.
//
// If a consent form was recorded under the other id and resent under this one, the consent gets the
// earlier time (see record_replays.go). Consents that were used up under the other id end here too
// (see record_uses.go).
//
// It never modifies r, and returns r itself if the other record makes no difference. t is the
// tenant of both records. The order of several calls can matter, so use WithDenialsOfAll for
// several ids.
//
// Replicas store the result for linked ids, so any change in behavior requires a new Rules version.
//
// # Differences from an exact fold
//
// An exact fold would have to read both histories. Where the records lack the necessary detail, the
// merge fails closed:
//
//   - A partly lifted objection applies in full until it is lifted under this id.
//   - A lifted withdrawal also still applies, if this id has an older opt-out or a consent with
//     start or end dates.
//   - The end date of an invalidated consent is kept, even if an older opt-out had already canceled
//     that consent.
//   - A consent with a start date is assumed to have been canceled before it started, because a
//     mark stores only the latest opt-out.
//   - A use without a reference ends every consent that it could refer to.
//
// The merge is less strict than an exact fold in only one case. It loses a consent's start date if
// the other id opted out before that date, and the consent was canceled under this id after it.
func (r Record) WithDenialsOf(other Record, t *policy.Tenant) Record {
	return r.withDenialsOf(other, t, nil)
}

// withDenialsOf implements WithDenialsOf. It detects replays with matcher or, if that is nil, with
// the hashes in the records.
func (r Record) withDenialsOf(other Record, t *policy.Tenant, matcher *submissionMatcher) Record {
	// If a revocation was sent under one id and resent under the other, give both copies the
	// earlier time. For linked ids, the fold has already done so. If r stores no revocation times,
	// there is nothing to match.
	if matcher == nil && len(r.revocations()) > 0 {
		r, other = r.withRevocationsDatedBy(other), other.withRevocationsDatedBy(r)
	}

	// Usually the other id makes no difference, so try the cheaper check first. hasNoDenials
	// doesn't cover a guardian's refusal, which is stored in the attributes.
	hasReplay := r.hasReplayOf(other, matcher)
	used := r.usedUnder(other, matcher)
	hasLimits := other.hasLimits()
	onlyDenialsMatter := !hasReplay && len(used) == 0 && !hasLimits
	if onlyDenialsMatter && hasNoDenials(other.facts()) && other.subjectTime(guardianRefused) == 0 {
		return r
	}
	var space [16]uint64
	denials := other.sharedDenials(space[:0], t)
	if onlyDenialsMatter && len(denials) == 0 {
		return r
	}

	m := denialMerger{foldState: newFoldState(r, len(denials), r.ownContext()), t: t}
	m.matcher = matcher
	m.isMerge = true
	m.authorised = r.guardianAuthorised() &&
		consent.Time(r.fact(factAuthorised, 0)) > other.subjectTime(guardianRefused)

	// Revocations copied from a third id by an earlier merge must not lift the other id's opt-outs.
	own := r
	if r.subjectTime(firstBorrowed) != 0 && other.hasOpenOptOut(event.MaxTime, t) {
		m.dropBorrowedRevocations()
		own = slices.Clone(m.record)
	}

	// Mark the used-up consents first. They are identified by index, and later steps may reorder
	// them.
	m.endUsed(used)
	for _, word := range denials {
		m.add(factOf(word))
	}

	// Backdate replays before comparing consents with blocking events.
	if hasReplay {
		m.backdateReplays(other)
		m.dropInvalidReplays()
	}

	// A record without facts has no blocking events, so no consent needs to be dropped.
	if len(m.record.facts()) > 0 {
		m.dropDenied()
		m.dropUndated(denials, other)
		m.markUndated()
	}

	m.borrowRevocations(own, other)
	if hasLimits {
		m.addLimits(other)
	}
	m.keepPermanentRefusal(r, other)

	newest := max(r.Newest(), other.Newest())
	m.record.setHeader(newest, max(r.Index(), other.Index()), max(r.Tenant(), other.Tenant()))
	return m.record
}

// HasSameDenials reports whether the two records are interchangeable as the argument of
// WithDenialsOf.
func (r Record) HasSameDenials(other Record, t *policy.Tenant) bool {
	return r.hasSameOriginals(other) &&
		slices.Equal(r.sharedDenials(nil, t), other.sharedDenials(nil, t)) &&
		slices.Equal(r.sharedLimits(), other.sharedLimits())
}

// sharedDenials appends to denials, in sorted order, the record's facts for the blocking events
// that also apply to the person's other ids.
func (r Record) sharedDenials(denials []uint64, t *policy.Tenant) []uint64 {
	var erasedAt consent.Time
	for _, word := range r.facts() {
		switch kind, id, at := factOf(word); {
		case !kind.isSharedAcrossIDs():
			// The fact isn't a blocking event, or applies only to this id, like a bounce.
		case factEvents[kind] == event.Objected &&
			r.isLiftedWholly(MarkKind(kind), id, consent.Time(at), t):
			// The objection was fully lifted. Lifted withdrawals and refusals are still shared,
			// because the consents that they canceled stay canceled.
		case kind == factErased:
			erasedAt = consent.Time(at)
		default:
			denials = append(denials, word)
		}
	}

	// An erasure removes only one id's data. Other ids see it as a global withdrawal, so their
	// contracts and legal obligations are unaffected.
	further := r.guardianRefusal()
	if erasedAt != 0 {
		further = append(further, factKey(factSubject, otherErased)|uint64(erasedAt))
	}

	// Insert instead of appending, because these facts sort before those for objections to
	// profiling.
	if len(further) > 0 {
		i, _ := findFact(denials, factAttributes, 0)
		denials = slices.Insert(denials, i, further...)
	}
	return denials
}

// isLiftedWholly reports whether a later revocation covers the objection's entire scope.
func (r Record) isLiftedWholly(
	objection MarkKind, id event.NameID, at consent.Time, t *policy.Tenant,
) bool {
	purpose, channel := tenantParts(t, id)
	return r.mark(liftedBy[objection][0], id, purpose, channel) > at
}

// tenantParts returns the NameIDs of a permission's purpose and channel. It looks them up in the
// policy if t.Names is nil, as it is in an in-process cache.
func tenantParts(t *policy.Tenant, permission event.NameID) (purpose, channel event.NameID) {
	if t.Names != nil || t.Policy == nil {
		return t.Names.Parts(permission)
	}
	if p := t.Policy.PermissionByID(permission); p != nil {
		return p.PurposeID, p.ChannelID
	}
	return 0, 0
}

// denialMerger holds the state for merging another id's blocking events into a record.
type denialMerger struct {
	foldState
	t *policy.Tenant
	// matcher is nil if the histories aren't available to the merge.
	matcher *submissionMatcher
	// authorised is set if a guardian gave authorization under this id after any guardian's refusal
	// under the other id.
	authorised bool
}

// add merges one fact from the other id's sharedDenials.
func (m *denialMerger) add(kind factKind, id event.NameID, at uint64) {
	if m.isLiftedHere(kind, id, consent.Time(at)) {
		return
	}
	hasRoom := m.record.fact(kind, id) != 0 || m.fits(1)

	switch {
	case kind == factAuthorised && hasRoom:
		// A guardian refused this permission under the other id. Overwrite any authorization for it
		// under this id, which has no timestamp and so may be older.
		m.set(kind, id, at)
	case kind == factAuthorised, kind == factAttributes:
		// Apply the guardian's refusal to all permissions: either it covers them all, or the record
		// has no room for a per-permission fact.
		m.dropFacts(isAnyAuthorisation)
		refused := m.record.attributes().withAnswer(answerGuardian, new(false))
		m.set(factAttributes, 0, uint64(refused))
	default:
		// If the record has no room for another fact, apply the blocking event to all permissions
		// (id 0), like foldState.raise. Facts of kind factSubject are exempt, because space is
		// reserved for them.
		if !hasRoom && kind != factSubject {
			id = 0
		}
		m.set(kind, id, max(at, m.record.fact(kind, id)))
	}
}

// isLiftedHere reports whether the other id's blocking event needn't be merged, because a later
// event under this id lifts it. On a timestamp tie, the blocking event wins.
//
// Objections are always merged, because Decide itself checks whether they were revoked. So are
// withdrawals and refusals, because revoking them never restores the consents that they canceled.
func (m *denialMerger) isLiftedHere(kind factKind, id event.NameID, at consent.Time) bool {
	switch kind {
	case factAttributes, factAuthorised:
		return m.authorised
	case factSubject:
		// A merged factSubject holds the time of a guardian's refusal or of an erasure. Only the
		// refusal can be lifted.
		return id == guardianRefused && m.authorised
	case factSuppressed:
		return at < m.record.subjectTime(lastUnsuppressed)
	case factRestricted:
		return at < m.record.subjectTime(lastUnrestricted)
	default:
		return false
	}
}

// endedAt returns the time of the latest blocking event that removes the consents to a permission,
// or zero.
func (m *denialMerger) endedAt(permission event.NameID) consent.Time {
	purpose, channel := tenantParts(m.t, permission)
	return max(m.record.refusedAt(permission, purpose, channel), m.record.ErasedAt(),
		m.record.subjectTime(otherErased))
}

// dropDenied removes consents canceled by a withdrawal, refusal, invalidation or erasure, and
// pending requests resolved by an opt-out.
func (m *denialMerger) dropDenied() {
	m.keepEndsOfDenied()
	m.dropGrants(asDenied, func(g limitedGrant) bool { return g.at <= m.endedAt(g.permission) })

	// Drop pending consent requests if the person has opted out, even before being asked, as in
	// hasAnswered. Invalidations are ignored, because they don't apply across ids. Iterate over a
	// copy, because the loop removes facts.
	for _, word := range slices.Clone(m.record.facts()) {
		kind, id, _ := factOf(word)
		if kind != factRequested {
			continue
		}

		purpose, channel := tenantParts(m.t, id)
		optedOutAt := max(m.record.mark(MarkWithdrawn, id, purpose, channel),
			m.record.mark(MarkRefused, id, purpose, channel),
			m.record.subjectTime(otherErased))
		if optedOutAt != 0 {
			m.drop(factRequested, id)
		}
	}
}

// keepEndsOfDenied saves, as factEnded, the end dates of the consents that dropDenied is about to
// remove. Its counterpart in a fold is coveredEnds.
func (m *denialMerger) keepEndsOfDenied() {
	for i := range m.record.grantCount() {
		g := m.record.grant(i)
		if g.at > m.endedAt(g.permission) {
			continue
		}
		first, _ := m.record.grantsOf(g.permission)
		position := i - first
		purpose, _ := tenantParts(m.t, g.permission)

		// The record keeps only the time of the latest opt-out, so there may have been another
		// before the consent's start date. Assume that the consent was canceled as soon as it was
		// given.
		_, expiresAt := m.record.limits(g.permission, position)
		expiresAt = m.retainedEndDate(g, expiresAt)
		scope := policy.ScopeID{ID: g.permission, PurposeID: purpose}
		pauseEnd := m.record.endIfPaused(scope, position, g.at)
		known := consent.Time(m.record.fact(factEnded, g.permission))
		m.setOrDrop(factEnded, g.permission, earlier(known, earlier(expiresAt, pauseEnd)))
	}
}

// dropUndated removes consents without an explicit time that arrived after one of the other id's
// blocking events, because they may have been given before it (see addGrant). Consents that are
// dated by their arrival but have an evidence reference are left to backdateReplays.
func (m *denialMerger) dropUndated(denials []uint64, other Record) {
	m.dropGrants(asInvalid, func(g limitedGrant) bool {
		mayBeOlder := g.undated || m.isUnidentified(g.grant) || m.mayHaveOldProof(g.grant, other)
		return mayBeOlder &&
			m.isDeniedBefore(g.grant, denials, other.subjectTime(firstReplacedOptOut))
	})
}

// mayHaveOldProof reports whether a consent came without a reference, and was followed by a proof
// that belongs to an earlier consent under an alias. For linked ids, the fold has backdated such a
// proof, so this never changes a record that replicas store.
func (m *denialMerger) mayHaveOldProof(g grant, other Record) bool {
	if m.matcher != nil || g.flags&grantReference == 0 || m.record.referenceHashOf(g) != 0 {
		return false
	}

	return slices.ContainsFunc(m.record.submissionTimes(), func(word uint64) bool {
		hash, provedAt := submissionOf(word)
		submittedAt, _ := other.findOriginal(g.permission, hash, g.at-1)
		return provedAt >= g.at && submittedAt != 0
	})
}

// isUnidentified reports whether a grant's consent came with neither a time nor a reference.
func (m *denialMerger) isUnidentified(g grant) bool {
	if m.matcher != nil {
		return m.matcher.own.isUnidentified(g)
	}
	return m.record.referenceHashOf(g) == hashLacksTime
}

// isDeniedBefore reports whether any blocking event in denials was in force when the consent g was
// recorded. Repeating an opt-out overwrites its time in the record, and firstReplaced is the
// earliest time that was overwritten (see noteReplaced).
func (m *denialMerger) isDeniedBefore(g grant, denials []uint64, firstReplaced consent.Time) bool {
	purpose, channel := tenantParts(m.t, g.permission)
	return slices.ContainsFunc(denials, func(word uint64) bool {
		kind, id, at := factOf(word)
		deniedAt := consent.Time(at)

		var liftedAt consent.Time
		switch kind {
		case factKind(MarkWithdrawn), factKind(MarkRefused):
			// Leave liftedAt zero: withdrawals and refusals block an undated consent even if they
			// were revoked (see foldState.deniedAt).
		case factKind(MarkObjectedMarketing), factKind(MarkObjectedProcessing):
			liftedAt = m.record.mark(liftedBy[kind][0], g.permission, purpose, channel)
		case factSuppressed:
			liftedAt = m.record.subjectTime(lastUnsuppressed)
		default:
			// Of the other blocking events, only an erasure invalidates an undated consent, as in
			// foldState.deniedAt. Restrictions and guardian refusals can be ignored, because a
			// consent can't override them just by being newer. markUndated handles objections to
			// profiling.
			return kind == factSubject && id == otherErased && deniedAt < g.at
		}

		// This opt-out isn't older than the consent, but may repeat one that is. The record doesn't
		// say which opt-out firstReplaced belongs to, so fail closed and assume that it is this
		// one.
		if deniedAt >= g.at {
			deniedAt = earlier(deniedAt, firstReplaced)
		}

		// Count only opt-outs that precede the consent and weren't lifted before it arrived. Later
		// opt-outs override the consent anyway, by their timestamps.
		isLiftedInBetween := deniedAt < liftedAt && liftedAt <= g.at
		isInScope := id == 0 || id == g.permission || id == purpose || id == channel
		return deniedAt < g.at && !isLiftedInBetween && isInScope
	})
}

// markUndated keeps consents that have neither a time nor a reference from overriding an objection
// to profiling, by flagging them as undated (see hasLaterConsentToProfiling). Unlike addGrant, it
// does so for any such objection, regardless of its scope, its time, or whether it was revoked.
func (m *denialMerger) markUndated() {
	if len(m.record.factsOf(factKind(MarkObjectedProfiling))) == 0 {
		return
	}

	for i := range m.record.grantCount() {
		g := m.record.grant(i)
		if !m.isUnidentified(g) {
			continue
		}

		// If the record has no room for the undated flag, fail closed: store an objection to all
		// profiling, dated so that no recorded consent is newer.
		if !m.fits(1) {
			m.set(factKind(MarkObjectedProfiling), 0, uint64(m.record.Newest()))
			continue
		}
		first, _ := m.record.grantsOf(g.permission)
		note := grantNote{undated: true}.bits(i - first)
		m.set(factUndated, g.permission, m.record.fact(factUndated, g.permission)|uint64(note))
	}
}

// keepPermanentRefusal keeps a guardian's refusal permanent if it was made for an adult or a person
// of unknown age. Otherwise a birth date from another id could turn it into a refusal for a child,
// which lapses at the age of consent. If this id has its own birth date, the other id's refusal is
// evaluated against that date, as if it had been recorded under this id.
func (m *denialMerger) keepPermanentRefusal(own, other Record) {
	// Continue for any guardian's refusal, even if the other id has no birth date: an earlier merge
	// may have added one from a third id.
	mayEnd := m.record.subjectTime(guardianRefused) != 0
	if !mayEnd {
		return
	}

	wasEndless := own.hasPermanentRefusal() ||
		(other.hasPermanentRefusal() && !own.hasOwnBirthDate())
	if wasEndless && !m.record.hasPermanentRefusal() {
		m.set(factSubject, bornElsewhere, m.record.fact(factSubject,
			bornElsewhere)|permanentRefusal)
	}
}
