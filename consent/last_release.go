package consent

import (
	"reflect"
	"slices"
)

// The fold of the last release, for as long as its replicas may be in the cluster. The next release
// deletes this file: see "Correct a rule" in CONTRIBUTING.md. Where the last release only lacks a
// step, that step is skipped if isLastRelease.

func (c *FoldContext) isLastRelease() bool { return c.Rules == SixthRules }

func (r Record) isOfLastRelease() bool { return len(r) > 0 && r.FoldedBy() <= SixthRules }

// saleTimeOfLastRelease is saleTime without the bit for an assumed day.
func saleTimeOfLastRelease(e *Event) Time {
	if e.lacksTime() {
		return (e.OccurredAt - 1) | saleDayUnknown
	}
	return min(max(e.OccurredAt&^saleDayUnknown, MinTime+1), e.OccurredAt)
}

// WithoutRepeated returns attributes that came without a date, less those that only repeat what
// their source said last, although the record has something else by now. So a fact that somebody
// corrected doesn't return with the next nightly list. What takes permissions away stays. before
// has the attributes that the source set earlier, the newest first. Those with a retraction were
// retracted.
//
// Today the fold decides that. The name is released, so it moves to deprecated.go with the gate.
func (e Event) WithoutRepeated(before []Event, r Record, n *Names) Event {
	now, sent := r.Expand(n).Attributes, e.Attributes
	if sale := sent.LastSale; sale != nil && *sale != (Date{}) && now.LastSale != nil &&
		sale.reaches(0, [2]byte{}) < now.LastSale.reaches(0, [2]byte{}) {
		e.Attributes.LastSale = nil // the latest one applies, whoever was last to send it
	}
	for i := range reflect.TypeFor[Attributes]().NumField() {
		of := func(a *Attributes) reflect.Value { return reflect.ValueOf(a).Elem().Field(i) }
		isSame := func(a *Attributes) bool {
			return reflect.DeepEqual(of(&sent).Interface(), of(a).Interface())
		}
		value := of(&sent).Interface()
		last := slices.IndexFunc(before, func(h Event) bool {
			// Without a source, nobody knows who corrected a birth date or a country.
			mayBeOld := h.Retraction != (Retraction{}) ||
				e.Evidence.Source == "" && (value == any(sent.BirthDate) || value == any(sent.Country))
			return !of(&h.Attributes).IsZero() && (!mayBeOld || isSame(&h.Attributes))
		})
		// An erasure has removed what was said before. A country's law may be stricter.
		mayBeErased := last < 0 && r.ErasedAt() != 0 && value != any(sent.Country) &&
			!of(&sent).IsZero() && !of(&now).IsZero()
		if !mayBeErased && (last < 0 || !isSame(&before[last].Attributes)) || isSame(&now) {
			continue
		}
		limits := false
		switch value := value.(type) {
		case *bool: // a law may allow more for firms, or for others
			limits = !*value && value != sent.Business
		case *Date: // born later means younger, and an unknown birth date means an adult
			limits = value == sent.BirthDate && (now.BirthDate == nil ||
				value.reaches(adultAge, [2]byte{}) > now.BirthDate.reaches(adultAge, [2]byte{}))
		case Relationship:
			limits = value != RelationshipCustomer
		}
		if !limits {
			of(&e.Attributes).SetZero()
		}
	}
	return e
}

// originOfLastRelease chooses between the origins of a form. A removed one had no flags.
func originOfLastRelease(inHistory, removed origin) origin {
	if removed.at < inHistory.at {
		return origin{at: removed.at}
	}
	return inHistory
}
