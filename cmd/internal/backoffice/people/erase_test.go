package people

import (
	"testing"
	"time"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// TestReceiptNamesChildsAge checks that the erasure receipt reports when a child's birth date is
// erased, with and without a dry run.
func TestReceiptNamesChildsAge(t *testing.T) {
	f := newFixture(t)
	aged := func(years int, source string) *consentv1.Event {
		born := time.Now().AddDate(-years, 0, -7).Format(time.DateOnly)
		e := described(anna, &consentv1.Attributes{BirthDate: &born})
		e.Evidence = &consentv1.Evidence{Source: source}
		return e
	}
	type events = []*consentv1.Event

	for _, tt := range []struct {
		name     string
		events   events
		erasedOn int // day of a backdated erasure; 0 for now
		want     bool
	}{
		{"no age", events{proven(0, news)}, 0, false},
		{"a child", events{aged(17, "desk")}, 0, true},
		{"an adult", events{aged(18, "desk")}, 0, false},
		{"corrected to an adult", events{aged(6, "desk"), aged(40, "crm")}, 0, false},
		{"an adult's date is repeated", events{aged(40, "crm"), aged(6, "desk"), aged(40, "crm")},
			0, true},
		{"a child's date is repeated", events{aged(6, "crm"), aged(40, "desk"), aged(6, "crm")},
			0, true},
		{"the age is newer than the erasure", events{aged(6, "desk")}, 1, false},
	} {
		t.Run(tt.name, func(t *testing.T) {
			tenant := f.tenant(t, rulingPolicy)
			for _, e := range tt.events {
				for written := time.Now(); time.Since(written) < 3*time.Millisecond; {
					time.Sleep(time.Millisecond) // times are recorded in milliseconds
				}
				tenant.write(t, e)
			}

			erasure := eventOn(anna, consentv1.EventKind_EVENT_KIND_ERASED, tt.erasedOn)
			if tt.erasedOn == 0 {
				erasure.OccurredAt = nil
			}
			for _, isDryRun := range []bool{true, false} {
				_, receipts, err := tenant.Erase(t.Context(), &consentv1.WriteEventsRequest{
					Events: events{erasure}, ValidateOnly: isDryRun,
				})
				if err != nil || len(receipts) != 1 || receipts[0].AgeErased != tt.want {
					t.Errorf("Erase(dry run: %t) = %+v, %v, want one receipt with AgeErased = %t",
						isDryRun, receipts, err, tt.want)
				}
			}
		})
	}
}
