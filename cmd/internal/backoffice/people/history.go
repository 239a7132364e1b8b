package people

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// entry is an effective event under one of a person's ids.
type entry struct {
	// Event is the form in which the entry is folded. Its time differs from the recorded one if the
	// entry belongs to a reading.
	event.Event
	// recorded has no stamp and no evidence if it was rebuilt from a record's linked denials.
	recorded *consentv1.RecordedEvent
	otherID  string // identifies another id of the person; empty for the subject's own events

	// replayer.add sets these fields.
	span  span
	group string // equal for the blocking events that have the same effect at different times
}

func newEntry(recorded *consentv1.RecordedEvent, otherID string) *entry {
	e := &entry{Event: EventOf(recorded.GetEvent()), recorded: recorded, otherID: otherID}
	e.Recorded.At = timeOf(recorded.GetStamp())
	e.Recorded.Import = recorded.GetImportNumber()
	return e
}

func (e *entry) isElsewhere() bool { return e.otherID != "" }

// isConsentTo reports whether e is a consent by a valid method.
func (e *entry) isConsentTo(permission string) bool {
	return e.Kind == event.Granted && !e.IsDenial() && e.Covers(permission)
}

func (e *entry) confirms(permission string) bool {
	return e.Kind == event.Confirmed && e.Covers(permission)
}

// history holds entries of a person's ids, oldest first.
type history []*entry

// sorted sorts h by time, and returns it.
func (h history) sorted() history {
	slices.SortStableFunc(h, func(a, b *entry) int { return cmp.Compare(a.OccurredAt, b.OccurredAt) })
	return h
}

// until returns the entries up to and including the given time.
func (h history) until(at consent.Time) history {
	n, _ := slices.BinarySearchFunc(h, at, func(e *entry, at consent.Time) int {
		return cmp.Or(cmp.Compare(e.OccurredAt, at), -1)
	})
	return slices.Clip(h[:n])
}

// filter returns a copy of h with only the entries that keep accepts.
func (h history) filter(keep func(*entry) bool) (kept history) {
	for _, e := range h {
		if keep(e) {
			kept = append(kept, e)
		}
	}
	return kept
}

// first returns the oldest entry that matches, or nil.
func (h history) first(matches func(*entry) bool) *entry {
	if i := slices.IndexFunc(h, matches); i >= 0 {
		return h[i]
	}
	return nil
}

// last returns the newest entry that matches, or nil.
func (h history) last(matches func(*entry) bool) *entry {
	for _, e := range slices.Backward(h) {
		if matches(e) {
			return e
		}
	}
	return nil
}

func (h history) events() []event.Event {
	events := make([]event.Event, len(h))
	for i, e := range h {
		events[i] = e.Event
	}
	return events
}

// inHindsight returns the entries up to the given time, plus later attributes that apply
// retroactively, such as a birth date.
func (h history) inHindsight(at consent.Time) history {
	known := h.until(at)
	attributes := h.filter(func(e *entry) bool { return e.Kind == event.AttributesSet })
	for i, ev := range rules.LearnedLater(attributes.events(), at) {
		learned := *attributes[i]
		learned.Event = ev
		known = append(known, &learned)
	}
	return known
}

// fold returns the subject's record, merged with the blocking events of the other ids.
func (h history) fold(names *event.Names) rules.Record {
	c := foldContext(names, nil)
	foldID := func(id string) rules.Record {
		return rules.FoldHistory(h.filter(func(e *entry) bool { return e.otherID == id }).events(), c)
	}

	var others []rules.Record
	isFolded := map[string]bool{}
	for _, e := range h {
		if e.isElsewhere() && !isFolded[e.otherID] {
			others = append(others, foldID(e.otherID))
			isFolded[e.otherID] = true
		}
	}

	tenant := &policy.Tenant{Number: c.Tenant, Names: c.Names}
	return foldID("").WithDenialsOfAll(others, tenant)
}

// withoutRepeats returns h without the blocking events that the next entry repeats. A daily sync
// may have recorded thousands, and a record keeps only the latest.
func (h history) withoutRepeats() (kept history) {
	for i, e := range h {
		isRepeated := i+1 < len(h) && e.group != "" && e.group == h[i+1].group
		if !isRepeated {
			kept = append(kept, e)
		}
	}
	return kept
}

// hasGuardianRefusal reports whether a guardian's latest decision on the permission is a refusal.
//
// Checks report the same reason whether a guardian has refused or just hasn't authorized a child's
// consent. Letters to the person must distinguish the two, because a refusal applies even to
// someone who is old enough to consent.
func (h history) hasGuardianRefusal(permission string) bool {
	latest := h.last(func(e *entry) bool {
		// Another id shares a guardian's refusal, but no authorization.
		isDecision := e.Attributes.GuardianAuthorised != nil && !e.isElsewhere()
		return (isDecision || e.IsGuardianRefusal()) && e.Covers(permission)
	})
	return latest != nil && latest.IsGuardianRefusal()
}

// history returns the id's effective events other than uses and links, together with the events
// that the person's other ids share with it.
func (s *Subject) history() history {
	all := slices.Clone(s.others)
	for _, recorded := range effectiveEvents(s.Events) {
		if e := newEntry(recorded, ""); e.Kind != event.Used && !e.Kind.ChangesLinks() {
			all = append(all, e)
		}
	}
	return all.sorted()
}

// hasLinks reports whether the id is or was linked with others.
func (s *Subject) hasLinks() bool {
	isLink := func(e *consentv1.RecordedEvent) bool {
		return e.GetEvent().GetKind() == consentv1.EventKind_EVENT_KIND_LINKED
	}
	return s.Record.GetLinkedAt() != nil || slices.ContainsFunc(s.Events, isLink)
}

// readOthers loads the events that the person's other ids share with f.Subjects[i]. Linked ids are
// stored as pseudonyms, so only Explain returns their events.
func (t *Tenant) readOthers(ctx context.Context, f *File, i int) error {
	subject := &f.Subjects[i]
	if !subject.hasLinks() && len(f.Subjects) == 1 {
		return nil
	}

	reply, err := t.explain(ctx, &consentv1.ExplainRequest{
		Tenant:       t.Name,
		Subject:      subject.ID,
		AlsoKnownAs:  f.idsExcept(i),
		Consistency:  AtLeast(f.Revision),
		OmitSteps:    true,
		WithOtherIds: true,
	})
	if err != nil && !isWithoutPolicy(err) {
		return err
	}
	if !reply.GetWithOtherIds() {
		subject.others = f.summarizedOthers(i)
		return nil
	}

	subject.others = othersIn(reply)
	subject.reassignedAt = timeOf(reply.GetReassignedAt())
	hasData := func(id *consentv1.OtherID) bool { return !id.GetErased() }
	subject.areOthersErased = len(reply.GetOtherIds()) > 0 &&
		!slices.ContainsFunc(reply.GetOtherIds(), hasData)
	return nil
}

// LastSharedEvent returns the time of the newest event that other shares with id, because the two
// are or were linked. It returns the zero time if there is none.
func (t *Tenant) LastSharedEvent(ctx context.Context, id, other string) (time.Time, error) {
	record, err := Ask(ctx, t.Client, consentv1.NewRecordServiceClient(t.Client.Conn()).GetRecord,
		&consentv1.GetRecordRequest{Tenant: t.Name, Subject: other, Consistency: t.Consistency})
	if err != nil {
		return time.Time{}, err
	}
	subject, err := t.readHistory(ctx, id)
	if err != nil {
		return time.Time{}, err
	}

	last := subject.others.last(func(e *entry) bool { return e.otherID == record.GetPseudonym() })
	if last == nil {
		return time.Time{}, nil
	}
	return last.OccurredAt.Std(), nil
}

// othersIn returns the events of the other ids in a response.
func othersIn(reply *consentv1.ExplainResponse) (others history) {
	for _, id := range reply.GetOtherIds() {
		for _, e := range id.GetEvents() {
			others = append(others, newEntry(&consentv1.RecordedEvent{
				Event:        e.GetEvent(),
				Stamp:        e.GetStamp(),
				Caller:       e.GetCaller(),
				Revision:     e.GetRevision(),
				Position:     e.Position,
				ImportNumber: e.GetImportNumber(),
			}, e.GetPseudonym()))
		}
	}
	return others.sorted()
}

// summarizedOthers replaces readOthers if the server lists no events, as for a very long history.
// A record has only the latest blocking event of each kind and scope under its linked ids.
func (f *File) summarizedOthers(i int) (others history) {
	for n := range f.Subjects {
		subject := &f.Subjects[n]
		for _, mark := range subject.Record.GetLinkedDenials() {
			if mark.GetAt() != nil {
				recorded := &consentv1.RecordedEvent{Event: eventOfMark(mark)}
				others = append(others, newEntry(recorded, "linked with "+subject.ID))
			}
		}
		if n == i {
			continue
		}

		for _, recorded := range effectiveEvents(subject.Events) {
			named := &consentv1.RecordedEvent{Event: withSubject(recorded.GetEvent(), subject.ID)}
			if e := newEntry(named, subject.ID); e.CountsForLinked() || e.Kind.Lifts() {
				others = append(others, e)
			}
		}
	}
	return others.sorted()
}

// LearnedLater returns the events that occurred after the given time, but whose attributes apply
// retroactively. See rules.LearnedLater.
func LearnedLater(
	events []*consentv1.RecordedEvent, at time.Time,
) (learned []*consentv1.RecordedEvent) {
	events = effectiveEvents(events)
	history := make([]event.Event, len(events))
	for i, e := range events {
		history[i] = EventOf(e.GetEvent())
	}

	for i := range rules.LearnedLater(history, consent.TimeOf(at)) {
		learned = append(learned, events[i])
	}
	return learned
}
