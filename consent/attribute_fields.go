package consent

// attributeField identifies a field of Attributes. Replays are detected separately for each field
// (see fold_replay_dating.go).
type attributeField uint8

// The first five fields match the order of Attributes.answers. These values are inputs to stored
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

// fields returns the set of fields that are present in a.
func (a *Attributes) fields() (set attributeFields) {
	for field := range attributeFieldCount {
		if a.value(field) != 0 {
			set.add(field)
		}
	}
	return set
}

// value returns a field's value as an integer, or zero if it is unset. Dates keep their order.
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

// dateValue encodes a date for Attributes.value. It adds 1 to distinguish the zero Date from nil.
func dateValue(d *Date) int {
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

// omit unsets the given fields.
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

// onlyAllows reports whether a field's value can never remove a permission. This holds for
// RelationshipCustomer, and for true in the boolean fields before fieldBusiness. It never holds for
// Country or Business, because either may select a stricter law.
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
		// A later birth date is more restrictive. An unknown birth date is treated as an adult's.
		return a.value(field) > recorded.value(field)
	case fieldBusiness, fieldCountry, fieldLastSale:
		// A new value in one of these fields may add permissions.
		return false
	default:
		return !a.onlyAllows(field)
	}
}

// mayOmit reports whether the fold may discard a field as a replay. Events without Verbatim come
// from an earlier release, which stripped replayed fields on arrival, so their fields are treated
// as new. Values that can only add permissions are checked anyway, because a missed replay would
// fail open.
func (e *Event) mayOmit(field attributeField) bool {
	return e.Verbatim || e.Attributes.onlyAllows(field)
}

// attributeKeys returns the replay-detection keys of the event's attributes. An attribute with a
// reference also gets a key without it, because resending it with no reference is a replay too.
func (e *Event) attributeKeys() (keys []lookupKey) {
	for field := range e.Attributes.fields().each {
		keys = append(keys, e.attributeKey(field, ""))
		if e.Evidence.Reference != "" {
			keys = append(keys, e.attributeKey(field, e.Evidence.Reference))
		}
	}
	return keys
}

// omitOldAttributes removes replayed and outdated attributes from event, and reports whether any of
// them differs from the recorded value. For example, if support corrects Anna's birth date, the
// CRM's nightly sync must not restore the old one.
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

// isOldAttribute reports whether an attribute must be ignored because it may be stale data that is
// being resent. It applies to events without an explicit time.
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
		// The source system is resending its last value, so ignore it. The exception is a contract
		// attribute that was ignored earlier as a possible replay of erased data. It is accepted if
		// it now comes with a sale made since the erasure.
		wasDropped := field == fieldContract && recorded.value(field) == 0 && f.mayBeErased(field)
		isNewSale := !replay.replayed.has(fieldLastSale) && f.hasSaleSinceErasure(event)
		return !wasDropped || !isNewSale
	case !overwrites:
		// Apply the value, because it doesn't conflict with a recorded one. The cases below handle
		// only conflicts.
		return false
	case replay.weak.has(field):
		// The same value was sent before and then retracted. It may fill an empty field, but here
		// it would overwrite another value, so ignore it.
		return true
	case !event.Verbatim:
		// Apply the value. The event was written by an earlier release, which stripped replayed
		// attributes on arrival (see mayOmit).
		return false
	case replay.unnamed.has(field) && f.mayBeErased(field):
		// The history doesn't show this source sending the field before, but that event may have
		// been erased. Assume a replay, unless the event reports a sale made since the erasure.
		return !f.hasSaleSinceErasure(event)
	default:
		// The source hasn't sent this value before, so it overwrites the recorded one. The
		// exception is LastSale, where the latest date wins regardless of event order.
		return field == fieldLastSale && f.hasLaterSale(sent, recorded)
	}
}

// mayBeErased reports whether the field must be treated as a possible replay of an erased event. A
// retracted erasure is included, because retracting it doesn't restore the events.
func (f *foldState) mayBeErased(field attributeField) bool {
	erasedAt := max(f.record.ErasedAt(), f.record.subjectTime(erasureRetracted))
	switch {
	case erasedAt == 0:
		return false
	case field == fieldCountry:
		// Never ignore a country as a possible replay, because the person may have moved to one
		// with stricter laws.
		return false
	case field == fieldLastSale:
		// The latest sale date wins, so a replay is harmless.
		return false
	default:
		return true
	}
}

// hasLaterSale reports whether the recorded sale date is later than the one sent, and must be kept.
// It returns false if the recorded date merely defaulted to the time of the write (see
// Event.SaleDayAssumed), or if the date sent is zero, which asks to clear it.
func (f *foldState) hasLaterSale(sent, recorded *Attributes) bool {
	isAssumed := Time(f.record.fact(factLastSale, 0))&saleDayBits == saleDayAssumed
	isRemoval := *sent.LastSale == Date{}
	return !isAssumed && !isRemoval && sent.value(fieldLastSale) < recorded.value(fieldLastSale)
}
