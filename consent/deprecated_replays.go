package consent

import (
	"reflect"
	"slices"
)

// WithoutRepeated filters an attribute event that has no explicit time. It removes attributes that
// repeat their source's latest value but differ from the record, so that a nightly sync can't undo
// a correction. Attributes that restrict permissions are kept.
//
// before lists the source's earlier attribute events, newest first. Retracted events have their
// Retraction field set.
//
// Deprecated: replayed attributes are now filtered during folding.
func (e Event) WithoutRepeated(before []Event, r Record, names *Names) Event {
	recorded := r.Expand(names).Attributes
	sent := e.Attributes

	// The latest sale date wins, regardless of its source. The zero Date is a request to clear the
	// date.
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

		// Most fields are pointers, so pointer equality identifies the field.
		value := fieldOf(&sent).Interface()
		isCountry := value == any(sent.Country)
		isBirthDate := value == any(sent.BirthDate)

		// Find the source's latest value for this field. Ignore differing values that don't prove a
		// change at the source: retracted ones, and birth dates or countries without a source,
		// which may be another system's correction.
		hasAmbiguousSource := e.Evidence.Source == "" && (isBirthDate || isCountry)
		last := slices.IndexFunc(before, func(previous Event) bool {
			needsSameValue := hasAmbiguousSource || previous.Retraction != (Retraction{})
			isNamed := !fieldOf(&previous.Attributes).IsZero()
			return isNamed && (!needsSameValue || isSame(&previous.Attributes))
		})
		isReplay := last >= 0 && isSame(&before[last].Attributes)

		// If there is no earlier value, an erasure may have removed it, so treat an overwrite as a
		// possible replay. A new country is accepted anyway, because its law may be stricter.
		overwrites := !fieldOf(&sent).IsZero() && !fieldOf(&recorded).IsZero()
		mayBeErased := last < 0 && r.ErasedAt() != 0 && !isCountry && overwrites

		isOld := isReplay || mayBeErased
		if isOld && !isSame(&recorded) && !valueLimits(value, &sent, &recorded) {
			fieldOf(&e.Attributes).SetZero()
		}
	}
	return e
}

// valueLimits reports whether an attribute value can only take permissions away, given the recorded
// attributes. value must be one of the fields of *sent. See also Attributes.limits.
func valueLimits(value any, sent, recorded *Attributes) bool {
	switch value := value.(type) {
	case *bool:
		// Setting a flag to false can only take permissions away. The exception is Business, where
		// either value may select a more permissive law.
		return !*value && value != sent.Business
	case *Date:
		if value != sent.BirthDate {
			// The only other date is LastSale, which is never treated as restrictive.
			return false
		}

		// A later birth date is more restrictive. An unknown birth date is treated as an adult's.
		return recorded.BirthDate == nil ||
			value.reaches(adultAge, [2]byte{}) > recorded.BirthDate.reaches(adultAge, [2]byte{})
	case Relationship:
		return value != RelationshipCustomer
	default:
		// The only remaining field is Country, which may select a more permissive law.
		return false
	}
}
