package server

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/consentd/consentd/internal/api/backend"
	"github.com/consentd/consentd/internal/rules"
	"github.com/consentd/consentd/internal/rules/policy"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/google/go-cmp/cmp"
	"google.golang.org/protobuf/testing/protocmp"
)

// quarterSampler reports a backend's records as a 25% sample.
type quarterSampler struct{ *memoryBackend }

func (s quarterSampler) SampleRecords(
	ctx context.Context, t *policy.Tenant, _ func() bool, f func(rules.Record) error,
) (float64, error) {
	return 0.25, s.EachRecord(ctx, t, f)
}

func (quarterSampler) Imports(
	_ context.Context, _ string, _ uint64, _, most int,
) ([]backend.ListedImport, error) {
	return []backend.ListedImport{{Number: memoryImport, Subjects: min(most, 80_000)}}, nil
}

func (s quarterSampler) SampleUndo(
	ctx context.Context, tenant string, _ uint64, _ func() bool, visit func(backend.RecordChange),
) (int, float64, error) {
	err := s.EachRecord(ctx, &policy.Tenant{Name: tenant}, func(record rules.Record) error {
		visit(backend.RecordChange{Before: record})
		return nil
	})
	return 20_001, 0.25, err
}

func withQuarterSampler(o *Options) {
	if memory, ok := o.Records.(*memoryBackend); ok {
		o.Records = quarterSampler{memory}
	}
}

func TestSampleEnd(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		limited, cancel := context.WithTimeout(t.Context(), 8*time.Second)
		defer cancel()
		allowed := sampleEndOf(limited, true)
		notAllowed, unlimited := sampleEndOf(limited, false), sampleEndOf(t.Context(), true)

		time.Sleep(6*time.Second - 1)
		if allowed.isReached() {
			t.Error("isReached() before 3/4 of the timeout = true, want false")
		}
		time.Sleep(time.Nanosecond)
		if !allowed.isReached() || notAllowed.isReached() || unlimited.isReached() {
			t.Errorf("isReached() at 3/4 of the timeout = %t (estimate allowed), %t (not "+
				"allowed), %t (no deadline), want true, false, false",
				allowed.isReached(), notAllowed.isReached(), unlimited.isReached())
		}
	})
}

// TestPolicyEstimates checks that estimates are never returned in fields that an older client would
// display as exact counts.
func TestPolicyEstimates(t *testing.T) {
	wantEstimate := &consentv1.Estimate{SampledSubjects: 2, SampledFraction: 0.25, MayMiss: 11}
	for _, allows := range []bool{true, false} {
		r := newRig(t, withQuarterSampler)
		r.write(t, grant(anna, "newsletter/email"), grant("bob", "newsletter/email"))

		put := must[*consentv1.PutPolicyResponse](t)(r.policies.PutPolicy(background(t),
			&consentv1.PutPolicyRequest{
				Document:      strings.Replace(testPolicy, "        double_opt_in: true\n", "", 1),
				AllowEstimate: allows,
			}))
		got := must[*consentv1.GetPolicyResponse](t)(r.policies.GetPolicy(background(t),
			&consentv1.GetPolicyRequest{CompareWith: 1, AllowEstimate: allows}))

		if allows {
			if diff := cmp.Diff(wantEstimate, put.GetEstimate(), protocmp.Transform()); diff != "" {
				t.Errorf("PutPolicy() estimate mismatch (-want +got):\n%s", diff)
			}
			if put.GetSubjects() != 8 || put.GetOpened().GetPeople() != 8 ||
				got.GetOpened().GetPeople() != 8 || got.GetEstimate() == nil {
				t.Errorf("PutPolicy() = %v, GetPolicy() = %v, want an estimate of 8 people in both",
					put, got)
			}
		} else if put.GetOpened() != nil || put.GetFlips() != nil || got.GetOpened() != nil {
			t.Errorf("without AllowEstimate: PutPolicy() = %v, GetPolicy() = %v, want no "+
				"estimated counts", put, got)
		}

		stored := got.GetPolicy()
		if e := stored.GetEstimated(); stored.GetOpened() != nil || stored.GetFlips() != nil ||
			e.GetOpened().GetPeople() != 8 || len(e.GetFlips()) != 1 || e.GetEstimate() == nil {
			t.Errorf("stored policy = %v, want 8 people and 1 flip, in the Estimated field only",
				stored)
		}
	}
}

func TestUndoEstimate(t *testing.T) {
	r := newRig(t, withQuarterSampler)
	r.write(t, grant(anna, "recommendations/web"))

	got := must[*consentv1.ListImportsResponse](t)(r.records.ListImports(background(t),
		&consentv1.ListImportsRequest{Number: memoryImport, AllowEstimate: true}))
	listed, flips := got.GetImports()[0], got.GetFlips()
	if listed.GetSubjects() != 80_004 || listed.GetMoreSubjects() || len(flips) != 1 ||
		flips[0].GetSubjects() != 4 || got.GetEstimate().GetSampledSubjects() != 20_001 {
		t.Errorf("ListImports() = %v, want 80004 subjects (20001 sampled) and one flip of 4 "+
			"subjects", got)
	}
}
