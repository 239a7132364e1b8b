package rules

import "github.com/consentd/consentd/internal/rules/event"

// attributeField identifies a field of event.Attributes. Replays are detected separately for each
// field (see fold_replay_dating.go).
type attributeField uint8

// The first five fields match the order of Attributes.Answers. These values are inputs to stored
// hashes, and must never change.
const (
	fieldGuardian attributeField = iota
	fieldAddressFromSale
	fieldOptOutNotice
	fieldContract
	fieldBusiness
	fieldRelationship
	fieldBirthDate
	fieldCountry
	fieldLastSale
	attributeFieldCount
)

// attributeFields is a set of fields.
type attributeFields uint16

func (s attributeFields) has(field attributeField) bool { return s>>field&1 != 0 }

func (s *attributeFields) add(field attributeField) { *s |= 1 << field }

// each iterates over the fields in the set.
func (s attributeFields) each(yield func(attributeField) bool) {
	for field := range attributeFieldCount {
		if s.has(field) && !yield(field) {
			return
		}
	}
}

// presentFields returns the set of fields that are present in a.
func presentFields(a *event.Attributes) (set attributeFields) {
	for field := range attributeFieldCount {
		if fieldValue(a, field) != 0 {
			set.add(field)
		}
	}
	return set
}

// fieldValue returns a field's value as an integer, or zero if it is unset. Dates keep their order.
func fieldValue(a *event.Attributes, field attributeField) int {
	switch field {
	case fieldRelationship:
		return int(a.Relationship)
	case fieldBirthDate:
		return dateValue(a.BirthDate)
	case fieldLastSale:
		return dateValue(a.LastSale)
	case fieldCountry:
		return countryValue(a.Country)
	default:
		return answerValue(*a.Answers()[field])
	}
}

// dateValue encodes a date for fieldValue. It adds 1 to distinguish the zero Date from nil.
func dateValue(d *event.Date) int {
	if d == nil {
		return 0
	}
	return 1 + int(d.Year)<<16 + int(d.Month)<<8 + int(d.Day)
}

// countryValue encodes a country for fieldValue. It adds 1 to distinguish "" from nil.
func countryValue(code *string) int {
	if code == nil {
		return 0
	}
	var letters [2]byte
	copy(letters[:], *code)
	return 1 + int(letters[0])<<8 + int(letters[1])
}

// The encoded values of a boolean attribute.
const valueFalse, valueTrue = 1, 2

func answerValue(answer *bool) int {
	switch {
	case answer == nil:
		return 0
	case *answer:
		return valueTrue
	default:
		return valueFalse
	}
}

// omitFields unsets the given fields.
func omitFields(a *event.Attributes, fields attributeFields) {
	for field := range fields.each {
		switch field {
		case fieldRelationship:
			a.Relationship = event.RelationshipUnknown
		case fieldBirthDate:
			a.BirthDate = nil
		case fieldLastSale:
			a.LastSale = nil
		case fieldCountry:
			a.Country = nil
		default:
			*a.Answers()[field] = nil
		}
	}
}

// onlyAllows reports whether a field's value can never remove a permission. This holds for
// RelationshipCustomer, and for true in the boolean fields before fieldBusiness. It never holds for
// Country or Business, because either may select a stricter law.
func onlyAllows(a *event.Attributes, field attributeField) bool {
	if field == fieldRelationship {
		return a.Relationship == event.RelationshipCustomer
	}
	return field < fieldBusiness && fieldValue(a, field) == valueTrue
}

// onlyLimits reports whether a field's value can only take permissions away, given the record's
// attributes.
func onlyLimits(a *event.Attributes, field attributeField, recorded *event.Attributes) bool {
	switch field {
	case fieldBirthDate:
		// A later birth date is more restrictive. An unknown birth date is treated as an adult's.
		return fieldValue(a, field) > fieldValue(recorded, field)
	case fieldBusiness, fieldCountry, fieldLastSale:
		// A new value in one of these fields may add permissions.
		return false
	default:
		return !onlyAllows(a, field)
	}
}

// mayOmit reports whether the fold may discard a field as a replay. Events without Verbatim come
// from an earlier release, which stripped replayed fields on arrival, so their fields are treated
// as new. Values that can only add permissions are checked anyway, because a missed replay would
// fail open.
func mayOmit(e *event.Event, field attributeField) bool {
	return e.Verbatim || onlyAllows(&e.Attributes, field)
}
