package consenttable

import (
	"errors"
	"fmt"
	"io"
	"iter"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/consentd/consentd/internal/lib/dates"
	"github.com/consentd/consentd/internal/table"
)

// Interval is the range of instants that a timestamp may denote, such as a whole day for a date.
// Consents use the earliest instant and opt-outs the latest, so the opt-out wins if they overlap.
// The zero value means no time.
type Interval struct{ Earliest, Latest time.Time }

func (i Interval) isZero() bool { return i.Earliest.IsZero() }

// timeParser parses the times of a file.
type timeParser struct {
	now time.Time // cached clock reading, refreshed when a row is newer

	// column has seen all times of the file, and so knows the order of day and month. It is nil
	// until a time needs it.
	column *dates.Column
}

var (
	// dottedDate matches 21.03.2025. All countries that write dots put the day first.
	dottedDate = regexp.MustCompile(`^(\d\d?)\. ?(\d\d?)\. ?(\d{4})(?:,?( .*))?$`)
	// unorderedDate matches the start of 03/04/2025 and of 21.03.25.
	unorderedDate = regexp.MustCompile(`^\d\d?(?:[/-]\d\d?[/-]\d|\.\d\d?\.\d\d\b)`)
	// serialDate matches a spreadsheet's number for a day.
	serialDate = regexp.MustCompile(`^\d{5}(?:[.,]\d+)?$`)

	// offsetAndCST matches 2024-03-14 10:00:00 -0600 CST.
	offsetAndCST = regexp.MustCompile(`(?i)^(.*:.*[+-]\d\d(?::?\d\d)?) \(?CST\)?$`)
)

// dependsOnColumn reports whether the other times of a file decide how to read a cell.
func dependsOnColumn(cell string) bool {
	// Skip the regular expressions for the usual case, which starts with a year and a hyphen.
	isISO := strings.IndexByte(cell, '-') == len("2006")
	return !isISO && (unorderedDate.MatchString(cell) || serialDate.MatchString(cell))
}

// timeCells yields the cells of a row's time columns.
func (p *rowParser) timeCells(cells []string) iter.Seq[string] {
	return func(yield func(string) bool) {
		for _, columns := range [][]int{{p.time, p.grantedAt, p.expiresAt}, p.revokedAt} {
			for _, index := range columns {
				if cell, _ := p.timeCell(cells, index); !isNull(cell) && !yield(cell) {
					return
				}
			}
		}
	}
}

// needsTimeColumn reports whether observeTimes must precede the parsing of a row.
func (p *rowParser) needsTimeColumn(cells []string) bool {
	for cell := range p.timeCells(cells) {
		if p.times.column == nil && dependsOnColumn(cell) {
			return true
		}
	}
	return false
}

// observeTimes reads all times of a file, as import does. One 6/21/2026 shows that 6/5/2026 is in
// June.
func (p *rowParser) observeTimes(f *table.File) error {
	p.times.column = dates.NewColumn(dates.UnknownOrder)
	return f.Read(func(content io.Reader) error {
		rows, _, err := newCellReader(f, content, p)
		cells := make([]string, len(p.columns))
		for err == nil || errors.As(err, new(*problem)) {
			if _, err = rows.next(cells); err == nil {
				for cell := range p.timeCells(cells) {
					if !dottedDate.MatchString(cell) { // its order says nothing about 3/4/2026
						p.times.column.Observe(cell)
					}
				}
			}
		}
		return ignoreEOF(err)
	})
}

// parseWritten parses a cell in any supported format. isNever is set for NULL and its sentinels.
func (p *timeParser) parseWritten(cell string) (written dates.Time, isNever, isValid bool) {
	if isNull(cell) || meansNever(cell) {
		return written, true, true
	}

	if parts := dottedDate.FindStringSubmatch(cell); parts != nil {
		iso := fmt.Sprintf("%s-%02s-%02s%s", parts[3], parts[2], parts[1], parts[4])
		written, err := dates.Parse(iso)
		return written, meansNever(iso), err == nil
	}
	if written, isValid = parseNumeric(cell); isValid {
		return written, false, true
	}

	// CST may be Chicago or China, so only the offset before it can give the zone.
	if strings.Contains(strings.ToUpper(cell), "CST") {
		parts := offsetAndCST.FindStringSubmatch(cell)
		if parts == nil {
			return written, false, false
		}
		cell = parts[1]
	}

	written, err := dates.Parse(cell)
	if dependsOnColumn(cell) && p.column != nil {
		written, err = p.column.Read(cell)
	}
	isPlaceholder := errors.Is(err, dates.ErrNoDate) // such as 0001-01-01
	return written, false, isPlaceholder || err == nil
}

// parseAny parses a time in the past or in the future. zone applies if the cell states none.
func (p *timeParser) parseAny(cell string, zone dates.ColumnZone) (Interval, *problem) {
	written, isNever, isValid := p.parseWritten(cell)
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
	case written.Zone == nil && !zone.IsKnown():
		return Interval{}, &problem{
			what:   "no time zone in " + quote(cell),
			remedy: "give the zone of the column, such as --timezone UTC",
		}
	}

	at := zone.Range(written)
	return Interval{at.Earliest, at.OptOut}, nil
}

// parse parses the time of an event. It rejects future times. The server would replace them with
// the import time, so rerunning the import could override events recorded since the first run.
func (p *timeParser) parse(cell string, zone dates.ColumnZone) (Interval, *problem) {
	at, found := p.parseAny(cell, zone)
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
		rest, _ := time.ParseDuration("0." + whole[secondsDigits:] + fraction + "s") // only digits
		at := time.Unix(seconds, 0).Add(rest).UTC()
		return dates.Time{Clock: at, Precision: time.Millisecond, Zone: time.UTC}, err == nil
	}
	written, err := dates.NewColumn(dates.UnknownOrder).Read(cell)
	return written, err == nil
}
