// Package membership implements cluster membership changes and leadership transfers.
//
// The [Changer] adds, removes, promotes and demotes members, and transfers leadership. The
// [Promoter] promotes learners that have caught up, and moves leadership away from a slow disk.
// [SpaceHandover] moves it away from a full disk. All three act on the leader only. The [RulesGate]
// keeps commands out of the log that a member couldn't apply.
//
// Subpackages track the members: health evaluates their reports, peerstate persists their last
// known state, and bootstrap adds a new replica to a cluster.
package membership

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/consentd/consentd/cluster/internal/async"
	"github.com/consentd/consentd/cluster/internal/membership/health"
	"github.com/consentd/consentd/cluster/internal/membership/peerstate"
	"github.com/consentd/consentd/cluster/internal/nodeerr"
	"github.com/consentd/consentd/cluster/internal/peernet"
	"github.com/consentd/consentd/cluster/internal/raftconf"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/store"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
	"github.com/hashicorp/raft"
)

// Changer applies membership changes on the leader. All changes, including automatic promotions,
// are serialized and validated against the members' current health. Raft's prevIndex can't make a
// change conditional on the validated configuration, because raft.GetConfiguration returns no
// index.
//
// A member's StaysLearner setting is committed before the configuration change, so that the
// Promoter can't undo a demotion. If the change then fails, the leftover setting has no effect on a
// voter.
type Changer struct {
	self          string
	replica       Replica
	raft          *raft.Raft
	notes         *peerstate.Notes
	log           *slog.Logger
	settleTimeout time.Duration
	changing      chan struct{} // semaphore, held during a change
}

// Replica is the interface that a Changer needs from the local replica.
type Replica interface {
	// Health collects the health of all members.
	Health(context.Context) health.Cluster
	// StaysLearner reports whether a member is excluded from automatic promotion.
	StaysLearner(id string) bool
	// SetMember commits a member's settings. This replica must be the leader.
	SetMember(context.Context, store.MemberCommand) error
	// Unresponsive reports whether a member doesn't respond to Raft.
	Unresponsive(id string) bool
	// AnswersAt reports whether a member can be reached at an address.
	AnswersAt(context.Context, raftconf.Peer) bool
	// MovedAddress returns a placeholder for the address of a member that has moved.
	MovedAddress(raftconf.Peer) string
	// TransferTo makes another voter the leader.
	TransferTo(raftconf.Peer) error
	// ProbeDisks proposes an empty entry, so that every member measures its sync time.
	ProbeDisks()
}

// Options configure a Changer. All fields are required.
type Options struct {
	Self    string // the id of this replica
	Replica Replica
	Raft    *raft.Raft
	Notes   *peerstate.Notes
	Logger  *slog.Logger

	// SettleTimeout is how long after an election members may be reported unhealthy.
	SettleTimeout time.Duration
}

// NewChanger returns a Changer. Raft must already be running.
func NewChanger(o Options) *Changer {
	return &Changer{
		self:          o.Self,
		replica:       o.Replica,
		raft:          o.Raft,
		notes:         o.Notes,
		log:           o.Logger,
		settleTimeout: o.SettleTimeout,
		changing:      make(chan struct{}, 1),
	}
}

// ErrRemoved is the fatal error of a replica that isn't a member of its cluster.
//
// The text must not change: stopnotice matches it in datadir.LastCopyFile, which another version
// may have written.
var ErrRemoved = errors.New("this replica doesn't belong to its cluster")

// ErrTransferred is returned by Change after a leadership transfer. The caller must send the change
// to the new leader.
var ErrTransferred = errors.New("leadership was transferred")

// Change validates and applies a membership change. The leader transfers leadership before it
// removes or demotes itself.
func (c *Changer) Change(ctx context.Context, request *peerv1.ChangeMembershipRequest) error {
	return c.withChangeLock(ctx, func(all *health.Cluster) error {
		kind := request.GetChange()
		id := request.GetNodeId()
		target := all.Find(id)

		// These changes don't require id to be a current member.
		switch kind {
		case peerv1.MembershipChange_MEMBERSHIP_CHANGE_ADD:
			return c.add(ctx, all, request)
		case peerv1.MembershipChange_MEMBERSHIP_CHANGE_TRANSFER:
			if id == "" {
				return c.transferToBest(ctx, all)
			}
		case peerv1.MembershipChange_MEMBERSHIP_CHANGE_REMOVE:
			// Also allow removing a former member that still has a stop notice, because a notice
			// about lost writes blocks checks until it is deleted.
			if target != nil || c.notes.StopOf(id) != nil {
				return c.remove(ctx, all, request)
			}
		}

		if target == nil {
			return fmt.Errorf("%w: expected one of %s, got %q", consent.ErrUnknownMember,
				health.JoinIDs(all.Members, ", "), id)
		}
		switch kind {
		case peerv1.MembershipChange_MEMBERSHIP_CHANGE_TRANSFER:
			return c.Transfer(ctx, target)
		case peerv1.MembershipChange_MEMBERSHIP_CHANGE_PROMOTE:
			return c.promote(ctx, all, target)
		case peerv1.MembershipChange_MEMBERSHIP_CHANGE_DEMOTE:
			return c.demote(ctx, all, target)
		default:
			return nodeerr.Refuse("leader %s doesn't support the change %s: upgrade it first",
				c.self,
				kind)
		}
	})
}

// remove removes a member and deletes its stop notice, the saved reason why it stopped itself (see
// package stopnotice). After force-new or an interrupted removal, only the notice may be left.
func (c *Changer) remove(
	ctx context.Context, all *health.Cluster, request *peerv1.ChangeMembershipRequest,
) error {
	id := request.GetNodeId()
	if !request.GetGoneForGood() {
		// Require confirmation if the member holds the only copy of acknowledged writes.
		if err := c.notes.CheckLastCopy(id); err != nil {
			return err
		}
	}

	if target := all.Find(id); target != nil {
		if err := c.releaseVoter(ctx, all, target); err != nil {
			return err
		}
		removal := c.raft.RemoveServer(raft.ServerID(id), 0, 0)
		if err := c.waitRaft(ctx, "removing "+id, removal.Error); err != nil {
			return err
		}
	}

	c.notes.Forget(id)
	if err := c.replica.SetMember(ctx, store.MemberCommand{ID: id, Removed: true}); err != nil {
		c.log.Warn("failed to delete the settings of a removed replica, which is harmless",
			"replica", id, "error", err)
	}
	return nil
}

// autoPromote promotes a learner selected by the Promoter, after rechecking its health.
func (c *Changer) autoPromote(ctx context.Context, id string) error {
	ctx, cancel := context.WithTimeout(ctx, ChangeTimeout)
	defer cancel()

	return c.withChangeLock(ctx, func(all *health.Cluster) error {
		target := all.Find(id)
		if target == nil || !c.isPromotable(target) {
			return nil
		}
		return c.promote(ctx, all, target)
	})
}

// isPromotable reports whether a member is a healthy learner that isn't meant to stay a learner.
func (c *Changer) isPromotable(target *health.Member) bool {
	return !target.Voter && target.Unhealthy == "" && !c.replica.StaysLearner(target.ID)
}

// withChangeLock runs the change callback under the membership change lock, passing it the members'
// current health.
func (c *Changer) withChangeLock(ctx context.Context, change func(*health.Cluster) error) error {
	select {
	case c.changing <- struct{}{}:
		defer func() { <-c.changing }()
	case <-ctx.Done():
		return nodeerr.Refuse("another membership change is in progress: try again later")
	}

	all := c.waitHealthy(ctx)
	return change(&all)
}

// waitHealthy returns the members' health. While a member is unhealthy, it retries the collection
// for up to settleTimeout, because members have different terms right after an election.
func (c *Changer) waitHealthy(ctx context.Context) health.Cluster {
	began := time.Now()
	for {
		all := c.replica.Health(ctx)
		allHealthy := health.CountHealthy(all.Members) == len(all.Members)
		if allHealthy || time.Since(began) >= c.settleTimeout {
			return all
		}
		time.Sleep(c.settleTimeout / 20)
	}
}

// add adds a learner, or updates the address of a member.
func (c *Changer) add(
	ctx context.Context, all *health.Cluster, request *peerv1.ChangeMembershipRequest,
) error {
	id := request.GetNodeId()
	address := request.GetAddress()
	existing := all.Find(id)
	if err := c.admit(existing, request); err != nil {
		return err
	}

	// If the member is already registered at this address, there is nothing to do. The request is a
	// retry, or comes from a learner rejoining without its data.
	if existing != nil && existing.Address == address {
		return nil
	}

	if err := c.freeAddress(ctx, all, raftconf.Peer{ID: id, Address: address}); err != nil {
		return err
	}
	if existing != nil {
		return c.setAddress(ctx, "moving "+id+" to "+address, raftconf.Peer{
			ID:      id,
			Address: address,
		})
	}

	// Delete any stop notice left by a former member with the same id.
	if c.notes.StopOf(id) != nil {
		c.notes.Forget(id)
	}
	if err := c.setLearnerPreference(ctx, id, request.GetLearner()); err != nil {
		return err
	}
	return c.setAddress(ctx, "adding "+id+" at "+address, raftconf.Peer{ID: id, Address: address})
}

// admit checks whether a replica may join under the requested id. existing is the member with that
// id, or nil.
func (c *Changer) admit(existing *health.Member, request *peerv1.ChangeMembershipRequest) error {
	id := request.GetNodeId()
	if !peernet.ValidNodeID(id) || request.GetAddress() == "" {
		return nodeerr.Refuse("invalid replica %q at %q: expected an address and an id of 1 to 64 "+
			"letters, digits, dots, hyphens or underscores", id, request.GetAddress())
	}

	hasNoData := !request.GetBound() // the replica's data directory is new or wiped
	if err := checkAdd(existing, request); err != nil {
		// Record a voter that is rejoining with an empty data directory. If the existing member
		// still responds, it hasn't lost its data: another replica is using its id.
		if existing != nil && existing.Report == nil && hasNoData {
			c.notes.NoteEmptiedVoter(id)
		}
		return err
	}

	// An empty replica must not replace one that has the last copy of acknowledged writes.
	if hasNoData {
		return c.notes.CheckLastCopy(id)
	}
	return nil
}

// freeAddress makes sure that no other member has the address that a replica claims. Raft allows
// each address only once in its configuration.
//
// If the claimant is a member and responds at the address, the address was reassigned, as happens
// with containers. The previous holder is then given a placeholder address. Any other claimant is
// rejected.
func (c *Changer) freeAddress(
	ctx context.Context, all *health.Cluster, claimant raftconf.Peer,
) error {
	address := claimant.Address
	i := slices.IndexFunc(all.Members,
		func(other health.Member) bool { return other.Address == address })
	if i < 0 {
		return nil
	}
	holder := all.Members[i].Peer

	// Reassign the address only to an existing member that responds there. A new replica can't be
	// contacted to verify its claim, so it is rejected.
	if all.Find(claimant.ID) == nil || !c.replica.AnswersAt(ctx, claimant) {
		return nodeerr.Refuse("address %s is already used by %s: set a unique --advertise, or "+
			"remove %s if this replica replaces it", address, holder.ID, holder.ID)
	}

	moved := raftconf.Peer{ID: holder.ID, Address: c.replica.MovedAddress(holder)}
	return c.setAddress(ctx, holder.ID+" is no longer at "+address, moved)
}

// setAddress writes a replica's address to the configuration. An unknown replica is added as a
// learner. Despite its name, AddNonvoter doesn't demote an existing voter.
func (c *Changer) setAddress(ctx context.Context, description string, replica raftconf.Peer) error {
	addition := c.raft.AddNonvoter(
		raft.ServerID(replica.ID), raft.ServerAddress(replica.Address), 0, 0)
	return c.waitRaft(ctx, description, addition.Error)
}

// releaseVoter checks that the remaining voters keep a quorum without the given member. If the
// member is this replica, it transfers leadership first and returns ErrTransferred.
func (c *Changer) releaseVoter(
	ctx context.Context, all *health.Cluster, target *health.Member,
) error {
	if !target.Voter {
		return nil // a learner doesn't count toward the quorum, and never leads
	}
	if err := health.CheckVoters(all.Voters(target.ID)); err != nil {
		return err
	}
	if target.ID != c.self {
		return nil
	}

	if err := c.transferToBest(ctx, all); err != nil {
		return err
	}
	return ErrTransferred
}

// promote makes a learner a voter, and clears its StaysLearner setting.
func (c *Changer) promote(ctx context.Context, all *health.Cluster, target *health.Member) error {
	if target.Voter {
		// Clear the StaysLearner setting that an interrupted demotion may have left behind.
		return c.setLearnerPreference(ctx, target.ID, false)
	}

	if target.Unhealthy != "" {
		return nodeerr.Refuse("%s %s: wait until 'consentd cluster status' shows it as healthy "+
			"and caught up", target.ID, target.Unhealthy)
	}
	if err := health.CheckVoters(append(all.Voters(), *target)); err != nil {
		return err
	}

	if err := c.setLearnerPreference(ctx, target.ID, false); err != nil {
		return err
	}
	promotion := c.raft.AddVoter(raft.ServerID(target.ID), raft.ServerAddress(target.Address), 0, 0)
	return c.waitRaft(ctx, "promoting "+target.ID, promotion.Error)
}

// demote makes a member a learner, and excludes it from automatic promotion.
func (c *Changer) demote(ctx context.Context, all *health.Cluster, target *health.Member) error {
	if err := c.releaseVoter(ctx, all, target); err != nil {
		return err
	}
	if err := c.setLearnerPreference(ctx, target.ID, true); err != nil {
		return err
	}
	if !target.Voter {
		return nil // already a learner, so setting StaysLearner is enough
	}

	demotion := c.raft.DemoteVoter(raft.ServerID(target.ID), 0, 0)
	return c.waitRaft(ctx, "demoting "+target.ID, demotion.Error)
}

// transferToBest makes the most suitable other voter the leader.
func (c *Changer) transferToBest(ctx context.Context, all *health.Cluster) error {
	next, err := all.Successor()
	if err != nil {
		return err
	}
	return c.Transfer(ctx, next)
}

// Transfer transfers leadership to the given member, if it is eligible.
func (c *Changer) Transfer(ctx context.Context, to *health.Member) error {
	switch {
	case to.ID == c.self:
		return nil
	case !to.Voter:
		return nodeerr.Refuse("%s is a learner, and only a voter can lead: promote it first", to.ID)
	case to.Unhealthy != "":
		return nodeerr.Refuse("%s %s: only a healthy voter can lead", to.ID, to.Unhealthy)
	case c.replica.Unresponsive(to.ID):
		// Fail fast: a transfer to an unresponsive voter would block writes until it timed out.
		return nodeerr.Refuse("%s isn't responding to Raft requests: only a healthy voter can lead",
			to.ID)
	}

	return c.waitRaft(ctx, "transferring leadership to "+to.ID, func() error {
		return c.replica.TransferTo(to.Peer)
	})
}

// setLearnerPreference records whether a member stays a learner.
func (c *Changer) setLearnerPreference(ctx context.Context, id string, staysLearner bool) error {
	if c.replica.StaysLearner(id) == staysLearner {
		return nil
	}

	command := store.MemberCommand{ID: id, StaysLearner: staysLearner}
	if err := c.replica.SetMember(ctx, command); err != nil {
		return nodeerr.Refuse("failed to save the auto-promotion setting of %s (%w): try again",
			id, err)
	}
	return nil
}

// waitRaft waits for a Raft configuration change or leadership transfer, and logs the result.
func (c *Changer) waitRaft(ctx context.Context, description string, wait func() error) error {
	err := async.Wait(ctx, wait)
	if err == nil {
		c.log.Info("membership changed", "change", description)
		return nil
	}
	c.log.Warn("membership change failed", "change", description, "error", err)

	switch {
	case nodeerr.IsAny(err, raft.ErrNotLeader, raft.ErrLeadershipTransferInProgress):
		// Raft hasn't begun the change, so the caller may retry it with the next leader.
		return fmt.Errorf("%w (%s: %w)", consent.ErrNoLeader, description, err)
	case nodeerr.IsAny(err, raft.ErrLeadershipLost, raft.ErrRaftShutdown), ctx.Err() != nil:
		// The change may be in the log, and may still be committed.
		return nodeerr.Refuse("%s: outcome unknown (%w): check 'consentd cluster status'",
			description, err)
	default:
		return nodeerr.Refuse("%s failed (%w): try again, or check the leader's log",
			description, err)
	}
}

// AddRequest returns the change that adds a replica, or updates its address. bound is true if the
// replica's data directory belongs to the cluster already.
func AddRequest(
	id, address string, learner, bound bool, instance []byte,
) *peerv1.ChangeMembershipRequest {
	return &peerv1.ChangeMembershipRequest{
		Change:   peerv1.MembershipChange_MEMBERSHIP_CHANGE_ADD,
		NodeId:   id,
		Address:  address,
		Learner:  learner,
		Bound:    bound,
		Instance: instance,
	}
}

// checkAdd returns nil if a replica may be added. existing is the member with the same id, or nil.
//
// A voter that has lost its data must not rejoin under the same id, because it could vote twice in
// a term. A request with an existing member's id but without Bound set indicates such a loss. A
// learner may rejoin without its data, because it doesn't vote.
func checkAdd(existing *health.Member, add *peerv1.ChangeMembershipRequest) error {
	switch {
	case existing == nil && add.GetBound():
		return fmt.Errorf("%w (%s isn't in the cluster, or was removed)", consent.ErrUnknownMember,
			add.GetNodeId())
	case existing == nil:
		return nil
	case existing.Report != nil && bytes.Equal(existing.Report.GetInstance(), add.GetInstance()):
		// The request comes from the running member itself.
		return nil
	case existing.Report != nil:
		return nodeerr.Refuse("duplicate node id %s: the replica at %s already uses it, so give "+
			"the replica at %s another --node-id", existing.ID, existing.Address,
			add.GetAddress())
	case existing.Voter && !add.GetBound():
		return nodeerr.Refuse("%s is a voter, but was started at %s with an empty data "+
			"directory: check that its volume is mounted. If the data of %s is lost or already "+
			"merged, run 'consentd cluster remove %s' on another replica, and start this one "+
			"again", existing.ID, add.GetAddress(), existing.ID, existing.ID)
	default:
		// The member is unreachable at its known address. Accept the request, which comes from a
		// member that has moved, or from a learner.
		return nil
	}
}

// ChangeTimeout limits a membership change if the caller's context has no deadline. It allows for
// the election that is needed to remove or demote the leader.
const ChangeTimeout = 15 * time.Second
