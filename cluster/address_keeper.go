package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/consentd/consentd/consent"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
	"github.com/hashicorp/raft"
)

// addressKeeper keeps this replica's address in the cluster's configuration up to date. It
// registers the replica again while the configuration has another address, or while the leader is
// silent, because the leader may be sending to an old address. This is also how a removed replica
// learns of its removal: Raft doesn't notify it, and its leader just falls silent.
//
// If a majority of the members change their addresses at once, the configuration leads to none of
// them, and no leader can be elected that would update it. So a replica that hears of no leader
// looks the members up at Options.Join, and reaches them by id.
type addressKeeper struct {
	node           *Node
	waitLog        waitLogger
	startedAt      time.Time
	unknownAnswers int // ErrUnknownMember answers since the last contact with the cluster
}

const (
	// after this many election timeouts of silence the leader may be using an old address.
	maxSilentElections = 8
	// A leader that has just lost its leadership may not know of its successor's changes. By the
	// time of the second answer such a leader has stepped down.
	maxUnknownAnswers = 2
)

// check registers this replica again if necessary.
func (k *addressKeeper) check(ctx context.Context) {
	n := k.node
	// happens on a leader that has removed itself
	if n.raft.State() == raft.Shutdown && ctx.Err() == nil {
		n.failStop.report(k.removedError())
		return
	}
	self, _ := splitMembers(n.servers(), n.dir.nodeID)
	isRegistered := self.ID == "" || self.Address == n.address()
	silence := min(time.Since(n.raft.LastContact()), time.Since(k.startedAt))
	if isRegistered && (n.raft.State() == raft.Leader ||
		silence < maxSilentElections*n.options.tuning.electionTimeout) {
		k.unknownAnswers = 0
		k.waitLog.since = time.Time{}
		return
	}
	if err := n.confirmStart(ctx, n.servers()); err != nil { // a copy must not take the address
		n.failStop.report(err)
		return
	}
	switch err := n.register(ctx); {
	case errors.Is(err, consent.ErrUnknownMember):
		if k.unknownAnswers++; k.unknownAnswers == maxUnknownAnswers {
			n.failStop.report(k.removedError())
		}
	case err != nil && ctx.Err() == nil:
		binding := n.dir.binding()
		reason, fields := "looking for the cluster's leader", []any(nil)
		if binding.founder != "" {
			reason, fields = "waiting for a replica to create the cluster", []any{
				"replica", binding.founder, "hint",
				"if it is lost, empty the data directories of all replicas, and start again",
			}
		} else if binding.state == stateJoining {
			reason = "waiting for the cluster's leader"
		}
		k.waitLog.waiting(reason, append(fields, "cluster", binding.clusterID, "error", err)...)
	default:
		k.unknownAnswers = 0
	}
}

func (k *addressKeeper) removedError() error {
	n := k.node
	return fmt.Errorf("%w: cluster %s has no replica %s, or removed it. To add it again, start "+
		"it with an empty data directory", ErrRemoved, n.dir.binding().clusterID, n.dir.nodeID)
}

// register makes the leader check that the configuration contains this replica with its address. It
// tries the other members in this replica's configuration, one of which may lead. Then it tries the
// members that answer at the addresses in Options.Join.
func (n *Node) register(ctx context.Context) error {
	change := addRequest(n.dir.nodeID, string(n.address()), n.options.Learner, true, n.instance[:])
	if n.raft.State() == raft.Leader {
		return n.ChangeMembership(ctx, change)
	}
	err := errors.New("no other replica is known")
	_, others := splitMembers(n.servers(), n.dir.nodeID)
	for _, s := range others {
		memberCtx, cancel := context.WithTimeout(ctx, discoveryTimeout)
		err = n.peers.ChangeMembership(memberCtx, peerOf(s), change)
		cancel()
		if err == nil || errors.Is(err, consent.ErrUnknownMember) {
			return err
		}
	}
	if len(n.options.Join) == 0 {
		return err
	}
	seen, err := n.discover(ctx, n.options.Join)
	if err != nil {
		return err
	}
	clusterID := n.dir.binding().clusterID
	members := slices.DeleteFunc(seen.inState(peerv1.NodeState_NODE_STATE_MEMBER),
		func(s peerInfo) bool { return s.GetClusterId() != clusterID })
	if len(members) == 0 {
		return fmt.Errorf("no member of the cluster answers%s", seen.probeErrors())
	}
	for _, s := range n.servers() {
		for _, m := range members {
			if m.GetNodeId() == string(s.ID) {
				n.options.Wire.Redirect(m.GetNodeId(), string(s.Address), m.GetAddress())
			}
		}
	}
	return n.registerVia(ctx, members, clusterID)
}

func (n *Node) answersAt(ctx context.Context, m Peer) bool {
	if m.ID == n.dir.nodeID {
		return m.Address == string(n.address())
	}
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()
	_, err := n.peers.Report(ctx, m)
	return err == nil
}

// movedAddress returns the placeholder in the cluster's configuration for the address of a member
// that has moved, and whose old address belongs to another member now, until the member registers
// its new one. This replica still reaches the member.
func (n *Node) movedAddress(m Peer) string {
	moved := m.ID + " moved"
	if n.options.Wire != nil {
		n.options.Wire.Redirect(m.ID, moved, n.options.Wire.AddressOf(m.ID, m.Address))
	}
	return moved
}
