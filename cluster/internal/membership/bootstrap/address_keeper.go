package bootstrap

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/consentd/consentd/cluster/internal/datadir"
	"github.com/consentd/consentd/cluster/internal/membership"
	"github.com/consentd/consentd/cluster/internal/peernet"
	"github.com/consentd/consentd/cluster/internal/raftconf"
	"github.com/consentd/consentd/cluster/repair"
	"github.com/consentd/consentd/consent"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
	"github.com/hashicorp/raft"
)

// AddressKeeper keeps this replica's address in the cluster's configuration up to date. It
// registers the replica again while the configuration has another address, or while the leader is
// silent, because the leader may be sending to an old address. This is also how a removed replica
// learns of its removal: Raft doesn't notify it, and its leader just falls silent.
//
// If a majority of the members change addresses at once, they can't reach each other to elect the
// leader that would update the configuration. A replica without a leader therefore discovers the
// members' new addresses through Options.Join.
type AddressKeeper struct {
	bootstrap  *Bootstrapper
	member     Member
	raft       *raft.Raft
	mux        *peernet.Mux
	maxSilence time.Duration // see maxSilentElections
	waitLog    waitLogger
	startedAt  time.Time

	// unknownAnswers counts ErrUnknownMember responses since the last contact with the cluster.
	unknownAnswers int
}

const (
	// maxSilentElections is how many election timeouts may pass without leader contact before this
	// replica suspects that the leader has a stale address for it.
	maxSilentElections = 8

	// maxUnknownAnswers is the number of ErrUnknownMember responses that confirm a removal. The
	// first may come from a deposed leader with a stale configuration. Such a leader has stepped
	// down by the time of the second.
	maxUnknownAnswers = 2
)

// Member is the interface that an AddressKeeper needs from the running replica.
type Member interface {
	// Servers returns the members in Raft's latest configuration.
	Servers() []raft.Server
	// ConfirmStart returns an error if the data directory is a clone or was rolled back.
	ConfirmStart(context.Context) error
	// ChangeMembership applies a membership change if this replica is the leader.
	ChangeMembership(context.Context, *peerv1.ChangeMembershipRequest) error
}

// NewAddressKeeper returns an AddressKeeper. Call it right after Raft has started.
func (b *Bootstrapper) NewAddressKeeper(
	member Member, r *raft.Raft, mux *peernet.Mux, electionTimeout time.Duration,
) *AddressKeeper {
	return &AddressKeeper{
		bootstrap:  b,
		member:     member,
		raft:       r,
		mux:        mux,
		maxSilence: maxSilentElections * electionTimeout,
		waitLog:    waitLogger{log: b.log},
		startedAt:  time.Now(),
	}
}

// Check re-registers this replica if necessary, and stops it if it was removed from the cluster.
// Raft itself keeps running after a removal, because ShutdownOnRemove is off.
func (k *AddressKeeper) Check(ctx context.Context) {
	b := k.bootstrap

	if !k.needsRegistration() {
		k.unknownAnswers = 0
		k.waitLog.endWait()
		return
	}

	// First verify that the data directory isn't a copy of another replica's. A copy has the same
	// node id, so registering would overwrite that replica's address.
	if err := k.member.ConfirmStart(ctx); err != nil {
		b.failStop.Report(err)
		return
	}

	err := k.register(ctx)
	switch {
	case errors.Is(err, consent.ErrUnknownMember):
		k.unknownAnswers++
		if k.unknownAnswers == maxUnknownAnswers {
			b.failStop.Report(k.removedError())
		}
	case err != nil && ctx.Err() == nil:
		k.logWait(err)
	default:
		k.unknownAnswers = 0
	}
}

// needsRegistration reports whether the leader may have a stale address for this replica.
func (k *AddressKeeper) needsRegistration() bool {
	b := k.bootstrap
	self, _ := raftconf.Split(k.member.Servers(), b.dir.NodeID())
	// A replica that has just started has had no contact yet, so measure from its start.
	silence := min(time.Since(k.raft.LastContact()), time.Since(k.startedAt))

	switch {
	case self.ID != "" && self.Address != b.options.Address:
		// Raft's configuration lists this replica under an old address. A replica that isn't
		// listed, because it is new or was removed, is handled below: the only sign of a removal is
		// that the leader falls silent.
		return true
	case k.raft.State() == raft.Leader:
		// A leader receives no heartbeats, so the time since the last contact is irrelevant.
		return false
	default:
		return silence >= k.maxSilence
	}
}

// logWait logs why this replica is waiting after a failed registration.
func (k *AddressKeeper) logWait(cause error) {
	binding := k.bootstrap.dir.Binding()

	var reason string
	var fields []any
	switch {
	case binding.Founder != "":
		reason = "waiting for a replica to create the cluster"
		fields = []any{
			"replica", binding.Founder,
			"hint", "if it is lost, restart this replica with an empty data directory: it has no " +
				"records yet",
		}
	case binding.State == datadir.StateJoining:
		reason = "waiting for the cluster's leader"
	default:
		reason = "looking for the cluster's leader"
	}
	k.waitLog.waiting(reason, append(fields, "cluster", binding.ClusterID, "error", cause)...)
}

func (k *AddressKeeper) removedError() error {
	b := k.bootstrap
	return fmt.Errorf("%w: cluster %s has no replica %s, which may have been removed. %s",
		membership.ErrRemoved, b.dir.Binding().ClusterID, b.dir.NodeID(),
		repair.MergeFirst(b.options.MergeCommand))
}

// register asks the leader to ensure that the configuration lists this replica at its current
// address. To find the leader, it tries the known members and then the addresses in Options.Join.
func (k *AddressKeeper) register(ctx context.Context) error {
	b := k.bootstrap
	const isBound = true // the replica has its data, and isn't asking to be added as a new member
	address := string(b.options.Address)
	change := membership.AddRequest(b.dir.NodeID(), address, b.options.Learner, isBound,
		b.options.Instance)
	if k.raft.State() == raft.Leader {
		return k.member.ChangeMembership(ctx, change)
	}

	err := errors.New("no other replica is known")
	_, others := raftconf.Split(k.member.Servers(), b.dir.NodeID())
	for _, other := range others {
		memberCtx, cancel := context.WithTimeout(ctx, DiscoveryTimeout)
		err = b.peers.ChangeMembership(memberCtx, raftconf.PeerOf(other), change)
		cancel()

		// Only the leader returns success or ErrUnknownMember. On any other error, try the next
		// member.
		isLeadersAnswer := err == nil || errors.Is(err, consent.ErrUnknownMember)
		if isLeadersAnswer {
			return err
		}
	}

	if len(b.options.Join) == 0 {
		return err
	}
	return k.registerAtJoinAddresses(ctx)
}

// registerAtJoinAddresses registers this replica through the members of its cluster that respond at
// the addresses in Options.Join.
func (k *AddressKeeper) registerAtJoinAddresses(ctx context.Context) error {
	b := k.bootstrap
	seen, err := b.discover(ctx, b.options.Join)
	if err != nil {
		return err
	}
	clusterID := b.dir.Binding().ClusterID
	members := ofCluster(seen.inState(peerv1.NodeState_NODE_STATE_MEMBER), clusterID)
	if len(members) == 0 {
		return fmt.Errorf("no replica of the cluster is reachable%s", seen.probeErrors())
	}

	// These members may have moved too. Raft needs their new addresses to elect a leader, and only
	// a leader can update the configuration.
	for _, listed := range k.member.Servers() {
		for _, found := range members {
			if id := found.GetNodeId(); id == string(listed.ID) {
				k.mux.Redirect(id, string(listed.Address), found.GetAddress())
			}
		}
	}
	return b.registerVia(ctx, members, clusterID)
}
