package rules

import (
	"iter"
	"slices"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
)

// LearnedLater yields the events that are dated after the given time, but reveal attributes that
// were already true then. Each is yielded with its index, and without its other attributes. history
// must be sorted by time. The attributes are:
//
//   - a birth date;
//   - the first recorded country, because a later one means that the person moved;
//   - a guardian's refusal, unless it withdraws an authorization given by that time. A withdrawal
//     isn't retroactive (Art. 7(3) GDPR), and neither is a later authorization.
func LearnedLater(history []event.Event, at consent.Time) iter.Seq2[int, event.Event] {
	return func(yield func(int, event.Event) bool) {
		retractedBy := Retractions(history)
		hasCountry := false
		var authorisations []*event.Event

		// Scan the earlier events too, to find out whether a country or guardian authorization was
		// already recorded.
		for i, ev := range history {
			if ev.Kind != event.AttributesSet || !isEffective(history, retractedBy, i) {
				continue
			}
			sent := ev.Attributes
			isLater := ev.OccurredAt > at

			// Ignore a zero Date or empty country. They only clear the attribute, and imply nothing
			// about its past value.
			var learned event.Attributes
			if sent.BirthDate != nil && *sent.BirthDate != (event.Date{}) {
				learned.BirthDate = sent.BirthDate
			}
			if !hasCountry && sent.Country != nil && *sent.Country != "" {
				learned.Country = sent.Country
				hasCountry = true
			}

			isRelated := func(other *event.Event) bool { return sharesPermission(&ev, other) }
			switch {
			case isGuardianAuthorisation(&sent) && !isLater:
				authorisations = append(authorisations, &history[i])
			case ev.IsGuardianRefusal() && !slices.ContainsFunc(authorisations, isRelated):
				learned.GuardianAuthorised = sent.GuardianAuthorised
			}

			if !isLater || learned == (event.Attributes{}) {
				continue
			}
			ev.Attributes = learned
			if !yield(i, ev) {
				return
			}
		}
	}
}

// sharesPermission reports whether the scopes of two guardian decisions overlap. An empty scope
// covers all permissions.
func sharesPermission(e, other *event.Event) bool {
	return e.Scope.IsEmpty() || slices.ContainsFunc(e.Scope.Permissions, other.Covers)
}
