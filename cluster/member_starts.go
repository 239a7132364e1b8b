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
// remembered start or index is a copy, and is refused for good. The comparison is repeated while the
// replica runs, because the member that knows more may be down.
//
// The detection never costs a majority its leader. Two replicas take part in an election together
// as soon as they remember each other's start, and that needs no third one.

// errOldCopy is the cause of the stop of a replica whose data lacks what the others remember.
var errOldCopy = fmt.Errorf("%w: it is an old copy, or the disk has lost writes", ErrDataDir)

// copyWarning is the topic of the warning about a clone that was refused.
const copyWarning = "a copy of a replica"

// startProgress says which members remember the start of this replica.
type startProgress struct {
	confirmed atomic.Bool              // a majority of the voters does
	unaware   atomic.Pointer[[]string] // the ids of the members that don't; set before Raft starts
}

// mayVote reports whether this replica may vote for another one, or ask for its vote. A replica that
// isn't in this one's configuration can't be asked to remember a start, and so needn't.
func (p *startProgress) mayVote(with raft.ServerID) bool {
	return p.confirmed.Load() || !slices.Contains(*p.unaware.Load(), string(with))
}

// record records which of the other members remember the start.
func (p *startProgress) record(others []member, remembering []string) {
	var unaware []string
	voters, aware := 1, 1 // with this replica
	for _, m := range others {
		remembers := slices.Contains(remembering, m.ID)
		if !remembers {
			unaware = append(unaware, m.ID)
		}
		if m.voter {
			voters++
		}
		if m.voter && remembers {
			aware++
		}
	}

	p.unaware.Store(&unaware)
	if aware >= quorumSize(voters) {
		p.confirmed.Store(true)
	}
}

// splitMembers returns a member's entry in a configuration, which may be zero, and the others.
func splitMembers(members []raft.Server, id string) (one raft.Server, others []raft.Server) {
	for _, m := range members {
		if string(m.ID) == id {
			one = m
		} else {
			others = append(others, m)
		}
	}
	return one, others
}

// keepConfirming calls confirmStart until the replica stops.
func (n *Node) keepConfirming(ctx context.Context) {
	for wait := minBackoff; pause.For(ctx, wait) == nil; {
		if err := n.confirmStart(ctx, n.servers()); err != nil {
			n.failStop.report(err)
			return
		}

		wait = maxBackoff
		if n.startProgress.confirmed.Load() {
			wait = n.options.tuning.registerInterval
		}
	}
}

// confirmStart compares this replica's data with what the other members remember, and asks them to
// remember this start. An error means that the data is a copy.
func (n *Node) confirmStart(ctx context.Context, members []raft.Server) error {
	self, others := splitMembers(members, n.dir.nodeID)
	isVoter := self.ID != "" && self.Suffrage == raft.Voter
	if n.startProgress.confirmed.Load() && !isVoter {
		return nil // the others may still remember a removed voter with this id
	}

	h := collectHealth(ctx, others, "", 0, n.memberReport)
	if err := n.checkCopy(ctx, &h); err != nil {
		return err
	}

	remembering, err := n.announceStart(ctx, &h, n.dir.start())
	if err != nil {
		return n.refuseForGood(err)
	}
	n.startProgress.record(h.members, remembering)
	return nil
}

// checkCopy returns an error if a member remembers newer data of this replica, unless a majority
// has accepted this start already.
func (n *Node) checkCopy(ctx context.Context, h *health) error {
	witness, accepting := "", 1 // with this replica
	for _, m := range h.members {
		remembersStart := bytes.Equal(m.report.GetOthersStarted()[n.dir.nodeID], n.dir.start())
		switch {
		case n.lacksMemoryOf(m.report):
			witness = m.ID
		case m.voter && remembersStart:
			accepting++
		}
	}
	if witness == "" || accepting >= quorumSize(len(h.voters())+1) {
		return nil
	}

	// A clone at another address gets an error of its own, with other advice.
	if _, err := n.announceStart(ctx, h, nil); err != nil {
		return n.refuseForGood(err)
	}

	why := fmt.Sprintf("%s remembers newer data of %s", witness, n.dir.nodeID)
	if !n.startProgress.confirmed.Load() {
		return n.refuseForGood(n.replaceError(fmt.Errorf("%w: %s", errOldCopy, why)))
	}
	// The copy has taken part, so it may have writes that the others lack.
	n.stopWithLastCopy(n.lostError(fmt.Errorf("%w: %s", raftfix.ErrCommittedLost, why)))
	return n.failStop.err()
}

// lacksMemoryOf reports whether another member's report has a start or an entry of this replica
// that its data lacks.
func (n *Node) lacksMemoryOf(report *peerv1.ReportResponse) bool {
	start := report.GetOthersStarted()[n.dir.nodeID]
	if n.dir.lacks(start) {
		return true
	}

	// A member that has missed this replica's replacement remembers the index of the former data
	// directory. Once a majority has accepted the new directory, that index proves nothing.
	isOfThisDir := bytes.HasPrefix(start, n.dir.firstStart())
	if n.startProgress.confirmed.Load() && !isOfThisDir {
		return false
	}

	_, last := n.logs.Bounds()
	last = max(last, n.store.Applied()) // a received snapshot may be ahead of the log
	return report.GetOthersApplied()[n.dir.nodeID] > last
}

// announceTimeout leaves a member time to call back at two addresses.
const announceTimeout = 3 * reportTimeout

// announceStart asks the members that have reported to remember a start, and returns the ids of
// those that do. An empty start says that this replica is a copy. It returns ErrRemoved if a member
// knows the original at another address.
func (n *Node) announceStart(
	ctx context.Context, h *health, start []byte,
) (remembering []string, refusal error) {
	ctx, cancel := context.WithTimeout(ctx, announceTimeout)
	defer cancel()

	answers := askAll(h.members, func(m member) error { return n.announceStartTo(ctx, m, start) })
	for i, err := range answers {
		switch {
		case err == nil:
			remembering = append(remembering, h.members[i].ID)
		case errors.Is(err, consent.ErrUnknownMember):
			refusal = n.cloneError(err)
		}
	}
	return remembering, refusal
}

// announceStartTo returns nil if a member remembers a start.
func (n *Node) announceStartTo(ctx context.Context, m member, start []byte) error {
	switch {
	case m.report == nil:
		return consent.ErrUnreached
	case start != nil && bytes.Equal(m.report.GetOthersStarted()[n.dir.nodeID], start):
		return nil
	}
	return n.peers.ChangeMembership(ctx, m.Peer, &peerv1.ChangeMembershipRequest{
		Change: peerv1.MembershipChange_MEMBERSHIP_CHANGE_STARTED, NodeId: n.dir.nodeID,
		Address: string(n.address()), Instance: n.instance[:], Start: start,
	})
}

// cloneError returns the fatal error of a replica that another member has refused as a clone.
func (n *Node) cloneError(refusal error) error {
	_, why, _ := strings.Cut(refusal.Error(), consent.ErrUnknownMember.Error()+": ")
	return fmt.Errorf("%w: %s. For a test server, run 'consentd cluster backup FILE "+
		"--data-dir %s', start with an empty data directory and without --join and "+
		"--bootstrap-expect, and restore FILE. If this is the original, stop the other "+
		"one, run 'consentd cluster remove %s', and start with an empty data directory",
		ErrRemoved, why, n.dir.path, n.dir.nodeID)
}

// noteStart remembers the start of another member, if the calling process answers at the address
// that it names. It returns consent.ErrUnknownMember if the caller is a copy of a member that runs,
// or that has another address.
func (n *Node) noteStart(ctx context.Context, c *peerv1.ChangeMembershipRequest) error {
	id := c.GetNodeId()
	listed, _ := splitMembers(n.servers(), id)
	if listed.ID == "" {
		return nil
	}

	address := string(listed.Address)
	if n.options.Wire != nil {
		address = n.options.Wire.AddressOf(id, address)
	}
	moved := address != c.GetAddress()
	if isCopy := len(c.GetStart()) == 0; isCopy {
		if moved {
			return n.refuseClone(c, address)
		}
		return nil
	}

	// The known address comes first, because the original may run there, or be starting.
	report, err := n.callBack(ctx, peerOf(listed))
	originalIsDown := err != nil && !errors.Is(err, consent.ErrNotReady)
	if moved && originalIsDown {
		report, err = n.callBack(ctx, Peer{ID: id, Address: c.GetAddress()})
	}
	if err != nil {
		return err
	}
	if !bytes.Equal(report.GetInstance(), c.GetInstance()) {
		return n.refuseClone(c, address)
	}

	if moved && n.options.Wire != nil {
		n.options.Wire.Redirect(id, string(listed.Address), c.GetAddress()) // there may be no leader
	}
	n.endCloneWarning(c.GetAddress())
	if listed.Suffrage != raft.Voter {
		return nil
	}
	// The report comes first, so that the index of a former directory isn't taken for this one's.
	n.notes.record(peerOf(listed), report)
	return n.notes.noteStart(id, string(c.GetStart()))
}

// callBack returns the report of the process that answers for a member at an address.
func (n *Node) callBack(ctx context.Context, at Peer) (*peerv1.ReportResponse, error) {
	ctx, cancel := context.WithTimeout(ctx, reportTimeout)
	defer cancel()

	report, err := n.peers.Report(ctx, at)
	if ctx.Err() != nil || !errors.Is(err, consent.ErrUnreached) {
		return report, err
	}

	// A connection fails at once during its backoff, although the member may have started since.
	// Only a new connection shows that the member is down.
	_, others := splitMembers(n.servers(), at.ID)
	n.peers.Keep(mapped(others, peerOf))
	return n.peers.Report(ctx, at)
}

// refuseClone returns the refusal of a clone's start, and shows it in the cluster's status.
func (n *Node) refuseClone(c *peerv1.ChangeMembershipRequest, originalAddress string) error {
	text := fmt.Sprintf("%s is at %s, and a replica that advertises %s has a copy of its data",
		c.GetNodeId(), originalAddress, c.GetAddress())
	n.warnings.Store(copyWarning, "refused at "+n.now().UTC().Format(time.RFC3339)+": "+text)
	n.log.Error("refused a replica", "error", text)
	return fmt.Errorf("%w: %s", consent.ErrUnknownMember, text)
}

// endCloneWarning removes the warning about a clone at an address where a member was accepted.
func (n *Node) endCloneWarning(address string) {
	warning, _ := n.warnings.Load(copyWarning)
	if strings.Contains(fmt.Sprint(warning), "advertises "+address+" ") {
		n.warnings.Delete(copyWarning)
	}
}
