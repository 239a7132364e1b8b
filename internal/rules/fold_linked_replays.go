package rules

import (
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
)

// This file detects replays across linked ids. Every night, the CRM sends "no objection" under
// Anna's address. She objects at the service desk, and the CRM then starts sending the same event
// under her customer number. That is a replay, although the customer number's history alone doesn't
// show it.
//
// Replay detection (fold_replay_dating.go) therefore also runs on the combined histories of all
// linked ids. If it backdates an event to an earlier copy, the store saves that "shared time", and
// the id's fold looks it up through FoldContext.StoredTime. The time is recomputed when a link is
// retracted or an opt-out arrives late.

// SharedTime is the time from which an event applies, given that it may be a replay of an event
// under a linked id.
type SharedTime struct {
	// Key identifies the event. The caller stores At under Key, and returns it from
	// FoldContext.StoredTime.
	Key LookupKey
	At  consent.Time
	// OccurredAt is the event's time before backdating. It applies if no time is stored.
	OccurredAt consent.Time
}

// sharedPart selects which of an event's two times a SharedTime holds.
type sharedPart int64

const (
	// sharedOriginal selects the time of the earlier copy that the event is backdated to.
	sharedOriginal sharedPart = iota
	// sharedRenewal selects the last time that resending a revocation lifted a newer blocking
	// event, even in part (see the renewal type).
	sharedRenewal
)

// HasSharedTime reports whether the event may be backdated as a replay of an event under a linked
// id. It must have no explicit time, and be either a revocation without a reference, or an
// EvidenceAdded without GrantAt.
//
// Replays of revocations and consents that have a reference are detected by that reference instead
// (see record_revocations.go and record_replays.go). An EvidenceAdded with GrantAt names its
// consent, so it can't attach to a newer one, and needs no backdating.
func HasSharedTime(e *event.Event) bool {
	// Bounces and deliveries aren't shared between ids.
	isRevocation := isBareRevocation(e) && e.Kind != event.Deliverable
	isProof := e.Kind == event.EvidenceAdded && e.GrantAt == 0
	return e.LacksTime() && (isRevocation || isProof)
}

// DecidesSharedTimes reports whether SharedTimes needs events of this kind to detect replays across
// linked ids.
func DecidesSharedTimes(k event.Kind) bool {
	switch {
	case k.Lifts(), k == event.EvidenceAdded:
		// Revocations and proofs are the events that may be replayed.
		return true
	case k.IsDenial():
		// An intervening blocking event determines whether a revocation or proof is a replay.
		return true
	case k == event.Granted:
		// Consents are needed because a proof is backdated to the first consent with the same
		// reference.
		return true
	default:
		// A retraction may cancel a revocation, proof, blocking event or consent.
		return k == event.Retracted
	}
}

func newSharedTime(e *event.Event, part sharedPart, at consent.Time) SharedTime {
	return SharedTime{Key: sharedKey(e, part), At: at, OccurredAt: e.OccurredAt}
}

// sharedTime returns the event's backdated time if it replays an event under a linked id, and
// OccurredAt otherwise.
func (c *FoldContext) sharedTime(ev *event.Event, part sharedPart) consent.Time {
	if !HasSharedTime(ev) {
		return ev.OccurredAt
	}
	return c.sharedTimeOr(ev.OccurredAt, sharedKey(ev, part))
}

// SharedTimes returns the times from which an id's events apply, after backdating replays (see
// HasSharedTime). own holds the id's events, and others the events of its linked ids. storedTime is
// like FoldContext.StoredTime, but covers all of these ids.
func SharedTimes(
	own, others []event.Event, storedTime func(LookupKey) consent.Time,
) (times []SharedTime) {
	c := FoldContext{StoredTime: storedTime, ignoresSharedTimes: true}
	s := c.statementsOf(slices.Concat(own, others))
	replays := s.findSourceReplays().revocations

	for i := range own {
		ev := &own[i]
		switch {
		case !HasSharedTime(ev):
		case ev.Kind == event.EvidenceAdded:
			for _, proof := range ev.SplitByPermission() {
				times = append(times, newSharedTime(&proof, sharedOriginal, s.timeOfProof(&proof)))
			}
		default:
			// A revocation has two times: when it was first sent, and when resending it last lifted
			// a newer blocking event (see the renewal type).
			first := replays[i].original.at
			latest := first
			for _, part := range replays[i].renewals {
				latest = max(latest, part.at)
			}
			times = append(times,
				newSharedTime(ev, sharedOriginal, first),
				newSharedTime(ev, sharedRenewal, latest))
		}
	}
	return times
}

// timeOfProof returns the time from which an EvidenceAdded event applies. That is the time of its
// first copy under any linked id if the person opted out of the permission in between, and
// otherwise its own time, because one form may legitimately be recorded for several ids in turn.
// Other blocking events are ignored: invalidations and bounces affect only one id, and restrictions
// don't cancel consents.
func (s *statements) timeOfProof(proof *event.Event) consent.Time {
	first := s.originalOf(proof).at
	for i := range s.events {
		ev := &s.events[i]
		isBetween := first <= ev.OccurredAt && ev.OccurredAt <= proof.OccurredAt
		isOptOut := ev.Kind.IsOptOut() && ev.Covers(proof.FirstPermission())
		if isBetween && isOptOut && isEffective(s.events, s.retractedBy, i) {
			return first
		}
	}
	return proof.OccurredAt
}
