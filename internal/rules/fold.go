package rules

import (
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/version"
)

// FoldContext holds the inputs of a fold other than the record and the event.
type FoldContext struct {
	// Tenant is the tenant's number, up to MaxTenant.
	Tenant uint32
	// Names must contain every name in the event's scope. If one is missing, a blocking event
	// applies to all permissions, and a consent is ignored for that name.
	Names *event.Names
	// Index is the index of the Raft entry. It becomes the record's revision if the record changes.
	Index uint64
	// Rules is the newest version that all replicas support. It matters only in a release that
	// changes the fold. Versions with an outdated fold, including zero, default to NewestRules.
	Rules version.Rules
	// StoredTime returns the time that the caller stores under a key, or zero. It may be nil. The
	// caller stores two kinds of times:
	//   - the times of events that were erased, undone or lost in a restore, or belong to a linked
	//     id, so that their replays are detected (see LookupKeyOf, Traces and ErasedSales);
	//   - the times computed from the histories of linked ids (see SharedTime).
	StoredTime func(LookupKey) consent.Time
	// ErasedSubmissions returns the hashed proof references (such as form ids) and the times of the
	// consents that StoredTime can find. It is nil if nothing was erased.
	ErasedSubmissions func() []ErasedSubmission

	// ignoresSharedTimes is set while shared times are recomputed, so that the stored results don't
	// affect the new ones.
	ignoresSharedTimes bool
}

// Fold applies an event to r, and returns the new record and the event's effect. The event must be
// newer than all events in the record (OccurredAt > r.Newest()). Fold doesn't modify r, and
// allocates only the new record.
//
// Use FoldLate for events that depend on earlier events, which the record doesn't store (see
// DependsOnHistory).
func Fold(r Record, ev event.Event, c FoldContext) (Record, event.Effect) {
	f := newFoldState(r, maxAddedWords(&ev), c)
	effect := f.apply(&ev)
	f.keepReference(&ev)

	// An existing record keeps its revision if nothing changed. A new record always gets c.Index.
	return f.finish(r, ev.OccurredAt, effect, len(r) > 0)
}

// finish writes the header, and returns the record and the event's effect. If keepsIndex is set and
// the facts are unchanged, the record keeps its revision.
func (f *foldState) finish(
	before Record, newest consent.Time, effect event.Effect, keepsIndex bool,
) (Record, event.Effect) {
	f.record.setHeader(newest, f.c.Index, f.c.Tenant)
	if !before.EqualForDecisions(f.record) {
		return f.record, event.Applied
	}

	if keepsIndex && before.EqualFacts(f.record) {
		f.record.setHeader(newest, before.Index(), f.c.Tenant)
	}
	return f.record, onUnchangedRecord(effect)
}

// FoldLate folds an event that may be out of order, by refolding the id's history. history may be
// in any order, and r must be its record.
//
// It returns the new record, the event's effect, and whether the event must be stored. Exact
// replays and events covered by a later erasure needn't be stored. A withdrawal or refusal that a
// later consent overrides is reported as Superseded, even if it changed the record.
func FoldLate(
	r Record, history []event.Event, ev event.Event, c FoldContext,
) (next Record, effect event.Effect, keep bool) {
	if ev.Kind == event.Retracted {
		next, outcome := NewRetractionFold(history, c).Add(r, ev)
		return next, outcome.Effect, outcome.Keep
	}
	if original := c.IndexOfOriginal(history, ev); original >= 0 {
		return r, c.exactReplayEffect(r, history, original), false
	}

	all := append(slices.Clip(history), ev)
	mayBeErased := !survivesErasure(history, &ev) && r.ErasedAt() != 0
	if mayBeErased && new(c.statementsOf(all)).latestTime(&ev) <= r.ErasedAt() {
		// The event predates the erasure, and is dropped. If a consent in the history is a replay
		// of it, that consent is backdated to before the erasure, so refold to remove it from the
		// record.
		if c.hasReplayOf(history, &ev) {
			r = FoldHistory(all, c)
		}
		return r, event.Superseded, false
	}

	f := foldEvents(all, len(history), c)
	return f.record, c.finishLate(r, f.record, &ev, f.watched[0]), true
}

// finishLate returns the effect of an event that has turned r into next, and sets the revision of
// next.
func (c *FoldContext) finishLate(
	r, next Record, ev *event.Event, atItsTime watchedEvent,
) event.Effect {
	if !r.EqualForDecisions(next) {
		// The record changed, but report Superseded if it doesn't fully reflect the event: an
		// outdated attribute was ignored, or a later consent overrides the opt-out.
		if atItsTime.omitsAttributes || isOverriddenIn(ev, next, c.Names) {
			return event.Superseded
		}
		return event.Applied
	}

	// No decision has changed. If the facts are identical too, keep the revision.
	if r.EqualFacts(next) {
		next.setHeader(next.Newest(), r.Index(), c.Tenant)
	}
	if atItsTime.omitsAttributes {
		return event.Superseded
	}
	return onUnchangedRecord(atItsTime.effect)
}

// isOverriddenIn reports whether the event is a withdrawal or refusal that a later consent in r
// overrides. Objections and suppressions are excluded. Whether a consent overrides them depends on
// the policy, which the fold doesn't have.
//
// Invalidations are excluded, although they also cancel consents. An invalidation states that
// earlier consents were invalid, which remains true after a new consent. It is reported as Applied,
// like any event that changes the record (see TestArrivalOrderNeverMatters).
func isOverriddenIn(e *event.Event, r Record, names *event.Names) bool {
	endsConsents := e.Kind == event.Withdrawn || e.Kind == event.Refused
	return endsConsents && len(r.LaterConsents(*e, names)) > 0
}

// hasReplayOf reports whether the history contains a replay of original.
func (c *FoldContext) hasReplayOf(history []event.Event, original *event.Event) bool {
	for i := range history {
		if !c.mayBeReplay(&history[i]) {
			continue
		}
		for _, part := range history[i].ReplayableParts() {
			if IsReplayOf(&part, original) {
				return true
			}
		}
	}
	return false
}

// latestTime returns the latest effective time of any part of ev. A replay is backdated to its
// original, but its start and end dates may take effect at the replay's own timestamp.
func (s *statements) latestTime(ev *event.Event) consent.Time {
	if ev.Terms.IsLimited() || !s.c.mayBeReplay(ev) {
		return ev.OccurredAt
	}

	latest := consent.Time(0)
	for _, part := range ev.SplitByPermission() {
		latest = max(latest, s.originalOf(&part).at)
	}
	return latest
}

// FoldHistory folds history, which needn't be sorted, into a record. Events with equal time and
// rank are folded in input order.
func FoldHistory(history []event.Event, c FoldContext) Record {
	if len(history) == 0 {
		return nil
	}
	return foldEvents(history, len(history), c).record
}

// EmptyRecord returns the record of an id without events, such as one whose events were all undone.
func EmptyRecord(c FoldContext) Record {
	f := newFoldState(nil, 0, c)
	f.keepErasedSubmissions()
	f.record.setHeader(event.MinTime, c.Index, c.Tenant)
	return f.record
}

// watchedEvent is the outcome of an event at the point where it was folded.
type watchedEvent struct {
	effect          event.Effect
	omitsAttributes bool
}

// foldEvents folds a whole history in timeline order, skipping retractions and retracted events.
// The watched field of the result holds the outcomes of events[watchFrom:].
func foldEvents(events []event.Event, watchFrom int, c FoldContext) foldState {
	f := newFoldState(nil, 0, c)
	newest := f.applyAll(events, watchFrom)
	f.keepErasedSubmissions()
	f.record.setHeader(newest, c.Index, c.Tenant)
	return f
}

// applyAll implements foldEvents on top of f.record, and returns the time of the newest event.
func (f *foldState) applyAll(events []event.Event, watchFrom int) (newest consent.Time) {
	f.watched = make([]watchedEvent, len(events)-watchFrom)
	events = withReplacedLinks(events)
	f.prepareHistory(events)

	c := f.c // a copy, so that f stays on the stack
	s := c.statementsOf(events)
	f.reassignedAtOnce = s.reassignedAtOnce()
	for _, m := range s.timeline() {
		effect := f.applyStep(&s, m)

		// An event may be folded in several steps. It is Applied if any step is.
		if i := m.event - watchFrom; i >= 0 && i < len(f.watched) {
			watched := &f.watched[i]
			if watched.effect != event.Applied {
				watched.effect = effect
			}
			watched.omitsAttributes = watched.omitsAttributes || f.omitsAttributes
		}

		// Include retracted events in the record's newest time. If such an event is resent, it is
		// then treated as out of order, and checked against the history for replays.
		newest = max(newest, events[m.event].OccurredAt)
	}
	return newest
}

// applyStep folds one step of a history's timeline, and returns its effect.
func (f *foldState) applyStep(s *statements, m timelineStep) event.Effect {
	ev := &s.events[m.event]
	effect := event.Superseded
	f.omitsAttributes = false

	// Skip retracted events, and also their replays (m.retractedAt != 0).
	if isEffective(s.events, s.retractedBy, m.event) && m.retractedAt == 0 {
		effect = f.applyAt(ev, m)
	} else if ev.Kind == event.Erased {
		f.noteRetractedErasure(ev)
	}

	f.keepReference(ev)
	return effect
}

// trackEvidence allocates the references and submissions maps, which Fold leaves nil.
func (f *foldState) trackEvidence() {
	f.references = map[string]bool{}
	f.submissions = map[submissionKey]submissionState{}
}

// prepareHistory initializes the state for folding a whole history. It registers all submissions up
// front, because a confirmation may be dated before the consent that it refers to.
func (f *foldState) prepareHistory(events []event.Event) {
	f.trackEvidence()

	for i := range events {
		ev := &events[i]
		if isGuardianAuthorisation(&ev.Attributes) {
			f.recorded = map[grantKey]event.Recording{}
		}
		if readsGrantReferences(ev) && f.grantReferences == nil {
			f.grantReferences = map[referencedGrant]bool{}
		}
		if isSubmission(ev) {
			for _, name := range ev.Scope.Permissions {
				id := f.c.Names.ID(event.PermissionName, name)
				f.submissions[submissionKey{id, ev.Evidence.Reference}] = submissionState{}
			}
		}
	}
}

// readsGrantReferences reports whether folding the event may need foldState.grantReferences.
func readsGrantReferences(ev *event.Event) bool {
	return ev.Kind == event.Used || (isSubmission(ev) && ev.IsDenial())
}

// onUnchangedRecord returns the effect to report if the record ended up unchanged. Applied becomes
// Superseded, because a later event must have undone the change.
func onUnchangedRecord(e event.Effect) event.Effect {
	if e == event.Applied {
		return event.Superseded
	}
	return e
}

// EqualExceptRevision reports whether two records are identical, ignoring their revisions and
// tenants.
func (r Record) EqualExceptRevision(other Record) bool {
	if len(r) != len(other) || len(r) < headerWords {
		return false
	}
	return r[0] == other[0] && slices.Equal(r[headerWords:], other[headerWords:])
}

// EqualFacts reports whether two records yield the same decisions, even when merged with other ids.
// It compares everything except the headers and the times of evicted grants.
func (r Record) EqualFacts(other Record) bool {
	return r.EqualForDecisions(other) &&
		slices.Equal(r.submissionTimes(), other.submissionTimes()) &&
		slices.Equal(r.lastSubmissions(), other.lastSubmissions()) &&
		slices.Equal(r.revocations(), other.revocations())
}

// EqualForDecisions reports whether the records contain the same facts. It ignores the facts that
// store when forms were submitted and opt-outs were revoked, because they affect only decisions for
// the person's other ids.
func (r Record) EqualForDecisions(other Record) bool {
	// Split each record's decisionWords into three slices that skip the submission and revocation
	// times.
	var parts [2][3][]uint64
	for i, record := range [...]Record{r, other} {
		before, after := record.decisionWords()
		gapStart, _ := findFact(after, factSubject, lastSubmissionFacts)
		gapEnd, _ := findFact(after, factSubject, residenceFacts)
		parts[i] = [...][]uint64{before, after[:gapStart], after[gapEnd:]}
	}

	return r.grantCount() == other.grantCount() &&
		slices.Equal(parts[0][0], parts[1][0]) &&
		slices.Equal(parts[0][1], parts[1][1]) &&
		slices.Equal(parts[0][2], parts[1][2])
}

// foldState holds a record during a fold. The grant count in the header is kept current, and the
// remaining header fields are written at the end.
type foldState struct {
	record Record
	c      FoldContext

	// effect is the effect of the current event so far.
	effect event.Effect
	// omitsAttributes is set if an attribute of the current event differs from the record, but was
	// ignored as outdated.
	omitsAttributes bool
	// watched holds the per-event outcomes requested from foldEvents.
	watched []watchedEvent
	// invalid identifies the grants that were invalidated individually, rather than by an event
	// that cancels all of a permission's grants.
	invalid []grantKey
	// reassignedAtOnce lists the times at which the id was both unlinked and had all its consents
	// invalidated, as when one write contains both events. It is nil in Fold.
	reassignedAtOnce []consent.Time

	// The following maps track evidence that isn't stored in the record. They are nil in Fold.

	// references is the set of guardian authorization references seen so far.
	references map[string]bool
	// submissions tracks the consents that have a reference.
	submissions map[submissionKey]submissionState
	// grantReferences associates each grant with the references of its consent events. It is
	// allocated only if the history has a use or an invalid consent (see isNamedBy and
	// survivesInvalidConsent).
	grantReferences map[referencedGrant]bool
	// recorded maps each grant to the log entry that first wrote its consent. It is allocated only
	// if the history has a guardian's authorization (see lateConsents).
	recorded map[grantKey]event.Recording

	// isMerge is set while another id's record is merged in: see coveredEnds.
	isMerge bool
}

// wordsPerName is the maximum number of 64-bit words that an event adds to a record for each name
// (such as a permission) in its scope: one grant, plus start and end dates for it and the earlier
// grants.
const wordsPerName = grantWords + 2*maxGrants

// maxAddedWords returns the maximum number of words that the event adds to a record.
func maxAddedWords(e *event.Event) int {
	names := len(e.Scope.Permissions) + len(e.Scope.Purposes) + len(e.Scope.Channels)
	return wordsPerName * max(1, names)
}

// newFoldState starts a fold on a copy of r, with spare capacity for the given number of words. The
// copy uses the format of the context's rules version.
func newFoldState(r Record, room int, c FoldContext) foldState {
	length := max(len(r), headerWords)
	record := make(Record, length, length+room)
	copy(record, r)
	record.setFormat(formatOf(c.rules()))
	return foldState{record: record, c: c}
}

// setFormat replaces the format in the header.
func (r Record) setFormat(format uint64) { r[0] = r[0]&^(1<<formatBits-1) | format }

// addGrants adds n to the header's grant count. n may be negative.
func (f *foldState) addGrants(n int) { f.record[0] += uint64(n) << countShift }

// addEffect combines the effect of one change into the event's effect. The order of precedence is
// Applied, Superseded, Unchanged.
func (f *foldState) addEffect(effect event.Effect) {
	if f.effect != event.Applied && effect != event.Unchanged {
		f.effect = effect
	}
}

// applyAt folds one timeline step of an event, as if the event had occurred at m.at. A replayed
// consent may have two steps: one at the time of its original, and one at its own time that applies
// only its start and end dates.
func (f *foldState) applyAt(ev *event.Event, m timelineStep) event.Effect {
	dated := *ev
	dated.OccurredAt = m.at
	if m.permission != "" {
		dated.Scope.Permissions = []string{m.permission}
	}
	if m.renewal != nil {
		dated.Scope = m.renewal.scope
		dated.Objection = m.renewal.objection
	}

	// The replay of an undated consent is undated too. For example, Anna opts out on Monday, and
	// Tuesday's import contains her old consent without a date. When it is sent again on Wednesday,
	// it is backdated to Tuesday, but must not count as given that day. Only consents without an
	// explicit time inherit the flag (see statements.own).
	if m.isUndated && ev.Kind == event.Granted {
		dated.Undated = dated.Undated || ev.LacksTime()
	}

	if m.replay != nil {
		omitFields(&dated.Attributes, m.omitted)
		f.omitsAttributes = f.omitOldAttributes(&dated, m.replay)
	}
	if !m.termsOnly {
		return f.apply(&dated)
	}

	// An earlier step folded the replayed consent at its original's time. This step adds no grant,
	// and only applies the replay's start and end dates to the existing grants.
	f.effect = event.Unchanged
	for _, name := range dated.Scope.Permissions {
		id := f.c.Names.ID(event.PermissionName, name)
		f.limitUnconfirmed(id, ev.Terms, func(limitedGrant) bool { return true })
	}
	return f.effect
}

// apply folds one event. Events must be applied in time order.
func (f *foldState) apply(ev *event.Event) event.Effect {
	f.effect = event.Unchanged
	switch ev.Kind {
	case event.Granted, event.Requested, event.Confirmed, event.EvidenceAdded, event.Used:
		// A consent obtained by an invalid method, such as a pre-ticked box, is a blocking event.
		if ev.IsDenial() {
			f.mark(MarkInvalidated, ev)
			break
		}
		for _, name := range ev.Scope.Permissions {
			f.applyTo(f.c.Names.ID(event.PermissionName, name), ev)
		}
	case event.Suppressed:
		f.raise(factSuppressed, 0, ev.OccurredAt)
	case event.Unsuppressed:
		// Record the suppression's time before dropping it, so that the result is the same whether
		// or not the history loader skipped repeated suppressions.
		f.noteReplaced(factSuppressed, 0, ev.OccurredAt)
		f.drop(factSuppressed, 0)

		// Store the revocation time, so that it also lifts earlier suppressions under the person's
		// other ids (see WithDenialsOf). Restrictions are handled the same way.
		f.raise(factSubject, lastUnsuppressed, ev.OccurredAt)
	case event.Restricted:
		f.raise(factRestricted, 0, ev.OccurredAt)
	case event.Unrestricted:
		f.drop(factRestricted, 0)
		f.raise(factSubject, lastUnrestricted, ev.OccurredAt)
	case event.Linked:
		f.link(ev.OccurredAt)
	case event.Unlinked:
		f.unlink(ev)
	case event.Invalidated:
		f.invalidateOrReassign(ev)
	case event.AttributesSet:
		f.setAttributes(*ev)
	case event.Erased:
		f.erase(ev.OccurredAt)
	default:
		f.setMarks(ev)
	}
	return f.effect
}

// applyTo folds a consent-related event for one of its permissions.
func (f *foldState) applyTo(id event.NameID, ev *event.Event) {
	switch {
	case id == 0:
		// The permission isn't interned.
		f.addEffect(event.Superseded)
	case ev.Kind == event.Granted:
		f.addGrant(id, ev)
	case ev.Kind == event.Requested:
		if f.hasAnswered(id) {
			f.addEffect(event.Superseded)
			return
		}
		f.raise(factRequested, id, ev.OccurredAt)
	case ev.Kind == event.Confirmed:
		f.confirm(id, ev)
	case ev.Kind == event.EvidenceAdded:
		f.addEvidence(id, ev)
	case ev.Kind == event.Used:
		f.use(id, ev)
	}
}

// hasAnswered reports whether the person has already responded to a consent request. An unproven
// consent isn't a response, because missing proof is a common reason to ask again.
//
// Once the person has responded, further requests are ignored, because a pending request would rule
// out the bases other than consent. Withdrawals, refusals and invalidations count as responses,
// because readConsent ranks them above a request. An objection doesn't count, because it doesn't
// change the state of the consent.
func (f *foldState) hasAnswered(id event.NameID) bool {
	for i, end := f.record.grantsOf(id); i < end; i++ {
		if f.record.grant(i).proven() {
			return true
		}
	}
	return f.refusedAt(id) != 0
}
