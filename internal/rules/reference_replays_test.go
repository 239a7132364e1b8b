package rules

import (
	"cmp"
	"reflect"
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
)

// This file contains the reference implementation's rules for replayed evidence, revocations and
// attributes.

// refProofTime returns the time of the original evidence if e is a replay, and e.OccurredAt
// otherwise.
func refProofTime(p *policy.Permission, e event.Event, history []event.Event) consent.Time {
	at := e.OccurredAt
	if e.Kind != event.EvidenceAdded || !e.LacksTime() {
		return at
	}

	for _, other := range history {
		a, b := e.Evidence, other.Evidence
		a.NoticeVersion = b.NoticeVersion
		isSame := a == b || a.Reference != "" && a.Reference == b.Reference
		isOfSameGrant := other.GrantAt == e.GrantAt && slices.Contains(other.Scope.Permissions, p.Name)
		if other.Kind == event.EvidenceAdded && isSame && isOfSameGrant {
			at = min(at, other.OccurredAt)
		}

		hasItsReference := a.Reference != "" && a.Reference == b.Reference &&
			(other.Kind == event.Granted || other.Kind == event.EvidenceAdded)
		if e.GrantAt == 0 && hasItsReference && slices.Contains(other.Scope.Permissions, p.Name) {
			at = min(at, other.OccurredAt)
		}
	}
	return at
}

// refRevocationWords returns the indexes of earlier events that have the same source as a
// revocation and overlap its scope, newest first. It stops at the first event that covers the whole
// scope. It returns nil if the revocation has a timestamp or a reference.
func refRevocationWords(index int, history []event.Event) (words []int) {
	e := history[index]
	if e.Kind == event.AttributesSet || e.Evidence.Reference != "" || !e.LacksTime() {
		return nil
	}

	order := inOrder(history)
	for _, i := range slices.Backward(order[:slices.Index(order, index)]) {
		said := history[i]
		isBare := said.Kind != e.Kind || said.Evidence.Reference == ""
		if !isBare || said.Evidence.Source != e.Evidence.Source || !overlaps(&e, &said) {
			continue
		}
		if words = append(words, i); includes(&said, &e) {
			break
		}
	}
	return words
}

// refRevocationTime returns the effective time, for its whole scope, of a revocation that has no
// reference.
func refRevocationTime(index int, history []event.Event) consent.Time {
	at := history[index].OccurredAt
	for _, i := range refRevocationWords(index, history) {
		if history[i].Kind == history[index].Kind {
			at = min(at, refRevocationTime(i, history))
		}
	}
	return at
}

// refRenewals returns a new revocation for each part of a replayed revocation's scope that the same
// source has blocked again since the original.
func refRenewals(index int, history []event.Event) (steps []refStep) {
	e, words := history[index], refRevocationWords(index, history)
	since := refRevocationTime(index, history)

	for n, i := range words {
		blocking := history[i]
		if blocking.Kind == e.Kind || blocking.OccurredAt < since || since == e.OccurredAt {
			continue
		}

		part := e
		for _, later := range words[:n] {
			if history[later].Kind == e.Kind && overlaps(&history[later], &blocking) {
				part.OccurredAt = history[later].OccurredAt
			}
		}
		if e.Kind == event.ObjectionLifted {
			part.Objection = cmp.Or(blocking.Objection, e.Objection)
		}

		var isNamed bool
		if part.Scope, isNamed = commonScope(&e, &blocking); isNamed {
			steps = append(steps, refStep{part, e.OccurredAt, false})
		}
	}
	return steps
}

// refFact is one Attributes field, as sent by one source.
type refFact struct {
	field, source, reference string
	permissions              []string
	value                    any
	isReplayed               bool
}

// news returns the attributes of e, with stale and replayed fields cleared.
func (f *refFacts) news(e event.Event) event.Attributes {
	for field, value := range reflect.ValueOf(&e.Attributes).Elem().Fields() {
		if value.IsZero() {
			continue
		}
		fact := refFact{
			field: field.Name, source: e.Evidence.Source, reference: e.Evidence.Reference,
			permissions: e.Scope.Permissions, value: reflect.Indirect(value).Interface(),
		}
		last := f.lastSaid(fact)
		fact.isReplayed = e.LacksTime() && last == fact.value && (e.Verbatim || fact.onlyAllows())
		f.said = append(f.said, fact)

		isOld := fact.isReplayed || e.Verbatim && f.isOutdated(fact, last != nil)
		if isOld && !f.isLimitedBy(fact) {
			value.SetZero()
		}
	}
	return e.Attributes
}

// lastSaid returns the most recent value that the same source sent for this field, or nil.
func (f *refFacts) lastSaid(fact refFact) any {
	for _, said := range slices.Backward(f.said) {
		isAmbiguous := fact.source == "" && (fact.field == "BirthDate" || fact.field == "Country")
		switch {
		case said.field != fact.field, said.source != fact.source:
		case !slices.Equal(said.permissions, fact.permissions):
		case said.reference != fact.reference && (fact.reference != "" || said.isReplayed):
		case said.value != fact.value && isAmbiguous:
		default:
			return said.value
		}
	}
	return nil
}

func (f *refFacts) saidAfterErasure() []refFact {
	return slices.DeleteFunc(f.said, func(fact refFact) bool {
		return fact.field != "GuardianAuthorised" || !f.hasGuardiansNo
	})
}

func (fact refFact) onlyAllows() bool {
	return fact.value == event.RelationshipCustomer ||
		fact.value == true && fact.field != "Business"
}

// isLimitedBy reports whether a fact takes permissions away.
func (f *refFacts) isLimitedBy(fact refFact) bool {
	switch fact.field {
	case "Business", "Country", "LastSale":
		return false
	case "BirthDate":
		born, _ := fact.value.(event.Date)
		return f.current(fact.field) == nil || dateValue(&born) > dateValue(&f.birth)
	default:
		return !fact.onlyAllows()
	}
}

// isOutdated reports whether fact is a sale older than the recorded sale, or a possible replay of
// an erased attribute that would overwrite a newer value.
func (f *refFacts) isOutdated(fact refFact, isHeard bool) bool {
	if day, _ := fact.value.(event.Date); fact.field == "LastSale" {
		return day != event.Date{} && !f.saleUndated && refBirthday(day, 0)+genDay <= f.lastSale
	}
	now := f.current(fact.field)
	return !isHeard && f.times["erased"] != 0 && now != nil && now != fact.value
}

// current returns the current value of an attribute, or nil if it is unset. Country and LastSale
// aren't supported.
func (f *refFacts) current(field string) any {
	answer, isKnown := f.answers[map[string]string{
		"GuardianAuthorised": "guardian", "AddressFromSale": "sale", "OptOutNoticeGiven": "opt-out",
		"ContractActive": "contract", "Business": "business",
	}[field]]

	switch {
	case isKnown:
		return answer
	case field == "BirthDate" && f.birth != event.Date{} && f.cleared == 0:
		return f.birth
	case field == "Relationship":
		return map[string]any{
			"none": event.RelationshipNone, "customer": event.RelationshipCustomer,
			"former customer": event.RelationshipFormerCustomer,
		}[f.relationship]
	default:
		return nil
	}
}
