// Package clonecheck detects a replica that runs on a copy of a data directory: either a clone of a
// running replica, or a rollback to an old copy.
//
// Raft assumes that a voter's disk never goes back in time, and never runs twice. An old copy or a
// clone lacks entries that the voter has acknowledged. With its vote, a majority can elect a leader
// that lacks these entries too. No code can prevent that, but this package detects most such
// copies.
//
// Each start adds a random number to the data directory, and the replica asks the other members to
// remember it. Each of them first calls the replica back, which reveals a clone beside its running
// original. They also remember the highest index that each voter has applied. Data that lacks a
// remembered start or index is a copy, and is refused permanently. The comparison continues while
// the replica runs, because the member that knows more may be down.
//
// Detection never prevents a quorum from electing a leader. Two replicas can vote for each other as
// soon as each remembers the other's start, which needs no third replica.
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

// ErrOldCopy stops a replica whose data is older than the other members remember it.
//
// The text must not change: stopnotice matches it in datadir.LastCopyFile, which another version
// may have written.
var ErrOldCopy = fmt.Errorf("%w: it is an old copy, or the disk has lost writes",
	datadir.ErrUnusable)

// copyWarning is the topic of the warning about a clone that was refused.
const copyWarning = "a copy of a replica"

// Detector implements both sides of the protocol: Confirm checks this replica's data, and Witness
// records the starts of other replicas. It is safe for concurrent use.
type Detector struct {
	options Options
	replica Replica
	peers   Peers
	dir     *datadir.Dir

	// confirmed is true once a majority of the voters remembers the start.
	confirmed atomic.Bool
	// unaware holds the ids of the members that don't remember it. The first Confirm sets it.
	unaware atomic.Pointer[[]string]
	// cloneAddress is the address of the clone that copyWarning reports, or nil.
	cloneAddress atomic.Pointer[string]
}

// Replica is the interface that a Detector needs from the local replica.
type Replica interface {
	// Now reads this machine's clock.
	Now() time.Time
	// Servers returns the members in Raft's latest configuration. Only Witness calls it.
	Servers() []raft.Server
	// LastIndex returns the newest index that the log or the store has.
	LastIndex() uint64
	// PeerReport asks a member for its report, and records the notes in it.
	PeerReport(context.Context, raftconf.Peer) (*peerv1.ReportResponse, error)
}

// Peers calls the other replicas.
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

// NewDetector returns the Detector of a replica whose start no member remembers yet.
func NewDetector(o Options) *Detector {
	return &Detector{options: o, replica: o.Replica, peers: o.Peers, dir: o.Dir}
}

// IsConfirmed reports whether a majority of the voters remembers this start.
func (d *Detector) IsConfirmed() bool { return d.confirmed.Load() }

// MayVote reports whether this replica may vote for another replica, or request its vote. A replica
// outside the local configuration can't be asked to remember a start, so it is exempt. Confirm must
// be called first.
func (d *Detector) MayVote(with raft.ServerID) bool {
	return d.confirmed.Load() || !slices.Contains(*d.unaware.Load(), string(with))
}

// record records which of the other members remember the start.
func (d *Detector) record(others []health.Member, remembering []string) {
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

	d.unaware.Store(&unaware)
	if awareVoters >= raftconf.QuorumSize(voters) {
		d.confirmed.Store(true)
	}
}

// Confirm compares this replica's data with what the other members remember, and asks them to
// remember this start. An error means that the data is a copy:
//
//   - membership.ErrRemoved: it is a clone, whose original runs or has another address.
//   - ErrOldCopy: it lacks what a member remembers, and no majority has accepted it.
//   - raftfix.ErrCommittedLost: it is an old copy that has taken part, and may have writes of its
//     own.
func (d *Detector) Confirm(ctx context.Context, members []raft.Server) error {
	self, others := raftconf.Split(members, d.dir.NodeID())

	// Every replica announces its start, because a learner may be a clone too. But only a voter
	// continues comparing afterwards: the other members remember nothing of a learner, except
	// perhaps the data of a removed voter with the same id.
	if d.confirmed.Load() && !raftconf.IsVoter(self) {
		return nil
	}

	// Only the reports are needed, so the leader and maxSilence arguments are left empty.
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

// checkCopy returns an error if another member remembers newer data of this replica, unless a
// majority has accepted this start already.
func (d *Detector) checkCopy(ctx context.Context, others *health.Cluster) error {
	witness := ""  // the id of a member that remembers newer data
	accepting := 1 // the voters that remember this start, and this replica
	for _, m := range others.Members {
		remembersStart := bytes.Equal(m.Report.GetOthersStarted()[d.dir.NodeID()], d.dir.Start())
		switch {
		case d.lacksMemoryOf(m.Report):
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

	// A clone at another address gets a separate error, with different advice.
	if _, err := d.announceStart(ctx, others, nil); err != nil {
		return err
	}

	why := fmt.Sprintf("%s remembers newer data of %s", witness, d.dir.NodeID())
	if !d.confirmed.Load() {
		// No quorum has accepted the copy yet, so it can be replaced without a backup.
		return fmt.Errorf("%w: %s", ErrOldCopy, why)
	}

	// The copy has participated in the cluster, so it may have writes that the others lack.
	return fmt.Errorf("%w: %s", raftfix.ErrCommittedLost, why)
}

// lacksMemoryOf reports whether a peer remembers a start or an applied index of this replica that
// is missing from the local data.
func (d *Detector) lacksMemoryOf(report *peerv1.ReportResponse) bool {
	start := report.GetOthersStarted()[d.dir.NodeID()]
	if d.dir.Lacks(start) {
		return true
	}

	// A member that has missed this replica's replacement remembers the index of the former data
	// directory. Once a majority has accepted the new directory, that index proves nothing.
	isOfThisDir := bytes.HasPrefix(start, d.dir.FirstStart())
	if d.confirmed.Load() && !isOfThisDir {
		return false
	}

	return report.GetOthersApplied()[d.dir.NodeID()] > d.replica.LastIndex()
}

// announceTimeout leaves a member time to call back at two addresses.
const announceTimeout = 3 * health.ReportTimeout

// announceStart asks the other members that have reported to remember a start, and returns the ids
// of the members that do. An empty start says that this replica is a copy. It returns
// membership.ErrRemoved if a member knows the original at another address.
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
			// Only this error says that the replica is a clone. After any other error, the next
			// round asks again.
			refusal = cloneError(err)
		}
	}
	return remembering, refusal
}

// announceStartTo asks one member to remember a start, and returns nil if it does.
func (d *Detector) announceStartTo(ctx context.Context, m health.Member, start []byte) error {
	switch {
	case m.Report == nil:
		// checkCopy hasn't seen what this member remembers, and the new start would overwrite it.
		return consent.ErrUnreached
	case start != nil && bytes.Equal(m.Report.GetOthersStarted()[d.dir.NodeID()], start):
		// The member remembers the start already. An empty start is a query, and is always sent.
		return nil
	}

	return d.peers.ChangeMembership(ctx, m.Peer, &peerv1.ChangeMembershipRequest{
		Change: peerv1.MembershipChange_MEMBERSHIP_CHANGE_STARTED, NodeId: d.dir.NodeID(),
		Address: string(d.options.Address), Instance: d.options.Instance, Start: start,
	})
}

// cloneError returns the error of a replica that another member has rejected as a clone. That
// member may run another version, so the text of consent.ErrUnknownMember must not change.
func cloneError(refusal error) error {
	_, why, _ := strings.Cut(refusal.Error(), consent.ErrUnknownMember.Error()+": ")
	return fmt.Errorf("%w: %s", membership.ErrRemoved, why)
}
