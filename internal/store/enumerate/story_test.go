package enumerate

import (
	"cmp"
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
)

// Each duration is either shorter than the interval between steps or longer than a whole history,
// so removing a step has no timing side effects.
const (
	second = consent.Time(1000)
	day    = 24 * 3600 * second

	beginning  = consent.Time(1_736_928_060_000) // 2025-01-15 08:01 UTC; not midnight in any zone
	ownDate    = beginning + 400*day             // date for the "starts" and "ends" modifiers
	yearsLater = beginning + 900*day
	nineYears  = 9 * 365 * day
)

// story is a history expanded into the steps that the predicates inspect.
type story []*step

// step is a letter, plus the values derived from its position in a history.
type step struct {
	*letter         // the content; for a replay, taken from the original step
	written *letter // the step as written in the history

	index  int
	target int // index of the step that "#" refers to
	id     int
	form   int // form reference number, or 0 for none

	arrived consent.Time
	at      consent.Time // explicit timestamp, or else the arrival time
	firstAt consent.Time // for a replay, the original's time; otherwise the same as at
	hasTime bool
}

// tell expands the remaining steps of h and appends them to told. It returns false if a step is
// invalid at its position.
func (t *topic) tell(told story, h history) (story, bool) {
	for i := len(told); i < int(h.length); i++ {
		l := t.letters[h.choices[i].letter]
		s := &step{
			letter: l, written: l, index: i, target: int(h.choices[i].target),
			arrived: t.timeOf(i), at: t.timeOf(i),
			hasTime: l.has(dated|before|sameAt|after|bareDate) && !l.has(lag),
		}
		if len(l.ids) > 0 {
			s.id = l.ids[0]
		}
		if !l.has(noReference) {
			s.form = i + 1
		}
		if l.has(dated) && l.has(longAgo) {
			s.at -= nineYears
		}
		if l.has(ahead) {
			s.at += event.MaxClockSkew
		}
		if l.has(bareDate) {
			s.at = startOfDay(s.at)
		}

		if !told.admits(s) || t.isUndeclared(told, s) {
			return told, false
		}
		if l.hasTarget && !l.isOperation() {
			s.referTo(told[s.target], t.pause)
		}
		s.firstAt = cmp.Or(s.firstAt, s.at)
		told = append(told, s)
	}
	return told, true
}

// isUndeclared reports whether s is a consent to a permission that the policy doesn't declare at
// that time. The server rejects such consents.
func (t *topic) isUndeclared(told story, s *step) bool {
	version := t.firstPolicy()
	for _, earlier := range told {
		if earlier.is("policy") {
			version = earlier.words
		}
	}
	return s.is("grant") && s.words&oldName != version
}

// admits reports whether s is valid as the next step.
func (told story) admits(s *step) bool {
	isOwnGPC := func(e *step) bool { return e.is("gpc") && e.id == s.id }

	switch {
	case s.is("grant") && s.has(tcString) && s.hasTime && told.ever(isOwnGPC):
		return false // the server would record this consent string as undated
	case !s.hasTarget:
		return true
	case s.is("restore"): // a second restore could bring back dropped events
		return s.target <= s.index && !told.ever(func(e *step) bool { return e.is("restore") })
	case s.target >= s.index || told[s.target].isOperation():
		return false
	}

	target := told[s.target]
	switch {
	case s.is("undo"):
		return target.written.has(imported) && !told.isUndone(target)
	case s.has(login):
		return target.is("link") && told[:s.target].ever(func(e *step) bool { return e.is("link") })
	case s.is("retract"):
		return !target.is("link", "never")
	case s.has(sameForm):
		return target.written.is("grant") && target.form == target.index+1
	case s.has(after):
		return target.is("refuse") && target.has(tcString) && target.id == s.id
	case target.is("retract", "never"):
		return false
	default:
		return !s.isReplay() || s.canReplay(target)
	}
}

func (s *step) canReplay(target *step) bool {
	switch {
	case target.written.isReplay():
		return false
	case s.is("again"):
		return target.hasTime
	case target.is("link", "unlink"): // an undated replay equals repeating the step
		return false
	case target.has(ended): // the server rejects a consent that has already expired
		return false
	default:
		return s.is("nightly") || !target.onlyRestricts && s.id != target.id
	}
}

// referTo fills in the fields of s that derive from its target step.
func (s *step) referTo(target *step, pause consent.Time) {
	switch {
	case s.is("retract"):
		s.id = target.id
	case s.has(sameForm):
		s.form = target.form
	case s.has(sameAt):
		s.at = target.at
	case s.has(before): // each step uses a different offset, so timestamps are unique
		s.at = target.at - pause>>(s.index+1)
	case s.has(after):
		s.at = startOfDay(target.at) + day + consent.Time(s.index)
	default:
		if !s.is("copy") {
			s.id = target.id
		}
		if s.is("again") {
			s.at, s.hasTime = target.at, true
		}
		s.letter = target.letter
		s.form = target.form
		s.firstAt = target.at
	}
}

func startOfDay(t consent.Time) consent.Time { return t - t%day }

// ever reports whether any step matches, including steps that no longer apply.
func (told story) ever(matches func(*step) bool) bool { return slices.ContainsFunc(told, matches) }

func (told story) isUndone(s *step) bool {
	return told.ever(func(undo *step) bool { return undo.is("undo") && undo.target == s.index })
}

func (told story) isRetracted(s *step) bool {
	return told[s.index+1:].ever(func(r *step) bool {
		if r.is("never") && s.is("link") {
			return slices.Contains(s.ids, r.ids[0]) && slices.Contains(s.ids, r.ids[1])
		}
		return r.is("retract") && r.target == s.index && !told.isRetracted(r)
	})
}

// mayBeErased reports whether an erasure follows s. Retracted erasures are included, because erased
// events stay deleted.
func (told story) mayBeErased(s *step) bool {
	return told.ever(func(e *step) bool { return e.is("erase") && e.id == s.id && e.at >= s.at })
}

// isConsent reports whether a step is a consent to news/email.
func (s *step) isConsent() bool { return s.is("grant") && !s.has(preTicked|offers|oldName) }

func (s *step) isUndatedRow() bool { return s.written.has(imported) && !s.hasTime }

// isNew reports whether s has a new reference and a reliable timestamp.
func (s *step) isNew() bool {
	return s.form == s.index+1 && (s.hasTime || !s.has(imported|tcString))
}

// saleDay returns the last_sale of a sale.
func (s *step) saleDay() consent.Time {
	if s.has(longAgo) {
		return beginning - nineYears
	}
	return s.firstAt
}

// isInDates reports whether the time of the check is within the validity period that the person set
// for the consent.
func (s *step) isInDates(q question) bool {
	if q.yearsLater {
		return !s.has(ended | ends)
	}
	return !s.has(ended | starts)
}

// hasExpired reports whether the consent has expired under the policy, or has passed the 13-month
// lifetime of a TC string.
func (s *step) hasExpired(q question) bool { return q.yearsLater && (q.strict || s.has(tcString)) }

// mayFollow reports whether the blocking event s may take effect after other, allowing for clock
// skew.
func (s *step) mayFollow(other *step) bool {
	return s.at >= other.at || s.arrived > other.at && s.arrived-other.at <= clockSkew
}
