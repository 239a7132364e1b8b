package rules

import (
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
)

// WithDenialsOf omits another id's lifted objections. That is wrong for a recorded signal, which
// also denies the permissions that it doesn't name (see decide_recorded_signal.go). Anna lifts her
// signal for the shop's own ads, which are its only name. It must still deny a later partner under
// all her ids. So the last step of a merge copies such a signal, along with its lifting events.

// openSignal is like latestSignal, but ignores a signal that has been lifted for everything.
func (r Record) openSignal() (at consent.Time, name event.NameID) {
	at, name = r.latestSignal()
	isOpen := func(mark MarkKind) bool {
		return consent.Time(r.fact(factKind(liftedBy[mark][0]), 0)) <= at
	}
	if at == 0 || !slices.ContainsFunc(signalMarks[:], isOpen) {
		return 0, 0
	}
	return at, name
}

// HasPartlyLiftedSignal reports whether the id's signal is lifted for only some permissions. Any
// change of such a record may change the merged records of the linked ids.
func (r Record) HasPartlyLiftedSignal() bool {
	at, _ := r.openSignal()
	isLater := func(word uint64) bool { return liftsAfter(word, at) }
	return at != 0 && slices.ContainsFunc(r.facts(), isLater)
}

// liftsAfter reports whether a fact lifts objections, and is later than the given time.
func liftsAfter(word uint64, after consent.Time) bool {
	kind, _, at := factOf(word)
	return factEvents[kind] == event.ObjectionLifted && consent.Time(at) > after
}

// withLiftedSignalsOf adds the partly lifted signals of the sources to r, which is the result of
// merging them into own.
func (r Record) withLiftedSignalsOf(own Record, sources []mergeSource, t *policy.Tenant) Record {
	merged := r
	for i := range sources {
		lender := sources[i].record
		if !lender.HasPartlyLiftedSignal() {
			continue
		}

		at, name := lender.openSignal()
		m := denialMerger{foldState: newFoldState(merged, len(signalMarks), r.ownContext()), t: t}
		if known, _ := merged.latestSignal(); known < at {
			for _, mark := range signalMarks {
				m.add(factKind(mark), name, uint64(at))
			}
		}

		// A lifting event applies to the opt-outs of its own id alone. If a copy could lift any
		// other, the signal applies in full, until it is lifted under this id.
		hasOther := func(source mergeSource) bool { return source.record.hasSignalOtherThan(at) }
		if !own.hasSignalOtherThan(at) && !slices.ContainsFunc(sources, hasOther) {
			m.borrowLiftsOfSignal(r.withoutSignalsOf(lender, t), lender, at)
		}

		m.record.setHeader(max(merged.Newest(), lender.Newest()),
			max(merged.Index(), lender.Index()), max(merged.Tenant(), lender.Tenant()))
		merged = m.record
	}
	return merged
}

func (r Record) hasSignalOtherThan(at consent.Time) bool {
	own, _ := r.openSignal()
	return own != 0 && own != at
}

// borrowLiftsOfSignal copies the lifting events that follow the lender's signal, unless others has
// an earlier opt-out.
func (m *denialMerger) borrowLiftsOfSignal(others, lender Record, signalAt consent.Time) {
	for _, word := range lender.facts() {
		_, _, liftedAt := factOf(word)
		if liftsAfter(word, signalAt) && !others.hasOpenOptOut(consent.Time(liftedAt), m.t) {
			m.borrow(word)
		}
	}
}

// withoutSignalsOf returns a merged record without the objections that it has inherited from
// another id's signals.
func (r Record) withoutSignalsOf(other Record, t *policy.Tenant) Record {
	inherited := other.sharedDenials(nil, t)
	f := newFoldState(r, 0, r.ownContext())
	f.dropFacts(func(kind factKind, name event.NameID, at consent.Time) bool {
		isOfSignal := factEvents[kind] == event.Objected &&
			other.fact(factKind(MarkObjectedProfiling), name) != 0
		return isOfSignal && slices.Contains(inherited, factKey(kind, name)|uint64(at))
	})
	return f.record
}
