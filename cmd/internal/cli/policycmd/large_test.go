package policycmd_test

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"

	"google.golang.org/grpc"

	"github.com/consentd/consentd/internal/test/clitest"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
)

// samplingServer responds to PutPolicy with a sampled estimate.
type samplingServer struct {
	consentv1.UnimplementedPolicyServiceServer
	reply *consentv1.PutPolicyResponse
}

func (s samplingServer) PutPolicy(
	ctx context.Context, r *consentv1.PutPolicyRequest,
) (*consentv1.PutPolicyResponse, error) {
	if !r.GetAllowEstimate() {
		return s.UnimplementedPolicyServiceServer.PutPolicy(ctx, r)
	}
	return s.reply, nil
}

func TestEstimatesAreLabeled(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name   string
		people int64
		want   []string
	}{
		{"a frequent change", 400, []string{
			"warning: an estimated 400 people become allowed",
			"consents from an estimated 400 people",
			"random sample of 250 ids (25 %)", "for about 1000 ids", "~400",
		}},
		{"a rare change", 0, []string{
			"warning: no changes from DENY to ALLOW found, but sampling may have missed up to 11 " +
				"people",
			"consents from people outside the sample", "no decision changes in the sample",
		}},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			reply := &consentv1.PutPolicyResponse{
				Policy: &consentv1.Policy{Version: 1}, Changed: true, Subjects: 1000,
				AllParametersCompared: true,

				Opened:   &consentv1.PeopleCount{People: tt.people},
				Retitled: []*consentv1.Retitled{{Permission: "ads", People: tt.people}},
				Estimate: &consentv1.Estimate{
					SampledSubjects: 250, SampledFraction: 0.25, MayMiss: 11,
				},
			}
			if tt.people > 0 {
				reply.Flips = []*consentv1.Flip{{Permission: "ads", Subjects: tt.people}}
			}
			addr := clitest.StartFake(t, func(s *grpc.Server) {
				consentv1.RegisterPolicyServiceServer(s, samplingServer{reply: reply})
			})

			got := clitest.Ask(t, addr, "policy", "apply", clitest.ShopPolicy, "--dry-run")
			for _, text := range tt.want {
				if !strings.Contains(got.Stdout+got.Stderr, text) {
					t.Errorf("policy apply --dry-run = %+v, want it to contain %q", got, text)
				}
			}
			json := clitest.Must(t, addr, "policy", "apply", clitest.ShopPolicy, "-o", "json")
			if !strings.Contains(json, `"may_miss": 11`) {
				t.Errorf("policy apply -o json = %s, want an estimate with may_miss = 11", json)
			}
		})
	}
}

// pagedTenant is a fake server that removes a tenant in three pages of 10 ids.
type pagedTenant struct {
	consentv1.UnimplementedClusterServiceServer
	counted *atomic.Int32
}

func (s pagedTenant) RemoveTenant(
	_ context.Context, r *consentv1.RemoveTenantRequest,
) (*consentv1.RemoveTenantResponse, error) {
	next := map[string]string{"": "40", "first": "40", "40": "80"}
	page := &consentv1.RemoveTenantResponse{
		Subjects: 10, Events: 20, Denials: 4, NextPageToken: next[r.GetPageToken()],
	}
	if r.GetValidateOnly() {
		s.counted.Add(1)
	}
	return page, nil
}

func TestRemoveLargeTenant(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name        string
		flags       []string
		wantCounted int32
		want        string
	}{
		{"confirmation", nil, 3, "has 30 ids with 60 events"},
		{"yes", []string{"--yes", "-o", "json"}, 1, `"denials": 12`},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Parallel()
			server := pagedTenant{counted: new(atomic.Int32)}
			addr := clitest.StartFake(t, func(s *grpc.Server) {
				consentv1.RegisterClusterServiceServer(s, server)
			})

			got := clitest.Ask(t, addr, append([]string{"tenant", "remove", "old"}, tt.flags...)...)
			if !strings.Contains(got.Stdout+got.Stderr, tt.want) {
				t.Errorf("tenant remove = %+v, want it to contain %q", got, tt.want)
			}
			if counted := server.counted.Load(); counted != tt.wantCounted {
				t.Errorf("got %d validate-only requests, want %d", counted, tt.wantCounted)
			}
		})
	}
}
