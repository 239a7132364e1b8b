// Package dates parses timestamps in the formats that tools, spreadsheets and people write. It
// infers the order of day and month from a whole column.
package dates

import (
	"errors"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Order is the order of day and month in numeric dates.
type Order uint8

// Date orders.
const (
	UnknownOrder Order = iota
	DayFirst
	MonthFirst
)

// Time is a parsed timestamp whose zone may be unknown.
type Time struct {
	Clock     time.Time      // wall-clock time, stored as UTC
	Precision time.Duration  // precision of the input; 0 for a date without a time
	Zone      *time.Location // nil if the input has no zone
}

// Error is a parse error. Its message is a suffix, to be appended to the invalid value.
type Error string

func (e Error) Error() string { return string(e) }

// Parse errors.
const (
	// ErrNoDate is returned for a placeholder that tools write for a missing date: 0000-00-00, the
	// Unix or spreadsheet epoch, Go's zero time, or the year 9999.
	ErrNoDate Error = " is a placeholder, not a date"
	// ErrUnknownOrder is returned for an ambiguous date, such as 05/06/2023. Column.Stated resolves
	// it.
	ErrUnknownOrder Error = ": ambiguous day and month"
	// ErrNoTime is returned for a value that isn't a timestamp.
	ErrNoTime Error = " isn't a valid time: use 2019-05-25 10:11:12, 2019-05-25T10:11:12Z or " +
		"25.05.2019 10:11"

	errNoSuchDay  Error = " isn't a valid time: no such day"
	errBothOrders Error = ": ambiguous day and month, because the column mixes both " +
		"orders: write dates as 2023-05-25"
	errShortened Error = " was rounded by a spreadsheet: format the column as dates, " +
		"and save it again"
	errMixedSerial Error = " may be a spreadsheet serial date, but the column has other " +
		"values too: format the column as dates, and save it again"
)

// orderSet is a set of possible orders of a numeric date.
type orderSet uint8

const (
	dayMonthYear = orderSet(DayFirst)
	monthDayYear = orderSet(MonthFirst)
	// yearMonthDay is for dates such as 23-05-31. Dates that start with a four-digit year are
	// unambiguous, and need no order.
	yearMonthDay orderSet = 4

	allOrders = dayMonthYear | monthDayYear | yearMonthDay
)

// Column infers the timestamp format from all values in a column, and parses them.
//
// 05/06/2023 could be in May or June. Other values usually resolve this: a single 25/06/2023 rules
// out month-first. If both orders fit, Stated is used. If Stated is unset, ambiguous values fail to
// parse, but the others still succeed.
//
// Spreadsheets store dates as five-digit serial numbers, which look like many ids and postal codes.
// Such numbers are parsed as dates only if the column contains nothing else.
type Column struct {
	// Stated is the user-specified order of day and month, used if the values are ambiguous.
	Stated Order
	// HasClock is set if a value has a time of day.
	HasClock bool
	// LacksZone is set if a value other than a placeholder has a time of day, but no zone.
	LacksZone bool

	now                time.Time // rules out future readings, such as 2031 for 31-05-23
	possible           orderSet  // the orders that fit all values so far
	hasDots            bool      // saw a date like 25.06.2023
	hasOtherSeparators bool      // saw a date like 25/06/2023 or 25-06-2023
	hasMonthFirstDots  bool      // saw a date like 06.25.2023
	values             int       // number of values that are neither empty nor 0
	serials            int       // number of values that may be spreadsheet serial dates
}

// NewColumn returns a Column that uses the stated day/month order for ambiguous dates.
func NewColumn(stated Order) *Column {
	return &Column{Stated: stated, now: time.Now(), possible: allOrders}
}

// Observe feeds a value to format detection. Observe all values before the first call to Read.
func (c *Column) Observe(text string) {
	if text == "" {
		return
	}
	if number, ok := parseNumber(text); ok {
		if c.isSerial(number) {
			c.serials++
		}
		if !number.isZero() {
			c.values++
		}
		return
	}

	c.values++
	written, ok := parse(text)
	c.HasClock = c.HasClock || written.precision > 0
	if !c.LacksZone && written.precision > 0 && written.zone == nil {
		_, err := c.Read(text)
		c.LacksZone = !errors.Is(err, ErrNoDate)
	}
	if ok {
		c.observeOrder(written)
	}
}

// observeOrder rules out the day/month orders under which the given date would be invalid.
func (c *Column) observeOrder(written parsedDate) {
	// Skip dates that start with the year or spell out the month, because they are unambiguous.
	isName := func(part datePart) bool { return part.digits == 0 }
	if written.parts[0].digits >= 4 || slices.ContainsFunc(written.parts[:written.count], isName) {
		return
	}

	orders := written.candidates(c.now).orders()
	if orders == 0 {
		return
	}
	c.possible &= orders
	if written.separator == '.' {
		c.hasDots = true
		c.hasMonthFirstDots = c.hasMonthFirstDots || orders == monthDayYear
		return
	}
	c.hasOtherSeparators = true
}

// Order returns the day/month order of numeric dates, and whether it is the only one that fits all
// values. If both fit, it returns c.Stated, which defaults to DayFirst if all dates use dots. It
// returns UnknownOrder if neither fits, or if there are no numeric dates.
func (c *Column) Order() (o Order, sure bool) {
	switch {
	case c.possible == dayMonthYear, c.possible == monthDayYear:
		return Order(c.possible), true
	case !c.hasDots && !c.hasOtherSeparators, c.possible&(dayMonthYear|monthDayYear) == 0:
		return UnknownOrder, false
	case c.Stated == UnknownOrder && !c.hasOtherSeparators:
		return DayFirst, false
	}
	return c.Stated, false
}

// Read parses a value. Any error is of type [Error].
func (c *Column) Read(text string) (read Time, err error) {
	if n, isNumber := parseNumber(text); isNumber {
		read, err = c.readNumber(n)
	} else {
		read, err = c.readText(text)
	}
	if year := read.Clock.Year(); err == nil && (year <= 1970 || year == 9999) {
		return Time{}, ErrNoDate
	}
	return read, err
}

// Parse parses a standalone timestamp.
func Parse(text string) (Time, error) { return NewColumn(UnknownOrder).readText(text) }

// IsDate reports whether a string is a date with separators, and not only digits.
func IsDate(text string) bool {
	written, ok := parse(text)
	return ok && !written.compact && written.candidates(time.Time{}).orders() != 0
}

func (c *Column) readText(text string) (Time, error) {
	written, ok := parse(text)
	if !ok {
		return Time{}, ErrNoTime
	}
	if written.isZero() {
		return Time{}, ErrNoDate
	}
	day, err := c.resolveDay(&written)
	return Time{day.Add(written.clock), written.precision, written.zone}, err
}

// resolveDay returns the day of an ambiguous date in this column.
func (c *Column) resolveDay(written *parsedDate) (time.Time, error) {
	days := written.candidates(c.now)
	possible := days.orders()
	if possible == 0 {
		return time.Time{}, errNoSuchDay
	}
	if day, one := days.unique(possible); one {
		return day, nil
	}
	// Prefer day-first for dotted dates, which is the convention in countries that use dots.
	byDots := written.separator == '.' && !c.hasMonthFirstDots
	fitting := possible & c.possible
	if day, one := days.unique(fitting); one && (!byDots || fitting == dayMonthYear) {
		return day, nil
	}
	if day, one := days.unique(fitting & orderSet(c.Stated)); one {
		return day, nil
	}
	switch {
	case byDots && fitting != monthDayYear:
		day, _ := days.unique(dayMonthYear)
		return day, nil
	case fitting == 0 || byDots:
		return time.Time{}, errBothOrders
	}
	return time.Time{}, ErrUnknownOrder
}

// number is a numeric timestamp, such as a Unix time or a spreadsheet serial date.
type number struct {
	whole        string // the digits before the decimal separator
	fraction     string // the digits after the decimal separator
	isScientific bool   // in scientific notation, such as 1.68501E+12
}

func (n number) isZero() bool { return strings.Trim(n.whole+n.fraction, "0") == "" }

// parseNumber splits a string that consists of a single number, and returns false for any other
// text.
func parseNumber(text string) (n number, ok bool) {
	mantissa, exponent, isScientific := strings.Cut(strings.ToUpper(text), "E")
	whole, fraction, isSplit := strings.Cut(strings.Replace(mantissa, ",", ".", 1), ".")

	isFractionValid := !isSplit || hasOnlyDigits(fraction)
	isExponentValid := !isScientific || hasOnlyDigits(strings.TrimLeft(exponent, "+-"))
	ok = hasOnlyDigits(whole) && isFractionValid && isExponentValid
	return number{whole, fraction, isScientific}, ok
}

func hasOnlyDigits(text string) bool {
	return text != "" && strings.Trim(text, "0123456789") == ""
}

// serialEpoch is day 0 of a spreadsheet's serial dates. minSerial, 1 January 1995, is the earliest
// plausible one.
var serialEpoch = time.Date(1899, 12, 30, 0, 0, 0, 0, time.UTC)

const minSerial = "34700"

// isSerial reports whether a number may be a spreadsheet's serial number for a day between 1995 and
// a year from now.
func (c *Column) isSerial(n number) bool {
	days, _ := strconv.Atoi(n.whole)
	return len(n.whole) == len(minSerial) && n.whole >= minSerial && !n.isScientific &&
		!serialEpoch.AddDate(0, 0, days).After(c.now.AddDate(1, 0, 0))
}

// unixUnits maps a Unix timestamp's digit count to its unit. The counts are valid from 2001 to
// 2286.
var unixUnits = map[int]time.Duration{
	10: time.Second,
	13: time.Millisecond,
	16: time.Microsecond,
	19: time.Nanosecond,
}

func (c *Column) readNumber(n number) (Time, error) {
	switch {
	case n.isScientific:
		return Time{}, errShortened
	case n.isZero():
		return Time{}, ErrNoDate
	case c.isSerial(n) && c.serials < c.values:
		return Time{}, errMixedSerial
	case c.isSerial(n):
		return readSerial(n), nil
	}

	// Try a Unix time. Reject times over a year ahead, to rule out phone numbers of the same
	// length.
	unit := unixUnits[len(n.whole)]
	count, err := strconv.ParseInt(n.whole, 10, 64)
	if unit > 0 && err == nil && n.whole[0] != '0' {
		perSecond := int64(time.Second / unit)
		at := time.Unix(count/perSecond, count%perSecond*int64(unit)).UTC()
		if !at.After(c.now.AddDate(1, 0, 0)) {
			return Time{Clock: at.Add(n.part(unit)), Precision: time.Millisecond, Zone: time.UTC}, nil
		}
	}

	// Try a compact date with an optional time, such as 20230525101112.
	const day = len("20060102")
	if len(n.whole) < day || n.fraction != "" {
		return Time{}, ErrNoTime
	}
	read, err := c.readText(n.whole[:day] + " " + n.whole[day:])
	if year := read.Clock.Year(); err != nil || year < 1970 || year >= 2100 {
		return Time{}, ErrNoTime
	}
	return read, nil
}

// part converts the number's fractional digits to a duration in the given unit.
func (n number) part(unit time.Duration) time.Duration {
	part, _ := strconv.ParseFloat("0."+n.fraction, 64) // the fraction has only digits
	return time.Duration(part * float64(unit))
}

// readSerial converts a spreadsheet serial date, whose fraction is the time of day. Spreadsheets
// round the fraction, so a time very close to a whole second or minute is snapped to it.
func readSerial(n number) Time {
	days, _ := strconv.Atoi(n.whole)
	clock := serialEpoch.AddDate(0, 0, days)
	if strings.Trim(n.fraction, "0") == "" {
		return Time{Clock: clock}
	}
	const day = 24 * time.Hour
	at := n.part(day)
	precision := time.Duration(float64(day) * math.Pow10(-len(n.fraction)))
	// Spreadsheets drop trailing zeros, so a short fraction may still be exact. Treat .25 as
	// exactly 6:00, but .4244 as precise only to nine seconds.
	for _, unit := range []time.Duration{time.Second, time.Minute} {
		rounded := at.Round(unit)
		if (rounded-at).Abs() <= min(precision, time.Second/10)+time.Millisecond &&
			(unit > time.Second || precision < time.Second) {
			return Time{Clock: clock.Add(rounded), Precision: time.Millisecond}
		}
	}
	precision = max(precision, time.Millisecond)
	return Time{Clock: clock.Add(at - precision/2), Precision: precision}
}
