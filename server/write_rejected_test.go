package server

import (
	"encoding/binary"
	"fmt"
	"strings"
	"testing"
	"time"
	"uuid"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/apierrors"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/callers"
	"github.com/consentd/consentd/server/internal/rpcerror"
)

func withdrawalOf(subject, permission string) *consentv1.Event {
	return eventOf(subject, consentv1.EventKind_EVENT_KIND_WITHDRAWN, permission)
}

// agedRequestID returns a UUIDv7 of the given age.
func agedRequestID(age time.Duration) string {
	id := uuid.NewV7()
	at := uint64(time.Now().Add(-age).UnixMilli())
	binary.BigEndian.PutUint64(id[:], at<<16|uint64(binary.BigEndian.Uint16(id[6:])))
	return id.String()
}

// TestRejectedWriteKeepsItsOptOuts sends a withdrawal of ads and a consent to stats, with one
// mistake each.
func TestRejectedWriteKeepsItsOptOuts(t *testing.T) {
	type request = consentv1.WriteEventsRequest
	const invalid = "INVALID_ARGUMENT"
	beside := func(ev *consentv1.Event) func(*request) {
		return func(r *request) { r.Events = append(r.Events, ev) }
	}
	withID := func(id string) func(*request) { return func(r *request) { r.RequestId = id } }
	erasure := &consentv1.Event{Subject: "ben", Kind: consentv1.EventKind_EVENT_KIND_ERASED}

	tests := []struct {
		name    string
		change  func(*request)
		caller  string
		refusal error

		reason     string
		isComplete bool
	}{
		{"unknown consent", beside(grant("ben", "raffle")), "record", nil, "UNKNOWN_PERMISSION",
			true},
		{"invalid consent", beside(grant("", "ads")), "record", nil, invalid, true},
		{"malformed request id", withID("01ARZ3NDEKTSV4RRFFQ69G5FAV"), "record", nil, invalid,
			true},
		{"UUIDv4", withID(uuid.New().String()), "record", nil, invalid, true},
		{"old request id", withID(agedRequestID(time.Hour)), "record", nil, "REQUEST_ID_EXPIRED",
			true},
		{"early request id", withID(agedRequestID(-time.Hour)), "record", nil, "REQUEST_ID_FUTURE",
			true},
		{"restore", withID(agedRequestID(0)), "record", consent.ErrRestoring, "RESTORING", true},
		{"role refuse", withID(agedRequestID(0)), "refuse", nil, "PERMISSION_DENIED", true},
		{"invalid evidence", func(r *request) {
			r.Events[0].Evidence = &consentv1.Evidence{Source: strings.Repeat("x", 5000)}
		}, "record", nil, invalid, true},
		{"too many ids", func(r *request) {
			for i := range 2 * maxWriteSubjects {
				r.Events = append([]*consentv1.Event{withdrawalOf(fmt.Sprint("c-", i), "ads")},
					r.Events...)
			}
		}, "record", nil, invalid, true},

		{"no kind", beside(&consentv1.Event{Subject: "ben"}), "forms", nil, invalid, false},
		{"malformed opt-out", beside(withdrawalOf("ben", "a b")), "record", nil, invalid, false},
		{"misspelled opt-out", beside(withdrawalOf("ben", "adds")), "refuse", nil,
			"PERMISSION_DENIED", false},
		{"erasure without its role", beside(erasure), "forms", nil, "PERMISSION_DENIED", false},
	}

	r := newFormRig(t)
	for i, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			subject := fmt.Sprint("anna-", i)
			r.mustSend(t, formOf(subject, time.Hour, "ads"))
			sent := events(withdrawalOf(subject, "ads"), grant(subject, "stats"))
			tt.change(sent)
			ctx := as(background(t), tt.caller)

			sent.ValidateOnly = true
			_, _ = r.records.WriteEvents(ctx, sent) // some mistakes don't matter to a dry run
			r.wantAllowed(t, subject, "ads", true)

			sent.ValidateOnly = false
			r.store.refusal = tt.refusal
			_, err := r.records.WriteEvents(ctx, sent)
			r.store.refusal = nil

			isFlagged := rpcerror.Metadata(err, apierrors.OptOutsRecordedKey) != ""
			if errorReason(err) != tt.reason || isFlagged != tt.isComplete {
				t.Fatalf("WriteEvents() = %v with opt_outs_recorded = %t, want %s and %t",
					err, isFlagged, tt.reason, tt.isComplete)
			}
			hasRevision := rpcerror.Metadata(err, apierrors.RevisionKey) != ""
			if !hasRevision || !strings.Contains(err.Error(), "opt-outs are recorded") {
				t.Errorf("WriteEvents() = %v, want a revision, and that opt-outs are recorded", err)
			}
			r.wantAllowed(t, subject, "ads", false)
			r.wantAllowed(t, subject, "stats", false)
		})
	}
}

func TestRejectedWriteErasesNobody(t *testing.T) {
	r := newRig(t)
	r.write(t, grant(anna, "recommendations/web"))
	erasure := &consentv1.Event{Subject: anna, Kind: consentv1.EventKind_EVENT_KIND_ERASED}

	_, err := r.records.WriteEvents(background(t), events(erasure, grant("ben", "raffle")))

	reason := reasonOf(t, r.check(t, anna, "recommendations/web"))
	if err == nil || reason != consentv1.Reason_REASON_CONSENT {
		t.Errorf("WriteEvents() = %v, and then the reason is %s, want an error and CONSENT", err,
			reason)
	}
}

func TestShortDeadlineKeepsOptOuts(t *testing.T) {
	r := newRig(t)
	r.memory.bound = time.Hour
	r.write(t, grant(anna, "recommendations/web"))
	sent := events(withdrawalOf(anna, "recommendations/web"))
	sent.WaitFor = consentv1.WaitFor_WAIT_FOR_EVERYWHERE

	_, err := r.records.WriteEvents(background(t), sent)

	if errorReason(err) != "DEADLINE_TOO_SHORT" || rpcerror.Metadata(err, "takes") == "" {
		t.Errorf("WriteEvents() = %v, want DEADLINE_TOO_SHORT with the time that it takes", err)
	}
	got := reasonOf(t, r.check(t, anna, "recommendations/web"))
	if got != consentv1.Reason_REASON_WITHDRAWN {
		t.Errorf("reason = %s, want WITHDRAWN", got)
	}
}

// TestResentRejectedWriteKeepsALaterConsent resends a rejected write after the person has consented
// again. Either a request id or the event's time identifies the repeat.
func TestResentRejectedWriteKeepsALaterConsent(t *testing.T) {
	r := newFormRig(t)
	for subject, identify := range map[string]func(*consentv1.WriteEventsRequest){
		"by-id":   func(w *consentv1.WriteEventsRequest) { w.RequestId = agedRequestID(0) },
		"by-time": func(w *consentv1.WriteEventsRequest) { w.Events[0].OccurredAt = ago(time.Second) },
	} {
		sent := events(withdrawalOf(subject, "ads"), grant("ben", "raffle"))
		identify(sent)
		reject := func() {
			if _, err := r.records.WriteEvents(as(background(t), "record"), sent); err == nil {
				t.Fatal("WriteEvents() succeeded, want an error")
			}
			r.store.waitForNextStamp(t)
		}

		reject()
		r.mustSend(t, formOf(subject, 0, "ads"))
		reject()
		r.wantAllowed(t, subject, "ads", true)
	}
}

func TestEventWithoutKindIsInvalidForEveryRole(t *testing.T) {
	r := newRig(t, withCallers(t))
	for _, role := range []callers.Roles{
		callers.Record, callers.Forms, callers.Refuse, callers.Erase, callers.ErasePerson,
	} {
		ctx := as(background(t), role.String())
		_, err := r.records.WriteEvents(ctx, events(&consentv1.Event{Subject: anna}))
		wantViolation(t, err, "events[0].kind")
	}
}
