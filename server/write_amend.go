package server

import (
	"cmp"
	"context"
	"errors"
	"reflect"
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
)

// Some events can be read correctly only in the light of the subject's record. Anna consents on
// Monday, and opts out on Tuesday. On Wednesday the CRM resends her consent with the time of the
// row's last change, which the fold would trust. So the server amends such events before it writes
// them. It uses only fields that every release understands, and stored events keep their meaning.
//
// Changing the fold would also cover an opt-out that arrives after the replay. But the refold would
// change stored answers: an application with one constant reference would see all of its
// resubscribers denied on upgrade.
//
// File imports aren't amended. A list may have one reference for all of its rows, and importing it
// again must not undo a retraction.

// amender amends the events of one write. It never fails, so that it can't cost an opt-out.
type amender struct {
	target *writeTenant
	// generatedAt is the time of the request id if the server generated it, and otherwise zero.
	generatedAt consent.Time
	// isSignal limits the search for replays to erased consents. Package adsignal finds the others.
	isSignal bool

	people     batchPeople
	batch      map[string]*referenceHistory // by person, for the events of the write
	references map[string]*referenceHistory // by person, for the recorded events
	retracted  map[string]*retractedHistory // by subject
	buf        rules.Buffer
}

// amendment is the result of amending a write's events.
type amendment struct {
	events []event.SubjectEvent
	// doubts lists the events that may turn out to be ignored: see ignoredConsents.
	doubts []doubt
}

// amend returns an amended copy of the events.
func (a *amender) amend(ctx context.Context, events []event.SubjectEvent) amendment {
	t := a.target
	result := amendment{events: slices.Clone(events)}
	if t.tenant == nil { // there are no records to compare with
		return result
	}

	// A follower may lack an opt-out that is already acknowledged. Catching up takes a round trip
	// to the leader, so it is done only if that may change an event.
	a.people = peopleOf(events)
	dependsOnLatest := func(e event.SubjectEvent) bool { return a.dependsOnLatest(ctx, &e) }
	mayLag := false
	if !t.newest && slices.ContainsFunc(events, dependsOnLatest) {
		spare, cancel := withSpareTime(ctx)
		mayLag = t.loadNewest(spare) != nil
		cancel()
	}
	if t.tenant == nil { // the tenant has just been purged
		return result
	}

	a.batch = indexBatch(events, a.people)
	for i := range result.events {
		e := &result.events[i]
		if !mayBeAmended(&e.Event) {
			continue
		}

		var doubts []doubt
		record, err := a.recordOf(ctx, e.Subject)
		switch {
		case e.Event.IsDenial():
			a.renewIfRetracted(ctx, e, record)
		case e.Event.Kind == event.Granted:
			doubts = a.amendConsent(ctx, e, record, mayLag || err != nil)
		case e.Event.Kind != event.AttributesSet:
			doubts = a.stampIfEnded(ctx, e, record, mayLag || err != nil)
		case record.PrecedesErasure(&e.Event):
			// The fold takes no undated event for a new order.
			e.Event.Undated, e.Event.Stamped = true, false
		}

		for _, d := range doubts {
			d.event = i
			result.doubts = append(result.doubts, d)
		}
	}
	return result
}

// recordOf returns a subject's record as it will be once the write's links apply. It is valid until
// the next call.
func (a *amender) recordOf(ctx context.Context, subject string) (rules.Record, error) {
	t := a.target
	group := a.people[subject]
	if group == nil {
		return t.shared.State.Record(ctx, t.tenant, subject, &a.buf)
	}

	if !group.isRead {
		var shared rules.Record
		for _, id := range group.ids {
			record, err := t.shared.State.Record(ctx, t.tenant, id, &a.buf)
			if err != nil {
				return nil, err
			}
			shared = shared.WithLinked(record, t.tenant)
		}
		group.shared, group.isRead = shared, true
	}

	own, err := t.shared.State.Record(ctx, t.tenant, subject, &a.buf)
	return own.WithLinked(group.shared, t.tenant), err
}

// mayBeAmended reports whether the event is of a kind that its subject's record may change.
func mayBeAmended(e *event.Event) bool {
	switch {
	case e.IsDenial():
		// The store itself keeps an event without a time apart from the retracted ones. An erasure
		// can't be undone, and an undated event comes from a list.
		return e.OccurredAt != 0 && !e.Undated && e.IsSafeToRetry()
	case e.Kind == event.AttributesSet:
		return e.Attributes.LastSale != nil && (e.OccurredAt == 0 || e.Stamped)
	case isKnownByReference(e):
		return e.OccurredAt != 0 && !e.LacksTime() // the fold recognizes the others
	default:
		return e.Kind == event.Granted && !e.Undated
	}
}

// dependsOnLatest reports whether an event that was acknowledged a moment ago may change how e is
// amended. That is false for a recent form whose reference the local record hasn't seen.
func (a *amender) dependsOnLatest(ctx context.Context, e *event.SubjectEvent) bool {
	ev, tenant := &e.Event, a.target.tenant
	if !mayBeAmended(ev) {
		return false
	}
	isFromSync := !ev.IsDenial() && ev.OccurredAt < a.target.now-event.MaxClockSkew
	isConsentOrBlocking := ev.Kind == event.Granted || ev.IsDenial()
	isBeingLinked := !ev.IsDenial() && a.people[e.Subject] != nil
	if ev.OccurredAt == 0 || !isConsentOrBlocking || isFromSync || isBeingLinked {
		return true
	}

	record, err := a.target.shared.State.Record(ctx, tenant, e.Subject, &a.buf)
	if err != nil || len(record) == 0 {
		return err != nil
	}
	if ev.IsDenial() {
		return ev.OccurredAt <= record.Newest()
	}
	return slices.ContainsFunc(ev.Scope.Permissions, func(name string) bool {
		permission := tenant.Names.ID(event.PermissionName, name)
		return record.MayHaveSubmitted(permission, ev.Evidence.Reference, ev.OccurredAt-1)
	})
}

// amendConsent keeps a consent that may be older than an opt-out from overriding it. If mayLag is
// set, the record may lack that opt-out.
func (a *amender) amendConsent(
	ctx context.Context, e *event.SubjectEvent, r rules.Record, mayLag bool,
) []doubt {
	ev, t := &e.Event, a.target
	sentAt := ev.OccurredAt
	hasTime := sentAt != 0
	before := ev.Clamped(event.MaxTime).OccurredAt - 1
	lacksOwnTime := !hasTime || ev.Stamped
	lacksEvidence := ev.Evidence.Reference == "" && lacksOwnTime

	var doubts []doubt
	var formerAt consent.Time // the fold compares nothing across a permission's names
	for _, name := range ev.Scope.Permissions {
		p := t.tenant.Policy.Permission(name)
		if p == nil { // the policy has just changed
			continue
		}
		suspect := func(cause doubtCause) {
			doubts = append(doubts, doubt{permission: name, cause: cause, sentAt: sentAt})
		}

		until := min(a.endedAt(e.Subject, p, r, before, mayLag), before)
		originalAt := a.submittedUnderFormerName(ctx, e, p, r, until)
		formerAt = cmp.Or(formerAt, originalAt)
		if a.mayHaveSubmitted(e, p, r, until) || originalAt != 0 {
			ev.Stamped = hasTime // the store stamps the others
			suspect(hasEndedReference)
		}

		// Without a time, the consent may have waited in a retry loop while the person opted out.
		if (!hasTime || lacksEvidence) && (mayLag || a.hasOptedOut(e.Subject, p, r)) {
			ev.Undated = ev.Undated || !lacksEvidence // the fold ignores the others by itself
			formerAt = cmp.Or(formerAt, a.blockedUnderFormerName(p, r))
			suspect(lacksTime)
		} else if lacksOwnTime && until != 0 {
			suspect(repeatsWithoutTime)
		}
	}

	switch {
	case formerAt != 0:
		ev.OccurredAt, ev.Stamped = formerAt, !ev.Undated
	case !hasTime && !ev.Undated && a.generatedAt > r.Newest():
		// Dated on arrival, a write that waits for a leader would override opt-outs that pass it.
		ev.OccurredAt, ev.Stamped = a.generatedAt, true
	}
	return doubts
}

// endedAt returns the time up to which blocking events may have ended a subject's consents to p.
// They may be in the record or, up to the given time, in the same write.
func (a *amender) endedAt(
	subject string, p *policy.Permission, r rules.Record, until consent.Time, mayLag bool,
) consent.Time {
	switch {
	case a.isSignal:
		return r.LastErasure()
	case mayLag:
		return until
	default:
		return max(r.BlockedAt(p, a.target.tenant.Names),
			a.inBatch(subject).blockedAt(p.Name, until))
	}
}

// mayHaveSubmitted reports whether the record or the write may have a consent to p with e's
// reference, at or before until.
func (a *amender) mayHaveSubmitted(
	e *event.SubjectEvent, p *policy.Permission, r rules.Record, until consent.Time,
) bool {
	reference := e.Event.Evidence.Reference
	inBatch := a.inBatch(e.Subject).firstUse(referenceUse{event.Granted, p.Name, reference}, until)
	return inBatch != 0 || r.MayHaveSubmitted(p.ID, reference, until)
}

// submittedUnderFormerName returns the time, up to until, of a consent with e's reference under a
// former name of p, or zero.
func (a *amender) submittedUnderFormerName(
	ctx context.Context, e *event.SubjectEvent, p *policy.Permission, r rules.Record,
	until consent.Time,
) consent.Time {
	reference := e.Event.Evidence.Reference
	for _, former := range p.Former {
		if a.isSignal || !r.MayHaveSubmitted(former.ID, reference, until) {
			continue
		}

		// The history rules out a collision of hashes, unless it is erased or can't be read.
		hashedUntil := until
		if history := a.referencesOf(ctx, e.Subject); history != nil {
			_, name := a.target.tenant.Names.Name(former.ID)
			use := referenceUse{event.Granted, name, reference}
			if at := history.firstUse(use, until); at != 0 {
				return at
			}
			hashedUntil = min(until, r.LastErasure())
		}
		if at := r.SubmittedAt(former.ID, reference, hashedUntil); at != 0 {
			return at
		}
	}
	return 0
}

// blockedUnderFormerName returns the time of p's latest blocking event if that applies only through
// a former name, and otherwise zero.
func (a *amender) blockedUnderFormerName(p *policy.Permission, r rules.Record) consent.Time {
	names := a.target.tenant.Names
	if at := r.BlockedAt(p, names); at > r.BlockedAt(&policy.Permission{ID: p.ID}, names) {
		return at
	}
	return 0
}

// stampIfEnded stamps a confirmation or a revocation whose reference was used before a blocking
// event. The fold then dates it by that first use.
func (a *amender) stampIfEnded(
	ctx context.Context, e *event.SubjectEvent, r rules.Record, mayLag bool,
) (doubts []doubt) {
	ev, t := &e.Event, a.target
	if a.isSignal { // package adsignal dates its revocations
		return nil
	}
	before := ev.OccurredAt - 1
	inBatch := a.inBatch(e.Subject)

	for _, use := range usesOf(ev) {
		// Most confirmations follow no blocking event, and need no history.
		var until consent.Time
		if p := t.tenant.Policy.Permission(use.permission); p != nil {
			if until = min(a.endedAt(e.Subject, p, r, before, mayLag), before); until == 0 {
				continue
			}
		}

		history := a.referencesOf(ctx, e.Subject)
		if history == nil || mayLag {
			ev.Stamped = true
			return nil
		}
		if until == 0 {
			until = max(history.lastBlocking(before), inBatch.lastBlocking(before))
		}
		if history.firstUse(use, until) != 0 || inBatch.firstUse(use, until) != 0 {
			ev.Stamped = true
			doubts = append(doubts, doubt{permission: use.permission, cause: isEndedReplay})
		}
	}
	return doubts
}

// referencesOf returns the references in the histories of a person's ids, or nil if they can't be
// read. It reads each person once.
func (a *amender) referencesOf(ctx context.Context, subject string) *referenceHistory {
	person := a.people.of(subject)
	history, isRead := a.references[person]
	if isRead {
		return history
	}

	ids := []string{subject}
	if group := a.people[subject]; group != nil {
		ids = group.ids
	}
	history = a.target.readReferences(ctx, ids)
	if a.references == nil {
		a.references = map[string]*referenceHistory{}
	}
	a.references[person] = history
	return history
}

// hasOptedOut reports whether a new consent to p would override an opt-out.
func (a *amender) hasOptedOut(subject string, p *policy.Permission, r rules.Record) bool {
	now := a.target.now
	if a.inBatch(subject).blockedAt(p.Name, now) != 0 {
		return true
	}

	var decider rules.BatchDecider
	decider.Reset(p, rules.Question{})
	if decider.OptedOutAt(r, rules.Interval{Earliest: now, Latest: now}) == 0 {
		return false
	}

	// A later consent has already overridden the opt-out.
	answer := rules.Decide(p, r, rules.Question{}, now)
	return !answer.Allowed || answer.Basis != consent.BasisConsent
}

// renewIfRetracted moves a blocking event by a millisecond if it equals a retracted event.
func (a *amender) renewIfRetracted(ctx context.Context, e *event.SubjectEvent, r rules.Record) {
	if e.Event.OccurredAt > r.Newest() { // retracted events count, too
		return
	}

	history, isRead := a.retracted[e.Subject]
	if !isRead {
		history = a.target.shared.histories.readIfRetracted(ctx, a.target.tenant, e.Subject)
		if a.retracted == nil {
			a.retracted = map[string]*retractedHistory{}
		}
		a.retracted[e.Subject] = history
	}
	if history != nil {
		history.renew(&e.Event, a.target.now)
	}
}

// inBatch returns the references of a person's events in the write, which no record includes yet. A
// sync may send a consent, its withdrawal and its replay at once.
func (a *amender) inBatch(subject string) referenceHistory {
	if history := a.batch[a.people.of(subject)]; history != nil {
		return *history
	}
	return referenceHistory{}
}

// findFirstAttempt is for an amended write that failed with consent.ErrRequestReused. If it is a
// retry, this returns the first attempt's result, and gives w that attempt's events.
//
// The state machine recognizes a retry by the hash of its events. But the first attempt may have
// been amended from an older record, or by a release that amends nothing. So this tries each form
// that it may have had. plain has the events before the amendment, and sent before any change.
// None of these forms is written as new, because the request id stays taken.
func (t *writeTenant) findFirstAttempt(
	ctx context.Context, w *backend.Write, plain, sent []event.SubjectEvent,
) (result backend.WriteResult, err error) {
	err = consent.ErrRequestReused
	forms := [...][]event.SubjectEvent{t.asRecorded(ctx, w.Events, plain), plain, sent}
	for _, form := range forms {
		if errors.Is(err, consent.ErrRequestReused) && !reflect.DeepEqual(form, w.Events) {
			w.Events = form
			result, err = t.shared.Records.Write(ctx, *w)
		}
	}
	return result, err
}

// asRecorded returns the amended events, but takes back each amendment of an event that is already
// recorded without it. In a write for many people, only some may have opted out since.
func (t *writeTenant) asRecorded(
	ctx context.Context, amended, plain []event.SubjectEvent,
) []event.SubjectEvent {
	type identity struct {
		id        event.ID
		isStamped bool
	}
	identify := func(e *event.Event) identity { return identity{e.ID(), e.Stamped} }

	events := slices.Clone(amended)
	recorded := map[string]map[identity]bool{} // by subject
	for i := range events {
		subject := events[i].Subject
		changed, unchanged := identify(&amended[i].Event), identify(&plain[i].Event)
		if changed == unchanged {
			continue
		}

		// If the history can't be read, the amendment stays, and the caller tries other forms.
		if recorded[subject] == nil {
			recorded[subject] = map[identity]bool{}
			_ = t.shared.histories.eachEvent(ctx, t.tenant, subject, backend.HistoryPage{},
				func(e *backend.RecordedEvent) { recorded[subject][identify(&e.Event)] = true })
		}
		if recorded[subject][unchanged] && !recorded[subject][changed] {
			events[i] = plain[i]
		}
	}
	return events
}
