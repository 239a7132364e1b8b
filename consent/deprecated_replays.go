package consent

import (
	"reflect"
	"slices"
)

// WithoutRepeated returns an event with attributes that came without a date, less the attributes
// that only replay their source's latest value, although the record has another value by now. So an
// attribute that somebody corrected doesn't return with the next nightly list. An attribute that
// takes permissions away stays.
//
// before has the events in which the source set attributes earlier, the newest first. Retracted
// events among them have a Retraction.
//
// Deprecated: the fold decides this.
func (e Event) WithoutRepeated(before []Event, r Record, names *Names) Event {
	recorded := r.Expand(names).Attributes
	sent := e.Attributes

	// The latest sale applies, whichever source spoke last. The zero Date is no earlier sale, but
	// removes the day.
	statesSale := sent.LastSale != nil && *sent.LastSale != (Date{})
	if statesSale && recorded.LastSale != nil &&
		sent.LastSale.reaches(0, [2]byte{}) < recorded.LastSale.reaches(0, [2]byte{}) {
		e.Attributes.LastSale = nil
	}

	for i := range reflect.TypeFor[Attributes]().NumField() {
		fieldOf := func(a *Attributes) reflect.Value { return reflect.ValueOf(a).Elem().Field(i) }
		isSame := func(a *Attributes) bool {
			return reflect.DeepEqual(fieldOf(&sent).Interface(), fieldOf(a).Interface())
		}

		// The value is mostly a pointer, so comparing it with a field of sent tells which it is.
		value := fieldOf(&sent).Interface()
		isCountry := value == any(sent.Country)
		isBirthDate := value == any(sent.BirthDate)

		// Another value isn't the source's latest if it was retracted. Nor is it without a source,
		// because nobody knows who corrected a birth date or a country.
		hidesCorrector := e.Evidence.Source == "" && (isBirthDate || isCountry)
		last := slices.IndexFunc(before, func(previous Event) bool {
			needsSameValue := hidesCorrector || previous.Retraction != (Retraction{})
			isNamed := !fieldOf(&previous.Attributes).IsZero()
			return isNamed && (!needsSameValue || isSame(&previous.Attributes))
		})
		isReplay := last >= 0 && isSame(&before[last].Attributes)

		// An erasure may have removed the source's latest value. A country applies anyway, because
		// its law may be stricter.
		overwrites := !fieldOf(&sent).IsZero() && !fieldOf(&recorded).IsZero()
		mayBeErased := last < 0 && r.ErasedAt() != 0 && !isCountry && overwrites

		isOld := isReplay || mayBeErased
		if isOld && !isSame(&recorded) && !valueLimits(value, &sent, &recorded) {
			fieldOf(&e.Attributes).SetZero()
		}
	}
	return e
}

// valueLimits is Attributes.limits for the value of one field of sent.
func valueLimits(value any, sent, recorded *Attributes) bool {
	switch value := value.(type) {
	case *bool:
		// "No" limits, except for Business: a law may allow more for firms, or for other people.
		return !*value && value != sent.Business
	case *Date:
		if value != sent.BirthDate {
			// The other date is the day of a sale, which is never taken for a limit.
			return false
		}

		// Born later means younger, and an unknown birth date means an adult.
		return recorded.BirthDate == nil ||
			value.reaches(adultAge, [2]byte{}) > recorded.BirthDate.reaches(adultAge, [2]byte{})
	case Relationship:
		return value != RelationshipCustomer
	default:
		// The remaining field is the country, whose law may allow more.
		return false
	}
}
