package rules

import (
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
)

// LinkedDenials returns the blocking events that a merged record inherited from linked ids, with
// one event (the latest) per kind and scope. own is the id's unmerged record, and t is the tenant.
//
// An erasure of another id is returned without the suppression that follows from it. An objection
// that was lifted later under this id isn't returned.
func (r Record) LinkedDenials(own Record, t *policy.Tenant) (denials []event.Event) {
	erasedAt := r.subjectTime(otherErased)
	if erasedAt != 0 {
		denials = append(denials, event.Event{Kind: event.Erased, OccurredAt: erasedAt})
	}

	for _, word := range r.facts() {
		switch kind, id, at := factOf(word); {
		case !kind.isSharedAcrossIDs(), at <= own.fact(kind, id), kind == factErased:
			// Skip facts that weren't inherited. That includes factErased, because another id's
			// erasure is stored as otherErased.
		case kind == factSuppressed && consent.Time(at) == erasedAt:
			// Skip the suppression, because the erasure implies it.
		case factEvents[kind] == event.Objected &&
			r.isLiftedWholly(MarkKind(kind), id, consent.Time(at), t):
			// Skip an objection that was fully lifted.
		default:
			over, name := t.Names.Name(id)
			mark := MarkDetails{MarkKind(kind), over, name, consent.Time(at)}
			denials = append(denials, mark.Event())
		}
	}

	if refusal, found := r.linkedGuardianRefusal(own, t); found {
		denials = append(denials, refusal)
	}
	return denials
}

// linkedGuardianRefusal returns a guardian's refusal as an event, if the record's refusal differs
// from the refusal in the id's own record.
func (r Record) linkedGuardianRefusal(
	own Record, t *policy.Tenant,
) (refusal event.Event, found bool) {
	words, ownWords := r.guardianRefusal(), own.guardianRefusal()
	if slices.Equal(words, ownWords) {
		return refusal, false
	}

	refusal = event.Event{
		Kind:       event.AttributesSet,
		OccurredAt: r.subjectTime(guardianRefused),
		Attributes: event.Attributes{GuardianAuthorised: new(false)},
	}
	for _, word := range words {
		switch kind, id, _ := factOf(word); {
		case kind == factAttributes:
			// The guardian refused all permissions, which an empty scope expresses.
			refusal.Scope = event.Scope{}
			return refusal, true
		case kind == factAuthorised && !slices.Contains(ownWords, word):
			// Include only refusals that aren't in the id's own record.
			_, name := t.Names.Name(id)
			refusal.Scope.Permissions = append(refusal.Scope.Permissions, name)
		}
	}
	return refusal, true
}

// Event reconstructs the event whose kind, scope and time m records.
func (m MarkDetails) Event() event.Event {
	e := event.Event{Kind: factEvents[m.Kind], Objection: markObjections[m.Kind], OccurredAt: m.At}
	switch m.Over {
	case event.PermissionName:
		e.Scope.Permissions = []string{m.Name}
	case event.PurposeName:
		e.Scope.Purposes = []string{m.Name}
	case event.ChannelName:
		e.Scope.Channels = []string{m.Name}
	}
	return e
}

// markObjections maps objection and revocation marks to their ObjectionKind.
var markObjections = [factKinds]event.ObjectionKind{
	MarkObjectedMarketing:  event.ObjectionMarketing,
	MarkLiftedMarketing:    event.ObjectionMarketing,
	MarkObjectedProcessing: event.ObjectionProcessing,
	MarkLiftedProcessing:   event.ObjectionProcessing,
	MarkObjectedProfiling:  event.ObjectionProfiling,
	MarkLiftedProfiling:    event.ObjectionProfiling,
}
