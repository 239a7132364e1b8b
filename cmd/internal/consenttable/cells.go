package consenttable

import (
	"errors"
	"fmt"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/dates"
)

// isNull reports whether a cell is a missing value, as databases and dataframes write it.
func isNull(cell string) bool {
	switch cell {
	case "", "NULL", "null", `\N`, "NaN", "nan", "NaT", "<NA>", "NA", "None":
		return true
	}
	return false
}

// parseID returns the id in a cell. It rejects an id that checks reject, because an opt-out under
// it would protect nobody.
func parseID(cell string) (string, *problem) {
	switch {
	case isNull(cell):
		return "", &problem{what: "missing id", remedy: "exclude the row from the export"}
	case strings.ContainsRune(cell, utf8.RuneError): // also true for invalid UTF-8
		return "", &problem{what: "the id isn't valid UTF-8", remedy: "export the table as UTF-8"}
	}

	// One empty cell makes pandas write 16 as 16.0.
	id := consent.RestoreSubject(cell)
	if _, reason := consent.CheckableSubject(id, false); reason != "" {
		reason, _, _ = strings.Cut(reason, ": ") // the rest is the remedy for a check
		return "", &problem{
			what: "the id " + reason, remedy: "export the original ids as text, or exclude the row",
		}
	}
	return id, nil
}

// Answer is the meaning of a cell in an answer column.
type Answer uint8

// The answers.
const (
	None Answer = iota // the person wasn't asked, or hasn't answered
	Yes
	No
)

// booleanOf returns the answer for a lowercase boolean. pandas writes floats if a column of
// integers has a null.
func booleanOf(word string) (answer Answer, isKnown bool) {
	switch word {
	case "true", "t", "yes", "y", "1", "1.0":
		return Yes, true
	case "false", "f", "no", "n", "0", "0.0":
		return No, true
	}
	return None, false
}

func (l *Layout) parseAnswer(cell string) (Answer, *problem) {
	word := strings.ToLower(cell)
	answer, isKnown := l.Values[word]
	if l.Values == nil {
		answer, isKnown = booleanOf(word)
	}
	if isKnown || isNull(cell) {
		return answer, nil
	}

	return None, &problem{
		what: "unknown value " + quote(cell),
		remedy: fmt.Sprintf("declare each value of the column, as in --value %s, =no or =none",
			flagValue(cell, "=yes")),
	}
}

// Interval is the range of instants that a written time may mean, such as a whole day for a date.
// A consent gets the earliest instant and an opt-out the latest, so the opt-out wins if they
// overlap. The zero value is a missing time.
type Interval struct{ Earliest, Latest time.Time }

func (i Interval) isZero() bool { return i.Earliest.IsZero() }

// timeParser reads ISO 8601 and Unix times. Other formats would need a guess, such as the order of
// day and month.
type timeParser struct {
	dates *dates.Column
	zone  *time.Location
	now   time.Time
}

func (p *timeParser) parse(cell string) (Interval, *problem) {
	if isNull(cell) || meansNever(cell) {
		return Interval{}, nil
	}

	var written dates.Time
	err := error(dates.ErrNoTime)
	if startsWithDate(cell) || isUnixTime(cell) {
		written, err = p.dates.Read(cell)
	}

	switch {
	case errors.Is(err, dates.ErrNoDate):
		// 1970-01-01 in revoked_at may mean "never", or "at an unknown time".
		return Interval{}, &problem{
			what:   "placeholder time " + quote(cell),
			remedy: "export NULL or the real time instead",
		}
	case err != nil:
		return Interval{}, &problem{
			what:   "invalid time " + quote(cell),
			remedy: "export ISO 8601, such as 2026-03-01 09:00:00+01, or Unix time",
		}
	case written.Zone == nil && p.zone == nil:
		return Interval{}, &problem{
			what:   "no time zone in " + quote(cell),
			remedy: "give the zone of the column, such as --timezone UTC",
		}
	}

	// The server would replace a future time by the time of each import, so that a rerun could
	// undo what happened in between.
	at := written.Range(p.zone)
	if at.Earliest.After(p.now) {
		return Interval{}, &problem{
			what:   quote(cell) + " is in the future",
			remedy: "check --timezone and the clock of the database, or correct the export",
		}
	}
	return Interval{at.Earliest, at.Latest}, nil
}

// meansNever reports whether a cell is a database's way to avoid NULL in a time column.
func meansNever(cell string) bool {
	return cell == "infinity" || strings.HasPrefix(cell, "0000-00-00") ||
		strings.HasPrefix(cell, "9999-12-31")
}

func startsWithDate(cell string) bool {
	return len(cell) >= len(time.DateOnly) && cell[4] == '-' && cell[7] == '-' && isDigits(cell[:4])
}

// isUnixTime reports whether a cell has as many digits as the seconds since 2001, or more. The
// number of digits determines the unit.
func isUnixTime(cell string) bool {
	const secondsDigits = 10
	whole, _, _ := strings.Cut(cell, ".")
	return len(whole) >= secondsDigits && isDigits(whole)
}

func isDigits(text string) bool {
	return !strings.ContainsFunc(text, func(r rune) bool { return r < '0' || r > '9' })
}
