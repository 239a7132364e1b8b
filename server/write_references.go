package server

import (
	"context"
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
)

// This file indexes the references and the blocking events of a person, so that the amender can
// tell whether a reference was used before an opt-out.

// referenceUse identifies the events that the fold takes for replays of each other.
type referenceUse struct {
	kind       event.Kind
	permission string // empty for a revocation
	reference  string
}

// isKnownByReference reports whether e is a confirmation or a revocation with a reference. The end
// of a bounce doesn't count, because it overrides nobody's choice.
func isKnownByReference(e *event.Event) bool {
	isRevocation := e.Kind.Lifts() && e.Kind != event.Deliverable
	return (isRevocation || e.Kind == event.Confirmed) && e.Evidence.Reference != ""
}

// usesOf returns the uses of the reference of a consent, a confirmation or a revocation.
func usesOf(e *event.Event) (uses []referenceUse) {
	if e.Kind.Lifts() {
		return []referenceUse{{e.Kind, "", e.Evidence.Reference}}
	}
	for _, name := range e.Scope.Permissions {
		uses = append(uses, referenceUse{e.Kind, name, e.Evidence.Reference})
	}
	return uses
}

// referenceHistory indexes dated events of one person.
type referenceHistory struct {
	usedAt   map[referenceUse]consent.Time // the earliest time of each use
	blocking []*event.Event
}

func (h *referenceHistory) add(e *event.Event) {
	isSubmission := e.Kind == event.Granted && e.Evidence.Reference != ""
	switch {
	case e.OccurredAt == 0:
	case e.IsDenial() && e.Kind != event.Undeliverable:
		h.blocking = append(h.blocking, e)
	case isSubmission, isKnownByReference(e):
		if h.usedAt == nil {
			h.usedAt = map[referenceUse]consent.Time{}
		}
		for _, use := range usesOf(e) {
			if first := h.usedAt[use]; first == 0 || e.OccurredAt < first {
				h.usedAt[use] = e.OccurredAt
			}
		}
	}
}

// firstUse returns the earliest time of a use, or zero if there is none up to until.
func (h referenceHistory) firstUse(use referenceUse, until consent.Time) consent.Time {
	if at := h.usedAt[use]; at <= until {
		return at
	}
	return 0
}

// lastBlocking returns the time of the latest blocking event up to until, or zero.
func (h referenceHistory) lastBlocking(until consent.Time) (at consent.Time) {
	for _, e := range h.blocking {
		if e.OccurredAt <= until {
			at = max(at, e.OccurredAt)
		}
	}
	return at
}

// blockedAt is like lastBlocking, but for the events that cover a permission.
func (h referenceHistory) blockedAt(permission string, until consent.Time) (at consent.Time) {
	for _, e := range h.blocking {
		if at < e.OccurredAt && e.OccurredAt <= until && e.Covers(permission) {
			at = e.OccurredAt
		}
	}
	return at
}

// readReferences indexes the histories of the ids and their linked ids. It returns nil if one of
// them can't be read.
func (t *writeTenant) readReferences(ctx context.Context, ids []string) *referenceHistory {
	everything := func() func(*event.Event) bool { return func(*event.Event) bool { return true } }

	history := new(referenceHistory)
	for _, id := range ids {
		person, err := t.shared.Records.PersonEvents(ctx, t.tenant, id, everything)
		if err != nil || person.LacksLinked {
			return nil
		}
		for _, recorded := range slices.Concat(person.IDs...) {
			history.add(&recorded.Event)
		}
	}
	return history
}

// indexBatch indexes the events of a write by person.
func indexBatch(events []event.SubjectEvent, people batchPeople) map[string]*referenceHistory {
	if len(events) < 2 {
		return nil
	}

	index := map[string]*referenceHistory{}
	for i := range events {
		person := people.of(events[i].Subject)
		if index[person] == nil {
			index[person] = new(referenceHistory)
		}
		index[person].add(&events[i].Event)
	}
	return index
}

// linkGroup is a set of ids that a write links. A CRM's first sync of a row links its number with
// the address, and sends the consent under that number.
type linkGroup struct {
	ids []string
	// shared has the blocking events and the references of all ids, once isRead is set.
	shared rules.Record
	isRead bool
}

// batchPeople has the group of each id that a write links.
type batchPeople map[string]*linkGroup

func peopleOf(events []event.SubjectEvent) (people batchPeople) {
	for i := range events {
		for _, linked := range events[i].Linked {
			if people == nil {
				people = batchPeople{}
			}
			people.link(events[i].Subject, linked)
		}
	}
	return people
}

// link joins the groups of two ids. It moves the smaller group, to avoid quadratic time.
func (p batchPeople) link(a, b string) {
	for _, id := range [...]string{a, b} {
		if p[id] == nil {
			p[id] = &linkGroup{ids: []string{id}}
		}
	}

	larger, smaller := p[a], p[b]
	if larger == smaller {
		return
	}
	if len(larger.ids) < len(smaller.ids) {
		larger, smaller = smaller, larger
	}

	larger.ids = append(larger.ids, smaller.ids...)
	for _, id := range smaller.ids {
		p[id] = larger
	}
}

// of returns the id that stands for the subject's group, or the subject if it has none.
func (p batchPeople) of(subject string) string {
	if group := p[subject]; group != nil {
		return group.ids[0]
	}
	return subject
}
