package consent

// factField is one field of Attributes. Each is a statement of its own: see fold_statements.go.
type factField uint8

// The fields. The first five are those of Attributes.answers. Stored hashes have these numbers.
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

func dateValue(d *Date) int {
	if d == nil {
		return 0
	}
	return 1 + int(d.Year)<<16 + int(d.Month)<<8 + int(d.Day)
}

func countryValue(code *string) int {
	if code == nil {
		return 0
	}
	var letters [2]byte
	copy(letters[:], *code)
	return 1 + int(letters[0])<<8 + int(letters[1])
}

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

// onlyAllows reports whether a field's value can't take a permission away. A country's law may be
// stricter than another's, and so may the law for businesses.
func (a *Attributes) onlyAllows(field factField) bool {
	if field == fieldRelationship {
		return a.Relationship == RelationshipCustomer
	}
	return field < fieldBusiness && a.value(field) == valueTrue
}

// limits reports whether a field's value takes permissions away, given the record's facts.
func (a *Attributes) limits(field factField, now *Attributes) bool {
	switch field {
	case fieldBirthDate: // born later means younger, and an unknown birth date means an adult
		return a.value(field) > now.value(field)
	case fieldBusiness, fieldCountry, fieldLastSale:
		return false
	default:
		return !a.onlyAllows(field)
	}
}

// mayOmit reports whether the fold may take a field for a repetition. Earlier releases have decided
// that on arrival, and their decision stands unless it may allow too much.
func (e *Event) mayOmit(field factField) bool { return e.Verbatim || e.Attributes.onlyAllows(field) }

// factStatement returns the key of one field, under the event's reference or under none.
func (e *Event) factStatement(field factField, reference string) Event {
	return e.keyed(e.Kind, [2]int64{int64(field), int64(e.Attributes.value(field))}, e.Scope.text(),
		e.Evidence.Source, reference)
}

// factStatements returns the keys under which the event's facts may be sent again.
func (e *Event) factStatements() (keys []Event) {
	for field := range e.Attributes.fields().each {
		keys = append(keys, e.factStatement(field, ""))
		if e.Evidence.Reference != "" {
			keys = append(keys, e.factStatement(field, e.Evidence.Reference))
		}
	}
	return keys
}

// omitOldFacts removes the facts from an event that are no news. So a fact that somebody has
// corrected doesn't return with the next nightly list. A fact that takes permissions away stays.
// omitOldFacts reports whether the record has another value for one of the omitted facts.
func (f *foldState) omitOldFacts(e *Event, said *restatement) (isSuperseded bool) {
	now, sent := f.record.currentAttributes(), &e.Attributes

	var old factFields
	for field := range sent.fields().each {
		differs := now.value(field) != sent.value(field)
		isCorrected := differs && now.value(field) != 0
		overrides := e.Verbatim && isCorrected
		switch {
		case sent.limits(field, &now):
			continue
		case said.repeated.has(field), said.weak.has(field) && isCorrected:
		case overrides && said.unheard.has(field) && f.mayBeErased(field):
		case overrides && field == fieldLastSale && f.hasLaterSale(sent, &now):
		default:
			continue
		}
		old.add(field)
		isSuperseded = isSuperseded || differs
	}

	sent.omit(old)
	return isSuperseded
}

// mayBeErased reports whether the source may have said the same in an event that was erased.
func (f *foldState) mayBeErased(field factField) bool {
	erased := max(f.record.ErasedAt(), f.record.subjectTime(erasureRetracted))
	switch {
	case erased == 0:
		return false
	case field == fieldCountry: // its law may be stricter
		return false
	case field == fieldLastSale: // the latest one applies anyway
		return false
	default:
		return true
	}
}

// hasLaterSale reports whether the record has a later sale, which applies whoever was last to send
// one. A day that was only assumed gives way to a stated one.
func (f *foldState) hasLaterSale(sent, now *Attributes) bool {
	isAssumed := Time(f.record.fact(factLastSale, 0))&saleDayBits == saleDayAssumed
	isRemoval := *sent.LastSale == Date{}
	return !isAssumed && !isRemoval && sent.value(fieldLastSale) < now.value(fieldLastSale)
}
