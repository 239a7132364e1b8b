package policy_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/google/go-cmp/cmp"
)

// TestAgesWithDates checks the age of consent in two countries at three points in time.
func TestAgesWithDates(t *testing.T) {
	denmark, norway := [2]byte{'D', 'K'}, [2]byte{'N', 'O'}
	first := consent.TimeOf(time.Date(2024, time.January, 1, 0, 0, 0, 0,
		time.FixedZone("CET", 3600)))
	later := consent.TimeOf(time.Date(2026, time.November, 26, 0, 0, 0, 0, time.UTC))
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
			p := &parsed(t, document).Permissions[0]
			ages := func(country [2]byte) string {
				return fmt.Sprintf("%s %d %d %d", country, p.AgeOfConsentAt(country, first-1),
					p.AgeOfConsentAt(country, first), p.AgeOfConsentAt(country, later))
			}
			if diff := cmp.Diff(tt.want, ages(denmark)+", "+ages(norway)); diff != "" {
				t.Errorf("AgeOfConsentAt() mismatch (-want +got):\n%s", diff)
			}
		})
	}
}
