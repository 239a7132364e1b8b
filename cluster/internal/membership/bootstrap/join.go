package bootstrap

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/consentd/consentd/cluster/internal/datadir"
	"github.com/consentd/consentd/cluster/internal/membership"
	"github.com/consentd/consentd/cluster/internal/nodeerr"
	"github.com/consentd/consentd/cluster/internal/raftconf"
	"github.com/consentd/consentd/cluster/repair"
	"github.com/consentd/consentd/consent"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
	"github.com/hashicorp/raft"
)

// Join adds this new replica to the cluster found at the given addresses, saves the cluster id in
// the data directory, and returns it. It returns consent.ErrMembership if the cluster rejects the
// request, and consent.ErrNoLeader if no leader is reachable.
func (b *Bootstrapper) Join(ctx context.Context, addresses []string) (clusterID string, err error) {
	if b.options.Isolated {
		return "", nodeerr.Refuse(
			"%s can't be reached by other replicas: start it with --raft-listen", b.dir.NodeID())
	}

	seen, err := b.discover(ctx, addresses)
	if err != nil {
		return "", nodeerr.Refuse("%w", err)
	}
	members := seen.inState(peerv1.NodeState_NODE_STATE_MEMBER)
	if len(members) == 0 {
		return "", fmt.Errorf("%w (no replica is reachable at %s%s)", consent.ErrNoLeader,
			strings.Join(addresses, ", "), seen.probeErrors())
	}

	step, err := joinAction(members)
	if err != nil {
		return "", nodeerr.Refuse("%w", err)
	}
	return b.joinVia(ctx, step.join)
}

// joinVia asks each member in turn to add this replica, and then saves their cluster id in the data
// directory. It does nothing if that id is already saved.
func (b *Bootstrapper) joinVia(
	ctx context.Context, members []peerInfo,
) (clusterID string, err error) {
	b.bindMu.Lock()
	defer b.bindMu.Unlock()

	clusterID = members[0].GetClusterId()
	switch binding := b.dir.Binding(); {
	case binding.ClusterID == clusterID:
		return clusterID, nil
	case binding.State != datadir.StateNew:
		return "", binding.RefuseOther(b.dir.NodeID())
	}

	peers := make([]raftconf.Peer, len(members))
	for i, m := range members {
		peers[i] = raftconf.Peer{ID: m.GetNodeId(), Address: m.GetAddress()}
	}
	if err := b.replica.RefuseOutdatedPeers(ctx, clusterID, peers); err != nil {
		return "", nodeerr.Refuse("%w", err)
	}

	// Save the cluster id (bind) only after the cluster has accepted this replica, so that a
	// rejected replica remains free to join another cluster.
	if err := b.registerVia(ctx, members, ""); err != nil {
		return "", err
	}
	if err := b.bind(clusterID, ""); err != nil {
		return "", err
	}

	b.log.Info("joined a cluster", "cluster", clusterID, "replica", members[0].String())
	return clusterID, nil
}

// registerVia asks each member in turn to add this replica and its address to the cluster. boundTo
// is this replica's cluster id, or empty for a new replica.
func (b *Bootstrapper) registerVia(ctx context.Context, members []peerInfo, boundTo string) error {
	request := &peerv1.EnrolRequest{
		NodeId:    b.dir.NodeID(),
		Address:   string(b.options.Address),
		KeyCheck:  b.options.KeyCheck[:],
		Learner:   b.options.Learner,
		ClusterId: boundTo,
		Instance:  b.options.Instance,
	}

	var failures error
	for _, m := range members {
		enrolCtx, cancel := context.WithTimeout(ctx, membership.ChangeTimeout)
		reply, err := b.peers.Enrol(enrolCtx, m.api, request)
		cancel()

		switch {
		case err == nil && reply.GetClusterId() == m.GetClusterId():
			return nil
		case err == nil:
			// The address now belongs to a different replica than during discovery.
			err = fmt.Errorf("%s responded with unexpected cluster id %s", m, reply.GetClusterId())
		case nodeerr.IsAny(err, consent.ErrMembership, consent.ErrUnknownMember):
			return err // other members would return the same error
		}
		failures = errors.Join(failures, err)
	}
	return failures
}

// CheckEnrol validates another replica's join request. It runs only the checks that don't require
// the leader.
func (b *Bootstrapper) CheckEnrol(e *peerv1.EnrolRequest) error {
	binding := b.dir.Binding()

	switch {
	case b.options.Isolated:
		return nodeerr.Refuse(
			"%s can't be reached by other replicas: restart it with --raft-listen", b.dir.NodeID())
	case binding.State != datadir.StateMember:
		// This error is retryable, on this member or another.
		return fmt.Errorf("%w (%s doesn't belong to a cluster yet)", consent.ErrNoLeader,
			b.dir.NodeID())
	case e.GetClusterId() != "" && e.GetClusterId() != binding.ClusterID:
		// A new replica sends no cluster id, so this check doesn't apply to it.
		return nodeerr.Refuse("%s belongs to cluster %s, and %s to cluster %s: check its addresses",
			e.GetNodeId(), e.GetClusterId(), b.dir.NodeID(), binding.ClusterID)
	case e.GetNodeId() == b.dir.NodeID():
		return nodeerr.Refuse("duplicate node id %s: give each replica a unique --node-id",
			b.dir.NodeID())
	case !bytes.Equal(e.GetKeyCheck(), b.options.KeyCheck[:]):
		return nodeerr.Refuse("pseudonym key mismatch on %s: copy %s from %s to the joining "+
			"replica's --pseudonym-key-file, and restart it", e.GetNodeId(),
			b.options.KeyFile, b.dir.NodeID())
	}
	return nil
}

// clusterCheckTimeout limits how long startup waits for the replicas in Options.Join. The wait ends
// as soon as a replica of the same cluster responds.
const clusterCheckTimeout = time.Second

// WarnIgnoredOptions warns about options that have no effect on an existing member and contradict
// its state. They aren't errors, so that the same options can be used for every start.
func (b *Bootstrapper) WarnIgnoredOptions(ctx context.Context, members []raft.Server) {
	self, _ := raftconf.Split(members, b.dir.NodeID())
	if b.options.Learner && raftconf.IsVoter(self) {
		b.log.Warn("ignoring --learner: this replica is already a voter", "hint",
			"consentd cluster demote "+b.dir.NodeID())
	}

	if len(b.options.Join) == 0 {
		return
	}
	seen, err := b.discover(ctx, b.options.Join)
	if err != nil {
		b.log.Warn("invalid addresses in --join", "error", err)
		return
	}

	own := b.dir.Binding().ClusterID
	for _, other := range seen.others {
		// A replica without a cluster id is new, and may still join this cluster.
		if other.GetClusterId() != "" && other.GetClusterId() != own {
			b.log.Warn("replica in --join belongs to another cluster", "hint",
				"remove its address from --join", "cluster", own, "replica", other.String(),
				"other_cluster", other.GetClusterId())
		}
	}
}

// CheckClusterID returns datadir.ErrUnusable if Options.Join points to a different cluster than the
// data directory belongs to. Writes to this replica would never reach the intended cluster.
//
// It returns nil if no replica responds. It also returns nil if a replica of this cluster responds,
// because the mistake is then in the address list, which must not prevent startup.
func (b *Bootstrapper) CheckClusterID(ctx context.Context) error {
	own := b.dir.Binding().ClusterID
	isOtherOfOwnCluster := func(answer peerInfo) bool {
		// Ignore this replica's own response: Options.Join may include its address.
		isSelf := bytes.Equal(answer.GetInstance(), b.options.Instance)
		return answer.err == nil && answer.GetClusterId() == own && !isSelf
	}
	isForeignMember := func(answer peerInfo) bool {
		// Count only full members: a joining replica's cluster may not exist yet.
		isMember := answer.GetState() == peerv1.NodeState_NODE_STATE_MEMBER
		return answer.err == nil && isMember && answer.GetClusterId() != own
	}

	answers := b.probe(ctx, clusterCheckTimeout, b.options.Join, isOtherOfOwnCluster)
	i := slices.IndexFunc(answers, isForeignMember)
	if i < 0 || slices.ContainsFunc(answers, isOtherOfOwnCluster) {
		return nil
	}

	foreign := answers[i]
	return fmt.Errorf("%w: %s belongs to cluster %s, but --join address %s belongs to cluster "+
		"%s. If that address is wrong, correct --join. %s. Otherwise, this replica has to join "+
		"the running cluster. %s. If 'consentd cluster status' lists %s, remove that replica "+
		"before the start", datadir.ErrUnusable, b.dir.Path(), own, foreign.api,
		foreign.GetClusterId(), repair.OtherCluster(foreign.api),
		repair.MergeFirst(b.options.MergeCommand), b.dir.NodeID())
}
