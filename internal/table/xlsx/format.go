package xlsx

import (
	"math"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// numberFormat is a spreadsheet's display format for numbers.
type numberFormat struct {
	date, clock, seconds bool // the parts of a time that are displayed
	digits               int  // the minimum number of digits, for formats with leading zeros
	struckOut            bool
	color                string // background or font color; "" for none
}

// builtInFormat returns a predefined number format (ECMA-376, Part 1, 18.8.30). These have ids
// below 164, and aren't declared in the file. Ids 27 to 58 include the East Asian date formats.
func builtInFormat(id int) numberFormat {
	switch {
	case id >= 14 && id <= 17, id >= 27 && id <= 31, id == 36, id >= 50 && id <= 58:
		return numberFormat{date: true}
	case id == 18, id == 20, id == 32, id == 34:
		return numberFormat{clock: true}
	case id == 19, id == 21, id == 33, id == 35, id >= 45 && id <= 47:
		return numberFormat{clock: true, seconds: true}
	case id == 22:
		return numberFormat{date: true, clock: true}
	}
	return numberFormat{}
}

// literals matches the non-numeric parts of a format code: literal text, colors and locales. It
// captures elapsed-time codes such as [h], so that they can be kept.
var literals = regexp.MustCompile(`(?s)[\\_*].?|"[^"]*"?|\[(h+|m+|s+)\]|\[[^\]]*\]?`)

// parseNumberFormat parses a format code such as dd.mm.yyyy hh:mm. It extracts only the zero
// padding, and which date and time components are shown.
func parseNumberFormat(code string) numberFormat {
	code, _, _ = strings.Cut(literals.ReplaceAllString(strings.ToLower(code), "$1"), ";")
	if code != "" && strings.Trim(code, "0") == "" {
		return numberFormat{digits: len(code)}
	}
	if code == "general" || strings.ContainsAny(code, "#?") {
		return numberFormat{}
	}
	f := numberFormat{clock: strings.ContainsAny(code, "hs"), seconds: strings.Contains(code, "s")}
	f.date = strings.ContainsAny(code, "yd") || (strings.Contains(code, "m") && !f.clock)
	return f
}

// format renders a numeric cell as the user typed it. Numbers of up to 15 digits have no exponent.
// Dates use the layout 2006-01-02 15:04:05, shortened to their precision. The precision matters,
// because a date-only opt-out is recorded at the end of that day.
func (f numberFormat) format(value string, from1904 bool) string {
	number, err := strconv.ParseFloat(value, 64)
	if err != nil {
		return value
	}
	if f.date || f.clock {
		if shown, valid := f.time(number, from1904); valid {
			return shown
		}
	}
	if strings.Trim(value, "0123456789") != "" && math.Abs(number) < 1e15 {
		// Round to the 15 significant digits that spreadsheets use. The file stores 17. A longer
		// number keeps its text, because rounding would turn it into another id.
		short, _ := strconv.ParseFloat(strconv.FormatFloat(number, 'g', 15, 64), 64) // can't fail
		value = strconv.FormatFloat(short, 'f', -1, 64)
	}
	if missing := f.digits - len(value); missing > 0 && strings.Trim(value, "0123456789") == "" {
		value = strings.Repeat("0", missing) + value
	}
	return value
}

// time formats a spreadsheet serial date as a date, a time of day or both.
func (f numberFormat) time(days float64, from1904 bool) (shown string, valid bool) {
	const lastDay, dayInMillis = 2958465, 24 * 60 * 60 * 1000 // 31 December 9999
	if !(days >= 0 && days <= lastDay) {
		return "", false
	}
	millis := int64(math.Round(days * dayInMillis))
	day, clock := int(millis/dayInMillis), time.Duration(millis%dayInMillis)*time.Millisecond
	epoch := time.Date(1899, 12, 30, 0, 0, 0, 0, time.UTC)
	switch {
	case from1904:
		epoch = time.Date(1904, 1, 1, 0, 0, 0, 0, time.UTC)
	case day < 60: // spreadsheets wrongly treat 1900 as a leap year
		epoch = epoch.AddDate(0, 0, 1)
	}
	at := epoch.AddDate(0, 0, day).Add(clock)
	switch {
	case day == 0 && !f.date:
		return at.Format(time.TimeOnly), true
	case clock == 0: // a date without a time of day, whatever the format displays
		return at.Format(time.DateOnly), true
	case clock%time.Minute == 0 && !f.seconds:
		return at.Format("2006-01-02 15:04"), true
	}
	return at.Format("2006-01-02 15:04:05.999"), true
}
