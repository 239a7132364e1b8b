package adsignal

import (
	"cmp"
	"slices"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/signals"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/internal/limits"
)

// Events returns the events that record the statement, each about one permission.
func (s *Statement) Events(h *History) (events []consent.Event) {
	for _, answer := range s.answers {
		p := answer.permission

		switch {
		case answer.inString == refuses:
			events = append(events, s.refusal(p, h))
		case answer.objects: // the same request overrides what its string allows
		case answer.inString != answersNothing:
			if revocation, isRevoked := s.revocation(p, h); isRevoked {
				events = append(events, revocation)
			}
			if answer.inString == consents {
				events = append(events, s.consent(p, h))
			}
		}

		if answer.objects {
			events = append(events, s.objection(consent.ObjectionProfiling, p, h),
				s.objection(consent.ObjectionUnclear, p, h))
		}
	}
	return events
}

// stringEvent returns an event about a permission, with the string as its evidence.
func (s *Statement) stringEvent(kind consent.EventKind, p *consent.Permission) consent.Event {
	return consent.Event{
		Kind: kind, Scope: consent.Scope{Permissions: []string{p.Name}},
		Evidence: consent.Evidence{
			NoticeVersion: p.NoticeCurrent, Method: consent.MethodBanner,
			Source: s.tcString.Source, Reference: s.tcString.Reference,
		},
	}
}

// replayOf returns the replay of a recorded event, for one permission.
func replayOf(recorded *consent.Event, p *consent.Permission) consent.Event {
	e := *recorded
	e.Scope = consent.Scope{Permissions: []string{p.Name}}
	e.Recorded = consent.Recording{}
	return e
}

// renewing returns an opt-out that follows an equal opt-out, which may be nil. The store keeps only
// the first and the newest of such a run. An opt-out adds nothing if it isn't later, or if there is
// no event since for it to follow.
func (h *History) renewing(
	e consent.Event, recorded *consent.Event, p *consent.Permission,
) consent.Event {
	renewBefore := h.renewRefusalsBefore
	if e.Kind == consent.Objected {
		renewBefore = h.renewObjectionsBefore
	}

	switch {
	case recorded == nil:
		return e
	case e.OccurredAt != 0 && e.OccurredAt <= recorded.OccurredAt,
		renewBefore <= recorded.OccurredAt:
		return replayOf(recorded, p)
	default:
		e.Replaces = recorded.OccurredAt
		return e
	}
}

// refusal returns the string's refusal of a permission.
//
// Anna rejects all in the morning, accepts at noon, and rejects again in the evening. Both refusals
// are the same string, and the second one has to end the consent.
func (s *Statement) refusal(p *consent.Permission, h *History) consent.Event {
	e := s.stringEvent(consent.Refused, p)

	// Without the time of the click, the person refused at any time of a day. So the refusal
	// applies from the end of that day. A time before the string's day is ignored.
	hasOwnTime := s.occurredAt != 0 && s.occurredAt >= s.stringTime-limits.ClockSkew
	var recorded *consent.Event
	switch {
	case hasOwnTime && s.hasTimeOfClick():
		e.OccurredAt = s.occurredAt
	case hasOwnTime:
		e.OccurredAt = min(s.occurredAt+dayLength-1, s.now)
	default:
		isSameString := func(known *consent.Event) bool {
			return known.Kind == consent.Refused && known.Evidence.Reference == s.tcString.Reference
		}
		recorded = h.currentOptOut(p, isSameString)
		e.OccurredAt = min(s.stringTime+dayLength-1, s.now)
	}

	// dayAfter needs the string's day, so the source keeps it if the event's time doesn't show it.
	if startOfDay(consent.TimeOf(s.tcString.At)) != startOfDay(e.OccurredAt) {
		e.Evidence.Source += otherDay + s.tcString.At.Format(time.DateOnly)
	}
	return h.renewing(e, recorded, p)
}

// objection returns an objection of Global Privacy Control or "do not sell" to a permission.
func (s *Statement) objection(
	kind consent.ObjectionKind, p *consent.Permission, h *History,
) consent.Event {
	e := consent.Event{
		Kind: consent.Objected, Objection: kind,
		Scope:    consent.Scope{Permissions: []string{p.Name}},
		Evidence: consent.Evidence{Source: s.objectionSource},
	}

	// The caller's time isn't used if it is that of a TC string in the request, or if a later
	// string would override the objection. Without a time, the objection is dated by its arrival,
	// and so follows all recorded events.
	isLaterString := func(known consent.Event) bool {
		return isFromString(&known) && mayOverride(&known) && known.OccurredAt >= s.occurredAt
	}
	isTimeOfString := s.tcString != (signals.Evidence{})
	if !isTimeOfString && !h.anyID(isLaterString) {
		e.OccurredAt = s.occurredAt
	}

	isSame := func(known *consent.Event) bool {
		return isSignalObjection(known) && known.Objection == kind
	}
	return h.renewing(e.WithPlausibleTime(), h.currentOptOut(p, isSame), p)
}

// hasTimeOfClick reports whether the caller sent the time at which the person answered. A time at
// midnight is only a date.
func (s *Statement) hasTimeOfClick() bool { return s.occurredAt%dayLength != 0 }

// isConsentOfString reports whether a recorded event is a consent by the same string.
func (s *Statement) isConsentOfString(e *consent.Event) bool {
	return e.Kind == consent.Granted && e.Evidence.Reference == s.tcString.Reference
}

// isClickOfString reports whether a recorded event is a consent by the same string, with the time
// of its click.
func (s *Statement) isClickOfString(e *consent.Event) bool {
	return s.isConsentOfString(e) && !e.Undated && e.Terms.ValidFrom == 0
}

// consent returns the string's consent to a permission. It ends when the string does.
func (s *Statement) consent(p *consent.Permission, h *History) consent.Event {
	e := s.datedConsent(p, h)
	if h.isRetractedOrErased(&e) { // with another end it would be another event, and apply again
		return e
	}

	// On another basis, a consent only overrides opt-outs. Its end would be an opt-out of its own.
	if p.HasBasis(consent.BasisConsent) {
		e.Terms.ExpiresAt = consent.TimeOf(s.tcString.Expiry)
	}
	return e
}

// datedConsent returns the string's consent to a permission, without its end. The time that it gets
// decides which opt-outs it overrides.
func (s *Statement) datedConsent(p *consent.Permission, h *History) consent.Event {
	// The click that made the string is recorded already. A replay keeps its time.
	if click := latest(h.all, p, s.isClickOfString); click != nil {
		return replayOf(click, p)
	}

	// The time of the click applies, unless the string would then override Global Privacy Control,
	// or a refusal that may have come after the string.
	e := s.stringEvent(consent.Granted, p)
	refusal := h.stringRefusal(p)
	if s.hasTimeOfClick() && !h.hasSignalObjection(p) && !s.mayBeFromOldTab(refusal, h) {
		e.OccurredAt = min(s.occurredAt, s.firstKnownAt(h))
		return e
	}

	// A string of a later day overrides a string's refusal and an erasure, unless the string's
	// consent was retracted or erased.
	recorded := s.recordedConsent(p, h)
	at, isAllowed := s.timeWithoutClick(refusal, p, h)
	if isAllowed && (recorded == nil || !h.isRetractedOrErased(recorded)) {
		e.OccurredAt = at
		e.Terms.ValidFrom = s.stringTime
		return e
	}
	if recorded != nil {
		return replayOf(recorded, p)
	}

	// The string's day is that of its last change, and the answer may be older.
	e.OccurredAt = s.stringTime
	e.Undated = true
	return e
}

// firstKnownAt returns the first time at which a consent of the string was given or arrived under
// any id, or consent.MaxTime. The click was no later than that, whatever time a replay has. Anna
// accepts, her string is recorded, and she withdraws. A second sender must not undo that.
func (s *Statement) firstKnownAt(h *History) consent.Time {
	first := consent.MaxTime
	for _, events := range append(h.ids(), h.all) {
		for i := range events {
			switch e := &events[i]; {
			case s.isClickOfString(e):
				first = min(first, e.OccurredAt)
			case s.isConsentOfString(e):
				first = min(first, e.Recorded.At)
			}
		}
	}
	return first
}

// recordedConsent returns the string's recorded consent to a permission, or nil. Of several it
// prefers a dated consent, which overrides a refusal.
func (s *Statement) recordedConsent(p *consent.Permission, h *History) *consent.Event {
	isDated := func(e *consent.Event) bool { return s.isConsentOfString(e) && !e.Undated }
	return cmp.Or(latest(h.all, p, isDated), latest(h.all, p, s.isConsentOfString))
}

// endOfRefusalDay returns the earliest time that follows both a refusal and the day of its string.
func endOfRefusalDay(refusal *consent.Event) consent.Time {
	return max(dayAfter(refusal), refusal.OccurredAt+1)
}

// isOfLaterDay reports whether the string is of a later day than a string's refusal.
func (s *Statement) isOfLaterDay(refusal *consent.Event) bool {
	return s.stringTime >= endOfRefusalDay(refusal)
}

// mayBeFromOldTab reports whether the string was recorded before a refusal of its own day, which
// may be nil. A tab that has been open since then still sends it.
func (s *Statement) mayBeFromOldTab(refusal *consent.Event, h *History) bool {
	if refusal == nil || s.isOfLaterDay(refusal) {
		return false
	}
	return h.anyID(func(e consent.Event) bool {
		switch {
		case !s.isConsentOfString(&e):
			return false
		case e.Undated: // without a time, only the order of recording tells
			return e.Recorded.Index < refusal.Recorded.Index
		default:
			return e.OccurredAt <= refusal.OccurredAt
		}
	})
}

// timeWithoutClick returns the time for a consent without the time of the click, and whether it
// overrides an erasure or a string's refusal, which may be nil.
//
// Anna rejected all in May, and a string of June accepts. Its date may have changed for any answer
// in it. But it has a consent where the older one had none, so she consented after the refusal. And
// a string of a day after her erasure is none of the erased strings.
func (s *Statement) timeWithoutClick(
	refusal *consent.Event, p *consent.Permission, h *History,
) (at consent.Time, isAllowed bool) {
	if refusal != nil {
		at = endOfRefusalDay(refusal)
	}
	erasedAt := h.lastErasure()
	if erasedAt != 0 {
		at = max(at, startOfDay(erasedAt)+dayLength)
	}

	if isOfLaterDay := at != 0 && s.stringTime >= at; !isOfLaterDay {
		return 0, false
	}
	if !p.HasBasis(consent.BasisConsent) || h.hasOptOutFromElsewhere(p, erasedAt) {
		return 0, false
	}

	// A consent at midnight would be taken for a consent without a time.
	at++

	// A newer string renews the consent that another string has given since the refusal.
	if last := latest(h.own, p, isStringConsent); last != nil && last.OccurredAt >= at {
		isNewer := s.stringTime > max(last.OccurredAt, last.Terms.ValidFrom)
		return last.OccurredAt + 1, isNewer
	}
	return at, true
}

// revocation returns the event that revokes a string's refusal of a permission for the bases
// without consent, and whether there is one. For these, a refusal is an objection. Every refusal is
// revoked, because it also denies other advertising without consent, now or by a later policy.
func (s *Statement) revocation(p *consent.Permission, h *History) (consent.Event, bool) {
	refusal := h.stringRefusal(p)
	if refusal == nil || h.hasOptOutFromElsewhere(p, 0) {
		return consent.Event{}, false
	}

	// A refusal is revoked once. Only the string that revoked it replays that event.
	isRevocation := func(e *consent.Event) bool {
		return e.Kind == consent.ObjectionLifted && isFromString(e) &&
			e.OccurredAt > refusal.OccurredAt
	}
	if recorded := latest(h.own, p, isRevocation); recorded != nil {
		return replayOf(recorded, p), recorded.Evidence.Reference == s.tcString.Reference
	}

	e := s.stringEvent(consent.ObjectionLifted, p)
	e.Objection = consent.ObjectionProcessing
	switch {
	case s.isOfLaterDay(refusal):
		e.OccurredAt = endOfRefusalDay(refusal)
	case s.isNewClickAfter(refusal, h):
		e.OccurredAt = refusal.OccurredAt + 1
	default:
		return consent.Event{}, false
	}
	return e, true
}

// isNewClickAfter reports whether the person has answered again on the day of a refusal. That is
// known only of a string with a consent, because no other string leaves a trace by which a replay
// is found.
func (s *Statement) isNewClickAfter(refusal *consent.Event, h *History) bool {
	hasConsent := slices.ContainsFunc(s.answers, func(a permissionAnswer) bool {
		return a.inString == consents && !a.objects
	})
	if !hasConsent || !s.hasTimeOfClick() {
		return false
	}
	return s.occurredAt > refusal.OccurredAt && !s.mayBeFromOldTab(refusal, h)
}

// Report describes written events with their effects, for a response. An event that only supports
// the next event has no entry: the revocation of a refusal before a consent, and the objection to
// profiling.
func Report(
	events []consent.Event, effects []consentv1.Effect,
) (list []*consentv1.RecordedSignal) {
	for i, effect := range effects {
		permission := events[i].Scope.Permissions[0]
		precedesConsent := i+1 < len(events) && events[i+1].Kind == consent.Granted &&
			events[i+1].Scope.Permissions[0] == permission
		if precedesConsent || events[i].Objection == consent.ObjectionProfiling {
			continue
		}

		// A renewal differs from the recorded opt-out only in its time.
		if events[i].Replaces != 0 {
			effect = consentv1.Effect_EFFECT_UNCHANGED
		}
		list = append(list, &consentv1.RecordedSignal{
			Permission: permission, Kind: consentv1.EventKind(events[i].Kind), Effect: effect,
		})
	}
	return list
}
