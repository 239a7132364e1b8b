package server

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/consentd/consentd/consent"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// retractOldest retracts a subject's oldest event of a kind.
func (r *rig) retractOldest(t *testing.T, subject string, kind consentv1.EventKind) {
	t.Helper()
	history := r.history(t, subject, 0)
	i := slices.IndexFunc(history, func(e *consentv1.RecordedEvent) bool {
		return e.GetEvent().GetKind() == kind
	})
	r.write(t, retraction(subject, history[i]))
}

// TestStillRetracted retracts an undated refusal, records other events, and sends a second event.
func TestStillRetracted(t *testing.T) {
	const (
		refused   = consentv1.EventKind_EVENT_KIND_REFUSED
		withdrawn = consentv1.EventKind_EVENT_KIND_WITHDRAWN
		phone     = "newsletter/phone"
	)
	type events = []*consentv1.Event
	refusal := dated(refused, 2*time.Hour, phone)
	refusal.Undated = true
	resent := func(kind consentv1.EventKind, permission string) *consentv1.Event {
		e := eventOf(anna, kind, permission)
		e.OccurredAt, e.Evidence = refusal.GetOccurredAt(), &consentv1.Evidence{Source: "resent"}
		return e
	}

	for _, tt := range []struct {
		name    string
		others  events
		sent    *consentv1.Event
		isNamed bool
	}{
		{"replay", nil, refusal, true},
		{"replay before a consent", events{grant(anna, phone)}, refusal, true},
		{"new source", nil, resent(refused, phone), false},
		{"no time", nil, eventOf(anna, refused, phone), false},
		{"older than a consent", events{grant(anna, phone)},
			dated(refused, 3*time.Hour, phone), false},
		{"older than an opt-out", events{dated(refused, time.Hour, phone)},
			dated(refused, 3*time.Hour, phone), false},
		{"replaced", events{resent(refused, phone)}, refusal, false},
		{"replaced by a withdrawal", events{resent(withdrawn, phone)}, refusal, false},
		{"beside an older opt-out", events{dated(refused, 3*time.Hour, phone)}, refusal, true},
		{"beside another scope", events{resent(refused, "recommendations/web")}, refusal, true},
		{"beside another kind", events{resent(consentv1.EventKind_EVENT_KIND_UNDELIVERABLE, phone)},
			refusal, true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			r := newRig(t)
			r.write(t, append(events{refusal}, tt.others...)...)
			for _, recorded := range r.history(t, anna, 0) {
				if recorded.GetPosition() == 0 {
					r.write(t, retraction(anna, recorded))
				}
			}

			var want []string
			if tt.isNamed {
				at := consent.TimeOf(refusal.GetOccurredAt().AsTime())
				want = []string{fmt.Sprint(1, at)}
			}
			sent := events{eventOf("bob", withdrawn), tt.sent}
			r.eachCall(t, sent, func(call string, reply *consentv1.WriteEventsResponse) {
				var got []string
				for _, one := range reply.GetStillRetracted() {
					at := consent.TimeOf(one.GetOccurredAt().AsTime())
					got = append(got, fmt.Sprint(one.GetEvent(), at))
				}
				if !slices.Equal(got, want) {
					t.Errorf("%s: StillRetracted = %q, want %q", call, got, want)
				}
			})
		})
	}
}

func TestStillRetractedOmitsConsentsAndReinstatedEvents(t *testing.T) {
	r := newRig(t)
	agreed := grant(anna, "recommendations/web")
	withdrawal := dated(consentv1.EventKind_EVENT_KIND_WITHDRAWN, 2*time.Hour, "newsletter/phone")
	r.write(t, withdrawal, agreed)
	r.retractOldest(t, anna, withdrawal.GetKind())
	r.retractOldest(t, anna, consentv1.EventKind_EVENT_KIND_RETRACTED)
	r.retractOldest(t, anna, agreed.GetKind())

	if got := r.write(t, withdrawal, agreed).GetStillRetracted(); len(got) > 0 {
		t.Errorf("StillRetracted = %v, want none", got)
	}
}

func TestStillRetractedIsLimited(t *testing.T) {
	r := newRig(t)
	withdrawal := dated(consentv1.EventKind_EVENT_KIND_WITHDRAWN, time.Hour)
	withdrawal.Undated = true
	r.write(t, withdrawal)
	r.retractOldest(t, anna, withdrawal.GetKind())

	reply := r.write(t, slices.Repeat([]*consentv1.Event{withdrawal}, maxReported+1)...)
	if got := len(reply.GetStillRetracted()); got != maxReported {
		t.Errorf("len(StillRetracted) = %d, want %d", got, maxReported)
	}
}

// TestImportNamesStillRetracted checks that each row names its own events. An undated opt-out gets
// the time of its first import.
func TestImportNamesStillRetracted(t *testing.T) {
	r := newRig(t)
	first := dated(consentv1.EventKind_EVENT_KIND_WITHDRAWN, time.Hour)
	first.Undated = true
	r.write(t, first)
	r.retractOldest(t, anna, first.GetKind())

	rows := importRows(1, 2, subjectGrant)
	second := rows.GetRows().GetRows()[1]
	second.Events = append(second.Events, eventOf(anna, first.GetKind()))
	want := &consentv1.StillRetracted{
		Event:      1,
		OccurredAt: timestamppb.New(first.GetOccurredAt().AsTime().Truncate(time.Millisecond)),
	}

	for _, isDryRun := range []bool{true, false} {
		replies, err := importAll(t, r, importStart(&consentv1.Import{ValidateOnly: isDryRun}), rows)
		if err != nil {
			t.Fatal(err)
		}
		results := replies[0].GetResults()
		got := results[1].GetStillRetracted()
		if len(results[0].GetStillRetracted()) > 0 || len(got) != 1 || !proto.Equal(got[0], want) {
			t.Errorf("dry run %t: results = %v, want only %v in row 2", isDryRun, results, want)
		}
	}
}
