package consent

import (
	"cmp"
	"slices"
)

// LateOutcome is the result of FoldTogether for one event.
type LateOutcome struct {
	Effect Effect
	// Keep is set if the ledger needs the event: it is no exact replay, and no erasure covers it.
	Keep bool
	// ReplayOf is the index of the event of which this event is an exact replay, or -1. The index
	// is into the history, followed by the new events.
	ReplayOf int
}

// FoldsTogether reports whether FoldTogether takes the event. An erasure and a retraction change
// which other events apply. A revocation without time and reference is an exact replay only by the
// order of its source's events.
func (e *Event) FoldsTogether() bool {
	removesEvents := e.Kind == Erased || e.Kind == Retracted
	dependsOnOrder := e.isBareRevocation() && e.lacksTime()
	return !removesEvents && !dependsOnOrder
}

// FoldTogether is FoldLate for several events, and folds the history only once. Each event has to
// be one that FoldsTogether. The record doesn't depend on their order, unless they have equal
// times.
//
// An event that follows the history and the events before it has the effect that it would have
// alone. Any other event is Applied only if the new record still shows it.
func FoldTogether(
	r Record, history, events []Event, c FoldContext,
) (next Record, outcomes []LateOutcome) {
	all := slices.Concat(history, events)
	outcomes = c.findExactReplays(all, len(history))

	// The fold gets the history and the events that are no exact replays.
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

// findExactReplays returns an outcome for each event from an index on, which only says whether the
// event is an exact replay.
func (c *FoldContext) findExactReplays(all []Event, from int) []LateOutcome {
	// An exact replay has the content of its original, so an event is compared only with the events
	// of that content. Most replays also need the same time.
	type timedContent struct {
		content EventID
		at      Time
	}
	byContent := map[EventID][]int{}
	byTime := map[timedContent][]int{}

	// Hashing is left out for the events of the history that no new event can equal.
	type evidence struct {
		kind      EventKind
		reference string
	}
	isSent := map[evidence]bool{}
	for i := from; i < len(all); i++ {
		isSent[evidence{all[i].Kind, all[i].Evidence.Reference}] = true
	}
	add := func(i int, content EventID) {
		byContent[content] = append(byContent[content], i)
		key := timedContent{content, all[i].OccurredAt}
		byTime[key] = append(byTime[key], i)
	}
	for i := range all[:from] {
		if isSent[evidence{all[i].Kind, all[i].Evidence.Reference}] {
			add(i, all[i].contentID())
		}
	}

	// The oldest event comes first, so that it is the original of its replays.
	outcomes := make([]LateOutcome, len(all)-from)
	for _, i := range inOrder(all[from:]) {
		event := &all[from+i]
		content := event.contentID()
		candidates := byTime[timedContent{content, event.OccurredAt}]
		if c.mayBeReplay(event) || event.matchesAtAnyTime() {
			candidates = byContent[content]
		}

		equals := func(j int) bool { return c.IndexOfOriginal(all[j:j+1], *event) == 0 }
		if found := slices.IndexFunc(candidates, equals); found >= 0 {
			outcomes[i].ReplayOf = candidates[found]
			continue
		}
		outcomes[i] = LateOutcome{Keep: true, ReplayOf: -1}
		add(from+i, content)
	}
	return outcomes
}

// setEffects sets the effects of the events that were folded, given their effects at their own
// times, and the records before and after them all.
func setEffects(
	outcomes []LateOutcome, events []Event, watched []watchedEvent, before, after Record,
	names *Names,
) {
	isUnchanged := before.EqualForDecisions(after)
	newest := before.Newest()
	for i := range events {
		if !outcomes[i].Keep {
			continue
		}
		event, atItsTime := &events[i], watched[0]
		watched = watched[1:]

		isLate := event.OccurredAt < newest
		newest = max(newest, event.OccurredAt)
		switch {
		case atItsTime.omitsAttributes:
			outcomes[i].Effect = Superseded
		case isLate && (isUnchanged || !after.shows(event, names)):
			outcomes[i].Effect = atItsTime.effect.onUnchangedRecord()
		default:
			outcomes[i].Effect = atItsTime.effect
		}
	}
}

// shows reports whether the record has a grant or a fact that may come from an event, and no later
// consent overrides the event.
func (r Record) shows(event *Event, names *Names) bool {
	if event.isOverriddenIn(r, names) {
		return false
	}
	if event.Kind == AttributesSet {
		return r.attributes().with(event.Attributes) == r.attributes()
	}

	// A proof has no time in the record. It shows in the grant that it names, or in the latest.
	for i := range r.grantCount() {
		g := r.grant(i)
		isProven := event.Kind == EvidenceAdded && g.at == cmp.Or(event.GrantAt, g.at) &&
			g.at <= event.OccurredAt
		if isProven || g.at == event.OccurredAt || g.confirmedAt == event.OccurredAt {
			return true
		}
	}

	// The times of submissions and revocations stay in the record when their events no longer
	// apply.
	return slices.ContainsFunc(r.facts(), func(word uint64) bool {
		kind, id, at := factOf(word)
		return Time(at) == event.OccurredAt && (kind != factSubject || id < lastSubmissionFacts)
	})
}

// dropErased marks the new events that an erasure covers as not kept, as FoldLate does. folded has
// all events that were folded.
func (c *FoldContext) dropErased(outcomes []LateOutcome, events, folded []Event, erasedAt Time) {
	if erasedAt == 0 {
		return
	}

	s := c.statementsOf(folded)
	for i := range events {
		event := &events[i]
		if outcomes[i].Keep && s.latestTime(event) <= erasedAt && !survivesErasure(folded, event) {
			outcomes[i].Effect = Superseded
			outcomes[i].Keep = false
		}
	}
}
