package cluster

import (
	"context"

	"github.com/consentd/consentd/cluster/internal/membership"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
)

// Introduce returns the identity and bootstrap state of this replica.
func (n *Node) Introduce(context.Context) (*peerv1.IntroduceResponse, error) {
	return n.bootstrap.Introduce(), nil
}

// Promise durably binds this replica to a cluster that another replica is bootstrapping. It returns
// consent.ErrMembership with the reason if it refuses.
func (n *Node) Promise(_ context.Context, p *peerv1.PromiseRequest) error {
	return n.bootstrap.Promise(p)
}

// Join joins this new replica to an existing cluster through one of addresses. It returns the
// cluster id once the replica is bound to the cluster. It returns consent.ErrMembership with the
// reason if the request is rejected, and consent.ErrNoLeader if no leader is reachable.
func (n *Node) Join(ctx context.Context, addresses []string) (clusterID string, err error) {
	return n.bootstrap.Join(ctx, addresses)
}

// Enrol adds a replica to this cluster as a learner, or updates a member's address. It returns
// consent.ErrMembership with the reason for a rejection, consent.ErrUnknownMember if the replica
// wrongly claims to be a member, and consent.ErrNoLeader if no leader can make the change.
func (n *Node) Enrol(ctx context.Context, e *peerv1.EnrolRequest) (*peerv1.EnrolResponse, error) {
	if err := n.checkRunning(); err != nil {
		return nil, err
	}
	if err := n.bootstrap.CheckEnrol(e); err != nil {
		n.log.Warn("refused to add a replica to the cluster", "replica", e.GetNodeId(),
			"address", e.GetAddress(), "error", err)
		return nil, err
	}

	isBound := e.GetClusterId() != ""
	add := membership.AddRequest(e.GetNodeId(), e.GetAddress(), e.GetLearner(), isBound,
		e.GetInstance())
	if _, err := n.change(ctx, add); err != nil {
		return nil, err
	}
	return &peerv1.EnrolResponse{ClusterId: n.dir.Binding().ClusterID}, nil
}
