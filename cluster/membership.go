package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/consentd/consentd/cluster/internal/peernet"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/answers"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
	"github.com/consentd/consentd/store"
	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// changeTimeout is how long a membership change may take if the caller's context has no deadline. A
// change that removes the leader's own vote also needs an election.
const changeTimeout = 15 * time.Second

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

// memberNode is the replica of a membership.
type memberNode interface {
	clusterHealth(context.Context) health
	staysLearner(id string) bool // whether a member isn't to be promoted
	// setMember executes a command about a member, as the leader.
	setMember(context.Context, store.MemberCommand) error
	unresponsive(id string) bool          // whether a member doesn't answer Raft
	answersAt(context.Context, Peer) bool // whether a member can be reached at an address
	movedAddress(Peer) string             // replaces the address of a member that has moved
	transferTo(Peer) error                // makes another voter the leader
	probeDisks()                          // has all disks store an entry
}

func newMembership(
	n memberNode, notes *memberNotes, r *raft.Raft, electionTimeout time.Duration,
) *membership {
	return &membership{
		self: notes.dir.nodeID, node: n, raft: r, notes: notes, log: notes.log,
		settleTimeout: electionsPerBound * electionTimeout, changing: make(chan struct{}, 1),
	}
}

func (n *Node) staysLearner(id string) bool { return n.store.StaysLearner(id) }

func (n *Node) setMember(ctx context.Context, m store.MemberCommand) error {
	_, err := n.proposeLocal(ctx, store.Command{Member: &m})
	return err
}

// errTransferred is returned by change when this replica has transferred its leadership, so that
// the next leader can make the change.
var errTransferred = errors.New("leadership was transferred")

// change makes a membership change, or returns the reason why it can't. Before the leader removes
// or demotes itself, it transfers its leadership.
func (m *membership) change(ctx context.Context, c *peerv1.ChangeMembershipRequest) error {
	return m.exclusively(ctx, func(r *health) error {
		id, target := c.GetNodeId(), r.find(c.GetNodeId())
		switch kind := c.GetChange(); {
		case kind == peerv1.MembershipChange_MEMBERSHIP_CHANGE_ADD:
			return m.add(ctx, r, c)
		case kind == peerv1.MembershipChange_MEMBERSHIP_CHANGE_TRANSFER && id == "":
			return m.transferToBest(ctx, r)
		case kind == peerv1.MembershipChange_MEMBERSHIP_CHANGE_REMOVE &&
			(target != nil || m.notes.stopOf(id) != nil):
			return m.remove(ctx, r, c)
		case target == nil:
			return fmt.Errorf("%w: the members are %s, not %q", consent.ErrUnknownMember,
				idsOf(r.members, ", "), id)
		case kind == peerv1.MembershipChange_MEMBERSHIP_CHANGE_TRANSFER:
			return m.transfer(ctx, target)
		case kind == peerv1.MembershipChange_MEMBERSHIP_CHANGE_PROMOTE:
			return m.promote(ctx, r, target)
		case kind == peerv1.MembershipChange_MEMBERSHIP_CHANGE_DEMOTE:
			if err := m.releaseVoter(ctx, r, target); err != nil {
				return err
			}
			if err := m.setLearnerPreference(ctx, id, true); err != nil || !target.voter {
				return err
			}
			return m.waitRaft(ctx, "demoting "+id,
				m.raft.DemoteVoter(raft.ServerID(id), 0, 0).Error)
		default:
			return refuse("%s, which leads, doesn't know the change %s: upgrade it first", m.self,
				kind)
		}
	})
}

// remove removes a member, and the note about its stop. After force-new, or after a leader has
// failed halfway, only the note is left.
func (m *membership) remove(
	ctx context.Context, r *health, c *peerv1.ChangeMembershipRequest,
) error {
	id := c.GetNodeId()
	if !c.GetGoneForGood() {
		if err := m.notes.checkLastCopy(id); err != nil {
			return err
		}
	}

	if target := r.find(id); target != nil {
		if err := m.releaseVoter(ctx, r, target); err != nil {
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
	return m.exclusively(ctx, func(r *health) error {
		target := r.find(id)
		if target == nil || target.voter || target.unhealthy != "" || m.node.staysLearner(id) {
			return nil
		}
		return m.promote(ctx, r, target)
	})
}

// exclusively calls f with the members' health while no other change is being made.
func (m *membership) exclusively(ctx context.Context, f func(*health) error) error {
	select {
	case m.changing <- struct{}{}:
		defer func() { <-m.changing }()
	case <-ctx.Done():
		return refuse("another change is still being made: try again when it is done")
	}
	r := m.waitHealthy(ctx)
	return f(&r)
}

// waitHealthy returns the members' health. While a member is unhealthy, it repeats the collection
// for up to settleTimeout, because members have different terms right after an election.
func (m *membership) waitHealthy(ctx context.Context) health {
	for began := time.Now(); ; time.Sleep(m.settleTimeout / 20) {
		r := m.node.clusterHealth(ctx)
		if countHealthy(r.members) == len(r.members) || time.Since(began) >= m.settleTimeout {
			return r
		}
	}
}

// add adds a learner, or updates the address of a member.
func (m *membership) add(ctx context.Context, r *health, c *peerv1.ChangeMembershipRequest) error {
	id, address := c.GetNodeId(), c.GetAddress()
	if !peernet.ValidNodeID(id) || address == "" {
		return refuse("a member needs an id of 1 to 64 letters, digits, dots, hyphens and "+
			"underscores, and an address; not %q at %q", id, address)
	}
	known := r.find(id)
	if err := checkAdd(known, c); err != nil {
		if known != nil && known.report == nil && !c.GetBound() && m.notes.stopOf(id) == nil {
			m.notes.update(id, func(note *peerv1.StoppedMember) {
				note.Stop = &consentv1.MemberStop{
					Time: timestamppb.Now(), Error: "it was started with an empty data directory",
					Commands: []string{"consentd cluster remove " + id},
				}
			})
		}
		return err
	}
	if !c.GetBound() { // its data directory is new, or was emptied
		if err := m.notes.checkLastCopy(id); err != nil {
			return err
		}
	}
	if known != nil && known.Address == address {
		return nil
	}
	// No other member may have the address in the configuration. If one has it, and the registering
	// member answers there, the address was reassigned, as those of containers are.
	i := slices.IndexFunc(r.members, func(other member) bool { return other.Address == address })
	if i >= 0 {
		other := &r.members[i]
		if known == nil || !m.node.answersAt(ctx, Peer{ID: id, Address: address}) {
			return refuse("%s is the address of %s: give each replica its own --advertise, or "+
				"remove %s if this one takes its place", address, other.ID, other.ID)
		}
		if err := m.waitRaft(ctx, other.ID+" is no longer at "+address, m.raft.AddNonvoter(
			raft.ServerID(other.ID), raft.ServerAddress(m.node.movedAddress(other.Peer)), 0, 0,
		).Error); err != nil {
			return err
		}
	}
	what := "moving " + id + " to " + address
	if known == nil {
		what = "adding " + id + " at " + address
		if m.notes.stopOf(id) != nil { // of a former member with this id
			m.notes.forget(id)
		}
		if err := m.setLearnerPreference(ctx, id, c.GetLearner()); err != nil {
			return err
		}
	}
	return m.waitRaft(ctx, what, m.raft.AddNonvoter(raft.ServerID(id), raft.ServerAddress(address),
		0, 0).Error)
}

// releaseVoter returns nil if the remaining voters can go on without a member. If the member is
// this replica, releaseVoter transfers leadership first and returns errTransferred.
func (m *membership) releaseVoter(ctx context.Context, r *health, target *member) error {
	if !target.voter {
		return nil
	}
	if err := checkVoters(r.voters(target.ID)); err != nil {
		return err
	}
	if target.ID != m.self {
		return nil
	}
	if err := m.transferToBest(ctx, r); err != nil {
		return err
	}
	return errTransferred
}

// promote makes a learner a voter, and deletes its learner preference.
func (m *membership) promote(ctx context.Context, r *health, target *member) error {
	if !target.voter {
		if target.unhealthy != "" {
			return refuse("%s %s: a voter has to be healthy and to have caught up; wait, and look "+
				"at the cluster's status", target.ID, target.unhealthy)
		}
		if err := checkVoters(append(r.voters(), *target)); err != nil {
			return err
		}
	}
	if err := m.setLearnerPreference(ctx, target.ID, false); err != nil || target.voter {
		return err
	}
	return m.waitRaft(ctx, "promoting "+target.ID,
		m.raft.AddVoter(raft.ServerID(target.ID), raft.ServerAddress(target.Address), 0, 0).Error)
}

func (m *membership) transferToBest(ctx context.Context, r *health) error {
	next, err := r.successor()
	if err != nil {
		return err
	}
	return m.transfer(ctx, next)
}

func (m *membership) transfer(ctx context.Context, to *member) error {
	switch {
	case to.ID == m.self:
		return nil
	case !to.voter:
		return refuse("%s is a learner, and only a voter can lead: promote it first", to.ID)
	case to.unhealthy != "":
		return refuse("%s %s: only a healthy voter can lead", to.ID, to.unhealthy)
	case m.node.unresponsive(to.ID): // writes would be refused until the transfer times out
		return refuse("%s doesn't answer Raft: only a healthy voter can lead", to.ID)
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
	if err := m.node.setMember(
		ctx, store.MemberCommand{ID: id, StaysLearner: staysLearner},
	); err != nil {
		return refuse("it couldn't be recorded whether %s stays a learner (%w): try again", id, err)
	}
	return nil
}

// waitRaft waits for a configuration change or leadership transfer of Raft.
func (m *membership) waitRaft(ctx context.Context, what string, doing func() error) error {
	err := waitUntil(ctx, doing)
	if err == nil {
		m.log.Info("changed the members", "change", what)
		return nil
	}
	m.log.Warn("failed to change the members", "change", what, "error", err)
	switch {
	case errors.Is(err, raft.ErrNotLeader), errors.Is(err, raft.ErrLeadershipTransferInProgress):
		return fmt.Errorf("%w (%s: %w)", consent.ErrNoLeader, what, err)
	case isAny(err, raft.ErrLeadershipLost, raft.ErrRaftShutdown), ctx.Err() != nil:
		return refuse("%s may or may not have happened (%w): look at the cluster's status", what,
			err)
	default:
		return refuse("%s failed (%w): try again, and look at the leader's log if it fails again",
			what, err)
	}
}

// waitUntil returns the result of f, or the context's error if that ends first.
func waitUntil(ctx context.Context, f func() error) error {
	done := make(chan error, 1)
	go func() { done <- f() }()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return ctx.Err()
	}
}

// refuse returns a consent.ErrMembership with a reason.
func refuse(format string, args ...any) error {
	return fmt.Errorf("%w: "+format, append([]any{consent.ErrMembership}, args...)...)
}

// maxLeaderlessElections is how many election timeouts a membership change waits for a leader.
// Elections are shorter, so that the caller should learn of a longer absence.
const maxLeaderlessElections = 8

// RemoveMember removes a member from the cluster. A leader transfers its leadership first. It
// returns consent.ErrMembership with the reason if the member can't be removed, for example because
// too few healthy voters would remain, consent.ErrUnknownMember if there is no member with this id,
// and consent.ErrNoLeader if there is no leader. A member that may have the last copy of
// acknowledged writes can't be removed until a backup of its data was restored.
func (n *Node) RemoveMember(ctx context.Context, id string) error {
	_, err := n.remove(ctx, id, false)
	return err
}

// RemoveGoneMember is RemoveMember for a member whose data is lost. If the member may have had the
// last copy of acknowledged writes, it returns the reason why the member had stopped.
func (n *Node) RemoveGoneMember(
	ctx context.Context, id string,
) (lost *consentv1.MemberStop, err error) {
	return n.remove(ctx, id, true)
}

func (n *Node) remove(
	ctx context.Context, id string, goneForGood bool,
) (lost *consentv1.MemberStop, err error) {
	if err := n.checkRunning(); err != nil {
		return nil, err
	}
	n.clusterHealth(ctx) // asks for the notes of the others
	if err := n.notes.checkLastCopy(id); err != nil {
		if !goneForGood { // a leader of a released version would remove it
			return nil, err
		}
		lost = n.notes.stopOf(id)
	}
	_, err = n.change(ctx, &peerv1.ChangeMembershipRequest{
		Change: peerv1.MembershipChange_MEMBERSHIP_CHANGE_REMOVE, NodeId: id,
		GoneForGood: goneForGood,
	})
	if err == nil && isLoss(lost) {
		n.waitRepairKnown(ctx, id)
	}
	return lost, err
}

// PromoteMember makes a learner a voter. It returns consent.ErrMembership with the learner's lag if
// the learner hasn't caught up, and otherwise the errors of RemoveMember.
func (n *Node) PromoteMember(ctx context.Context, id string) error {
	_, err := n.change(ctx, &peerv1.ChangeMembershipRequest{
		Change: peerv1.MembershipChange_MEMBERSHIP_CHANGE_PROMOTE, NodeId: id,
	})
	return err
}

// DemoteMember makes a voter a learner until PromoteMember. The errors are those of RemoveMember.
func (n *Node) DemoteMember(ctx context.Context, id string) error {
	_, err := n.change(ctx, &peerv1.ChangeMembershipRequest{
		Change: peerv1.MembershipChange_MEMBERSHIP_CHANGE_DEMOTE, NodeId: id,
	})
	return err
}

// TransferLeadership makes a voter the leader, or the most suitable voter for an empty id. It
// returns the id of the new leader. The errors are those of RemoveMember.
func (n *Node) TransferLeadership(ctx context.Context, id string) (leader string, err error) {
	last, err := n.change(ctx, &peerv1.ChangeMembershipRequest{
		Change: peerv1.MembershipChange_MEMBERSHIP_CHANGE_TRANSFER, NodeId: id,
	})
	if err != nil || last == id {
		return last, err
	}
	leader, err = n.waitNextLeader(ctx, last)
	if err == nil && id != "" && leader != id {
		return leader, refuse("%s was elected instead of %s: try again", leader, id)
	}
	return leader, err
}

// ChangeMembership changes the cluster's members if this replica leads, and returns
// consent.ErrNoLeader if it doesn't. For a change that removes its own vote, it transfers
// leadership first and forwards the change to the next leader. Every replica remembers the starts of
// members, and why one has stopped.
func (n *Node) ChangeMembership(ctx context.Context, c *peerv1.ChangeMembershipRequest) error {
	if err := n.checkRunning(); err != nil {
		return err
	}
	switch c.GetChange() {
	case peerv1.MembershipChange_MEMBERSHIP_CHANGE_STOPPED:
		return n.noteStop(c.GetStopped())
	case peerv1.MembershipChange_MEMBERSHIP_CHANGE_STARTED:
		return n.noteStart(ctx, c)
	}
	if n.leader.current.Load().local == nil {
		return fmt.Errorf("%w (%w)", consent.ErrNoLeader, ErrNotLeading)
	}
	ctx, cancel := answers.WithReplyMargin(ctx, changeTimeout)
	defer cancel()
	isNew := c.GetChange() == peerv1.MembershipChange_MEMBERSHIP_CHANGE_ADD && !c.GetBound()
	if isNew {
		if err := n.withholdOutdatedLog(ctx); err != nil {
			n.log.Warn("failed to drop the log of an older version", "error", err)
		}
	}
	err := n.membership.change(ctx, c)
	if !errors.Is(err, errTransferred) {
		return err
	}
	if _, err := n.waitNextLeader(ctx, n.dir.nodeID); err != nil {
		return err
	}
	_, err = n.forwardChange(ctx, c)
	return err
}

// change makes the leader perform a change, and returns that leader's id.
func (n *Node) change(
	ctx context.Context, c *peerv1.ChangeMembershipRequest,
) (leader string, err error) {
	if err := n.checkRunning(); err != nil {
		return "", err
	}
	ctx, cancel := answers.WithReplyMargin(ctx, changeTimeout)
	defer cancel()
	return n.forwardChange(ctx, c)
}

// forwardChange has the leader make a change, which may be this replica. While there is no leader
// it retries, for at most maxLeaderlessElections.
func (n *Node) forwardChange(
	ctx context.Context, c *peerv1.ChangeMembershipRequest,
) (leader string, err error) {
	leaderCtx, cancel := context.WithTimeout(ctx,
		maxLeaderlessElections*n.options.tuning.electionTimeout)
	defer cancel()
	for pause := minBackoff; ; pause = min(2*pause, maxBackoff) {
		r := n.leader.current.Load()
		leader, err = n.leaderID(r), consent.ErrNoLeader
		switch {
		case r.local != nil:
			err = n.ChangeMembership(ctx, c)
		case r.isRemote():
			err = n.peers.ChangeMembership(ctx, r.remote, c)
			switch {
			case isAny(err, nil, consent.ErrNoLeader, consent.ErrUnknownMember, consent.ErrMembership):
			case errors.Is(err, consent.ErrUnreached):
				err = fmt.Errorf("%w (%w)", consent.ErrNoLeader, err)
			default:
				err = refuse("the leader, %s, hasn't said whether it was done (%w): look at the "+
					"cluster's status", leader, err)
			}
		}
		if !errors.Is(err, consent.ErrNoLeader) || !n.waitRetry(leaderCtx, r, pause) {
			return leader, err
		}
	}
}

// waitNextLeader returns the id of the next leader after last.
func (n *Node) waitNextLeader(ctx context.Context, last string) (string, error) {
	// this replica stores the new term before it knows the new leader
	leaderCtx, cancel := context.WithTimeout(ctx,
		maxLeaderlessElections*(n.options.tuning.electionTimeout+n.logs.SyncTime()))
	defer cancel()
	for {
		r := n.leader.current.Load()
		if leader := n.leaderID(r); leader != "" && leader != last {
			return leader, nil
		}
		if !n.waitRetry(leaderCtx, r, maxBackoff) {
			return "", fmt.Errorf("%w (%s gave up leadership, and no other replica became leader)",
				consent.ErrNoLeader, last)
		}
	}
}

// leaderID returns the id of the leader, or an empty string if there is none.
func (n *Node) leaderID(r *leaderEpoch) string {
	if r.local != nil {
		return n.dir.nodeID
	}
	return r.remote.ID
}

// TakeSnapshot takes a snapshot of this replica, and returns the index that the newest snapshot
// covers. It succeeds even if there is nothing new to cover.
func (n *Node) TakeSnapshot(ctx context.Context) (index uint64, err error) {
	if err := n.checkRunning(); err != nil {
		return 0, err
	}
	err = waitUntil(ctx, n.raft.Snapshot().Error)
	if err != nil && !errors.Is(err, raft.ErrNothingNewToSnapshot) {
		return 0, fmt.Errorf("taking a snapshot: %w", err)
	}
	if newest := n.snapshots.Latest(); newest != nil {
		index = newest.Covers
	}
	return index, nil
}
