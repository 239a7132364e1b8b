package server

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/consentd/consentd/consent"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	"github.com/consentd/consentd/server/internal/convert"
	"github.com/consentd/consentd/server/internal/rpcerror"
	"github.com/consentd/consentd/server/transport"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// maxPeers limits the addresses in a join request.
const maxPeers = 64

// clusterService implements ClusterService, for operators.
type clusterService struct {
	consentv1.UnimplementedClusterServiceServer
	*sharedState
}

func (s *clusterService) GetClusterStatus(
	ctx context.Context, _ *consentv1.GetClusterStatusRequest,
) (*consentv1.GetClusterStatusResponse, error) {
	response, err := s.Cluster.Status(ctx)
	if err != nil {
		return nil, rpcerror.Public(err)
	}

	// The cluster doesn't track callers or checks, so the server fills in those fields.
	if s.Callers != nil {
		for _, caller := range s.Callers.List().All() {
			if !caller.Expires.IsZero() {
				expiring := &consentv1.ExpiringCaller{
					Name:    caller.Name,
					Expires: timestamppb.New(caller.Expires),
				}
				response.ExpiringCallers = append(response.ExpiringCallers, expiring)
			}
		}
	}
	load, byCaller := s.load.Recent(s.Now())
	response.CallerLoads = byCaller
	response.CheckP99 = load.GetCheckP99()
	return response, nil
}

// JoinCluster blocks until the replica has joined or the caller's deadline expires.
func (s *clusterService) JoinCluster(
	ctx context.Context, r *consentv1.JoinClusterRequest,
) (*consentv1.JoinClusterResponse, error) {
	if n := len(r.GetPeers()); n == 0 || n > maxPeers {
		return nil, rpcerror.Invalid("peers", "expected 1 to %d, got %d", maxPeers, n)
	}
	for i, address := range r.GetPeers() {
		// A replica may listen on a unix socket, which has no port.
		if strings.HasPrefix(address, transport.UnixScheme+"/") {
			continue
		}
		if err := convert.CheckHostPort(fmt.Sprintf("peers[%d]", i), address); err != nil {
			return nil, err
		}
	}

	// Join may block until the deadline, so stop waiting for it if the server drains.
	response := &consentv1.JoinClusterResponse{}
	err := s.tasks.UntilDrained(func() error {
		return s.tasks.Try(ctx, func() (err error) {
			response.ClusterId, err = s.Cluster.Join(ctx, r.GetPeers())
			return err
		})
	})
	if err != nil {
		return nil, rpcerror.Public(err)
	}
	return response, nil
}

func (s *clusterService) RemoveMember(
	ctx context.Context, r *consentv1.RemoveMemberRequest,
) (*consentv1.RemoveMemberResponse, error) {
	response := &consentv1.RemoveMemberResponse{}
	if !r.GetGoneForGood() {
		return response, changeMember(ctx, r.GetId(), s.Cluster.RemoveMember)
	}

	err := changeMember(ctx, r.GetId(), func(ctx context.Context, id string) (err error) {
		response, err = s.Cluster.AbandonMember(ctx, id)
		return err
	})
	return response, err
}

func (s *clusterService) PromoteMember(
	ctx context.Context, r *consentv1.PromoteMemberRequest,
) (*consentv1.PromoteMemberResponse, error) {
	return &consentv1.PromoteMemberResponse{}, changeMember(ctx, r.GetId(), s.Cluster.PromoteMember)
}

func (s *clusterService) DemoteMember(
	ctx context.Context, r *consentv1.DemoteMemberRequest,
) (*consentv1.DemoteMemberResponse, error) {
	return &consentv1.DemoteMemberResponse{}, changeMember(ctx, r.GetId(), s.Cluster.DemoteMember)
}

// changeMember validates a member id and applies a membership change to it.
func changeMember(ctx context.Context, id string, call func(context.Context, string) error) error {
	if err := convert.CheckName("id", id); err != nil {
		return err
	}
	return rpcerror.Public(call(ctx, id))
}

func (s *clusterService) TransferLeadership(
	ctx context.Context, r *consentv1.TransferLeadershipRequest,
) (*consentv1.TransferLeadershipResponse, error) {
	// If the id is empty, the cluster picks the new leader.
	if r.GetId() != "" {
		if err := convert.CheckName("id", r.GetId()); err != nil {
			return nil, err
		}
	}

	leader, err := s.Cluster.TransferLeadership(ctx, r.GetId())
	return &consentv1.TransferLeadershipResponse{Leader: leader}, rpcerror.Public(err)
}

func (s *clusterService) TakeSnapshot(
	ctx context.Context, _ *consentv1.TakeSnapshotRequest,
) (*consentv1.TakeSnapshotResponse, error) {
	index, err := s.Cluster.TakeSnapshot(ctx)
	return &consentv1.TakeSnapshotResponse{Index: index}, rpcerror.Public(err)
}

func (s *clusterService) SetMaxStaleness(
	ctx context.Context, r *consentv1.SetMaxStalenessRequest,
) (*consentv1.SetMaxStalenessResponse, error) {
	if err := r.GetMaxStaleness().CheckValid(); err != nil {
		return nil, rpcerror.Invalid("max_staleness",
			"missing or invalid: set a duration, such as 30s")
	}

	response, err := s.Cluster.SetMaxStaleness(ctx, r.GetMaxStaleness().AsDuration())
	return response, rpcerror.Public(err)
}

func (s *clusterService) FinalizeUpgrade(
	ctx context.Context, _ *consentv1.FinalizeUpgradeRequest,
) (*consentv1.FinalizeUpgradeResponse, error) {
	return &consentv1.FinalizeUpgradeResponse{}, rpcerror.Public(s.Cluster.FinalizeUpgrade(ctx))
}

func (s *clusterService) RemoveTenant(
	ctx context.Context, r *consentv1.RemoveTenantRequest,
) (*consentv1.RemoveTenantResponse, error) {
	if err := checkRemovedTenant(r.GetTenant()); err != nil {
		return nil, err
	}

	response, err := s.Cluster.RemoveTenant(ctx, r)
	return response, rpcerror.Public(err)
}

// checkRemovedTenant rejects an invalid or empty name. Other calls treat "" as the default tenant,
// but here a forgotten field would erase that tenant.
func checkRemovedTenant(name string) error {
	if name == "" {
		return rpcerror.Invalid("tenant", "missing: this call requires an explicit tenant name, "+
			"even for %s",
			convert.DefaultTenant)
	}
	_, err := convert.TenantName(name)
	return err
}

// ListTenants returns all tenants, because the role operate can't be restricted to some of them.
func (s *clusterService) ListTenants(
	ctx context.Context, _ *consentv1.ListTenantsRequest,
) (*consentv1.ListTenantsResponse, error) {
	view, err := s.State.View(ctx, consent.Consistency{Full: true})
	if err != nil {
		return nil, rpcerror.Public(err)
	}

	response := &consentv1.ListTenantsResponse{Revision: view.Revision.String()}
	for _, name := range slices.Sorted(maps.Keys(view.Tenants)) {
		response.Tenants = append(response.Tenants,
			&consentv1.TenantSummary{Name: name, HasPolicy: view.Tenants[name].Policy != nil})
	}
	return response, nil
}
