package store

import (
	"testing"

	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
)

// TestAllowsNothing writes event sequences in which the last event must not turn DENY into ALLOW.
func TestAllowsNothing(t *testing.T) {
	t.Parallel()
	const post, other = "catalogue/post", "offers/post"
	yes, no, austria := true, false, "AT"
	from := func(source string, e event.Event) KeyedEvent {
		e.Evidence.Source = source
		return KeyedEvent{nthKey(1), e}
	}
	set := func(a event.Attributes) event.Event {
		return event.Event{Kind: event.AttributesSet, Attributes: a}
	}
	of1970 := func(e event.Event) event.Event {
		e.OccurredAt = 1
		return e.WithPlausibleTime()
	}
	customer := from("desk", set(event.Attributes{Relationship: event.RelationshipCustomer}))
	objected, lifted := eventAt(event.Objected, 0, post), eventAt(event.ObjectionLifted, 0, post)
	ownOptOut := eventAt(event.Objected, firstStamp+4*second, post)
	ownOptOut.Evidence.Source = "crm"
	a, b := nthKey(1), nthKey(2)
	form := KeyedEvent{b, granted(0, "web")}
	for name, tt := range map[string]struct {
		permission string
		of         Key
		events     [][]KeyedEvent
	}{
		"lifted at an impossible time": {post, a, [][]KeyedEvent{
			{customer}, {from("desk", objected)}, {from("crm", of1970(lifted))},
		}},
		"taken off the list at an impossible time": {post, a, [][]KeyedEvent{
			{customer}, {from("desk", eventAt(event.Suppressed, 0))},
			{from("crm", of1970(eventAt(event.Unsuppressed, 0)))},
		}},
		"unrestricted at an impossible time": {post, a, [][]KeyedEvent{
			{customer}, {from("desk", eventAt(event.Restricted, 0))},
			{from("crm", of1970(eventAt(event.Unrestricted, 0)))},
		}},
		"lifted again, names in another order": {post, a, [][]KeyedEvent{
			{customer}, {from("crm", eventAt(event.ObjectionLifted, 0, post, other))},
			{from("desk", objected)}, {from("crm", eventAt(event.ObjectionLifted, 0, other, post))},
		}},
		"lifted again, one of two names": {post, a, [][]KeyedEvent{
			{customer}, {from("crm", eventAt(event.ObjectionLifted, 0, post, other))},
			{from("desk", objected)}, {from("crm", lifted)},
		}},
		"lifted again, with one more name": {post, a, [][]KeyedEvent{
			{customer}, {from("crm", lifted)}, {from("desk", objected)},
			{from("crm", eventAt(event.ObjectionLifted, 0, other, post))},
		}},
		"lifted again, after a retracted no": {post, a, [][]KeyedEvent{
			{customer}, {from("crm", lifted)}, {from("crm", ownOptOut)},
			{{a, retractionOf(0, ownOptOut)}},
			{from("desk", objected)}, {from("crm", lifted)},
		}},
		"a customer again, after a retracted end": {post, a, [][]KeyedEvent{
			{from("crm", customer.Event)},
			{from("crm", set(event.Attributes{Relationship: event.RelationshipFormerCustomer}))},
			{from("desk", set(event.Attributes{Relationship: event.RelationshipFormerCustomer}))},
			{from("desk", set(event.Attributes{Relationship: event.RelationshipNone}))},
			{from("desk", set(event.Attributes{Relationship: event.RelationshipFormerCustomer}))},
		}},
		"no business again": {post, a, [][]KeyedEvent{
			{from("crm", set(event.Attributes{
				Relationship: event.RelationshipCustomer, Country: &austria, Business: &no,
			}))},
			{from("desk", set(event.Attributes{Business: &yes}))},
			{from("crm", set(event.Attributes{Business: &no}))},
		}},
		"a replayed form, and the end of the link": {"web", b, [][]KeyedEvent{
			{{a, form.Event}}, linkEvents(0, a, b), {{a, eventAt(event.Withdrawn, 0, "web")}},
			{form}, {{b, eventAt(event.Unlinked, 0)}},
		}},
		"a replayed form after the end of the link": {"web", b, [][]KeyedEvent{
			{{a, form.Event}}, linkEvents(0, a, b), {{a, eventAt(event.Withdrawn, 0, "web")}},
			{{b, eventAt(event.Unlinked, 0)}}, {form},
		}},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFeeder(t, openStore(t, Options{}))
			if r := f.apply(Command{Policy: &PolicyCommand{
				Tenant: testTenant, RequestID: f.id(), Document: []byte(openedPolicy),
			}})[0]; r.Err != nil {
				t.Fatal(r.Err)
			}
			allowed := false
			for i, events := range tt.events {
				c := f.command(Key{})
				c.Write.Events = append([]KeyedEvent{}, events...)
				if r := f.apply(c)[0]; r.Err != nil {
					t.Fatal(r.Err)
				}
				p := f.store.Head().Tenants[testTenant].Policy.Permission(tt.permission)
				d := rules.Decide(p, f.record(tt.of), rules.Question{}, f.stamp+second)
				if i == len(tt.events)-1 && d.Allowed && !allowed {
					t.Errorf("Decide() after the last event = %+v, want DENY", d)
				}
				allowed = d.Allowed
			}
		})
	}
	t.Run("a child's birth date again, after it was cleared", func(t *testing.T) {
		f := newFeeder(t, openStore(t, Options{}))
		f.putRestored(0)
		child := event.Date{Year: 2020, Month: 1, Day: 1}
		for _, e := range []KeyedEvent{
			from("crm", set(event.Attributes{BirthDate: &child})),
			from("desk", set(event.Attributes{BirthDate: &event.Date{}})),
			from("crm", set(event.Attributes{BirthDate: &child})),
		} {
			f.newest(e.Event)
		}
		if got := f.record(a).BirthDate(); got != child {
			t.Errorf("BirthDate() = %+v, want %+v", got, child)
		}
	})
}

const openedPolicy = `
marketing_without_consent:
  default: DE
  by_country:
    DE: {post: {consumers: legitimate_interest, businesses: legitimate_interest, source: Art. 6 GDPR}}
    AT: {post: {consumers: legitimate_interest, source: Art. 6 GDPR}}
purposes:
  catalogue:
    direct_marketing: true
    bases: [legitimate_interest]
    relationships: [customer]
    assessment: LIA-1
    notice_at_collection: true
    channels: {post: {}}
  offers: {direct_marketing: true, bases: [consent], channels: {post: {}}}
  web: {direct_marketing: false, bases: [consent]}
`
