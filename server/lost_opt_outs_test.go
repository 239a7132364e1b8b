package server

import (
	"net/http"
	"strings"
	"testing"
	"time"
	"uuid"

	"github.com/consentd/consentd/internal/api/apierrors"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/internal/rpcerror"
	"google.golang.org/protobuf/encoding/protojson"
)

const rankingPolicy = `purposes:
  stats: {bases: [consent], direct_marketing: false}
  ranking:
    {bases: [legitimate_interest], assessment: wiki/1, notice_at_collection: true,
     profiling_for_marketing: true, gpc: objection}`

func newRankingRig(t *testing.T) *httpRig {
	t.Helper()
	r := newHTTPRig(t)
	must[*consentv1.PutPolicyResponse](t)(r.policies.PutPolicy(background(t),
		&consentv1.PutPolicyRequest{Document: rankingPolicy, AllowOptedOut: true}))
	return r
}

// TestWriteListsPlaceholder writes each event together with another person's opt-out.
func TestWriteListsPlaceholder(t *testing.T) {
	r := newRankingRig(t)
	const nobody = "customer-undefined"
	erasure := &consentv1.Event{Subject: "null", Kind: consentv1.EventKind_EVENT_KIND_ERASED}

	for _, tt := range []struct {
		name  string
		event *consentv1.Event
		want  string
	}{
		{"objection", objection(nobody, "ranking"), "id"},
		{"typo", objection(nobody, "rnaking"), "id permission"},
		{"erasure", erasure, "id"},
		{"consent", grant(nobody, "stats"), ""},
		{"surname", objection("jennifer-null", "ranking"), ""},
		{"hidden device", objection(uuid.Nil().String(), "ranking"), ""},
	} {
		other := "customer-" + uuid.NewV7().String()
		reply := r.write(t, objection(other, "ranking"), tt.event)

		var kinds []string
		for _, name := range reply.GetUncovered() {
			kinds = append(kinds, name.GetKind())
		}
		if got := strings.Join(kinds, " "); got != tt.want {
			t.Errorf("%s: kinds in uncovered = %q, want %q", tt.name, got, tt.want)
		}
		got := reasonOf(t, r.check(t, other, "ranking"))
		if got != consentv1.Reason_REASON_OBJECTED_MARKETING {
			t.Errorf("%s: the other person's reason = %s, want OBJECTED_MARKETING", tt.name, got)
		}
	}
}

func TestSignalOfPlaceholderFails(t *testing.T) {
	r := newRankingRig(t)

	for id, want := range map[string]string{
		"customer-undefined": "UNCOVERED", "customer-7": "", uuid.Nil().String(): "",
	} {
		for _, isDryRun := range []bool{true, false} {
			_, err := r.records.RecordSignal(background(t), &consentv1.RecordSignalRequest{
				Subject: id, Signals: &consentv1.Signals{Gpc: true}, ValidateOnly: isDryRun,
			})
			if (err == nil) != (want == "") || err != nil && rpcerror.ReasonOf(err) != want {
				t.Errorf("RecordSignal(%s, dry run %t) = %v, want %q", id, isDryRun, err, want)
			}
		}

		history := must[*consentv1.ListEventsResponse](t)(
			r.records.ListEvents(background(t), &consentv1.ListEventsRequest{Subject: id}))
		if len(history.GetEvents()) == 0 {
			t.Errorf("the signal of %s isn't recorded", id)
		}
	}
}

// TestRejectedWriteAdmitsLoss checks that a lost link or birth date counts as a lost opt-out.
func TestRejectedWriteAdmitsLoss(t *testing.T) {
	link := &consentv1.Event{
		Subject: "ben", Kind: consentv1.EventKind_EVENT_KIND_LINKED, Linked: []string{"null"},
	}
	child := &consentv1.Event{
		Subject: "ben", Kind: consentv1.EventKind_EVENT_KIND_ATTRIBUTES_SET,
		Attributes: &consentv1.Attributes{BirthDate: new("2016-02-31"), ContractActive: new(false)},
	}

	for _, lost := range []*consentv1.Event{link, child} {
		r := newHTTPRig(t)
		_, err := r.records.WriteEvents(background(t), &consentv1.WriteEventsRequest{
			Events: []*consentv1.Event{objection("ben", "recommendations/web"), lost},
		})
		if err == nil || rpcerror.Metadata(err, apierrors.OptOutsRecordedKey) != "" {
			t.Errorf("WriteEvents(%v) = %v, want an error without opt_outs_recorded", lost, err)
		}
		r.wantFailedOptOuts(t, "INVALID_ARGUMENT 1")
	}
}

// TestIgnoredConsentIsNoFailedOptOut imports a row with an opt-out, and a consent that has ended.
func TestIgnoredConsentIsNoFailedOptOut(t *testing.T) {
	r := newRankingRig(t)
	r.write(t, grant("ben", "stats"))
	withdrawn := eventOf("ben", consentv1.EventKind_EVENT_KIND_WITHDRAWN, "stats")
	withdrawn.OccurredAt = ago(30 * time.Minute)
	r.write(t, withdrawn)

	resent := grant("ben", "stats")
	resent.OccurredAt = ago(time.Minute)
	row := &consentv1.ImportRow{
		Row: 1, Events: []*consentv1.Event{objection("ben", "ranking"), resent},
	}
	sent := `{"import": {}}` + "\n" + `{"rows": {"rows": [` +
		string(must[[]byte](t)(protojson.Marshal(row))) + "]}}\n"

	_, body := r.do(t, r.request(t, http.MethodPost, "/v1/imports", sent))
	if !strings.Contains(body, "NO_EFFECT") {
		t.Fatalf("POST %s = %s, want NO_EFFECT", sent, body)
	}
	r.wantFailedOptOuts(t, "")
}

// TestUndecodableRequestKeepsOptOuts makes mistakes that only JSON allows. Each request has an
// opt-out from ranking, and must not record its consent to stats.
func TestUndecodableRequestKeepsOptOuts(t *testing.T) {
	const (
		proof = `"evidence": {"method": "web_form", "source": "settings", "reference": "forms/2"}`
		form  = `{"subject": "ID", "refused": ["ranking"], ` + proof + `,
			"submitted_at": "2024-01-31T12:00:00Z", `
		objected = `{"subject": "ID", "kind": "objected", "scope": {"permissions": ["ranking"]}`
		granted  = `{"subject": "ID", "kind": "granted", "scope": {"permissions": ["stats"]}, `
		events   = `{"events": [` + objected + `}, ` + granted + proof + `}, `
		signal   = `{"subject": "ID", "signals": {"gpc": true`
	)
	r := newRankingRig(t)

	for _, tt := range []struct {
		route, body, field string
		isRecorded         bool
	}{
		{"forms", form + `"granted": "stats"}`, "granted", true},
		{"forms", form + `"granted": {"1": "stats"}}`, "granted", true},
		{"forms", form + `"granted": ["stats", null]}`, "granted", true},
		{"forms", strings.Replace(form, "00Z", "00", 1) + `"granted": 1}`, "submitted_at", true},
		{"forms", form + `"granted": "stats", "tennant": "shop"}`, "granted", false},
		{"forms", form + `"granted": "stats", "refused": ["stats"]}`, "granted", false},
		{"forms", `{"subject": "ID", "granted": {"ranking": false}}`, "granted", false},

		{"events", events + `{"subject": "ID", "kind": "grnated"}]}`, "events[2].kind", true},
		{"events", events + `"stats"]}`, "events[2]", true},
		{"events", `{"events": [` + objected + `, "occurred_at": "today"}]}`, "occurred_at", true},
		{"events", `{"events": [` + objected + `, "evidence": "web"}]}`, "evidence", true},
		{"events", `{"events": [` + granted + proof + `, "occurred_at": 1}, ` + objected + `}]}`,
			"occurred_at", true},
		{"events", `{"events": [` + objected + `, "tenant": "shop"}]}`, "unknown field", false},
		{"events", events + `1], "tennant": "shop"}`, "events[2]", false},
		{"events", events + `1], "tenant": "shop", "tenant": ""}`, "events[2]", false},
		{"events", events + `1], "validate_only": true}`, "events[2]", false},

		{"signals", signal + `, "tc_string": false}}`, "signals.tc_string", true},
		{"signals", signal + `, "gppSid": "7"}}`, "signals.gpp_sid", true},
		{"signals", signal + `}, "occurred_at": "today"}`, "occurred_at", true},
		{"signals", signal + `}, "occurred_at": 1, "tennant": "shop"}`, "occurred_at", false},
	} {
		id := "customer-" + uuid.NewV7().String()
		sent := strings.ReplaceAll(tt.body, "ID", id)

		reply, body := r.do(t, r.request(t, http.MethodPost, "/v1/"+tt.route, sent))

		if reply.StatusCode != http.StatusBadRequest || !strings.Contains(body, tt.field) {
			t.Errorf("POST %s = %s, want an error about %s", sent, body, tt.field)
		}
		isFinal := strings.Contains(strings.ReplaceAll(body, " ", ""), `"is_final":true`)
		if tt.route == "forms" && isFinal != tt.isRecorded {
			t.Errorf("POST %s = %s, want final = %t", sent, body, tt.isRecorded)
		}

		ranking := reasonOf(t, r.check(t, id, "ranking"))
		if (ranking != consentv1.Reason_REASON_LEGITIMATE_INTEREST) != tt.isRecorded {
			t.Errorf("after POST %s, ranking is %s, want denied = %t", sent, ranking, tt.isRecorded)
		}
		if got := reasonOf(t, r.check(t, id, "stats")); got == consentv1.Reason_REASON_CONSENT {
			t.Errorf("after POST %s, stats is allowed", sent)
		}
	}
}
