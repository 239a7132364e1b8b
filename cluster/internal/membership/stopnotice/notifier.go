// Package stopnotice reports a replica's fatal error to the operator and the other members, and
// persists it across restarts if the data directory failed the clone check or may hold the last
// copy of acknowledged writes.
//
// A replica that stops itself notifies the other members before it exits. Otherwise only its own
// log would have the reason, and a replica with the last copy of acknowledged writes would look
// like any dead replica. The other members persist the reason, show it in the cluster status, and
// refuse to remove such a replica until its data has been merged.
package stopnotice

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sort"
	"time"

	"github.com/consentd/consentd/cluster/internal/async"
	"github.com/consentd/consentd/cluster/internal/datadir"
	"github.com/consentd/consentd/cluster/internal/election"
	"github.com/consentd/consentd/cluster/internal/membership"
	"github.com/consentd/consentd/cluster/internal/membership/bootstrap"
	"github.com/consentd/consentd/cluster/internal/membership/peerstate"
	"github.com/consentd/consentd/cluster/internal/nodeerr"
	"github.com/consentd/consentd/cluster/internal/peernet"
	"github.com/consentd/consentd/cluster/internal/raftconf"
	"github.com/consentd/consentd/cluster/internal/raftlog"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/lib/ctxsleep"
	"github.com/consentd/consentd/internal/rules/version"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// Notifier sends the stop notice of one replica, and receives the notices of the others. It is safe
// for concurrent use.
type Notifier struct {
	options Options
	dir     *datadir.Dir
	notes   *peerstate.Notes
}

// Peers is a client for the other replicas.
type Peers interface {
	ChangeMembership(context.Context, raftconf.Peer, *peerv1.ChangeMembershipRequest) error
}

// Options configure a Notifier.
type Options struct {
	Dir    *datadir.Dir
	Notes  *peerstate.Notes
	Peers  Peers
	Mux    *peernet.Mux // nil without a peer port
	Logger *slog.Logger
	Now    func() time.Time

	Version string        // the consentd version
	Rules   version.Rules // the newest rules version that this replica accepts

	// The following fields are used to build the recovery commands in error messages.
	Address      raft.ServerAddress // this replica's peer address
	Listen       []string           // this replica's API addresses
	Join         []string           // the API addresses of the replicas
	OfflineFlags string             // flags that point offline commands at the data directory
}

// New returns a Notifier. The data directory must be open.
func New(o Options) *Notifier { return &Notifier{options: o, dir: o.Dir, notes: o.Notes} }

// noticeTimeout limits how long sending the notice may delay the exit.
const noticeTimeout = 300 * time.Millisecond

// lossNoticeTimeout limits how long a replica tries to notify at least one other member of lost
// writes. The delay is worthwhile, because the cluster keeps answering ALLOW until it is notified.
const lossNoticeTimeout = 5 * time.Second

// Announce tells the other members why this replica is stopping, within noticeTimeout or
// lossNoticeTimeout. It avoids disk reads, which may hang, so the caller passes the members that
// were loaded at startup.
func (n *Notifier) Announce(err error, members []raft.Server) {
	// A replica that isn't a member yet sends no notice, because it has acknowledged no writes.
	if n.dir.Binding().State != datadir.StateMember {
		return
	}
	// Send no notice if this replica is removed or a clone, and so isn't a member, or if the
	// problem is another replica's outdated version.
	if nodeerr.IsAny(err, membership.ErrRemoved, bootstrap.ErrOutdatedPeer) {
		return
	}
	note := n.stopNote(err)

	// Dialing requires the mux's identity, which isn't set yet if startup failed early.
	if mux := n.options.Mux; mux != nil {
		if err := mux.SetIdentity(n.dir.Binding().ClusterID, n.dir.NodeID()); err != nil {
			return
		}
	}

	if peerstate.IsLoss(note.GetStop()) {
		n.announceLoss(note, members)
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), noticeTimeout)
	defer cancel()
	_ = async.Wait(ctx, func() error { return n.send(ctx, note, members) }) // best effort
}

// stopNote builds the stop notice for a fatal error.
func (n *Notifier) stopNote(err error) *peerv1.StoppedMember {
	var note *peerv1.StoppedMember
	switch stop, hasCommands := errors.AsType[*Error](err); {
	case hasCommands:
		note = stop.note
	case errors.Is(err, datadir.ErrDamaged):
		// A damaged directory neither recovers nor can be merged, so the replica is only replaced.
		note = n.replaceError(err).note
	default:
		// Give no recovery commands for other failures, such as a full or hung disk, which may be
		// resolved by the next restart.
		note = &peerv1.StoppedMember{Stop: &consentv1.MemberStop{Error: err.Error()}}
	}

	note.NodeId = n.dir.NodeID()
	note.Stop.Time = timestamppb.New(n.options.Now())
	note.Start = n.dir.Start()
	note.Rules = uint32(n.options.Rules)
	note.Version = n.options.Version
	return note
}

// announceLoss resends a stop notice until one member accepts it. That member propagates it to the
// rest.
func (n *Notifier) announceLoss(note *peerv1.StoppedMember, members []raft.Server) {
	ctx, cancel := context.WithTimeout(context.Background(), lossNoticeTimeout)
	defer cancel()

	for {
		attempt, cancelAttempt := context.WithTimeout(ctx, bootstrap.DiscoveryTimeout)
		err := async.Wait(ctx, func() error { return n.send(attempt, note, members) })
		cancelAttempt()
		if err == nil || ctxsleep.For(ctx, election.MaxBackoff) != nil {
			return
		}
	}
}

// send sends a stop notice to all other members. It returns an error if none accepted it and a
// retry may help.
func (n *Notifier) send(
	ctx context.Context, note *peerv1.StoppedMember, members []raft.Server,
) error {
	notice := &peerv1.ChangeMembershipRequest{
		Change:  peerv1.MembershipChange_MEMBERSHIP_CHANGE_STOPPED,
		NodeId:  n.dir.NodeID(),
		Stopped: note,
	}
	answers := async.Map(n.notes.Peers(members), func(peer raftconf.Peer) error {
		return n.options.Peers.ChangeMembership(ctx, peer, notice)
	})
	if slices.Contains(answers, nil) {
		return nil
	}

	// Don't retry for ErrUnknownMember, which means that this replica was removed.
	return errors.Join(slices.DeleteFunc(answers, func(err error) bool {
		return errors.Is(err, consent.ErrUnknownMember)
	})...)
}

// Receive records another member's stop notice. members and log are the local configuration and
// Raft log.
func (n *Notifier) Receive(
	notice *peerv1.StoppedMember, members []raft.Server, log *raftlog.Store,
) error {
	id := notice.GetNodeId()
	stop := notice.GetStop()
	listed, _ := raftconf.Split(members, id)

	// Reject empty notices, which would erase the stored one, and notices from non-members, which
	// must not be able to block this cluster's checks.
	if stop == nil || listed.ID == "" {
		return fmt.Errorf("%w: %s", consent.ErrUnknownMember, id)
	}
	if n.notes.IsRetired(notice) {
		return fmt.Errorf("%w: the data directory of %s is obsolete: its missing writes were "+
			"already restored or discarded",
			consent.ErrUnknownMember, id)
	}
	n.options.Logger.Error("another replica has stopped", "replica", id, "error",
		peerstate.DescribeStop(stop))

	// A restarted replica resends its notice. Keep the stored one: a restore may have resolved it
	// without this replica knowing yet, and a notice with a newer timestamp could override that.
	if n.notes.StopOf(id).GetHasLastCopy() {
		return nil
	}

	// For lost writes, find when the two logs diverged, to show the operator. If only the records
	// diverged, the logs are identical, so the time has to come from the sender.
	if peerstate.IsLoss(stop) && stop.GetMissingSince() == nil {
		stop = proto.CloneOf(stop)
		stop.MissingSince = lastCommonTime(log, notice)
	}

	n.notes.NoteStop(notice, stop)
	return nil
}

// lastCommonTime returns the timestamp of the last entry before the local log and a stopped
// replica's log diverge, or nil if that entry is no longer in the local log. A local entry counts
// as divergent if it has a higher term than the stopped replica, or is newer than its last write.
func lastCommonTime(log *raftlog.Store, stopped *peerv1.StoppedMember) *timestamppb.Timestamp {
	first, last := log.Bounds()
	entries := int(last - first + 1)

	// The binary search moves right after each shared entry, so the last one it visits is the
	// newest.
	var common *timestamppb.Timestamp
	sort.Search(entries, func(i int) (isLater bool) {
		var entry raft.Log
		err := log.GetLog(first+uint64(i), &entry)
		if entry.Term > stopped.GetTerm() || entry.AppendedAt.UnixMicro() > stopped.GetWrittenUs() {
			return true
		}

		// If this entry has no timestamp, the result is nil unless a newer shared entry has one.
		common = nil
		if err == nil && !entry.AppendedAt.IsZero() {
			common = timestamppb.New(entry.AppendedAt)
		}
		return false
	})
	return common
}
