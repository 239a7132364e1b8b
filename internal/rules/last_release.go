package rules

import (
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
)

// OriginalTimes returns the time from which each of the Unique events may apply under the rules of
// 0.13.0, which would trust its own. history has the events that they may repeat, and r is the
// record after their write.
func (c *FoldContext) OriginalTimes(
	history, events []event.Event, r Record, t *policy.Tenant,
) []consent.Time {
	s := c.statementsOf(slices.Concat(history, events))
	times := make([]consent.Time, len(events))
	for i := range events {
		times[i] = events[i].OccurredAt
		for _, part := range events[i].SplitByPermission() {
			at := s.originalOf(&part).at

			// 0.13.0 accepts no correction of a retracted event after a blocking event, and nobody
			// may be allowed whom it would deny.
			first := s.firstWithKeyOf(&part).at
			if first < at && r.mayBeBlockedSince(first, &part, t) {
				at = first
			}
			times[i] = min(times[i], at)
		}
	}
	return times
}

// mayBeBlockedSince reports whether a blocking event for part may follow the given time. The record
// doesn't show that for a revocation, which has already lifted the event.
func (r Record) mayBeBlockedSince(since consent.Time, part *event.Event, t *policy.Tenant) bool {
	if t.Policy == nil {
		return true
	}
	p := t.Policy.Permission(part.FirstPermission())
	return p == nil || r.BlockedAt(p, t.Names) >= since
}
