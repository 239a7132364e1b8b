package consent

import "testing"

// TestOptOutOfOldNameEndsConsent checks which opt-outs for a removed channel also end a consent for
// the remaining channel.
func TestOptOutOfOldNameEndsConsent(t *testing.T) {
	const head = "channels: {site: web}\npurposes:\n  tips: {bases: [consent], channels: "
	const old, both, renamed = head + "{web: }}", head + "{web: , site: }}", head + "{site: }}"

	consent := grantOn(2, "tips/site")
	withdrawn := eventOn(Withdrawn, 3, "tips/web")
	ofChannel := withdrawn
	ofChannel.Scope = Scope{Channels: []string{"web"}}
	older := eventOn(Withdrawn, 1, "tips/web")
	lifted := eventOn(ObjectionLifted, 4, "tips/web")
	again := grantOn(4, "tips/site")

	for name, tt := range map[string]struct {
		versions []string
		history  []Event
		isEnded  bool
	}{
		"renamed":           {[]string{old, renamed}, []Event{withdrawn}, true},
		"a version since":   {[]string{old, renamed, renamed}, []Event{withdrawn}, true},
		"the whole channel": {[]string{old, renamed}, []Event{ofChannel}, true},
		"lifted":            {[]string{old, renamed}, []Event{withdrawn, lifted}, true},
		"a new consent":     {[]string{old, renamed}, []Event{withdrawn, again}, false},
		"an older opt-out":  {[]string{old, renamed}, []Event{older}, false},
		"side by side":      {[]string{old, both, renamed}, []Event{withdrawn}, false},
	} {
		t.Run(name, func(t *testing.T) {
			var policy *Policy
			var names *Names
			for i, text := range tt.versions {
				var err error
				policy, names, err = parsed(t, text).Replacing(policy).Bind(int64(i+1), names)
				if err != nil {
					t.Fatal(err)
				}
			}
			r := FoldHistory(append([]Event{consent}, tt.history...), FoldContext{Names: names})

			// A sidecar receives only the SameAddress lists.
			for _, p := range []*Policy{policy, policy.WithSameAddress(policy.SameAddress())} {
				d := Decide(p.Permission("tips/site"), r, Question{}, onDay(9))
				if d.Allowed == tt.isEnded {
					t.Errorf("Decide() = %v, want Allowed = %t", d.Reason, !tt.isEnded)
				}
			}
		})
	}
}
