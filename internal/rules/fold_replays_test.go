package rules

import (
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules/event"
)

// TestReplayedEvents folds histories in which one event is replayed without its date. The replay
// must never result in an ALLOW.
func TestReplayedEvents(t *testing.T) {
	w := newFixture(t, `
format: 1
purposes:
  newsletter:
    direct_marketing: true
    channels: {email: {bases: [consent, existing_customer]}}
  tips:
    direct_marketing: true
    channels: {post: {bases: [legitimate_interest], assessment: a, notice_at_collection: true, relationships: [customer]}}
`)
	const mail, post = "newsletter/email", "tips/post"
	stamped := func(e event.Event) event.Event {
		e.Stamped = true
		return e
	}
	oldForm := func(e *event.Event) { e.Evidence = proof }
	endsOn := func(n int) func(*event.Event) {
		return func(e *event.Event) { e.Terms.ExpiresAt = onDay(n) }
	}
	startsOn := func(n int) func(*event.Event) {
		return func(e *event.Event) { e.Terms.ValidFrom = onDay(n) }
	}
	lift := withEvidence(liftOn(2), event.Evidence{Reference: "calls/1"})
	again := lift
	again.OccurredAt = onDay(4)
	child := attributesOn(4, born(2014, 5, 4))
	authorised := attributesOn(6, event.Attributes{GuardianAuthorised: &isTrue})
	newForm := grantOn(5, mail)
	newForm.Evidence.Reference = "forms/2"
	sameDay := soldOn(80, 3)
	sameDay.OccurredAt++
	tests := []struct {
		name, permission string
		events           []event.Event
		want             consent.Reason
	}{
		{"a consent with a later end", mail,
			[]event.Event{
				grantOn(1, mail, oldForm, endsOn(5)),
				stamped(grantOn(6, mail, oldForm, endsOn(90))),
			}, consent.ReasonExpired},
		{"a consent with an earlier start", mail,
			[]event.Event{grantOn(1, mail, oldForm, startsOn(50)),
				stamped(grantOn(6, mail, oldForm, startsOn(2)))},
			consent.ReasonNotYetValid},
		{"the end of an objection", post,
			[]event.Event{attributesOn(0, customer), objectionOn(1, event.ObjectionMarketing), lift,
				objectionOn(3, event.ObjectionMarketing), stamped(again)},
			consent.ReasonObjectedMarketing},
		{"an authorisation, after an erasure", mail,
			[]event.Event{globalEvent(onDay(3), event.Erased), child, newForm, stamped(authorised)},
			consent.ReasonMinorNoGuardian},
		{"a sale to come, after an erasure", post,
			[]event.Event{
				globalEvent(onDay(3), event.Erased), attributesOn(4, customer), stamped(sameDay),
			}, consent.ReasonErased},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			d := Decide(w.permission(t, tt.permission), FoldHistory(tt.events, w.c), similar, onDay(10))
			if d.Allowed || d.Reason != tt.want {
				t.Errorf("Decide() = %v, want DENY with reason %v", d, tt.want)
			}
		})
	}
}

// TestRetractedRetractionSurvives retracts a withdrawal by mistake and then retracts that
// retraction. The reinstated withdrawal must survive a restore.
func TestRetractedRetractionSurvives(t *testing.T) {
	withdrawal := eventOn(event.Withdrawn, 1)
	retract := func(n int, e event.Event) event.Event {
		return event.Event{
			Kind: event.Retracted, OccurredAt: onDay(n), Retraction: event.Retraction{Of: e.ID()},
		}
	}
	mistake := retract(2, withdrawal)
	list := Survivors([]event.Event{withdrawal, mistake, retract(3, mistake)}, nil)
	if len(list) != 2 || list[0].Of != 0 || list[1].Of != 2 {
		t.Errorf("Survivors() = %+v, want the withdrawal and the second retraction", list)
	}
}

// TestForms replays consent forms with different evidence and terms. A form is identified only by
// the person, the permission and the reference.
func TestForms(t *testing.T) {
	w := newFixture(t, `
format: 1
notice: {current: 2, min_material: 2}
purposes:
  news: {direct_marketing: true, bases: [consent], expires_after: 20d, channels: {email: }}
  offers: {direct_marketing: true, bases: [consent], channels: {email: }}
  any: {direct_marketing: true, bases: [consent], proof_required: false, channels: {email: }}
  health: {direct_marketing: true, bases: [consent], special_category: true, channels: {email: }}
  strict: {direct_marketing: true, bases: [consent], double_opt_in: true, channels: {email: }}
  named: {direct_marketing: true, bases: [consent], double_opt_in: true, confirm_by_reference: true, channels: {email: }}
  back: {direct_marketing: true, bases: [consent], once: true, expires_after: 20d, channels: {email: }}
`)
	const undated = 0
	// event returns an event for the given day and form. Undated events come from the CRM.
	ev := func(kind event.Kind, day int, form string, change ...func(*event.Event)) event.Event {
		e := eventOn(kind, day)
		e.Evidence = event.Evidence{
			Method: event.MethodWebForm, Source: "shop", Reference: form, NoticeVersion: 2,
		}
		if day == undated {
			e.OccurredAt, e.Stamped = onDay(25), true
			e.Evidence.Method, e.Evidence.Source = event.MethodApp, "crm"
		}
		if kind == event.Confirmed {
			e.Evidence.Method = event.MethodEmail
		}
		for _, c := range change {
			c(&e)
		}
		return e
	}
	grant := func(day int, form string, change ...func(*event.Event)) event.Event {
		return ev(event.Granted, day, form, change...)
	}
	oldNotice := func(e *event.Event) { e.Evidence.NoticeVersion = 1 }
	until := func(day int) func(*event.Event) { return until(onDay(day)) }
	no, mistake := eventOn(event.Withdrawn, 8), grant(5, "f")
	tests := []struct {
		name, permission string
		events           []event.Event
		want             consent.Reason
	}{
		{"by another system, after a no", "offers",
			[]event.Event{grant(5, "f"), no, grant(undated, "f")}, consent.ReasonWithdrawn},
		{"a new form after a no", "offers", []event.Event{grant(5, "f"), no, grant(undated, "g")},
			consent.ReasonConsent},
		{"the first arrives last", "offers", []event.Event{no, grant(undated, "f"), grant(5, "f")},
			consent.ReasonWithdrawn},
		{"pre-ticked at first", "offers",
			[]event.Event{grant(5, "f", preTicked), grant(undated, "f")},
			consent.ReasonInvalidated},
		{"proven later", "offers", []event.Event{grant(4, ""), ev(event.EvidenceAdded, 5, "f"), no,
			grant(undated, "f")}, consent.ReasonWithdrawn},
		{"retracted", "offers", []event.Event{mistake, grant(undated, "f"),
			{
				Kind: event.Retracted, OccurredAt: onDay(6),
				Retraction: event.Retraction{Of: mistake.ID()},
			}},
			consent.ReasonNoConsent},
		{"under a new notice", "offers",
			[]event.Event{grant(5, "f", oldNotice), grant(undated, "f")},
			consent.ReasonNoticeOutdated},
		{"with a date, under a new notice", "offers",
			[]event.Event{grant(5, "f", oldNotice), grant(9, "f")}, consent.ReasonConsent},
		{"now explicit", "health", []event.Event{grant(5, "f"), grant(undated, "f", explicit)},
			consent.ReasonSpecialCategory},
		{"after its end", "offers", []event.Event{grant(5, "f", until(9)), grant(undated, "f")},
			consent.ReasonExpired},
		{"with its date, without its end", "offers",
			[]event.Event{grant(5, "f", until(9)), grant(5, "f")}, consent.ReasonExpired},
		{"with another date, without its end", "offers",
			[]event.Event{grant(5, "f", until(9)), grant(6, "f")}, consent.ReasonExpired},
		{"with another date, after the policy's term", "news",
			[]event.Event{grant(1, "f"), grant(15, "f")}, consent.ReasonConsent},
		{"with a date after a no", "news", []event.Event{grant(1, "f"), no, grant(15, "f")},
			consent.ReasonConsent},
		{"with a date after a no, and an end before", "news",
			[]event.Event{grant(1, "f", until(20)), no, grant(15, "f")}, consent.ReasonExpired},
		{"without a reference", "any", []event.Event{grant(5, "f"), no, grant(undated, "")},
			consent.ReasonWithdrawn},
		{"without a reference, and never before", "any", []event.Event{no, grant(undated, "")},
			consent.ReasonWithdrawn},
		{"without a reference, after its end", "any",
			[]event.Event{grant(5, "", until(9)), grant(undated, "")}, consent.ReasonExpired},

		{"another form is confirmed", "strict", []event.Event{grant(5, "f"), grant(6, "g"),
			ev(event.Confirmed, 7, "g"), grant(8, "h", until(9))}, consent.ReasonConsent},
		{"the old form is confirmed again", "strict",
			[]event.Event{grant(5, "f"), ev(event.Confirmed, 6, "f"), no,
				grant(9, "g"), ev(event.Confirmed, undated, "f")}, consent.ReasonUnconfirmed},
		{"a form is confirmed before it", "strict",
			[]event.Event{grant(5, "f"), ev(event.Confirmed, 6, "g"),
				grant(7, "g")}, consent.ReasonUnconfirmed},
		{"the first of five forms is confirmed", "strict",
			[]event.Event{grant(5, "f"), grant(6, "g"),
				grant(7, "h"), grant(8, "i"), grant(9, "j"), ev(event.Confirmed, 10, "f")},
			consent.ReasonConsent},
		{"by a reference of its own", "strict",
			[]event.Event{grant(5, "f"), ev(event.Confirmed, 6, "mails/7")}, consent.ReasonConsent},
		{"without a reference, after a no", "strict",
			[]event.Event{grant(5, "f"), no, grant(9, "g"),
				ev(event.Confirmed, undated, "")}, consent.ReasonUnconfirmed},
		{"which the policy refuses", "named", []event.Event{grant(5, "f"), no, grant(9, "g"),
			ev(event.Confirmed, undated, "")}, consent.ReasonUnconfirmed},
		{"which has a date", "named", []event.Event{grant(5, "f"), no, grant(9, "g"),
			ev(event.Confirmed, 10, "")}, consent.ReasonConsent},
		{"and is followed by one with a reference", "named",
			[]event.Event{grant(5, "f"), no, grant(9, "g"),
				ev(event.Confirmed, undated, ""), ev(event.Confirmed, 26, "g")},
			consent.ReasonConsent},
		{"which can be about one form alone", "named", []event.Event{grant(5, "f"),
			ev(event.Confirmed, undated, "")}, consent.ReasonConsent},
		{"a stranger's form has an end, before the click", "strict", []event.Event{grant(5, "f"),
			grant(6, "g", until(9)), ev(event.Confirmed, 7, "f")}, consent.ReasonConsent},
		{"her second form has an end", "strict",
			[]event.Event{grant(5, "f"), grant(6, "g", until(9)),
				ev(event.Confirmed, 7, "f"), ev(event.Confirmed, 8, "g")}, consent.ReasonExpired},

		{"one of two is used", "back",
			[]event.Event{grant(10, "f"), grant(11, "g"), ev(event.Used, 12, "")},
			consent.ReasonConsent},
		{"both are used", "back",
			[]event.Event{grant(10, "f"), grant(11, "g"), ev(event.Used, 12, ""),
				ev(event.Used, 13, "")}, consent.ReasonExpired},
		{"the second is used twice", "back",
			[]event.Event{grant(10, "f"), grant(11, "g"), ev(event.Used, 12, "g"),
				ev(event.Used, 13, "g")}, consent.ReasonConsent},
		{"the first had expired before the use", "back",
			[]event.Event{grant(1, "f"), grant(22, "g"),
				ev(event.Used, 23, "")}, consent.ReasonExpired},
		{"the first has expired since", "back", []event.Event{grant(7, "f"), grant(22, "g"),
			ev(event.Used, 23, "")}, consent.ReasonConsent},
		{"the form that is left has expired", "back", []event.Event{grant(7, "f"), grant(22, "g"),
			ev(event.Used, 23, "g")}, consent.ReasonExpired},
		{"a form without proof begins after the use", "back",
			[]event.Event{grant(10, "f"), ev(event.Used, 12, ""),
				grant(13, "", startingAt(onDay(26)))}, consent.ReasonExpired},
		{"a list has an older one", "back", []event.Event{grant(10, "f"), ev(event.Used, 12, ""),
			grant(9, "g", func(e *event.Event) { e.Undated = true })}, consent.ReasonExpired},
		{"four forms without proof after one that begins later", "offers",
			[]event.Event{grant(5, "f"),
				ev(event.Confirmed, 6, "f"), grant(7, "", startingAt(onDay(29))), grant(8, ""),
				grant(9, ""), grant(10, "")}, consent.ReasonNotYetValid},
		{"the used form is replayed", "back", []event.Event{grant(10, "f"), ev(event.Used, 12, ""),
			grant(undated, "f")}, consent.ReasonExpired},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			l := testLedger{c: w.c}
			for _, e := range tt.events {
				if e.Kind != event.Withdrawn && e.Kind != event.Retracted {
					e.Scope.Permissions = []string{tt.permission + "/email"}
				}
				if e.Kind == event.Retracted {
					e.Retraction.Of = l.history[0].ID()
				}
				l.write(e)
			}
			d := Decide(w.permission(t, tt.permission+"/email"), l.record, Question{}, onDay(28))
			if d.Reason != tt.want {
				t.Errorf("Decide() = %v, want reason %v", d, tt.want)
			}
			if err := l.record.Validate(); err != nil {
				t.Error(err)
			}
		})
	}
}
