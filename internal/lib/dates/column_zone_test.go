package dates

import (
	"testing"
	"time"
)

var zonesByName = map[string]string{
	"unsubscribed_at_utc":     "+00:00",
	"unsubscribed_at (UTC)":   "+00:00",
	"unsubscribedAtUtc":       "+00:00",
	"unsubscribedatutc":       "+00:00",
	"OptOutUTCDate":           "+00:00",
	"UTC time of opt-out":     "+00:00",
	"post_date_gmt":           "+00:00",
	"Date (UTC+00:00)":        "+00:00",
	"Date (GMT+2)":            "+02:00",
	"Date (UTC +5:30)":        "+05:30",
	"Date (UTC−05:00)":        "-05:00",
	"created_at_utc_minus_8":  "-08:00",
	"Date (UTC/GMT -5)":       "-05:00",
	"Date (UTC offset -5)":    "-05:00",
	"Date (-05:00 UTC)":       "-05:00",
	"Date (UTC\u20115)":       "-05:00",
	"opt-in-2 (UTC)":          "+00:00",
	"Date (UTC+0)":            "+00:00",
	"Date (GMT+5.5)":          "",
	"Date (GMT+25)":           "",
	"unsubscribed_at":         "",
	"OptOutCreated":           "",
	"OUTCOME_DATE":            "",
	"consent_mgmt_updated_at": "",
}

func TestZoneInName(t *testing.T) {
	for name, want := range zonesByName {
		got := ""
		if zone, _ := zoneInName(name); zone != nil {
			got = time.Unix(0, 0).In(zone).Format("-07:00")
		}
		if got != want {
			t.Errorf("zoneInName(%q) = %q, want %q", name, got, want)
		}
	}
}

// FuzzZoneInName checks that no name yields an offset that doesn't exist.
func FuzzZoneInName(f *testing.F) {
	for name := range zonesByName {
		f.Add(name)
	}
	f.Fuzz(func(t *testing.T, name string) {
		zone, _ := zoneInName(name)
		if zone == nil {
			return
		}
		if _, seconds := time.Unix(0, 0).In(zone).Zone(); max(seconds, -seconds) > 14*60*60 {
			t.Errorf("zoneInName(%q) is %d seconds from UTC, want at most 14 hours", name, seconds)
		}
	})
}
