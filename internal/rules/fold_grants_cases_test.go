package rules

import (
	"slices"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
)

// foldCase holds a history and the expected decision reason for one permission.
type foldCase struct {
	name, permission string
	events           []event.Event
	want             consent.Reason
}

// checkFolds checks the decision for each case at time now, with the events arriving in forward and
// in reverse order.
func checkFolds(t *testing.T, document string, now consent.Time, tests []foldCase) {
	t.Helper()
	w := newFixture(t, document)
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			for range 2 {
				l := testLedger{c: w.c}
				for _, e := range tt.events {
					l.write(e)
				}
				if err := l.record.Validate(); err != nil {
					t.Error(err)
				}
				if d := Decide(w.permission(t, tt.permission), l.record, Question{}, now); d.Reason != tt.want {
					t.Errorf("Decide().Reason = %v, want %v; events: %v",
						d.Reason, tt.want, tt.events)
				}
				slices.Reverse(tt.events)
			}
		})
	}
}

// TestClickProvesDelivery checks when a click on a confirmation link clears an earlier email
// bounce.
func TestClickProvesDelivery(t *testing.T) {
	const mail, tips, card, push = "newsletter/mail", "tips/mail", "newsletter/post", "newsletter/push"
	click := func(n int, permission string, change ...func(*event.Event)) event.Event {
		e := eventOn(event.Confirmed, n, permission)
		e.Evidence.Method = event.MethodEmail
		for _, c := range change {
			c(&e)
		}
		return e
	}
	stamped := func(e *event.Event) { e.Stamped = true }
	undated := func(e *event.Event) { e.Undated = true }
	byWebForm := func(e *event.Event) { e.Evidence.Method = event.MethodWebForm }
	ofForm := func(n int) func(*event.Event) {
		return func(e *event.Event) { e.Evidence.Reference = proofOf(onDay(n)).Reference }
	}
	first, bounce := grantOn(1, mail), event.Event{Kind: event.Undeliverable, OccurredAt: onDay(5)}
	old, again := click(2, mail), grantOn(6, mail)
	checkFolds(t, `
channels: {mail: email}
purposes:
  newsletter: {bases: [consent], direct_marketing: true, channels: {mail: {}, post: {}, push: {}}}
  tips: {bases: [consent], direct_marketing: true, channels: {mail: {}}}
`, onDay(20), []foldCase{
		{"a new form", mail, []event.Event{first, old, bounce, again, click(7, mail)},
			consent.ReasonConsent},
		{"the old form", mail, []event.Event{first, bounce, click(7, mail)}, consent.ReasonConsent},
		{"a form that it names", mail,
			[]event.Event{first, old, bounce, again, click(7, mail, stamped, ofForm(6))},
			consent.ReasonConsent},
		{"another purpose", tips, []event.Event{grantOn(1, tips), first, bounce, click(7, mail)},
			consent.ReasonConsent},
		{"bounces afterwards", mail,
			[]event.Event{first, click(7, mail), eventOn(event.Undeliverable, 8, mail)},
			consent.ReasonUndeliverable},
		{"a click before", mail, []event.Event{first, old, bounce}, consent.ReasonUndeliverable},
		{"nothing to confirm", mail, []event.Event{first, old, bounce, click(7, mail)},
			consent.ReasonUndeliverable},
		{"maybe the old click", mail,
			[]event.Event{first, old, bounce, again, click(7, mail, stamped)},
			consent.ReasonUndeliverable},
		{"a click of unknown time", mail, []event.Event{first, bounce, click(7, mail, undated)},
			consent.ReasonUndeliverable},
		{"no click", mail, []event.Event{first, bounce, click(7, mail, byWebForm)},
			consent.ReasonUndeliverable},
		{"post", card, []event.Event{grantOn(1, card), first, bounce, click(7, mail)},
			consent.ReasonUndeliverable},
		{"a click that confirms push", push,
			[]event.Event{grantOn(1, push), bounce, click(7, push)}, consent.ReasonUndeliverable},
	})
}

// TestInvalidConsentEndsItsForm records an invalid consent after valid consents, and checks which
// of them it invalidates.
func TestInvalidConsentEndsItsForm(t *testing.T) {
	const mail, tips = "newsletter/email", "tips/email"
	void := func(n int, permission, reference string) event.Event {
		e := eventOn(event.Granted, n, permission)
		e.Evidence = event.Evidence{
			Method: event.MethodBoughtList, Source: "dealer", Reference: reference,
		}
		return e
	}
	form := func(n int, reference string, change ...func(*event.Event)) event.Event {
		e := grantOn(n, mail, change...)
		e.Evidence.Reference = reference
		return e
	}
	const lists = "lists/4"
	click := withEvidence(eventOn(event.Confirmed, 2, mail), event.Evidence{Reference: "forms/1"})
	noSource := func(e *event.Event) { e.Evidence.Source = "" }
	checkFolds(t, `
purposes:
  newsletter: {bases: [consent], direct_marketing: true, channels: {email: {}}}
  tips: {bases: [consent, public_task], special_category: true, direct_marketing: false,
    article_9_grounds: {public_task: 'Art. 9(2)(i)'}, channels: {email: {}}}
`, onDay(20), []foldCase{
		{"another form", mail, []event.Event{form(1, "forms/1"), void(5, mail, lists)},
			consent.ReasonConsent},
		{"another form that is confirmed", mail,
			[]event.Event{form(1, "forms/1"), click, void(5, mail, lists)}, consent.ReasonConsent},
		{"the purpose", mail, []event.Event{form(1, "forms/1"), void(5, "newsletter", lists)},
			consent.ReasonConsent},
		{"everything", mail,
			[]event.Event{form(1, "forms/1"), withScope(void(5, mail, lists), event.Scope{})},
			consent.ReasonConsent},
		{"one of two forms", mail,
			[]event.Event{form(1, "forms/1"), form(2, "forms/2"), void(5, mail, "forms/2")},
			consent.ReasonConsent},
		{"the same form", mail, []event.Event{form(1, "forms/1"), click, void(5, mail, "forms/1")},
			consent.ReasonInvalidated},
		{"the same form, sent twice", mail,
			[]event.Event{form(1, "forms/1"), form(3, "forms/1"), click, void(5, mail, "forms/1")},
			consent.ReasonInvalidated},
		{"no reference", mail, []event.Event{form(1, "forms/1"), void(5, mail, "")},
			consent.ReasonInvalidated},
		{"a consent without proof", mail,
			[]event.Event{form(1, "forms/1", noSource), void(5, mail, lists)},
			consent.ReasonInvalidated},
		{"no other consent", mail, []event.Event{void(5, mail, lists)}, consent.ReasonInvalidated},
		{"withdrawn since", mail, []event.Event{
			form(1, "forms/1"), void(5, mail, lists), eventOn(event.Withdrawn, 7, mail),
		}, consent.ReasonWithdrawn},
		{"another basis stays closed", tips, []event.Event{grantOn(1, tips), void(5, tips, lists)},
			consent.ReasonSpecialCategory},
	})
}

// TestDormantUses records uses of dormant consents, and of consents that earlier uses have kept
// active.
func TestDormantUses(t *testing.T) {
	const mail, tips = "newsletter/email", "tips/email"
	w := newFixture(t, `
purposes:
  newsletter: {bases: [consent], direct_marketing: true, dormant_after: 10d, channels: {email: {}}}
  tips: {bases: [consent], direct_marketing: true, dormant_after: 10d, channels: {email: {}}}
  sample: {bases: [consent], direct_marketing: true, dormant_after: 10d, once: true, channels: {post: {}}}
`)
	use := func(n int, permissions ...string) event.Event {
		return eventOn(event.Used, n, permissions...)
	}
	for _, tt := range []foldCase{
		{"awake", mail, []event.Event{grantOn(1, mail), use(11, mail), use(21, mail)},
			consent.ReasonConsent},
		{"a day late", mail, []event.Event{grantOn(1, mail), use(12, mail), use(21, mail)},
			consent.ReasonDormant},
		{"recorded late", mail,
			[]event.Event{grantOn(1, mail), use(25, mail), use(10, mail), use(19, mail)},
			consent.ReasonConsent},
		{"beside another purpose that is dormant", mail,
			[]event.Event{grantOn(1, tips), grantOn(12, mail), use(20, tips, mail)},
			consent.ReasonConsent},
		{"beside another purpose that is awake", tips,
			[]event.Event{grantOn(1, tips), grantOn(12, mail), use(20, tips, mail)},
			consent.ReasonDormant},
		{"a new consent", mail, []event.Event{grantOn(1, mail), use(20, mail), grantOn(21, mail)},
			consent.ReasonConsent},
		{"the only use", "sample/post",
			[]event.Event{grantOn(1, "sample/post"), use(20, "sample/post")},
			consent.ReasonExpired},
	} {
		t.Run(tt.name, func(t *testing.T) {
			l := testLedger{c: w.c}
			for _, e := range tt.events {
				l.write(WithDormant(e, w.policy, l.record))
			}
			if len(l.history) != len(tt.events) {
				t.Errorf("got %d events in the ledger, want %d", len(l.history), len(tt.events))
			}
			if d := Decide(w.permission(t, tt.permission), l.record, Question{}, onDay(28)); d.Reason != tt.want {
				t.Errorf("Decide().Reason = %v, want %v", d.Reason, tt.want)
			}
		})
	}
}
