package consent

import (
	"cmp"
	"reflect"
	"slices"
)

// The reference's rules for the proofs, revocations and facts that are replayed.

// refProofTime returns the time of the first proof that an event replays, or its own.
func refProofTime(p *Permission, e Event, history []Event) Time {
	at := e.OccurredAt
	if e.Kind != EvidenceAdded || !e.lacksTime() {
		return at
	}

	for _, other := range history {
		a, b := e.Evidence, other.Evidence
		a.NoticeVersion = b.NoticeVersion
		isSame := a == b || a.Reference != "" && a.Reference == b.Reference
		isOfSameGrant := other.GrantAt == e.GrantAt && slices.Contains(other.Scope.Permissions, p.Name)
		if other.Kind == EvidenceAdded && isSame && isOfSameGrant {
			at = min(at, other.OccurredAt)
		}

		hasItsReference := a.Reference != "" && a.Reference == b.Reference &&
			(other.Kind == Granted || other.Kind == EvidenceAdded)
		if e.GrantAt == 0 && hasItsReference && slices.Contains(other.Scope.Permissions, p.Name) {
			at = min(at, other.OccurredAt)
		}
	}
	return at
}

// refRevocationWords returns what the source of a revocation without time and reference has said
// about it before, the newest first, back to the first event that is about all of it.
func refRevocationWords(index int, history []Event) (words []int) {
	e := history[index]
	if e.Kind == AttributesSet || e.Evidence.Reference != "" || !e.lacksTime() {
		return nil
	}

	order := inOrder(history)
	for _, i := range slices.Backward(order[:slices.Index(order, index)]) {
		said := history[i]
		isBare := said.Kind != e.Kind || said.Evidence.Reference == ""
		if !isBare || said.Evidence.Source != e.Evidence.Source || !e.overlaps(&said) {
			continue
		}
		if words = append(words, i); said.includes(&e) {
			break
		}
	}
	return words
}

// refRevocationTime returns the time from which all of a revocation without a reference applies.
func refRevocationTime(index int, history []Event) Time {
	at := history[index].OccurredAt
	for _, i := range refRevocationWords(index, history) {
		if history[i].Kind == history[index].Kind {
			at = min(at, refRevocationTime(i, history))
		}
	}
	return at
}

// refRenewals returns a revocation for each part of a replayed revocation that its source has
// blocked since.
func refRenewals(index int, history []Event) (steps []refStep) {
	e, words := history[index], refRevocationWords(index, history)
	since := refRevocationTime(index, history)

	for n, i := range words {
		blocking := history[i]
		if blocking.Kind == e.Kind || blocking.OccurredAt < since || since == e.OccurredAt {
			continue
		}

		part := e
		for _, later := range words[:n] {
			if history[later].Kind == e.Kind && history[later].overlaps(&blocking) {
				part.OccurredAt = history[later].OccurredAt
			}
		}
		if e.Kind == ObjectionLifted {
			part.Objection = cmp.Or(blocking.Objection, e.Objection)
		}

		var isNamed bool
		if part.Scope, isNamed = commonScope(&e, &blocking); isNamed {
			steps = append(steps, refStep{part, e.OccurredAt, false})
		}
	}
	return steps
}

// refFact is one field of Attributes, as a source has sent it.
type refFact struct {
	field, source, reference string
	permissions              []string
	value                    any
	isReplayed               bool
}

// news returns the facts of an event without those that are ignored as old.
func (f *refFacts) news(e Event) Attributes {
	for field, value := range reflect.ValueOf(&e.Attributes).Elem().Fields() {
		if value.IsZero() {
			continue
		}
		fact := refFact{
			field: field.Name, source: e.Evidence.Source, reference: e.Evidence.Reference,
			permissions: e.Scope.Permissions, value: reflect.Indirect(value).Interface(),
		}
		last := f.lastSaid(fact)
		fact.isReplayed = e.lacksTime() && last == fact.value && (e.Verbatim || fact.onlyAllows())
		f.said = append(f.said, fact)

		isOld := fact.isReplayed || e.Verbatim && f.isOutdated(fact, last != nil)
		if isOld && !f.isLimitedBy(fact) {
			value.SetZero()
		}
	}
	return e.Attributes
}

// lastSaid returns the value that a fact's source has sent last, or nil.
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
	return fact.value == RelationshipCustomer || fact.value == true && fact.field != "Business"
}

// isLimitedBy reports whether a fact takes permissions away.
func (f *refFacts) isLimitedBy(fact refFact) bool {
	switch fact.field {
	case "Business", "Country", "LastSale":
		return false
	case "BirthDate":
		born, _ := fact.value.(Date)
		return f.current(fact.field) == nil || dateValue(&born) > dateValue(&f.birth)
	default:
		return !fact.onlyAllows()
	}
}

// isOutdated reports whether a fact is an earlier sale, or may replay an erased fact against a
// newer value.
func (f *refFacts) isOutdated(fact refFact, isHeard bool) bool {
	if day, _ := fact.value.(Date); fact.field == "LastSale" {
		return day != Date{} && !f.saleUndated && refBirthday(day, 0)+genDay <= f.lastSale
	}
	now := f.current(fact.field)
	return !isHeard && f.times["erased"] != 0 && now != nil && now != fact.value
}

// current returns the value of a field other than the country and the sale, or nil.
func (f *refFacts) current(field string) any {
	answer, isKnown := f.answers[map[string]string{
		"GuardianAuthorised": "guardian", "AddressFromSale": "sale", "OptOutNoticeGiven": "opt-out",
		"ContractActive": "contract", "Business": "business",
	}[field]]

	switch {
	case isKnown:
		return answer
	case field == "BirthDate" && f.birth != Date{} && f.cleared == 0:
		return f.birth
	case field == "Relationship":
		return map[string]any{
			"none": RelationshipNone, "customer": RelationshipCustomer,
			"former customer": RelationshipFormerCustomer,
		}[f.relationship]
	default:
		return nil
	}
}
