package rules

import (
	"fmt"
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
)

// effectiveGrant returns the grant that passes the most decision table rows, ignoring the
// time-based rows. Ties go to the latest grant. A grant that overrides an opt-out is preferred if
// it passes every row, or if consent isn't one of the permission's bases.
func (c *refCase) effectiveGrant() *refGrant {
	var best *refGrant
	furthest := -2
	for i := range c.grants {
		g := &c.grants[i]
		row := g.failingRow(c)
		if no := c.closingDenial(); no != 0 && (row == 26 || !c.lists(consent.BasisConsent)) &&
			(&refCase{refFacts: c.refFacts, p: c.p, grant: g}).hasLaterConsent(no) {
			row += 100
		}
		if c.p.Once && g.ended && !g.dropped {
			row = -1
		}
		if !g.dropped && row >= furthest {
			limited := *g
			limited.validFrom, limited.expiresAt = c.limits(i)
			best, furthest = &limited, row
		}
	}
	return best
}

// closingDenial returns the time of the latest opt-out that only a later consent to the permission
// can override.
func (c *refCase) closingDenial() (latest consent.Time) {
	isMarketing := c.p.DirectMarketing || c.p.ProfilingForMarketing || c.p.MayBeMarketing
	for _, no := range [...]struct {
		kind, lift string
		closes     bool
	}{
		{"refused", "", true}, {"withdrawn", "", !c.lists(consent.BasisConsent)},
		{"objected to processing", "lifted for processing", true},
		{"objected to marketing", "lifted for marketing", isMarketing},
		{"suppressed", "", isMarketing},
		{"objected to profiling", "lifted for profiling", c.p.ProfilingForMarketing},
	} {
		if at := c.times[no.kind]; no.closes && at >= c.times[no.lift] {
			latest = max(latest, at)
		}
	}
	return latest
}

func (g *refGrant) failingRow(c *refCase) int {
	needsExplicit := c.p.SignificantDecision || c.p.SpecialCategory
	restricted := c.times["restricted"]
	switch {
	case restricted != 0 && c.p.RestrictionExemption == "" && (!g.overrides || g.at <= restricted):
		return 5
	case needsExplicit && !g.explicit:
		return 8
	case c.p.ProofRequired && !g.proven():
		return 10 // not 20, so an unproven grant ranks below a grant denied by row 11
	// Without a guardian's authorisation or a change of country, a later grant never fares worse on
	// the age check.
	case (c.authorised != 0 || c.refusedByName || len(c.moves) > 0) && c.isUnderAge(g):
		return 11
	case c.p.DoubleOptIn && !g.confirmed(c):
		return 21
	case g.notice < c.p.NoticeMin:
		return 25
	default:
		return 26
	}
}

// isUnused reports whether the effective grant is still unused. Each use consumes the oldest grant
// that was valid for the whole interval between the grants before and after that use. If there is
// no such grant, all earlier grants are treated as consumed.
func (c *refCase) isUnused() bool {
	grants, left := c.left(), map[int]bool{}
	isUnused := false
	for i, g := range grants {
		left[i] = !g.ended && !g.undated && g.failingRow(c) == 26 && !c.isUnderAge(g)
		next := c.times["used"]
		if i+1 < len(grants) {
			next = min(next, grants[i+1].at)
		}
		for range g.uses {
			ended := -1
			for j := range i + 1 {
				if ended < 0 && left[j] && c.wasValid(grants[j], g.at, next) {
					ended = j
				}
			}
			for j := range i + 1 {
				left[j] = left[j] && j != ended && ended >= 0
			}
		}
	}
	for i, g := range grants {
		if g.at == c.grant.at {
			isUnused = left[i]
		}
	}
	return isUnused && len(grants) > 1
}

// wasValid reports whether g was valid for the whole interval from first to last.
func (c *refCase) wasValid(g *refGrant, first, last consent.Time) bool {
	from, until := c.limits(slices.IndexFunc(c.grants, func(one refGrant) bool { return one == *g }))
	for _, term := range []int64{c.p.ExpiresAfter, c.p.DormantAfter + min(c.p.DormantAfter, 1)} {
		if end := g.at + consent.Time(term); term != 0 && end <= last {
			return false
		}
	}
	return from <= first && (until == 0 || until > last)
}

// isUnderAge reports whether a grant needed a guardian's authorisation and had none.
func (c *refCase) isUnderAge(g *refGrant) bool {
	authorised := c.authorisedByName || !c.refusedByName && c.authorised != 0 &&
		g.at <= c.authorised
	// A guardian has refused for an adult.
	refused := (c.refusedByName || c.saidNo("guardian")) && c.times["no guardian"] != 0 &&
		(c.birth == (event.Date{}) || c.times["no guardian"] >= refBirthday(c.birth, 18))
	return !authorised && (refused || g.at < c.consentsFrom(g.at))
}

func (g *refGrant) confirmed(c *refCase) bool {
	left := c.left()
	isFirst := !c.hasEndedForm && len(left) > 0 && left[len(left)-1].isOfForm
	hasOptedOut := c.times["withdrawn"] != 0 || c.times["invalidated"] != 0 ||
		(c.times["refused"] != 0 && !isFirst) ||
		c.times["suppressed"] != 0 || c.times["erased"] != 0 ||
		c.times["objected to marketing"] != 0 || c.times["objected to processing"] != 0
	if g.confirmedAt == 0 || g.unclear && (c.p.ConfirmByReference || hasOptedOut) {
		return false
	}
	return c.p.ConfirmWithin == 0 || int64(g.confirmedAt-g.at) <= c.p.ConfirmWithin
}

func (c *refCase) hasLaterConsent(denial consent.Time) bool {
	return c.grant != nil && c.grant.at > denial && c.grant.proven() &&
		(!c.p.DoubleOptIn || c.grant.confirmed(c))
}

// consentsToProfiling returns false if only undated consents override an objection to profiling. If
// an undated consent exists, there must also be a valid dated consent after the objection.
func (c *refCase) consentsToProfiling() bool {
	objected := c.times["objected to profiling"]
	applies := c.p.ProfilingForMarketing && objected >= c.times["lifted for profiling"]
	if objected != 0 && objected == c.signalAt {
		return true // see skipGrantsOfUnknownAge
	}
	if !applies || !slices.ContainsFunc(c.left(), func(g *refGrant) bool { return g.undated }) {
		return true
	}

	for i, g := range c.grants {
		from, until := c.limits(i)
		if c.p.ExpiresAfter != 0 {
			until = earlier(until, g.at+consent.Time(c.p.ExpiresAfter))
		}
		isValid := from <= c.now && (until == 0 || c.now < until) && g.failingRow(c) == 26 &&
			!c.isUnderAge(&g)
		alone := refCase{refFacts: c.refFacts, p: c.p, grant: &g}
		isLater := !g.undated && alone.hasLaterConsent(objected)
		if !g.dropped && isValid && isLater {
			return true
		}
	}
	return false
}

// latestDenial returns the time of the latest unrevoked blocking event, or zero if there is none.
func (f *refFacts) latestDenial() consent.Time {
	latest := max(f.times["withdrawn"], f.times["refused"], f.times["invalidated"],
		f.times["suppressed"], f.times["erased"])
	for _, kind := range []string{"marketing", "processing"} {
		if at := f.times["objected to "+kind]; at >= f.times["lifted for "+kind] {
			latest = max(latest, at)
		}
	}
	return latest
}

// grant adds a consent. A replayed form only narrows the terms of the original grant, unless a
// blocking event occurred in between, which makes the form a new consent.
func (f *refFacts) grant(e event.Event) {
	reference, hasNoTime := e.Evidence.Reference, e.Stamped || e.Undated
	if reference == "" && hasNoTime && f.latestDenial() != 0 {
		f.limitEndless(e.Terms)
		f.ignoredAt = e.OccurredAt
		return
	}
	g := refGrant{
		at: e.OccurredAt, validFrom: e.Terms.ValidFrom, expiresAt: e.Terms.ExpiresAt,
		notice: e.Evidence.NoticeVersion, explicit: e.Terms.Explicit, isOfForm: reference != "",
		overrides: e.Terms.OverridesRestriction && (reference != "" || !hasNoTime),
	}
	g.unidentified = reference == "" && hasNoTime
	f.given[fmt.Sprint(reference, "@", g.at)] = true
	g.prove(e.Evidence)
	no := max(f.latestDenial(), f.times["restricted"])
	if at := f.times["objected to profiling"]; at >= f.times["lifted for profiling"] {
		no = max(no, at)
		g.undated = at != 0 && reference == "" && hasNoTime
	}
	form := f.forms[reference]
	for _, known := range f.left() {
		if reference == "" && hasNoTime {
			g.limit(known.validFrom, known.expiresAt)
		}
	}
	isAgain := form.at > no && (hasNoTime || g.at == form.at)
	g.limit(form.from, form.until)
	if !isAgain {
		form.at = g.at
	}
	if reference != "" {
		f.forms[reference] = refForm{form.at, g.validFrom, g.expiresAt}
	}
	for i := range f.grants {
		if old := &f.grants[i]; !old.dropped && old.at == form.at && (isAgain || g.isDominatedBy(*old)) {
			old.limit(g.validFrom, g.expiresAt)
			isAgain = true
		}
	}
	if isAgain {
		return
	}
	f.grants = append(f.grants, g)
	f.requested = f.requested && !g.proven()
	if len(f.left()) > 4 {
		f.limitEarlier()
	}
	f.prune()
	f.evict()
}

// limitEndless applies the terms of an ignored consent to the unconfirmed grants that have no
// expiry.
func (f *refFacts) limitEndless(terms event.Terms) {
	endsEarlierGrants := func(g *refGrant) bool { return g.confirmedAt != 0 && g.expiresAt != 0 }
	left := f.left()
	for i, g := range left {
		if g.confirmedAt == 0 && g.expiresAt == 0 && !slices.ContainsFunc(left[i:], endsEarlierGrants) {
			g.limit(terms.ValidFrom, terms.ExpiresAt)
		}
	}
}

// endForm removes the grants that the invalid consent e refers to. It returns false if all grants
// must be invalidated instead, because e has no reference or no older proven grant has a different
// reference.
func (f *refFacts) endForm(e event.Event) bool {
	reference := e.Evidence.Reference
	isOther := func(g *refGrant) bool {
		return reference != "" && g.at < e.OccurredAt && g.proven() &&
			!f.given[fmt.Sprint("@", g.at)] && !f.given[fmt.Sprint(reference, "@", g.at)]
	}
	if !slices.ContainsFunc(f.left(), isOther) {
		return false
	}
	if slices.ContainsFunc(f.left(), func(g *refGrant) bool { return !isOther(g) }) {
		f.keepEnd(e.OccurredAt, isOther)
	}
	var kept []*refGrant
	for _, g := range f.left() {
		if isOther(g) {
			kept = append(kept, g)
			continue
		}
		for i, earlier := range kept {
			earlier.limit(g.validFrom, g.expiresAt)
			if i == len(kept)-1 {
				earlier.uses += g.uses
			}
		}
		f.invalid = append(f.invalid, g.at)
		g.at = 0
	}
	isOnlyOneLeft := len(kept) == 1 && len(f.left()) > 1
	if isOnlyOneLeft && kept[0].uses == 0 && !kept[0].ended && f.times["used"] >= kept[0].at {
		delete(f.times, "used") // the use belonged to a removed grant
	}
	f.grants = slices.DeleteFunc(f.grants, func(g refGrant) bool { return g.at == 0 })
	f.times["invalidated"] = max(f.times["invalidated"], 1)
	return true
}

// keepEnd records the earliest expiry among the consents that a blocking event ends, ignoring any
// expiry that was lifted.
func (f *refFacts) keepEnd(denied consent.Time, stays func(*refGrant) bool) {
	ends, left := []consent.Time{f.deniedEnd}, f.left()
	for i, g := range left {
		if stays(g) {
			continue
		}
		f.hasEndedForm = f.hasEndedForm || g.isOfForm
		limited := *g
		for _, later := range left[i:] {
			if later.confirmedAt != 0 {
				limited.limit(later.validFrom, later.expiresAt)
			}
		}

		if limited.expiresAt != 0 {
			ends = append(ends, max(limited.expiresAt, g.at))
		}
		if limited.validFrom > denied && f.liftedByName <= g.at {
			ends = append(ends, max(1, f.liftedByName)) // the subject asked not to be contacted yet
		}
	}

	ends = slices.DeleteFunc(ends,
		func(end consent.Time) bool { return end == 0 || end < f.liftedByName })
	if len(ends) > 0 {
		f.deniedEnd = slices.Min(ends)
	}
}

// left returns the grants that weren't dropped.
func (f *refFacts) left() (list []*refGrant) {
	for i := range f.grants {
		if !f.grants[i].dropped {
			list = append(list, &f.grants[i])
		}
	}
	return list
}

// limitEarlier applies the terms of later grants to earlier grants, so that the terms survive when
// a grant is dropped. An unconfirmed grant doesn't limit a confirmed grant.
func (f *refFacts) limitEarlier() {
	for i, g := range f.grants {
		for j := range f.grants[:i] {
			if !g.dropped && (g.confirmedAt != 0 || f.grants[j].confirmedAt == 0) {
				f.grants[j].limit(g.validFrom, g.expiresAt)
			}
		}
	}
}

// limits returns a grant's validity period, which is the intersection of its own terms and the
// terms of all later grants. With double opt-in, an unconfirmed grant doesn't limit a confirmed
// grant.
func (f *refFacts) limits(of int) (from, until consent.Time) {
	g := f.grants[of]
	for _, later := range f.grants[of:] {
		if !later.dropped && (!f.doubleOptIn || g.confirmedAt == 0 || later.confirmedAt != 0) {
			g.limit(later.validFrom, later.expiresAt)
		}
	}
	return g.validFrom, g.expiresAt
}

// prune drops each grant that a later grant supersedes, if both have the same timestamp or there
// are more than four grants. The oldest grant is kept if its terms are narrower than the next
// grant's.
func (f *refFacts) prune() {
	for i := range f.grants {
		g := &f.grants[i]
		for _, later := range f.grants[i+1:] {
			alone := g.at <= f.authorised && later.at > f.authorised && !f.authorisedByName &&
				!f.refusedByName
			if !g.dropped && !later.dropped && !alone && g.isDominatedBy(later) &&
				(g.at == later.at || len(f.left()) > 4) && !f.isOldestWithTerms(i) {
				f.drop(g)
			}
		}
	}
}

// drop marks g as dropped and transfers its uses to the previous grant. If g is dropped to make
// room for a fifth grant, all earlier grants inherit its terms.
func (f *refFacts) drop(g *refGrant) {
	left := f.left()
	of := slices.Index(left, g)
	if of > 0 {
		left[of-1].uses += g.uses
	}
	for _, earlier := range left[:of] {
		if len(left) > 4 {
			earlier.limit(g.validFrom, g.expiresAt)
		}
	}
	g.dropped = true
}

// isOldestWithTerms reports whether grant i is the oldest grant and either expires earlier or
// starts later than the next grant.
func (f *refFacts) isOldestWithTerms(i int) bool {
	left := f.left()
	if len(left) < 2 || left[0] != &f.grants[i] {
		return false
	}
	end, next := left[0].expiresAt, left[1].expiresAt
	return left[0].validFrom > left[1].validFrom || end != 0 && (next == 0 || next > end)
}

// use attributes a Used event to the form that it references, or else to the latest earlier
// consent.
func (f *refFacts) use(p *policy.Permission, e event.Event) {
	left, form := f.left(), f.forms[e.Evidence.Reference]
	isOfForm := func(g *refGrant) bool {
		return g.at == form.at || f.given[fmt.Sprint(e.Evidence.Reference, "@", g.at)]
	}
	isNamed := f.known[e.Evidence.Reference]
	if isNamed && len(left) > 0 && !slices.ContainsFunc(left, isOfForm) {
		return
	}
	isDormant := slices.Contains(e.Dormant, p.Name)
	if !isDormant {
		f.times["used"] = e.OccurredAt
	}
	for i, g := range left {
		switch {
		case len(left) == 1: // implied by the last use time, if later than the grant
			g.uses, g.ended = 1, f.times["used"] < g.at
			if g.ended {
				g.uses = 0
			}
		case isDormant && !isNamed: // any grant may have been used
			g.ended = true
		case isNamed:
			g.ended = g.ended || isOfForm(g)
		case i == len(left)-1:
			g.uses++
		}
	}
}

// confirm confirms the grants of the form that e references, or all grants if e references no known
// form. A confirmation is marked unclear if it has no timestamp and could refer to another consent.
func (f *refFacts) confirm(e event.Event) {
	form, isNamed := f.forms[e.Evidence.Reference], f.known[e.Evidence.Reference]
	isUnclear := (e.Stamped || e.Undated) && !isNamed && (len(f.left()) > 1 || f.latestDenial() != 0)
	isEvicted := isNamed && form.at > f.latestDenial() && !slices.Contains(f.invalid, form.at) &&
		!slices.ContainsFunc(f.left(), func(g *refGrant) bool { return g.at == form.at })
	for _, g := range f.left() {
		if (g.confirmedAt == 0 || g.unclear && !isUnclear) &&
			(!isNamed || isEvicted || g.at == form.at) {
			g.confirmedAt, g.unclear = e.OccurredAt, isUnclear
			if !isUnclear && !e.Undated && e.Evidence.Method == event.MethodEmail {
				f.times["clicked"] = e.OccurredAt
			}
		}
	}
	f.prune()
}

func (g *refGrant) isDominatedBy(later refGrant) bool {
	switch {
	case g.hasMethod && !later.hasMethod, g.hasSource && !later.hasSource,
		g.hasReference && !later.hasReference, g.explicit && !later.explicit,
		g.overrides && !later.overrides, g.notice > later.notice, later.undated && !g.undated:
		return false
	case g.confirmedAt == 0:
		return true
	}
	return later.confirmedAt != 0 && later.confirmedAt-later.at <= g.confirmedAt-g.at
}

// evict drops one grant if there are five. It picks the oldest unproven grant, or else the oldest
// unconfirmed grant other than the newest, or else the oldest grant. If the oldest grant has the
// narrowest terms, each step considers it last.
func (f *refFacts) evict() {
	in, hasTerms := f.left(), false
	for i := range f.grants {
		hasTerms = hasTerms || f.isOldestWithTerms(i)
	}
	if len(in) <= 4 {
		return
	}
	newest := in[4]
	if hasTerms {
		in = append(in[1:], in[0])
	}
	for _, g := range in {
		if !g.proven() {
			f.drop(g)
			return
		}
	}
	for _, g := range in {
		if g != newest && g.confirmedAt == 0 {
			f.drop(g)
			return
		}
	}
	f.drop(in[0])
}
