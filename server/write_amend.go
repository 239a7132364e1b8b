package server

import (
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

	batch     batchIndex
	retracted map[string]*retractedHistory // by subject
	buf       rules.Buffer
}

// amendment is the result of amending a write's events.
type amendment struct {
	events []event.SubjectEvent
	// doubts lists the consents that may turn out to be ignored: see ignoredConsents.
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

	a.batch = indexBatch(events)
	for i := range result.events {
		e := &result.events[i]
		if !mayBeAmended(&e.Event) {
			continue
		}

		record, err := t.shared.State.Record(ctx, t.tenant, e.Subject, &a.buf)
		switch {
		case e.Event.IsDenial():
			a.renewIfRetracted(ctx, e, record)
		case e.Event.Kind == event.Granted:
			doubts := a.amendConsent(e, record, mayLag || err != nil)
			for _, d := range doubts {
				d.event = i
				result.doubts = append(result.doubts, d)
			}
		case record.PrecedesErasure(&e.Event):
			// The fold takes no undated event for a new order.
			e.Event.Undated, e.Event.Stamped = true, false
		}
	}
	return result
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
	if ev.OccurredAt == 0 || ev.Kind == event.AttributesSet || isFromSync {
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
func (a *amender) amendConsent(e *event.SubjectEvent, r rules.Record, mayLag bool) []doubt {
	ev, t := &e.Event, a.target
	hasTime := ev.OccurredAt != 0
	lacksEvidence := ev.Evidence.Reference == "" && (!hasTime || ev.Stamped)

	var doubts []doubt
	for _, name := range ev.Scope.Permissions {
		p := t.tenant.Policy.Permission(name)
		if p == nil { // the policy has just changed
			continue
		}

		if a.resendsEnded(e, p, r, mayLag) {
			ev.Stamped = hasTime // the store stamps the others
			doubts = append(doubts, doubt{permission: name, isEnded: true})
		}

		// Without a time, the consent may have waited in a retry loop while the person opted out.
		if (!hasTime || lacksEvidence) && (mayLag || a.hasOptedOut(e.Subject, p, r)) {
			ev.Undated = ev.Undated || !lacksEvidence // the fold ignores the others by itself
			doubts = append(doubts, doubt{permission: name})
		}
	}

	// Dated on arrival, a write that waits for a leader would override the opt-outs that pass it.
	if !hasTime && !ev.Undated && a.generatedAt > r.Newest() {
		ev.OccurredAt, ev.Stamped = a.generatedAt, true
	}
	return doubts
}

// resendsEnded reports whether a consent may repeat the reference of an earlier consent that a
// blocking event has ended. Either may be in the record, or in the same write.
func (a *amender) resendsEnded(
	e *event.SubjectEvent, p *policy.Permission, r rules.Record, mayLag bool,
) bool {
	before := e.Event.Clamped(event.MaxTime).OccurredAt - 1

	var endedAt consent.Time
	switch {
	case a.isSignal:
		endedAt = r.LastErasure()
	case mayLag:
		endedAt = before
	default:
		endedAt = max(r.BlockedAt(p.ID, a.target.tenant.Names),
			a.batch.blockedAt(e.Subject, p.Name, before))
	}
	until := min(endedAt, before)

	reference := e.Event.Evidence.Reference
	firstInBatch := a.batch.submittedAt[submission{e.Subject, p.Name, reference}]
	isInBatch := firstInBatch != 0 && firstInBatch <= until
	return isInBatch || r.MayHaveSubmitted(p.ID, reference, until)
}

// hasOptedOut reports whether a new consent to p would override an opt-out.
func (a *amender) hasOptedOut(subject string, p *policy.Permission, r rules.Record) bool {
	now := a.target.now
	if a.batch.blockedAt(subject, p.Name, now) != 0 {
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

// submission identifies a subject's consent to one permission on one form.
type submission struct{ subject, permission, reference string }

// batchIndex holds the dated events of a write, which the records don't include yet. A sync may
// send a consent, its withdrawal and its replay at once.
type batchIndex struct {
	submittedAt map[submission]consent.Time // the earliest time of each consent
	blocking    map[string][]*event.Event   // by subject
}

func indexBatch(events []event.SubjectEvent) (index batchIndex) {
	if len(events) < 2 {
		return index
	}

	index = batchIndex{map[submission]consent.Time{}, map[string][]*event.Event{}}
	for i := range events {
		subject, ev := events[i].Subject, &events[i].Event
		switch {
		case ev.OccurredAt == 0:
		case ev.IsDenial() && ev.Kind != event.Undeliverable:
			index.blocking[subject] = append(index.blocking[subject], ev)
		case ev.Kind == event.Granted && ev.Evidence.Reference != "":
			for _, name := range ev.Scope.Permissions {
				key := submission{subject, name, ev.Evidence.Reference}
				if first := index.submittedAt[key]; first == 0 || ev.OccurredAt < first {
					index.submittedAt[key] = ev.OccurredAt
				}
			}
		}
	}
	return index
}

// blockedAt returns the time of the latest blocking event for a permission up to until, or zero.
func (b batchIndex) blockedAt(subject, permission string, until consent.Time) (at consent.Time) {
	for _, ev := range b.blocking[subject] {
		if at < ev.OccurredAt && ev.OccurredAt <= until && ev.Covers(permission) {
			at = ev.OccurredAt
		}
	}
	return at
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
