package event

// AttributeField identifies a field of Attributes. Replays are detected separately for each field
// (see fold_replay_dating.go).
type AttributeField uint8

// The first five fields match the order of Attributes.answers. These values are inputs to stored
// hashes, and must never change.
const (
	FieldGuardian AttributeField = iota
	fieldAddressFromSale
	fieldOptOutNotice
	FieldContract
	fieldBusiness
	fieldRelationship
	FieldBirthDate
	FieldCountry
	FieldLastSale
	AttributeFieldCount
)

// AttributeFields is a set of fields.
type AttributeFields uint16

func (s AttributeFields) Has(field AttributeField) bool { return s>>field&1 != 0 }

func (s *AttributeFields) Add(field AttributeField) { *s |= 1 << field }

// Each iterates over the fields in the set.
func (s AttributeFields) Each(yield func(AttributeField) bool) {
	for field := range AttributeFieldCount {
		if s.Has(field) && !yield(field) {
			return
		}
	}
}

// Fields returns the set of fields that are present in a.
func (a *Attributes) Fields() (set AttributeFields) {
	for field := range AttributeFieldCount {
		if a.Value(field) != 0 {
			set.Add(field)
		}
	}
	return set
}

// Value returns a field's value as an integer, or zero if it is unset. Dates keep their order.
func (a *Attributes) Value(field AttributeField) int {
	switch field {
	case fieldRelationship:
		return int(a.Relationship)
	case FieldBirthDate:
		return DateValue(a.BirthDate)
	case FieldLastSale:
		return DateValue(a.LastSale)
	case FieldCountry:
		return countryValue(a.Country)
	default:
		return answerValue(*a.Answers()[field])
	}
}

// DateValue encodes a date for Attributes.value. It adds 1 to distinguish the zero Date from nil.
func DateValue(d *Date) int {
	if d == nil {
		return 0
	}
	return 1 + int(d.Year)<<16 + int(d.Month)<<8 + int(d.Day)
}

// countryValue encodes a country for Attributes.value. It adds 1 to distinguish "" from nil.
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

// Omit unsets the given fields.
func (a *Attributes) Omit(fields AttributeFields) {
	for field := range fields.Each {
		switch field {
		case fieldRelationship:
			a.Relationship = RelationshipUnknown
		case FieldBirthDate:
			a.BirthDate = nil
		case FieldLastSale:
			a.LastSale = nil
		case FieldCountry:
			a.Country = nil
		default:
			*a.Answers()[field] = nil
		}
	}
}

// onlyAllows reports whether a field's value can never remove a permission. This holds for
// RelationshipCustomer, and for true in the boolean fields before fieldBusiness. It never holds for
// Country or Business, because either may select a stricter law.
func (a *Attributes) onlyAllows(field AttributeField) bool {
	if field == fieldRelationship {
		return a.Relationship == RelationshipCustomer
	}
	return field < fieldBusiness && a.Value(field) == valueTrue
}

// Limits reports whether a field's value can only take permissions away, given the record's
// attributes.
func (a *Attributes) Limits(field AttributeField, recorded *Attributes) bool {
	switch field {
	case FieldBirthDate:
		// A later birth date is more restrictive. An unknown birth date is treated as an adult's.
		return a.Value(field) > recorded.Value(field)
	case fieldBusiness, FieldCountry, FieldLastSale:
		// A new value in one of these fields may add permissions.
		return false
	default:
		return !a.onlyAllows(field)
	}
}

// MayOmit reports whether the fold may discard a field as a replay. Events without Verbatim come
// from an earlier release, which stripped replayed fields on arrival, so their fields are treated
// as new. Values that can only add permissions are checked anyway, because a missed replay would
// fail open.
func (e *Event) MayOmit(field AttributeField) bool {
	return e.Verbatim || e.Attributes.onlyAllows(field)
}
