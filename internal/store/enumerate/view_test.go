package enumerate

import (
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
)

// clockSkew is the maximum tolerated difference between two systems' clocks.
const clockSkew = 300 * second

// view determines which steps of a history are in effect, from what time, and for which ids.
type view struct {
	story
	links
	applying [maxSteps]bool
	restore  *step // nil if there is none

	hasAlias bool // checks pass ids a and b as aliases of each other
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

// some reports whether matches returns true for any step that is still in effect.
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

// isDropped reports whether a restore discards s. A consent's start and expiry dates survive a
// restore.
func (v *view) isDropped(s *step) bool {
	if !v.isSinceBackup(s) {
		return false
	}
	return s.isConsent() && !s.has(ownDates) ||
		s.is("lift", "unsuppress", "unrestrict", "deliver", "confirm")
}

// replaysRetracted reports whether s replays a retracted event, which stays retracted.
func (v *view) replaysRetracted(s *step) bool {
	switch s.written.verb {
	case "again", "nightly":
		isSameEvent := s.hasTime || s.written.has(imported) || !s.onlyRestricts && s.form != 0
		return isSameEvent && (v.isRetracted(v.story[s.target]) || v.ever(func(twin *step) bool {
			return s.onlyRestricts && isTwin(s, twin) && v.isRetracted(twin)
		}))
	case "copy": // retracting an earlier copy also retracts its later duplicates
		return s.event.Kind != event.AttributesSet && v.story[:s.index].ever(func(c *step) bool {
			return c.written == s.written && c.target == s.target && v.isRetracted(c)
		})
	case "confirm": // a second confirmation of a form replays the first
		return !s.hasTime && s.form != 0 && v.story[:s.index].ever(func(c *step) bool {
			return c.is("confirm") && c.id == s.id && c.form == s.form && v.isRetracted(c)
		})
	default:
		return false
	}
}

// isTwin reports whether two steps replay the same event in the same way, either both with its date
// or both as undated import rows. The store keeps a single event for both, so a retraction applies
// to both.
func isTwin(s, other *step) bool {
	bothReplay := s != other && s.written.isReplay() && other.written.isReplay()
	isAlike := s.hasTime && other.hasTime || s.isUndatedRow() && other.isUndatedRow()
	return bothReplay && isAlike && s.target == other.target
}

// since returns the time at which a non-blocking step takes effect. For a step without an explicit
// timestamp, this is the time of the first step with the same reference.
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
	case s.is("sale", "contract"): // not shared between linked ids
		return s.id == other.id
	default:
		return v.shares(s.id, other.id, other.at)
	}
}

// isBlockedBetween reports whether the source of two revocations sent an opt-out for news/email
// between them. If so, the second revocation isn't a replay.
func (v *view) isBlockedBetween(first, second *step) bool {
	return v.story[:second.index].ever(func(s *step) bool {
		return s.has(synced) && !s.has(offers) && s.at >= first.at
	})
}

// endsConsentsUntil returns the cutoff time up to which optOut ends consents.
func (v *view) endsConsentsUntil(optOut *step) consent.Time {
	at := optOut.at
	for _, s := range v.story {
		isSameRow := s.isUndatedRow() && s.letter == optOut.letter && s.form == optOut.form

		switch {
		case optOut.isUndatedRow() && isSameRow: // takes effect at the row's first import
			at = min(at, s.at)
		case v.arrivesJustAfter(optOut, s):
			at = max(at, v.since(s))
		}
	}
	return at
}

// arrivesJustAfter implements the manual's clock skew rule: an opt-out that arrives within five
// minutes after a consent ends that consent. Imported events are ordered only by their dates.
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
