package enumerate

import (
	"github.com/consentd/consentd/consent"
)

// clockSkew is the five minutes by which the clocks of two systems may differ.
const clockSkew = 300 * second

// view says which steps of a story apply, from when, and for which ids.
type view struct {
	story
	links
	applying [maxSteps]bool
	restore  *step // nil if there is none

	hasAlias bool // checks name the ids a and b together
}

func (v *view) read(told story, hasAlias bool) {
	*v = view{story: told, hasAlias: hasAlias}
	for _, s := range told {
		if s.is("restore") {
			v.restore = s
		}
	}

	for i, s := range told {
		isCorrected := v.isRetracted(s) || v.isUndone(s) || v.replaysRetracted(s)
		v.applying[i] = !isCorrected && !v.isDropped(s)
	}

	v.readLinks()
	if hasAlias {
		v.nameAlias()
	}
}

// applies reports whether a step is neither retracted, nor undone, nor dropped by a restore.
func (v *view) applies(s *step) bool { return v.applying[s.index] }

// some reports whether a step that applies matches.
func (v *view) some(matches func(*step) bool) bool {
	for i, s := range v.story {
		if v.applying[i] && matches(s) {
			return true
		}
	}
	return false
}

// isSinceBackup reports whether a step lies between a backup and its restore.
func (v *view) isSinceBackup(s *step) bool {
	return v.restore != nil && v.restore.target <= s.index && s.index < v.restore.index
}

// isDropped reports whether a restore drops a step. The dates of a consent stay.
func (v *view) isDropped(s *step) bool {
	if !v.isSinceBackup(s) {
		return false
	}
	return s.isConsent() && !s.has(ownDates) ||
		s.is("lift", "unsuppress", "unrestrict", "deliver", "confirm")
}

// replaysRetracted reports whether a step sends a retracted event again, which stays retracted.
func (v *view) replaysRetracted(s *step) bool {
	switch s.written.verb {
	case "again", "nightly":
		isSameEvent := s.hasTime || s.written.has(imported) || !s.onlyRestricts && s.form != 0
		return isSameEvent && (v.isRetracted(v.story[s.target]) || v.ever(func(twin *step) bool {
			return s.onlyRestricts && isTwin(s, twin) && v.isRetracted(twin)
		}))
	case "copy": // a second replay has the first as its original
		return s.event.Kind != consent.AttributesSet && v.story[:s.index].ever(func(c *step) bool {
			return c.written == s.written && c.target == s.target && v.isRetracted(c)
		})
	case "confirm": // so does a second click for one form
		return !s.hasTime && s.form != 0 && v.story[:s.index].ever(func(c *step) bool {
			return c.is("confirm") && c.id == s.id && c.form == s.form && v.isRetracted(c)
		})
	default:
		return false
	}
}

// isTwin reports whether two steps replay one event alike, with its date or in a list. The history
// has one event for both, and "the same event stays retracted if it arrives again".
func isTwin(s, other *step) bool {
	bothReplay := s != other && s.written.isReplay() && other.written.isReplay()
	isAlike := s.hasTime && other.hasTime || s.isUndatedRow() && other.isUndatedRow()
	return bothReplay && isAlike && s.target == other.target
}

// since returns the time from which a step that allows something applies. Without a time of its
// own, that is the time of the first step with its reference.
func (v *view) since(s *step) consent.Time {
	const beforeEveryOptOut = 1

	switch {
	case s.hasTime, s.is("confirm") && s.form == 0:
		return s.at
	case s.is("grant") && (s.isUndatedRow() || s.form == 0 || s.has(tcString)):
		return beforeEveryOptOut
	}

	first := s
	for _, other := range v.story {
		if v.saysTheSame(s, other) && other.at < first.at {
			first = other
		}
	}
	if first.is("grant") && first.isUndatedRow() {
		return beforeEveryOptOut
	}
	return first.at
}

func (v *view) saysTheSame(s, other *step) bool {
	switch {
	case s.form != other.form || s.verb != other.verb:
		return false
	case s.form == 0 && s.isRevocation():
		isOfPerson := s.id == other.id || v.shares(s.id, other.id, other.at)
		return isOfPerson && !other.has(offers) && !v.isBlockedBetween(other, s)
	case s.form == 0 && s.is("sale") && !s.has(assumed) && s.saleDay() != other.saleDay():
		return false
	case s.form == 0:
		return s.letter == other.letter && s.id == other.id
	case s.is("sale", "contract"): // each id has its own
		return s.id == other.id
	default:
		return v.shares(s.id, other.id, other.at)
	}
}

// isBlockedBetween reports whether the source of two revocations has sent an opt-out from
// news/email between them. The second revocation is then new.
func (v *view) isBlockedBetween(first, second *step) bool {
	return v.story[:second.index].ever(func(s *step) bool {
		return s.has(synced) && !s.has(offers) && s.at >= first.at
	})
}

// endsConsentsUntil returns the time of the latest consent that an opt-out ends.
func (v *view) endsConsentsUntil(optOut *step) consent.Time {
	at := optOut.at
	for _, s := range v.story {
		isSameRow := s.isUndatedRow() && s.letter == optOut.letter && s.form == optOut.form

		switch {
		case optOut.isUndatedRow() && isSameRow: // it applies from its first import
			at = min(at, s.at)
		case v.arrivesJustAfter(optOut, s):
			at = max(at, v.since(s))
		}
	}
	return at
}

// arrivesJustAfter is the rule for clocks: "an opt-out that arrives within five minutes after a
// consent ends it". Events from imported files go by their dates alone.
func (v *view) arrivesJustAfter(optOut, grant *step) bool {
	switch {
	case grant.arrived >= optOut.arrived || optOut.arrived-grant.at > clockSkew:
		return false
	case optOut.written.has(imported):
		return false
	}

	return optOut.is("withdraw", "refuse", "object", "gpc", "suppress", "erase") &&
		grant.isConsent() && v.applies(grant) && v.shares(grant.id, optOut.id, optOut.arrived)
}
