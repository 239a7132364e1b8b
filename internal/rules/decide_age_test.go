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

// TestAgeOfConsentWithTooManyCountries checks that a child's consent stays invalid once the record
// has lost its country.
func TestAgeOfConsentWithTooManyCountries(t *testing.T) {
	f := newFixture(t, `
age_of_consent: {default: 13, by_country: {DE: 16}}
purposes: {statistics: {bases: [consent], direct_marketing: false}}`)
	p := f.permission(t, "statistics")
	childIn := func(country string) []event.Event {
		child := born(uint16(onDay(1).Std().Year()-15), 1, 1)
		child.Country = &country
		return []event.Event{attributesOn(1, child), grantOn(2, p.Name)}
	}

	history := childIn("DE")
	for i := range 2 * maxResidences {
		country := string([]byte{'M' + byte(i/26), 'A' + byte(i%26)})
		history = append(history, attributesOn(3+i, event.Attributes{Country: &country}))

		got := Decide(p, FoldHistory(history, f.c), Question{}, onDay(200))
		if got.Reason != consent.ReasonMinorNoGuardian {
			t.Fatalf("Decide() after %d moves = %v, want MINOR_NO_GUARDIAN", i+1, got.Reason)
		}
	}

	if got := Decide(p, FoldHistory(childIn("ZZ"), f.c), Question{}, onDay(9)); !got.Allowed {
		t.Errorf("Decide() for the recorded country ZZ = %v, want ALLOW", got.Reason)
	}
}
