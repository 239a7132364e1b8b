package rules

import (
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
)

// A recorded signal is Global Privacy Control, or an opt-out in a GPP string. It denies every
// permission that honors signals. For example, Anna's browser says "do not sell" in March, and the
// shop adds a partner's purpose in June. The partner must not get her data.
//
// RecordSignal can name only the permissions of the current policy. For each, it writes a general
// objection and an objection to profiling. This file recognizes that pair under any name, and
// applies it to the permission that is being decided. So consents and lifting events work as they
// do for a permission that the signal names.

// signalMarks are the marks that a recorded signal sets for each permission that it names.
var signalMarks = [...]MarkKind{
	MarkObjectedMarketing, MarkObjectedProcessing, MarkObjectedProfiling,
}

// signalFor returns the time of the latest recorded signal, or zero if there is none or p ignores
// signals. The signal may have been lifted.
func (r Record) signalFor(p *policy.Permission) consent.Time {
	if !p.HonoursGPC {
		return 0
	}

	at, _ := r.latestSignal()
	return at
}

// latestSignal returns the time of the latest recorded signal, or zero, and one of its names.
func (r Record) latestSignal() (_ consent.Time, named event.NameID) {
	// The times within one signal are equal or ascending. In reverse order, the first name is
	// therefore usually the only one that needs lookups.
	var latest uint64
	for _, word := range slices.Backward(r.factsOf(factKind(MarkObjectedProfiling))) {
		_, name, at := factOf(word)
		if at <= latest {
			continue
		}

		// A later plain objection to the name moves only some marks, and isn't a new signal.
		at = min(at, r.fact(factKind(MarkObjectedProcessing), name),
			r.fact(factKind(MarkObjectedMarketing), name))
		if at > latest {
			latest, named = at, name
		}
	}
	return consent.Time(latest), named
}

// isSignalLifted reports whether a lifting event has ended the signal at the given time for p. A
// signal that is only partly lifted still applies.
func (s *factSet) isSignalLifted(p *policy.Permission, at consent.Time) bool {
	liftedAt := min(s.mark(MarkLiftedMarketing), s.mark(MarkLiftedProcessing))
	if p.ProfilingForMarketing {
		liftedAt = min(liftedAt, s.mark(MarkLiftedProfiling))
	}
	return at < liftedAt
}

// readRecordedSignal adds the objections of the latest recorded signal to the permission's facts.
func (eval *evaluation) readRecordedSignal() {
	at := eval.record.signalFor(eval.permission)
	if at == 0 {
		return
	}

	for _, kind := range signalMarks {
		eval.facts[kind] = max(eval.facts[kind], uint64(at))
	}
	eval.traits |= withStop

	if !eval.facts.isSignalLifted(eval.permission, at) {
		eval.signalAt = at
	}
}

// mayPrecedeSignal reports whether grant i is dated after the signal at the given time, although
// its real time is unknown. The fold drops such a consent only if the signal names its permission.
func (r Record) mayPrecedeSignal(i int, signalAt consent.Time) bool {
	g := r.grant(i)
	if signalAt == 0 || g.at <= signalAt {
		return false
	}

	switch hash := r.referenceHashOf(g); {
	case r.isUndatedGrant(i):
		return true
	case hash == 0 && g.confirmedAt != 0:
		// A confirmation moves the hash to a fact, and a record has only one such fact for all
		// consents with neither a time nor a reference. So fail closed if it has that fact.
		return r.hasSubmission(uint16(hashLacksTime))
	default:
		return hash == hashLacksTime // neither a time nor a reference
	}
}

// isBlockedBySignal reports whether the effective consent may be older than the recorded signal.
func (eval *evaluation) isBlockedBySignal() bool {
	if eval.signalAt == 0 || !eval.isGiven() {
		return false
	}

	r := eval.record
	for i, end := r.grantsOf(eval.permission.ID); i < end; i++ {
		if r.grant(i).at == eval.consent.Since && r.mayPrecedeSignal(i, eval.signalAt) {
			return true
		}
	}
	return false
}

// isDeniedByUnnamedSignal reports whether a rule matches because of a recorded signal that names
// only other permissions.
func (eval *evaluation) isDeniedByUnnamedSignal(id ruleID) bool {
	p, r, at := eval.permission, eval.record, eval.signalAt
	if at == 0 || r.Mark(MarkObjectedProfiling, p) != 0 {
		return false
	}

	switch id {
	case ruleObjectedMarketing:
		return r.Mark(MarkObjectedMarketing, p) < at
	case ruleObjected:
		return r.Mark(MarkObjectedProcessing, p) < at
	default:
		return false
	}
}

// WithSignalFor returns the record as if its latest recorded signal had named the permissions, for
// code that compares an event with their opt-outs. Decide doesn't need it. The result must not be
// stored, and is r itself unless a signal applies to one of the permissions.
func (r Record) WithSignalFor(permissions ...*policy.Permission) Record {
	for _, p := range permissions {
		r = r.withSignalFor(p)
	}
	return r
}

func (r Record) withSignalFor(p *policy.Permission) Record {
	at := r.signalFor(p)
	if at == 0 {
		return r
	}

	var facts factSet
	facts.read(r, r.facts(), p)
	if facts.isSignalLifted(p, at) {
		return r
	}

	f := newFoldState(r, len(signalMarks)+1, r.ownContext())
	for _, kind := range signalMarks {
		f.set(factKind(kind), p.ID, max(uint64(at), r.fact(factKind(kind), p.ID)))
	}

	first, end := r.grantsOf(p.ID)
	for i := first; i < end; i++ {
		if r.mayPrecedeSignal(i, at) {
			note := grantNote{undated: true}.bits(i - first)
			f.set(factUndated, p.ID, f.record.fact(factUndated, p.ID)|uint64(note))
		}
	}
	return f.record
}
