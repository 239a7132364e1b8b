package people

import (
	"context"
	"errors"
	"slices"

	"github.com/consentd/consentd/client"
	"github.com/consentd/consentd/consent"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// DeniedUse holds the decisions on the permissions of a use that weren't allowed, or are unclear.
type DeniedUse struct {
	decisions  []*PastDecision
	hasSeveral bool // the use has several permissions
}

// IsUnclear reports whether the use may have been allowed after all.
func (u *DeniedUse) IsUnclear() bool {
	return !slices.ContainsFunc(u.decisions, func(v *PastDecision) bool { return !v.IsUnclear() })
}

// deniedUses returns the uses under an id that weren't allowed, or are unclear.
func (t *Tenant) deniedUses(
	ctx context.Context, subject *Subject,
) (map[*consentv1.RecordedEvent]*DeniedUse, error) {
	var times []consent.Time
	for _, recorded := range effectiveEvents(subject.Events) {
		if use := recorded.GetEvent(); use.GetKind() == consentv1.EventKind_EVENT_KIND_USED {
			times = append(times, timeOf(use.GetOccurredAt()))
		}
	}
	if len(times) == 0 {
		return nil, nil
	}

	replay, err := t.newReplayer(ctx, subject)
	if err != nil {
		return nil, err
	}
	if err := replay.bind(ctx, t, times...); err != nil {
		return nil, err
	}

	latest := map[string]decidedUse{} // keyed by permission
	denied := map[*consentv1.RecordedEvent]*DeniedUse{}
	for _, use := range replay.uses {
		marked := &DeniedUse{hasSeveral: len(use.Scope.Permissions) > 1}
		for _, permission := range use.Scope.Permissions {
			decided := latest[permission]
			if !replay.mayReuse(decided, use) {
				decision, err := t.decideUse(ctx, replay, permission, use)
				if err != nil {
					return nil, err
				}
				decided = decidedUse{decision, replay.placeOf(use)}
				latest[permission] = decided
			}

			if v := decided.PastDecision; v != nil && (!v.Allowed || v.IsUnclear()) {
				marked.decisions = append(marked.decisions, v)
			}
		}
		if len(marked.decisions) > 0 {
			denied[use.recorded] = marked
		}
	}
	return denied, nil
}

// decidedUse caches the decision on a use, which avoids refolding the history for every use.
type decidedUse struct {
	*PastDecision
	place place
}

// place is the position of a use among the other events and the policy versions.
type place struct {
	version int64
	isLater bool // see replayer.versionAt
	// These fields count the events that certainly came before the use, that are recorded as
	// earlier, and that may have come before it.
	certainly, recorded, possibly int
}

func (r *replayer) placeOf(use *entry) place {
	version, isLater := r.versionAt(use.OccurredAt)
	p := place{
		version:  version.GetVersion(),
		isLater:  isLater,
		recorded: len(r.events.until(use.OccurredAt)),
	}
	for _, e := range r.events {
		if e.span.last <= use.span.first {
			p.certainly++
		}
		if e.span.first <= use.span.last {
			p.possibly++
		}
	}
	return p
}

// mayReuse reports whether the decision on an earlier use also holds for a later one.
func (r *replayer) mayReuse(last decidedUse, use *entry) bool {
	if last.PastDecision == nil || last.place != r.placeOf(use) {
		return false
	}

	p := r.bound[last.place.version].Permission(last.Permission)
	switch {
	case last.next != 0 && use.span.last >= last.next:
		// The decision may have changed over time, for example because a consent expired.
		return false
	case last.Reason == consent.ReasonDormant || (p != nil && p.Once):
		// The previous use may have renewed or consumed the consent.
		return false
	}
	return true
}

// decideUse evaluates whether a past use was allowed. It returns nil if that is unknown.
func (t *Tenant) decideUse(
	ctx context.Context, replay *replayer, permission string, use *entry,
) (*PastDecision, error) {
	at := use.OccurredAt
	version, isLater := replay.versionAt(at)
	isDefined := replay.bound[version.GetVersion()].Permission(permission) != nil
	switch {
	case version == nil:
		// The tenant has no policy.
		return nil, nil
	case isLater && !isDefined:
		// No policy existed at that time, and the newest policy doesn't define the permission.
		return nil, nil
	case at <= replay.erased:
		// The erasure has removed events that may have allowed the use.
		return nil, nil
	}

	if !isDefined || !replay.hasLinks {
		return replay.judge(permission, at, use.span, nil), nil
	}

	// The consents and uses of linked ids can matter too, and only the server has them.
	question := &consentv1.ExplainRequest{Permissions: []string{permission}}
	answers, err := t.answersAt(ctx, replay, at, question)
	if err == nil {
		return answers[0].past, nil
	}

	// The server can't reconstruct a decision after an erasure, for a very long history, or for a
	// time that is still ahead of its clock.
	isBeyondServer := errors.Is(err, consent.ErrPastUnknown) ||
		errors.Is(err, consent.ErrLongHistory) || errors.Is(err, client.ErrInvalid)
	switch {
	case !isBeyondServer:
		return nil, err
	case replay.subject.reassignedAt != 0:
		return nil, nil // a local decision could cite the events of another owner
	}
	return replay.judge(permission, at, use.span, nil), nil
}
