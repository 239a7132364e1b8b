package people

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// PastDecision is a point-in-time decision, reevaluated with current data: it includes events that
// were recorded late, and excludes retracted events.
type PastDecision struct {
	Permission string
	// Allowed includes uses that were allowed only for business recipients or similar goods.
	Allowed bool
	Reason  consent.Reason
	At      time.Time // the decision's as-of time
	// Since is the time of the deciding consent or opt-out, or zero if there is none.
	Since time.Time
	// ByLaterRules is set if no policy existed yet, so the newest was applied.
	ByLaterRules bool
	// Unclear is set if the denial is based on a stated age, and the exact birth date could change
	// the decision.
	Unclear bool

	guardianRefused bool   // see hasGuardianRefusal
	ground          ground // the blocking event behind a denial

	// These fields are set on the first denial of a use. further holds the use's other denials.
	isOneOfSeveral bool // the use has several permissions
	further        []*PastDecision

	// next is the earliest time at which the decision may change without new events, or 0 for
	// never.
	next        consent.Time
	explanation rules.Explanation
	record      rules.Record
}

func (v *PastDecision) cause() cause {
	return cause{
		reason:          v.Reason,
		permission:      v.Permission,
		ground:          v.ground,
		isUnclear:       v.Unclear,
		guardianRefused: v.guardianRefused,
	}
}

// denials returns the decision on each denied permission of a use.
func (v *PastDecision) denials() []*PastDecision { return append([]*PastDecision{v}, v.further...) }

// deniedUses returns the uses under f.Subjects[n] that weren't allowed, each with the decision on
// its first denied permission.
func (t *Tenant) deniedUses(
	ctx context.Context, f *File, n int,
) (map[*consentv1.RecordedEvent]*PastDecision, error) {
	uses, times := usesOf(&f.Subjects[n])
	if len(uses) == 0 {
		return nil, nil
	}

	replay, err := t.newReplayer(ctx, f, n)
	if err != nil {
		return nil, err
	}
	if err := replay.bind(ctx, t, times...); err != nil {
		return nil, err
	}

	latest := map[string]decidedUse{} // keyed by permission
	denied := map[*consentv1.RecordedEvent]*PastDecision{}
	for i, use := range uses {
		at := times[i]
		version, _ := replay.versionAt(at)

		permissions := use.GetEvent().GetScope().GetPermissions()
		for _, permission := range permissions {
			decision := replay.reuse(latest[permission], permission, at)
			if decision == nil {
				decision, err = t.decideUse(ctx, replay, permission, at)
				if err != nil {
					return nil, err
				}
				replay.grounds.markUse(decision)
			}
			latest[permission] = decidedUse{
				decision: decision,
				events:   before(replay.events, at),
				version:  version.GetVersion(),
			}

			switch first := denied[use]; {
			case decision == nil || decision.Allowed:
			case first != nil:
				first.further = append(first.further, decision)
			default:
				denial := *decision // the original may be reused for the next use
				denial.isOneOfSeveral = len(permissions) > 1
				denied[use] = &denial
			}
		}
	}
	return denied, nil
}

// usesOf returns the effective uses of an id and their times, oldest first.
func usesOf(subject *Subject) (uses []*consentv1.RecordedEvent, times []consent.Time) {
	occurredAt := func(e *consentv1.RecordedEvent) consent.Time {
		return timeOf(e.GetEvent().GetOccurredAt())
	}
	events := effectiveEvents(subject.Events)
	uses = slices.DeleteFunc(events, func(e *consentv1.RecordedEvent) bool {
		return e.GetEvent().GetKind() != consentv1.EventKind_EVENT_KIND_USED
	})
	slices.SortStableFunc(uses, func(a, b *consentv1.RecordedEvent) int {
		return cmp.Compare(occurredAt(a), occurredAt(b))
	})

	times = make([]consent.Time, len(uses))
	for i, use := range uses {
		times[i] = occurredAt(use)
	}
	return uses, times
}

// decidedUse caches the decision on a past use. It can be reused only for the same number of
// preceding events and the same policy version.
type decidedUse struct {
	decision *PastDecision
	events   int
	version  int64
}

// reuse returns a copy of the previous use's decision for the later time at, or nil if the decision
// may have changed. This avoids refolding the history for every use.
func (r *replayer) reuse(last decidedUse, permission string, at consent.Time) *PastDecision {
	version, isLater := r.versionAt(at)
	p := r.bound[version.GetVersion()].Permission(permission)
	switch {
	case p == nil || last.decision == nil:
		return nil
	case last.events != before(r.events, at):
		// Another event occurred between the two uses.
		return nil
	case last.version != version.GetVersion() || last.decision.ByLaterRules != isLater:
		// A new policy has come into force.
		return nil
	case last.decision.next != 0 && at >= last.decision.next:
		// The decision may have changed over time, for example because a consent expired.
		return nil
	case last.decision.Reason == consent.ReasonDormant || p.Once:
		// The previous use may have renewed or consumed the consent.
		return nil
	}

	again := *last.decision
	again.At = at.Std()
	return &again
}

// decideUse evaluates whether a past use of the person's data was allowed. If the id is linked to
// others, it may also query the server, because their attributes aren't available locally.
func (t *Tenant) decideUse(
	ctx context.Context, replay *replayer, permission string, at consent.Time,
) (*PastDecision, error) {
	decision := replay.decideWithAge(permission, at, widest)
	if decision == nil || replay.subject.Record.GetLinkedAt() == nil {
		return decision, nil
	}
	// Query the server only if a linked id's attributes could change the result. They can turn
	// ALLOW into DENY or establish the person's age, but can't lift any other denial.
	if !decision.Allowed && !isAgeReason(decision.Reason) {
		return decision, nil
	}

	question := &consentv1.ExplainRequest{Permissions: []string{permission}}
	answers, err := t.answersAt(ctx, replay, at, question)
	if err != nil {
		// Keep the local decision. The server can't reconstruct historical decisions after an
		// erasure, or for a very long history.
		return decision, ctx.Err()
	}

	// answersAt may have loaded the linked ids' attributes, so evaluate again. If the result still
	// differs, use the server's.
	decision = replay.decideWithAge(permission, at, widest)
	if today := answers[0].today(); today.reason() != decision.Reason {
		decision.Allowed = isAllowed(today.best())
		decision.Reason = today.reason()
		decision.Since = time.Time{}
	}
	decision.Unclear = answers[0].Unclear
	return decision, nil
}
