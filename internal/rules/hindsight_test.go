package rules

import (
	"fmt"
	"strings"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
)

func TestLearnedLater(t *testing.T) {
	const then = event.MinTime + 100
	fact := func(after consent.Time, a event.Attributes, permissions ...string) event.Event {
		return event.Event{
			Kind: event.AttributesSet, OccurredAt: then + after, Attributes: a,
			Scope: event.Scope{Permissions: permissions},
		}
	}
	born := event.Attributes{BirthDate: new(dateOf(2014, 5, 3)), ContractActive: new(true)}
	yes := event.Attributes{GuardianAuthorised: new(true)}
	no := event.Attributes{GuardianAuthorised: new(false)}
	in := func(country string) event.Attributes { return event.Attributes{Country: &country} }
	mistake := fact(1, born)
	for _, tt := range []struct {
		name    string
		history []event.Event
		want    string
	}{
		{"a birth date, without other facts",
			[]event.Event{fact(0, born), fact(1, born)}, "1 born"},
		{"a cleared birth date",
			[]event.Event{fact(1, event.Attributes{BirthDate: &event.Date{}})}, ""},
		{"a retracted birth date", []event.Event{mistake, {
			Kind: event.Retracted, OccurredAt: then + 2,
			Retraction: event.Retraction{Of: mistake.ID()},
		}}, ""},
		{"the first country", []event.Event{fact(1, in("AT")), fact(2, in("DE"))}, "0 AT"},
		{"a move", []event.Event{fact(-1, in("AT")), fact(1, in("DE"))}, ""},
		{"a refusal", []event.Event{fact(1, no)}, "0 refused"},
		{"an authorisation", []event.Event{fact(1, yes)}, ""},
		{"a change of mind", []event.Event{fact(-1, yes), fact(1, no, "a")}, ""},
		{"a change of mind about all", []event.Event{fact(-1, yes, "a"), fact(1, no)}, ""},
		{"a refusal of something else", []event.Event{fact(-1, yes, "a"), fact(1, no, "b")},
			"1 refused"},
	} {
		var got []string
		for i, e := range LearnedLater(tt.history, then) {
			switch a := e.Attributes; {
			case a == event.Attributes{BirthDate: born.BirthDate}:
				got = append(got, fmt.Sprint(i, " born"))
			case a == event.Attributes{GuardianAuthorised: no.GuardianAuthorised}:
				got = append(got, fmt.Sprint(i, " refused"))
			case a.Country != nil:
				got = append(got, fmt.Sprint(i, " ", *a.Country))
			default:
				t.Errorf("%s: LearnedLater() event %d has attributes %+v, want only a birth date, "+
					"a guardian's refusal or a country", tt.name, i, a)
			}
		}
		if got := strings.Join(got, ", "); got != tt.want {
			t.Errorf("%s: LearnedLater() = %q, want %q", tt.name, got, tt.want)
		}
	}
}
