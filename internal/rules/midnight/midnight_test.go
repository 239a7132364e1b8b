package midnight

import (
	"testing"
	"time"
	_ "time/tzdata" // the test has to read the same zones on each machine
)

// TestIn compares the start of each day over 30 years with the tz database. For European countries
// the result must be exact. Elsewhere it must not precede midnight in the country's westernmost
// zone.
func TestIn(t *testing.T) {
	for _, tt := range []struct {
		country, zone string
		latest        time.Duration // tolerated delay after local midnight
	}{
		{"DE", "Europe/Berlin", 0}, {"AT", "Europe/Vienna", 0}, {"PL", "Europe/Warsaw", 0},
		{"ES", "Europe/Madrid", 0}, {"GB", "Europe/London", 0}, {"IE", "Europe/Dublin", 0},
		{"PT", "Europe/Lisbon", 0}, {"IS", "Atlantic/Reykjavik", 0}, {"GR", "Europe/Athens", 0},
		{"FI", "Europe/Helsinki", 0}, {"RO", "Europe/Bucharest", 0}, {"CY", "Asia/Nicosia", 0},
		{"JP", "Asia/Tokyo", 0}, {"IN", "Asia/Kolkata", 0},
		{"US", "Pacific/Honolulu", 0}, {"CA", "America/Vancouver", time.Hour},
		{"AU", "Australia/Perth", time.Hour}, {"BR", "America/Rio_Branco", time.Hour},
		{"TR", "Europe/Istanbul", time.Hour}, {"NZ", "Pacific/Auckland", time.Hour},
		{"RU", "Europe/Kaliningrad", time.Hour}, {"NP", "Asia/Kathmandu", time.Hour},
		{"", "UTC", 0}, {"ZZ", "UTC", 0},
	} {
		zone, err := time.LoadLocation(tt.zone)
		if err != nil {
			t.Fatal(err)
		}
		var country [2]byte
		copy(country[:], tt.country)
		day := time.Date(2000, 1, 1, 0, 0, 0, 0, time.UTC)
		for ; day.Year() < 2030; day = day.AddDate(0, 0, 1) {
			midnight := time.Date(day.Year(), day.Month(), day.Day(), 0, 0, 0, 0, zone)
			if late := In(country, day).Sub(midnight); late < 0 || late > tt.latest {
				t.Fatalf("In(%q, %s) is %v after %s, want between 0 and %v",
					tt.country, day.Format(time.DateOnly), late, midnight, tt.latest)
			}
		}
	}
}
