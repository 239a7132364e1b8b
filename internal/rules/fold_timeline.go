package rules

import (
	"cmp"
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
)

// A history can't simply be folded in OccurredAt order, because replays are backdated to their
// originals (see fold_replay_dating.go). This file builds the timeline, which orders events by
// their effective times.

// timelineStep is one step of the timeline: an event, or part of one, at its effective time.
type timelineStep struct {
	// event is the index of the event in the history.
	event int
	// original holds the step's effective time and flags. A replay inherits both from the event's
	// first occurrence.
	original
	// permission, if not empty, restricts this step to one permission.
	permission string
	// termsOnly makes this step apply only a replayed consent's start and end dates.
	termsOnly bool
	// renewal, if not nil, limits this step to the part of a resent revocation that counts as new,
	// because its source sent a blocking event in between.
	renewal *renewal

	// replay says which of the event's attributes repeat earlier values. It is set only for
	// attribute events that were sent without a timestamp.
	replay *attributeReplay
	// omitted holds the event's attributes that this step doesn't apply.
	omitted attributeFields
}

// timeline returns the steps of all events in fold order.
func (s *statements) timeline() []timelineStep {
	findSourceReplays := s.findSourceReplays()
	moments := make([]timelineStep, 0, len(s.events)+1)
	for i := range s.events {
		attributes, revocation := findSourceReplays.attributes[i], findSourceReplays.revocations[i]
		switch {
		case s.c.mayBeReplay(&s.events[i]):
			moments = s.appendReplay(moments, i)
		case attributes != nil:
			moments = s.appendAttributes(moments, i, attributes)
		case revocation != nil:
			moments = append(moments, timelineStep{event: i, original: revocation.original})
			for _, part := range revocation.renewals {
				renewed := timelineStep{event: i, original: original{at: part.at}, renewal: &part}
				moments = append(moments, renewed)
			}
		default:
			moments = append(moments, timelineStep{event: i, original: s.own(i)})
		}
	}

	sortMoments(moments, s.events)
	return moments
}

// appendReplay appends the steps of an event that may be a replay. Each permission is backdated
// separately.
func (s *statements) appendReplay(moments []timelineStep, index int) []timelineStep {
	ev := &s.events[index]
	parts := ev.SplitByPermission()
	for i := range parts {
		m := timelineStep{event: index, original: s.originalOf(&parts[i])}
		if len(parts) > 1 {
			m.permission = parts[i].Scope.Permissions[0]
		}
		moments = append(moments, m)

		// The step above backdates the replay. Also apply its start and end dates at the time it
		// was resent, which is safe because they can only restrict. Skip this for a consent with a
		// reference, whose dates apply only at the backdated time (see absorbReplay).
		isReplay := m.at < ev.OccurredAt
		if isReplay && ev.Terms.IsLimited() && ev.Evidence.Reference == "" {
			m.at = ev.OccurredAt
			m.termsOnly = true
			moments = append(moments, m)
		}
	}
	return moments
}

// appendAttributes appends the steps of an attribute event that was sent without a timestamp. There
// is always a step at the event's own time. If an attribute repeats an event that has since been
// removed from the history, an extra step sets it at the removed event's time.
func (s *statements) appendAttributes(
	moments []timelineStep, index int, replay *attributeReplay,
) []timelineStep {
	for i, at := range replay.firstAt {
		// Add only one step for each distinct time.
		if at == 0 || slices.Contains(replay.firstAt[:i], at) {
			continue
		}

		// This step stands in for the removed event, so its attributes don't count as replays.
		asOriginal := &attributeReplay{unnamed: replay.unnamed}
		m := timelineStep{event: index, original: original{at: at}, replay: asOriginal}
		for field := range attributeFieldCount {
			if replay.firstAt[field] != at {
				m.omitted.add(field)
			}
		}
		moments = append(moments, m)
	}

	return append(moments, timelineStep{event: index, original: s.own(index), replay: replay})
}

// sortMoments sorts moments by effective time, then by rank. Tied replays are ordered by their own
// timestamps. The sort is otherwise stable.
func sortMoments(moments []timelineStep, events []event.Event) {
	// Event.Rank breaks ties, and would put a replay that omits the start and end dates before the
	// consent that it repeats. To avoid that, consents with the same reference and time all get the
	// highest rank among them. Invalid consents are excluded, because they are blocking events and
	// must sort after the valid ones.
	type timedReference struct {
		reference string
		at        consent.Time
	}
	submissionRanks := map[timedReference]int{}
	for _, m := range moments {
		ev := &events[m.event]
		if isSubmission(ev) && !ev.IsDenial() {
			key := timedReference{ev.Evidence.Reference, m.at}
			submissionRanks[key] = max(submissionRanks[key], ev.Rank())
		}
	}

	// At equal times, a guardian's refusal must sort after an authorization. Event.Rank can be the
	// same for both, if the authorizing event also sets another attribute to false. To break that
	// tie without changing any other order, double all ranks and add 1 for the refusal.
	rank := func(m timelineStep) int {
		ev := &events[m.event]
		switch {
		case ev.IsDenial():
			return 2 * ev.Rank()
		case ev.IsGuardianRefusal():
			return 2*ev.Rank() + 1
		default:
			key := timedReference{ev.Evidence.Reference, m.at}
			return 2 * max(ev.Rank(), submissionRanks[key])
		}
	}

	slices.SortStableFunc(moments, func(a, b timelineStep) int {
		if a.at != b.at {
			return cmp.Compare(a.at, b.at)
		}
		byOwnTime := cmp.Compare(events[a.event].OccurredAt, events[b.event].OccurredAt)
		return cmp.Or(rank(a)-rank(b), byOwnTime)
	})
}

// inOrder returns the indexes of events, sorted by OccurredAt. Event.Rank breaks ties.
func inOrder(events []event.Event) []int {
	indexes := make([]int, len(events))
	for i := range indexes {
		indexes[i] = i
	}

	slices.SortStableFunc(indexes, func(i, j int) int {
		a, b := &events[i], &events[j]
		if a.OccurredAt != b.OccurredAt {
			return cmp.Compare(a.OccurredAt, b.OccurredAt)
		}
		return a.Rank() - b.Rank()
	})
	return indexes
}
