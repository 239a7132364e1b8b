package rules

import (
	"testing"

	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
)

// TestOptOutOfOldNameEndsConsent checks which opt-outs for a removed channel also end a consent for
// the remaining channel.
func TestOptOutOfOldNameEndsConsent(t *testing.T) {
	const head = "channels: {site: web}\npurposes:\n  tips: {bases: [consent], channels: "
	const old, both, renamed = head + "{web: }}", head + "{web: , site: }}", head + "{site: }}"

	consent := grantOn(2, "tips/site")
	withdrawn := eventOn(event.Withdrawn, 3, "tips/web")
	ofChannel := withdrawn
	ofChannel.Scope = event.Scope{Channels: []string{"web"}}
	older := eventOn(event.Withdrawn, 1, "tips/web")
	lifted := eventOn(event.ObjectionLifted, 4, "tips/web")
	again := grantOn(4, "tips/site")

	for name, tt := range map[string]struct {
		versions []string
		history  []event.Event
		isEnded  bool
	}{
		"renamed":           {[]string{old, renamed}, []event.Event{withdrawn}, true},
		"a version since":   {[]string{old, renamed, renamed}, []event.Event{withdrawn}, true},
		"the whole channel": {[]string{old, renamed}, []event.Event{ofChannel}, true},
		"lifted":            {[]string{old, renamed}, []event.Event{withdrawn, lifted}, true},
		"a new consent":     {[]string{old, renamed}, []event.Event{withdrawn, again}, false},
		"an older opt-out":  {[]string{old, renamed}, []event.Event{older}, false},
		"side by side":      {[]string{old, both, renamed}, []event.Event{withdrawn}, false},
	} {
		t.Run(name, func(t *testing.T) {
			var pol *policy.Policy
			var names *event.Names
			for i, text := range tt.versions {
				var err error
				pol, names, err = parsed(t, text).Replacing(pol).Bind(int64(i+1), names)
				if err != nil {
					t.Fatal(err)
				}
			}
			r := FoldHistory(append([]event.Event{consent}, tt.history...), FoldContext{Names: names})

			// A sidecar receives only the SameAddress lists.
			for _, p := range []*policy.Policy{pol, pol.WithSameAddress(pol.SameAddress())} {
				d := Decide(p.Permission("tips/site"), r, Question{}, onDay(9))
				if d.Allowed == tt.isEnded {
					t.Errorf("Decide() = %v, want Allowed = %t", d.Reason, !tt.isEnded)
				}
			}
		})
	}
}
