package consent

import (
	"reflect"
	"slices"
)

// The fold of the last release, for as long as its replicas may be in the cluster. The next release
// deletes this file: see "Correct a rule" in CONTRIBUTING.md. Where the last release only lacks a
// step, that step is skipped if isLastRelease.

// isLastRelease reports whether the context folds by the rules of the last release.
func (c *FoldContext) isLastRelease() bool { return c.Rules == SixthRules }

// isOfLastRelease reports whether the record was folded by the last release's rules, or older
// rules.
func (r Record) isOfLastRelease() bool { return len(r) > 0 && r.FoldedBy() <= SixthRules }

// saleTimeOfLastRelease is saleTime without the bit for an assumed day. An odd time means that the
// day is unknown, and an even time that it is known. No fact may be newer than its record, so the
// result is never after the event.
func saleTimeOfLastRelease(e *Event) Time {
	if e.lacksTime() {
		return (e.OccurredAt - 1) | saleDayUnknown
	}

	// MinTime is odd, so the earliest time of a known day is the time after it.
	return min(max(e.OccurredAt&^saleDayUnknown, MinTime+1), e.OccurredAt)
}

// WithoutRepeated returns an event with attributes that came without a date, less the attributes
// that only repeat their source's last word, although the record has another value by now. So a
// fact that somebody corrected doesn't return with the next nightly list. A fact that takes
// permissions away stays.
//
// before has the events in which the source set attributes earlier, the newest first. Retracted
// events among them have a Retraction.
//
// By the newest rules the fold decides this: see omitOldFacts. The name is released, so it moves to
// deprecated.go when this file is deleted.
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

		// Another value isn't the source's last word if it was retracted. Nor is it without a
		// source, because nobody knows who corrected a birth date or a country.
		hidesCorrector := e.Evidence.Source == "" && (isBirthDate || isCountry)
		last := slices.IndexFunc(before, func(previous Event) bool {
			needsSameValue := hidesCorrector || previous.Retraction != (Retraction{})
			isNamed := !fieldOf(&previous.Attributes).IsZero()
			return isNamed && (!needsSameValue || isSame(&previous.Attributes))
		})
		isRepeat := last >= 0 && isSame(&before[last].Attributes)

		// An erasure may have removed the source's last word. A country applies anyway, because its
		// law may be stricter.
		overwrites := !fieldOf(&sent).IsZero() && !fieldOf(&recorded).IsZero()
		mayBeErased := last < 0 && r.ErasedAt() != 0 && !isCountry && overwrites

		isOld := isRepeat || mayBeErased
		if isOld && !isSame(&recorded) && !limitsInLastRelease(value, &sent, &recorded) {
			fieldOf(&e.Attributes).SetZero()
		}
	}
	return e
}

// limitsInLastRelease is Attributes.limits for the value of one field of sent.
func limitsInLastRelease(value any, sent, recorded *Attributes) bool {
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

// originOfLastRelease chooses the earlier of a statement's two origins. In the last release, a
// removed statement has no flags.
func originOfLastRelease(inHistory, removed origin) origin {
	if removed.at < inHistory.at {
		return origin{at: removed.at}
	}
	return inHistory
}

// consentOfLastRelease is Consent for WithDormant, whose result is stored. In the last release, an
// opt-out of a former name ends no proven consent to a channel, and a lifting always takes it back.
func (r Record) consentOfLastRelease(p *Permission) (c Consent) {
	// A permission without a channel stands for its whole purpose, so the opt-out of any former
	// channel still applies to it. A proven consent also protects no permission that doesn't rest
	// on consent: see readFormer.
	former := p.Former
	if p.ChannelID != 0 && p.HasBasis(BasisConsent) && r.firstProven(p.ID) != 0 {
		former = nil
	}

	var set factSet
	facts := r.facts()
	for _, word := range facts {
		kind, id, at := factOf(word)
		i, isFormer := findScope(former, id)
		if isFormer && kind.isOptOut() && Time(at) >= r.lastLifted(MarkKind(kind), former[i]) {
			set[kind] = max(set[kind], at)
		}
	}

	withoutFormer := *p
	withoutFormer.Former = nil
	set.read(r, facts, &withoutFormer)

	// In the last release, a suppression has no part in the choice among consents if the permission
	// is only about profiling.
	if !p.DirectMarketing && !p.MayBeMarketing {
		set[factSuppressed] = 0
	}

	r.readConsent(&c, facts, p, &set)
	return c
}
