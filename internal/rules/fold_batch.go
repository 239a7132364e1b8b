package rules

import (
	"cmp"
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
)

// LateOutcome is the result of FoldTogether for one event.
type LateOutcome struct {
	Effect event.Effect
	// Keep is set if the event must be stored: it isn't an exact replay, and no erasure covers it.
	Keep bool
	// ReplayOf is the index of the original if the event is an exact replay, and -1 otherwise. It
	// indexes the history followed by the new events.
	ReplayOf int
}

// FoldsTogether reports whether the event can be passed to FoldTogether. Erasures and retractions
// can't, because they change which other events apply. Neither can revocations without a time or
// reference, whose replay detection depends on event order.
func FoldsTogether(e *event.Event) bool {
	removesEvents := e.Kind == event.Erased || e.Kind == event.Retracted
	dependsOnOrder := isBareRevocation(e) && e.LacksTime()
	return !removesEvents && !dependsOnOrder
}

// FoldTogether is like FoldLate for a batch of events, but folds the history only once.
// FoldsTogether must be true for every event. The order of events affects the record only if their
// times are equal.
//
// An in-order event has the same effect as if it were folded alone. An out-of-order event is
// Applied only if the final record still reflects it.
func FoldTogether(
	r Record, history, events []event.Event, c FoldContext,
) (next Record, outcomes []LateOutcome) {
	all := slices.Concat(history, events)
	outcomes = c.findExactReplays(all, len(history))

	// Fold the history and the new events, except for exact replays.
	folded := slices.Clip(history)
	for i := range events {
		if outcomes[i].Keep {
			folded = append(folded, events[i])
		}
	}

	next = r
	if len(folded) > len(history) {
		f := foldEvents(folded, len(history), c)
		next = f.record
		if r.EqualFacts(next) {
			next.setHeader(next.Newest(), r.Index(), c.Tenant)
		}
		setEffects(outcomes, events, f.watched, r, next, c.Names)
		c.dropErased(outcomes, events, folded, r.ErasedAt())
	}

	retractions := onlyRetractions(history)
	for i := range outcomes {
		if first := outcomes[i].ReplayOf; first >= 0 {
			withOriginal := append(slices.Clip(retractions), all[first])
			outcomes[i].Effect = c.exactReplayEffect(next, withOriginal, len(retractions))
		}
	}
	return next, outcomes
}

// findExactReplays returns an outcome for each event in all[from:], with only Keep and ReplayOf
// set.
func (c *FoldContext) findExactReplays(all []event.Event, from int) []LateOutcome {
	// Index the events, so that each is compared only with those that it may duplicate. There are
	// two indexes, because most replays must match in both content and timestamp, and some in
	// content alone.
	type timedContent struct {
		content event.ID
		at      consent.Time
	}
	byContent := map[event.ID][]int{}
	byTime := map[timedContent][]int{}

	// Skip hashing history events whose kind and reference match no new event.
	type evidence struct {
		kind      event.Kind
		reference string
	}
	isSent := map[evidence]bool{}
	for i := from; i < len(all); i++ {
		isSent[evidence{all[i].Kind, all[i].Evidence.Reference}] = true
	}
	add := func(i int, content event.ID) {
		byContent[content] = append(byContent[content], i)
		key := timedContent{content, all[i].OccurredAt}
		byTime[key] = append(byTime[key], i)
	}
	for i := range all[:from] {
		if isSent[evidence{all[i].Kind, all[i].Evidence.Reference}] {
			add(i, all[i].ContentID())
		}
	}

	// Process events oldest first, so that the oldest of several duplicates is kept as the
	// original.
	outcomes := make([]LateOutcome, len(all)-from)
	for _, i := range inOrder(all[from:]) {
		ev := &all[from+i]
		content := ev.ContentID()
		candidates := byTime[timedContent{content, ev.OccurredAt}]
		if c.matchesEarlierCopies(ev) || matchesAtAnyTime(ev) {
			candidates = byContent[content]
		}

		equals := func(j int) bool { return c.IndexOfOriginal(all[j:j+1], *ev) == 0 }
		if found := slices.IndexFunc(candidates, equals); found >= 0 {
			outcomes[i].ReplayOf = candidates[found]
			continue
		}
		outcomes[i] = LateOutcome{Keep: true, ReplayOf: -1}
		add(from+i, content)
	}
	return outcomes
}

// setEffects sets the effect of each folded event, based on its outcome during the fold and on the
// records before and after the batch.
func setEffects(
	outcomes []LateOutcome, events []event.Event, watched []watchedEvent, before, after Record,
	names *event.Names,
) {
	isUnchanged := before.EqualForDecisions(after)
	newest := before.Newest()
	for i := range events {
		if !outcomes[i].Keep {
			continue
		}
		ev, atItsTime := &events[i], watched[0]
		watched = watched[1:]

		isLate := ev.OccurredAt < newest
		newest = max(newest, ev.OccurredAt)
		switch {
		case atItsTime.omitsAttributes:
			outcomes[i].Effect = event.Superseded
		case isLate && (isUnchanged || !after.reflectsEvent(ev, names)):
			outcomes[i].Effect = onUnchangedRecord(atItsTime.effect)
		default:
			outcomes[i].Effect = atItsTime.effect
		}
	}
}

// reflectsEvent reports whether the event still appears to be in effect: the record has a matching
// grant or fact, and no later consent overrides the event.
func (r Record) reflectsEvent(ev *event.Event, names *event.Names) bool {
	if isOverriddenIn(ev, r, names) {
		return false
	}
	if ev.Kind == event.AttributesSet {
		return r.attributes().with(ev.Attributes) == r.attributes()
	}

	// The record doesn't store a proof's time, so look for a grant that it could have been attached
	// to.
	for i := range r.grantCount() {
		g := r.grant(i)
		isProven := ev.Kind == event.EvidenceAdded && g.at == cmp.Or(ev.GrantAt, g.at) &&
			g.at <= ev.OccurredAt
		if isProven || g.at == ev.OccurredAt || g.confirmedAt == ev.OccurredAt {
			return true
		}
	}

	// Look for a fact with the event's timestamp. Skip those that track when forms were submitted
	// and opt-outs revoked, because they remain after their events stop applying.
	return slices.ContainsFunc(r.facts(), func(word uint64) bool {
		kind, id, at := factOf(word)
		return consent.Time(at) == ev.OccurredAt &&
			(kind != factSubject || id < lastSubmissionFacts)
	})
}

// dropErased clears Keep for new events that an erasure covers, as FoldLate does. folded lists all
// events that were folded.
func (c *FoldContext) dropErased(
	outcomes []LateOutcome, events, folded []event.Event, erasedAt consent.Time,
) {
	if erasedAt == 0 {
		return
	}

	s := c.statementsOf(folded)
	for i := range events {
		ev := &events[i]
		if outcomes[i].Keep && s.latestTime(ev) <= erasedAt && !survivesErasure(folded, ev) {
			outcomes[i].Effect = event.Superseded
			outcomes[i].Keep = false
		}
	}
}
