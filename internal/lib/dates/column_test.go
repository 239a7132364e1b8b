package dates

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"pgregory.net/rapid"

	"github.com/consentd/consentd/internal/test/testrapid"
)

// testNow is the fixed current time used in tests.
var testNow = time.Date(2026, 12, 20, 0, 0, 0, 0, time.UTC)

// newTestColumn returns a Column that has observed the given values.
func newTestColumn(stated Order, values ...string) *Column {
	c := NewColumn(stated)
	c.now = testNow
	for _, value := range values {
		c.Observe(value)
	}
	return c
}

// format formats t in UTC at the precision of the original input.
func (t Time) format() string {
	at := t.Clock
	if t.Zone != nil {
		_, offset := at.In(t.Zone).Zone()
		at = at.Add(-time.Duration(offset) * time.Second)
	}
	switch {
	case at.IsZero():
		return ""
	case t.Precision == 0:
		return at.Format(time.DateOnly)
	case t.Precision == time.Minute:
		return at.Format("2006-01-02 15:04")
	}
	return at.Format("2006-01-02 15:04:05.999999")
}

// TestDateFormats parses each value in a single-value column. TestDateFormatsRoundTrip covers the
// formats that package time can produce.
func TestDateFormats(t *testing.T) {
	const at, day = "2023-05-25 10:11:12", "2023-05-25"
	const minute = "2023-05-25 10:11"
	for want, values := range map[string][]string{
		at: {
			"2023-05-25 12:11:12+02", "2023-05-25 12:11:12 CEST", "2023-05-25 06:11:12 EDT",
			"25/05/2023 10:11:12", "05/25/2023 10:11:12", "5/25/2023, 10:11:12 AM",
			"5/25/23 10:11:12",
			"Thu, 25 May 2023 12:11:12 +0200 (CEST)", "Thu May 25 12:11:12 CEST 2023",
			"Thu May 25 2023 12:11:12 GMT+0200 (Central European Summer Time)",
			"2023-05-25T12:11:12+02:00[Europe/Berlin]",
			"1685009472", "1685009472000", "1685009472000000", "1685009472.0", "45071.4244444444",
			"45071,4244444444",
		},
		"2023-05-25 10:11:12.183465": {
			"2023-05-25 10:11:12.183465+00:00", "2023-05-25T10:11:12,183465Z",
		},
		"2023-05-25 10:11:12.183": {"2023-05-25 10:11:12,183", "1685009472183", "1685009472.183"},
		minute: {
			"25/05/2023 10:11", "5/25/2023 10:11 AM", "5/25/2023 10:11am", "25/05/23 10:11",
			"May 25, 2023 at 10:11 a.m.", "May 25th, 2023 @ 10:11 am", "25. Mai 2023 um 10:11 Uhr",
			"25 mai 2023 à 10:11", "25 mai 2023 10h11", "25 de mayo de 2023 a las 10:11",
			"25 de mayo de 2023, 10:11 a. m.", "25 maggio 2023 alle ore 10:11",
			"25 mei 2023 om 10:11",
		},
		day: {
			"25/05/2023", "05/25/2023", "05-25-2023", "5/25/23", "25 05 2023", "45071", "45071.0",
			"25 may 2023", "25 MAY 2023", "25th May 2023", "25th of May 2023", "25MAY2023",
			"25. Mai 2023", "Donnerstag, 25. Mai 2023", "Do., 25.05.2023", "Do, 25.05.2023",
			"25 mai 2023", "jeudi 25 mai 2023", "jeu. 25 mai 2023", "25 mayo 2023",
			"jueves, 25 de mayo de 2023", "25-mag-2023", "giovedì 25 maggio 2023",
			"donderdag 25 mei 2023", "Thu 25/05/2023",
		},
		"2023-03-01": {"1 März 2023", "1. Mär. 2023", "1 mars 2023", "1er mars 2023",
			"1 marzo 2023", "1 maart 2023", "01-mrt-2023", "1st March 2023", "Mar 1, 2023",
			"1 Mrz 2023", "1 ma\u0308rz 2023"},
		"2023-08-15": {"15 août 2023", "15 aout 2023", "15 agosto 2023", "15 ago. 2023",
			"15 augustus 2023", "mar. 15 août 2023", "mar. 15/08/2023"},
		"2023-01-02": {"2. Jänner 2023", "2 enero 2023", "2 gennaio 2023", "2 janv. 2023",
			"2 ene 2023", "02.01.2023", "Mon 01/02/2023"},
		"2023-12-12": {"12/12/2023", "12-12-2023", "12 déc. 2023", "12 dic 2023", "12. Dez. 2023",
			"12 décembre 2023"},
		"2023-05-31": {"23-05-31", "31-05-23"},
	} {
		for _, value := range values {
			got, err := newTestColumn(UnknownOrder, value).Read(value)
			if err != nil || got.format() != want {
				t.Errorf("Read(%q) = %s, %v, want %s", value, got.format(), err, want)
			}
		}
	}
}

func TestInvalidDates(t *testing.T) {
	for want, values := range map[string][]string{
		"ambiguous day and month": {"01/02/2023", "1/2/2023 10:11", "01-02-2023", "1/2/23",
			"25-05-23", "01 02 2023"},
		"no such day": {"31/02/2026 12:00", "2026-02-30", "2026-13-01", "32.01.2026",
			"30 Feb 2026", "Fri, 25 May 2023", "13/13/2023"},
		"is a placeholder, not a date": {"0", "0000-00-00", "0000-00-00 00:00:00", "00.00.0000",
			"1970-01-01", "1970-01-01 00:00:00", "1970-01-01T00:00:00Z", "0001-01-01T00:00:00Z",
			"0001-01-01 00:00:00 +0000 UTC", "00/01/1900", "9999-12-31 23:59:59"},
		"isn't a valid time: use": {"########", "now", "2023", "2023-05", "May 2023", "25 May",
			"jui 25 2023", "25052023", "4711", "99999", "12", "-", "n/a", "+491713920001",
			"491713920001", "01713920001", "1.2.3.4", "192.0.2.1", "2023-05-25 25:00",
			"2023-05-25 10:60", "2023-05-25 24:01", "2023-05-25 15:11 AM", "2023-05-25 0:11 PM",
			"2023-05-25 10:11 IST", "2023-05-25 10:11 +2500", "2023-05-25 10:11 (soon)",
			"2023-W21-4", "2023-05-25 10:11 10:12", "25/05/2023/1", "yes", "anna@example.com",
			strings.Repeat("1 ", 200)},
		"rounded by a spreadsheet": {"1.68501E+12", "1,68501E+12"},
	} {
		for _, value := range values {
			got, err := newTestColumn(UnknownOrder, value).Read(value)
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("Read(%q) = %s, %v, want an error containing %q",
					value, got.format(), err, want)
			}
			if errors.Is(err, ErrNoDate) != (want == "is a placeholder, not a date") {
				t.Errorf("Read(%q) error = %v, want ErrNoDate if and only if the value is a "+
					"placeholder", value, err)
			}
		}
	}
}

func TestDateColumns(t *testing.T) {
	const refused = "refused"
	tests := []struct {
		name, column string // values, separated by |
		stated       Order
		order        Order
		sure         bool
		want         string // expected dates, separated by |
	}{
		{"the day is first", "25/05/2023|05/06/2023|1-2-2023", 0, DayFirst, true,
			"2023-05-25|2023-06-05|2023-02-01"},
		{"both fit", "05/06/2023|07/07/2023|2023-05-25|5 May 2023", 0, 0, false,
			refused + "|2023-07-07|2023-05-25|2023-05-05"},
		{"both fit, and one is stated", "05/06/2023", DayFirst, DayFirst, false, "2023-06-05"},
		{"both fit, and the other is stated", "05/06/2023", MonthFirst, MonthFirst, false,
			"2023-05-06"},
		{"the column outweighs what is stated", "05/06/2023|05/25/2023", DayFirst, MonthFirst, true,
			"2023-05-06|2023-05-25"},
		{"neither fits", "25/05/2023|05/25/2023|05/06/2023", DayFirst, 0, false,
			"2023-05-25|2023-05-25|" + refused},
		{"dots", "05.06.2023", 0, DayFirst, false, "2023-06-05"},
		{"dots with the month first", "05.06.2023|05.25.2023", 0, MonthFirst, true,
			"2023-05-06|2023-05-25"},
		{"dots among month-first slashes", "05.06.2023|05/25/2023", 0, MonthFirst, true,
			refused + "|2023-05-25"},
		{"dots set the order for slashes", "25.05.2023|05/06/2023", 0, DayFirst, true,
			"2023-05-25|2023-06-05"},
		{"an invalid date sets no order", "31/02/2023|05/06/2023", 0, 0, false,
			refused + "|" + refused},
		{"no order at all", "2023-05-25|1685009472|2023/06/05", 0, 0, false,
			"2023-05-25|2023-05-25|2023-06-05"},
		{"short years first", "23-05-25|23-05-31|24-02-01", 0, 0, false,
			"2023-05-25|2023-05-31|2024-02-01"},
		{"short years last", "25-05-23|31-05-23|01-02-24", 0, DayFirst, true,
			"2023-05-25|2023-05-31|2024-02-01"},
		{"a spreadsheet's numbers", "45071|45072.5", 0, 0, false, "2023-05-25|2023-05-26"},
		{"numbers beside dates", "45071|2023-05-25", 0, 0, false, refused + "|2023-05-25"},
		{"ids", "45071|99821|12", 0, 0, false, refused + "|" + refused + "|" + refused},
		{"years", "2023|2024", 0, 0, false, refused + "|" + refused},
	}
	for _, tt := range tests {
		values := strings.Split(tt.column, "|")
		d := newTestColumn(tt.stated, values...)
		var got []string
		for _, value := range values {
			at, err := d.Read(value)
			day, _, _ := strings.Cut(at.format(), " ")
			if err != nil {
				day = refused
			}
			got = append(got, day)
		}
		order, sure := d.Order()
		if days := strings.Join(got, "|"); order != tt.order || sure != tt.sure || days != tt.want {
			t.Errorf("%s: got dates %s and Order() = %q, %t, want %s and %q, %t",
				tt.name, days, order, sure, tt.want, tt.order, tt.sure)
		}
	}
}

// dateLayouts are unambiguous layouts. Some have no time of day.
var dateLayouts = []string{
	time.DateTime, time.DateOnly, time.RFC3339, time.RFC3339Nano, time.RFC1123, time.RFC1123Z,
	time.RFC850, time.ANSIC, time.UnixDate, "2006-01-02T15:04:05", "2006-01-02T15:04Z07:00",
	"2006-01-02 15:04", "2006-01-02 15:04:05 -0700", "2006-01-02 15:04:05Z07:00",
	"2006-01-02T15:04:05-0700", "2006-01-02 15:04:05.999999 -0700 MST",
	"20060102", "20060102T150405", "20060102T150405Z0700", "20060102150405", "200601021504",
	"20060102 15:04:05", "2006/1/2", "2006/01/02 15:04:05", "2006.01.02 15:04:05", "2006. 01. 02.",
	"2.1.2006", "2. 1. 2006", "02.01.2006 15:04", "02.01.2006 15.04", "02.01.2006 15.04.05",
	"02.01.2006, 15:04:05 Uhr", "02.01.2006 - 15:04:05", "15:04:05 02.01.2006", "02.01.06",
	"2 January 2006", "January 2, 2006 3:04 PM", "January 2nd, 2006", "Jan 2, 2006", "Jan 2,2006",
	"Jan 2 2006", "2006 Jan 2", "2006-Jan-02", "02-Jan-2006", "02-Jan-06", "02/Jan/2006",
	"2Jan2006 15:04:05", "Monday, January 2, 2006", "Monday, 2 January 2006 at 3:04:05 pm",
}

// ambiguousLayouts are numeric layouts in which the order of day and month may be ambiguous.
var ambiguousLayouts = []string{
	"02/01/2006", "01/02/2006", "Mon 02/01/2006", "2-1-2006", "1/2/06", "2/1/06", "02-01-06",
	"06-01-02", "01-02-06", "01.02.2006",
}

// TestDateFormatsRoundTrip formats random times in every layout, in a zone with daylight saving
// time, and reads them as a column. Days with an ambiguous order may be rejected.
func TestDateFormatsRoundTrip(t *testing.T) {
	zones := []string{"UTC", "Europe/Berlin", "America/New_York", "Australia/Lord_Howe"}
	testrapid.Check(t, func(t *rapid.T) {
		zone, err := time.LoadLocation(rapid.SampledFrom(zones).Draw(t, "zone"))
		if err != nil {
			t.Fatal(err)
		}
		times := rapid.SliceOfN(rapid.Int64Range(1e9, testNow.Unix()), 1, 20).Draw(t, "times")
		for i, layout := range slices.Concat(dateLayouts, ambiguousLayouts) {
			certain := i < len(dateLayouts)
			values := make([]string, len(times))
			for i, unix := range times {
				at := time.Unix(unix, 0).In(zone)
				values[i] = at.Format(layout)
				certain = certain || at.Day() > 12 && !strings.HasSuffix(layout, "-06") &&
					!strings.HasPrefix(layout, "06")
			}
			if layout == "01.02.2006" && !certain {
				continue // dotted dates default to day first
			}
			column := newTestColumn(UnknownOrder, values...)
			for i, text := range values {
				at := time.Unix(times[i], 0).In(zone)
				_, offset := at.Zone()
				if offset != 0 && strings.Contains(layout, "MST") &&
					!strings.Contains(layout, "-07") {
					continue // few zone abbreviations are supported
				}
				got, err := column.Read(text)
				if err != nil && !certain && strings.Contains(err.Error(), "ambiguous day") {
					continue
				}
				want := Time{Clock: at.UTC(), Precision: got.Precision}
				if got.Zone == nil {
					want.Clock = want.Clock.Add(time.Duration(offset) * time.Second)
				}
				if err != nil || got.format() != want.format() {
					t.Fatalf("Read(%q) = %s, %v, want %s", text, got.format(), err, want.format())
				}
			}
		}
	})
}

// FuzzDates parses arbitrary values. If a value parses without an explicit date order, then
// specifying an order must not change the result, except for dotted dates.
func FuzzDates(f *testing.F) {
	for _, seed := range []string{
		"25/05/2023", "2023-05-25T10:11:12.5+02:00", "mar. 25 mai 2023 à 10h11", "1,68E+12",
		"45071.42", "Thu May 25 12:11:12 CEST 2023", "20230525T1011Z", "[", "25.05.2023 (",
	} {
		f.Add(seed, "05/06/2023")
	}
	f.Fuzz(func(t *testing.T, value, other string) {
		got, err := newTestColumn(UnknownOrder, value, other).Read(value)
		if err != nil {
			var reason Error
			if !errors.As(err, &reason) {
				t.Fatal(err)
			}
			return
		}
		if got.Clock.IsZero() || got.Precision < 0 || got.Precision > 24*time.Hour {
			t.Fatalf("Read(%q) = %+v, want a non-zero time with a precision from 0 to 24h",
				value, got)
		}
		written, ok := parse(value)
		for _, order := range []Order{DayFirst, MonthFirst} {
			stated, err := newTestColumn(order, value, other).Read(value)
			if err != nil ||
				stated.format() != got.format() && (!ok || written.separator != '.') {
				t.Fatalf("Read(%q) with order %d = %s, %v, want %s",
					value, order, stated.format(), err, got.format())
			}
		}
	})
}

func BenchmarkDates(b *testing.B) {
	for _, value := range []string{"2023-05-25 10:11:12", "25.05.2023",
		"Thu, 25 May 2023 12:11:12 +0200", "1685009472"} {
		b.Run(fmt.Sprintf("%q", value), func(b *testing.B) {
			d := newTestColumn(UnknownOrder, value)
			b.ReportAllocs()
			for b.Loop() {
				d.Observe(value)
				if _, err := d.Read(value); err != nil {
					b.Fatal(err)
				}
			}
		})
	}
}
