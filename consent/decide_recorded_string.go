package consent

// A recorded TC string is a weaker consent than others, and a record holds no evidence by which to
// find it. So RecordSignal chooses events that show in the record, and this file reads them:
//
//   - A string's consent ends 13 months after the string's date.
//   - One that allows again without the time of the click also starts at that date.
//   - Global Privacy Control and "do not sell" are an objection to marketing, and one to profiling.
//
// Deciding from the record holds in any order of arrival, and for the opt-outs of further ids.

// isOutweighedString reports whether the recorded consent is a string's, and the record has an
// earlier opt-out that the string doesn't override.
func (e *evaluation) isOutweighedString() bool {
	if !e.isGiven() || e.p.stringDate(e.c.Since, e.c.ValidFrom, e.c.ExpiresAt) == 0 {
		return false
	}

	browserObjects := e.p.HonoursGPC &&
		e.facts.standing(MarkObjectedMarketing, MarkLiftedMarketing) != 0 &&
		e.facts.standing(MarkObjectedProfiling, MarkLiftedProfiling) != 0
	if browserObjects {
		return true
	}

	// Such a consent is dated by the string's refusal before it, and overrides only refusals.
	lacksTimeOfClick := e.c.Since <= e.c.ValidFrom+1
	return lacksTimeOfClick && e.lastDenialBesideRefusals() != 0
}

// skipStrings replaces the consent of an outweighed string by the latest other one that overrides
// all opt-outs, or by none. Anna ticks a box in spite of her browser's objection, and later
// accepts a banner.
func (e *evaluation) skipStrings() {
	e.c = Consent{LastUsedAt: e.c.LastUsedAt}
	e.c.State, e.c.Since = e.facts.refusal()

	denied := max(e.c.Since, e.facts.latestDenial(e.p))
	first, end := e.r.grantsOf(e.p.ID)
	for i := end - 1; i >= first; i-- {
		g := e.r.grantFor(e.p, i, first)
		if e.mayBeString(g.at, i-first) || !g.overrides(denied, e.p) {
			continue
		}

		e.c.give(g)
		e.c.ValidFrom, e.c.ExpiresAt = e.facts.terms(i-first, e.p.DoubleOptIn && g.confirmedAt != 0)
		return
	}
}

// mayBeString reports whether the grant at a position may come from a string. Later consents may
// have shortened it, so only a grant that lasts longer than any string is known not to.
func (e *evaluation) mayBeString(givenAt Time, position int) bool {
	const longestString = stringMonths * 31 * day

	start := max(givenAt, e.facts.at(factValidFrom+factKind(position)))
	end := e.facts.at(factExpiresAt + factKind(position))
	return end != 0 && end <= start+longestString
}

// endByPerson returns the earliest end that the person set for a recorded consent, or zero. The end
// of a recorded string is none of these: the framework sets it, and a newer string has a later one.
func (e *evaluation) endByPerson() (end Time) {
	first, last := e.r.grantsOf(e.p.ID)
	for position := range last - first {
		validFrom := e.facts.at(factValidFrom + factKind(position))
		expiresAt := e.facts.at(factExpiresAt + factKind(position))
		if e.p.stringDate(e.r.grant(first+position).at, validFrom, expiresAt) == 0 {
			end = earlier(end, expiresAt)
		}
	}
	return end
}

// stringMonths is how long the consents in a TC string are valid, from the string's date.
const stringMonths = 13

// stringDate returns the date of the TC string that a consent comes from, or zero if there is none.
//
// A record holds no evidence. But a string's consent is recorded with the string's end, and begins
// on the string's day. So it is the consent that ends 13 months after the day on which it begins.
func (p *Permission) stringDate(givenAt, validFrom, expiresAt Time) Time {
	if p.TCF == 0 || expiresAt == 0 {
		return 0
	}

	// Date and end have the same time of day. Clocks and time zones may put a click on a day beside.
	start := max(givenAt, validFrom)
	sameDay := start - ((start-expiresAt)%day+day)%day
	for _, date := range [...]Time{sameDay, sameDay + day, sameDay - day} {
		if TimeOf(date.Std().AddDate(0, stringMonths, 0)) == expiresAt {
			return date
		}
	}
	return 0
}

// BarsConsentStrings reports whether the record has a blocking event that a consent string without
// the time of the answer doesn't override for a permission of a bound policy.
func (r Record) BarsConsentStrings(p *Permission) bool {
	e := evaluation{p: p, rows: p.rows(), r: r}
	e.read()
	return e.lastDenial() != 0
}
