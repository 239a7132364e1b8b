package dates

import (
	"cmp"
	"strings"
	"sync"
	"time"
	"unicode"
	"unicode/utf8"

	"golang.org/x/text/unicode/norm"
)

// parsedDate holds a timestamp's components before the day/month order is resolved.
type parsedDate struct {
	parts     [4]datePart
	count     int
	separator byte // the first separator between numbers: '.', '/', '-' or ' '
	compact   bool // without separators, such as 20230525
	weekday   int  // from 1 for Monday to 7 for Sunday; 0 if missing

	clock     time.Duration // since midnight
	precision time.Duration // the precision of the clock; 0 if the text has no time of day
	meridiem  string        // "a" for am or "p" for pm
	zone      *time.Location
}

// datePart is a number in a date, or the name of its month.
type datePart struct {
	number       int
	digits       int // digit count, or 0 for a month name
	maybeTuesday bool
}

// isZero reports whether the date is a placeholder, such as 0000-00-00, 00.01.1900 or Go's
// 0001-01-01. A two-digit year of 00 alone doesn't make it one.
func (p *parsedDate) isZero() bool {
	zeros, long := 0, false
	for _, part := range p.parts[:p.count] {
		if part.digits == 4 && part.number == 1 {
			return true
		}
		if part.number == 0 {
			zeros++
		}
		long = long || part.digits == 4
	}
	return zeros > 1 || zeros == 1 && long
}

// candidateDays holds a date's interpretation under each order, or the zero time where that order
// is invalid.
type candidateDays [3]time.Time

func (d *candidateDays) orders() orderSet {
	var orders orderSet
	for i, day := range d {
		if !day.IsZero() {
			orders |= 1 << i
		}
	}
	return orders
}

// unique returns the date if it is the same under all of the given field orders that yield one. For
// example, 05/05/2023 is unique under day-first and month-first, but 05/06/2023 isn't. It also
// returns false if no order yields a date.
func (d *candidateDays) unique(orders orderSet) (day time.Time, one bool) {
	for i, other := range d {
		if orders&(1<<i) == 0 || other.IsZero() {
			continue
		}
		if !day.IsZero() && !day.Equal(other) {
			return time.Time{}, false
		}
		day = other
	}
	return day, !day.IsZero()
}

// candidates interprets the date under each day/month order. An unambiguous date yields the same
// day for all of them.
func (p *parsedDate) candidates(now time.Time) *candidateDays {
	var days candidateDays
	set := func(orders orderSet, year, month, day datePart) {
		at, exists := p.day(year, month, day)
		for i := range days {
			if exists && orders&(1<<i) != 0 {
				days[i] = at
			}
		}
	}

	a, b, c := p.parts[0], p.parts[1], p.parts[2]
	switch {
	case a.digits == 4:
		set(allOrders, a, b, c)
	case a.digits == 0: // May 25, 2023
		set(allOrders, c, a, b)
	case b.digits == 0: // 25 May 2023
		set(allOrders, c, b, a)
	default:
		set(dayMonthYear, c, b, a)
		set(monthDayYear, c, a, b)

		// Also try a leading two-digit year, as in 23-05-31. That form is written only with
		// hyphens.
		if at, exists := p.day(a, b, c); exists && p.separator == '-' && c.digits == 2 {
			days[2] = at
			days.preferPast(now)
		}
	}
	return &days
}

// preferPast removes future candidates, unless none would be left. Consents are given in the past,
// so 31-05-23 isn't read as 2031.
func (d *candidateDays) preferPast(now time.Time) {
	past := *d
	for i, day := range past {
		if day.After(now.AddDate(0, 0, 1)) {
			past[i] = time.Time{}
		}
	}

	if past.orders() != 0 {
		*d = past
	}
}

// day builds a date from its components. It returns false if the date doesn't exist, or doesn't
// match the parsed weekday.
func (p *parsedDate) day(year, month, day datePart) (time.Time, bool) {
	isYear := year.digits == 2 || year.digits == 4
	if !isYear || day.digits > 2 || month.digits > 2 {
		return time.Time{}, false
	}

	y := year.number
	if year.digits == 2 {
		y += 1900
		if year.number < 69 { // the POSIX pivot year
			y += 100
		}
	}

	at := time.Date(y, time.Month(month.number), day.number, 0, 0, 0, 0, time.UTC)
	exists := at.Year() == y && int(at.Month()) == month.number && at.Day() == day.number
	return at, exists && (p.weekday == 0 || p.weekday%7 == int(at.Weekday()))
}

// parse splits a string into the parts of a date, a time of day and a zone, in any order. It
// returns false if the text contains anything else.
func parse(text string) (p parsedDate, ok bool) {
	const longest = 100 // enough for JavaScript's Date.toString, at about 60 bytes
	if len(text) > longest {
		return p, false
	}
	for rest := text; rest != ""; {
		var field string
		field, rest = nextDateField(rest)
		if field != "" && !p.addField(field) {
			return p, false
		}
	}
	if p.count == 4 && p.parts[0].maybeTuesday {
		p.weekday = 2
		copy(p.parts[:], p.parts[1:])
		p.count--
	}
	// Allow at most one month name, in the first or second position.
	hasNumbers := p.parts[2].digits > 0 && p.parts[0].digits+p.parts[1].digits > 0
	return p, p.count == 3 && hasNumbers && p.applyMeridiem()
}

// nextDateField splits off the first field of text. Fields are separated by a space, a comma that
// isn't a decimal separator, or a T between digits. Bracketed text is a single field.
func nextDateField(text string) (field, rest string) {
	text = strings.TrimLeft(text, " ,")
	if text == "" {
		return "", ""
	}

	if opening := strings.IndexByte("([", text[0]); opening >= 0 {
		if end := strings.IndexByte(text, ")]"[opening]); end > 0 {
			return text[:end+1], text[end+1:]
		}
	}

	inClock := false
	for i := 0; i < len(text); i++ {
		beforeDigit := i+1 < len(text) && isDigit(text[i+1])
		betweenDigits := beforeDigit && i > 0 && isDigit(text[i-1])
		mayBeDecimalComma := inClock && beforeDigit // as in 10:11:12,5

		switch c := text[i]; {
		case c == ':':
			inClock = true
		case c == ' ', c == '[' && i > 0, c == ',' && !mayBeDecimalComma:
			return text[:i], text[i:]
		case (c == 'T' || c == 't') && betweenDigits:
			return text[:i], text[i+1:]
		}
	}
	return text, ""
}

func isDigit(c byte) bool { return c >= '0' && c <= '9' }

// cutDigits parses a leading number, and returns its value, its digit count and the remaining text.
// digits is 0 if the number is longer than nine digits.
func cutDigits(text string) (number, digits int, rest string) {
	for digits < len(text) && isDigit(text[digits]) {
		if digits == 9 {
			return 0, 0, text
		}
		number = number*10 + int(text[digits]-'0')
		digits++
	}
	return number, digits, text[digits:]
}

// addField parses one field into p, and reports whether it was recognized.
func (p *parsedDate) addField(field string) bool {
	switch c := field[0]; {
	case c == '(' || c == '[':
		return p.zone != nil || p.addZone(strings.Trim(field, "()[]"))
	case (c == '+' || c == '-') && len(field) > 1:
		return p.precision > 0 && p.addZone(field)
	case isDigit(c) && p.isClock(field):
		return p.addClock(field)
	case isDigit(c):
		return p.addParts(field)
	}

	word := normalizeWord(field)
	if fillers[word] || p.addMeridiem(word) || p.addParts(field) {
		return true
	}
	if day := weekdayNumbers()[word]; day != 0 && p.weekday == 0 {
		p.weekday = day
		return true
	}
	return p.addZone(field)
}

// isClock reports whether a field that begins with a digit is a time of day. Without a colon, it
// must follow a complete date, because 10.11 could be part of the date.
func (p *parsedDate) isClock(field string) bool {
	if strings.IndexByte(field, ':') > 0 {
		return true
	}
	return p.count == 3 && (p.compact || strings.ContainsAny(field, ".hH"))
}

// addParts adds numbers and the name of a month, with or without separators: 25/05/2023,
// 25-May-2023, 25th, May, 25MAY2023. If the field contains anything else, p stays unchanged.
func (p *parsedDate) addParts(field string) bool {
	// Eight digits are a whole date: 20230525.
	if date, digits, rest := cutDigits(field); digits == 8 && rest == "" && p.count == 0 {
		p.parts = [4]datePart{{number: date / 10000, digits: 4},
			{number: date / 100 % 100, digits: 2}, {number: date % 100, digits: 2}}
		p.count = 3
		p.compact = true
		return true
	}

	before := *p
	for rest := field; rest != ""; {
		var part datePart
		part, rest = cutDatePart(rest)
		isUnknown := part.number == 0 && part.digits == 0
		if isUnknown || p.count == len(p.parts) {
			*p = before
			return false
		}
		p.parts[p.count] = part
		p.count++

		if rest == "" || strings.IndexByte("./-", rest[0]) < 0 {
			continue
		}
		p.separator = cmp.Or(p.separator, rest[0])
		rest = rest[1:]

		// The only separator that may end a field is a period, as in "25. Mai".
		if rest == "" && field[len(field)-1] != '.' {
			*p = before
			return false
		}
	}
	return true
}

// cutDatePart parses a leading number or month name. It returns the zero datePart for any other
// word.
func cutDatePart(text string) (part datePart, rest string) {
	part.number, part.digits, rest = cutDigits(text)
	if part.digits > 0 {
		return part, cutOrdinal(rest)
	}

	end := strings.IndexAny(rest, "0123456789./-")
	if end < 0 {
		end = len(rest)
	}
	word := normalizeWord(rest[:end])
	part.number = monthNumbers()[word]
	part.maybeTuesday = word == "mar"
	return part, rest[end:]
}

// cutOrdinal removes the ordinal suffix of a day: 1st, 25th, 1er, 1º.
func cutOrdinal(text string) string {
	for _, ending := range []string{"st", "nd", "rd", "th", "er", "º", "ª", "°"} {
		if rest, found := strings.CutPrefix(text, ending); found {
			if r, _ := utf8.DecodeRuneInString(rest); rest == "" || !unicode.IsLetter(r) {
				return rest
			}
		}
	}
	return text
}

// addClock adds a time of day, with any text that follows directly: 10:11:12.183Z, 10:11AM, 10h11,
// 10.11, 101112.
func (p *parsedDate) addClock(field string) bool {
	if p.precision > 0 {
		return false
	}

	p.precision = time.Minute
	clock, rest, ok := p.cutClock(field)
	if !ok || !clock.isValid() {
		return false
	}
	p.clock = time.Duration(clock.hour*3600+clock.minute*60+clock.second) * time.Second

	if hasSeconds := p.precision < time.Minute; hasSeconds {
		rest = p.addFraction(rest)
	}
	return rest == "" || (!isDigit(rest[0]) && p.addField(rest))
}

// clockTime is a time of day as it is written.
type clockTime struct{ hour, minute, second int }

// isValid reports whether the time exists. 24:00 is the end of the day.
func (c clockTime) isValid() bool {
	if c.hour == 24 {
		return c.minute+c.second == 0
	}
	return c.hour < 24 && c.minute < 60 && c.second < 60
}

// cutClock parses a leading time of day, and returns the rest of the field. It refines p.precision
// if the time includes seconds.
func (p *parsedDate) cutClock(field string) (clock clockTime, rest string, ok bool) {
	number, digits, rest := cutDigits(field)
	switch {
	case p.compact && digits == 4:
		return clockTime{hour: number / 100, minute: number % 100}, rest, true
	case p.compact && digits == 6:
		p.precision = time.Millisecond
		return clockTime{number / 10000, number / 100 % 100, number % 100}, rest, true
	case digits != 1 && digits != 2, rest == "", strings.IndexByte(":.hH", rest[0]) < 0:
		return clock, rest, false
	}

	clock.hour = number
	separator := rest[0]
	clock.minute, digits, rest = cutDigits(rest[1:])
	if digits != 2 {
		return clock, rest, false
	}

	if len(rest) > 1 && rest[0] == separator && isDigit(rest[1]) {
		clock.second, digits, rest = cutDigits(rest[1:])
		if digits != 2 {
			return clock, rest, false
		}
		p.precision = time.Millisecond
	}
	return clock, rest, true
}

// addFraction parses leading fractional seconds, if any, and returns the rest of the text.
func (p *parsedDate) addFraction(text string) (rest string) {
	if len(text) < 2 || strings.IndexByte(".,", text[0]) < 0 || !isDigit(text[1]) {
		return text
	}

	unit := time.Second
	for rest = text[1:]; rest != "" && isDigit(rest[0]); rest = rest[1:] {
		unit /= 10
		p.clock += time.Duration(rest[0]-'0') * unit
	}
	return rest
}

// addMeridiem parses AM or PM, in any spelling, after a time of day. Before the time, it skips
// "am", which is German for "on".
func (p *parsedDate) addMeridiem(word string) bool {
	if p.precision == 0 {
		return word == "am" || word == "a"
	}
	switch word {
	case "am", "a", "pm", "p":
		if p.meridiem != "" {
			return false
		}
		p.meridiem = word[:1]
		return true
	case "m": // in "a. m."
		return p.meridiem != ""
	}
	return false
}

// applyMeridiem converts a 12-hour time to a 24-hour time, and returns false if it is invalid.
func (p *parsedDate) applyMeridiem() bool {
	const noon = 12 * time.Hour
	switch {
	case p.meridiem == "", p.meridiem == "p" && p.clock >= noon: // some tools write 15:11 PM
		return p.clock < 2*noon || p.meridiem == ""
	case p.meridiem == "p":
		p.clock += noon
		return p.clock >= noon+time.Hour // there is no 0:11 PM
	case p.clock >= noon+time.Hour:
		return false
	}
	p.clock %= noon
	return true
}

// normalizeWord returns a word in lowercase, without accents and dots.
func normalizeWord(word string) string {
	if strings.ContainsFunc(word, func(r rune) bool { return r >= utf8.RuneSelf }) {
		word = strings.Map(func(r rune) rune {
			if unicode.Is(unicode.Mn, r) {
				return -1
			}
			return r
		}, norm.NFD.String(word))
	}
	return strings.ToLower(strings.ReplaceAll(word, ".", ""))
}

// months are the names of the months in English, German, French, Spanish, Italian and Dutch,
// without accents, and abbreviations that aren't prefixes of a name.
var months = [12]string{
	"january januar janner janvier enero gennaio januari",
	"february februar feber fevrier febrero febbraio februari",
	"march marz mars marzo maart mrz mrt",
	"april avril abril aprile",
	"may mai mayo maggio mei",
	"june juni juin junio giugno",
	"july juli juillet julio luglio",
	"august aout agosto augustus",
	"september septembre septiembre setiembre settembre",
	"october oktober octobre octubre ottobre",
	"november novembre noviembre",
	"december dezember decembre diciembre dicembre", //nolint:misspell // French
}

// weekdays lists the weekday names, starting with Monday, in the same format as the months table.
var weekdays = [7]string{
	"monday montag lundi lunes lunedi maandag mo ma",
	"tuesday dienstag mardi martes martedi dinsdag di",
	"wednesday mittwoch mercredi miercoles mercoledi woensdag mi wo",
	"thursday donnerstag jeudi jueves giovedi donderdag do",
	"friday freitag vendredi viernes venerdi vrijdag fr vr",
	"saturday samstag samedi sabado sabato zaterdag sa za",
	"sunday sonntag dimanche domingo domenica zondag so zo",
}

// fillers are the words that the parser ignores.
var fillers = map[string]bool{
	"": true, "-": true, "–": true, "|": true, "@": true,
	"at": true, "on": true, "the": true, "of": true,
	"uhr": true, "um": true, "den": true, "der": true, "op": true, "om": true,
	"de": true, "del": true, "le": true, "el": true, "il": true, "h": true,
	"las": true, "alle": true, "ore": true,
}

// IsMonth reports whether a word is the name of a month.
func IsMonth(word string) bool { return monthNumbers()[word] > 0 }

var (
	monthNumbers   = sync.OnceValue(func() map[string]int { return indexNames(months[:]) })
	weekdayNumbers = sync.OnceValue(func() map[string]int { return indexNames(weekdays[:]) })
)

// indexNames maps each name and its prefixes to the name's 1-based index in lists. An ambiguous
// prefix, such as "jui", maps to 0.
func indexNames(lists []string) map[string]int {
	numbers := map[string]int{}
	for i, list := range lists {
		for name := range strings.FieldsSeq(list) {
			for end := 3; end < len(name); end++ {
				if other, taken := numbers[name[:end]]; taken && other != i+1 {
					numbers[name[:end]] = 0
					continue
				}
				numbers[name[:end]] = i + 1
			}
		}
	}
	for i, list := range lists {
		for name := range strings.FieldsSeq(list) {
			numbers[name] = i + 1
		}
	}
	return numbers
}

// zoneOffsetHours maps zone abbreviations to hours east of UTC. It omits ambiguous abbreviations,
// such as IST, unless RFC 5322 defines them.
var zoneOffsetHours = map[string]int{
	"z": 0, "ut": 0, "utc": 0, "gmt": 0, "wet": 0, "west": 1, "cet": 1, "mez": 1, "cest": 2,
	"mesz": 2, "eet": 2, "eest": 3,
	"est": -5, "edt": -4, "cst": -6, "cdt": -5, "mst": -7, "mdt": -6, "pst": -8, "pdt": -7,
}

// addZone adds a zone: a name, an offset, or both, such as GMT+0200. A name after an offset is
// ignored.
func (p *parsedDate) addZone(text string) bool {
	sign := strings.IndexAny(text, "+-")
	name, offset := text, 0
	if sign >= 0 {
		name = text[:sign]
		var ok bool
		if offset, ok = parseOffset(text[sign:]); !ok {
			return false
		}
	}

	hours, known := zoneOffsetHours[strings.ToLower(name)]
	switch {
	case name == "" && sign >= 0, known && hours == 0:
	case known && sign < 0:
		offset = hours * 3600
	default:
		// An unknown abbreviation is ignored if it follows a zone, and rejected otherwise.
		isAbbreviation := len(name) >= 2 && len(name) <= 5 &&
			strings.Trim(name, "ABCDEFGHIJKLMNOPQRSTUVWXYZ") == ""
		return p.zone != nil && isAbbreviation
	}

	// A second zone must agree with the first.
	if p.zone != nil {
		_, first := time.Time{}.In(p.zone).Zone()
		return first == offset
	}
	p.zone = time.UTC
	if offset != 0 {
		p.zone = time.FixedZone("", offset)
	}
	return true
}

// parseOffset returns the seconds of an offset such as +02:00, +0200, +02 or +2.
func parseOffset(text string) (seconds int, ok bool) {
	if len(text) == len("+2") {
		text = text[:1] + "0" + text[1:]
	}

	// The layout is chosen by the length, because a failed time.Parse allocates its error.
	layout := "-07:00"
	switch len(text) {
	case len("-07"):
		layout = "-07"
	case len("-0700"):
		layout = "-0700"
	}
	at, err := time.Parse(layout, text)
	if err != nil {
		return 0, false
	}

	const farthest = 14 * 60 * 60
	_, seconds = at.Zone()
	return seconds, max(seconds, -seconds) <= farthest
}
