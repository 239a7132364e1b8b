package cluster

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/consentd/consentd/cluster/internal/async"
	"github.com/consentd/consentd/cluster/internal/election"
	"github.com/consentd/consentd/cluster/internal/membership/health"
	"github.com/consentd/consentd/cluster/internal/raftconf"
	"github.com/consentd/consentd/cluster/internal/raftfix"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/pause"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
	"github.com/hashicorp/raft"
)

// Raft assumes that a voter's disk never goes back in time, and never runs twice. An old copy or a
// clone lacks entries that the voter has acknowledged. With its vote, a majority can elect a leader
// that lacks these entries too. No code can prevent that, but this file detects most such copies.
//
// Each start adds a random number to the data directory, and the replica asks the other members to
// remember it. Each of them first calls the replica back, which reveals a clone beside its running
// original. They also remember the highest index that each voter has applied. Data that lacks a
// remembered start or index is a copy, and is refused for good. The comparison is repeated while
// the replica runs, because the member that knows more may be down.
//
// The detection never costs a majority its leader. Two replicas take part in an election together
// as soon as they remember each other's start, and that needs no third replica.

// errOldCopy is the cause of the stop of a replica whose data lacks what the other members
// remember.
var errOldCopy = fmt.Errorf("%w: it is an old copy, or the disk has lost writes", ErrDataDir)

// copyWarning is the topic of the warning about a clone that was refused.
const copyWarning = "a copy of a replica"

// startProgress says which members remember the start of this replica.
type startProgress struct {
	// confirmed is true once a majority of the voters remembers the start.
	confirmed atomic.Bool
	// unaware holds the ids of the members that don't remember it. It is set before Raft starts.
	unaware atomic.Pointer[[]string]
}

// mayVote reports whether this replica may vote for another replica, or ask for its vote. A replica
// that is missing in the local configuration can't be asked to remember a start, and so needn't.
func (p *startProgress) mayVote(with raft.ServerID) bool {
	return p.confirmed.Load() || !slices.Contains(*p.unaware.Load(), string(with))
}

// record records which of the other members remember the start.
func (p *startProgress) record(others []health.Member, remembering []string) {
	var unaware []string
	voters, awareVoters := 1, 1 // both include this replica
	for _, m := range others {
		remembers := slices.Contains(remembering, m.ID)
		if !remembers {
			unaware = append(unaware, m.ID)
		}
		if m.Voter {
			voters++
		}
		if m.Voter && remembers {
			awareVoters++
		}
	}

	p.unaware.Store(&unaware)
	if awareVoters >= raftconf.QuorumSize(voters) {
		p.confirmed.Store(true)
	}
}

// keepConfirming calls confirmStart until the replica stops.
func (n *Node) keepConfirming(ctx context.Context) {
	wait := election.MinBackoff
	for pause.For(ctx, wait) == nil {
		if err := n.confirmStart(ctx, n.servers()); err != nil {
			n.failStop.Report(err)
			return
		}

		// Elections may depend on the confirmation, so the attempts are frequent until then.
		wait = election.MaxBackoff
		if n.startProgress.confirmed.Load() {
			wait = n.options.tuning.registerInterval
		}
	}
}

// confirmStart compares this replica's data with what the other members remember, and asks them to
// remember this start. An error means that the data is a copy.
func (n *Node) confirmStart(ctx context.Context, members []raft.Server) error {
	self, others := raftconf.Split(members, n.dir.NodeID())

	// Every replica announces its start, because a learner may be a clone too. But only a voter
	// goes on comparing afterwards: the other members remember nothing of a learner, except perhaps
	// the data of a removed voter with the same id.
	if n.startProgress.confirmed.Load() && !raftconf.IsVoter(self) {
		return nil
	}

	// Only the reports are needed, so the leader and its silence don't matter.
	reports := health.Collect(ctx, others, "", 0, n.memberReport)
	if err := n.checkCopy(ctx, &reports); err != nil {
		return err
	}

	remembering, err := n.announceStart(ctx, &reports, n.dir.Start())
	if err != nil {
		return n.refuseForGood(err)
	}
	n.startProgress.record(reports.Members, remembering)
	return nil
}

// checkCopy returns an error if another member remembers newer data of this replica, unless a
// majority has accepted this start already.
func (n *Node) checkCopy(ctx context.Context, others *health.Cluster) error {
	witness := ""  // the id of a member that remembers newer data
	accepting := 1 // the voters that remember this start, and this replica
	for _, m := range others.Members {
		remembersStart := bytes.Equal(m.Report.GetOthersStarted()[n.dir.NodeID()], n.dir.Start())
		switch {
		case n.lacksMemoryOf(m.Report):
			witness = m.ID
		case m.Voter && remembersStart:
			accepting++
		}
	}

	// A witness alone doesn't stop a replica that a majority has accepted. If the witness has
	// applied writes that are lost, it finds that by itself: see raftfix.ErrCommittedLost.
	if witness == "" || accepting >= raftconf.QuorumSize(len(others.Voters())+1) {
		return nil
	}

	// A clone at another address gets an error of its own, with other advice.
	if _, err := n.announceStart(ctx, others, nil); err != nil {
		return n.refuseForGood(err)
	}

	why := fmt.Sprintf("%s remembers newer data of %s", witness, n.dir.NodeID())
	if !n.startProgress.confirmed.Load() {
		// No majority has accepted the copy yet, so it is only replaced, and no backup of it is
		// asked for.
		return n.refuseForGood(n.replaceError(fmt.Errorf("%w: %s", errOldCopy, why)))
	}

	// The copy has taken part, so it may have writes that the other members lack.
	n.stopWithLastCopy(n.lostError(fmt.Errorf("%w: %s", raftfix.ErrCommittedLost, why)))
	return n.failStop.Err()
}

// lacksMemoryOf reports whether another member's report has a start or an entry of this replica
// that its data lacks.
func (n *Node) lacksMemoryOf(report *peerv1.ReportResponse) bool {
	start := report.GetOthersStarted()[n.dir.NodeID()]
	if n.dir.Lacks(start) {
		return true
	}

	// A member that has missed this replica's replacement remembers the index of the former data
	// directory. Once a majority has accepted the new directory, that index proves nothing.
	isOfThisDir := bytes.HasPrefix(start, n.dir.FirstStart())
	if n.startProgress.confirmed.Load() && !isOfThisDir {
		return false
	}

	_, last := n.logs.Bounds()
	last = max(last, n.store.Applied()) // a received snapshot may be ahead of the log
	return report.GetOthersApplied()[n.dir.NodeID()] > last
}

// announceTimeout leaves a member time to call back at two addresses.
const announceTimeout = 3 * health.ReportTimeout

// announceStart asks the other members that have reported to remember a start, and returns the ids
// of the members that do. An empty start says that this replica is a copy. It returns ErrRemoved if
// a member knows the original at another address.
func (n *Node) announceStart(
	ctx context.Context, others *health.Cluster, start []byte,
) (remembering []string, refusal error) {
	ctx, cancel := context.WithTimeout(ctx, announceTimeout)
	defer cancel()

	answers := async.Map(others.Members, func(m health.Member) error {
		return n.announceStartTo(ctx, m, start)
	})
	for i, err := range answers {
		switch {
		case err == nil:
			remembering = append(remembering, others.Members[i].ID)
		case errors.Is(err, consent.ErrUnknownMember):
			// Only this error says that the replica is a clone. After any other error, the next
			// round asks again.
			refusal = n.cloneError(err)
		}
	}
	return remembering, refusal
}

// announceStartTo asks one member to remember a start, and returns nil if it does.
func (n *Node) announceStartTo(ctx context.Context, m health.Member, start []byte) error {
	switch {
	case m.Report == nil:
		// checkCopy hasn't seen what this member remembers, and the new start would overwrite it.
		return consent.ErrUnreached
	case start != nil && bytes.Equal(m.Report.GetOthersStarted()[n.dir.NodeID()], start):
		// The member remembers the start already. An empty start is a question, and is always sent.
		return nil
	}

	return n.peers.ChangeMembership(ctx, m.Peer, &peerv1.ChangeMembershipRequest{
		Change: peerv1.MembershipChange_MEMBERSHIP_CHANGE_STARTED, NodeId: n.dir.NodeID(),
		Address: string(n.address()), Instance: n.instance[:], Start: start,
	})
}

// cloneError returns the fatal error of a replica that another member has refused as a clone.
func (n *Node) cloneError(refusal error) error {
	_, why, _ := strings.Cut(refusal.Error(), consent.ErrUnknownMember.Error()+": ")
	return fmt.Errorf("%w: %s. For a test server, run 'consentd cluster backup FILE "+
		"%s', start with an empty data directory and without --join and "+
		"--bootstrap-expect, and restore FILE. If this is the original, stop the other "+
		"one, run 'consentd cluster remove %s', and start with an empty data directory",
		ErrRemoved, why, n.offlineFlags(), n.dir.NodeID())
}

// NoteStart remembers the start of another member, if the calling process answers at the address
// that it names. It returns consent.ErrUnknownMember if the caller is a copy of a member that runs,
// or that has another address.
func (n *Node) noteStart(ctx context.Context, notice *peerv1.ChangeMembershipRequest) error {
	id := notice.GetNodeId()
	listed, _ := raftconf.Split(n.servers(), id)
	if listed.ID == "" {
		return nil // this replica knows no such member, and has nothing to compare
	}

	knownAddress := string(listed.Address)
	if n.options.Wire != nil {
		knownAddress = n.options.Wire.AddressOf(id, knownAddress)
	}
	moved := knownAddress != notice.GetAddress()

	// A caller without a start has found out that it is a copy. It only asks whether it is a clone
	// at another address, or an old copy in the original's place.
	if len(notice.GetStart()) == 0 {
		if moved {
			return n.refuseClone(notice, knownAddress)
		}
		return nil
	}

	// The known address comes first, because the original may run there, or be starting. An
	// original that is starting answers consent.ErrNotReady. Only without an original is a caller
	// at another address taken for a member that has moved.
	report, err := n.callBack(ctx, raftconf.PeerOf(listed))
	originalIsDown := err != nil && !errors.Is(err, consent.ErrNotReady)
	if moved && originalIsDown {
		report, err = n.callBack(ctx, Peer{ID: id, Address: notice.GetAddress()})
	}
	if err != nil {
		return err
	}
	if !bytes.Equal(report.GetInstance(), notice.GetInstance()) {
		return n.refuseClone(notice, knownAddress)
	}

	// There may be no leader that could update the address in the configuration.
	if moved && n.options.Wire != nil {
		n.options.Wire.Redirect(id, string(listed.Address), notice.GetAddress())
	}
	n.endCloneWarning(notice.GetAddress())

	// A learner may return without its data, so its starts aren't remembered.
	if listed.Suffrage != raft.Voter {
		return nil
	}

	// The report comes first, so that the index of a former directory isn't taken for an index of
	// the directory with this start.
	n.notes.Record(raftconf.PeerOf(listed), report)
	return n.notes.NoteStart(id, string(notice.GetStart()))
}

// callBack returns the report of the process that answers for a member at an address.
func (n *Node) callBack(ctx context.Context, peer Peer) (*peerv1.ReportResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, health.ReportTimeout)
	defer cancel()

	report, err := n.peers.Report(ctx, peer)

	// Only a failed connection is tried again, and only while there is time left.
	if ctx.Err() != nil || !errors.Is(err, consent.ErrUnreached) {
		return report, err
	}

	// A connection fails at once during its backoff, although the member may have started since.
	// Only a new connection shows that the member is down, so the old connection is closed.
	_, others := raftconf.Split(n.servers(), peer.ID)
	n.peers.Keep(mapped(others, raftconf.PeerOf))
	return n.peers.Report(ctx, peer)
}

// refuseClone returns the refusal of a clone's start, and shows it in the cluster's status.
func (n *Node) refuseClone(notice *peerv1.ChangeMembershipRequest, originalAddress string) error {
	text := fmt.Sprintf("%s is at %s, and a replica that advertises %s has a copy of its data",
		notice.GetNodeId(), originalAddress, notice.GetAddress())
	n.warnings.Show(copyWarning, "refused at "+n.now().UTC().Format(time.RFC3339)+": "+text)
	n.log.Error("refused a replica", "error", text)
	return fmt.Errorf("%w: %s", consent.ErrUnknownMember, text)
}

// endCloneWarning removes the warning about a clone at an address where a member was accepted. The
// text of the warning is the only record of that address.
func (n *Node) endCloneWarning(address string) {
	if strings.Contains(n.warnings.Text(copyWarning), "advertises "+address+" ") {
		n.warnings.End(copyWarning)
	}
}
