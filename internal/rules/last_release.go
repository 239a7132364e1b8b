package rules

import (
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
)

// MayBeReplays reports which of the Unique events must be stamped for the rules of 0.13.0, which
// would trust their own times. history has the events that they may repeat, and r is the record
// after their write.
func (c *FoldContext) MayBeReplays(
	history, events []event.Event, r Record, t *policy.Tenant,
) []bool {
	s := c.statementsOf(slices.Concat(history, events))
	mayBeReplay := func(part event.Event) bool {
		first := s.firstWithKeyOf(&part).at
		blockedAt := r.lastBlockOf(&part, t)
		followsBlock := blockedAt != 0 && blockedAt < part.OccurredAt

		switch {
		case s.originalOf(&part).at < part.OccurredAt:
			return true
		case part.Kind == event.Granted:
			// Its original may be a proof, be under an alias, or arrive later. A stamp doesn't harm
			// a consent whose reference is new.
			return followsBlock
		default:
			// 0.13.0 accepts no correction of a retracted event after a blocking event, and nobody
			// may be allowed whom it would deny. The record doesn't show what a revocation has
			// lifted.
			return first < part.OccurredAt && (part.Kind.Lifts() || first <= blockedAt)
		}
	}

	found := make([]bool, len(events))
	for i := range events {
		found[i] = slices.ContainsFunc(events[i].SplitByPermission(), mayBeReplay)
	}
	return found
}

// lastBlockOf is BlockedAt for the permission of part, or zero if the policy has none.
func (r Record) lastBlockOf(part *event.Event, t *policy.Tenant) consent.Time {
	if t.Policy == nil {
		return 0
	}
	if p := t.Policy.Permission(part.FirstPermission()); p != nil {
		return r.BlockedAt(p, t.Names)
	}
	return 0
}
