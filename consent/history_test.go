package consent

import (
	"fmt"
	"strings"
	"testing"
)

func TestLearnedLater(t *testing.T) {
	const then = MinTime + 100
	fact := func(after Time, a Attributes, permissions ...string) Event {
		return Event{
			Kind: AttributesSet, OccurredAt: then + after, Attributes: a,
			Scope: Scope{Permissions: permissions},
		}
	}
	born := Attributes{BirthDate: &Date{2014, 5, 3}, ContractActive: new(true)}
	yes, no := Attributes{GuardianAuthorised: new(true)}, Attributes{GuardianAuthorised: new(false)}
	in := func(country string) Attributes { return Attributes{Country: &country} }
	mistake := fact(1, born)
	for _, tt := range []struct {
		name    string
		history []Event
		want    string
	}{
		{"a birth date, without other facts", []Event{fact(0, born), fact(1, born)}, "1 born"},
		{"a cleared birth date", []Event{fact(1, Attributes{BirthDate: &Date{}})}, ""},
		{"a retracted birth date", []Event{mistake, {
			Kind: Retracted, OccurredAt: then + 2, Retraction: Retraction{Of: mistake.ID()},
		}}, ""},
		{"the first country", []Event{fact(1, in("AT")), fact(2, in("DE"))}, "0 AT"},
		{"a move", []Event{fact(-1, in("AT")), fact(1, in("DE"))}, ""},
		{"a refusal", []Event{fact(1, no)}, "0 refused"},
		{"an authorisation", []Event{fact(1, yes)}, ""},
		{"a change of mind", []Event{fact(-1, yes), fact(1, no, "a")}, ""},
		{"a change of mind about all", []Event{fact(-1, yes, "a"), fact(1, no)}, ""},
		{"a refusal of something else", []Event{fact(-1, yes, "a"), fact(1, no, "b")}, "1 refused"},
	} {
		var got []string
		for i, e := range LearnedLater(tt.history, then) {
			switch a := e.Attributes; {
			case a == Attributes{BirthDate: born.BirthDate}:
				got = append(got, fmt.Sprint(i, " born"))
			case a == Attributes{GuardianAuthorised: no.GuardianAuthorised}:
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
