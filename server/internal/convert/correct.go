package convert

import (
	"slices"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
)

// Correct changes a valid event that would be misread if it were stored as it was sent. The result
// doesn't depend on the subject's record. The tenant may be nil.
func Correct(e *event.SubjectEvent, t *policy.Tenant, now consent.Time) {
	removeAddress(e)
	if t == nil || t.Policy == nil {
		return
	}

	switch ev := &e.Event; {
	case ev.IsOptOut():
		addHeirs(ev, t)
	case ev.Kind == event.Granted && !ev.IsDenial() && ev.Terms.ExpiresAt != 0:
		distinguishFromString(ev, t.Policy, now)
	}
}

// addHeirs extends an opt-out from a removed permission to those that may have replaced it.
func addHeirs(optOut *event.Event, t *policy.Tenant) {
	heirs := t.Policy.Heirs(optOut, t.Names)
	if len(heirs) == 0 {
		return
	}

	// The scope may have no room left, and an invalid event would be rejected.
	extended := *optOut
	extended.Scope.Permissions = slices.Concat(optOut.Scope.Permissions, heirs)
	if event.Validate(extended) == nil {
		*optOut = extended
	}
}

// distinguishFromString ends a consent a millisecond earlier if it would last as long as the
// consent of a TC string, which checks recognize by its dates.
func distinguishFromString(e *event.Event, p *policy.Policy, now consent.Time) {
	dated := e.Clamped(now)
	resembles := func(name string) bool {
		permission := p.Permission(name)
		return permission != nil && rules.ResemblesString(&dated, permission)
	}
	if slices.ContainsFunc(e.Scope.Permissions, resembles) {
		e.Terms.ExpiresAt--
	}
}

// CorrectDate moves an opt-out or a restriction from midnight UTC to the end of that day. Midnight
// is a date without a time, so the person may have opted out after that day's consents.
func CorrectDate(e *event.Event) {
	const day = consent.Time(24 * time.Hour / time.Millisecond)
	isDate := e.OccurredAt != 0 && e.OccurredAt%day == 0 && !e.Undated
	if isDate && e.Kind.IsShared() {
		e.OccurredAt += day - 1
	}
}
