package rules

import (
	"slices"
	"strconv"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
)

// Even if the record is full, a Used event must still consume a one-time consent and must not
// reactivate a dormant consent.
func TestUseInFullRecord(t *testing.T) {
	names := make([]string, maxScopedWords)
	for i := range names {
		names[i] = "p" + strconv.Itoa(i)
	}
	c := FoldContext{Names: namesOf(t, append([]string{email, phone}, names...), nil, nil)}

	r := FoldHistory([]event.Event{
		grantOn(1, email), eventOn(event.Used, 2, email), grantOn(2, phone),
	}, c)
	for batch := range slices.Chunk(names, namesPerScope) {
		use := withScope(globalEvent(r.Newest()+1, event.Used), event.Scope{Permissions: batch})
		r, _ = Fold(r, use, c)
	}

	sleepy, single := boundPermission(c.Names, email), boundPermission(c.Names, phone)
	sleepy.Bases, sleepy.DormantAfter = []consent.Basis{consent.BasisConsent}, int64(10*genDay)
	single.Bases, single.Once = []consent.Basis{consent.BasisConsent}, true
	dormantUse := eventOn(event.Used, 20, email)
	dormantUse.Dormant = []string{email}

	for name, tt := range map[string]struct {
		p       *policy.Permission
		use     event.Event
		allowed bool
	}{
		"in time":      {sleepy, eventOn(event.Used, 11, email), true},
		"dormant":      {sleepy, dormantUse, false},
		"a single use": {single, eventOn(event.Used, 20, phone), false},
	} {
		used, _ := Fold(r, tt.use, c)
		d := Decide(tt.p, used, Question{}, onDay(20)+1)
		if err := used.Validate(); err != nil || d.Allowed != tt.allowed {
			t.Errorf("%s: Decide() = %v, Validate() = %v, want Allowed = %t and no error",
				name, d.Reason, err, tt.allowed)
		}
	}
}
