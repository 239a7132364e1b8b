package consent

// attributeField is one field of Attributes. Each field is a statement of its own: see
// fold_statements.go.
type attributeField uint8

// The fields. The first five are in the order of Attributes.answers. Stored hashes have these
// numbers, so they never change.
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

// fields returns the fields with a value.
func (a *Attributes) fields() (set attributeFields) {
	for field := range attributeFieldCount {
		if a.value(field) != 0 {
			set.add(field)
		}
	}
	return set
}

// value returns a field's value as a number, or zero for none. A later day is a higher number.
func (a *Attributes) value(field attributeField) int {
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
		return answerValue(*a.answers()[field])
	}
}

// dateValue is Attributes.value for a date. It adds 1, so that the zero Date differs from none.
func dateValue(d *Date) int {
	if d == nil {
		return 0
	}
	return 1 + int(d.Year)<<16 + int(d.Month)<<8 + int(d.Day)
}

// countryValue is Attributes.value for a country. It adds 1, so that "" differs from none.
func countryValue(code *string) int {
	if code == nil {
		return 0
	}
	var letters [2]byte
	copy(letters[:], *code)
	return 1 + int(letters[0])<<8 + int(letters[1])
}

// The values of a yes-or-no answer.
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

// omit removes some fields.
func (a *Attributes) omit(fields attributeFields) {
	for field := range fields.each {
		switch field {
		case fieldRelationship:
			a.Relationship = RelationshipUnknown
		case fieldBirthDate:
			a.BirthDate = nil
		case fieldLastSale:
			a.LastSale = nil
		case fieldCountry:
			a.Country = nil
		default:
			*a.answers()[field] = nil
		}
	}
}

// onlyAllows reports whether a field's value can't take a permission away. That is true of a
// customer, and of "yes" in the fields before fieldBusiness. It is never true of a country or of a
// business, because the law for them may be stricter.
func (a *Attributes) onlyAllows(field attributeField) bool {
	if field == fieldRelationship {
		return a.Relationship == RelationshipCustomer
	}
	return field < fieldBusiness && a.value(field) == valueTrue
}

// limits reports whether a field's value can only take permissions away, given the record's
// attributes.
func (a *Attributes) limits(field attributeField, recorded *Attributes) bool {
	switch field {
	case fieldBirthDate:
		// Born later means younger, and an unknown birth date means an adult.
		return a.value(field) > recorded.value(field)
	case fieldBusiness, fieldCountry, fieldLastSale:
		// Another value of these fields may allow more.
		return false
	default:
		return !a.onlyAllows(field)
	}
}

// mayOmit reports whether the fold may take a field for a replay. An event that isn't Verbatim is
// from an earlier release, which has removed the replays on arrival. The remaining fields are taken
// as new, except for a value that only allows: a mistake about that value would allow too much.
func (e *Event) mayOmit(field attributeField) bool {
	return e.Verbatim || e.Attributes.onlyAllows(field)
}

// attributeKeys returns the keys under which the event's attributes may be replayed. Only a new
// reference makes an attribute new, so an attribute with a reference is also replayed by one
// without any.
func (e *Event) attributeKeys() (keys []lookupKey) {
	for field := range e.Attributes.fields().each {
		keys = append(keys, e.attributeKey(field, ""))
		if e.Evidence.Reference != "" {
			keys = append(keys, e.attributeKey(field, e.Evidence.Reference))
		}
	}
	return keys
}

// omitOldAttributes removes the attributes from an event that aren't new. Support corrects Anna's
// birth date on Monday, and the CRM's old date must not return with the next nightly list.
// omitOldAttributes reports whether the record has another value for one of the omitted attributes.
func (f *foldState) omitOldAttributes(event *Event, replay *attributeReplay) (isSuperseded bool) {
	recorded := f.record.currentAttributes()
	sent := &event.Attributes

	var old attributeFields
	for field := range sent.fields().each {
		if f.isOldAttribute(event, field, replay, &recorded) {
			old.add(field)
			isSuperseded = isSuperseded || recorded.value(field) != sent.value(field)
		}
	}

	sent.omit(old)
	return isSuperseded
}

// isOldAttribute reports whether one field of an event without a time is ignored as old.
func (f *foldState) isOldAttribute(
	event *Event, field attributeField, replay *attributeReplay, recorded *Attributes,
) bool {
	sent := &event.Attributes
	overwrites := recorded.value(field) != 0 && recorded.value(field) != sent.value(field)

	switch {
	case sent.limits(field, recorded):
		// An attribute that takes permissions away always applies.
		return false
	case replay.replayed.has(field):
		// The source only replays its last value. But a contract that was taken for an erased one
		// applies together with a new sale.
		wasDropped := field == fieldContract && recorded.value(field) == 0 && f.mayBeErased(field)
		isNewSale := !replay.replayed.has(fieldLastSale) && f.hasSaleSinceErasure(event)
		return !wasDropped || !isNewSale
	case !overwrites:
		// The remaining cases protect another value in the record, and there is none.
		return false
	case replay.weak.has(field):
		// The value was retracted later, so it may fill a gap, but replaces no other value.
		return true
	case !event.Verbatim:
		// An earlier release has decided the remaining cases on arrival: see mayOmit.
		return false
	case replay.unnamed.has(field) && f.mayBeErased(field):
		// The source seems never to have sent the field, but an erasure may have removed that
		// event.
		return !f.hasSaleSinceErasure(event)
	default:
		// The value is new from its source, and replaces the recorded value. Only for sales does
		// the latest day apply, instead of the latest event.
		return field == fieldLastSale && f.hasLaterSale(sent, recorded)
	}
}

// mayBeErased reports whether an attribute is taken for the replay of an erased event, of which no
// trace is left. A retracted erasure has removed its events too.
func (f *foldState) mayBeErased(field attributeField) bool {
	erasedAt := max(f.record.ErasedAt(), f.record.subjectTime(erasureRetracted))
	switch {
	case erasedAt == 0:
		return false
	case field == fieldCountry:
		// The country may be new, and its law may be stricter.
		return false
	case field == fieldLastSale:
		// The latest sale applies anyway.
		return false
	default:
		return true
	}
}

// hasLaterSale reports whether the record has a later sale, which applies whichever source spoke
// last. A stated day replaces a day that was only assumed. The zero Date has the lowest value,
// but is no earlier sale: it asks to remove the day.
func (f *foldState) hasLaterSale(sent, recorded *Attributes) bool {
	isAssumed := Time(f.record.fact(factLastSale, 0))&saleDayBits == saleDayAssumed
	isRemoval := *sent.LastSale == Date{}
	return !isAssumed && !isRemoval && sent.value(fieldLastSale) < recorded.value(fieldLastSale)
}
