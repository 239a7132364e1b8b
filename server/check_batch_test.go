package server

import (
	"context"
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/policy"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
)

func TestBatchCheck(t *testing.T) {
	r := newRig(t)
	r.write(t, grant(anna, "recommendations/web"))
	reply := must[*consentv1.BatchCheckResponse](t)(r.permissions.BatchCheck(
		background(t), &consentv1.BatchCheckRequest{
			Permissions: []string{"recommendations/web", "crm_storage"},
			Questions: []*consentv1.CheckQuestion{
				{Subject: anna}, {Subject: ""}, {Subject: "b"},
				{Subject: anna, Permissions: []string{"no/such"}},
				{Subject: anna, SubjectType: 99}, {Subject: anna, Permissions: make([]string, 65)},
				{Subject: " ANNA@example.org"},
			},
		}))
	if len(reply.GetItems()) != 7 || reply.GetRevision() == "" || reply.GetPolicyVersion() != 1 {
		t.Fatalf("BatchCheck() = %v, want 7 items, a revision and policy version 1", reply)
	}
	reason := func(item, result int) consentv1.Reason {
		return reply.GetItems()[item].GetResults()[result].GetAnswer().GetReason()
	}
	if reason(0, 0) != consentv1.Reason_REASON_CONSENT ||
		reason(0, 1) != consentv1.Reason_REASON_NO_CONTRACT ||
		reason(2, 0) != consentv1.Reason_REASON_NO_CONSENT ||
		reason(6, 0) != consentv1.Reason_REASON_CONSENT {
		t.Errorf("BatchCheck() items = %v, want CONSENT and NO_CONTRACT for anna, NO_CONSENT for b",
			reply.GetItems())
	}
	if reply.GetItems()[6].GetResults()[0].GetAnswer().GetCacheFor() == nil {
		t.Error("BatchCheck() cache_for = nil, want it set")
	}
	for i, asked := range map[int]int{1: 2, 4: 2, 5: 65} {
		item := reply.GetItems()[i]
		wantStatus(t, status.FromProto(item.GetStatus()), codes.InvalidArgument, "INVALID_ARGUMENT")
		if len(item.GetResults()) != asked {
			t.Fatalf("item %d: got %d results, want %d", i, len(item.GetResults()), asked)
		}
		for _, result := range item.GetResults() {
			if !proto.Equal(result.GetStatus(), item.GetStatus()) {
				t.Errorf("item %d: result = %v, want the item's status %v",
					i, result, item.GetStatus())
			}
		}
	}
	if got := reply.GetItems()[1].GetResults()[1].GetPermission(); got != "crm_storage" {
		t.Errorf("permission of an invalid subject's second result = %q, want crm_storage", got)
	}
	wantStatus(t, status.FromProto(reply.GetItems()[3].GetResults()[0].GetStatus()), codes.NotFound,
		"UNKNOWN_PERMISSION")
}

// TestBatchNeedsPermissions checks that a batch item without permissions is rejected, because an
// empty result list could be mistaken for all ALLOW.
func TestBatchNeedsPermissions(t *testing.T) {
	r := newRig(t)
	with := &consentv1.CheckQuestion{Subject: anna, Permissions: []string{"crm_storage"}}
	without := &consentv1.CheckQuestion{Subject: "b"}
	for name, tt := range map[string]struct {
		questions []*consentv1.CheckQuestion
		field     string
	}{
		"none at all": {[]*consentv1.CheckQuestion{without, without}, "questions[0].permissions"},
		"one without": {[]*consentv1.CheckQuestion{with, without}, "questions[1].permissions"},
	} {
		t.Run(name, func(t *testing.T) {
			request := &consentv1.BatchCheckRequest{Questions: tt.questions}
			_, err := r.permissions.BatchCheck(background(t), request)
			wantViolation(t, err, tt.field)
		})
	}
}

// TestBatchSimilarGoods sets SimilarGoods on one item, on the whole batch, and on neither.
func TestBatchSimilarGoods(t *testing.T) {
	r := newRig(t)
	yes := true
	customer := eventOf("c", consentv1.EventKind_EVENT_KIND_ATTRIBUTES_SET)
	customer.Attributes = &consentv1.Attributes{
		Relationship: consentv1.Relationship_RELATIONSHIP_CUSTOMER, AddressFromSale: &yes,
		OptOutNoticeGiven: &yes,
	}
	r.write(t, customer)
	for _, asserted := range []struct{ one, all bool }{{}, {one: true}, {all: true}} {
		reply := must[*consentv1.BatchCheckResponse](t)(r.permissions.BatchCheck(
			background(t), &consentv1.BatchCheckRequest{
				Permissions: []string{"newsletter/email"}, SimilarGoods: asserted.all,
				Questions: []*consentv1.CheckQuestion{{Subject: "c", SimilarGoods: asserted.one}},
			}))
		answer := reply.GetItems()[0].GetResults()[0].GetAnswer()
		got := answer.GetDecision() == consentv1.Decision_DECISION_ALLOW
		if got != (asserted.one || asserted.all) {
			t.Errorf("BatchCheck(SimilarGoods: %+v): allowed = %t, want %t: %v",
				asserted, got, !got, reply.GetItems())
		}
	}
}

func TestBatchLimits(t *testing.T) {
	r := newRig(t)
	questions := func(n int) []*consentv1.CheckQuestion {
		list := make([]*consentv1.CheckQuestion, n)
		for i := range list {
			list[i] = &consentv1.CheckQuestion{Subject: "s"}
		}
		return list
	}
	ask := func(q *consentv1.BatchCheckRequest) error {
		_, err := r.permissions.BatchCheck(background(t), q)
		return err
	}
	if err := ask(&consentv1.BatchCheckRequest{
		Questions: questions(10_000), Permissions: []string{"crm_storage"},
	}); err != nil {
		t.Error(err)
	}
	wantViolation(t, ask(&consentv1.BatchCheckRequest{
		Questions: questions(10_001), Permissions: []string{"crm_storage"},
	}), "questions")
	wantViolation(t, ask(&consentv1.BatchCheckRequest{}), "questions")
	wantViolation(t, ask(&consentv1.BatchCheckRequest{
		Questions: questions(1563), Permissions: make([]string, 64), // 100,032 answers
	}), "questions")
	wantViolation(t, ask(&consentv1.BatchCheckRequest{
		Questions: questions(1), Permissions: make([]string, 65),
	}), "permissions")
	long := slices.Repeat([]string{strings.Repeat("a", 1000)}, 64)
	wantViolation(t, ask(&consentv1.BatchCheckRequest{
		Questions: questions(300), Permissions: long, // 19 MB of names
	}), "permissions")
}

// oneHitCache is a cache that returns each record only once.
type oneHitCache struct{ *memoryCache }

func (oneHitCache) Record(
	context.Context, *policy.Tenant, string, *rules.Buffer,
) (rules.Record, error) {
	return nil, consent.ErrStale
}

func (oneHitCache) Lookup(
	context.Context, *policy.Tenant, string,
) (backend.View, rules.Record, error) {
	return backend.View{}, nil, consent.ErrStale
}

// TestBatchLooksUpOnce checks that batches and segment chunks look up each record once, so that
// each record counts as one cache hit in the metrics.
func TestBatchLooksUpOnce(t *testing.T) {
	p := newSidecar(t, nil)
	looks := map[string]int{}
	p.cache.isCached = func(subject string) bool {
		looks[subject]++
		return looks[subject] == 1
	}
	_, conn := serve(t, Options{State: oneHitCache{p.cache}, Upstream: p.upstream})
	r := &rig{conn: conn, permissions: consentv1.NewPermissionServiceClient(conn)}
	batch := must[*consentv1.BatchCheckResponse](t)(r.permissions.BatchCheck(background(t),
		batchRequest("a", "b")))
	for _, item := range batch.GetItems() {
		if len(item.GetResults()) != 1 {
			t.Errorf("BatchCheck() item = %v, want 1 result", item)
		}
	}
	must[*consentv1.CheckSegmentResponse](t)(segmentOnce(t, r,
		&consentv1.Segment{Permission: "crm_storage"}, packed("c", "d")))
	if want := map[string]int{"a": 1, "b": 1, "c": 1, "d": 1}; !maps.Equal(looks, want) {
		t.Errorf("lookup counts = %v, want %v", looks, want)
	}
}
