package people

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/event"
	"github.com/consentd/consentd/internal/test/testrapid"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"pgregory.net/rapid"
)

// explainOne returns the explanation of a permission.
func (tenant testTenant) explainOne(
	t fataler, id, permission string, signals *consentv1.Signals,
) (x *consentv1.Explanation, policyVersion int64) {
	reply, err := tenant.Client.Explain(context.Background(), &consentv1.ExplainRequest{
		Subject: id, Permissions: []string{permission}, Signals: signals,
		Consistency: tenant.Consistency,
	})
	if err != nil {
		t.Fatalf("Explain(%s, %s): %v", id, permission, err)
	}
	return reply.GetExplanations()[0], reply.GetPolicyVersion()
}

// TestDecidedBy checks that Explain returns the events that determined each decision.
func TestDecidedBy(t *testing.T) {
	f := newFixture(t)
	const news, web, ads = "newsletter/email", "recommendations/web", "ads/web"
	tenant := f.tenant(t, `
purposes:
  newsletter: {direct_marketing: true, double_opt_in: true, bases: [consent], channels: {email: }}
  recommendations: {bases: [consent], channels: {web: }}
  ads: {direct_marketing: true, gpc: objection, bases: [consent], channels: {web: }}
  post: {direct_marketing: true, channels: {post: {bases: [legitimate_interest], assessment: LIA-1,
    notice_at_collection: true}}}`)
	const granted = consentv1.EventKind_EVENT_KIND_GRANTED
	proven := func(e *consentv1.Event, reference string) *consentv1.Event {
		e.Evidence = &consentv1.Evidence{
			Method: consentv1.Method_METHOD_WEB_FORM, Source: "checkout", Reference: reference,
		}
		return e
	}
	born := func(day int, date string) *consentv1.Event {
		e := eventOn("", consentv1.EventKind_EVENT_KIND_ATTRIBUTES_SET, day)
		e.Attributes = &consentv1.Attributes{BirthDate: &date}
		return e
	}
	var used []*consentv1.Event
	for day := range 600 {
		used = append(used, eventOn("", consentv1.EventKind_EVENT_KIND_USED, day%200, web))
		used[day].OccurredAt.Nanos = int32(day) * 1e6
	}
	for _, tt := range []struct {
		name, permission string
		events           []*consentv1.Event
		signals          *consentv1.Signals
		want             string
	}{
		{"an objection after a consent", news, []*consentv1.Event{
			proven(eventOn("", granted, 1, news), "f/1"),
			eventOn("", consentv1.EventKind_EVENT_KIND_OBJECTED, 5),
		}, nil, "OBJECTED 5"},
		{"the later of two objections", news, []*consentv1.Event{
			eventOn("", consentv1.EventKind_EVENT_KIND_OBJECTED, 5),
			eventOn("", consentv1.EventKind_EVENT_KIND_OBJECTED, 6),
		}, nil, "OBJECTED 6"},
		{"a birth date", "post/post", []*consentv1.Event{
			eventOn("", granted, 1, web), born(2, "2015-01-01"),
		}, nil, "ATTRIBUTES_SET 2"},
		{"a birth date that was corrected", "post/post", []*consentv1.Event{
			born(2, "1980-01-01"), born(3, "2015-01-01"),
		}, nil, "ATTRIBUTES_SET 3"},
		{"a consent with its confirmation and proof", news, []*consentv1.Event{
			eventOn("", consentv1.EventKind_EVENT_KIND_REQUESTED, 0, news),
			eventOn("", granted, 1, news),
			proven(eventOn("", consentv1.EventKind_EVENT_KIND_CONFIRMED, 2, news), "c/1"),
			proven(eventOn("", consentv1.EventKind_EVENT_KIND_EVIDENCE_ADDED, 3, news), "f/1"),
			eventOn("", granted, 4, web),
		}, nil, "GRANTED 1, CONFIRMED 2, EVIDENCE_ADDED 3"},
		{"a consent with more proof than it needs", web, []*consentv1.Event{
			proven(eventOn("", granted, 1, web), "f/1"),
			proven(eventOn("", consentv1.EventKind_EVENT_KIND_EVIDENCE_ADDED, 2, web), "f/2"),
			proven(eventOn("", consentv1.EventKind_EVENT_KIND_EVIDENCE_ADDED, 3, ads), "f/3"),
		}, nil, "GRANTED 1, EVIDENCE_ADDED 2"},
		{"a signal", ads, []*consentv1.Event{proven(eventOn("", granted, 1, ads), "f/1")},
			&consentv1.Signals{Gpc: true}, ""},
		{"nothing", news, []*consentv1.Event{eventOn("", granted, 1, web)}, nil, ""},
		{"a long history", web, append(used, proven(eventOn("", granted, 7, web), "f/1")), nil,
			"GRANTED 7"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			id := strings.ReplaceAll(tt.name, " ", "-") + "@example.com"
			for part := range slices.Chunk(tt.events, 50) {
				for _, e := range part {
					e.Subject = id
				}
				tenant.write(t, part...)
			}
			x, _ := tenant.explainOne(t, id, tt.permission, tt.signals)
			if got := dated(x.GetDecidedBy()); got != tt.want {
				t.Errorf("DecidedBy for reason %s = %q, want %q",
					x.GetAnswer().GetReason(), got, tt.want)
			}
		})
	}
	t.Run("a linked id", func(t *testing.T) {
		link := eventOn("a@example.com", consentv1.EventKind_EVENT_KIND_LINKED, 1)
		link.Linked = []string{"b@example.com"}
		tenant.write(t, link, eventOn("a@example.com", granted, 1, news),
			eventOn("b@example.com", consentv1.EventKind_EVENT_KIND_OBJECTED, 2))
		x, _ := tenant.explainOne(t, "a@example.com", news, nil)
		if got := dated(x.GetDecidedBy()); got != "OBJECTED 2" ||
			x.GetDecidedBy()[0].GetPseudonym() == "" {
			t.Errorf("DecidedBy for reason %s = %v, want the linked id's objection with a "+
				"pseudonym", x.GetAnswer().GetReason(), x.GetDecidedBy())
		}
	})
}

// dated formats events as "KIND DAY", where DAY is the offset used by onDay.
func dated(events []*consentv1.PersonEvent) string {
	var texts []string
	for _, e := range events {
		day := e.GetEvent().GetOccurredAt().AsTime().Sub(onDay(0).AsTime()).Hours() / 24
		kind := strings.TrimPrefix(e.GetEvent().GetKind().String(), "EVENT_KIND_")
		texts = append(texts, fmt.Sprint(kind, " ", int(day)))
	}
	return strings.Join(texts, ", ")
}

// TestDecidedByProperty checks that the events in DecidedBy are sufficient to reproduce the
// decision, and that each of them is necessary, except for Confirmed and EvidenceAdded events. It
// uses random histories of people without linked ids.
func TestDecidedByProperty(t *testing.T) {
	f, found := newFixture(t), 0
	testrapid.Check(t, func(t *rapid.T) {
		tenant := f.tenant(t, drawPolicy(t))
		h := histories{tenant: tenant}
		for range rapid.IntRange(1, 8).Draw(t, "writes") {
			h.write(t)
		}
		for n := range peopleDrawn / 2 { // the second half may have linked ids
			for _, permission := range drawnPermissions {
				x, version := tenant.explainOne(t, id(n, 0), permission, nil)
				policy, err := tenant.policyOf(context.Background(), version)
				if err != nil {
					t.Fatalf("policyOf(%d): %v", version, err)
				}
				decided := make([]event.Event, len(x.GetDecidedBy()))
				for i, e := range x.GetDecidedBy() {
					decided[i] = EventOf(e.GetEvent())
				}
				c := foldContext(policy.names, decided)
				p := policy.WithNames(policy.names, c.Names).Permission(permission)
				explain := func(events []event.Event) (reason consent.Reason, why string) {
					by := rules.Explain(p, rules.FoldHistory(events, c), rules.Question{},
						consent.TimeOf(time.Now()))
					for _, failed := range by.Failed {
						if failed.Reason == by.Decision.Reason && failed.Basis == by.Decision.Basis {
							why = failed.Summary
						}
					}
					return by.Decision.Reason, fmt.Sprint(by.Decision.Reason, by.Decision.Basis, why)
				}
				reason, all := explain(decided)
				if want := consent.Reason(x.GetAnswer().GetReason()); len(decided) > 0 && reason != want {
					t.Fatalf("%s: reason from only the DecidedBy events (%s) = %s, want %s; "+
						"history:\n%v",
						permission, dated(x.GetDecidedBy()), reason, want, h.written[n])
				}
				for i, e := range decided {
					_, without := explain(slices.Concat(decided[:i], decided[i+1:]))
					isProof := e.Kind == event.Confirmed || e.Kind == event.EvidenceAdded
					if without == all && !isProof {
						t.Fatalf("%s: decision %s is unchanged without event %s, want every event "+
							"in DecidedBy (%s) except Confirmed and EvidenceAdded to be necessary",
							permission, all, e.Kind, dated(x.GetDecidedBy()))
					}
				}
				found += len(decided)
			}
		}
	})
	if found == 0 {
		t.Error("DecidedBy was always empty, want at least one event")
	}
}

// The CRM lifts an objection under Anna's address. She then objects under a cookie id, and the CRM
// lifts the objection again under her customer number. The second event from the CRM is a replay,
// so her objection still applies.
func TestDecidedByOptOutDespiteReplayedLift(t *testing.T) {
	tenant := newFixture(t).tenant(t, `
purposes:
  games: {bases: [legitimate_interest], assessment: LIA-1, notice_at_collection: true}`)
	write := func(subject string, kind consentv1.EventKind, proof string) {
		e := eventOn(subject, kind, 0, "games")
		e.OccurredAt, e.Evidence = nil, &consentv1.Evidence{Reference: proof}
		tenant.write(t, e)
	}
	write("address", consentv1.EventKind_EVENT_KIND_OBJECTION_LIFTED, "tickets/1")
	write("cookie", consentv1.EventKind_EVENT_KIND_OBJECTED, "forms/1")
	write("customer", consentv1.EventKind_EVENT_KIND_OBJECTION_LIFTED, "tickets/1")

	reply, err := tenant.Client.Explain(t.Context(), &consentv1.ExplainRequest{
		Subject: "customer", AlsoKnownAs: []string{"address", "cookie"},
		Permissions: []string{"games"}, Consistency: tenant.Consistency,
	})
	if err != nil {
		t.Fatal(err)
	}

	x := reply.GetExplanations()[0]
	isObjection := func(e *consentv1.PersonEvent) bool {
		return e.GetEvent().GetSubject() == "cookie"
	}
	if x.GetAnswer().GetAllowed() || !slices.ContainsFunc(x.GetDecidedBy(), isObjection) {
		t.Errorf("Explain() = %v, decided by %v, want DENY decided by the cookie id's objection",
			x.GetAnswer(), x.GetDecidedBy())
	}
}
