package server

import (
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/consent"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// TestWriteComparison checks the before and after decisions reported for a withdrawal. The write
// must succeed even if the comparison fails.
func TestWriteComparison(t *testing.T) {
	r := newRig(t)
	r.write(t, grant(anna, "recommendations/web"))
	withdrawal := func(subject string) *consentv1.Event {
		e := eventOf(subject, consentv1.EventKind_EVENT_KIND_WITHDRAWN)
		e.Scope = &consentv1.Scope{Permissions: []string{"recommendations/web"}}
		e.OccurredAt = ago(30 * time.Minute) // between the two consents
		return e
	}
	write := func(validateOnly bool, events ...*consentv1.Event) *consentv1.WriteEventsResponse {
		t.Helper()
		return must[*consentv1.WriteEventsResponse](t)(r.records.WriteEvents(background(t),
			&consentv1.WriteEventsRequest{Events: events, Compare: true,
				ValidateOnly: validateOnly}))
	}
	for _, validateOnly := range []bool{true, false} {
		compared := write(validateOnly, withdrawal(strings.ToUpper(anna))).GetComparison()
		if len(compared.GetSubjects()) != 1 || compared.GetOpened().GetPeople() != 0 {
			t.Fatalf("validate_only=%t: comparison = %v, want 1 subject and 0 people newly allowed",
				validateOnly, compared)
		}
		subject := compared.GetSubjects()[0]
		if subject.GetSubject() != strings.ToUpper(anna) || subject.GetIsNew() ||
			len(subject.GetAnswers()) != 4 {
			t.Errorf("validate_only=%t: subject = %v, want the id as sent, IsNew = false and 4 "+
				"answers", validateOnly, subject)
		}
		for _, a := range subject.GetAnswers() {
			isWithdrawn := a.GetPermission() == "recommendations/web"
			if a.GetBefore().GetAllowed() != isWithdrawn || a.GetAfter().GetAllowed() {
				t.Errorf("validate_only=%t: answer = %v, want DENY after, and ALLOW before only "+
					"for recommendations/web", validateOnly, a)
			}
		}
	}
	again := grant(anna, "recommendations/web")
	again.Evidence.Reference, again.OccurredAt = "forms/2", ago(time.Minute)
	opened := write(false, again, withdrawal("new")).GetComparison()
	if opened.GetOpened().GetPeople() != 1 || opened.GetOpened().GetRefused() != 1 ||
		!opened.GetSubjects()[1].GetIsNew() {
		t.Errorf("comparison after a new consent = %v, want people = 1, refused = 1 and a new "+
			"second subject", opened)
	}

	if reply := write(false, withdrawal("undefined")); reply.GetComparison() != nil {
		t.Errorf("WriteEvents(placeholder id) = %v, want no comparison", reply)
	}
	r.memory.failWith(func(call string) error {
		if call == "Preview" {
			return consent.ErrNotReady
		}
		return nil
	})
	reply := write(false, withdrawal("another"))
	if reply.GetComparison() != nil || reply.GetEffects()[0] != consentv1.Effect_EFFECT_APPLIED {
		t.Errorf("WriteEvents() with Preview failing = %v, want EFFECT_APPLIED and no comparison",
			reply)
	}
}
