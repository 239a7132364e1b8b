package cluster

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/consentd/consentd/cluster/internal/raftfix"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/pause"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
	"github.com/hashicorp/raft"
)

// A replica is its data, not its name. An old copy of a voter's disk lacks entries that the voter
// has acknowledged, and so does a clone. With its vote, a majority could elect a leader that lacks
// these entries too.
//
// So each start adds a random number to the data directory, and a replica votes only once a
// majority remembers that number. The others also remember how far each voter has applied the log,
// which a crash never lowers. Data that lacks either is a copy, and is refused for good. The
// comparison is repeated while the replica runs, because the member that knows more may be down.
//
// A clone lacks nothing when it is made, so its data proves nothing. A replica trusts its own log
// only if the others know it: they reach this process at its address in the configuration, and
// remember no other data directory under its id. Any other replica may be a clone, though it may
// only have moved or been replaced. It waits for so many other voters that one of them has each
// committed entry, and votes only for logs that are as new as theirs.

// errOldCopy is the cause of the stop of a replica whose data lacks what the others remember.
var errOldCopy = fmt.Errorf("%w: it is an old copy, or the disk has lost writes", ErrDataDir)

// mayVote reports whether this replica may vote for a log with this last entry, also for its own.
func (n *Node) mayVote(term, index uint64) bool {
	floor := n.voteFloor.Load()
	return floor != nil &&
		compareLogs(&peerv1.ReportResponse{LastTerm: term, LastIndex: index}, floor) >= 0
}

// compareLogs compares how new the logs of two replicas are, as an election does.
func compareLogs(a, b *peerv1.ReportResponse) int {
	return cmp.Or(cmp.Compare(a.GetLastTerm(), b.GetLastTerm()),
		cmp.Compare(a.GetLastIndex(), b.GetLastIndex()))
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

// confirmStart compares this replica's data with what the other members remember, and asks them to
// remember this start. The replica may vote once enough of them do. An error means that the data
// is a copy.
func (n *Node) confirmStart(ctx context.Context, members []raft.Server) error {
	confirmed := n.voteFloor.Load() != nil
	self, others := splitMembers(members, n.dir.nodeID)
	if confirmed && (self.ID == "" || self.Suffrage != raft.Voter) {
		return nil // the others may still remember a removed voter with this id
	}
	h := collectHealth(ctx, others, "", 0, n.memberReport)
	if err := n.checkCopy(ctx, &h); err != nil {
		return err
	}
	voters := len(h.voters()) + 1
	needed, floor := quorumSize(voters)-1, new(peerv1.ReportResponse)
	if doubt := n.doubt(self, &h); !confirmed && doubt != "" {
		needed = min(voters-needed, voters-1)
		ids := mapped(h.voters(), func(m member) string { return m.ID })
		for _, m := range h.answering("") {
			floor = slices.MaxFunc([]*peerv1.ReportResponse{floor, m.report}, compareLogs)
			ids = slices.AppendSeq(ids, maps.Keys(m.report.GetOthersApplied()))
		}
		ids = slices.DeleteFunc(slices.Compact(slices.Sorted(slices.Values(ids))),
			func(id string) bool { return id == n.dir.nodeID })
		if len(ids) >= voters { // voters were added since: only a leader can bring it up to date
			needed = len(ids)
		}
		if len(h.answering("")) < needed {
			n.warnOnce(waitingWarning, fmt.Sprintf("%s may be a copy, so it votes only once %d of %s "+
				"answer. Start them. %s. If neither is possible, run 'consentd cluster force-new' on "+
				"the replica with the newest data", self.ID, needed, strings.Join(ids, ", "),
				doubt))
			return nil // otherwise they would refuse the original
		}
	}
	remembering, err := n.announceStart(ctx, &h, n.dir.start())
	if err != nil {
		return n.refuseForGood(err)
	}
	if remembering >= needed && n.voteFloor.CompareAndSwap(nil, floor) {
		n.warnings.Delete(waitingWarning)
	}
	return nil
}

const waitingWarning, copyWarning = "waiting for other voters", "a copy of a replica"

// doubt returns how the others would know this replica again, or an empty text if they do.
func (n *Node) doubt(self raft.Server, h *health) string {
	for _, m := range h.members {
		if n.dir.isOfOther(m.report.GetOthersStarted()[n.dir.nodeID]) {
			return "Or start it with the other data directory that " + m.ID + " remembers"
		}
	}
	if self.ID == "" || self.Address == n.address() {
		return ""
	}
	return fmt.Sprintf("Or move it back from %s to %s, but only the data that ran there last, "+
		"never a copy or snapshot", n.address(), self.Address)
}

// checkCopy returns an error if a member remembers newer data of this replica, unless a majority
// has accepted this start already.
func (n *Node) checkCopy(ctx context.Context, h *health) error {
	_, last := n.logs.Bounds()
	last = max(last, n.store.Applied()) // a received snapshot may be ahead of the log
	id, witness, accepting := n.dir.nodeID, "", 1
	for _, m := range h.members {
		start := m.report.GetOthersStarted()[id]
		if m.report.GetOthersApplied()[id] > last || n.dir.lacks(start) {
			witness = m.ID
		} else if m.voter && bytes.Equal(start, n.dir.start()) {
			accepting++
		}
	}
	if witness == "" || accepting >= quorumSize(len(h.voters())+1) {
		return nil
	}
	if _, err := n.announceStart(ctx, h, nil); err != nil {
		return n.refuseForGood(err)
	}
	why := fmt.Sprintf("%s remembers newer data of %s", witness, id)
	if n.voteFloor.Load() == nil {
		return n.refuseForGood(n.replaceError(fmt.Errorf("%w: %s", errOldCopy, why)))
	}
	// It has taken part, so it may have writes that the others lack.
	n.stopWithLastCopy(n.lostError(fmt.Errorf("%w: %s", raftfix.ErrCommittedLost, why)))
	return n.failStop.err()
}

// announceStart asks the members that have reported to remember a start, and returns how many
// voters do. An empty start says that this replica is a copy. It returns ErrRemoved if a member
// knows the original at another address.
func (n *Node) announceStart(ctx context.Context, h *health, start []byte) (int, error) {
	ctx, cancel := context.WithTimeout(ctx, 3*reportTimeout) // they ask at up to two addresses
	defer cancel()
	var voters int
	var refusal error
	for i, err := range askAll(h.members, func(m member) error {
		if m.report == nil {
			return consent.ErrUnreached
		}
		start, known := start, m.report.GetOthersStarted()[n.dir.nodeID]
		if start != nil && n.dir.isOfOther(known) && n.Ready() != nil {
			start = []byte("unknown") // no directory is trusted until one has caught up
		}
		if consent.Rules(m.report.GetRules()) < consent.SixthRules || // it remembers no starts
			start != nil && bytes.Equal(known, start) {
			return nil
		}
		return n.peers.ChangeMembership(ctx, m.Peer, &peerv1.ChangeMembershipRequest{
			Change: peerv1.MembershipChange_MEMBERSHIP_CHANGE_STARTED, NodeId: n.dir.nodeID,
			Address: string(n.address()), Instance: n.instance[:], Start: start,
		})
	}) {
		if err == nil && h.members[i].voter {
			voters++
		} else if errors.Is(err, consent.ErrUnknownMember) {
			_, why, _ := strings.Cut(err.Error(), consent.ErrUnknownMember.Error()+": ")
			refusal = fmt.Errorf("%w: %s. For a test server, run 'consentd cluster backup FILE "+
				"--data-dir %s', start with an empty data directory and without --join and "+
				"--bootstrap-expect, and restore FILE. If this is the original, stop the other "+
				"one, run 'consentd cluster remove %s', and start with an empty data directory",
				ErrRemoved, why, n.dir.path, n.dir.nodeID)
		}
	}
	return voters, refusal
}

// keepConfirming calls confirmStart until the replica stops.
func (n *Node) keepConfirming(ctx context.Context) {
	for wait := minBackoff; pause.For(ctx, wait) == nil; {
		if err := n.confirmStart(ctx, n.servers()); err != nil {
			n.failStop.report(err)
			return
		}
		if wait = maxBackoff; n.voteFloor.Load() != nil {
			wait = n.options.tuning.registerInterval
		}
	}
}

// noteStart remembers the start of another member, if the calling process answers at the address
// that it names. It returns consent.ErrUnknownMember if the caller is a copy of a member that runs,
// or that has another address.
func (n *Node) noteStart(ctx context.Context, c *peerv1.ChangeMembershipRequest) error {
	id := c.GetNodeId()
	listed, others := splitMembers(n.servers(), id)
	if listed.ID == "" {
		return nil
	}
	known, address := peerOf(listed), string(listed.Address)
	if n.options.Wire != nil {
		address = n.options.Wire.AddressOf(id, address)
	}
	isCopy, moved := len(c.GetStart()) == 0, address != c.GetAddress()
	ask := func(at Peer) (*peerv1.ReportResponse, error) {
		ctx, cancel := context.WithTimeout(ctx, reportTimeout)
		defer cancel()
		report, err := n.peers.Report(ctx, at)
		if !moved && ctx.Err() == nil && errors.Is(err, consent.ErrUnreached) {
			// The connection may be in its backoff since the member stopped. The next call dials.
			n.peers.Keep(mapped(others, peerOf))
		}
		return report, err
	}
	report, err := ask(known)
	if moved && !isCopy && err != nil && !errors.Is(err, consent.ErrNotReady) { // no original starts
		report, err = ask(Peer{ID: id, Address: c.GetAddress()})
	}
	switch {
	case isCopy && moved, err == nil && !bytes.Equal(report.GetInstance(), c.GetInstance()):
		text := fmt.Sprintf("%s is at %s, and a replica that advertises %s has a copy of its data", id,
			address, c.GetAddress())
		n.warnings.Store(copyWarning, "refused at "+n.now().UTC().Format(time.RFC3339)+": "+text)
		n.log.Error("refused a replica", "error", text)
		return fmt.Errorf("%w: %s", consent.ErrUnknownMember, text)
	case isCopy:
		return nil
	case err != nil:
		return err
	case moved && n.options.Wire != nil:
		n.options.Wire.Redirect(id, known.Address, c.GetAddress()) // there may be no leader
	}
	if text, _ := n.warnings.Load(copyWarning); strings.Contains(fmt.Sprint(text),
		"advertises "+c.GetAddress()+" ") {
		n.warnings.Delete(copyWarning)
	}
	if listed.Suffrage != raft.Voter {
		return nil
	}
	return n.notes.noteStart(id, string(c.GetStart()))
}
