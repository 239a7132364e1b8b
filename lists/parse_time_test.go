package lists

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/internal/lib/dates"
	"github.com/consentd/consentd/internal/lib/textfile"
	"github.com/consentd/consentd/internal/table/rowerr"
)

// newTimes returns a timeColumn that has observed the given values.
func newTimes(zone *time.Location, values ...string) *timeColumn {
	column := &timeColumn{dates.NewColumn(dates.UnknownOrder), dates.NewColumnZone("", zone)}
	for _, value := range values {
		column.Observe(textfile.Clean(value))
	}
	return column
}

// formatInterval formats a time range, as a plain date if the range is exactly one UTC day.
func formatInterval(first, last time.Time) string {
	const layout, day = "2006-01-02 15:04:05.999999", 24 * time.Hour
	first, last = first.UTC(), last.UTC()
	switch {
	case first.IsZero():
		return ""
	case first.Equal(last):
		return first.Format(layout)
	case first.Equal(first.Truncate(day)) && last.Sub(first) == day-time.Millisecond:
		return first.Format(time.DateOnly)
	}
	return first.Format(layout) + " to " + last.Format(layout)
}

// TestMonthNamesInOptOuts checks that a month isn't read as a word, such as "may" for a permission.
func TestMonthNamesInOptOuts(t *testing.T) {
	mapped := map[string]string{"subject": "email", "withdrawn_at": "unsubscribed_at"}
	for _, names := range []string{
		"Jan Feb Mar Apr May Jun Jul Aug Sep Oct Nov Dec",
		"January February March April May June July August September October November December",
		"Januar Februar März April Mai Juni Juli August September Oktober November Dezember",
		"janvier février mars avril mai juin juillet août septembre octobre novembre décembre",
		"enero febrero marzo abril mayo junio julio agosto septiembre octubre noviembre diciembre",
		"gen feb mar apr mag giu lug ago set ott nov dic",
		"jan feb mrt apr mei jun jul aug sep okt nov dec",
	} {
		for i, name := range strings.Fields(names) {
			list := "email,unsubscribed_at\na@example.org,16 " + name + " 2024\n"
			want := fmt.Sprintf("email,unsubscribed_at\na@example.org,2024-%02d-16\n", i+1)

			for _, o := range []Options{
				{Permission: "newsletter/email", Format: Auto},
				{Permission: "newsletter/email", Format: CSV, Columns: mapped},
			} {
				equal(t, name, formatRow(readList(t, o, list)[0]),
					formatRow(readList(t, o, want)[0]))
			}
		}
	}
}

// TestParseTime parses times in Europe/Berlin, where daylight saving time starts on 29 March 2026
// at 2:00 and ends on 25 October at 3:00. Reading the values from a column must give the same
// results.
func TestParseTime(t *testing.T) {
	berlin := must[*time.Location](t)(time.LoadLocation("Europe/Berlin"))
	for text, want := range map[string]string{
		"10.07.2026 09:00":          "2026-07-10 07:00:00 to 2026-07-10 07:00:59.999",
		" 2026-7-1 09:00:05 ":       "2026-07-01 07:00:05",
		"2026-07-10T09:00:05.250":   "2026-07-10 07:00:05.25",
		"2026-07-10":                "2026-07-09 22:00:00 to 2026-07-10 21:59:59.999, a date",
		"10.07.2026 24:00":          "2026-07-10 22:00:00 to 2026-07-10 22:00:59.999",
		"2026-07-10T09:00:00+02:00": "2026-07-10 07:00:00, with a zone",
		"2026-07-10T09:00+02:00":    "2026-07-10 07:00:00 to 2026-07-10 07:00:59.999, with a zone",
		"2026-03-29 01:59:59":       "2026-03-29 00:59:59",
		"2026-03-29 03:00:00":       "2026-03-29 01:00:00",
		"2026-03-29 02:30:00":       "2026-03-29 00:30:00 to 2026-03-29 01:30:00, from the last",
		"2026-03-29":                "2026-03-28 23:00:00 to 2026-03-29 21:59:59.999, a date",
		"2026-10-25 01:59:59":       "2026-10-24 23:59:59",
		"2026-10-25 03:00:00":       "2026-10-25 02:00:00",
		"2026-10-25 02:30:00":       "2026-10-25 00:30:00 to 2026-10-25 01:30:00, from the last",
		"2026-10-25":                "2026-10-24 22:00:00 to 2026-10-25 22:59:59.999, a date",
	} {
		at := must[dates.Range](t)(dates.ParseRange(text, berlin))
		between := formatInterval(at.Earliest, at.Latest)
		got := between
		if at.IsDate {
			got += ", a date"
		}
		if at.HasZone {
			got += ", with a zone"
		}
		if at.Start.After(at.Earliest) && at.Start.Equal(at.Latest) {
			got += ", from the last"
		}
		equal(t, text, got, want)
		inColumn := must[interval](t)(newTimes(berlin, text).read(text))
		equal(t, text+" in a column",
			formatInterval(inColumn.first().AsTime(), inColumn.last().AsTime()), between)
	}
}

// TestParseTimeErrors covers the errors that TestInvalidDates in package dates doesn't.
func TestParseTimeErrors(t *testing.T) {
	for text, want := range map[string]string{
		"":           "isn't a valid time: use",
		"1700000000": "isn't a valid time: use",
		"1/2/2026":   "ambiguous day and month",
	} {
		_, err := dates.ParseRange(text, time.UTC)
		hasText(t, text, err, want)
	}
}

// TestTimeCells parses time cells with stray characters, and in various formats and time zones.
func TestTimeCells(t *testing.T) {
	berlin := must[*time.Location](t)(time.LoadLocation("Europe/Berlin"))
	const at = "2023-05-25 10:11:12"
	for _, tt := range []struct {
		zone        *time.Location
		value, want string
	}{
		{time.UTC, "", ""}, {time.UTC, "  ", ""}, {time.UTC, "\u00a0", ""},
		{time.UTC, `"2023-05-25 10:11:12"`, at},
		{time.UTC, "'2023-05-25 10:11:12", at},
		{time.UTC, "\ufeff2023-05-25 10:11:12", at},
		{time.UTC, "5/25/2023, 10:11:12\u202fAM", at},
		{time.UTC, "\u200e5/\u200e25/2023 10:11:12", at},
		{nil, "2023-05-25", "2023-05-24 10:00:00 to 2023-05-26 11:59:59.999"},
		{berlin, "46204.5", "2026-07-01 10:00:00"},
		{berlin, "46204", "2026-06-30 22:00:00 to 2026-07-01 21:59:59.999"},
		{berlin, "1779703872", "2026-05-25 10:11:12"},
	} {
		got := must[interval](t)(newTimes(tt.zone, tt.value).read(tt.value))
		equal(t, tt.value, formatInterval(got.first().AsTime(), got.last().AsTime()), tt.want)
	}
	for value, want := range map[string]string{
		"2300-01-01": reasonUnreadableTime, "yes": reasonUnreadableTime, "1970-01-01": reasonNoTime,
	} {
		_, err := newTimes(nil, value).read(value)
		var broken *RowError
		if !errors.As(err, &broken) || broken.Reason() != want {
			t.Errorf("read(%q) = %v, want a RowError with reason %s", value, err, want)
		}
	}
}

func TestParseDateOrder(t *testing.T) {
	for _, order := range []DateOrder{DayFirst, MonthFirst} {
		name := strings.ToUpper(order.String())
		equal(t, name, must[DateOrder](t)(ParseDateOrder(name)), order)
	}
	for _, name := range []string{"", "ymd"} {
		_, err := ParseDateOrder(name)
		hasText(t, name, err, "choose dmy")
	}
}

func TestQuotedValues(t *testing.T) {
	for value, want := range map[string]string{
		strings.Repeat("ü", 40): `"` + strings.Repeat("ü", 40) + `"`,
		strings.Repeat("ü", 41): "(redacted)", "a@example.org": "(redacted)", "\xff": "(redacted)",
	} {
		equal(t, value, rowerr.Quote(value), want)
	}
}

func TestAmbiguousFlagSuggestsISO(t *testing.T) {
	_, err := dates.ParseRange("03/04/2026", nil)
	hasText(t, "ParseTime", err, "YYYY-MM-DD")
}

// A column's name and Options.Zone may disagree, and either may be wrong. Neither reading may then
// let a consent override an opt-out.
func TestZoneInColumnName(t *testing.T) {
	east, west := time.FixedZone("CEST", 2*60*60), time.FixedZone("EST", -5*60*60)
	for _, tt := range []struct {
		label              string
		zone               *time.Location
		granted, withdrawn string
	}{
		{"UTC", time.UTC, "10T10:00", "10T10:00"},
		{"UTC", east, "10T08:00", "10T10:00"},
		{"UTC", west, "10T10:00", "10T15:00"},
		{"(GMT-5)", west, "10T15:00", "10T15:00"},
		{"(GMT-5)", east, "10T08:00", "10T15:00"},
		{"(UTC/GMT -5)", west, "10T15:00", "10T15:00"},
		{"(UTC+01:00) Berlin", east, "10T08:00", "10T09:00"},
		{"(GMT/local)", west, "10T10:00", "10T15:00"},
		{"(GMT-3.5)", east, "09T20:00", "10T22:00"},
		{"gmt_2", time.UTC, "09T20:00", "10T22:00"},
		{"(GMT/local)", nil, "09T20:00", "10T22:00"},
	} {
		for kind, want := range map[string]string{"granted": tt.granted, "withdrawn": tt.withdrawn} {
			column := "Date " + tt.label
			list := "email,\"" + column + "\"\na@example.org,2024-06-10 10:00:00\n"
			o := Options{
				Permission: "newsletter/email",
				Zone:       tt.zone,
				Format:     CSV,
				Columns:    map[string]string{"subject": "email", kind + "_at": column},
			}

			row := readAll(t, openList(t, o, writeList(t, "list.csv", list)))[0]
			hasText(t, column+" in "+tt.zone.String(), formatRow(row), kind+" 2024-06-"+want)
		}
	}
}

// A list without a mapping gets the same care.
func TestZoneInInferredColumnName(t *testing.T) {
	const list = "email,status,unsubscribed_at_utc\na@example.org,unsubscribed,2024-06-10 10:00:00\n"
	o := Options{Permission: "newsletter/email", Format: Auto, Zone: time.FixedZone("", 2*60*60)}

	row := readAll(t, openList(t, o, writeList(t, "list.csv", list)))[0]
	hasText(t, "row", formatRow(row), "withdrawn 2024-06-10T10:00:00")
}
