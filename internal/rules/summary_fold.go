package rules

import (
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
)

// Folding from a summary must produce the same record, effect and ledger as FoldLate, because other
// replicas may fold the full history. This file therefore handles only the common cases. Otherwise
// it reports that the summary is insufficient, and the caller falls back to the history, which is
// slower but always correct.

// FoldWithSummary is like FoldLate, but uses a summary instead of the history. summary must contain
// the entries for the event's SummaryKeys, and is updated in place. eventsAt returns the history's
// events with a given timestamp.
//
// If the event is an exact replay, originalAt is the time of its original. If the summary is
// insufficient, isEnough is false and nothing is modified.
func FoldWithSummary(
	r Record, ev event.Event, c FoldContext,
	summary map[SummaryKey]SummaryEntry, eventsAt func(consent.Time) []event.Event,
) (next Record, effect event.Effect, originalAt consent.Time, isEnough bool) {
	if alwaysNeedsHistory(&ev, r) {
		return r, 0, 0, false
	}

	keys := entryKeysOf(&ev)

	// A link written at login is timestamped on arrival, so it often makes events still in flight
	// look out of order. Where that is safe, compare with the newest event that isn't a link.
	newest := r.Newest()
	if commutesWithLinks(&ev, r) {
		newest = summary[lastNonLinkKey()].At
	}

	var sameTime []event.Event
	if ev.OccurredAt <= newest {
		sameTime = eventsAt(ev.OccurredAt)
		if ev.OccurredAt < newest || !foldsAfter(&ev, sameTime) {
			return foldOutOfOrder(r, ev, c, summary, sameTime)
		}
	}

	// From here on, the event is the newest in its history. Check for three kinds of exact replay:
	// a source resending its last revocation of an opt-out, a duplicate with another timestamp, and
	// a duplicate with the same timestamp.
	replay, liftedAt, isEnough := c.sourceReplayFromSummary(r, &ev, summary, eventsAt)
	if !isEnough {
		return r, 0, 0, false
	}
	if liftedAt != 0 {
		return r, c.effectOfReplay(r, ev, liftedAt), liftedAt, true
	}
	if original := summary[keys.content]; keys.hasContent && replaysContent(&ev, original) {
		if original.has(contentIsRetracted) {
			return r, event.Superseded, original.At, true
		}
		return r, c.effectOfReplay(r, ev, original.At), original.At, true
	}
	if original := c.IndexOfOriginal(sameTime, ev); original >= 0 {
		// The effect depends on whether the original was retracted. The summary doesn't track that
		// per event, so fall back to the history if it has any retraction.
		hasRetraction := summary[historyKey()].has(historyHasRetraction)
		return r, c.exactReplayEffect(r, sameTime, original), ev.OccurredAt, !hasRetraction
	}

	// The event may still replay a different earlier event, or events that were erased.
	class := c.classifyReplay(r, &ev, keys.named, summary, eventsAt)
	needsHistory := DependsOnHistory(&ev, r)
	if class == replayUnknown || (needsHistory && c.hasErased(&ev)) {
		return r, 0, 0, false
	}

	// The result must match what Fold, or FoldLate if needsHistory is set, would produce without a
	// summary. So split a possible replay into one event per permission, as FoldLate does, or turn
	// off the tracking of form submissions, which Fold lacks.
	f := newFoldState(r, maxAddedWords(&ev), c)
	f.loadFromSummary(keys.named, summary)
	parts := []event.Event{ev}
	switch {
	case needsHistory && c.mayBeReplay(&ev):
		parts = ev.SplitByPermission()
	case !needsHistory && ev.Kind != event.Granted:
		// Only consents need f.submissions here, because updateSummary reads their state from it.
		f.submissions = nil
	}

	now := timelineStep{original: original{at: ev.OccurredAt}, replay: replay}
	for i := range parts {
		partEffect := event.Unchanged
		if class != replayOnly {
			partEffect = f.applyAt(&parts[i], now)
		}

		// The event is Applied if any of its parts is.
		if effect != event.Applied {
			effect = partEffect
		}

		// Don't add a replay's reference hash to the record, which may have evicted that hash to
		// make room. FoldLate would leave it evicted, because it folds the replay at the time of
		// the first submission.
		if class != replayOnly {
			f.keepReference(&ev)
		}
	}

	f.updateSummary(&ev, keys, summary, false)

	// Match the other fold functions: if no facts change, FoldLate always keeps the record's
	// revision, but Fold does so only for an existing record.
	keepsIndex := len(r) > 0 || needsHistory
	next, effect = f.finish(r, max(r.Newest(), ev.OccurredAt), effect, keepsIndex)

	// As in FoldLate, an event is Superseded if some of its attributes were ignored as old.
	if f.omitsAttributes {
		effect = event.Superseded
	}
	return next, effect, 0, true
}

// FoldRetracted is the counterpart of FoldWithSummary for retractions and retracted events. It
// doesn't apply the event, but updates the summary and the few facts that a record keeps for such
// events.
func FoldRetracted(
	r Record, ev event.Event, c FoldContext, summary map[SummaryKey]SummaryEntry,
) Record {
	f := newFoldState(r, maxAddedWords(&ev), c)
	f.keepReference(&ev)

	if ev.Kind == event.Erased {
		f.noteRetractedErasure(&ev)
	}

	f.updateSummary(&ev, entryKeysOf(&ev), summary, ev.Kind != event.Retracted)
	next, _ := f.finish(r, max(r.Newest(), ev.OccurredAt), event.Unchanged, true)
	return next
}

// alwaysNeedsHistory reports whether the event always requires the full history.
func alwaysNeedsHistory(e *event.Event, r Record) bool {
	switch {
	case e.Kind == event.Retracted, e.Kind == event.Erased:
		// These events change which earlier events apply.
		return true
	case e.OccurredAt <= r.subjectTime(lastReassigned):
		// The event concerns the id's former owner, whose facts the record has dropped.
		return true
	case isLateForReassignment(e, r):
		// This late invalidation may be part of reassigning the id to a new owner. Its effect
		// depends on the id's state at the event's time.
		return true
	default:
		// An invalid consent may spare existing consents that came from other forms (see markName).
		// Only the history has the references that tell the forms apart.
		return isSubmission(e) && e.IsDenial() && r.grantCount() > 0
	}
}

// commutesWithLinks reports whether folding the event before or after a link gives the same record.
func commutesWithLinks(e *event.Event, r Record) bool {
	switch {
	case e.Kind.ChangesLinks():
		return false
	case e.Kind == event.Invalidated, e.Kind == event.Granted && e.IsDenial():
		// A link records an extra fact if it follows an invalidation (see foldState.link), so the
		// order matters.
		return false
	default:
		// The event and the link are independent, unless they compete for the last free space in
		// the record.
		return len(r)+2*maxAddedWords(e) <= maxScopedWords
	}
}

// foldsAfter reports whether the event is guaranteed to sort after all other events with the same
// timestamp.
func foldsAfter(e *event.Event, sameTime []event.Event) bool {
	// A new consent can reorder events with the same evidence reference and timestamp. If it has
	// start or end dates, they may all sort later (see sortMoments). If it has an explicit time,
	// they may turn into replays of it.
	changesSubmission := e.Terms.IsLimited() || (e.Kind == event.Granted && !e.LacksTime())

	for i := range sameTime {
		other := &sameTime[i]

		// Events with equal timestamps are sorted by rank. Within a rank, a guardian's refusal
		// comes last: see sortMoments.
		if other.Rank() > e.Rank() || other.IsGuardianRefusal() {
			return false
		}

		// An invalidation takes effect before an unlink with the same timestamp (see
		// reassignedAtOnce).
		if e.Kind == event.Invalidated && other.Kind == event.Unlinked {
			return false
		}
		isSameSubmission := other.Evidence.Reference == e.Evidence.Reference
		if changesSubmission && isSameSubmission && !isOtherPartOf(e, other) {
			return false
		}
	}
	return true
}

// isOtherPartOf reports whether two events with the same reference are parts of one consent that
// was split by permission, as RecordSignal does. They must share no permission, and have the same
// sort rank.
func isOtherPartOf(e, other *event.Event) bool {
	isShared := func(name string) bool { return slices.Contains(other.Scope.Permissions, name) }
	areConsents := e.Kind == event.Granted && other.Kind == event.Granted && !e.IsDenial()
	return areConsents && e.Rank() == other.Rank() &&
		!slices.ContainsFunc(e.Scope.Permissions, isShared)
}

// replaysContent reports whether the event duplicates an earlier event except for its timestamp.
// entry is the summary entry for the event's content hash. The logic must match
// FoldContext.IndexOfOriginal.
func replaysContent(e *event.Event, entry SummaryEntry) bool {
	if e.LacksTime() && e.IsReplayable() && entry.has(contentIsSeen) {
		return true
	}
	return matchesAtAnyTime(e) && entry.has(contentHasUndated)
}

// effectOfReplay returns the effect of an exact replay whose original occurred at originalAt.
func (c *FoldContext) effectOfReplay(
	r Record, ev event.Event, originalAt consent.Time,
) event.Effect {
	ev.OccurredAt = originalAt
	return c.exactReplayEffect(r, []event.Event{ev}, 0)
}

// replayClass is the result of replay detection from a summary.
type replayClass uint8

const (
	replayUnknown replayClass = iota // The summary is inconclusive.
	replayNone                       // The event is folded at its own time.
	replayOnly                       // The event replays submissions, and adds nothing to them.
)

// classifyReplay detects replays from the summary entries for the event's namedKeys. It returns
// replayUnknown if the event is a replay for only some of its permissions.
func (c *FoldContext) classifyReplay(
	r Record, ev *event.Event, named []SummaryKey,
	summary map[SummaryKey]SummaryEntry, eventsAt func(consent.Time) []event.Event,
) replayClass {
	var hasReplay, hasNew bool
	for _, key := range named {
		entry := summary[key]
		switch {
		case c.hasUnclearTarget(r, ev, &key, entry):
			return replayUnknown
		case !ev.MayBeReplay():
			// Not a replay: the event has an explicit time, or its kind isn't replayable.
			continue
		case hasUnclearOriginal(ev, &key, entry):
			return replayUnknown
		case ev.Kind == event.Granted && entry.has(submissionHasConsent):
			// Only consents can be replays here. For a repeated event of another kind,
			// hasUnclearOriginal would have returned true.
			if !isNoOpReplay(r, ev, entry.At, eventsAt) {
				return replayUnknown
			}
			hasReplay = true
		default:
			hasNew = true
		}
	}

	switch {
	case hasReplay && hasNew:
		return replayUnknown
	case hasReplay:
		return replayOnly
	default:
		return replayNone
	}
}

// hasUnclearTarget reports whether the history is needed to determine which grants the event
// affects. It returns false for proofs, which identify their grant by timestamp (see addEvidence).
func (c *FoldContext) hasUnclearTarget(
	r Record, ev *event.Event, key *SummaryKey, entry SummaryEntry,
) bool {
	switch ev.Kind {
	case event.Granted:
		// If a confirmation, proof or use with this reference arrived before the consent, it must
		// be refolded.
		return key.namesSubmission() && entry.has(submissionIsNamed) &&
			!entry.has(submissionHasConsent)
	case event.Used:
		// The form that the use refers to may have produced several grants with different
		// timestamps, and the use applies to all of them (see isNamedBy).
		return entry.has(submissionHasUnclearTime) && c.hasGrantAtOtherTime(r, key, entry.At)
	case event.Confirmed:
		// The consent being confirmed may have been dropped as invalid: see noteInvalid.
		return entry.has(submissionHasConsent) && r.hasInvalidation()
	default:
		return false
	}
}

// hasUnclearOriginal reports whether ev may replay an earlier event whose time and state can't
// be determined from the summary entry.
func hasUnclearOriginal(ev *event.Event, key *SummaryKey, entry SummaryEntry) bool {
	switch {
	case !key.namesSubmission():
		// The summary stores the earlier event's time only for form submissions. For any other key
		// that was seen before, that time must come from the history.
		return entry.Flags != 0
	case entry.has(submissionIsInvalid | submissionHasRetraction | submissionHasUnclearTime):
		// A replay inherits the status of the event that it repeats, such as invalid or retracted.
		// These flags may come from that event, or from any other with the same reference.
		return true
	default:
		// A repeated double opt-in confirmation takes the time of the first one, which the summary
		// doesn't store.
		return ev.Kind == event.Confirmed && entry.has(submissionIsConfirmed)
	}
}

// isNoOpReplay reports whether a replayed consent is guaranteed to be a no-op.
func isNoOpReplay(
	r Record, ev *event.Event, originalAt consent.Time, eventsAt func(consent.Time) []event.Event,
) bool {
	switch {
	case originalAt <= max(r.ErasedAt(), r.ReassignedAt()):
		// The original was never applied, or was removed by an erasure or reassignment.
		return false
	case ev.Terms.IsLimited(), isUndated(ev):
		// The replay may have an effect, because it has start or end dates or is undated.
		return false
	}

	// The replay would be folded at originalAt, after any other consent or proof with that
	// timestamp. That could change which grant a later proof attaches to. A proof at originalAt may
	// also be the event that is really being replayed.
	return !slices.ContainsFunc(eventsAt(originalAt), func(other event.Event) bool {
		isOtherConsent := other.Kind == event.Granted &&
			other.Evidence.Reference != ev.Evidence.Reference
		return isOtherConsent || other.Kind == event.EvidenceAdded
	})
}

// hasGrantAtOtherTime reports whether the key's permission has a grant whose timestamp differs from
// the given one.
func (c *FoldContext) hasGrantAtOtherTime(r Record, key *SummaryKey, latest consent.Time) bool {
	for i, end := r.grantsOf(c.Names.ID(event.PermissionName, key.Permission)); i < end; i++ {
		if r.grant(i).at != latest {
			return true
		}
	}
	return false
}

// hasInvalidation reports whether any consent of the id was found invalid.
func (r Record) hasInvalidation() bool { return len(r.factsOf(factKind(MarkInvalidated))) > 0 }

// hasErased reports whether the event may replay a removed event. Those are tracked by the
// FoldContext, not the summary.
func (c *FoldContext) hasErased(ev *event.Event) bool {
	hasOriginal := func(part event.Event) bool { return c.missingOriginalTime(&part) != 0 }
	if ev.MayBeReplay() && slices.ContainsFunc(ev.SplitByPermission(), hasOriginal) {
		return true
	}

	// Removed proofs, attributes and revocations without a reference are remembered under separate
	// lookup keys: see Traces.
	hasTrace := func(key LookupKey) bool { return c.storedTime(key) != 0 }
	if ev.LacksTime() && slices.ContainsFunc(Traces(ev, Removal{}), hasTrace) {
		return true
	}

	// A proof's original may also be an erased consent with the same reference.
	isProof := ev.LacksTime() && ev.Kind == event.EvidenceAdded
	if isProof && slices.ContainsFunc(ev.ReplayableParts(), hasOriginal) {
		return true
	}

	// Also report a match if the submission's short hash collides with an erased submission's.
	hash := SubmissionHash(ev)
	hasSameHash := func(erased ErasedSubmission) bool { return erased.Hash == hash }
	return hash != 0 && c.ErasedSubmissions != nil &&
		slices.ContainsFunc(c.ErasedSubmissions(), hasSameHash)
}

// loadFromSummary restores the submission and reference state for the given keys, as if the whole
// history had been folded.
func (f *foldState) loadFromSummary(named []SummaryKey, summary map[SummaryKey]SummaryEntry) {
	f.trackEvidence()

	for _, key := range named {
		entry := summary[key]
		switch {
		case key.namesAuthorisation():
			f.references[key.Reference] = entry.Flags != 0
		case key.namesSubmission() && entry.has(submissionHasConsent):
			// Forget the dates of a form that was submitted before an erasure, as erase does. A
			// zero entry.At means that the consent was ignored. It may still have start and end
			// dates, so keep those (see noteIgnored).
			var known submissionState
			if entry.At == 0 || entry.At > f.record.ErasedAt() {
				known = submissionState{entry.At, entry.ValidFrom, entry.ExpiresAt}
			}
			id := f.c.Names.ID(event.PermissionName, key.Permission)
			f.submissions[submissionKey{id, key.Reference}] = known
		}
	}
}

// foldOutOfOrder implements FoldWithSummary for an out-of-order event. It applies a blocking event
// or use directly to the record if the order doesn't matter.
func foldOutOfOrder(
	r Record, ev event.Event, c FoldContext, summary map[SummaryKey]SummaryEntry,
	sameTime []event.Event,
) (next Record, effect event.Effect, originalAt consent.Time, isEnough bool) {
	// The history is needed if the event has no explicit time, or if an erasure or retraction may
	// apply to it.
	hasRetraction := summary[historyKey()].has(historyHasRetraction)
	if ev.LacksTime() || r.ErasedAt() != 0 || (hasRetraction && ev.Kind != event.Used) {
		return r, 0, 0, false
	}

	if original := c.IndexOfOriginal(sameTime, ev); original >= 0 {
		return r, c.exactReplayEffect(r, sameTime, original), ev.OccurredAt, !hasRetraction
	}
	if c.orderMatters(r, &ev, summary, sameTime) {
		return r, 0, 0, false
	}

	f := newFoldState(r, maxAddedWords(&ev), c)
	f.apply(&ev)

	// FoldLate reports the event's effect at its position in the history. Reproduce that with a
	// scratch fold of the events that have the same timestamp.
	atItsTime := newFoldState(nil, 0, c)
	for i := range sameTime {
		atItsTime.apply(&sameTime[i])
	}
	effect = atItsTime.apply(&ev)

	f.updateSummary(&ev, entryKeysOf(&ev), summary, false)
	next, effect = f.finish(r, r.Newest(), effect, true)
	return next, effect, 0, true
}

// orderMatters reports whether folding a late event last may produce a different result than
// folding it in time order.
func (c *FoldContext) orderMatters(
	r Record, ev *event.Event, summary map[SummaryKey]SummaryEntry, sameTime []event.Event,
) bool {
	history := summary[historyKey()]
	isUse := func(other event.Event) bool { return other.Kind == event.Used }

	switch {
	case c.changesLaterEvents(ev, summary):
		return true
	case history.has(historyHasSeveralConsents) && slices.ContainsFunc(sameTime, isUse):
		// A use has the same timestamp. Its effect depends on which of several consents existed at
		// that time, which foldOutOfOrder can't reconstruct.
		return true
	case ev.Kind == event.Used:
		return c.orderOfUseMatters(r, ev, summary)
	case !ev.Kind.IsDenial():
		// Of the remaining kinds, only blocking events can be folded in any order, because the
		// record just keeps the latest time of each.
		return true
	case history.At >= ev.OccurredAt:
		// A late withdrawal must not cancel a newer consent.
		return true
	case r.HasRevocations() && len(r.termFacts()) > 0:
		// The record has both revoked opt-outs and consents with start or end dates. Which dates
		// outlive a blocking event depends on which revocations came before it (see coveredEnds).
		return true
	case ev.Kind == event.Suppressed:
		// If a suppression was revoked after this event's time, folding the event last would
		// wrongly reinstate it. The same applies to restrictions below.
		return r.subjectTime(lastUnsuppressed) >= ev.OccurredAt
	case ev.Kind == event.Restricted:
		return r.subjectTime(lastUnrestricted) >= ev.OccurredAt
	default:
		return false
	}
}

// orderOfUseMatters implements orderMatters for Used events. A use updates the grants that existed
// when it occurred, but the record holds only the current ones.
func (c *FoldContext) orderOfUseMatters(
	r Record, use *event.Event, summary map[SummaryKey]SummaryEntry,
) bool {
	history := summary[historyKey()]
	hasSeveralGrants := func(permission string) bool {
		first, end := r.grantsOf(c.Names.ID(event.PermissionName, permission))
		return end-first > 1
	}
	isKnownSubmission := func(key SummaryKey) bool { return summary[key].has(submissionHasConsent) }

	switch {
	case history.At >= use.OccurredAt && history.has(historyIsNotPlain):
		// A consent-related event is dated after this use. Dates, confirmations and proofs affect
		// which grant is evicted, so the current grants may differ from those at the time of the
		// use.
		return true
	case slices.ContainsFunc(use.Scope.Permissions, hasSeveralGrants):
		// A use counts against the consent that was the newest at the time of the use. That may not
		// be the newest one now.
		return true
	default:
		// If the use refers to a known consent form, its effect depends on that consent's state at
		// the time of the use.
		return slices.ContainsFunc(namedKeys(use), isKnownSubmission)
	}
}
