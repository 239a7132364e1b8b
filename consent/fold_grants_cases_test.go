package consent

import (
	"slices"
	"testing"
)

// foldCase holds a history and the expected decision reason for one permission.
type foldCase struct {
	name, permission string
	events           []Event
	want             Reason
}

// checkFolds checks the decision for each case at time now, with the events arriving in forward and
// in reverse order.
func checkFolds(t *testing.T, document string, now Time, tests []foldCase) {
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
	click := func(n int, permission string, change ...func(*Event)) Event {
		e := eventOn(Confirmed, n, permission)
		e.Evidence.Method = MethodEmail
		for _, c := range change {
			c(&e)
		}
		return e
	}
	stamped, undated := func(e *Event) { e.Stamped = true }, func(e *Event) { e.Undated = true }
	byWebForm := func(e *Event) { e.Evidence.Method = MethodWebForm }
	ofForm := func(n int) func(*Event) {
		return func(e *Event) { e.Evidence.Reference = proofOf(onDay(n)).Reference }
	}
	first, bounce := grantOn(1, mail), Event{Kind: Undeliverable, OccurredAt: onDay(5)}
	old, again := click(2, mail), grantOn(6, mail)
	checkFolds(t, `
channels: {mail: email}
purposes:
  newsletter: {bases: [consent], direct_marketing: true, channels: {mail: {}, post: {}, push: {}}}
  tips: {bases: [consent], direct_marketing: true, channels: {mail: {}}}
`, onDay(20), []foldCase{
		{"a new form", mail, []Event{first, old, bounce, again, click(7, mail)}, ReasonConsent},
		{"the old form", mail, []Event{first, bounce, click(7, mail)}, ReasonConsent},
		{"a form that it names", mail, []Event{first, old, bounce, again, click(7, mail, stamped, ofForm(6))},
			ReasonConsent},
		{"another purpose", tips, []Event{grantOn(1, tips), first, bounce, click(7, mail)}, ReasonConsent},
		{"bounces afterwards", mail, []Event{first, click(7, mail), eventOn(Undeliverable, 8, mail)},
			ReasonUndeliverable},
		{"a click before", mail, []Event{first, old, bounce}, ReasonUndeliverable},
		{"nothing to confirm", mail, []Event{first, old, bounce, click(7, mail)}, ReasonUndeliverable},
		{"maybe the old click", mail, []Event{first, old, bounce, again, click(7, mail, stamped)},
			ReasonUndeliverable},
		{"a click of unknown time", mail, []Event{first, bounce, click(7, mail, undated)},
			ReasonUndeliverable},
		{"no click", mail, []Event{first, bounce, click(7, mail, byWebForm)}, ReasonUndeliverable},
		{"post", card, []Event{grantOn(1, card), first, bounce, click(7, mail)}, ReasonUndeliverable},
		{"a click that confirms push", push, []Event{grantOn(1, push), bounce, click(7, push)},
			ReasonUndeliverable},
	})
}

// TestInvalidConsentEndsItsForm records an invalid consent after valid consents, and checks which
// of them it invalidates.
func TestInvalidConsentEndsItsForm(t *testing.T) {
	const mail, tips = "newsletter/email", "tips/email"
	void := func(n int, permission, reference string) Event {
		e := eventOn(Granted, n, permission)
		e.Evidence = Evidence{Method: MethodBoughtList, Source: "dealer", Reference: reference}
		return e
	}
	form := func(n int, reference string, change ...func(*Event)) Event {
		e := grantOn(n, mail, change...)
		e.Evidence.Reference = reference
		return e
	}
	click, lists := withEvidence(eventOn(Confirmed, 2, mail), Evidence{Reference: "forms/1"}), "lists/4"
	noSource := func(e *Event) { e.Evidence.Source = "" }
	checkFolds(t, `
purposes:
  newsletter: {bases: [consent], direct_marketing: true, channels: {email: {}}}
  tips: {bases: [consent, public_task], special_category: true, direct_marketing: false,
    article_9_grounds: {public_task: 'Art. 9(2)(i)'}, channels: {email: {}}}
`, onDay(20), []foldCase{
		{"another form", mail, []Event{form(1, "forms/1"), void(5, mail, lists)}, ReasonConsent},
		{"another form that is confirmed", mail, []Event{form(1, "forms/1"), click, void(5, mail, lists)},
			ReasonConsent},
		{"the purpose", mail, []Event{form(1, "forms/1"), void(5, "newsletter", lists)}, ReasonConsent},
		{"everything", mail, []Event{form(1, "forms/1"), withScope(void(5, mail, lists), Scope{})},
			ReasonConsent},
		{"one of two forms", mail,
			[]Event{form(1, "forms/1"), form(2, "forms/2"), void(5, mail, "forms/2")}, ReasonConsent},
		{"the same form", mail, []Event{form(1, "forms/1"), click, void(5, mail, "forms/1")},
			ReasonInvalidated},
		{"the same form, sent twice", mail,
			[]Event{form(1, "forms/1"), form(3, "forms/1"), click, void(5, mail, "forms/1")},
			ReasonInvalidated},
		{"no reference", mail, []Event{form(1, "forms/1"), void(5, mail, "")}, ReasonInvalidated},
		{"a consent without proof", mail, []Event{form(1, "forms/1", noSource), void(5, mail, lists)},
			ReasonInvalidated},
		{"no other consent", mail, []Event{void(5, mail, lists)}, ReasonInvalidated},
		{"withdrawn since", mail, []Event{form(1, "forms/1"), void(5, mail, lists), eventOn(Withdrawn, 7, mail)},
			ReasonWithdrawn},
		{"another basis stays closed", tips, []Event{grantOn(1, tips), void(5, tips, lists)},
			ReasonSpecialCategory},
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
	use := func(n int, permissions ...string) Event { return eventOn(Used, n, permissions...) }
	for _, tt := range []foldCase{
		{"awake", mail, []Event{grantOn(1, mail), use(11, mail), use(21, mail)}, ReasonConsent},
		{"a day late", mail, []Event{grantOn(1, mail), use(12, mail), use(21, mail)}, ReasonDormant},
		{"recorded late", mail, []Event{grantOn(1, mail), use(25, mail), use(10, mail), use(19, mail)},
			ReasonConsent},
		{"beside another purpose that is dormant", mail,
			[]Event{grantOn(1, tips), grantOn(12, mail), use(20, tips, mail)}, ReasonConsent},
		{"beside another purpose that is awake", tips,
			[]Event{grantOn(1, tips), grantOn(12, mail), use(20, tips, mail)}, ReasonDormant},
		{"a new consent", mail, []Event{grantOn(1, mail), use(20, mail), grantOn(21, mail)}, ReasonConsent},
		{"the only use", "sample/post", []Event{grantOn(1, "sample/post"), use(20, "sample/post")},
			ReasonExpired},
	} {
		t.Run(tt.name, func(t *testing.T) {
			l := testLedger{c: w.c}
			for _, e := range tt.events {
				l.write(e.WithDormant(w.policy, l.record))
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
