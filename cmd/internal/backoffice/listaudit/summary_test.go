package listaudit

import (
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/google/go-cmp/cmp/cmpopts"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/consentd/consentd/lists"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

func denied(reason consentv1.Reason, remedy consentv1.Remedy) *consentv1.Explanation {
	return &consentv1.Explanation{
		Answer: &consentv1.Answer{Decision: consentv1.Decision_DECISION_DENY, Reason: reason},
		Failed: []*consentv1.FailedCondition{
			{Reason: consentv1.Reason_REASON_NO_BASIS, Remedy: consentv1.Remedy_REMEDY_MEND_POLICY},
			{Reason: reason, Remedy: remedy, Advice: "do it"},
		},
	}
}

// TestDeniedIn checks that deniedIn uses the blocking event's timestamp in the given time zone,
// across a month boundary.
func TestDeniedIn(t *testing.T) {
	at := timestamppb.New(time.Date(2026, 3, 31, 23, 30, 0, 0, time.UTC))
	for want, e := range map[time.Month]*consentv1.Event{
		time.April: {Kind: consentv1.EventKind_EVENT_KIND_WITHDRAWN, OccurredAt: at},
		// January is the zero time's month. A consent's timestamp isn't used, because the consent
		// expires much later.
		time.January: {Kind: consentv1.EventKind_EVENT_KIND_GRANTED, OccurredAt: at},
	} {
		x := &consentv1.Explanation{DecidedBy: []*consentv1.PersonEvent{{Event: e}}}
		if got := deniedIn(x, time.FixedZone("", 3600)); got.Month() != want {
			t.Errorf("deniedIn(%v) = %v, want month %v", e, got, want)
		}
	}
}

func TestSummary(t *testing.T) {
	allowed := &consentv1.Explanation{Answer: &consentv1.Answer{
		Decision: consentv1.Decision_DECISION_ALLOW, Reason: consentv1.Reason_REASON_CONSENT,
	}}
	unproven := denied(consentv1.Reason_REASON_UNPROVEN, consentv1.Remedy_REMEDY_ATTACH_PROOF)
	var got Summary
	for _, row := range []Row{
		{Answer: allowed}, {Answer: unproven}, {Answer: unproven},
		{Row: lists.Row{Duplicate: true}, Answer: allowed}, {Rejected: errors.New("damaged")},
	} {
		got.Add(&row)
	}
	want := Summary{
		Rows: 5, Allowed: 1, Denied: 2, Rejected: 1, Duplicates: 1,
		ByReason: map[string]int{"CONSENT": 1, "UNPROVEN": 2},
		Reasons: map[string]Reason{
			"CONSENT": {Number: consentv1.Reason_REASON_CONSENT, Allowed: true},
			"UNPROVEN": {
				Number: consentv1.Reason_REASON_UNPROVEN,
				Remedy: consentv1.Remedy_REMEDY_ATTACH_PROOF, Advice: "do it",
			},
		},
	}
	if diff := cmp.Diff(want, got, cmpopts.EquateEmpty()); diff != "" {
		t.Errorf("Summary mismatch (-want +got):\n%s", diff)
	}
	for _, tt := range []struct {
		o    lists.Options
		want []lists.Option
	}{
		{lists.Options{}, []lists.Option{lists.OptionMethod}},
		{lists.Options{Method: consentv1.Method_METHOD_APP}, nil},
		{lists.Options{DenialsOnly: true}, nil},
	} {
		if missing := got.MissingProof(tt.o); !slices.Equal(missing, tt.want) {
			t.Errorf("MissingProof(%+v) = %v, want %v", tt.o, missing, tt.want)
		}
	}
}
