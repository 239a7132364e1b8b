package server

import (
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/api/protoevent"
	"github.com/consentd/consentd/internal/rules/event"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// retraction returns a retraction of a recorded event.
func retraction(
	subject string, of *consentv1.RecordedEvent, change ...func(*consentv1.Event),
) *consentv1.Event {
	e := eventOf(subject, consentv1.EventKind_EVENT_KIND_RETRACTED)
	e.Retraction = &consentv1.Retraction{
		Revision: of.GetRevision(), Position: of.Position, Reason: "another person",
		Author: "service desk",
	}
	for _, f := range change {
		f(e)
	}
	return e
}

// history returns all events of a subject, read in pages of a given size.
func (r *rig) history(
	t *testing.T, subject string, pageSize int32,
) (events []*consentv1.RecordedEvent) {
	t.Helper()
	request := &consentv1.ListEventsRequest{Subject: subject, PageSize: pageSize}
	for more := true; more; more = request.GetPageToken() != "" {
		reply := must[*consentv1.ListEventsResponse](t)(r.records.ListEvents(background(t),
			request))
		events, request.PageToken = append(events, reply.GetEvents()...), reply.GetNextPageToken()
	}
	return events
}

// TestRetraction retracts a withdrawal that was recorded for the wrong person.
func TestRetraction(t *testing.T) {
	r := newRig(t)
	withdrawn := eventOf(anna, consentv1.EventKind_EVENT_KIND_WITHDRAWN, "newsletter/phone")
	other := eventOf("berta", consentv1.EventKind_EVENT_KIND_SUPPRESSED)
	r.write(t, grant(anna, "newsletter/phone"), other, withdrawn)
	wantReason := func(want consentv1.Reason) {
		t.Helper()
		if reason := reasonOf(t, r.check(t, anna, "newsletter/phone")); reason != want {
			t.Errorf("Check() reason = %v, want %v", reason, want)
		}
	}
	wantReason(consentv1.Reason_REASON_WITHDRAWN)
	mistake := r.history(t, anna, 0)[1]
	if mistake.GetEvent().GetKind() != withdrawn.GetKind() || mistake.GetPosition() != 2 {
		t.Fatalf("history[1] = %v, want the withdrawal at position 2", mistake)
	}

	request := events(retraction(anna, mistake))
	request.ValidateOnly = true
	would := must[*consentv1.WriteEventsResponse](t)(r.records.WriteEvents(background(t), request))
	if would.GetEffects()[0] != consentv1.Effect_EFFECT_APPLIED || len(r.history(t, anna, 0)) != 2 {
		t.Errorf("WriteEvents(retraction, ValidateOnly) = %v, want EFFECT_APPLIED and no "+
			"new events", would)
	}
	supposed := retraction("", mistake, func(e *consentv1.Event) {
		e.OccurredAt = timestamppb.Now()
	})
	question := &consentv1.ExplainRequest{
		Subject: anna, Permissions: []string{"newsletter/phone"},
		Suppose: []*consentv1.Event{supposed},
	}
	explained := must[*consentv1.ExplainResponse](t)(r.permissions.Explain(background(t), question))
	answer := explained.GetExplanations()[0].GetAnswer()
	if answer.GetReason() != consentv1.Reason_REASON_CONSENT {
		t.Errorf("Explain(hypothetical retraction) = %v, want reason CONSENT", answer)
	}

	written := r.write(t, retraction(anna, mistake))
	if written.GetEffects()[0] != consentv1.Effect_EFFECT_APPLIED {
		t.Errorf("WriteEvents(retraction) = %v, want EFFECT_APPLIED", written)
	}
	wantReason(consentv1.Reason_REASON_CONSENT)
	for _, pageSize := range []int32{0, 1} {
		events := r.history(t, anna, pageSize)
		if len(events) != 3 || events[0].GetRetractedAt() != nil {
			t.Fatalf("page size %d: history = %v, want 3 events with the grant not retracted",
				pageSize, events)
		}
		gone, by := events[1], events[2].GetEvent()
		if gone.GetRetractedBy() != "service desk" ||
			!proto.Equal(gone.GetRetractedAt(), by.GetOccurredAt()) {
			t.Errorf("page size %d: retracted event = %v, want the retraction's author and time",
				pageSize, gone)
		}
		named := by.GetRetraction()
		if named.GetRevision() != gone.GetRevision() || named.GetPosition() != gone.GetPosition() ||
			named.GetReason() != "another person" || named.GetAuthor() != "service desk" {
			t.Errorf("page size %d: retraction = %v, want the target's revision and position, a "+
				"reason and an author", pageSize, by)
		}
	}
	written = r.write(t, retraction(anna, mistake))
	if written.GetEffects()[0] != consentv1.Effect_EFFECT_UNCHANGED {
		t.Errorf("WriteEvents(duplicate retraction) = %v, want EFFECT_UNCHANGED", written)
	}
}

// TestInvalidRetractions checks that a retraction is rejected if it is malformed or doesn't
// identify exactly one event.
func TestInvalidRetractions(t *testing.T) {
	r := newRig(t)
	revision := r.write(t,
		eventOf(anna, consentv1.EventKind_EVENT_KIND_WITHDRAWN),
		eventOf(anna, consentv1.EventKind_EVENT_KIND_ERASED),
		eventOf("berta", consentv1.EventKind_EVENT_KIND_WITHDRAWN),
	).GetRevision()
	of := func(position uint32) *consentv1.RecordedEvent {
		return &consentv1.RecordedEvent{Revision: revision, Position: &position}
	}
	change := func(f func(*consentv1.Retraction)) *consentv1.Event {
		return retraction(anna, of(0), func(e *consentv1.Event) { f(e.GetRetraction()) })
	}
	for _, tt := range []struct {
		name  string
		e     *consentv1.Event
		field string
	}{
		{"of nothing", eventOf(anna, consentv1.EventKind_EVENT_KIND_RETRACTED), "retraction"},
		{"another subject's event", retraction(anna, of(2)), "retraction"},
		{"no such position", retraction("berta", of(9)), "retraction"},
		{"no revision", change(func(r *consentv1.Retraction) { r.Revision = "" }),
			"retraction.revision"},
		{"invalid revision", change(func(r *consentv1.Retraction) { r.Revision = "7" }),
			"retraction.revision"},
		{"one of several", change(func(r *consentv1.Retraction) { r.Position = nil }),
			"retraction.position"},
		{"another time", change(func(r *consentv1.Retraction) {
			r.EventOccurredAt = ago(time.Hour)
		}), "retraction"},
		{"no reason", change(func(r *consentv1.Retraction) { r.Reason = "" }), "retraction.reason"},
		{"no author", change(func(r *consentv1.Retraction) { r.Author = "" }), "retraction.author"},
		{"a withdrawal that retracts", retraction(anna, of(0), func(e *consentv1.Event) {
			e.Kind = consentv1.EventKind_EVENT_KIND_WITHDRAWN
		}), "retraction"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			beside := eventOf("carla", consentv1.EventKind_EVENT_KIND_ERASED)
			_, err := r.records.WriteEvents(background(t), events(beside, tt.e))
			wantViolation(t, err, "events[1]."+tt.field)
		})
	}
	foreign := change(func(r *consentv1.Retraction) {
		r.Revision = consent.Revision{Epoch: 99, Index: 1}.String()
	})
	_, err := r.records.WriteEvents(background(t), events(foreign))
	wantError(t, err, codes.FailedPrecondition, "EPOCH_CHANGED")

	alone := retraction("berta", &consentv1.RecordedEvent{Revision: revision})
	if written := r.write(t, alone); written.GetEffects()[0] != consentv1.Effect_EFFECT_APPLIED {
		t.Errorf("WriteEvents(unambiguous retraction without a position) = %v, want EFFECT_APPLIED",
			written)
	}
	for _, e := range r.history(t, "carla", 0) {
		t.Errorf("history has event %v from a rejected request, want no events", e)
	}
}

// TestSameRevisionAndPosition checks that events with the same revision and position, as restored
// by an older version, are distinguished by timestamp.
func TestSameRevisionAndPosition(t *testing.T) {
	at := consent.TimeOf(time.Now())
	candidates := []*backend.RecordedEvent{
		{Event: event.Event{Kind: event.Withdrawn, OccurredAt: at - 2}, Index: 7},
		{Event: event.Event{Kind: event.Suppressed, OccurredAt: at - 1}, Index: 7},
		{Event: event.Event{Kind: event.Granted, OccurredAt: at}, Index: 7, RetainedUntil: at},
	}
	zero := uint32(0)
	named := &consentv1.Retraction{Position: &zero}
	wantError := func(says string) {
		t.Helper()
		if _, err := findRetracted(candidates, named); err == nil ||
			!strings.Contains(err.Error(), says) {
			t.Errorf("findRetracted() = %v, want an error containing %q", err, says)
		}
	}
	wantError("send the time of the event")
	named.EventOccurredAt = protoevent.Timestamp(at - 1)
	if e, err := findRetracted(candidates, named); err != nil || e.Kind != event.Suppressed {
		t.Errorf("findRetracted(with EventOccurredAt) = %v, %v, want the Suppressed event", e, err)
	}
	named.EventOccurredAt = protoevent.Timestamp(at)
	wantError("retained only as proof")
}

// TestRetractionsAreNotImported checks that imports reject retractions, because data from another
// system can't refer to recorded events.
func TestRetractionsAreNotImported(t *testing.T) {
	r := newRig(t)
	r.write(t, eventOf(anna, consentv1.EventKind_EVENT_KIND_WITHDRAWN))
	listed := retraction(anna, r.history(t, anna, 0)[0])
	listed.OccurredAt = ago(time.Minute)
	row := &consentv1.ImportRow{Row: 1, Events: []*consentv1.Event{listed}}
	_, err := new(importSession).rowEvents(row, nil, consent.TimeOf(time.Now()))
	if err == nil || !strings.Contains(err.Error(), "write them with WriteEvents") {
		t.Errorf("rowEvents(retraction) = %v, want an error suggesting WriteEvents", err)
	}
}

// TestRetractionsShareOneHistoryRead previews one retraction of an id, and then many.
func TestRetractionsShareOneHistoryRead(t *testing.T) {
	r := newRig(t)
	for range 20 {
		r.write(t, eventOf(anna, consentv1.EventKind_EVENT_KIND_WITHDRAWN))
	}
	var retractions []*consentv1.Event
	for _, recorded := range r.history(t, anna, 0) {
		retractions = append(retractions, retraction(anna, recorded))
	}

	var reads atomic.Int64
	r.memory.failWith(func(call string) error {
		if call == "History" {
			reads.Add(1)
		}
		return nil
	})
	readsFor := func(events []*consentv1.Event) int64 {
		request := &consentv1.WriteEventsRequest{Events: events, ValidateOnly: true}
		must[*consentv1.WriteEventsResponse](t)(r.records.WriteEvents(background(t), request))
		return reads.Swap(0)
	}

	if want, got := readsFor(retractions[:1]), readsFor(retractions); got != want {
		t.Errorf("%d retractions read %d histories, want %d", len(retractions), got, want)
	}
}
