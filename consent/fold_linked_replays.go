package consent

import "slices"

// This file detects replays across linked ids. Every night, the CRM sends "no objection" under
// Anna's address. She objects at the service desk, and the CRM then starts sending the same event
// under her customer number. That is a replay, although the customer number's history alone doesn't
// show it.
//
// The replay rule in fold_replay_dating.go is therefore also applied to the combined histories of
// all linked ids. If that backdates an event, the store saves the earlier time, and the id's fold
// looks it up through FoldContext.SharedTime. The time is recomputed when a link is retracted or an
// opt-out arrives late.

// SharedTime is an event's effective time, computed from the histories of all linked ids.
type SharedTime struct {
	// Key is the lookup key under which the caller stores At for FoldContext.SharedTime. It isn't a
	// real event, and must not be folded. Key.OccurredAt is the event's time before backdating.
	Key Event
	At  Time
}

// sharedPart distinguishes the two SharedTime values that an event can have.
type sharedPart int64

const (
	// sharedOriginal is the time to which the event as a whole is backdated.
	sharedOriginal sharedPart = iota
	// sharedRenewal is when any part of a resent revocation last took effect (see renewal).
	sharedRenewal
)

// HasSharedTime reports whether linked ids may backdate the event. This applies to revocations
// without a reference and proofs without GrantAt, if they have no explicit time.
//
// Revocations and consents with a reference are matched across ids by that reference instead (see
// record_revocations.go and record_replays.go). A proof with GrantAt can't attach to a newer
// consent, so it needs no backdating.
func (e *Event) HasSharedTime() bool {
	// Bounces and deliveries aren't shared between ids.
	isRevocation := e.isBareRevocation() && e.Kind != Deliverable
	isProof := e.Kind == EvidenceAdded && e.GrantAt == 0
	return e.lacksTime() && (isRevocation || isProof)
}

// DecidesSharedTimes reports whether events of this kind are inputs to SharedTimes.
func (k EventKind) DecidesSharedTimes() bool {
	switch {
	case k.lifts(), k == EvidenceAdded:
		// These events are the potential replays and originals.
		return true
	case k.IsDenial():
		// An intervening blocking event determines whether a revocation or proof is a replay.
		return true
	case k == Granted:
		// Consents are needed because a proof is backdated to the first consent with the same
		// reference.
		return true
	default:
		// A retraction may cancel any of the above.
		return k == Retracted
	}
}

func (e *Event) newSharedTime(part sharedPart, at Time) SharedTime {
	return SharedTime{Key: e.sharedKey(part).exported(e.OccurredAt), At: at}
}

// sharedTime returns the time to which linked ids backdate the event, or OccurredAt if they don't.
func (c *FoldContext) sharedTime(event *Event, part sharedPart) Time {
	if !event.HasSharedTime() {
		return event.OccurredAt
	}
	return c.sharedTimeOr(event.OccurredAt, event.sharedKey(part))
}

// SharedTimes computes the effective times of an id's own events, given the events of its linked
// ids (see Event.HasSharedTime). The erased callback is like FoldContext.Erased, but covers all of
// these ids.
func SharedTimes(own, others []Event, erased func(*Event) Time) (times []SharedTime) {
	// Ignore previously stored shared times, which are being recomputed.
	c := FoldContext{Erased: erased, SharedTime: func(*Event) Time { return 0 }}
	s := c.statementsOf(slices.Concat(own, others))
	replays := s.findSourceReplays().revocations

	for i := range own {
		event := &own[i]
		switch {
		case !event.HasSharedTime():
		case event.Kind == EvidenceAdded:
			for _, proof := range event.SplitByPermission() {
				times = append(times, proof.newSharedTime(sharedOriginal, s.timeOfProof(&proof)))
			}
		default:
			// Store two times for a revocation: when it was first sent, and when a resend last
			// lifted a newer blocking event (see renewal).
			first := replays[i].original.at
			latest := first
			for _, part := range replays[i].renewals {
				latest = max(latest, part.at)
			}
			times = append(times,
				event.newSharedTime(sharedOriginal, first),
				event.newSharedTime(sharedRenewal, latest))
		}
	}
	return times
}

// timeOfProof returns a proof's effective time across linked ids. A duplicate isn't necessarily a
// replay, because one form may be recorded for several ids in turn. So the proof is backdated to
// its first occurrence only if a matching opt-out came in between. Other blocking events are
// ignored: invalidations and bounces affect only one id, and restrictions don't cancel consents.
func (s *statements) timeOfProof(proof *Event) Time {
	first := s.originalOf(proof).at
	for i := range s.events {
		event := &s.events[i]
		isBetween := first <= event.OccurredAt && event.OccurredAt <= proof.OccurredAt
		isOptOut := event.Kind.rule().by == bySubject && event.Covers(proof.FormPermission())
		if isBetween && isOptOut && isEffective(s.events, s.retractedBy, i) {
			return first
		}
	}
	return proof.OccurredAt
}
