package rules

import (
	"fmt"
	"slices"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/rules/policy"
)

// An opt-out and its revocation have the same effect under a channel's old name as under its new
// name.
func TestLiftedOptOutOfOldName(t *testing.T) {
	const oldName, newName = "tips/mail", "tips/email"
	const document = "channels: {mail: email}\npurposes: {tips: {%s, channels: {%s: {}}}}"

	consents := map[string][]event.Event{
		"none":             nil,
		"proven":           {grantOn(2, newName)},
		"unproven":         {grantOn(2, newName, noProof)},
		"unproven, later":  {grantOn(5, newName, noProof)},
		"proven, and anew": {grantOn(2, newName), grantOn(5, newName)},
	}

	for _, keys := range []string{
		"bases: [consent], proof_required: false",
		"bases: [consent, existing_customer], direct_marketing: true",
		"bases: [consent, vital_interest], direct_marketing: false",
	} {
		before := newFixture(t, fmt.Sprintf(document, keys, "mail"))
		renamed := parsed(t, fmt.Sprintf(document, keys, "email")).Replacing(before.policy)
		after, names, err := renamed.Bind(8, before.c.Names)
		if err != nil {
			t.Fatal(err)
		}

		decide := func(name string, optOut event.Kind, consents []event.Event) consent.Decision {
			history := append([]event.Event{attributesOn(1, customer), eventOn(optOut, 3, name),
				eventOn(event.ObjectionLifted, 4, name)}, consents...)
			r := FoldHistory(history, FoldContext{Names: names})
			return Decide(after.Permission(newName), r, similar, onDay(9))
		}

		for name, events := range consents {
			for _, optOut := range []event.Kind{event.Withdrawn, event.Refused} {
				got, want := decide(oldName, optOut, events), decide(newName, optOut, events)
				if got != want {
					t.Errorf("policy %q, opt-out %v, consent %q: Decide() with the old channel "+
						"name = %+v, want %+v", keys, optOut, name, got, want)
				}
			}
		}
	}
}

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
			r := FoldHistory(append([]event.Event{consent}, tt.history...),
				FoldContext{Names: names})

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

func TestHeirs(t *testing.T) {
	var pol *policy.Policy
	var names *event.Names
	versions := []string{"email: , post: ", "email: , mail: , post: ", "mail: , post: "}
	for i, channels := range versions {
		text := "channels: {mail: email}\npurposes: {tips: {bases: [consent], channels: {" +
			channels + "}}}"

		var err error
		pol, names, err = parsed(t, text).Replacing(pol).Bind(int64(i+1), names)
		if err != nil {
			t.Fatal(err)
		}
	}

	for _, tt := range []struct {
		scope event.Scope
		want  []string
	}{
		{event.Scope{Permissions: []string{"tips/email"}}, []string{"tips/mail"}},
		{event.Scope{Channels: []string{"email"}}, []string{"tips/mail"}},
		{event.Scope{Permissions: []string{"tips/email", "tips/mail"}}, nil},
		{event.Scope{Permissions: []string{"tips/post"}}, nil},
		{event.Scope{}, nil},
	} {
		optOut := event.Event{Kind: event.Withdrawn, Scope: tt.scope}
		if got := pol.Heirs(&optOut, names); !slices.Equal(got, tt.want) {
			t.Errorf("Heirs(%+v) = %v, want %v", tt.scope, got, tt.want)
		}
	}
}
