package server

import (
	"encoding/json"
	"regexp"
	"slices"
	"testing"
	"time"

	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/internal/convert"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
)

// TestUnmatchedRowsHaveNoDecision checks the JSON form, which omits "matched": false.
func TestUnmatchedRowsHaveNoDecision(t *testing.T) {
	r := newRig(t)
	r.write(t, grant(anna, "newsletter/email"),
		eventOf(anna, consentv1.EventKind_EVENT_KIND_WITHDRAWN, "newsletter/email"))
	reply := must[*consentv1.ExplainResponse](t)(r.permissions.Explain(
		background(t), &consentv1.ExplainRequest{
			Subject: anna, Permissions: []string{"newsletter/email"},
		}))
	matched, passed := 0, 0
	for _, step := range reply.GetExplanations()[0].GetSteps() {
		text, err := protojson.Marshal(step)
		if err != nil {
			t.Fatal(err)
		}
		var shown map[string]any
		if err := json.Unmarshal(text, &shown); err != nil {
			t.Fatal(err)
		}
		present, absent :=
			[]string{"wouldDecide", "wouldDecideReason"}, []string{"decision", "reason"}
		if step.GetMatched() {
			present, absent = absent, present
			matched++
		} else {
			passed++
		}
		for i := range present {
			if shown[present[i]] == nil || shown[absent[i]] != nil {
				t.Errorf("JSON of a step with matched = %t is %s, want fields %q and not %q",
					step.GetMatched(), text, present, absent)
			}
		}
	}
	if matched == 0 || passed == 0 {
		t.Errorf("got %d matched and %d unmatched steps, want at least one of each",
			matched, passed)
	}
}

func TestExplain(t *testing.T) {
	r := newRig(t)
	r.write(t, grant(anna, "newsletter/email"))
	ask := func(q *consentv1.ExplainRequest) (*consentv1.ExplainResponse, error) {
		q.Subject = anna
		return r.permissions.Explain(background(t), q)
	}
	all := must[*consentv1.ExplainResponse](t)(ask(&consentv1.ExplainRequest{}))
	if len(all.GetExplanations()) != 4 {
		t.Fatalf("got %d explanations, want 4, one per permission in the policy",
			len(all.GetExplanations()))
	}
	one := must[*consentv1.ExplainResponse](t)(ask(&consentv1.ExplainRequest{
		Permissions: []string{"newsletter/email", "no/such"},
	}))
	email := one.GetExplanations()[0]
	if email.GetAnswer().GetReason() != consentv1.Reason_REASON_UNCONFIRMED ||
		len(email.GetSteps()) == 0 || len(email.GetFailed()) == 0 {
		t.Errorf("Explain(newsletter/email) = %v, want UNCONFIRMED with steps and failed "+
			"conditions", email)
	}
	wantStatus(t, status.FromProto(one.GetExplanations()[1].GetStatus()), codes.NotFound,
		"UNKNOWN_PERMISSION")

	confirmed := eventOf(" Anna@example.org", consentv1.EventKind_EVENT_KIND_CONFIRMED,
		"newsletter/email")
	confirmed.OccurredAt = ago(30 * time.Minute)
	supposed := must[*consentv1.ExplainResponse](t)(ask(&consentv1.ExplainRequest{
		Permissions: []string{"newsletter/email"}, Suppose: []*consentv1.Event{confirmed},
	}))
	answer := supposed.GetExplanations()[0].GetAnswer()
	if answer.GetReason() != consentv1.Reason_REASON_CONSENT || answer.GetCacheFor() != nil {
		t.Errorf("Explain() with a hypothetical confirmation = %v, want CONSENT without cache_for",
			answer)
	}
	if got := reasonOf(
		t, r.check(t, anna, "newsletter/email"),
	); got != consentv1.Reason_REASON_UNCONFIRMED {
		t.Errorf("Check() after a hypothetical confirmation = %v, want UNCONFIRMED", got)
	}

	_, err := ask(&consentv1.ExplainRequest{
		Suppose: []*consentv1.Event{eventOf(anna, consentv1.EventKind_EVENT_KIND_ERASED)},
	})
	wantViolation(t, err, "suppose[0].occurred_at")
	for kind, refused := range map[consentv1.EventKind]bool{
		consentv1.EventKind_EVENT_KIND_CONFIRMED: true,
		consentv1.EventKind_EVENT_KIND_WITHDRAWN: false,
	} {
		soon := eventOf(anna, kind, "newsletter/email")
		soon.OccurredAt = ago(-time.Hour)
		reply, err := ask(&consentv1.ExplainRequest{
			Permissions: []string{"newsletter/email"}, Suppose: []*consentv1.Event{soon},
		})
		switch {
		case refused:
			wantViolation(t, err, "suppose[0].occurred_at")
		case err != nil ||
			reply.GetExplanations()[0].GetAnswer().GetReason() != consentv1.Reason_REASON_WITHDRAWN:
			t.Errorf("Explain() with a hypothetical future %v = %v, %v, want WITHDRAWN",
				kind, reply, err)
		}
	}
	_, err = ask(&consentv1.ExplainRequest{
		Suppose: []*consentv1.Event{grant("bob", "crm_storage")},
	})
	wantViolation(t, err, "suppose[0].subject")
	_, err = ask(&consentv1.ExplainRequest{Suppose: []*consentv1.Event{grant(anna, "no/such")}})
	wantError(t, err, codes.NotFound, "UNKNOWN_PERMISSION")
	_, err = ask(&consentv1.ExplainRequest{Suppose: make([]*consentv1.Event, 101)})
	wantViolation(t, err, "suppose")
	_, err = ask(&consentv1.ExplainRequest{Permissions: make([]string, 65)})
	wantViolation(t, err, "permissions")
	testFurtherQuestions(t, r)
}

// testFurtherQuestions checks that Explain requests batched in the Also field get the same
// responses as separate calls.
func testFurtherQuestions(t *testing.T, r *rig) {
	t.Helper()
	at := ago(30 * time.Minute)
	supposed := func(kind consentv1.EventKind) []*consentv1.Event {
		e := eventOf("", kind, "newsletter/email")
		e.OccurredAt = at
		return []*consentv1.Event{e}
	}
	questions := []*consentv1.ExplainRequest{
		{Subject: anna, Suppose: supposed(consentv1.EventKind_EVENT_KIND_CONFIRMED)},
		{Subject: anna},
		{Subject: anna, AlsoKnownAs: []string{"bob"}},
		{Subject: "bob", Suppose: supposed(consentv1.EventKind_EVENT_KIND_WITHDRAWN)},
		{Subject: "undefined"},
		{Subject: "carla", Permissions: []string{"no/such"}},
		{Subject: "carla", Suppose: make([]*consentv1.Event, 101)},
		{Subject: "carla", Signals: &consentv1.Signals{TcString: agreed}, SimilarGoods: true},
	}
	for first := range questions {
		request := proto.CloneOf(questions[first])
		for _, q := range slices.Concat(questions[first+1:], questions[:first]) {
			further := proto.CloneOf(q)
			further.OmitSteps = true
			request.Also = append(request.Also, further)
		}
		reply := must[*consentv1.ExplainResponse](t)(r.permissions.Explain(background(t), request))
		if len(reply.GetAlso()) != len(request.GetAlso()) || reply.GetAge() == nil {
			t.Fatalf("Explain() returned %d Also responses, want %d and a non-nil Age",
				len(reply.GetAlso()), len(request.GetAlso()))
		}
		for i, got := range append([]*consentv1.ExplainResponse{reply}, reply.GetAlso()...) {
			q := questions[(first+i)%len(questions)]
			alone, err := r.permissions.Explain(background(t), q)
			if err != nil {
				for _, e := range got.GetExplanations() {
					wantStatus(t, status.FromProto(e.GetStatus()), codes.InvalidArgument,
						"INVALID_ARGUMENT")
				}
				continue
			}
			for _, e := range alone.GetExplanations() {
				if i > 0 {
					e.Steps = nil
				}
			}
			if diff := cmp.Diff(answersOf(alone), answersOf(got)); diff != "" {
				t.Errorf("batch %d, position %d: Explain() mismatch (-separate +batched):\n%s",
					first, i, diff)
			}
		}
	}

	many := &consentv1.ExplainRequest{Subject: anna}
	for range 250 { // with four permissions each
		many.Also = append(many.Also, &consentv1.ExplainRequest{Subject: anna})
	}
	_, err := r.permissions.Explain(background(t), many)
	wantViolation(t, err, "also")
	for _, further := range []*consentv1.ExplainRequest{
		{Subject: anna, Tenant: "other"},
		{Subject: anna, Consistency: &consentv1.Consistency{}},
		{Subject: anna, Also: []*consentv1.ExplainRequest{{Subject: anna}}},
	} {
		_, err := r.permissions.Explain(background(t), &consentv1.ExplainRequest{
			Subject: anna, Also: []*consentv1.ExplainRequest{further},
		})
		wantViolation(t, err, "also[0]")
	}
}

var nowFact = regexp.MustCompile(`now = [^",)]*`)

// answersOf formats a response's Explanations and Considered fields, omitting values that depend on
// the current time.
func answersOf(r *consentv1.ExplainResponse) string {
	for _, e := range r.GetExplanations() {
		if e.GetAnswer() != nil {
			e.Answer.CacheFor = nil
		}
	}
	return nowFact.ReplaceAllString(protojson.Format(&consentv1.ExplainResponse{
		Explanations: r.GetExplanations(), Considered: r.GetConsidered(),
	}), "")
}

// TestExplainWithoutPolicy checks that explaining all permissions fails for a tenant without a
// policy.
func TestExplainWithoutPolicy(t *testing.T) {
	r := newRig(t)
	_, err := r.records.WriteEvents(background(t), &consentv1.WriteEventsRequest{
		Tenant: "new",
		Events: []*consentv1.Event{eventOf(anna, consentv1.EventKind_EVENT_KIND_WITHDRAWN)},
	})
	if err != nil {
		t.Fatal(err)
	}
	_, err = r.permissions.Explain(background(t), &consentv1.ExplainRequest{
		Tenant: "new", Subject: anna,
	})
	wantError(t, err, codes.NotFound, "UNKNOWN_VERSION")
}

// TestSupposedEventsFoldLikeWrittenOnes applies an out-of-order hypothetical event to a history
// that spans several pages.
func TestSupposedEventsFoldLikeWrittenOnes(t *testing.T) {
	r := newRig(t)
	r.memory.use(t, anna, "recommendations/web", 2*convert.MaxPageSize+1)
	late := grant("", "recommendations/web")
	reply := must[*consentv1.ExplainResponse](t)(r.permissions.Explain(
		background(t), &consentv1.ExplainRequest{
			Subject: anna, Permissions: []string{"recommendations/web"},
			Suppose: []*consentv1.Event{late},
		}))
	if got :=
		reply.GetExplanations()[0].GetAnswer().GetReason(); got != consentv1.Reason_REASON_CONSENT {
		t.Errorf("Explain() reason = %v, want CONSENT", got)
	}
}
