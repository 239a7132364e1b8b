package answerdiff

import (
	"strings"
	"testing"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

func TestComparedAnswer(t *testing.T) {
	// Each check is two letters, for ALLOW or DENY before and after the write. The default check
	// comes first, and the check for a business with similar goods second.
	for _, tt := range []struct {
		checks       string
		gains, loses bool
		widest       int // the index of the check that Widest returns
	}{
		{"DD DD", false, false, 1},
		{"DA AA", true, false, 1},
		{"AD AA", false, true, 1},
		{"DD DA AA", true, false, 1},
		{"DD DD DA", true, false, 2},
		{"DD AA AD", false, true, 2},
		{"DD DD AA", false, false, 2},
		{"DD AD DA", true, true, 2},
	} {
		var checks []*consentv1.ComparedCheck
		for check := range strings.FieldsSeq(tt.checks) {
			checks = append(checks, &consentv1.ComparedCheck{
				Before: &consentv1.Answer{Allowed: check[0] == 'A'},
				After:  &consentv1.Answer{Allowed: check[1] == 'A'},
			})
		}
		a := &consentv1.ComparedAnswer{
			Before: checks[0].GetBefore(), After: checks[0].GetAfter(),
			WidestBefore: checks[1].GetBefore(), WidestAfter: checks[1].GetAfter(),
			OtherChecks: checks[2:],
		}

		if Gains(a) != tt.gains || Loses(a) != tt.loses {
			t.Errorf("Gains, Loses(%s) = %t, %t, want %t, %t",
				tt.checks, Gains(a), Loses(a), tt.gains, tt.loses)
		}
		want := checks[tt.widest]
		if before, after := Widest(a); before != want.GetBefore() || after != want.GetAfter() {
			t.Errorf("Widest(%s) = %v, %v, want check %d", tt.checks, before, after, tt.widest)
		}
	}
}
