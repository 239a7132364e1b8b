// Package clonecheck detects a replica that runs on a copy of a data directory: either a clone of a
// running replica, or a rollback to an old copy.
//
// Raft assumes that a voter's disk is never rolled back or cloned. An old copy or a clone lacks
// entries that the voter has acknowledged, and its vote can help elect a leader that lacks them
// too. This can't be fully prevented, but this package detects most such copies.
//
// At each startup, the replica adds a random start id to its data directory and announces it to the
// other members. Before recording the id, each member calls the replica's known address, which
// exposes a clone if the original is still running. Members also record the highest index that each
// voter has applied. A directory that lacks a recorded start id or index is a copy, and is rejected
// permanently. The check repeats while the replica runs, because the member with the evidence may
// be down at first.
//
// The check never prevents a quorum from electing a leader: two replicas can vote for each other as
// soon as each has recorded the other's start id.
package clonecheck

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/consentd/consentd/cluster/internal/async"
	"github.com/consentd/consentd/cluster/internal/datadir"
	"github.com/consentd/consentd/cluster/internal/membership"
	"github.com/consentd/consentd/cluster/internal/membership/health"
	"github.com/consentd/consentd/cluster/internal/membership/peerstate"
	"github.com/consentd/consentd/cluster/internal/peernet"
	"github.com/consentd/consentd/cluster/internal/raftconf"
	"github.com/consentd/consentd/cluster/internal/raftfix"
	"github.com/consentd/consentd/consent"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
	"github.com/hashicorp/raft"
)

// ErrOldCopy is the fatal error of a replica whose data is older than what it previously reported
// to the other members.
//
// The text must not change: stopnotice matches it in datadir.LastCopyFile, which another version
// may have written.
var ErrOldCopy = fmt.Errorf("%w: it is an old copy, or the disk has lost writes",
	datadir.ErrUnusable)

// copyWarning is the warning topic for a rejected clone.
const copyWarning = "a copy of a replica"

// Detector implements both sides of the protocol: Confirm checks this replica's data, and Witness
// records the starts of other replicas. It is safe for concurrent use.
type Detector struct {
	options Options
	replica Replica
	peers   Peers
	dir     *datadir.Dir

	// confirmed is true once a majority of the voters has recorded this process's start id.
	confirmed atomic.Bool
	// unaware lists the members that haven't yet recorded this process's start id (the random id
	// announced at startup). It is nil until Confirm runs.
	unaware atomic.Pointer[[]string]
	// cloneAddress is the address in the current clone warning, or nil.
	cloneAddress atomic.Pointer[string]
}

// Replica is the interface that a Detector needs from the local replica.
type Replica interface {
	// Now reads this machine's clock.
	Now() time.Time
	// Servers returns the members in Raft's latest configuration. Only Witness calls it.
	Servers() []raft.Server
	// LastIndex returns the highest index in the log or the store.
	LastIndex() uint64
	// PeerReport fetches a member's status report and updates the stored peer state from it.
	PeerReport(context.Context, raftconf.Peer) (*peerv1.ReportResponse, error)
}

// Peers is a client for the other replicas.
type Peers interface {
	Report(ctx context.Context, of raftconf.Peer) (*peerv1.ReportResponse, error)
	ChangeMembership(context.Context, raftconf.Peer, *peerv1.ChangeMembershipRequest) error
	// Keep closes the connections to all replicas except the given peers.
	Keep(peers []raftconf.Peer)
}

// Options configure a Detector.
type Options struct {
	Replica  Replica
	Peers    Peers
	Mux      *peernet.Mux // nil without a peer port
	Dir      *datadir.Dir
	Notes    *peerstate.Notes
	Warnings *health.Warnings
	Logger   *slog.Logger

	Address  raft.ServerAddress // the address of this replica's peer port
	Instance []byte             // distinguishes two processes with the same node id
}

// NewDetector returns a Detector. Call Confirm to run the clone check.
func NewDetector(o Options) *Detector {
	return &Detector{options: o, replica: o.Replica, peers: o.Peers, dir: o.Dir}
}

// IsConfirmed reports whether a majority of the voters has recorded this process's start id.
func (d *Detector) IsConfirmed() bool { return d.confirmed.Load() }

// MayVote reports whether this replica may exchange votes with a peer. That requires the peer, or a
// majority of the voters, to have recorded this process's start id. Peers outside the local
// configuration can't be contacted, so they are exempt. Confirm must be called first.
func (d *Detector) MayVote(with raft.ServerID) bool {
	return d.confirmed.Load() || !slices.Contains(*d.unaware.Load(), string(with))
}

// record stores which members haven't yet recorded this process's start id, and sets d.confirmed
// once a quorum of voters has.
func (d *Detector) record(others []health.Member, remembering []string) {
	var unaware []string
	voters, awareVoters := 1, 1 // start at 1 to count this replica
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

	d.unaware.Store(&unaware)
	if awareVoters >= raftconf.QuorumSize(voters) {
		d.confirmed.Store(true)
	}
}

// Confirm checks the local data against what the other members have recorded about this replica,
// and announces this process's start id to them. An error means that the data directory is a copy:
//
//   - membership.ErrRemoved: it is a clone of a member that is running or has another address.
//   - ErrOldCopy: it was rolled back, and a majority hasn't accepted it yet.
//   - raftfix.ErrCommittedLost: it was rolled back, but has since participated in the cluster, so
//     it may hold writes that the others lack.
func (d *Detector) Confirm(ctx context.Context, members []raft.Server) error {
	self, others := raftconf.Split(members, d.dir.NodeID())

	// A learner needs to pass the check only once. Peers don't track a learner's start ids or
	// applied index, so any state they have under its id belongs to a removed voter.
	if d.confirmed.Load() && !raftconf.IsVoter(self) {
		return nil
	}

	// Fetch the other members' status reports. Nothing else in the result is needed, so pass zero
	// values for Collect's leader and maxSilence.
	reports := health.Collect(ctx, others, "", 0, d.replica.PeerReport)
	if err := d.checkCopy(ctx, &reports); err != nil {
		return err
	}

	remembering, err := d.announceStart(ctx, &reports, d.dir.Start())
	if err != nil {
		return err
	}
	d.record(reports.Members, remembering)
	return nil
}

// checkCopy returns an error if the data directory is an old copy: another member remembers a newer
// state of this replica than the directory holds. It returns nil if a majority has already recorded
// this process's start id.
func (d *Detector) checkCopy(ctx context.Context, others *health.Cluster) error {
	witness := ""  // a member that has seen newer data on this replica
	accepting := 1 // voters that recorded the start id, including this replica
	for _, m := range others.Members {
		remembersStart := bytes.Equal(m.Report.GetOthersStarted()[d.dir.NodeID()], d.dir.Start())
		switch {
		case d.isBehindPeerRecord(m.Report):
			witness = m.ID
		case m.Voter && remembersStart:
			accepting++
		}
	}

	// A majority's acceptance overrides a single member's evidence. If that member has applied
	// writes that are now lost, it detects the loss itself: see raftfix.ErrCommittedLost.
	if witness == "" || accepting >= raftconf.QuorumSize(len(others.Voters())+1) {
		return nil
	}

	// A clone at another address gets a separate error, with different advice.
	if _, err := d.announceStart(ctx, others, nil); err != nil {
		return err
	}

	why := fmt.Sprintf("%s has seen a newer state of %s", witness, d.dir.NodeID())
	if !d.confirmed.Load() {
		// No quorum has accepted the copy yet, so it can be replaced without a backup.
		return fmt.Errorf("%w: %s", ErrOldCopy, why)
	}

	// The copy has participated in the cluster, so it may have writes that the others lack.
	return fmt.Errorf("%w: %s", raftfix.ErrCommittedLost, why)
}

// isBehindPeerRecord reports whether a peer has recorded a start id or applied index for this
// replica that is missing from the local data.
func (d *Detector) isBehindPeerRecord(report *peerv1.ReportResponse) bool {
	start := report.GetOthersStarted()[d.dir.NodeID()]
	if d.dir.Lacks(start) {
		return true
	}

	// If this replica's data directory was replaced while the peer was down, the peer still has the
	// old directory's index. Ignore that index once a majority has accepted the new directory.
	isOfThisDir := bytes.HasPrefix(start, d.dir.FirstStart())
	if d.confirmed.Load() && !isOfThisDir {
		return false
	}

	return report.GetOthersApplied()[d.dir.NodeID()] > d.replica.LastIndex()
}

// announceTimeout allows a peer enough time to call this replica at both its old and new address.
const announceTimeout = 3 * health.ReportTimeout

// announceStart sends start, this process's start id, to the reachable members, and returns those
// that recorded it. If start is empty, the members only check whether this replica is a clone. It
// returns membership.ErrRemoved if a member knows this node id at another address.
func (d *Detector) announceStart(
	ctx context.Context, others *health.Cluster, start []byte,
) (remembering []string, refusal error) {
	ctx, cancel := context.WithTimeout(ctx, announceTimeout)
	defer cancel()

	answers := async.Map(others.Members, func(m health.Member) error {
		return d.announceStartTo(ctx, m, start)
	})
	for i, err := range answers {
		switch {
		case err == nil:
			remembering = append(remembering, others.Members[i].ID)
		case errors.Is(err, consent.ErrUnknownMember):
			// Only this error identifies the replica as a clone. Other errors are retried in the
			// next round.
			refusal = cloneError(err)
		}
	}
	return remembering, refusal
}

// announceStartTo sends a start id to one member, and returns nil if the member has recorded it.
func (d *Detector) announceStartTo(ctx context.Context, m health.Member, start []byte) error {
	switch {
	case m.Report == nil:
		// Don't overwrite the member's recorded start id before checkCopy has compared it.
		return consent.ErrUnreached
	case start != nil && bytes.Equal(m.Report.GetOthersStarted()[d.dir.NodeID()], start):
		// The member has already recorded this start id. A request with a nil id only asks whether
		// this replica is a clone, so it is never skipped.
		return nil
	}

	return d.peers.ChangeMembership(ctx, m.Peer, &peerv1.ChangeMembershipRequest{
		Change:   peerv1.MembershipChange_MEMBERSHIP_CHANGE_STARTED,
		NodeId:   d.dir.NodeID(),
		Address:  string(d.options.Address),
		Instance: d.options.Instance,
		Start:    start,
	})
}

// cloneError converts another member's rejection of this replica as a clone into an ErrRemoved. It
// parses an error that may come from another version, so the text of consent.ErrUnknownMember must
// not change.
func cloneError(refusal error) error {
	_, why, _ := strings.Cut(refusal.Error(), consent.ErrUnknownMember.Error()+": ")
	return fmt.Errorf("%w: %s", membership.ErrRemoved, why)
}
