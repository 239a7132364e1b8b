package rules

import "github.com/consentd/consentd/internal/rules/event"

// attributes packs Attributes into a fact's 43-bit value: 21 bits for the birth date (year 12,
// month 4, day 5), 10 for the country, 2 for the relationship, and 2 for each of five booleans.
// Zero means that nothing is known.
type attributes uint64

const (
	dateShift         = 22
	countryShift      = 12
	relationshipShift = 10
	letterBits        = 5
	dayBits           = 5
	monthBits         = 4
)

// answer is the bit offset of a yes-or-no attribute. Its two bits are answerNo, answerYes, or zero
// if it isn't known.
type answer uint8

const (
	answerGuardian answer = 2 * iota
	answerSale
	answerOptOut
	answerContract
	answerBusiness
)

const (
	answerNo  = 1
	answerYes = 2

	answerBits = 2
	answerMask = 1<<answerBits - 1
)

// saleAnswers is a bit mask of the attributes that may stem from an old sale or contact. After an
// erasure, they apply only once there is a new sale, because source systems keep resending the old
// values. The mask omits the contract attribute, which dropReplayedAnswers handles.
const saleAnswers = 3<<relationshipShift | 3<<answerSale | 3<<answerOptOut | 3<<answerBusiness

func (r Record) attributes() attributes { return attributes(r.fact(factAttributes, 0)) }

// BirthDate returns the subject's birth date, or the zero Date.
func (r Record) BirthDate() event.Date {
	if r.subjectTime(birthCleared) != 0 {
		return event.Date{}
	}
	return r.attributes().birthDate()
}

// Country returns the subject's country, or zeros.
func (r Record) Country() [2]byte { return r.attributes().country() }

// guardianAuthorised reports whether a parent or guardian has given authorization. Art. 8 GDPR.
func (r Record) guardianAuthorised() bool { return r.attributes().isTrue(answerGuardian) }

// Relationship returns the recorded relationship, or RelationshipUnknown.
func (r Record) Relationship() event.Relationship { return r.attributes().relationship() }

// addressFromSale reports whether the address was obtained in a sale. Sec. 7(3) no. 1 UWG.
func (r Record) addressFromSale() bool { return r.attributes().isTrue(answerSale) }

// optOutNoticeGiven reports whether the subject was informed at collection how to object. Sec. 7(3)
// no. 4 UWG.
func (r Record) optOutNoticeGiven() bool { return r.attributes().isTrue(answerOptOut) }

// LacksSaleDay reports whether the last sale was recorded without its date. The stored time is then
// at best the time of recording, and has its lowest bit set.
func (r Record) LacksSaleDay() bool {
	return r.fact(factLastSale, 0)&1 == 1
}

// ContractActive reports whether the subject has an active contract (Art. 6(1)(b) GDPR).
func (r Record) ContractActive() bool { return r.attributes().isTrue(answerContract) }

// business reports whether the subject is recorded as a business. Sec. 7(2) no. 1 UWG.
func (r Record) business() bool { return r.attributes().isTrue(answerBusiness) }

func (a attributes) birthDate() event.Date {
	bits := a >> dateShift
	return event.Date{
		Year:  uint16(bits >> (monthBits + dayBits)),
		Month: uint8(bits >> dayBits & (1<<monthBits - 1)),
		Day:   uint8(bits & (1<<dayBits - 1)),
	}
}

// country returns the ISO 3166-1 code. The stored value is the code as sent, which may be an alias
// such as UK.
func (a attributes) country() [2]byte {
	written := [2]byte{letter(a >> (countryShift + letterBits)), letter(a >> countryShift)}
	return event.CountryCode(written)
}

// letter decodes the lowest five bits: 1 is A, and 0 is no letter.
func letter(bits attributes) byte {
	if number := byte(bits & (1<<letterBits - 1)); number != 0 {
		return 'A' - 1 + number
	}
	return 0
}

func (a attributes) relationship() event.Relationship {
	return event.Relationship(a >> relationshipShift & 3)
}

func (a attributes) isTrue(of answer) bool { return a>>of&answerMask == answerYes }

// isFalse reports whether a boolean attribute is explicitly false.
func (a attributes) isFalse(of answer) bool { return a>>of&answerMask == answerNo }

// value returns a boolean attribute, or nil if it is unknown.
func (a attributes) value(of answer) *bool {
	if a>>of&answerMask == 0 {
		return nil
	}
	return new(a.isTrue(of))
}

// with returns a copy of the attributes, updated with the fields that are present in set.
func (a attributes) with(set event.Attributes) attributes {
	if d := set.BirthDate; d != nil {
		bits := attributes(d.Year)<<(monthBits+dayBits) | attributes(d.Month)<<dayBits |
			attributes(d.Day)
		a = a&(1<<dateShift-1) | bits<<dateShift
	}
	if c := set.Country; c != nil {
		a = a.withCountry(*c)
	}
	if set.Relationship != event.RelationshipUnknown {
		a = a&^(3<<relationshipShift) | attributes(set.Relationship)<<relationshipShift
	}
	for i, field := range set.Answers() {
		a = a.withAnswer(answer(answerBits*i), *field)
	}
	return a
}

// withCountry sets the country to a two-letter uppercase code. An empty code clears it.
func (a attributes) withCountry(code string) attributes {
	a &^= (1<<(2*letterBits) - 1) << countryShift
	if len(code) != 2 {
		return a
	}

	first, second := attributes(code[0]-'A'+1), attributes(code[1]-'A'+1)
	return a | (first<<letterBits|second)<<countryShift
}

// withAnswer sets a boolean attribute. A nil value leaves it unchanged.
func (a attributes) withAnswer(of answer, set *bool) attributes {
	if set == nil {
		return a
	}

	a &^= answerMask << of
	if *set {
		return a | answerYes<<of
	}
	return a | answerNo<<of
}

// expand unpacks the attributes.
func (a attributes) expand() event.Attributes {
	out := event.Attributes{Relationship: a.relationship()}
	for i, field := range out.Answers() {
		*field = a.value(answer(answerBits * i))
	}
	if d := a.birthDate(); d != (event.Date{}) {
		out.BirthDate = &d
	}
	if c := a.country(); c != [2]byte{} {
		code := string(c[:])
		out.Country = &code
	}
	return out
}
