package rules

import (
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
)

// A mark stores the latest time of one kind of event for one name, such as "withdrawn from the
// newsletter". This file sets marks and other facts, and removes the grants that a mark cancels.

// setMarks sets the marks for an event. Only objections and their revocations can set more than one
// kind.
func (f *foldState) setMarks(ev *event.Event) {
	for i, eventKind := range factEvents {
		kind := MarkKind(i) // fact kinds fit in 5 bits
		if eventKind == ev.Kind && kind.matchesObjection(ev.Objection) {
			f.mark(kind, ev)
		}
	}
}

// matchesObjection reports whether an event with the given ObjectionKind sets this mark.
func (k MarkKind) matchesObjection(objection event.ObjectionKind) bool {
	switch markObjections[k] {
	case event.ObjectionUnclear:
		// k has no entry in markObjections, so the kind of objection is irrelevant.
		return true
	case objection:
		return true
	default:
		// An event that doesn't specify a kind of objection applies to all kinds. It needn't set
		// MarkObjectedProfiling, because an objection to marketing covers profiling. It must set
		// MarkLiftedProfiling, so that revoking all objections also revokes one to profiling alone.
		return objection == event.ObjectionUnclear && k != MarkObjectedProfiling
	}
}

// mark records the event's time, under the given kind, for each permission, purpose and channel in
// its scope. An empty scope is recorded once, for all permissions.
func (f *foldState) mark(kind MarkKind, ev *event.Event) {
	scope := &ev.Scope
	if scope.IsEmpty() {
		f.markName(kind, 0, ev)
	}

	nameKinds := [...]event.NameKind{event.PermissionName, event.PurposeName, event.ChannelName}
	for i, names := range [...][]string{scope.Permissions, scope.Purposes, scope.Channels} {
		nameKind := nameKinds[i]
		for _, name := range names {
			// A name that isn't interned has NameID 0, which matches every permission. Widening a
			// blocking event that way fails closed. Widening any other event could allow too much,
			// so it is skipped.
			id := f.c.Names.ID(nameKind, name)
			if id == 0 && !ev.IsDenial() {
				f.addEffect(event.Superseded)
				continue
			}

			// An opt-out of "newsletter", or its revocation, applies to all of that purpose's
			// channels. Overriding grounds apply only to the exact permission that they name.
			if nameKind == event.PermissionName && (ev.IsDenial() || ev.CoversPurpose()) {
				if purpose, channel := f.c.Names.Parts(id); channel == 0 {
					id = purpose
				}
			}
			f.markName(kind, id, ev)
		}
	}
}

// markName sets a mark for one name.
//
// An invalid consent isn't a withdrawal (Art. 7(3) GDPR), so it doesn't cancel older, proven
// consents with another reference. For example, if Anna consents on a web form and later turns up
// on a bought list, her first consent stays valid.
func (f *foldState) markName(kind MarkKind, id event.NameID, ev *event.Event) {
	// Look for a grant that survives. If there is none, the mark set below cancels all consents.
	// The references that distinguish grants are available only when folding a history.
	//
	// If the event is a consent, it is an invalid one, because valid consents set no mark. An
	// invalid consent without a reference could correspond to any grant, so it cancels all of them.
	isInvalidSubmission := isSubmission(ev) && f.submissions != nil
	for i := 0; isInvalidSubmission && i < f.record.grantCount(); i++ {
		g := f.record.grant(i)
		if !f.covers(id, g.permission) || !f.survivesInvalidConsent(g, ev) {
			continue
		}

		// Update the header first, because dropGrants reads the invalidation time from it.
		f.record.setHeader(ev.OccurredAt, f.c.Index, f.c.Tenant)
		f.dropGrants(asInvalid, func(g limitedGrant) bool {
			return f.covers(id, g.permission) && !f.survivesInvalidConsent(g.grant, ev)
		})
		f.invalidate(id)
		return
	}

	f.raise(factKind(kind), id, ev.OccurredAt)
}

// survivesInvalidConsent reports whether g is definitely distinct from an invalid consent: it is
// older, proven, and has a different reference. A grant without a proof or reference may be another
// system's copy of the invalid consent.
func (f *foldState) survivesInvalidConsent(g grant, invalid *event.Event) bool {
	reference := invalid.Evidence.Reference
	hasSameReference := f.grantReferences[referencedGrant{g.key(), reference}]
	hasNoReference := f.grantReferences[referencedGrant{g.key(), ""}]

	// f.invalidate dates the invalidation at MinTime, so only grants after MinTime can stay valid.
	isOlder := g.at > event.MinTime && g.at < invalid.OccurredAt
	return g.proven() && !hasSameReference && !hasNoReference && isOlder
}

// invalidate records that a consent for name was invalid, unless that is already recorded. This
// rules out the other legal bases. The invalidation is dated MinTime, so that the remaining
// consents are newer and stay valid.
func (f *foldState) invalidate(name event.NameID) {
	const kind = factKind(MarkInvalidated)
	if f.record.fact(kind, name) == 0 {
		f.set(kind, name, uint64(event.MinTime))
	}
}

// raise sets a fact's timestamp to at, if that is later than the stored one. For a withdrawal,
// refusal or invalidation, it then also removes the consents that the event cancels.
func (f *foldState) raise(kind factKind, id event.NameID, at consent.Time) {
	// A full record can't take another scoped fact. To fail closed, widen a blocking event to all
	// permissions, and drop any other fact. factSubject has reserved space, so links are never
	// lost.
	isNew := f.record.fact(kind, id) == 0
	isScoped := id != 0 && kind != factSubject
	if isNew && isScoped && !f.fits(1) {
		if !factEvents[kind].IsDenial() {
			f.addEffect(event.Superseded)
			return
		}
		id = 0
	}

	f.noteReplaced(kind, id, at)
	if uint64(at) <= f.record.fact(kind, id) {
		return
	}

	f.set(kind, id, uint64(at))
	f.addEffect(event.Applied)

	// Objections, suppressions, restrictions and bounces don't remove grants. The policy determines
	// which permissions they deny, and the consents apply again after a revocation.
	if endsConsents := kind <= factKind(MarkInvalidated); endsConsents {
		f.dropCovered(id, at)
	}
}

// noteReplaced saves the time of the first opt-out when a person repeats it, because the record
// otherwise keeps only the latest. For example, Anna objects on Monday and again on Friday.
// Monday's time is needed to tell that she had already objected when an undated consent arrived
// under her other id on Wednesday (see isDeniedBefore).
//
// Only suppressions and objections to marketing or processing need this. Withdrawals and refusals
// remove all earlier consents anyway. Profiling objections, restrictions and bounces don't cause
// undated consents to be ignored (see deniedAt).
func (f *foldState) noteReplaced(kind factKind, id event.NameID, at consent.Time) {
	leavesConsents := kind == factSuppressed || kind == factKind(MarkObjectedMarketing) ||
		kind == factKind(MarkObjectedProcessing)
	if !leavesConsents {
		return
	}

	if was := consent.Time(f.record.fact(kind, id)); was != 0 && was != at {
		first := earlier(f.record.subjectTime(firstReplacedOptOut), min(was, at))
		f.set(factSubject, firstReplacedOptOut, uint64(first))
	}
}

// deniedAt returns the time of the latest opt-out or invalidation that applies to a permission, or
// zero. A consent without a date must not override that event, because it may have been given
// before it.
//
// Objections to profiling are left out, because Decide handles them (see addGrant). So are bounces
// and restrictions, because a consent doesn't override them just by being newer. addGrant itself
// protects restrictions from undated consents.
func (f *foldState) deniedAt(id event.NameID) consent.Time {
	return max(f.refusedAt(id), f.record.SuppressedAt(), f.record.ErasedAt(),
		f.unliftedObjection(MarkObjectedMarketing, MarkLiftedMarketing, id),
		f.unliftedObjection(MarkObjectedProcessing, MarkLiftedProcessing, id))
}

// blockedAt is like deniedAt, but includes restrictions and objections to profiling, which a later
// consent may override too.
func (f *foldState) blockedAt(id event.NameID) consent.Time {
	return max(f.deniedAt(id), f.record.RestrictedAt(),
		f.unliftedObjection(MarkObjectedProfiling, MarkLiftedProfiling, id))
}

// unliftedObjection returns when the person objected to a permission, or zero if they never did or
// later revoked the objection. On a tie the objection wins, as all blocking events do.
func (f *foldState) unliftedObjection(
	objection, revocation MarkKind, id event.NameID,
) consent.Time {
	purpose, channel := f.c.Names.Parts(id)
	objectedAt := f.record.mark(objection, id, purpose, channel)
	if objectedAt < f.record.mark(revocation, id, purpose, channel) {
		return 0
	}
	return objectedAt
}

// refusedAt returns the time of the latest withdrawal, refusal or invalidation that applies to a
// permission, or zero.
func (f *foldState) refusedAt(id event.NameID) consent.Time {
	purpose, channel := f.c.Names.Parts(id)
	return f.record.refusedAt(id, purpose, channel)
}

// covers reports whether a mark for name applies to permission. NameID 0 matches every permission.
func (f *foldState) covers(name, permission event.NameID) bool {
	if name == 0 || name == permission {
		return true
	}
	purpose, channel := f.c.Names.Parts(permission)
	return name == purpose || name == channel
}

// dropCovered removes the consents and consent requests that a blocking event cancels. name is the
// permission, purpose or channel that it blocks. Nothing removed is newer than the event. The
// record still remembers when the consents were submitted, last used and due to end.
func (f *foldState) dropCovered(name event.NameID, deniedAt consent.Time) {
	ends := f.coveredEnds(name, deniedAt, nil)

	for i := f.record.grantCount() - 1; i >= 0; i-- {
		if g := f.record.grant(i); f.covers(name, g.permission) {
			f.rememberEnded(g)
			offset := headerWords + grantWords*i
			f.record = slices.Delete(f.record, offset, offset+grantWords)
			f.addGrants(-1)
		}
	}

	// Keep factLastUsed, because that use may have consumed a single-use consent under another of
	// the person's ids (see isUsedUnder).
	f.dropFacts(func(kind factKind, permission event.NameID, _ consent.Time) bool {
		return kind.perPermission() && kind != factLastUsed && f.covers(name, permission)
	})

	f.setEnds(ends)
}

// coveredEnds returns the end dates to keep when the consents for name (a permission, purpose or
// channel) are removed: the earliest for each permission, including dates kept from earlier
// removals. staying lists the positions of the grants that aren't being removed, which are skipped.
//
// The dates are kept because they also rule out other legal bases. For example, Anna consents
// "until March", and withdraws in February. Even if the company has overriding grounds to continue
// despite the withdrawal, it must stop in March. A future start date is kept for the same reason
// (see Record.endIfPaused).
func (f *foldState) coveredEnds(
	name event.NameID, deniedAt consent.Time, staying []int,
) map[event.NameID]consent.Time {
	var ends map[event.NameID]consent.Time
	for _, word := range f.record.facts() {
		kind, permission, value := factOf(word)
		end := consent.Time(value)
		isStart := kind.isTerm() && kind < factExpiresAt

		switch {
		case !kind.isTerm() && kind != factEnded:
			continue
		case kind.isTerm() && slices.Contains(staying, kind.grantPosition()):
			// The date belongs to a grant that stays in the record.
			continue
		case isStart && f.isMerge:
			// When merging linked ids, skip the start date instead of converting it to an end date
			// as below. All replicas must merge identically, so changing this requires a new Rules
			// version.
			continue
		case isStart:
			purpose, _ := f.c.Names.Parts(permission)
			scope := policy.ScopeID{ID: permission, PurposeID: purpose}
			end = f.record.endIfPaused(scope, kind.grantPosition(), deniedAt)
		case kind.isTerm():
			first, _ := f.record.grantsOf(permission)
			end = f.retainedEndDate(f.record.grant(first+kind.grantPosition()), end)
		}

		if end != 0 && f.covers(name, permission) {
			if ends == nil {
				ends = map[event.NameID]consent.Time{}
			}
			ends[permission] = f.firstEnd(permission, ends[permission], end)
		}
	}
	return ends
}

// retainedEndDate returns the end date to keep when g is removed, or zero if it has none. The
// result is never before g.at. A form that is submitted again keeps its old end date, which may
// have passed. Without the adjustment, an opt-out revocation between that date and the resubmission
// would cancel the end date.
func (f *foldState) retainedEndDate(g grant, end consent.Time) consent.Time {
	if end == 0 {
		return end
	}
	return max(end, g.at)
}

// grantPosition returns the index, among a permission's grants, of the grant that a start or end
// date belongs to. The fact's kind encodes that index.
func (k factKind) grantPosition() int { return int(k-factValidFrom) % maxGrants }

// firstEnd returns the earlier of two consent end dates. If a revoked withdrawal has since canceled
// that date, it returns the later one. Zero means no end date.
//
// A record retains only one end date per permission, so a revoked date must not displace one that
// still applies.
func (f *foldState) firstEnd(permission event.NameID, a, b consent.Time) consent.Time {
	purpose, _ := f.c.Names.Parts(permission)
	scope := policy.ScopeID{ID: permission, PurposeID: purpose}
	liftedAt := f.record.lastLifted(MarkWithdrawn, scope)
	if first := earlier(a, b); first >= liftedAt {
		return first
	}
	return max(a, b)
}

// endIfPaused returns the end date to retain if a blocking event cancels the grant at position
// before its start date. Consenting "from June" is a request for a pause until then. It returns
// zero if the grant had started, or if a later revocation lifted the start date.
func (r Record) endIfPaused(
	scope policy.ScopeID, position int, deniedAt consent.Time,
) consent.Time {
	first, _ := r.grantsOf(scope.ID)
	start, _ := r.limits(scope.ID, position)
	liftedAt := r.lastLifted(MarkWithdrawn, scope)

	hadStarted := start <= deniedAt // also true without a start date
	if hadStarted || liftedAt > r.grant(first+position).at {
		return 0
	}
	return endOfPause(liftedAt)
}

// setEnds stores each permission's end date as factEnded.
func (f *foldState) setEnds(ends map[event.NameID]consent.Time) {
	for permission, end := range ends {
		f.set(factEnded, permission, uint64(end))
	}
}

// fits reports whether the record has room for the given number of grant or scoped fact words.
func (f *foldState) fits(words int) bool { return len(f.record)+words <= maxScopedWords }

// set adds or replaces a fact. It doesn't check the size limit or update f.effect.
func (f *foldState) set(kind factKind, id event.NameID, value uint64) {
	facts := f.record.facts()
	i, found := findFact(facts, kind, id)
	if found {
		facts[i] = factKey(kind, id) | value
		return
	}
	f.record = slices.Insert(f.record, len(f.record)-len(facts)+i, factKey(kind, id)|value)
}

// setOrDrop sets a fact, or removes it if the time is zero.
func (f *foldState) setOrDrop(kind factKind, id event.NameID, at consent.Time) {
	if at == 0 {
		f.drop(kind, id)
		return
	}
	f.set(kind, id, uint64(at))
}

// drop removes a fact. If it was present, the effect of the event being folded becomes Applied.
func (f *foldState) drop(kind factKind, id event.NameID) {
	facts := f.record.facts()
	if i, found := findFact(facts, kind, id); found {
		offset := len(f.record) - len(facts) + i
		f.record = slices.Delete(f.record, offset, offset+1)
		f.addEffect(event.Applied)
	}
}

// dropFacts removes the facts for which drops returns true, and reports whether any were removed.
func (f *foldState) dropFacts(
	drops func(kind factKind, id event.NameID, value consent.Time) bool,
) bool {
	facts := f.record.facts()
	kept := slices.DeleteFunc(facts, func(word uint64) bool {
		kind, id, value := factOf(word)
		return drops(kind, id, consent.Time(value))
	})
	f.record = f.record[:len(f.record)-len(facts)+len(kept)]
	return len(kept) < len(facts)
}
