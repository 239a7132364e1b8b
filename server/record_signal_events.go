package server

import (
	"cmp"
	"slices"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/signals"
	"github.com/consentd/consentd/server/internal/limits"
)

// This file chooses the events for a statement. Pages send the same signals with every view, tabs
// stay open for days, and a TC string has a date without a time. So the choice follows four rules:
//
//   - The last opt-out decides. A repeated one gets a new time if any id has an event since that
//     may override it, because that may be the same person under an id that only a check names.
//   - A consent is recorded once for each string. A copy is never newer than the original.
//   - What a string refused or an erasure ended, a string of a later day may allow. It gets the
//     earliest time at which that is possible, so that every later opt-out is stronger, also one
//     that is reported late.
//   - No string overrides Global Privacy Control or "do not sell".
//
// An event that equals a recorded event changes nothing, and isn't added to the history.
//
// The history lacks opt-outs that arrive later, and the opt-outs of ids that only a check names. So
// the events also show Decide what they are: see consent/decide_recorded_string.go.

// chooseEvents returns the events that record the statement, each about one permission.
func (s *statement) chooseEvents(h *signalHistory) (events []consent.Event) {
	for _, answer := range s.answers {
		p := answer.permission

		switch {
		case answer.inString == refuses:
			events = append(events, s.refusal(p, h))
		case answer.objects: // the same request takes back what its string allows
		case answer.inString != answersNothing:
			if lift, isLifted := s.lift(p, h); isLifted {
				events = append(events, lift)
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
func (s *statement) stringEvent(kind consent.EventKind, p *consent.Permission) consent.Event {
	return consent.Event{
		Kind: kind, Scope: consent.Scope{Permissions: []string{p.Name}},
		Evidence: consent.Evidence{
			NoticeVersion: p.NoticeCurrent, Method: consent.MethodBanner,
			Source: s.tcString.Source, Reference: s.tcString.Reference,
		},
	}
}

// repeated returns a recorded event as it is sent again for one permission.
func repeated(recorded *consent.Event, p *consent.Permission) consent.Event {
	e := *recorded
	e.Scope = consent.Scope{Permissions: []string{p.Name}}
	e.Recorded = consent.Recording{}
	return e
}

// renewing returns an opt-out that follows an equal opt-out, which may be nil. The store keeps only
// the first and the newest of such a run. An opt-out adds nothing if it isn't later, or if there is
// no event since for it to follow.
func (h *signalHistory) renewing(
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
		return repeated(recorded, p)
	default:
		e.Replaces = recorded.OccurredAt
		return e
	}
}

// refusal returns the string's refusal of a permission.
//
// Anna rejects all in the morning, accepts at noon, and rejects again in the evening. Both refusals
// are the same string, and the second one has to end the consent.
func (s *statement) refusal(p *consent.Permission, h *signalHistory) consent.Event {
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
		recorded = h.lastWord(p, isSameString)
		e.OccurredAt = min(s.stringTime+dayLength-1, s.now)
	}

	// dayAfter needs the string's day, so the source keeps it if the event's time doesn't show it.
	if startOfDay(consent.TimeOf(s.tcString.At)) != startOfDay(e.OccurredAt) {
		e.Evidence.Source += otherDay + s.tcString.At.Format(time.DateOnly)
	}
	return h.renewing(e, recorded, p)
}

// objection returns an objection of Global Privacy Control or "do not sell" to a permission.
func (s *statement) objection(
	kind consent.ObjectionKind, p *consent.Permission, h *signalHistory,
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
	return h.renewing(e.WithPlausibleTime(), h.lastWord(p, isSame), p)
}

// hasTimeOfClick reports whether the caller sent the time at which the person answered. A time at
// midnight is only a date.
func (s *statement) hasTimeOfClick() bool { return s.occurredAt%dayLength != 0 }

// isConsentOfString reports whether a recorded event is a consent by the same string.
func (s *statement) isConsentOfString(e *consent.Event) bool {
	return e.Kind == consent.Granted && e.Evidence.Reference == s.tcString.Reference
}

// isClickOfString reports whether a recorded event is a consent by the same string, with the time
// of its click.
func (s *statement) isClickOfString(e *consent.Event) bool {
	return s.isConsentOfString(e) && !e.Undated && e.Terms.ValidFrom == 0
}

// consent returns the string's consent to a permission. It ends when the string does.
func (s *statement) consent(p *consent.Permission, h *signalHistory) consent.Event {
	e := s.datedConsent(p, h)
	if h.isTakenBack(&e) { // with another end it would be another event, and apply again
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
func (s *statement) datedConsent(p *consent.Permission, h *signalHistory) consent.Event {
	// The click that made the string is recorded already. A copy keeps its time.
	if click := latest(h.all, p, s.isClickOfString); click != nil {
		return repeated(click, p)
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
	if isAllowed && (recorded == nil || !h.isTakenBack(recorded)) {
		e.OccurredAt = at
		e.Terms.ValidFrom = s.stringTime
		return e
	}
	if recorded != nil {
		return repeated(recorded, p)
	}

	// The string's day is that of its last change, and the answer may be older.
	e.OccurredAt = s.stringTime
	e.Undated = true
	return e
}

// firstKnownAt returns the first time at which a consent of the string was given or arrived under
// any id, or consent.MaxTime. The click was no later than that, whatever time a replay has. Anna
// accepts, her string is recorded, and she withdraws. A second sender must not undo that.
func (s *statement) firstKnownAt(h *signalHistory) consent.Time {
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
func (s *statement) recordedConsent(p *consent.Permission, h *signalHistory) *consent.Event {
	isDated := func(e *consent.Event) bool { return s.isConsentOfString(e) && !e.Undated }
	return cmp.Or(latest(h.all, p, isDated), latest(h.all, p, s.isConsentOfString))
}

// endOfRefusalDay returns the earliest time that follows both a refusal and the day of its string.
func endOfRefusalDay(refusal *consent.Event) consent.Time {
	return max(dayAfter(refusal), refusal.OccurredAt+1)
}

// isOfLaterDay reports whether the string is of a later day than a string's refusal.
func (s *statement) isOfLaterDay(refusal *consent.Event) bool {
	return s.stringTime >= endOfRefusalDay(refusal)
}

// mayBeFromOldTab reports whether the string was recorded before a refusal of its own day, which
// may be nil. A tab that has been open since then still sends it.
func (s *statement) mayBeFromOldTab(refusal *consent.Event, h *signalHistory) bool {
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
func (s *statement) timeWithoutClick(
	refusal *consent.Event, p *consent.Permission, h *signalHistory,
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

// lift returns the event that lifts a string's refusal of a permission for the bases without
// consent, and whether there is one. For these, a refusal is an objection. Every refusal is
// lifted, because it also denies other advertising without consent, now or by a later policy.
func (s *statement) lift(p *consent.Permission, h *signalHistory) (consent.Event, bool) {
	refusal := h.stringRefusal(p)
	if refusal == nil || h.hasOptOutFromElsewhere(p, 0) {
		return consent.Event{}, false
	}

	// A refusal is lifted once. Only the string that lifted it repeats that event.
	isLift := func(e *consent.Event) bool {
		return e.Kind == consent.ObjectionLifted && isFromString(e) &&
			e.OccurredAt > refusal.OccurredAt
	}
	if recorded := latest(h.own, p, isLift); recorded != nil {
		return repeated(recorded, p), recorded.Evidence.Reference == s.tcString.Reference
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
// known only of a string with a consent, because no other string leaves a trace by which a copy is
// found.
func (s *statement) isNewClickAfter(refusal *consent.Event, h *signalHistory) bool {
	hasConsent := slices.ContainsFunc(s.answers, func(a permissionAnswer) bool {
		return a.inString == consents && !a.objects
	})
	if !hasConsent || !s.hasTimeOfClick() {
		return false
	}
	return s.occurredAt > refusal.OccurredAt && !s.mayBeFromOldTab(refusal, h)
}
