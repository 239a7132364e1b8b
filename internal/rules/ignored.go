package rules

import (
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
)

// This file explains to a sender why its event didn't have the effect that it expects. The event's
// Effect can't: a replay under a linked id is new to that id, and only the policy knows whether a
// renewal matters. So the explanation compares the event with the record that checks use after the
// write. Nothing here is stored.

// IgnoredCause says why an event was ignored. The values match the proto enum.
type IgnoredCause uint8

// The causes.
const (
	NotIgnored      IgnoredCause = 0
	EndedReference  IgnoredCause = 1 // the reference was used before a blocking event
	MissingTime     IgnoredCause = 2 // the event may be older than an opt-out or a sign-up
	ReusedReference IgnoredCause = 3 // the consent renews nothing
	EndedSignUp     IgnoredCause = 4 // the confirmation came too late
	SkewedClock     IgnoredCause = 5 // the consent of a stream may precede an opt-out
)

// MayBeIgnored reports whether WhyIgnored applies to the event.
func MayBeIgnored(e *event.Event) bool {
	return (e.IsReplayable() && e.Kind != event.Deliverable) || e.Kind == event.Confirmed
}

// WhyIgnored returns the reason why the record lacks the effect of an event that was written at
// now. The event must be as it was sent, and a result of SplitByPermission. An event that a later
// one overrides isn't ignored, and neither is one that is resent unchanged. isLive is set for the
// event of a stream.
func (r Record) WhyIgnored(
	sent event.Event, t *policy.Tenant, now consent.Time, isLive bool,
) IgnoredCause {
	w := writtenEvent{Event: sent.Clamped(now), record: r, tenant: t, now: now, isLive: isLive}
	w.Stamped = w.Stamped || sent.OccurredAt == 0
	if w.Kind.Lifts() {
		return w.whyRevocationIsIgnored()
	}

	p := t.Policy.Permission(w.FirstPermission())
	if p == nil { // the policy has just changed
		return NotIgnored
	}
	w.record = r.withSignalFor(p)
	blockedAt := w.record.BlockedAt(p, t.Names)
	isOverridden := sent.OccurredAt != 0 && w.OccurredAt <= blockedAt
	isBlockedSince := w.Kind == event.Confirmed && now < blockedAt // for example, before a retry

	switch {
	case isOverridden, isBlockedSince:
		return NotIgnored
	case w.Kind == event.Confirmed:
		return w.whyConfirmationIsIgnored(p, blockedAt)
	default:
		return w.whyConsentIsIgnored(p, blockedAt)
	}
}

// writtenEvent is an event with the state after its write.
type writtenEvent struct {
	event.Event
	record Record
	tenant *policy.Tenant
	now    consent.Time
	isLive bool
}

// decide returns the answer to a plain check.
func (w *writtenEvent) decide(p *policy.Permission, r Record) consent.Decision {
	return Decide(p, r, Question{}, w.now)
}

// asNew returns the record as if the event had applied from its own time.
func (w *writtenEvent) asNew() *foldState {
	ev := w.Event
	ev.Stamped, ev.Undated, ev.Unique = false, false, false

	foldCtx := w.record.ownContext()
	foldCtx.Names = w.tenant.Names
	f := newFoldState(w.record, maxAddedWords(&ev), foldCtx)
	f.apply(&ev)
	return &f
}

// latestConsent returns the latest consent to p whose time is known, or the zero grant.
func (w *writtenEvent) latestConsent(p *policy.Permission) grant {
	first, end := w.record.grantsOf(p.ID)
	for i := end - 1; i >= first; i-- {
		if !w.record.isUndatedGrant(i) {
			return w.record.grantFor(p, i, first)
		}
	}
	return grant{}
}

func (w *writtenEvent) whyConsentIsIgnored(
	p *policy.Permission, blockedAt consent.Time,
) IgnoredCause {
	latest := w.latestConsent(p)
	if latest.at >= w.OccurredAt {
		return NotIgnored
	}
	if w.isLive && MayPrecedeOptOut(w.Event, w.record, w.tenant.Names) {
		return SkewedClock
	}

	// An unchanged consent may be missing because it is retracted.
	firstUse := w.record.submittedAt(p.ID, w.Evidence.Reference, w.OccurredAt)
	if firstUse == w.OccurredAt && !w.LacksTime() {
		return NotIgnored
	}

	hasEnded := blockedAt != 0 && latest.at <= blockedAt && !w.decide(p, w.record).Allowed
	hasEndedReference := firstUse != 0 && firstUse <= blockedAt && firstUse < w.OccurredAt
	switch {
	case hasEnded && (hasEndedReference || !w.LacksTime()):
		return EndedReference
	case hasEnded:
		return MissingTime
	case w.Undated || !w.renewsInVain(p, latest):
		return NotIgnored
	case w.Evidence.Reference == "":
		return MissingTime
	default:
		return ReusedReference
	}
}

// renewsInVain reports whether the person loses anything because the consent counts as an earlier
// one. latest is the zero grant if the record has no such consent.
func (w *writtenEvent) renewsInVain(p *policy.Permission, latest grant) bool {
	// A renewal of a confirmed consent would be confirmed too.
	renewed := w.asNew()
	if latest.confirmedAt != 0 {
		renewed.confirm(p.ID, &event.Event{Kind: event.Confirmed, OccurredAt: w.OccurredAt})
	}
	actual, expected := w.decide(p, w.record), w.decide(p, renewed.record)

	// The first copy of a consent from a fast clock is dated on arrival, so allow for that skew.
	isLater := !w.LacksTime() && w.OccurredAt-latest.at > event.MaxClockSkew
	hasEnd := p.Once || p.ExpiresAfter != 0 || p.DormantAfter != 0 || w.Terms.ExpiresAt != 0
	mayLapse := p.DoubleOptIn && p.ConfirmWithin != 0 && latest.confirmedAt == 0

	switch {
	case expected.Allowed && !actual.Allowed:
		return true
	case latest.at == 0:
		return false
	default:
		return w.Evidence.NoticeVersion > latest.notice || (isLater && (hasEnd || mayLapse))
	}
}

func (w *writtenEvent) whyConfirmationIsIgnored(
	p *policy.Permission, blockedAt consent.Time,
) IgnoredCause {
	if !p.DoubleOptIn || w.decide(p, w.record).Allowed {
		return NotIgnored
	}

	first, end := w.record.grantsOf(p.ID)
	var signUp grant
	if first < end {
		signUp = w.record.grantFor(p, end-1, first)
	}

	switch {
	case blockedAt != 0 && signUp.at <= blockedAt && signUp.confirmedAt == 0:
		return EndedSignUp
	case signUp.at == 0, signUp.at > w.OccurredAt:
		// The confirmation applies once an earlier sign-up arrives.
		return NotIgnored
	case isConfirmed(p, signUp.at, signUp.confirmedAt):
		return NotIgnored
	case signUp.confirmedAt != 0:
		return EndedSignUp
	case w.record.ignoresConfirmation(p):
		return MissingTime
	case blockedAt != 0:
		return EndedReference
	default:
		return ReusedReference
	}
}

func (w *writtenEvent) whyRevocationIsIgnored() IgnoredCause {
	// A revocation that applies from its own time leaves that time in the record.
	lifted := w.asNew().record
	isMissing := func(word uint64) bool {
		_, found := slices.BinarySearch(w.record.facts(), word)
		return !found
	}
	if !slices.ContainsFunc(lifted.facts(), isMissing) {
		return NotIgnored
	}

	for i := range w.tenant.Policy.Permissions {
		p := &w.tenant.Policy.Permissions[i]
		if w.decide(p, lifted).Reason == w.decide(p, w.record).Reason {
			continue
		}

		isOverridden := w.OccurredAt <= w.record.withSignalFor(p).BlockedAt(p, w.tenant.Names)
		if !isOverridden {
			return EndedReference
		}
	}
	return NotIgnored
}
