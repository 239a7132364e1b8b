package rules

import (
	"fmt"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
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
