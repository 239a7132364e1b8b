package rules

import (
	"testing"
	"time"
	_ "time/tzdata" // the test has to read the same zones on each machine

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
)

func midnightIn(t *testing.T, zone string, d event.Date) consent.Time {
	t.Helper()
	in, err := time.LoadLocation(zone)
	if err != nil {
		t.Fatal(err)
	}
	return consent.TimeOf(time.Date(int(d.Year), time.Month(d.Month), int(d.Day), 0, 0, 0, 0, in))
}

// TestBirthdayOnLeapDay checks when a person born on 29 February reaches a given age (Sec. 187(2),
// 188(2) BGB).
func TestBirthdayOnLeapDay(t *testing.T) {
	for age, want := range map[int]event.Date{16: dateOf(2024, 2, 29), 18: dateOf(2026, 3, 1)} {
		got := dateOf(2008, 2, 29).Reaches(age, [2]byte{'D', 'E'})
		if got != midnightIn(t, "Europe/Berlin", want) {
			t.Errorf("Date{2008, 2, 29}.Reaches(%d) = %s, want %v", age, got, want)
		}
	}
}

// TestOfAgeWhereThePersonLives checks that profiled ads are allowed from local midnight on the
// person's 18th birthday.
func TestOfAgeWhereThePersonLives(t *testing.T) {
	p := genBound("crm")
	p.Bases, p.Statute = []consent.Basis{consent.BasisLegalObligation}, "a law"
	p.ProfiledAdsOnline = true
	born := dateOf(2008, 7, 15)
	for country, zone := range map[string]string{"DE": "Europe/Berlin", "US": "Pacific/Honolulu"} {
		known := attributesOn(1, event.Attributes{BirthDate: &born, Country: &country})
		r := FoldHistory([]event.Event{known}, genContext)
		birthday := midnightIn(t, zone, dateOf(2026, 7, 15))
		if d := Decide(p, r, Question{}, birthday-1); d.Reason != consent.ReasonMinorProtected ||
			d.NextChange != birthday {
			t.Errorf("%s: Decide() just before the 18th birthday = %+v, want MINOR_PROTECTED "+
				"until %v", country, d, birthday)
		}
		if d := Decide(p, r, Question{}, birthday); !d.Allowed {
			t.Errorf("%s: Decide() on the 18th birthday = %+v, want ALLOW", country, d)
		}
	}
}
