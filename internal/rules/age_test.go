package rules

import (
	"fmt"
	"testing"
	"time"
	_ "time/tzdata" // the test has to read the same zones on each machine

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/google/go-cmp/cmp"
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
	for age, want := range map[int]event.Date{16: {2024, 2, 29}, 18: {2026, 3, 1}} {
		got := (event.Date{2008, 2, 29}).Reaches(age, [2]byte{'D', 'E'})
		if got != midnightIn(t, "Europe/Berlin", want) {
			t.Errorf("Date{2008, 2, 29}.reaches(%d) = %s, want %v", age, got, want)
		}
	}
}

// TestOfAgeWhereThePersonLives checks that profiled ads are allowed from local midnight on the
// person's 18th birthday.
func TestOfAgeWhereThePersonLives(t *testing.T) {
	p := genBound("crm")
	p.Bases, p.Statute = []consent.Basis{consent.BasisLegalObligation}, "a law"
	p.ProfiledAdsOnline = true
	born := event.Date{2008, 7, 15}
	for country, zone := range map[string]string{"DE": "Europe/Berlin", "US": "Pacific/Honolulu"} {
		known := attributesOn(1, event.Attributes{BirthDate: &born, Country: &country})
		r := FoldHistory([]event.Event{known}, genContext)
		birthday := midnightIn(t, zone, event.Date{2026, 7, 15})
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

// TestAgesWithDates checks the age of consent in two countries at three points in time.
func TestAgesWithDates(t *testing.T) {
	denmark, norway := [2]byte{'D', 'K'}, [2]byte{'N', 'O'}
	first := midnightIn(t, "Europe/Copenhagen", event.Date{2024, 1, 1})
	tests := []struct {
		name, document, purpose string
		want                    string // ages before 2024, at its start, and in 2026
	}{
		{"a country", "{by_country: {DK: [13, {age: 15, from: 2024-01-01}]}}", "",
			"DK 13 15 15, NO 16 16 16"},
		{"a country without an age before",
			"{default: 14, by_country: {DK: {age: 15, from: 2024-01-01}}}", "",
			"DK 14 15 15, NO 14 14 14"},
		{"the default", "{default: [14, {age: 15, from: 2024-01-01}, " +
			"{age: 13, from: '2025-06-01'}], by_country: {NO: 18}}", "",
			"DK 14 15 13, NO 18 18 18"},
		{"the default without an age before", "{default: {age: 13, from: 2024-01-01}}", "",
			"DK 16 13 13, NO 16 13 13"},
		{"for all", "[13, {age: 15, from: 2024-01-01}]", "",
			"DK 13 15 15, NO 13 15 15"},
		{"for all, without an age before", "{age: 13, from: 2024-01-01}", "",
			"DK 16 13 13, NO 16 13 13"},
		{"a purpose", "{default: 18, by_country: {NO: 13}}", "{default: {age: 0, from: 2024-01-01}}",
			"DK 18 0 0, NO 13 13 13"},
		{"a purpose, after dates of the document", "[13, {age: 15, from: 2024-01-01}]",
			"{age: 14, from: 2025-01-01}", "DK 13 15 14, NO 13 15 14"},
		{"a purpose without dates", "[13, {age: 15, from: 2024-01-01}]", "14",
			"DK 14 14 14, NO 14 14 14"},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			document := "age_of_consent: " + tt.document + "\npurposes: {a: {bases: [consent]"
			if tt.purpose != "" {
				document += ", age_of_consent: " + tt.purpose
			}
			document += "}}"
			policy := parsed(t, document)
			p := &policy.Permissions[0]
			ages := func(country [2]byte) string {
				return fmt.Sprintf("%s %d %d %d", country, p.AgeOfConsentAt(country, first-1),
					p.AgeOfConsentAt(country, first), p.AgeOfConsentAt(country, onDay(1000)))
			}
			if diff := cmp.Diff(tt.want, ages(denmark)+", "+ages(norway)); diff != "" {
				t.Errorf("ageOfConsent() mismatch (-want +got):\n%s", diff)
			}
		})
	}
}
