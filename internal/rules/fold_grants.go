package rules

import (
	"cmp"
	"slices"
	"strings"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
)

// This file folds consents, confirmations, proofs and uses. A record stores a consent to one
// permission as a grant. See grant_list.go for which grants are kept.

// addGrant records a consent to one permission. Earlier grants are kept unless they are redundant,
// so a duplicate form or an old import can't weaken an existing consent. However, the new grant's
// start and end dates also restrict the earlier grants.
func (f *foldState) addGrant(id event.NameID, ev *event.Event) {
	f.noteRecording(id, ev)
	if !f.fits(wordsPerName) {
		f.rejectGrant(id, ev)
		return
	}

	// After an opt-out, ignore a consent that may predate it: one imported without a date, or one
	// sent with neither a time nor a reference. A reference makes a missing time safe, because a
	// replay is then recognized, and folded at the time of its first occurrence.
	undated := isUndated(ev)
	isUnidentified := ev.MayBeReplay() && ev.Evidence.Reference == ""
	if (undated || isUnidentified) && f.deniedAt(id) != 0 {
		f.noteIgnored(id, ev)
		f.addEffect(event.Superseded)
		return
	}

	// Only the policy determines whether an objection to profiling applies to this permission. So
	// keep the consent, but flag it as undated, which prevents it from overriding the objection in
	// Decide.
	if isUnidentified {
		undated = undated ||
			f.unliftedObjection(MarkObjectedProfiling, MarkLiftedProfiling, id) != 0
	}

	var space grantBuffer
	list := f.record.limitedGrants(space[:0], id)
	added := limitedGrant{
		grant:     newGrant(id, ev),
		validFrom: ev.Terms.ValidFrom,
		expiresAt: ev.Terms.ExpiresAt,
		grantNote: grantNote{undated: undated},
	}
	added.hash = newReferenceHash(ev)

	// A consent whose real time is unknown may predate a restriction of processing, so it must not
	// override one. Clear the flag even if this record has no restriction, because another of the
	// person's ids may have one.
	if undated || isUnidentified {
		added.flags &^= grantOverridesRestriction
	}

	if f.absorbReplay(list, &added, ev) {
		f.setGrants(id, list)
		return
	}

	// If the person was asked for consent, only a consent with proof counts as their response (see
	// hasAnswered).
	if added.proven() {
		f.drop(factRequested, id)
	}

	// This grant is now the latest consent, so a later proof without GrantAt applies to it.
	f.drop(factEvicted, id)

	list = append(list, added)

	// Before evicting a grant, propagate its start and end dates to the earlier grants.
	if len(list) > maxGrants {
		limitEarlier(list, true)
	}
	list = f.prune(list, id)
	if len(list) > maxGrants {
		list = f.evictWeakest(list, id)
	}
	f.setGrants(id, list)
}

// noteRecording saves when a consent was first written to the store, as opposed to when it was
// given. It does so only if lateConsents will need that information.
func (f *foldState) noteRecording(id event.NameID, ev *event.Event) {
	if f.recorded == nil {
		return
	}

	key := grantKey{id, ev.OccurredAt}
	if was, found := f.recorded[key]; !found || was.IsLaterThan(ev.Recorded) {
		f.recorded[key] = ev.Recorded
	}
}

// rejectGrant handles a consent that doesn't fit in a full record. If its dates would have
// restricted existing consents, they are withdrawn instead. That fails closed, because a withdrawal
// also rules out other bases.
func (f *foldState) rejectGrant(id event.NameID, ev *event.Event) {
	f.addEffect(event.Superseded)
	if first, end := f.record.grantsOf(id); ev.Terms.IsLimited() && first < end {
		f.raise(factKind(MarkWithdrawn), id, ev.OccurredAt)
	}
}

// noteIgnored handles a consent that is ignored because of a blocking event. The consent's
// restrictions on earlier grants still apply. Otherwise adding a blocking event could allow more:
// earlier grants would last longer, or receive a proof meant for this consent.
func (f *foldState) noteIgnored(id event.NameID, ev *event.Event) {
	// Remember the dates, in case the submission is resent with an explicit time (see
	// absorbReplay).
	if f.submissions != nil && ev.Evidence.Reference != "" {
		key := submissionKey{permission: id, reference: ev.Evidence.Reference}
		known := f.submissions[key]
		known.validFrom = max(known.validFrom, ev.Terms.ValidFrom)
		known.expiresAt = earlier(known.expiresAt, ev.Terms.ExpiresAt)
		f.submissions[key] = known
	}

	first, end := f.record.grantsOf(id)
	if first == end {
		return
	}
	f.limitUnconfirmed(id, ev.Terms, limitedGrant.isEndless)

	// A later proof without GrantAt refers to the latest consent, which is the ignored one. Store
	// its time in factEvicted, so that addEvidence discards that proof instead of attaching it to
	// an older grant. Skip this if the latest grant has the same timestamp, because that grant
	// could then never receive a proof.
	if ev.OccurredAt > f.record.grant(end-1).at {
		f.set(factEvicted, id, uint64(ev.OccurredAt))
	}
}

// limitUnconfirmed applies start and end dates to the unconfirmed grants selected by isChosen.
// Confirmed grants are unchanged, because a third party may have submitted the dates.
func (f *foldState) limitUnconfirmed(
	id event.NameID, terms event.Terms, isChosen func(limitedGrant) bool,
) {
	list := f.record.limitedGrants(nil, id)
	for i := range list {
		if list[i].confirmedAt == 0 && isChosen(list[i]) {
			list[i].limit(terms.ValidFrom, terms.ExpiresAt)
		}
	}
	f.setGrants(id, list)
}

// isEndless reports whether the grant has no end date. noteIgnored changes the dates of such grants
// only: stringDate recognizes a consent from a TC string by its exact end date, so existing end
// dates must stay as they are.
func (g limitedGrant) isEndless() bool { return g.expiresAt == 0 }

// isUndated reports whether the event's timestamp is a placeholder instead of the time at which the
// person consented.
func isUndated(e *event.Event) bool {
	if e.Undated {
		return true
	}

	// The second release dated TC string consents by the string's last update, which may not be
	// when this consent was given. Such events are recognized by their midnight timestamp.
	isAtMidnight := e.Kind == event.Granted && e.OccurredAt%dayLength == 0
	return isAtMidnight && isFromString(e)
}

// isFromString reports whether the event's method and source indicate a consent string.
func isFromString(e *event.Event) bool {
	return e.Evidence.Method == event.MethodBanner && strings.HasPrefix(e.Evidence.Source, "tcf/")
}

// newGrant builds an unconfirmed grant for permission id from a consent event.
func newGrant(id event.NameID, ev *event.Event) grant {
	evidence := &ev.Evidence
	g := grant{
		permission:    id,
		at:            ev.OccurredAt,
		grantEvidence: grantEvidence{notice: evidence.NoticeVersion, flags: proofFlags(evidence)},
	}
	if ev.Terms.Explicit {
		g.flags |= grantExplicit
	}
	if ev.Terms.OverridesRestriction {
		g.flags |= grantOverridesRestriction
	}
	return g
}

// proofFlags returns a flag for each component of a proof that the evidence contains. Art. 7(1)
// GDPR.
func proofFlags(evidence *event.Evidence) grantFlags {
	var flags grantFlags
	if evidence.Method != event.MethodUnknown && !evidence.Method.IsInvalid() {
		flags |= grantMethod
	}
	if evidence.Source != "" {
		flags |= grantSource
	}

	// A hash of the notice that the person saw can stand in for the reference to the stored form.
	if evidence.Reference != "" || evidence.NoticeHash != "" {
		flags |= grantReference
	}
	return flags
}

// confirm folds a double opt-in confirmation. It confirms the referenced submission's grant, or all
// of the permission's grants if no submission matches. It never adds a grant.
func (f *foldState) confirm(id event.NameID, ev *event.Event) {
	var space grantBuffer
	list := f.record.limitedGrants(space[:0], id)
	submittedAt, named := f.namedSubmission(id, ev)

	// There is nothing to confirm in two cases. Either a withdrawal, refusal or invalidation
	// removed all grants (objections and suppressions don't: see raise). Or the referenced consent
	// hasn't been folded yet, was ignored, or was erased, in which case submittedAt is zero.
	allEnded := len(list) == 0 && f.refusedAt(id) != 0
	if allEnded || (named && submittedAt == 0) {
		f.addEffect(event.Superseded)
		return
	}

	// A confirmation with neither a time nor a matching reference may be a replay of another
	// consent's confirmation. Set grantNote.unclear in that case, if the record has room for it.
	isUnclear := ev.LacksTime() && !named && f.fits(1) && f.mayConfirmOther(id)
	confirmsAll := !named || f.wasEvicted(list, id, submittedAt)

	confirmsAny := false
	for i, g := range list {
		// Keep the earliest double opt-in confirmation, because a later one might miss the policy's
		// deadline. Replace it only if it may be a replay and the new confirmation can't be.
		needsConfirmation := g.confirmedAt == 0 || (g.unclear && !isUnclear)
		if needsConfirmation && (confirmsAll || g.at == submittedAt) {
			// Encode and decode the grant to round confirmedAt to the stored precision.
			g.confirmedAt = ev.OccurredAt
			list[i].grant = grantOf(g.words())
			list[i].unclear = isUnclear
			confirmsAny = true
		}
	}

	// Treat the confirmation as proof that email is deliverable, unless it may be a replay.
	if confirmsAny && !isUnclear {
		f.noteDelivery(id, ev)
	}

	// Apply the dates of newly confirmed grants to earlier grants, and prune any that become
	// redundant.
	limitEarlier(list, false)
	f.setGrants(id, f.prune(list, id))
}

// wasEvicted reports whether the consent given at submittedAt is missing from list because other
// grants replaced it, rather than because it was canceled. If so, its double opt-in confirmation
// applies to those grants.
func (f *foldState) wasEvicted(
	list []limitedGrant, id event.NameID, submittedAt consent.Time,
) bool {
	// Anna submits a form and then withdraws, and someone enters her address again. A click in her
	// old confirmation email must not confirm the new form. The same applies if her form was
	// invalid.
	isInvalid := slices.Contains(f.invalid, grantKey{id, submittedAt})
	if isInvalid || submittedAt <= f.deniedAt(id) {
		return false
	}
	return !slices.ContainsFunc(list, func(g limitedGrant) bool { return g.at == submittedAt })
}

// noteDelivery records a click in a confirmation email as proof of delivery (see isUndeliverable).
// It is stored only if the record has a bounce.
func (f *foldState) noteDelivery(id event.NameID, confirmation *event.Event) {
	// Only a confirmation by email shows that mail arrives, and only if it is dated, since it might
	// otherwise predate the bounce. A permission without a channel can't bounce.
	_, channel := f.c.Names.Parts(id)
	isClick := confirmation.Evidence.Method == event.MethodEmail && !confirmation.Undated
	if isClick && channel != 0 && len(f.record.factsOf(factKind(MarkUndeliverable))) > 0 {
		f.raise(factLastUsed, channel, confirmation.OccurredAt)
	}
}

// mayConfirmOther reports whether a confirmation without a reference would be ambiguous, because
// the permission has several consents or a blocking event.
func (f *foldState) mayConfirmOther(id event.NameID) bool {
	first, end := f.record.grantsOf(id)
	return end-first > 1 || f.deniedAt(id) != 0
}

// use folds a Used event, such as a sent message. If the policy makes consents single-use, the
// event consumes the consent that its reference matches, or else the oldest valid one. The fold has
// no access to the policy, so in the second case it only counts the use, and hasUnused picks the
// consent at check time.
//
// If the consent was dormant (unused for too long, see WithDormant), the event ends every grant
// that it could refer to.
func (f *foldState) use(id event.NameID, ev *event.Event) {
	var space grantBuffer
	submittedAt, named := f.namedSubmission(id, ev)
	list := f.record.limitedGrants(space[:0], id)

	// If this id has no grant or no matching submission, the use may refer to a consent under
	// another id. Store its reference hash for the merge (see isUsedUnder).
	if ev.Evidence.Reference != "" && (len(list) == 0 || !named) {
		f.rememberSubmission(referenceHash(newReferenceHash(ev).ofUse()), ev.OccurredAt)
	}

	// If the use refers to a consent whose grant was removed, ignore it, so that the remaining
	// grants don't appear used. If no grants remain, recording the use is harmless.
	isNamed := func(g limitedGrant) bool {
		return named && f.isNamedBy(g.grant, ev, submittedAt)
	}
	if named && len(list) > 0 && !slices.ContainsFunc(list, isNamed) {
		f.addEffect(event.Superseded)
		return
	}

	// Using a dormant consent wasn't allowed, and must not reactivate it. The grants are marked as
	// ended instead.
	_, permission := f.c.Names.Name(id)
	isDormant := slices.Contains(ev.Dormant, permission)
	if f.lacksRoomForUse(id, list, isDormant) {
		// The use can't be stored, so fail closed by dropping the permission's grants. Update the
		// record header first, because dropGrantsOf reads the event time from it.
		f.record.setHeader(ev.OccurredAt, f.c.Index, f.c.Tenant)
		f.dropGrantsOf(id, asInvalid, func(limitedGrant) bool { return true })
		list = nil
	}

	if isDormant {
		f.addEffect(event.Superseded)
	} else {
		f.raise(factLastUsed, id, ev.OccurredAt)
	}

	// With a single grant, the time in factLastUsed already shows that it was used, so the grant
	// itself needs no update. There are two exceptions: factLastUsed isn't set for a dormant
	// consent, and an existing ended flag is now redundant and must be cleared.
	lastUsedSuffices := len(list) == 1 && !isDormant && !list[0].ended
	if len(list) == 0 || !f.fits(1) || lastUsedSuffices {
		return
	}

	// Mark the referenced grant as ended. If the consent was dormant and the use matches no
	// submission, end all grants up to the time of the use.
	for i, g := range list {
		mayBeDormant := isDormant && !named && g.at <= ev.OccurredAt
		list[i].ended = g.ended || isNamed(g) || mayBeDormant
	}

	// If the use matches no particular consent and the consent wasn't dormant, count it on the
	// latest grant.
	if !named && !isDormant {
		latest := &list[len(list)-1]
		latest.uses = min(latest.uses+1, maxGrants)
	}
	f.setGrants(id, list)
}

// lacksRoomForUse reports whether the record is too full to fold a Used event. That takes up to two
// 64-bit words: one for the timestamp, and one for per-grant state (grantNote) if the consent is
// dormant or there are several grants.
func (f *foldState) lacksRoomForUse(id event.NameID, list []limitedGrant, isDormant bool) bool {
	words := 0
	if !isDormant && f.record.fact(factLastUsed, id) == 0 {
		words++
	}
	if isDormant || len(list) > 1 {
		words++
	}
	return len(list) > 0 && words > 0 && !f.fits(words)
}

// WithDormant returns a Used event with Dormant set to the permissions whose consent was already
// dormant. Such a use wasn't allowed, and doesn't reset the dormancy period. The fold can't compute
// this, because it depends on the policy and on the uses recorded so far. Other events are returned
// unchanged.
func WithDormant(e event.Event, p *policy.Policy, r Record) event.Event {
	if e.Kind != event.Used || p == nil {
		return e
	}

	for _, name := range e.Scope.Permissions {
		permission := p.Permission(name)
		canBeDormant := permission != nil && permission.DormantAfter != 0
		if !canBeDormant || slices.Contains(e.Dormant, permission.Name) {
			continue
		}

		// Replicas store the result, so every release must pick the same consent.
		trusting := *permission
		trusting.TrustsRecord = true
		current := r.Consent(&trusting)

		// Only a granted consent can be dormant. In other states, consent.Since isn't the time of a
		// consent, but of a request for consent or a blocking event.
		lastActive := max(current.Since, current.LastUsedAt)
		awakeUntil := lastActive + consent.Time(permission.DormantAfter)
		if current.State == StateGiven && e.OccurredAt > awakeUntil {
			e.Dormant = append(slices.Clip(e.Dormant), permission.Name)
		}
	}
	return e
}

// addEvidence attaches a proof to the grant at event.GrantAt, or to the latest consent if that is
// zero.
func (f *foldState) addEvidence(id event.NameID, ev *event.Event) {
	// If the record is full, the latest consent may not have been stored. Ignore the proof, so that
	// it isn't attached to an older grant by mistake.
	if ev.GrantAt == 0 && !f.fits(wordsPerName) {
		f.addEffect(event.Superseded)
		return
	}

	var space grantBuffer
	list := f.record.limitedGrants(space[:0], id)
	evictedAt := consent.Time(f.record.fact(factEvicted, id))
	grantAt := ev.GrantAt
	if grantAt == 0 && len(list) > 0 {
		grantAt = max(list[len(list)-1].at, evictedAt)
	}

	// Find the last grant with that timestamp. If it was evicted, the proof is discarded.
	i := len(list) - 1
	for i >= 0 && list[i].at != grantAt {
		i--
	}
	if i < 0 || grantAt == evictedAt {
		// There is no grant to attach the proof to. The event's effect is Superseded if the grant
		// may have been evicted or canceled, and otherwise stays Unchanged.
		if len(list) > 0 || f.refusedAt(id) != 0 {
			f.addEffect(event.Superseded)
		}
		return
	}

	// A proof only fills in missing evidence. It never overwrites a known notice version, because
	// that is the version the person agreed to.
	proven := &list[i].grant
	proven.flags |= proofFlags(&ev.Evidence)
	proven.notice = cmp.Or(proven.notice, ev.Evidence.NoticeVersion)
	f.setGrants(id, f.prune(list, id))
}
