package bid

import (
	"testing"

	"github.com/consentd/consentd/client"
)

func TestQuestionsDifferByVisitor(t *testing.T) {
	v := NewVisitors()
	seen := map[string]bool{}
	for visitor := range uint64(1000) {
		q := v.Question("anna", visitor, visitor%2 == 0)
		tcString, alias := q.Signals.TCString, (*q.AlsoKnownAs)[0]
		if len(tcString) < 740 || len(tcString) > 760 || len(q.Signals.Vendors) != 50 {
			t.Fatalf("Question(%d) has %d characters and %d vendors, want about 750 and 50",
				visitor, len(tcString), len(q.Signals.Vendors))
		}
		if seen[tcString] || seen[alias] {
			t.Fatalf("Question(%d) repeats the alias %q or the TC string", visitor, alias)
		}
		seen[tcString], seen[alias] = true, true
	}
}

func TestIsRight(t *testing.T) {
	v := NewVisitors()
	all, half := client.Vendors(v.all.allowed), client.Vendors(v.half.allowed)
	allow := client.Answer{AllowedVendors: &half}
	allow.Allowed = true

	for _, test := range []struct {
		name   string
		answer client.Answer
		want   bool
	}{
		{"the accepted bidders", client.Answer{AllowedVendors: &half}, true},
		{"refused bidders", client.Answer{AllowedVendors: &all}, false},
		{"no bidders", client.Answer{}, false},
		{"ALLOW", allow, false},
	} {
		if got := v.IsRight(test.answer, false); got != test.want {
			t.Errorf("IsRight(%s) = %t, want %t", test.name, got, test.want)
		}
	}
}
