package server

import (
	"testing"
	"time"

	"github.com/consentd/consentd/internal/test/testlong"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// These tests need a real store, which replaces renewed opt-outs and filters histories.

const bannerPolicy = `
tcf: {vendor: 755, consent: [1, 3, 4]}
purposes:
  ads: {profiling_for_marketing: true, gpc: objection, bases: [consent], tcf: [1, 3, 4]}
`

// banner wraps a replica of a test cluster that uses bannerPolicy.
type banner struct {
	*replica
	t *testing.T
}

func (b banner) signal(
	subject string, signals *consentv1.Signals, at time.Time,
) *consentv1.RecordSignalResponse {
	b.t.Helper()
	request := &consentv1.RecordSignalRequest{Subject: subject, Signals: signals}
	if !at.IsZero() {
		request.OccurredAt = timestamppb.New(at)
	}

	// Wait after the call, so that the next event gets a later millisecond timestamp.
	reply := must[*consentv1.RecordSignalResponse](b.t)(b.records.RecordSignal(background(b.t), request))
	b.waitPast(reply.GetStamp())
	return reply
}

func (b banner) send(e *consentv1.Event) *consentv1.WriteEventsResponse {
	b.t.Helper()
	reply := b.write(b.t, e)
	b.waitPast(reply.GetStamp())
	return reply
}

func (b banner) waitPast(stamp *timestamppb.Timestamp) {
	time.Sleep(time.Until(stamp.AsTime().Add(3 * time.Millisecond)))
}

func (b banner) allows(subject string, also ...string) bool {
	b.t.Helper()
	reply := must[*consentv1.CheckResponse](b.t)(b.permissions.Check(background(b.t),
		&consentv1.CheckRequest{Subject: subject, AlsoKnownAs: also, Permissions: []string{"ads"}}))
	return reply.GetResults()[0].GetAnswer().GetAllowed()
}

func (b banner) historyLength(subject string) int {
	b.t.Helper()
	return len(must[*consentv1.ListEventsResponse](b.t)(b.records.ListEvents(background(b.t),
		&consentv1.ListEventsRequest{Subject: subject})).GetEvents())
}

func stringOf(text string, day time.Time) *consentv1.Signals {
	return &consentv1.Signals{TcString: onDay(text, day)}
}

func occurred(e *consentv1.Event, at time.Time) *consentv1.Event {
	e.OccurredAt = timestamppb.New(at)
	return e
}

func TestReplayedSignals(t *testing.T) {
	testlong.Skip(t)
	leader, _ := startCluster(t)
	must[*consentv1.PutPolicyResponse](t)(leader.policies.PutPolicy(background(t),
		&consentv1.PutPolicyRequest{Document: bannerPolicy}))

	// Use a consent string dated tomorrow. It is valid, and its date can't pass during the test.
	var never time.Time
	tomorrow := time.Now().UTC().Truncate(24*time.Hour).AddDate(0, 0, 1)
	withdrawal := func(subject string) *consentv1.Event {
		return eventOf(subject, consentv1.EventKind_EVENT_KIND_WITHDRAWN, "ads")
	}
	erasure := func(subject string, at time.Time) *consentv1.Event {
		return occurred(eventOf(subject, consentv1.EventKind_EVENT_KIND_ERASED), at)
	}

	optOuts := map[string]*consentv1.Signals{"refusal": stringOf(refused, tomorrow), "gpc": {Gpc: true}}
	for name, optOut := range optOuts {
		t.Run("a second "+name+" ends the consent of an alias", func(t *testing.T) {
			b, cookie, customer := banner{leader, t}, "cookie-"+name, "customer-"+name
			b.signal(cookie, optOut, never)
			first := b.historyLength(cookie)
			b.signal(cookie, optOut, never)

			b.send(occurred(grant(customer, "ads"), time.Now()))
			if !b.allows(customer, cookie) {
				t.Fatal("Check() after a newer consent = DENY, want ALLOW")
			}

			for range 10 {
				b.send(occurred(grant(customer, "ads"), time.Now()))
				reply := b.signal(cookie, optOut, never)
				if got := reply.GetRecorded()[0].GetEffect(); got != consentv1.Effect_EFFECT_UNCHANGED {
					t.Errorf("effect of a renewed opt-out = %v, want EFFECT_UNCHANGED", got)
				}
			}
			if b.allows(customer, cookie) {
				t.Error("Check() after a renewed opt-out = ALLOW, want DENY")
			}
			if got := b.historyLength(cookie); got != 2*first {
				t.Errorf("history length = %d, want %d (only the first and the latest signal)",
					got, 2*first)
			}
		})
	}

	t.Run("a replay with a later time undoes no withdrawal", func(t *testing.T) {
		b := banner{leader, t}
		b.signal("ben", stringOf(agreed, tomorrow), never)
		b.send(withdrawal("ben"))
		b.signal("ben", stringOf(agreed, tomorrow), time.Now())
		if b.allows("ben") {
			t.Error("Check() after a withdrawal and a replayed consent = ALLOW, want DENY")
		}
	})

	t.Run("nor does a replay under a linked id", func(t *testing.T) {
		b := banner{leader, t}
		click := agreedAt.Truncate(24 * time.Hour).Add(9 * time.Hour)
		b.signal("device", stringOf(agreed, agreedAt), click)
		b.send(occurred(withdrawal("device"), click.Add(time.Hour)))
		link := eventOf("dora", consentv1.EventKind_EVENT_KIND_LINKED)
		link.Linked = []string{"device"}
		b.send(link)

		b.signal("dora", stringOf(agreed, agreedAt), click.Add(2*time.Hour))
		if b.allows("dora") {
			t.Error("Check() after a withdrawal and a replay under a linked id = ALLOW, want DENY")
		}
	})

	for _, tt := range []struct {
		name   string
		before []*consentv1.Event
		want   bool
	}{
		{"later", []*consentv1.Event{erasure("later", agreedAt.Add(-time.Hour))}, true},
		{"same-day", []*consentv1.Event{erasure("same-day", agreedAt.Add(time.Hour))}, false},
		{"withdrawn", []*consentv1.Event{
			occurred(withdrawal("withdrawn"), agreedAt.Add(-2*time.Hour)),
			erasure("withdrawn", agreedAt.Add(-time.Hour)),
		}, false},
	} {
		t.Run("a string after an erasure: "+tt.name, func(t *testing.T) {
			b := banner{leader, t}
			b.write(t, tt.before...)
			b.signal(tt.name, stringOf(agreed, agreedAt), never)
			if got := b.allows(tt.name); got != tt.want {
				t.Errorf("allows(%q) = %t, want %t", tt.name, got, tt.want)
			}
		})
	}

	// Release 0.4.0 stored a string's consent without an expiry.
	t.Run("a replay doesn't restore a retracted consent without an expiry", func(t *testing.T) {
		b := banner{leader, t}
		firstEvent := func(subject string) *consentv1.RecordedEvent {
			request := &consentv1.ListEventsRequest{Subject: subject}
			reply, err := b.records.ListEvents(background(t), request)
			return must[*consentv1.ListEventsResponse](t)(reply, err).GetEvents()[0]
		}
		b.signal("model", stringOf(agreed, agreedAt), never)
		stored := firstEvent("model").GetEvent()
		stored.Subject, stored.Terms = "fritz", nil
		b.send(stored)
		if !b.allows("fritz") {
			t.Fatal("Check() after the consent = DENY, want ALLOW")
		}

		retraction := eventOf("fritz", consentv1.EventKind_EVENT_KIND_RETRACTED)
		retraction.Retraction = &consentv1.Retraction{
			Revision: firstEvent("fritz").GetRevision(), Reason: "a test", Author: "dpo",
		}
		b.send(retraction)
		b.signal("fritz", stringOf(agreed, agreedAt), never)
		if b.allows("fritz") {
			t.Error("Check() after the retraction and a replay = ALLOW, want DENY")
		}
		if got := b.historyLength("fritz"); got != 2 {
			t.Errorf("history length = %d, want 2, because the replay is no new event", got)
		}
	})

	t.Run("the reply names an opt-out that got another time", func(t *testing.T) {
		b := banner{leader, t}
		b.send(occurred(grant("cleo", "ads"), time.Now()))
		reply := b.write(t, occurred(withdrawal("cleo"), agreedAt),
			occurred(withdrawal("cleo"), time.Now().Add(-time.Minute)))
		if got := reply.GetRedated(); len(got) != 1 || got[0] != 1 {
			t.Errorf("Redated = %v, want [1] (only the opt-out from the slow clock)", got)
		}
	})
}
