package rules

import (
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
)

// TestStoredUnlinkAllowsNothingNew folds Unlinked events in the form stored by release 216d0fa3. An
// upgrade must not restore a sale or a contract, or remove an opt-out from the id.
func TestStoredUnlinkAllowsNothingNew(t *testing.T) {
	w := newFixture(t, `
format: 1
purposes:
  news: {direct_marketing: true, bases: [consent, existing_customer], channels: {email: }}
  bill: {direct_marketing: false, bases: [contract], necessary_for_contract: true}
  tips: {direct_marketing: false, bases: [legitimate_interest], assessment: a, notice_at_collection: true}
`)
	facts := customer
	facts.ContractActive = new(true)
	objection := globalEvent(onDay(3), event.Objected)
	objection.Scope.Purposes = []string{"tips"}

	for _, delay := range []consent.Time{
		0, 1000, maxReassignmentDelay, 2 * maxReassignmentDelay, dayLength,
	} {
		history := []event.Event{
			globalEvent(onDay(1), event.Linked), attributesOn(2, facts), objection,
			globalEvent(onDay(4), event.Invalidated), globalEvent(onDay(4)+delay, event.Unlinked),
		}
		r := FoldHistory(history, w.c)

		for _, name := range []string{"news/email", "bill", "tips"} {
			// Release 216d0fa3 treats this unlink as a reassignment of the id, so the objection no
			// longer applies.
			if name == "tips" && delay <= maxReassignmentDelay {
				continue
			}
			if Decide(w.permission(t, name), r, similar, onDay(10)).Allowed {
				t.Errorf("Decide(%s) with an unlink %d ms after the invalidation = ALLOW, "+
					"want DENY", name, delay)
			}
		}
	}
}
