package server

import (
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// TestEmptyScope covers the empty permission list that a form sends when no box is checked. An
// empty list must not lift any objection, but in a withdrawal it covers everything.
func TestEmptyScope(t *testing.T) {
	const lifted, withdrawn = "EVENT_KIND_OBJECTION_LIFTED", "EVENT_KIND_WITHDRAWN"
	for _, tt := range []struct {
		name, kind, scope string
		refused           bool
	}{
		{"nothing ticked", lifted, `, "scope": {"permissions": []}`, true},
		{"an empty scope", lifted, `, "scope": {}`, true},
		{"names beside everything", lifted,
			`, "scope": {"everything": true, "channels": ["email"]}`, true},
		{"everything", lifted, `, "scope": {"everything": true}`, false},
		{"no scope", lifted, ``, false},
		{"null", lifted, `, "scope": null`, false},
		{"a denial of nothing", withdrawn, `, "scope": {"permissions": []}`, false},
		{"opt-out of everything with an invalid name", withdrawn,
			`, "scope": {"everything": true, "permissions": ["Näme"]}`, false},
		{"a grant of everything", "EVENT_KIND_GRANTED", `, "scope": {"everything": true}`, true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			r := newHTTPRig(t)
			event := `{"subject": "` + anna + `", "kind": "` + tt.kind + `"` + tt.scope +
				`, "evidence": {"reference": "forms/1"}}`
			reply, body := r.do(t, r.request(t, http.MethodPost, "/v1/events",
				`{"events": [`+event+`]}`))
			if !tt.refused {
				if reply.StatusCode != http.StatusOK {
					t.Fatalf("POST /v1/events = %s, want 200 OK; body: %s", reply.Status, body)
				}
				h := r.history(t, anna, 0)
				if len(h) != 1 || h[0].GetEvent().GetScope() != nil {
					t.Errorf("history = %v, want one event that covers everything", h)
				}
				return
			}
			s := wantHTTPError(t, reply, body, http.StatusBadRequest, codes.InvalidArgument,
				"INVALID_ARGUMENT")
			wantViolation(t, s.Err(), "events[0].scope.everything")
		})
	}
}

// TestEmptyScopeElsewhere checks that Explain and ImportEvents also reject a lifted objection with
// an empty scope.
func TestEmptyScopeElsewhere(t *testing.T) {
	r := newRig(t)
	lifted := eventOf(anna, consentv1.EventKind_EVENT_KIND_OBJECTION_LIFTED)
	lifted.OccurredAt = ago(time.Hour)
	_, err := r.permissions.Explain(background(t), &consentv1.ExplainRequest{
		Subject: anna, Suppose: []*consentv1.Event{lifted},
	})
	wantViolation(t, err, "suppose[0].scope.everything")
	replies, err := importAll(t, r, importStart(&consentv1.Import{}),
		importRows(1, 1, func(int) *consentv1.Event { return lifted }))
	if err != nil {
		t.Fatal(err)
	}
	refusal := status.FromProto(replies[0].GetResults()[0].GetStatus())
	wantViolation(t, refusal.Err(), "events[0].scope.everything")
}

// impossibleTimes are bogus timestamps that clients send for an opt-out whose time is unknown.
var impossibleTimes = map[string]*timestamppb.Timestamp{
	"Go's zero time":                 timestamppb.New(time.Time{}),
	"an empty message":               {},
	"seconds taken for milliseconds": timestamppb.New(time.UnixMilli(time.Now().Unix())),
}

// TestDenialWithImpossibleTime checks that a withdrawal with an implausibly old timestamp takes
// effect as of the current time.
func TestDenialWithImpossibleTime(t *testing.T) {
	for name, at := range impossibleTimes {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			r.write(t, grant(anna, web))
			withdrawn := eventOf(anna, consentv1.EventKind_EVENT_KIND_WITHDRAWN, web)
			withdrawn.OccurredAt = at
			supposed := must[*consentv1.ExplainResponse](t)(r.permissions.Explain(
				background(t), &consentv1.ExplainRequest{
					Subject: anna, Permissions: []string{web},
					Suppose: []*consentv1.Event{withdrawn},
				}))
			const want = consentv1.Reason_REASON_WITHDRAWN
			if got := supposed.GetExplanations()[0].GetAnswer().GetReason(); got != want {
				t.Errorf("Explain(hypothetical withdrawal) reason = %v, want %v", got, want)
			}
			r.write(t, withdrawn)
			if got := reasonOf(t, r.check(t, anna, web)); got != want {
				t.Errorf("Check() reason after the withdrawal = %v, want %v", got, want)
			}
		})
	}
}

// TestConfirmationsFitTheChannel checks that the double opt-in method must match the channel.
// Clicking an email link doesn't prove ownership of a phone number entered on the same form.
func TestConfirmationsFitTheChannel(t *testing.T) {
	const email, phone = "newsletter/email", "newsletter/phone"
	for _, tt := range []struct {
		name              string
		method            consentv1.Method
		confirmed, others []string // the event's permissions, by expected outcome
		says              string   // error substring, if the event is rejected
	}{
		{"a click for mail", consentv1.Method_METHOD_EMAIL, []string{email}, nil, ""},
		{"a click for calls", consentv1.Method_METHOD_EMAIL, nil, []string{phone},
			"email isn't a valid double opt-in for newsletter/phone: confirm it by a text message"},
		{"a click for both", consentv1.Method_METHOD_WEB_FORM, []string{email}, []string{phone},
			""},
		{"a text message for calls", consentv1.Method_METHOD_SMS, []string{phone}, nil, ""},
		{"a text message for mail", consentv1.Method_METHOD_SMS, nil, []string{email},
			"by a link in an e-mail to that address"},
		{"no method", 0, []string{email}, []string{phone}, ""},
		{"no method for calls", 0, nil, []string{phone}, ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			r := newRig(t)
			r.memory.put(t, defaultTenant, `purposes: {newsletter: {bases: [consent],
				direct_marketing: true, double_opt_in: true, channels: {email: {}, phone: {}}}}`)
			confirmation := func(subject string) *consentv1.Event {
				r.write(t, grant(subject, email), grant(subject, phone))
				e := eventOf(subject, consentv1.EventKind_EVENT_KIND_CONFIRMED,
					slices.Concat(tt.others, tt.confirmed)...)
				e.OccurredAt, e.Evidence = ago(time.Minute), &consentv1.Evidence{Method: tt.method}
				return e
			}
			explained, err := r.permissions.Explain(background(t), &consentv1.ExplainRequest{
				Subject: anna, Suppose: []*consentv1.Event{confirmation(anna)},
			})
			if tt.says != "" {
				wantViolation(t, err, "suppose[0].evidence.method")
				_, err := r.records.WriteEvents(background(t), events(confirmation(anna)))
				wantViolation(t, err, "events[0].evidence.method")
				if !strings.Contains(err.Error(), tt.says) {
					t.Errorf("WriteEvents() = %v, want an error containing %q", err, tt.says)
				}
				return
			}
			written := r.write(t, confirmation("written")).GetUncovered()
			imported, importErr := importAll(t, r, importStart(&consentv1.Import{}),
				importRows(1, 1, func(int) *consentv1.Event { return confirmation("imported") }))
			if err != nil || importErr != nil {
				t.Fatalf("Explain() = %v, ImportEvents() = %v, want no errors", err, importErr)
			}
			wrote, read := listed(written), listed(imported[0].GetUncovered())
			if want := len(tt.others); len(wrote) != want || len(read) != want ||
				want > 0 && (wrote[0] != "permission "+phone || read[0] != wrote[0]) {
				t.Errorf("uncovered names = %q from WriteEvents and %q from ImportEvents, want %q",
					wrote, read, tt.others)
			}
			for i, name := range []string{email, phone} {
				want := consentv1.Reason_REASON_UNCONFIRMED
				if slices.Contains(tt.confirmed, name) {
					want = consentv1.Reason_REASON_CONSENT
				}
				for how, got := range map[string]consentv1.Reason{
					"supposed": explained.GetExplanations()[i].GetAnswer().GetReason(),
					"written":  reasonOf(t, r.check(t, "written", name)),
					"imported": reasonOf(t, r.check(t, "imported", name)),
				} {
					if got != want {
						t.Errorf("%s confirmation: reason for %s = %v, want %v",
							how, name, got, want)
					}
				}
			}
		})
	}
}
