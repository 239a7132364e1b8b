package server

import (
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/consent"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// TestWriteComparison compares the answers before and after a withdrawal. What can't be compared is
// written all the same.
func TestWriteComparison(t *testing.T) {
	r := newRig(t)
	r.write(t, grant(anna, "recommendations/web"))
	withdrawal := func(subject string) *consentv1.Event {
		e := event(subject, consentv1.EventKind_EVENT_KIND_WITHDRAWN)
		e.Scope = &consentv1.Scope{Permissions: []string{"recommendations/web"}}
		e.OccurredAt = ago(30 * time.Minute) // between both consents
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
			t.Fatalf("validate_only %t: %v", validateOnly, compared)
		}
		subject := compared.GetSubjects()[0]
		if subject.GetSubject() != strings.ToUpper(anna) || subject.GetIsNew() ||
			len(subject.GetAnswers()) != 4 {
			t.Errorf("validate_only %t: %v", validateOnly, subject)
		}
		for _, a := range subject.GetAnswers() {
			isWithdrawn := a.GetPermission() == "recommendations/web"
			if a.GetBefore().GetAllowed() != isWithdrawn || a.GetAfter().GetAllowed() {
				t.Errorf("validate_only %t: %v", validateOnly, a)
			}
		}
	}
	again := grant(anna, "recommendations/web")
	again.Evidence.Reference, again.OccurredAt = "forms/2", nil
	opened := write(false, again, withdrawal("new")).GetComparison()
	if opened.GetOpened().GetPeople() != 1 || opened.GetOpened().GetRefused() != 1 ||
		!opened.GetSubjects()[1].GetIsNew() {
		t.Errorf("a new consent: %v", opened)
	}

	if reply := write(false, withdrawal("undefined")); reply.GetComparison() != nil {
		t.Errorf("an id that checks refuse: %v", reply)
	}
	r.memory.failWith(func(call string) error {
		if call == "Preview" {
			return consent.ErrNotReady
		}
		return nil
	})
	reply := write(false, withdrawal("another"))
	if reply.GetComparison() != nil || reply.GetEffects()[0] != consentv1.Effect_EFFECT_APPLIED {
		t.Errorf("without a preview: %v", reply)
	}
}
