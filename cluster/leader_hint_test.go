package cluster

import (
	"testing"

	"github.com/consentd/consentd/internal/apierrors"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"
)

// TestLeaderMarksWrites uses a real server, which finds Node.Leads only by a type assertion.
func TestLeaderMarksWrites(t *testing.T) {
	leader, _ := newRealCluster(t, 1).leader()
	request := &consentv1.WriteEventsRequest{Tenant: "shop", Events: []*consentv1.Event{{
		Subject: "anna", Kind: consentv1.EventKind_EVENT_KIND_WITHDRAWN,
		Scope: &consentv1.Scope{Permissions: []string{"newsletter/email"}},
	}}}

	var trailer metadata.MD
	records := consentv1.NewRecordServiceClient(leader.dial())
	_, err := records.WriteEvents(t.Context(), request, grpc.Trailer(&trailer))
	if err != nil || trailer[apierrors.LeaderTrailer] == nil {
		t.Errorf("WriteEvents() = %v with trailer %v, want nil and the leader's mark", err, trailer)
	}
}
