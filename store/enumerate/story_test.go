package enumerate

import (
	"cmp"
	"slices"

	"github.com/consentd/consentd/consent"
)

// Each duration is shorter than the pause between two steps, or longer than a whole history. So
// leaving out a step changes nothing else.
const (
	second = consent.Time(1000)
	day    = 24 * 3600 * second

	beginning  = consent.Time(1_736_928_060_000) // 15 January 2025, 08:01 UTC: midnight nowhere
	ownDate    = beginning + 400*day             // of consents with "starts" or "ends"
	yearsLater = beginning + 900*day
	nineYears  = 9 * 365 * day
)

// story is a history as the promises read it.
type story []*step

// step is a letter with everything that follows from its place in a history.
type step struct {
	*letter         // what is said; of a replay, the letter of the replayed step
	written *letter // the step's own letter

	index  int
	target int // the index of the step that its # stands for
	id     int
	form   int // the number of its reference, or 0 for none

	arrived consent.Time
	at      consent.Time // its own time, or else that of its arrival
	firstAt consent.Time // of a replay, the time of the replayed step; otherwise at
	hasTime bool
}

// tell appends the further steps of a history to its story. It fails if a step makes no sense.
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
			s.at += consent.MaxClockSkew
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

// isUndeclared reports whether a step is a consent to a name that the policy lacks at that time.
// The server refuses such a consent.
func (t *topic) isUndeclared(told story, s *step) bool {
	version := t.firstPolicy()
	for _, earlier := range told {
		if earlier.is("policy") {
			version = earlier.words
		}
	}
	return s.is("grant") && s.words&oldName != version
}

// admits reports whether a step makes sense as the next one.
func (told story) admits(s *step) bool {
	isOwnGPC := func(e *step) bool { return e.is("gpc") && e.id == s.id }

	switch {
	case s.is("grant") && s.has(tcString) && s.hasTime && told.ever(isOwnGPC):
		return false // the server records such a string without a time
	case !s.hasTarget:
		return true
	case s.is("restore"): // a second restore may bring back what the first has dropped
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
	case target.is("link", "unlink"): // without a date, that is the same letter once more
		return false
	case target.has(ended): // the server refuses a consent that ends before it is given
		return false
	default:
		return s.is("nightly") || !target.onlyRestricts && s.id != target.id
	}
}

// referTo gives a step what it takes from the step that it names.
func (s *step) referTo(target *step, pause consent.Time) {
	switch {
	case s.is("retract"):
		s.id = target.id
	case s.has(sameForm):
		s.form = target.form
	case s.has(sameAt):
		s.at = target.at
	case s.has(before): // each step has a distance of its own, so that no two times are equal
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

// ever reports whether any step matches, also one that no longer applies.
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

// mayBeErased reports whether an erasure follows a step. What it deletes stays deleted.
func (told story) mayBeErased(s *step) bool {
	return told.ever(func(e *step) bool { return e.is("erase") && e.id == s.id && e.at >= s.at })
}

// isConsent reports whether a step is a consent to news/email.
func (s *step) isConsent() bool { return s.is("grant") && !s.has(preTicked|offers|oldName) }

func (s *step) isUndatedRow() bool { return s.written.has(imported) && !s.hasTime }

// isNew reports whether a step has a reference of its own, and a time that can be trusted.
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

// isInDates reports whether a question lies within the dates that the person set for a consent.
func (s *step) isInDates(q question) bool {
	if q.yearsLater {
		return !s.has(ended | ends)
	}
	return !s.has(ended | starts)
}

// hasExpired reports whether a consent is over by the policy, or after the 13 months of a string.
func (s *step) hasExpired(q question) bool { return q.yearsLater && (q.strict || s.has(tcString)) }

// mayFollow reports whether a blocking event may apply after another step, if clocks differ.
func (s *step) mayFollow(other *step) bool {
	return s.at >= other.at || s.arrived > other.at && s.arrived-other.at <= clockSkew
}
