package lists

import (
	"regexp"
	"time"

	"github.com/consentd/consentd/internal/table/idcell"
)

// lastChange is a row's last-modified time, from a column such as updated_at. It is only an upper
// bound for the time of the consent or opt-out, because any other cell may have changed since.
type lastChange struct {
	// first and last are the earliest and latest values among the row's last-modified columns.
	// Consents use the earliest, and opt-outs the latest.
	first, last interval
	err         error // cell parse error, if any
}

var (
	// wholeRow matches qualifiers such as "last" and "record", which don't narrow a last-modified
	// column to a single field.
	wholeRow = regexp.MustCompile(`(?i)last|latest|row|record|user|customer|profile|utc|_ts$|` +
		`zuletzt|letzte|derni[eè]re|[uú]ltima|laatste?`)
	// timeOfUpdate matches names in which "update" means a modification rather than a newsletter.
	timeOfUpdate = regexp.MustCompile(`(?i)last.?updated?|update.?(?:at|date|time(?:stamp)?|ts)`)
)

// namesLastChange reports whether name denotes the last-modified time of the row or the consent.
// "Address changed" and "Updated by" don't.
func namesLastChange(name string) bool {
	name = timeOfUpdate.ReplaceAllString(name, " updated ")
	p := words().parse(wholeRow.ReplaceAllString(name, " "))

	allowed := changeWord | dateWord
	if p.has(subscribedWord) && !p.has(vagueWord) {
		allowed |= subscribedWord | marketingWord | newsletterWord
	}
	isTime := p.has(dateWord) || !p.has(fillerWord)
	return p.has(changeWord) && p.isOnly(allowed) && isTime
}

// changeColumns returns the last-modified columns.
func (s *inferredSchema) changeColumns(header []string) []consentColumn {
	var found []consentColumn
	for i, name := range header {
		if s.roles[i] == roleChanged && namesLastChange(name) {
			found = append(found,
				consentColumn{column: column(i), name: name, dates: s.profile.columns[i].dates})
		}
	}
	return found
}

// add reads a cell from a last-modified column.
func (c *lastChange) add(column *consentColumn, cell string) {
	if idcell.IsNull(cell) || isZeroTime(cell) {
		return
	}

	at, err := column.dates.read(cell)
	if err != nil {
		c.err = columnError(column, err)
		return
	}
	c.first = earliest(c.first, at)
	c.last = latest(c.last, at)
}

// endsBy reports whether the interval ends at or before t. It is false for the zero interval.
func (i interval) endsBy(t time.Time) bool {
	return !i.isZero() && !i.start.Add(i.length).After(t)
}

// undatedConsentTime returns the time for a consent without a timestamp: the earlier of the row's
// last-modified time and Options.At. It returns the zero interval if neither is set.
func (c *lastChange) undatedConsentTime(o *Options) (interval, error) {
	// Don't fall back to Options.At: the row may be years older, so that could revive an expired
	// consent.
	if c.err != nil {
		return interval{}, c.err
	}

	at := c.first
	at.undated = true
	at.neverNew = o.At.IsZero() || c.first.endsBy(o.At)
	if !o.At.IsZero() {
		at = earliest(at, o.defaultTime())
	}
	return at, nil
}

// tracksAnswers reports whether subscribing or unsubscribing can be assumed to update the row's
// last-modified time. It is false for exports of known mailing services, which may store
// subscriptions separately from the contact: see the LastChangeCoversStatus field.
func (c *consentColumns) tracksAnswers() bool { return c.tool.Name == "" }

// limitConsentTime caps the stated consent time at the row's last-modified time. If the cap
// applies, one of the two is wrong, so the consent is marked undated and can't override an opt-out.
// A future time is returned unchanged, and rejected later.
func (c *consentColumns) limitConsentTime(r *consentState, stated interval) interval {
	changed := r.lastChange.first
	if !c.tracksAnswers() || !changed.endsBy(stated.start) || stated.start.After(c.now) {
		return stated
	}

	changed.undated = true
	changed.neverNew = true
	return changed
}

// optOutTimeByChange dates an opt-out that has no timestamp, using the row's last-modified time. It
// returns the zero interval if the opt-out may have happened after that time.
//
// The result isn't marked undated. Otherwise, if a person opts out, consents and opts out again,
// the second opt-out would be ignored as a replay of the first.
func (c *consentColumns) optOutTimeByChange(r *consentState) interval {
	changed := r.lastChange.last
	if !c.tracksAnswers() || r.hasWrittenOptOut || r.lastChange.err != nil {
		return interval{}
	}

	// If the row contains a later timestamp, its last-modified time is stale, so ignore it.
	for _, other := range []interval{
		r.agreed, r.mappedGrant, r.confirmed, r.created, r.statusSince, r.deniedAt,
	} {
		if changed.endsBy(other.start) {
			return interval{}
		}
	}
	return changed
}
