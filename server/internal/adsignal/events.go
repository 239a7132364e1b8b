package adsignal

import (
	"cmp"
	"slices"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/privacysignal"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/internal/convert"
)

// Events returns the events that record the statement, each about one permission.
func (s *Statement) Events(h *History) (events []consent.Event) {
	for _, answer := range s.answers {
		p := answer.permission

		switch {
		case answer.inString == refuses:
			events = append(events, s.refusal(p, h))
		case answer.objects: // an objection overrides the TC string in the same request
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

// renewing marks e as a renewal of recorded, an equal opt-out that may be nil. The store keeps only
// the first and the newest opt-out of such a run. If e isn't later than recorded, or no event since
// then could override recorded, it returns a replay instead.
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

	// Without a click time, the refusal may have happened at any time that day, so it is dated at
	// the end of the day. A time before the string's day is ignored.
	hasOwnTime := s.occurredAt != 0 && s.occurredAt >= s.stringTime-convert.ClockSkew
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

	// The caller's time is ignored if it belongs to a TC string in the request, or if a later
	// string would override the objection. The objection is then dated on arrival, after all
	// recorded events.
	isLaterString := func(known consent.Event) bool {
		return isFromString(&known) && mayOverride(&known) && known.OccurredAt >= s.occurredAt
	}
	isTimeOfString := s.tcString != (privacysignal.Evidence{})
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
	if h.isRetractedOrErased(&e) { // a different expiry would make it a new event
		return e
	}

	// Under other legal bases, a consent only overrides opt-outs. Its expiry would itself act as an
	// opt-out.
	if p.HasBasis(consent.BasisConsent) {
		e.Terms.ExpiresAt = consent.TimeOf(s.tcString.Expiry)
	}
	return e
}

// datedConsent returns the string's consent to a permission, without an expiry. Its timestamp
// determines which opt-outs it overrides.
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

	// A string from a later day overrides a TC string refusal or an erasure, unless its consent was
	// retracted or erased.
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

	// A string's date is its last update, and the consent may be older.
	e.OccurredAt = s.stringTime
	e.Undated = true
	return e
}

// firstKnownAt returns the earliest time at which the string's consent was given or recorded under
// any id, or consent.MaxTime. The click can't be later, regardless of a replay's timestamp. Anna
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

// isOfLaterDay reports whether the string is from a later day than the refusal.
func (s *Statement) isOfLaterDay(refusal *consent.Event) bool {
	return s.stringTime >= endOfRefusalDay(refusal)
}

// mayBeFromOldTab reports whether the string was recorded before the refusal, and isn't from a
// later day. A browser tab left open may still send such a string. refusal may be nil.
func (s *Statement) mayBeFromOldTab(refusal *consent.Event, h *History) bool {
	if refusal == nil || s.isOfLaterDay(refusal) {
		return false
	}
	return h.anyID(func(e consent.Event) bool {
		switch {
		case !s.isConsentOfString(&e):
			return false
		case e.Undated: // without a timestamp, compare the recording order
			return e.Recorded.Index < refusal.Recorded.Index
		default:
			return e.OccurredAt <= refusal.OccurredAt
		}
	})
}

// timeWithoutClick returns the timestamp for a consent that has no click time, and whether the
// consent overrides an erasure or the refusal. refusal may be nil.
//
// Anna rejected all in May, and a string from June accepts. A change to any choice updates a
// string's date, but this string has a consent that the older one lacked, so she consented after
// the refusal. Likewise, a string dated after the day of her erasure can't be one of the erased
// strings.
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

	// A timestamp at midnight would be mistaken for a date without a time.
	at++

	// A newer string renews the consent that another string has given since the refusal.
	if last := latest(h.own, p, isStringConsent); last != nil && last.OccurredAt >= at {
		isNewer := s.stringTime > max(last.OccurredAt, last.Terms.ValidFrom)
		return last.OccurredAt + 1, isNewer
	}
	return at, true
}

// revocation returns the event, if any, that revokes a string's refusal for legal bases other than
// consent, under which a refusal acts as an objection. This is done for every permission, because a
// refusal also denies other advertising that needs no consent, under the current or a later policy.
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

// isNewClickAfter reports whether the person answered again on the day of a refusal. It requires a
// string with a consent, because other strings record no event that would reveal a replay.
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
