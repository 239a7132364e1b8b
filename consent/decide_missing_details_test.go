package consent

import (
	"slices"
	"testing"

	"pgregory.net/rapid"

	"github.com/consentd/consentd/internal/test/testrapid"
)

// details are those on which an ALLOW can rest, with what leaves them out of an event or spoils
// them. Each reports whether the event had the detail.
//
// Others only limit what an event allows, so leaving them out may allow more: the terms of a
// consent (start and end), a birth date, a country, a "no" in attributes, the permission that a
// guardian's answer names, and the reference and the time of a form that several events name. Its
// terms go with it, and it counts from the first of these.
var details = map[string]func(e *Event) bool{
	"method":                takeOut(func(e *Event) *Method { return &e.Evidence.Method }),
	"source":                takeOut(func(e *Event) *string { return &e.Evidence.Source }),
	"notice":                takeOut(func(e *Event) *uint32 { return &e.Evidence.NoticeVersion }),
	"explicit":              takeOut(func(e *Event) *bool { return &e.Terms.Explicit }),
	"overrides restriction": takeOut(func(e *Event) *bool { return &e.Terms.OverridesRestriction }),
	"relationship":          takeOut(func(e *Event) *Relationship { return &e.Attributes.Relationship }),
	"guardian":              takeOutYes(func(e *Event) **bool { return &e.Attributes.GuardianAuthorised }),
	"address from sale":     takeOutYes(func(e *Event) **bool { return &e.Attributes.AddressFromSale }),
	"opt-out notice":        takeOutYes(func(e *Event) **bool { return &e.Attributes.OptOutNoticeGiven }),
	"contract":              takeOutYes(func(e *Event) **bool { return &e.Attributes.ContractActive }),
	"business":              takeOutYes(func(e *Event) **bool { return &e.Attributes.Business }),
	"last sale": func(e *Event) bool {
		// An event with a time of its own dates a sale by itself, so its day only limits that.
		datesSale := isSetTo(e.Attributes.AddressFromSale, true) && !e.lacksTime()
		had := e.Attributes.LastSale != nil && !datesSale
		if had {
			e.Attributes.LastSale = nil
		}
		return had
	},
	"reference": func(e *Event) bool {
		had := e.Kind == Granted && e.Evidence.Reference != ""
		if had {
			e.Evidence.Reference = ""
		}
		return had
	},
	"time": func(e *Event) bool { // one from a wrong clock makes an event undated
		had := e.Kind == Granted && !e.Undated
		e.Undated = e.Undated || had
		return had
	},
}

func takeOut[T comparable](of func(*Event) *T) func(*Event) bool {
	return func(e *Event) bool {
		var none T
		had := *of(e) != none
		*of(e) = none
		return had
	}
}

func takeOutYes(of func(*Event) **bool) func(*Event) bool {
	return func(e *Event) bool {
		had := *of(e) != nil && **of(e)
		if had {
			*of(e) = nil
		}
		return had
	}
}

// TestMissingDetailNeverAllows leaves out a detail of an event that may allow something, or spoils it. No
// denial becomes an ALLOW.
func TestMissingDetailNeverAllows(t *testing.T) { testrapid.Check(t, checkMissing) }

func FuzzMissingDetailNeverAllows(f *testing.F) { f.Fuzz(rapid.MakeFuzz(checkMissing)) }

func checkMissing(t *rapid.T) {
	names := slices.Sorted(func(yield func(string) bool) {
		for name := range details {
			if !yield(name) {
				return
			}
		}
	})
	for range historiesPerCheck {
		s := drawScenario(t)
		if len(s.history) == 0 || s.decide().Allowed {
			continue
		}
		i := rapid.IntRange(0, len(s.history)-1).Draw(t, "event")
		name := rapid.SampledFrom(names).Draw(t, "detail")
		if name == "reference" && hasLimitedReplay(s.history, i) {
			continue
		}
		if name == "time" && mayEvictBesideDates(s.history) {
			continue
		}

		spoilt := s
		spoilt.history = slices.Clone(s.history)
		e := &spoilt.history[i]
		without := s
		without.history = slices.Delete(slices.Clone(s.history), i, i+1)
		if e.IsDenial() || !details[name](e) || e.IsDenial() || without.decide().Allowed {
			continue // or the event only limits what others allow
		}
		if d := spoilt.decide(); d.Allowed {
			t.Fatalf("without %s of event %d: %+v instead of %+v\n%+v", name, i, d, s.decide(), s.history)
		}
	}
}

// hasLimitedReplay reports whether another event gives the form of an event a start or an end.
// Without its reference, the event is a new consent that has neither.
func hasLimitedReplay(history []Event, index int) bool {
	others := slices.Delete(slices.Clone(history), index, index+1)
	return slices.ContainsFunc(others, func(e Event) bool {
		return e.Evidence.Reference == history[index].Evidence.Reference && e.Terms.isLimited()
	})
}

// mayEvictBesideDates reports whether a history has more consents than a record keeps, and one with
// a start or an end. The dates of an evicted consent may deny too much, and whether a consent has a
// time decides which one is evicted.
func mayEvictBesideDates(history []Event) bool {
	consents := slices.DeleteFunc(slices.Clone(history), func(e Event) bool {
		return e.Kind != Granted
	})
	isLimited := func(e Event) bool { return e.Terms.isLimited() }
	return len(consents) > maxGrants && slices.ContainsFunc(consents, isLimited)
}
