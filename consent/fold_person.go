package consent

import "slices"

// A system may send a statement under several ids of a person. Each night the CRM sends "no
// objection" under Anna's address. She objects at the desk, and the CRM then begins to send the
// same under her customer number. That is a replay, although the number's own history can't show
// it.
//
// So the rule of fold_statements.go is also applied to the histories of all ids together. Where
// that gives an event an earlier time, the store keeps the time under a key of the event, and the
// fold of the id finds it by FoldContext.SharedTime. Such a time isn't final: it is computed again
// if a link is taken back, or an opt-out arrives late.

// SharedTime is the time that an event has by the histories of all ids of the person.
type SharedTime struct {
	// Key is the key under which FoldContext.SharedTime has to return At. It is no event to fold.
	// Its OccurredAt is the event's own time.
	Key Event
	At  Time
}

// sharedPart says which of an event's times a key stands for.
type sharedPart int64

const (
	// sharedOriginal is the time from which all of the event applies.
	sharedOriginal sharedPart = iota
	// sharedRenewal is the latest time from which any part of a revocation applies.
	sharedRenewal
)

// HasSharedTime reports whether other ids of the person may give the event an earlier time. That
// is the case for a revocation without a reference, and for a proof of "the latest consent".
//
// A revocation or a consent with a reference is found under other ids by that reference: see
// record_revocations.go and record_replays.go. A proof that names the time of its consent can't
// reach a newer consent.
func (e *Event) HasSharedTime() bool {
	// A bounce concerns one id, and so does its end.
	isRevocation := e.isBareRevocation() && e.Kind != Deliverable
	isProof := e.Kind == EvidenceAdded && e.GrantAt == 0
	return e.lacksTime() && (isRevocation || isProof)
}

// DecidesSharedTimes reports whether SharedTimes needs the events of the kind.
func (k EventKind) DecidesSharedTimes() bool {
	switch {
	case k.lifts(), k == EvidenceAdded:
		// These events get the shared times, and are the originals of each other.
		return true
	case k.IsDenial():
		// A blocking event may make a revocation new, or a proof old.
		return true
	case k == Granted:
		// A proof is about the consent that had its reference first.
		return true
	default:
		// A retraction may take out any of the events above.
		return k == Retracted
	}
}

func (e *Event) newSharedTime(part sharedPart, at Time) SharedTime {
	return SharedTime{Key: e.sharedKey(part).exported(e.OccurredAt), At: at}
}

// sharedTime returns one of the event's shared times, or its own time if it has none.
func (c *FoldContext) sharedTime(event *Event, part sharedPart) Time {
	if !event.HasSharedTime() {
		return event.OccurredAt
	}
	return c.sharedTimeOr(event.OccurredAt, event.sharedKey(part))
}

// SharedTimes returns the times of an id's events that HasSharedTime, given the events of the
// person's other ids. erased is FoldContext.Erased for all ids together.
func SharedTimes(own, others []Event, erased func(*Event) Time) (times []SharedTime) {
	// The shared times that are stored must not decide the new times.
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
			// The event is a revocation. It gets the time of its original, and of its latest
			// renewal.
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

// timeOfProof returns the shared time of a proof. One form may be the proof for several ids, whose
// consents are recorded one after the other. So the proof is old only if an opt-out came in
// between. Other blocking events don't make it old: an invalidation or a bounce concerns one id,
// and a restriction ends no consent.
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
