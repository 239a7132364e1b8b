package rules

import (
	"testing"

	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
)

func TestEndedSubmissions(t *testing.T) {
	c := foldContext(t)
	permission := c.Names.ID(event.PermissionName, email)
	form := grantOn(1, email)
	type events = []event.Event

	for name, tt := range map[string]struct {
		later   []event.Event
		isEnded bool
	}{
		"withdrawal":       {events{eventOn(event.Withdrawn, 2, email)}, true},
		"suppression":      {events{eventOn(event.Suppressed, 2)}, true},
		"profiling":        {events{objectionOn(2, event.ObjectionProfiling)}, true},
		"erasure":          {events{eventOn(event.Erased, 2)}, true},
		"no opt-out":       {nil, false},
		"other permission": {events{eventOn(event.Withdrawn, 2, phone)}, false},
		"lifted":           {events{objectionOn(2, event.ObjectionUnclear), liftOn(3)}, false},
	} {
		r := FoldHistory(append(tt.later, form), c)
		blockedAt := r.BlockedAt(&policy.Permission{ID: permission}, c.Names)
		got := r.MayHaveSubmitted(permission, form.Evidence.Reference, blockedAt)
		if got != tt.isEnded {
			t.Errorf("%s: MayHaveSubmitted() = %t, want %t", name, got, tt.isEnded)
		}
		if r.MayHaveSubmitted(permission, "forms/new", blockedAt) {
			t.Errorf("%s: MayHaveSubmitted() of a new reference = true, want false", name)
		}
	}
}

func TestPrecedesErasure(t *testing.T) {
	r := FoldHistory([]event.Event{eventOn(event.Erased, 10)}, foldContext(t))
	order := func(soldDay int) event.Event {
		e := soldOn(soldDay, 12)
		e.Attributes.ContractActive = new(true)
		return e
	}

	for name, tt := range map[string]struct {
		sent event.Event
		want bool
	}{
		"old sale":               {withoutTime(order(5)), true},
		"old sale with its time": {order(5), false},
		"day of the erasure":     {withoutTime(order(10)), false},
		"no contract":            {withoutTime(soldOn(5, 12)), false},
		"no sale":                {withoutTime(attributesOn(12, contract)), false},
	} {
		if got := r.PrecedesErasure(&tt.sent); got != tt.want {
			t.Errorf("%s: PrecedesErasure() = %t, want %t", name, got, tt.want)
		}
	}
}
