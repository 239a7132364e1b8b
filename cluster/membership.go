package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/consentd/consentd/cluster/internal/async"
	"github.com/consentd/consentd/cluster/internal/nodeerr"
	"github.com/consentd/consentd/cluster/internal/peernet"
	"github.com/consentd/consentd/consent"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
	"github.com/consentd/consentd/store"
	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// membership changes the cluster's members, on the leader. Changes are made one at a time, each
// checked against the health of the members at that moment. Automatic promotions are no exception.
// Raft's prevIndex can't make a change conditional on the checked configuration, because
// raft.GetConfiguration returns no index.
//
// The preference that a member stays a learner is written to the log before the change that it
// belongs to. So the promoter can't undo a demotion. If the change itself fails, the remaining
// preference has no effect on a voter.
type membership struct {
	self          string
	node          memberNode
	raft          *raft.Raft
	notes         *memberNotes
	log           *slog.Logger
	settleTimeout time.Duration // how long after an election members may be reported unhealthy
	changing      chan struct{} // semaphore, held during a change
}

// memberNode is the part of a Node that its membership needs.
type memberNode interface {
	clusterHealth(context.Context) health
	// staysLearner reports whether a member isn't to be promoted.
	staysLearner(id string) bool
	// setMember executes a command about a member, as the leader.
	setMember(context.Context, store.MemberCommand) error
	// unresponsive reports whether a member doesn't answer Raft.
	unresponsive(id string) bool
	// answersAt reports whether a member can be reached at an address.
	answersAt(context.Context, Peer) bool
	// movedAddress returns a placeholder for the address of a member that has moved.
	movedAddress(Peer) string
	// transferTo makes another voter the leader.
	transferTo(Peer) error
	// probeDisks has all disks store an entry.
	probeDisks()
}

func newMembership(
	n memberNode, notes *memberNotes, r *raft.Raft, electionTimeout time.Duration,
) *membership {
	return &membership{
		self: notes.dir.NodeID(), node: n, raft: r, notes: notes, log: notes.log,
		settleTimeout: electionsPerBound * electionTimeout, changing: make(chan struct{}, 1),
	}
}

func (n *Node) staysLearner(id string) bool { return n.store.StaysLearner(id) }

func (n *Node) setMember(ctx context.Context, m store.MemberCommand) error {
	return n.proposeLocal(ctx, store.Command{Member: &m})
}

// errTransferred is returned by change when this replica has transferred its leadership, so that
// the next leader can make the change.
var errTransferred = errors.New("leadership was transferred")

// change makes a membership change, or returns the reason why it can't. Before the leader removes
// or demotes itself, it transfers its leadership.
func (m *membership) change(ctx context.Context, request *peerv1.ChangeMembershipRequest) error {
	return m.exclusively(ctx, func(all *health) error {
		kind := request.GetChange()
		id := request.GetNodeId()
		target := all.find(id)

		// These changes need no member with the id.
		switch kind {
		case peerv1.MembershipChange_MEMBERSHIP_CHANGE_ADD:
			return m.add(ctx, all, request)
		case peerv1.MembershipChange_MEMBERSHIP_CHANGE_TRANSFER:
			if id == "" {
				return m.transferToBest(ctx, all)
			}
		case peerv1.MembershipChange_MEMBERSHIP_CHANGE_REMOVE:
			// A former member may have left a note, which blocks checks if it is about lost writes.
			// So it can be removed too.
			if target != nil || m.notes.stopOf(id) != nil {
				return m.remove(ctx, all, request)
			}
		}

		if target == nil {
			return fmt.Errorf("%w: the members are %s, not %q", consent.ErrUnknownMember,
				idsOf(all.members, ", "), id)
		}
		switch kind {
		case peerv1.MembershipChange_MEMBERSHIP_CHANGE_TRANSFER:
			return m.transfer(ctx, target)
		case peerv1.MembershipChange_MEMBERSHIP_CHANGE_PROMOTE:
			return m.promote(ctx, all, target)
		case peerv1.MembershipChange_MEMBERSHIP_CHANGE_DEMOTE:
			return m.demote(ctx, all, target)
		default:
			return nodeerr.Refuse("%s, which leads, doesn't know the change %s: upgrade it first", m.self,
				kind)
		}
	})
}

// remove removes a member, and the note about its stop. After force-new, or after a leader has
// failed halfway, only the note is left to remove.
func (m *membership) remove(
	ctx context.Context, all *health, request *peerv1.ChangeMembershipRequest,
) error {
	id := request.GetNodeId()
	if !request.GetGoneForGood() {
		// The removal forgets a last copy, so the operator has to say that its data is lost.
		if err := m.notes.checkLastCopy(id); err != nil {
			return err
		}
	}

	if target := all.find(id); target != nil {
		if err := m.releaseVoter(ctx, all, target); err != nil {
			return err
		}
		removal := m.raft.RemoveServer(raft.ServerID(id), 0, 0)
		if err := m.waitRaft(ctx, "removing "+id, removal.Error); err != nil {
			return err
		}
	}

	m.notes.forget(id)
	if err := m.node.setMember(ctx, store.MemberCommand{ID: id, Removed: true}); err != nil {
		m.log.Warn("failed to delete the settings of a removed replica, which is harmless",
			"replica", id, "error", err)
	}
	return nil
}

// autoPromote promotes a learner that the promoter has found healthy, if it still is.
func (m *membership) autoPromote(ctx context.Context, id string) error {
	ctx, cancel := context.WithTimeout(ctx, changeTimeout)
	defer cancel()

	return m.exclusively(ctx, func(all *health) error {
		target := all.find(id)
		if target == nil || !m.isPromotable(target) {
			return nil
		}
		return m.promote(ctx, all, target)
	})
}

// isPromotable reports whether a member is a healthy learner that isn't meant to stay a learner.
func (m *membership) isPromotable(target *member) bool {
	return !target.voter && target.unhealthy == "" && !m.node.staysLearner(target.ID)
}

// exclusively calls change with the members' health while no other change is being made.
func (m *membership) exclusively(ctx context.Context, change func(*health) error) error {
	select {
	case m.changing <- struct{}{}:
		defer func() { <-m.changing }()
	case <-ctx.Done():
		return nodeerr.Refuse("another change is still being made: try again when it is done")
	}

	all := m.waitHealthy(ctx)
	return change(&all)
}

// waitHealthy returns the members' health. While a member is unhealthy, it repeats the collection
// for up to settleTimeout, because members have different terms right after an election.
func (m *membership) waitHealthy(ctx context.Context) health {
	began := time.Now()
	for {
		all := m.node.clusterHealth(ctx)
		if countHealthy(all.members) == len(all.members) || time.Since(began) >= m.settleTimeout {
			return all
		}
		time.Sleep(m.settleTimeout / 20)
	}
}

// add adds a learner, or updates the address of a member.
func (m *membership) add(
	ctx context.Context, all *health, request *peerv1.ChangeMembershipRequest,
) error {
	id := request.GetNodeId()
	address := request.GetAddress()
	existing := all.find(id)
	if err := m.admit(existing, request); err != nil {
		return err
	}

	// A repeated request, or a learner that returns empty at its address, changes nothing.
	if existing != nil && existing.Address == address {
		return nil
	}

	if err := m.freeAddress(ctx, all, Peer{ID: id, Address: address}); err != nil {
		return err
	}
	if existing != nil {
		return m.setAddress(ctx, "moving "+id+" to "+address, Peer{ID: id, Address: address})
	}

	// A note under this id is about a former member.
	if m.notes.stopOf(id) != nil {
		m.notes.forget(id)
	}
	if err := m.setLearnerPreference(ctx, id, request.GetLearner()); err != nil {
		return err
	}
	return m.setAddress(ctx, "adding "+id+" at "+address, Peer{ID: id, Address: address})
}

// admit returns nil if a replica may be in the cluster under the id that it asks for. existing is
// the member with that id, or nil.
func (m *membership) admit(existing *member, request *peerv1.ChangeMembershipRequest) error {
	id := request.GetNodeId()
	if !peernet.ValidNodeID(id) || request.GetAddress() == "" {
		return nodeerr.Refuse("a member needs an id of 1 to 64 letters, digits, dots, hyphens and "+
			"underscores, and an address; not %q at %q", id, request.GetAddress())
	}

	hasNoData := !request.GetBound() // its data directory is new, or was emptied
	if err := checkAdd(existing, request); err != nil {
		// checkAdd refuses the id of a silent member only for an emptied voter. If the member
		// answers, it hasn't stopped, and another replica has claimed its id.
		if existing != nil && existing.report == nil && hasNoData {
			m.noteEmptiedVoter(id)
		}
		return err
	}

	// An empty replica must not take the place of a last copy of acknowledged writes.
	if hasNoData {
		return m.notes.checkLastCopy(id)
	}
	return nil
}

// noteEmptiedVoter records that a voter was started without its data, so that the status shows the
// remedy. The replica can't send that notice itself: it no longer knows its cluster. An earlier
// reason for the stop stays.
func (m *membership) noteEmptiedVoter(id string) {
	if m.notes.stopOf(id) != nil {
		return
	}
	m.notes.update(id, func(note *peerv1.StoppedMember) {
		note.Stop = &consentv1.MemberStop{
			Time: timestamppb.Now(), Error: "it was started with an empty data directory",
			Commands: []string{"consentd cluster remove " + id},
		}
	})
}

// freeAddress makes sure that no other member has the address that a replica claims. Raft allows
// each address only once in its configuration.
//
// If the claimant is a member and answers at the address, the address was reassigned, as happens
// with containers. The former holder then gets a placeholder. Any other claimant is refused.
func (m *membership) freeAddress(ctx context.Context, all *health, claimant Peer) error {
	address := claimant.Address
	i := slices.IndexFunc(all.members, func(other member) bool { return other.Address == address })
	if i < 0 {
		return nil
	}
	holder := all.members[i].Peer

	// A new replica can't be called before it is in the cluster, so nothing would show that the
	// holder has left the address.
	if all.find(claimant.ID) == nil || !m.node.answersAt(ctx, claimant) {
		return nodeerr.Refuse("%s is the address of %s: give each replica its own --advertise, or "+
			"remove %s if this one takes its place", address, holder.ID, holder.ID)
	}

	moved := Peer{ID: holder.ID, Address: m.node.movedAddress(holder)}
	return m.setAddress(ctx, holder.ID+" is no longer at "+address, moved)
}

// setAddress writes a replica's address to the configuration. A replica that is missing there
// becomes a learner. A voter keeps its vote, in spite of the name AddNonvoter.
func (m *membership) setAddress(ctx context.Context, description string, replica Peer) error {
	addition := m.raft.AddNonvoter(
		raft.ServerID(replica.ID), raft.ServerAddress(replica.Address), 0, 0)
	return m.waitRaft(ctx, description, addition.Error)
}

// releaseVoter returns nil if the remaining voters can go on without a member. If the member is
// this replica, releaseVoter transfers leadership first and returns errTransferred.
func (m *membership) releaseVoter(ctx context.Context, all *health, target *member) error {
	if !target.voter {
		return nil // a learner belongs to no majority, and never leads
	}
	if err := checkVoters(all.voters(target.ID)); err != nil {
		return err
	}
	if target.ID != m.self {
		return nil
	}

	if err := m.transferToBest(ctx, all); err != nil {
		return err
	}
	return errTransferred
}

// promote makes a learner a voter, and deletes its learner preference.
func (m *membership) promote(ctx context.Context, all *health, target *member) error {
	if target.voter {
		// A demotion that has failed halfway may have left the preference.
		return m.setLearnerPreference(ctx, target.ID, false)
	}

	if target.unhealthy != "" {
		return nodeerr.Refuse("%s %s: a voter has to be healthy and to have caught up; wait, and look "+
			"at the cluster's status", target.ID, target.unhealthy)
	}
	if err := checkVoters(append(all.voters(), *target)); err != nil {
		return err
	}

	if err := m.setLearnerPreference(ctx, target.ID, false); err != nil {
		return err
	}
	promotion := m.raft.AddVoter(raft.ServerID(target.ID), raft.ServerAddress(target.Address), 0, 0)
	return m.waitRaft(ctx, "promoting "+target.ID, promotion.Error)
}

// demote makes a member a learner, and keeps the promoter from promoting it.
func (m *membership) demote(ctx context.Context, all *health, target *member) error {
	if err := m.releaseVoter(ctx, all, target); err != nil {
		return err
	}
	if err := m.setLearnerPreference(ctx, target.ID, true); err != nil {
		return err
	}
	if !target.voter {
		return nil // the preference alone keeps a learner from being promoted
	}

	demotion := m.raft.DemoteVoter(raft.ServerID(target.ID), 0, 0)
	return m.waitRaft(ctx, "demoting "+target.ID, demotion.Error)
}

// transferToBest makes the most suitable other voter the leader.
func (m *membership) transferToBest(ctx context.Context, all *health) error {
	next, err := all.successor()
	if err != nil {
		return err
	}
	return m.transfer(ctx, next)
}

// transfer makes a member the leader, if it is fit to lead.
func (m *membership) transfer(ctx context.Context, to *member) error {
	switch {
	case to.ID == m.self:
		return nil
	case !to.voter:
		return nodeerr.Refuse("%s is a learner, and only a voter can lead: promote it first", to.ID)
	case to.unhealthy != "":
		return nodeerr.Refuse("%s %s: only a healthy voter can lead", to.ID, to.unhealthy)
	case m.node.unresponsive(to.ID):
		// Raft would refuse writes until the transfer times out.
		return nodeerr.Refuse("%s doesn't answer Raft: only a healthy voter can lead", to.ID)
	}

	return m.waitRaft(ctx, "handing leadership over to "+to.ID, func() error {
		return m.node.transferTo(to.Peer)
	})
}

// setLearnerPreference records whether a member stays a learner.
func (m *membership) setLearnerPreference(ctx context.Context, id string, staysLearner bool) error {
	if m.node.staysLearner(id) == staysLearner {
		return nil
	}

	command := store.MemberCommand{ID: id, StaysLearner: staysLearner}
	if err := m.node.setMember(ctx, command); err != nil {
		return nodeerr.Refuse("it couldn't be recorded whether %s stays a learner (%w): try again", id, err)
	}
	return nil
}

// waitRaft waits for a configuration change or leadership transfer of Raft, and logs the result.
func (m *membership) waitRaft(ctx context.Context, description string, wait func() error) error {
	err := async.Wait(ctx, wait)
	if err == nil {
		m.log.Info("changed the members", "change", description)
		return nil
	}
	m.log.Warn("failed to change the members", "change", description, "error", err)

	switch {
	case nodeerr.IsAny(err, raft.ErrNotLeader, raft.ErrLeadershipTransferInProgress):
		// Raft hasn't begun the change, so the caller may repeat it with the next leader.
		return fmt.Errorf("%w (%s: %w)", consent.ErrNoLeader, description, err)
	case nodeerr.IsAny(err, raft.ErrLeadershipLost, raft.ErrRaftShutdown), ctx.Err() != nil:
		// The change may be in the log, and may still be committed.
		return nodeerr.Refuse("%s may or may not have happened (%w): look at the cluster's status",
			description, err)
	default:
		return nodeerr.Refuse("%s failed (%w): try again, and look at the leader's log if it fails again",
			description, err)
	}
}
