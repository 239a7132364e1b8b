package server

import (
	"slices"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/signals"
)

// This file chooses the events for a statement. Pages send the same signals with every view, tabs
// stay open for days, and a TC string has a date without a time. So the choice follows four rules:
//
//   - The last opt-out decides. It repeats a recorded one only if nothing was allowed in between.
//   - A consent is recorded once for each string. A copy gets the time of the first.
//   - What a string refused, a string of a later day may allow. It gets the earliest time at which
//     that is possible, so that every later opt-out is stronger, also one that is reported late.
//   - No string overrides Global Privacy Control or "do not sell".
//
// An event that equals a recorded one changes nothing, and isn't added to the history.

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
			events = append(events, s.objection(p, h))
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

// refusal returns the string's refusal of a permission.
//
// Anna rejects all in the morning, accepts at noon, and rejects again in the evening. Both refusals
// are the same string, and the second one has to end the consent.
func (s *statement) refusal(p *consent.Permission, h *signalHistory) consent.Event {
	e := s.stringEvent(consent.Refused, p)

	e.OccurredAt = s.occurredAt
	hasOwnTime := s.occurredAt != 0 && s.occurredAt >= s.stringTime-clockTolerance
	if !hasOwnTime {
		isSameString := func(known *consent.Event) bool {
			return known.Kind == consent.Refused && known.Evidence.Reference == s.tcString.Reference
		}
		if recorded := h.lastWord(p, isSameString); recorded != nil {
			return repeated(recorded, p)
		}
		// The person refused at any time of the string's day, so it applies from the latest.
		e.OccurredAt = min(s.stringTime+dayLength-1, s.now)
	}

	if startOfDay(consent.TimeOf(s.tcString.At)) > e.OccurredAt {
		e.Evidence.Source += datedAhead + s.tcString.At.Format(time.DateOnly)
	}
	return e
}

// objection returns the objection of Global Privacy Control or "do not sell" to a permission.
func (s *statement) objection(p *consent.Permission, h *signalHistory) consent.Event {
	if recorded := h.lastWord(p, isSignalObjection); recorded != nil {
		return repeated(recorded, p)
	}

	e := consent.Event{
		Kind: consent.Objected, Scope: consent.Scope{Permissions: []string{p.Name}},
		Evidence: consent.Evidence{Source: s.objectionSource},
	}

	// Without a time, the objection is dated by its arrival, and so follows all recorded events.
	isLaterString := func(known *consent.Event) bool {
		return isFromString(known) && mayOverride(known) && known.OccurredAt >= s.occurredAt
	}
	isTimeOfClick := s.tcString != (signals.Evidence{})
	if !isTimeOfClick && latest(h.own, p, isLaterString) == nil {
		e.OccurredAt = s.occurredAt
	}
	return e.WithPlausibleTime()
}

// hasTimeOfClick reports whether the caller sent the time at which the person consented. A date
// alone is none.
func (s *statement) hasTimeOfClick() bool { return s.occurredAt%dayLength != 0 }

// consent returns the string's consent to a permission. It ends when the string does.
func (s *statement) consent(p *consent.Permission, h *signalHistory) consent.Event {
	e := s.datedConsent(p, h)

	// On another basis, a consent only overrides opt-outs. Its end would be an opt-out of its own.
	if p.HasBasis(consent.BasisConsent) {
		e.Terms.ExpiresAt = consent.TimeOf(s.tcString.Expiry)
	}
	return e
}

func (s *statement) datedConsent(p *consent.Permission, h *signalHistory) consent.Event {
	copies := h.copiesOf(s.tcString.Reference)
	hasTimeOfClick := func(e *consent.Event) bool { return !e.Undated && e.Terms.ValidFrom == 0 }
	if first := latest(copies, p, hasTimeOfClick); first != nil {
		return repeated(first, p)
	}

	e := s.stringEvent(consent.Granted, p)
	refusal := h.stringRefusal(p)
	if s.hasTimeOfClick() && !h.hasSignalObjection(p) && !s.mayBeFromOldTab(refusal, h) {
		e.OccurredAt = s.occurredAt
		return e
	}

	if at, isAllowed := s.timeAfterRefusal(refusal, p, h); isAllowed {
		e.OccurredAt, e.Terms.ValidFrom = at, s.stringTime
		return e
	}

	isDated := func(e *consent.Event) bool { return !e.Undated }
	if first := latest(copies, p, isDated); first != nil {
		return repeated(first, p)
	}
	if first := latest(copies, p, func(*consent.Event) bool { return true }); first != nil {
		return repeated(first, p)
	}

	// The string's day is that of its last change, and the answer may be older.
	e.OccurredAt, e.Undated = s.stringTime, true
	return e
}

// isOfLaterDay reports whether the string is of a later day than a string's refusal.
func (s *statement) isOfLaterDay(refusal *consent.Event) bool {
	return s.stringTime >= dayAfter(refusal)
}

// mayBeFromOldTab reports whether the string was recorded before a refusal of its own day, which
// may be nil. A tab that has been open since then still sends it.
func (s *statement) mayBeFromOldTab(refusal *consent.Event, h *signalHistory) bool {
	if refusal == nil || s.isOfLaterDay(refusal) {
		return false
	}
	return slices.ContainsFunc(h.copiesOf(s.tcString.Reference), func(e consent.Event) bool {
		if e.Undated {
			return e.Recorded.Index < refusal.Recorded.Index
		}
		return e.OccurredAt <= refusal.OccurredAt
	})
}

// timeAfterRefusal returns the time for a consent without the time of the click, and whether it
// overrides a string's refusal, which may be nil.
//
// Anna rejected all in May, and a string of June accepts. Its date may have changed for any answer
// in it. But it has a consent where the older one had none, so she consented after the refusal.
func (s *statement) timeAfterRefusal(
	refusal *consent.Event, p *consent.Permission, h *signalHistory,
) (at consent.Time, isAllowed bool) {
	if refusal == nil || !s.isOfLaterDay(refusal) || !p.HasBasis(consent.BasisConsent) ||
		h.hasOptOutFromElsewhere(p) {
		return 0, false
	}

	// A consent at midnight is taken for one without a time.
	at = dayAfter(refusal) + 1

	// A newer string renews the consent that another one has given since the refusal.
	if last := latest(h.own, p, isStringConsent); last != nil && last.OccurredAt >= at {
		isNewer := s.stringTime > max(last.OccurredAt, last.Terms.ValidFrom)
		return last.OccurredAt + 1, isNewer
	}
	return at, true
}

// lift returns the event that lifts a string's refusal of a permission for the bases without
// consent, and whether there is one. For these, a refusal is an objection. It also denies
// advertising over other channels of the same kind.
func (s *statement) lift(p *consent.Permission, h *signalHistory) (consent.Event, bool) {
	refusal := h.stringRefusal(p)
	deniesOtherBases := p.HasBasis(consent.BasisLegitimateInterest) || p.Channel != ""
	if refusal == nil || !deniesOtherBases || h.hasOptOutFromElsewhere(p) {
		return consent.Event{}, false
	}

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
		e.OccurredAt = dayAfter(refusal)
	case s.isNewClickAfter(refusal, h):
		e.OccurredAt = refusal.OccurredAt + 1
	default:
		return consent.Event{}, false
	}
	return e, true
}

// isNewClickAfter reports whether the person has answered again on the day of a refusal. That is
// known only of a string with a consent, because no other leaves a trace by which a copy is found.
func (s *statement) isNewClickAfter(refusal *consent.Event, h *signalHistory) bool {
	hasConsent := slices.ContainsFunc(s.answers, func(a permissionAnswer) bool {
		return a.inString == consents && !a.objects
	})
	return hasConsent && s.hasTimeOfClick() && s.occurredAt > refusal.OccurredAt &&
		!s.mayBeFromOldTab(refusal, h)
}
