package timeflag

import (
	"testing"
	"time"
)

// An invalid value must leave the flag unset, because the user may skip an interactive prompt after
// a typo.
func TestInstantKeepsNoInvalidTime(t *testing.T) {
	var at Instant
	if err := at.Set("yesterday"); err == nil || !at.IsZero() {
		t.Errorf("Set(\"yesterday\") = %v with value %+v, want an error and the zero value",
			err, at)
	}
}

func TestTimeWithoutZone(t *testing.T) {
	for _, test := range []struct {
		at, zone  string
		optOut    string
		needsZone bool
	}{
		{at: "2026-01-10 09:00", optOut: "2026-01-10T21:00:59Z", needsZone: true},
		{at: "10.01.2026 18:30:05", optOut: "2026-01-11T06:30:05Z", needsZone: true},
		{at: "2026-01-10 09:00", zone: "UTC", optOut: "2026-01-10T09:00:59Z"},
		{at: "2026-01-10 09:00", zone: "America/New_York", optOut: "2026-01-10T14:00:59Z"},
		{at: "2026-01-10T09:00:00+01:00", optOut: "2026-01-10T08:00:00Z"},
		{at: "2026-01-10", optOut: "2026-01-10T23:59:59Z"},
	} {
		t.Run(test.at+" "+test.zone, func(t *testing.T) {
			var at Instant
			if err := at.Set(test.at); err != nil {
				t.Fatal(err)
			}
			var times TimeParser
			if err := times.zone.Set(test.zone); err != nil && test.zone != "" {
				t.Fatal(err)
			}

			if err := times.RequireZone(at); (err != nil) != test.needsZone {
				t.Errorf("RequireZone() = %v, want an error: %t", err, test.needsZone)
			}
			got := times.Parse("--at ", at, LatestTime).Format(time.RFC3339)
			if got != test.optOut {
				t.Errorf("Parse(LatestTime) = %s, want %s", got, test.optOut)
			}
		})
	}
}
