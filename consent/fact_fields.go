package consent

// factField is one field of Attributes. Each field is a statement of its own: see
// fold_statements.go.
type factField uint8

// The fields. The first five are in the order of Attributes.answers. Stored hashes have these
// numbers, so they never change.
const (
	fieldGuardian factField = iota
	fieldAddressFromSale
	fieldOptOutNotice
	fieldContract
	fieldBusiness
	fieldRelationship
	fieldBirthDate
	fieldCountry
	fieldLastSale
	factFieldCount
)

// factFields is a set of fields.
type factFields uint16

func (s factFields) has(field factField) bool { return s>>field&1 != 0 }

func (s *factFields) add(field factField) { *s |= 1 << field }

// each iterates over the fields in the set.
func (s factFields) each(yield func(factField) bool) {
	for field := range factFieldCount {
		if s.has(field) && !yield(field) {
			return
		}
	}
}

// fields returns the fields with a value.
func (a *Attributes) fields() (set factFields) {
	for field := range factFieldCount {
		if a.value(field) != 0 {
			set.add(field)
		}
	}
	return set
}

// value returns a field's value as a number, or zero for none. A later day is a higher number.
func (a *Attributes) value(field factField) int {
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
func (a *Attributes) omit(fields factFields) {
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
func (a *Attributes) onlyAllows(field factField) bool {
	if field == fieldRelationship {
		return a.Relationship == RelationshipCustomer
	}
	return field < fieldBusiness && a.value(field) == valueTrue
}

// limits reports whether a field's value can only take permissions away, given the record's facts.
func (a *Attributes) limits(field factField, recorded *Attributes) bool {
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

// mayOmit reports whether the fold may take a field for a repeat. An event that isn't Verbatim is
// from an earlier release, which has removed the repeats on arrival. The remaining fields are taken
// for news, except for a value that only allows: a mistake about that value would allow too much.
func (e *Event) mayOmit(field factField) bool {
	return e.Verbatim || e.Attributes.onlyAllows(field)
}

// attributeKeys returns the keys under which the event's facts may be sent again. Only a new
// reference makes a fact new, so a fact with a reference is also repeated by one without any.
func (e *Event) attributeKeys() (keys []lookupKey) {
	for field := range e.Attributes.fields().each {
		keys = append(keys, e.attributeKey(field, ""))
		if e.Evidence.Reference != "" {
			keys = append(keys, e.attributeKey(field, e.Evidence.Reference))
		}
	}
	return keys
}

// omitOldFacts removes the facts from an event that are no news. Support corrects Anna's birth date
// on Monday, and the CRM's old date must not return with the next nightly list. omitOldFacts
// reports whether the record has another value for one of the omitted facts.
func (f *foldState) omitOldFacts(event *Event, restated *attributeReplay) (isSuperseded bool) {
	recorded := f.record.currentAttributes()
	sent := &event.Attributes

	var old factFields
	for field := range sent.fields().each {
		if f.isOldFact(event, field, restated, &recorded) {
			old.add(field)
			isSuperseded = isSuperseded || recorded.value(field) != sent.value(field)
		}
	}

	sent.omit(old)
	return isSuperseded
}

// isOldFact reports whether one field of an event without a time is ignored as no news.
func (f *foldState) isOldFact(
	event *Event, field factField, restated *attributeReplay, recorded *Attributes,
) bool {
	sent := &event.Attributes
	overwrites := recorded.value(field) != 0 && recorded.value(field) != sent.value(field)

	switch {
	case sent.limits(field, recorded):
		// A fact that takes permissions away always applies.
		return false
	case restated.repeated.has(field):
		// The source only repeats its last value. But a contract that was taken for an erased one
		// applies together with a new sale.
		wasDropped := field == fieldContract && recorded.value(field) == 0 && f.mayBeErased(field)
		isNewSale := !restated.repeated.has(fieldLastSale) && f.hasSaleSinceErasure(event)
		return !wasDropped || !isNewSale
	case !overwrites:
		// The remaining cases protect another value in the record, and there is none.
		return false
	case restated.weak.has(field):
		// The value was retracted later, so it may fill a gap, but replaces no other value.
		return true
	case !event.Verbatim:
		// An earlier release has decided the remaining cases on arrival: see mayOmit.
		return false
	case restated.unheard.has(field) && f.mayBeErased(field):
		// The source seems never to have sent the field, but an erasure may have removed that
		// event.
		return !f.hasSaleSinceErasure(event)
	default:
		// The value is news from its source, and replaces the recorded value. Only for sales does
		// the latest day apply, instead of the latest event.
		return field == fieldLastSale && f.hasLaterSale(sent, recorded)
	}
}

// mayBeErased reports whether a fact is taken for the repeat of an erased event, of which no trace
// is left. A retracted erasure has removed its events too.
func (f *foldState) mayBeErased(field factField) bool {
	erasedAt := max(f.record.ErasedAt(), f.record.subjectTime(erasureRetracted))
	switch {
	case erasedAt == 0:
		return false
	case field == fieldCountry:
		// The country may be news, and its law may be stricter.
		return false
	case field == fieldLastSale:
		// The latest sale applies anyway.
		return false
	default:
		return true
	}
}

// hasLaterSale reports whether the record has a later sale, which applies whichever source spoke
// last. A day that was only assumed gives way to a stated day. The zero Date has the lowest value,
// but is no earlier sale: it asks to remove the day.
func (f *foldState) hasLaterSale(sent, recorded *Attributes) bool {
	isAssumed := Time(f.record.fact(factLastSale, 0))&saleDayBits == saleDayAssumed
	isRemoval := *sent.LastSale == Date{}
	return !isAssumed && !isRemoval && sent.value(fieldLastSale) < recorded.value(fieldLastSale)
}
