package rules

import (
	"slices"
	"testing"

	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/test/testrapid"
	"pgregory.net/rapid"
)

// details maps each event field that an ALLOW can depend on to a function that clears or
// invalidates the field. The function reports whether the field was set.
//
// The remaining fields only restrict an event, so omitting them may allow more. They are a
// consent's start and expiry, the birth date, the country, attributes set to false, the permission
// in a guardian's answer, and the reference and time of a form shared by several events. Such a
// form keeps its terms, and takes effect at the first of those events.
var details = map[string]func(e *event.Event) bool{
	"method": takeOut(func(e *event.Event) *event.Method {
		return &e.Evidence.Method
	}),
	"source": takeOut(func(e *event.Event) *string { return &e.Evidence.Source }),
	"notice": takeOut(func(e *event.Event) *uint32 {
		return &e.Evidence.NoticeVersion
	}),
	"explicit": takeOut(func(e *event.Event) *bool { return &e.Terms.Explicit }),
	"overrides restriction": takeOut(func(e *event.Event) *bool {
		return &e.Terms.OverridesRestriction
	}),
	"relationship": takeOut(func(e *event.Event) *event.Relationship {
		return &e.Attributes.Relationship
	}),
	"guardian": takeOutYes(func(e *event.Event) **bool {
		return &e.Attributes.GuardianAuthorised
	}),
	"address from sale": takeOutYes(func(e *event.Event) **bool {
		return &e.Attributes.AddressFromSale
	}),
	"opt-out notice": takeOutYes(func(e *event.Event) **bool {
		return &e.Attributes.OptOutNoticeGiven
	}),
	"contract": takeOutYes(func(e *event.Event) **bool { return &e.Attributes.ContractActive }),
	"business": takeOutYes(func(e *event.Event) **bool { return &e.Attributes.Business }),
	"last sale": func(e *event.Event) bool {
		// An explicit event timestamp already dates the sale, so LastSale can only restrict it.
		datesSale := isSetTo(e.Attributes.AddressFromSale, true) && !e.LacksTime()
		had := e.Attributes.LastSale != nil && !datesSale
		if had {
			e.Attributes.LastSale = nil
		}
		return had
	},
	"reference": func(e *event.Event) bool {
		had := e.Kind == event.Granted && e.Evidence.Reference != ""
		if had {
			e.Evidence.Reference = ""
		}
		return had
	},
	"time": func(e *event.Event) bool { // a timestamp from a bad clock makes the event undated
		had := e.Kind == event.Granted && !e.Undated
		e.Undated = e.Undated || had
		return had
	},
}

func takeOut[T comparable](of func(*event.Event) *T) func(*event.Event) bool {
	return func(e *event.Event) bool {
		var none T
		had := *of(e) != none
		*of(e) = none
		return had
	}
}

func takeOutYes(of func(*event.Event) **bool) func(*event.Event) bool {
	return func(e *event.Event) bool {
		had := *of(e) != nil && **of(e)
		if had {
			*of(e) = nil
		}
		return had
	}
}

// TestMissingDetailNeverAllows checks that clearing or invalidating a field of a non-blocking event
// never turns a DENY into an ALLOW.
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
			continue // also skips events that only restrict other events
		}
		if d := spoilt.decide(); d.Allowed {
			t.Fatalf("Decide() without field %q of event %d = %+v, want DENY; original decision: "+
				"%+v\nhistory: %+v", name, i, d, s.decide(), s.history)
		}
	}
}

// hasLimitedReplay reports whether another event with the same form reference as history[index] has
// a start or expiry date. Without the reference, history[index] would be a new consent with neither
// date.
func hasLimitedReplay(history []event.Event, index int) bool {
	others := slices.Delete(slices.Clone(history), index, index+1)
	return slices.ContainsFunc(others, func(e event.Event) bool {
		return e.Evidence.Reference == history[index].Evidence.Reference && e.Terms.IsLimited()
	})
}

// mayEvictBesideDates reports whether history has more consents than a record can store, at least
// one of them with a start or expiry date. The dates of an evicted consent can cause extra denials,
// and the eviction order depends on which consents have a timestamp.
func mayEvictBesideDates(history []event.Event) bool {
	consents := slices.DeleteFunc(slices.Clone(history), func(e event.Event) bool {
		return e.Kind != event.Granted
	})
	isLimited := func(e event.Event) bool { return e.Terms.IsLimited() }
	return len(consents) > maxGrants && slices.ContainsFunc(consents, isLimited)
}
