package server

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"time"
	"uuid"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/policy"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// eachCall sends the events as a dry run, a real write and a retry, and calls check on each
// response.
func (r *rig) eachCall(
	t *testing.T, list []*consentv1.Event,
	check func(call string, reply *consentv1.WriteEventsResponse),
) {
	t.Helper()
	request := &consentv1.WriteEventsRequest{
		RequestId: uuid.NewV7().String(), Events: list, ValidateOnly: true,
	}
	for _, call := range []string{"validate only", "first", "repeat"} {
		check(call, must[*consentv1.WriteEventsResponse](t)(r.records.WriteEvents(background(t),
			request)))
		request.ValidateOnly = false
	}
}

// dated returns an event of the given kind that occurred age ago.
func dated(kind consentv1.EventKind, age time.Duration, permissions ...string) *consentv1.Event {
	e := eventOf(anna, kind, permissions...)
	e.OccurredAt = ago(age)
	return e
}

// TestLaterConsents checks that the response lists the consents that are newer than an opt-out. One
// consent is an hour old and the other a minute old.
func TestLaterConsents(t *testing.T) {
	const (
		withdrawn, objected = consentv1.EventKind_EVENT_KIND_WITHDRAWN,
			consentv1.EventKind_EVENT_KIND_OBJECTED
		hourAgo, minuteAgo = "newsletter/phone", "recommendations/web"
	)
	for _, tt := range []struct {
		name   string
		events []*consentv1.Event
		want   []string // "<event index> <permission>"
	}{
		{"before both", []*consentv1.Event{dated(withdrawn, 2*time.Hour)},
			[]string{"0 " + hourAgo, "0 " + minuteAgo}},
		{"of one", []*consentv1.Event{dated(withdrawn, 2*time.Hour, hourAgo)},
			[]string{"0 " + hourAgo}},
		{"of the channel", []*consentv1.Event{
			{
				Subject: anna, Kind: objected, OccurredAt: ago(2 * time.Hour),
				Scope: &consentv1.Scope{Channels: []string{"web"}},
			},
		}, []string{"0 " + minuteAgo}},
		{"between them", []*consentv1.Event{dated(withdrawn, 30*time.Minute)},
			[]string{"0 " + minuteAgo}},
		{"by a clock that is behind", []*consentv1.Event{dated(objected, 2*time.Minute)}, nil},
		{"after both", []*consentv1.Event{dated(withdrawn, 30*time.Second)}, nil},
		{"without a time", []*consentv1.Event{eventOf(anna, withdrawn)}, nil},
		{"in the future", []*consentv1.Event{dated(withdrawn, -time.Hour)}, nil},
		{"no denial", []*consentv1.Event{grant(anna, hourAgo, func(e *consentv1.Event) {
			e.OccurredAt = ago(2 * time.Hour)
		})}, nil},
		{"several", []*consentv1.Event{
			eventOf("bob", withdrawn), dated(withdrawn, 2*time.Hour, hourAgo),
			dated(objected, 2*time.Hour, hourAgo),
		}, []string{"1 " + hourAgo, "2 " + hourAgo}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			r := newRig(t)
			r.write(t, grant(anna, hourAgo), grant(anna, minuteAgo, func(e *consentv1.Event) {
				e.OccurredAt = ago(time.Minute)
			}))
			r.eachCall(t, tt.events, func(call string, reply *consentv1.WriteEventsResponse) {
				var got []string
				for _, later := range reply.GetLaterConsents() {
					got = append(got, fmt.Sprint(later.GetEvent(), " ", later.GetPermission()))
					if age := time.Since(later.GetGivenAt().AsTime()); age > 61*time.Minute {
						t.Errorf("%s: age of consent %v = %s, want at most 61m", call, later, age)
					}
				}
				if !slices.Equal(got, tt.want) {
					t.Errorf("%s: LaterConsents = %q, want %q", call, got, tt.want)
				}
			})
		})
	}
}

// TestUnknownSubjects checks that the response flags opt-outs for subjects without a record. Only
// anna starts with a record.
func TestUnknownSubjects(t *testing.T) {
	const withdrawn = consentv1.EventKind_EVENT_KIND_WITHDRAWN
	linked := eventOf("carl", consentv1.EventKind_EVENT_KIND_LINKED)
	linked.Linked = []string{"customer-9"}
	for _, tt := range []struct {
		name   string
		events []*consentv1.Event
		want   []uint32
	}{
		{"known", []*consentv1.Event{eventOf(anna, withdrawn)}, nil},
		{"unknown", []*consentv1.Event{eventOf("anna example.org", withdrawn)}, []uint32{0}},
		{"one of them", []*consentv1.Event{eventOf(anna, withdrawn), eventOf("bob", withdrawn)},
			[]uint32{1}},
		{"twice", []*consentv1.Event{eventOf("bob", withdrawn), eventOf("bob", withdrawn, web)},
			[]uint32{0}},
		{"recorded by the same write", []*consentv1.Event{
			grant("bob", web), eventOf("bob", withdrawn),
		}, nil},
		{"linked by the same write", []*consentv1.Event{linked, eventOf("customer-9", withdrawn)},
			nil},
		{"no denial", []*consentv1.Event{grant("bob", web)}, nil},
	} {
		t.Run(tt.name, func(t *testing.T) {
			r := newRig(t)
			r.write(t, grant(anna, web))
			r.eachCall(t, tt.events, func(call string, reply *consentv1.WriteEventsResponse) {
				if got := reply.GetUnknownSubjects(); !slices.Equal(got, tt.want) {
					t.Errorf("%s: UnknownSubjects = %v, want %v", call, got, tt.want)
				}
				if call == "first" { // modify the records before the retry
					r.write(t, eventOf("bob", withdrawn, web), eventOf(anna, withdrawn, web))
				}
			})
		})
	}
}

// emptyState returns no records, like a lagging replica.
type emptyState struct{ *memoryBackend }

func (emptyState) Record(
	context.Context, *policy.Tenant, string, *rules.Buffer,
) (rules.Record, error) {
	return nil, nil
}

// TestUnknownSubjectsOnLaggingReplica checks that a subject isn't reported as unknown merely
// because its record hasn't replicated to this replica yet.
func TestUnknownSubjectsOnLaggingReplica(t *testing.T) {
	r := newRig(t, func(o *Options) { o.State = emptyState{o.Records.(*memoryBackend)} })
	r.write(t, grant(anna, web))
	withdrawn := consentv1.EventKind_EVENT_KIND_WITHDRAWN
	got := r.write(t, eventOf(anna, withdrawn), eventOf("bob", withdrawn)).GetUnknownSubjects()
	if !slices.Equal(got, []uint32{1}) {
		t.Errorf("UnknownSubjects = %v, want [1]", got)
	}
}

// TestKnownSubjectsNeedNoHistory checks that an opt-out for a subject with an existing record
// doesn't read the history from disk.
func TestKnownSubjectsNeedNoHistory(t *testing.T) {
	r := newRig(t)
	r.write(t, grant(anna, web))
	var reads atomic.Int64
	r.memory.failWith(func(call string) error {
		if call == "History" {
			reads.Add(1)
		}
		return nil
	})
	r.write(t, eventOf(anna, consentv1.EventKind_EVENT_KIND_WITHDRAWN))
	if n := reads.Load(); n > 0 {
		t.Errorf("got %d History() calls, want 0", n)
	}
}

// TestReportsAreBounded checks that a response lists at most maxReported unknown subjects and later
// consents. A read error while building these lists must not affect the write or its other results.
func TestReportsAreBounded(t *testing.T) {
	r := newRig(t)
	var grants, denials []*consentv1.Event
	for i := range maxReported + 1 {
		subject := fmt.Sprint("s", i)
		grants = append(grants, grant(subject, web))
		denied := dated(consentv1.EventKind_EVENT_KIND_WITHDRAWN, 2*time.Hour)
		denied.Subject = subject
		denials = append(denials, denied)
	}
	if got := len(r.write(t, denials...).GetUnknownSubjects()); got != maxReported {
		t.Errorf("got %d unknown subjects, want %d", got, maxReported)
	}
	r.write(t, grants...)
	if got := len(r.write(t, denials...).GetLaterConsents()); got != maxReported {
		t.Errorf("got %d later consents, want %d", got, maxReported)
	}
	r.memory.failWith(func(call string) error {
		if call == "Record" || call == "History" {
			return consent.ErrNotReady
		}
		return nil
	})
	if reply := r.write(t, denials...); len(reply.GetEffects()) != len(denials) {
		t.Errorf("WriteEvents() with failing reads returned %d effects, want %d",
			len(reply.GetEffects()), len(denials))
	}
}
