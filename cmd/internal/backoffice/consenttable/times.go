package consenttable

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/consentd/consentd/internal/lib/dates"
)

// Interval is the range of instants that a timestamp may denote, such as a whole day for a date.
// Consents use the earliest instant and opt-outs the latest, so the opt-out wins if they overlap.
// The zero value means no time.
type Interval struct{ Earliest, Latest time.Time }

func (i Interval) isZero() bool { return i.Earliest.IsZero() }

// timeParser parses ISO 8601, dotted dates and Unix timestamps. Other formats are ambiguous, for
// example in the order of day and month.
type timeParser struct {
	zone *time.Location
	now  time.Time // cached clock reading, refreshed when a row is newer
}

var (
	// dottedDate matches 21.03.2025. All countries that write dots put the day first.
	dottedDate = regexp.MustCompile(`^(\d\d?)\. ?(\d\d?)\. ?(\d{4})(?:,?( .*))?$`)
	// unorderedDate matches the start of 03/04/2025 and of 21.03.25.
	unorderedDate = regexp.MustCompile(`^\d\d?(?:[/-]\d\d?[/-]\d|\.\d\d?\.\d\d\b)`)
)

// parseWritten parses a cell in any supported format. isNever is set for NULL and its sentinels.
func parseWritten(cell string) (written dates.Time, isNever, isValid bool) {
	if isNull(cell) || meansNever(cell) {
		return written, true, true
	}
	if written, isValid = parseISO(cell); isValid {
		return written, false, true
	}

	if parts := dottedDate.FindStringSubmatch(cell); parts != nil {
		iso := fmt.Sprintf("%s-%02s-%02s%s", parts[3], parts[2], parts[1], parts[4])
		written, err := dates.Parse(iso)
		return written, meansNever(iso), err == nil
	}
	written, isValid = parseNumeric(cell)
	return written, false, isValid
}

// parseAny parses a time in the past or in the future.
func (p *timeParser) parseAny(cell string) (Interval, *problem) {
	written, isNever, isValid := parseWritten(cell)
	switch {
	case isNever:
		return Interval{}, nil
	case !isValid && unorderedDate.MatchString(cell):
		return Interval{}, &problem{
			what: "ambiguous order of day, month and year in dates such as " + quote(cell),
			remedy: "export ISO 8601, as with PGDATESTYLE=ISO psql -X --csv -c QUERY, or with the " +
				"cell format YYYY-MM-DD hh:mm:ss in a spreadsheet",
		}
	case !isValid:
		return Interval{}, &problem{
			what:   "invalid time " + quote(cell),
			remedy: "export ISO 8601, such as 2026-03-01 09:00:00+01, or Unix time",
		}
	case written.Clock.Year() <= 1970:
		// Reject the Unix epoch as ambiguous: in revoked_at, it could mean either "never" or "at an
		// unknown time".
		return Interval{}, &problem{
			what:   "placeholder time " + quote(cell),
			remedy: "export NULL or the real time instead",
		}
	case written.Zone == nil && p.zone == nil:
		return Interval{}, &problem{
			what:   "no time zone in " + quote(cell),
			remedy: "give the zone of the column, such as --timezone UTC",
		}
	}

	at := written.Range(p.zone)
	return Interval{at.Earliest, at.Latest}, nil
}

// parse parses the time of an event. It rejects future times. The server would replace them with
// the import time, so rerunning the import could override events recorded since the first run.
func (p *timeParser) parse(cell string) (Interval, *problem) {
	at, found := p.parseAny(cell)
	if at.Earliest.After(p.now) {
		p.now = time.Now()
	}
	if at.Earliest.After(p.now) {
		return Interval{}, &problem{
			what: quote(cell) + " is in the future",
			remedy: "check --timezone and the clock of the database, or use --expires-at if the " +
				"column is the end of the consent",
		}
	}
	return at, found
}

// meansNever reports whether a cell is a sentinel that databases use instead of a NULL time.
func meansNever(cell string) bool {
	return cell == "infinity" || strings.HasPrefix(cell, "0000-00-00") ||
		strings.HasPrefix(cell, "9999-12-31")
}

// parseISO parses an ISO date with an optional time and zone. It avoids package dates, which also
// guesses at other formats, and would account for a third of the command's CPU time.
func parseISO(text string) (written dates.Time, isValid bool) {
	s := digitScanner{rest: text}
	year, month, day := s.number("", 4, 9999), s.number("-", 2, 12), s.number("-", 2, 31)
	written.Clock = time.Date(year, time.Month(month), day, 0, 0, 0, 0, time.UTC)
	if s.failed || month == 0 || written.Clock.Day() != day {
		return written, false
	}
	if !s.skip(" ") && !s.skip("T") {
		return written, s.rest == ""
	}

	clock := time.Duration(s.number("", 2, 23)*60+s.number(":", 2, 59)) * time.Minute
	written.Precision = time.Minute
	if s.skip(":") {
		clock += time.Duration(s.number("", 2, 59))*time.Second + s.fraction()
		written.Precision = time.Millisecond
	}

	if s.skip(" "); s.rest != "" {
		written.Zone = time.UTC
		clock -= s.offset()
	}
	written.Clock = written.Clock.Add(clock)
	return written, !s.failed && s.rest == ""
}

// digitScanner scans a timestamp's fields, and records whether any is missing or out of range.
type digitScanner struct {
	rest   string
	failed bool
}

func (s *digitScanner) skip(prefix string) (found bool) {
	s.rest, found = strings.CutPrefix(s.rest, prefix)
	return found
}

// number consumes prefix, followed by a fixed-width integer.
func (s *digitScanner) number(prefix string, digits, most int) (n int) {
	if !s.skip(prefix) || len(s.rest) < digits {
		s.failed = true
		return 0
	}

	for _, c := range []byte(s.rest[:digits]) {
		s.failed = s.failed || !isDigit(c)
		n = n*10 + int(c-'0')
	}
	s.rest = s.rest[digits:]
	s.failed = s.failed || n > most
	return n
}

// fraction reads the fraction of a second, if there is one.
func (s *digitScanner) fraction() (fraction time.Duration) {
	if !s.skip(".") {
		return 0
	}

	for unit := time.Second / 10; s.rest != "" && isDigit(s.rest[0]); unit /= 10 {
		fraction += time.Duration(s.rest[0]-'0') * unit
		s.rest = s.rest[1:]
	}
	return fraction
}

// offset reads a zone: Z, UTC, +01, +0100 or +01:00.
func (s *digitScanner) offset() time.Duration {
	if s.skip("Z") || s.skip("UTC") {
		return 0
	}

	sign, unit := "+", time.Minute
	if strings.HasPrefix(s.rest, "-") {
		sign, unit = "-", -time.Minute
	}
	minutes := s.number(sign, 2, 14) * 60
	if s.skip(":") || s.rest != "" {
		minutes += s.number("", 2, 59)
	}
	return time.Duration(minutes) * unit
}

func isDigit(c byte) bool { return c >= '0' && c <= '9' }

// parseNumeric parses a Unix time from 2001 to 2286, in seconds to nanoseconds, or a compact time
// such as 20230525101112. Package dates rejects Unix times that are over a year ahead, as the end
// of a consent may be.
func parseNumeric(cell string) (written dates.Time, isValid bool) {
	const secondsDigits = 10
	whole, fraction, _ := strings.Cut(cell, ".")
	if len(whole) < secondsDigits || whole[0] == '0' ||
		strings.Trim(whole+fraction, "0123456789") != "" {
		return written, false
	}

	switch len(whole) - secondsDigits {
	case 0, 3, 6, 9:
		seconds, err := strconv.ParseInt(whole[:secondsDigits], 10, 64)
		rest := digitScanner{rest: "." + whole[secondsDigits:] + fraction}
		at := time.Unix(seconds, 0).Add(rest.fraction()).UTC()
		return dates.Time{Clock: at, Precision: time.Millisecond, Zone: time.UTC}, err == nil
	}
	written, err := dates.NewColumn(dates.UnknownOrder).Read(cell)
	return written, err == nil
}
