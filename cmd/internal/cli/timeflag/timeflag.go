// Package timeflag implements the time and time zone flags, and history lookups, for the commands
// that handle events.
package timeflag

import (
	"context"
	"fmt"
	"strings"
	"time"
	_ "time/tzdata" // embedded, so that --timezone works without a system time zone database

	"github.com/consentd/consentd/cmd/internal/backoffice/people"
	"github.com/consentd/consentd/cmd/internal/cli"
	"github.com/consentd/consentd/internal/lib/dates"
	"github.com/consentd/consentd/internal/rules/event"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/spf13/pflag"
)

// Instant is a validated time flag. It is resolved later, because --timezone may follow it.
type Instant struct{ text string }

// Set accepts the formats of dates.ParseRange, so that flags and lists interpret times alike.
func (i *Instant) Set(text string) error {
	_, err := dates.ParseRange(text, time.UTC)
	if err == nil {
		i.text = strings.TrimSpace(text)
	}
	return err
}

// IsZero reports whether the flag isn't set.
func (i *Instant) IsZero() bool { return i.text == "" }

// Timezone is the value of --timezone. Without the flag it is nil, which prints as UTC.
type Timezone struct{ Location *time.Location }

// Set accepts an IANA time zone name, ignoring case.
func (z *Timezone) Set(name string) error {
	for _, spelling := range []string{name, strings.ToUpper(name), Capitalized(name)} {
		location, err := time.LoadLocation(spelling)
		if err == nil && name != "" && location != time.Local {
			z.Location = location
			return nil
		}
	}
	return fmt.Errorf("unknown time zone %q: use a name such as Europe/Berlin", name)
}

// Capitalized capitalizes each word, as in IANA names: america/new_york becomes America/New_York.
func Capitalized(name string) string {
	text := []byte(strings.ToLower(name))
	for i, letter := range text {
		begins := i == 0 || strings.IndexByte("/_-", text[i-1]) >= 0
		if begins && letter >= 'a' && letter <= 'z' {
			text[i] = letter - 'a' + 'A'
		}
	}
	return string(text)
}

// TimeParser parses the times on a command line, and notes how it interpreted those without a zone.
type TimeParser struct {
	zone         Timezone
	notes        []string
	isZoneUnused bool // a time was read in the last zone on Earth, instead of UTC
}

// AddFlag registers --timezone, and mentions the default zone in its usage text.
func (r *TimeParser) AddFlag(flags *pflag.FlagSet, unset string) {
	flags.Func("timezone",
		"time `zone` for times that don't specify one, such as Europe/Berlin "+
			"(default: "+unset+")", r.zone.Set)
}

// timeRounding selects which instant to use when the input could mean several, such as a date
// without a time, or the hour that repeats when DST ends.
type timeRounding uint8

// Rounding modes.
const (
	EarliestTime timeRounding = iota // the earliest possible instant, for consents
	LatestTime                       // the latest possible instant, for blocking events
	StartTime                        // midnight for a date; the later instant of a repeated hour
)

// LacksZone reports whether a flag has a time of day, but neither it nor --timezone has a zone.
func (r *TimeParser) LacksZone(i Instant) bool {
	t, err := dates.ParseRange(i.text, nil)
	return err == nil && !t.HasZone && !t.IsDate && r.zone.Location == nil
}

// AssumesUTC reports whether a flag is a date or a time, and neither it nor --timezone has a zone.
func (r *TimeParser) AssumesUTC(i Instant) bool {
	t, err := dates.ParseRange(i.text, nil)
	return err == nil && !t.HasZone && r.zone.Location == nil
}

// RequireZone returns a usage error if the value of --at lacks a zone. An event that allows needs
// its exact time: a later one could override an opt-out, and an earlier one falsifies the proof.
func (r *TimeParser) RequireZone(at Instant) error {
	if !r.LacksZone(at) {
		return nil
	}
	return cli.UsageErrorf("--at %s has no time zone, so nothing was recorded: add one, such as "+
		"--timezone Europe/Berlin or --timezone UTC", cli.Quoted(at.text))
}

// The zones in which a time of day occurs first and last.
var (
	firstZone = time.FixedZone("UTC+14", 14*60*60)
	lastZone  = time.FixedZone("UTC-12", -12*60*60)
)

// Anywhere returns the earliest and the latest instant that a date without a zone can mean. isDate
// is false for any other value.
func (r *TimeParser) Anywhere(i Instant) (earliest, latest time.Time, isDate bool) {
	first, _ := dates.ParseRange(i.text, firstZone)
	last, _ := dates.ParseRange(i.text, lastZone)
	return first.Earliest, last.Latest, first.IsDate && r.AssumesUTC(i)
}

// Parse resolves a flag that is set. name is the flag or key, as shown before the value in
// messages. Without a zone, a time is in UTC, except that LatestTime takes the latest reading of a
// time of day. Otherwise an opt-out in New York would precede the consents of the last five hours.
func (r *TimeParser) Parse(name string, i Instant, rounding timeRounding) time.Time {
	zone := r.zone.Location
	if rounding == LatestTime && r.LacksZone(i) {
		zone = lastZone
		r.isZoneUnused = true
	}

	t, _ := dates.ParseRange(i.text, zone) // validated by Set
	at := t.Earliest
	switch rounding {
	case LatestTime:
		at = t.OptOut
	case StartTime:
		at = t.Start
	}
	if !t.HasZone {
		r.note(name+cli.Quoted(i.text), at, t.IsDate || t.OptOut.After(t.Latest), rounding)
	}
	return at.UTC()
}

func (r *TimeParser) note(typed string, at time.Time, isDate bool, rounding timeRounding) {
	shown := at.Format("2006-01-02T15:04:05Z07:00")
	if rounding == LatestTime && isDate {
		shown += `, the end of that day, as for every opt-out`
	}
	if r.isZoneUnused {
		shown += ", the latest time that it can mean"
	}
	if rounding == LatestTime {
		shown += ReplacementNote(at)
	}
	r.notes = append(r.notes, typed+" is read as "+shown)
}

// ReplacementNote returns a message suffix for a blocking event dated in the future or too far
// back. It tells the user that the event applies from now instead. It is "" if the time is in
// range.
func ReplacementNote(at time.Time) string {
	switch {
	case at.After(time.Now()):
		return "; that time is in the future, so it applies from now"
	case at.Before(event.MinTime.Std()):
		return "; that is too long ago to be recorded, so it applies from now"
	}
	return ""
}

// RowTimes returns the default time and time zone for rows. Each is zero if its flag isn't set.
func (r *TimeParser) RowTimes(at Instant) (dates.Range, *time.Location) {
	r.notes = nil
	if at.IsZero() {
		return dates.Range{}, r.zone.Location
	}
	t, _ := dates.ParseRange(at.text, r.zone.Location) // validated by Set
	if !t.HasZone {
		r.note("--at "+cli.Quoted(at.text), t.Earliest, false, EarliestTime)
		if t.IsDate {
			r.notes[0] += `, and for an opt-out the end of that day`
		}
	}
	return t, r.zone.Location
}

// LatestAnywhere returns the latest time that --at can mean in any zone, for the opt-outs of rows.
// Call it after RowTimes, if AssumesUTC is true.
func (r *TimeParser) LatestAnywhere(at Instant) time.Time {
	t, _ := dates.ParseRange(at.text, lastZone) // validated by Set
	r.notes, r.isZoneUnused = nil, true
	r.note("for an opt-out, --at "+cli.Quoted(at.text), t.Latest, false, EarliestTime)
	return t.Latest
}

// Report prints how any times without a zone were interpreted.
func (r *TimeParser) Report(c *cli.Context) {
	if len(r.notes) == 0 {
		return
	}

	zone := "UTC; set another one with --timezone, such as Europe/Berlin"
	switch {
	case r.zone.Location != nil:
		zone = r.zone.Location.String() + ", from --timezone"
	case r.isZoneUnused:
		zone = "unknown; set it with --timezone, such as Europe/Berlin"
	}
	c.Messagef("consentd: %s (time zone %s)", strings.Join(r.notes, "; "), zone)
}

// ZoneHint describes the assumed time zone, or returns "" if none had to be assumed.
func (r *TimeParser) ZoneHint() string {
	if len(r.notes) == 0 {
		return ""
	}
	return fmt.Sprintf(" (read in %s; change it with --timezone)", r.zone.Location)
}

// IsDenial reports whether an event can only take permissions away.
func IsDenial(ev *consentv1.Event) bool { return people.EventOf(ev).IsDenial() }

// PeopleOf returns a people.Tenant for the command's tenant.
func PeopleOf(c *cli.Context, server *cli.Connection) *people.Tenant {
	return &people.Tenant{Client: server.Client, Name: c.NamedTenant(), Optional: cli.ExtraCall}
}

// History returns a subject's whole history.
func History(
	ctx context.Context, c *cli.Context, subject string, required *consentv1.Consistency, retained bool,
) (events []*consentv1.RecordedEvent, revision string, err error) {
	server, err := c.Connect(ctx)
	if err != nil {
		return nil, "", err
	}
	defer server.Close()
	return PeopleOf(c, server).Events(ctx, subject, required, retained)
}
