package cluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"sort"
	"strings"
	"time"

	"github.com/consentd/consentd/cluster/internal/async"
	"github.com/consentd/consentd/cluster/internal/datadir"
	"github.com/consentd/consentd/cluster/internal/election"
	"github.com/consentd/consentd/cluster/internal/membership/bootstrap"
	"github.com/consentd/consentd/cluster/internal/membership/membernotes"
	"github.com/consentd/consentd/cluster/internal/nodeerr"
	"github.com/consentd/consentd/cluster/internal/raftconf"
	"github.com/consentd/consentd/cluster/internal/raftfix"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/pause"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// A replica that stops by itself tells the other members why, before its process ends. Otherwise
// only its own log would have the reason, and a replica with the last copy of acknowledged writes
// would look like any dead replica. The other members remember the reason (membernotes.Notes), show
// it in the cluster's status, and don't remove such a replica until a backup of its data was
// restored.

// stopNoticeTimeout limits how long the other members may delay the end of a process.
const stopNoticeTimeout = 300 * time.Millisecond

// lossNoticeTimeout limits how long a replica tries to tell at least one other member that writes
// are lost. The cluster goes on answering ALLOW without that notice, so it is worth a wait.
const lossNoticeTimeout = 5 * time.Second

// stopError is the error of a replica that stops and knows the commands that fix it.
type stopError struct {
	cause error
	note  *peerv1.StoppedMember
}

func (e *stopError) Error() string { return membernotes.DescribeStop(e.note.GetStop()) }

func (e *stopError) Unwrap() error { return e.cause }

// withoutRemoval returns the commands of a stop that save its data.
func withoutRemoval(commands []string) []string { return commands[:max(0, len(commands)-1)] }

// replaceError returns the error of a replica that has to be replaced, after the given commands.
func (n *Node) replaceError(cause error, commands ...string) *stopError {
	return &stopError{cause, &peerv1.StoppedMember{Stop: &consentv1.MemberStop{
		Error: cause.Error(), Commands: append(commands, n.command("remove "+n.dir.NodeID())),
	}}}
}

// lostError returns the error of a replica with acknowledged writes that the leader's log lacks.
// Its commands restore the replica's data into the cluster.
func (n *Node) lostError(cause error) *stopError {
	return n.lastCopyError(cause,
		"consentd cluster backup lost.backup "+n.offlineFlags(),
		n.command("restore lost.backup --replace"))
}

// differsError returns the error of a replica with other records than most voters. Its commands
// restore the replica's data, and then the cluster's own data again. The cluster so keeps its
// consents, and gets the blocking events of both, because a restore drops none of these.
func (n *Node) differsError(cause error) *stopError {
	return n.lastCopyError(cause,
		n.command("backup now.backup"),
		"consentd cluster backup other.backup "+n.offlineFlags(),
		n.command("restore other.backup --replace"),
		n.command("restore now.backup --replace"))
}

// lastCopyError returns the error of a replica that may have the last copy of acknowledged writes.
func (n *Node) lastCopyError(cause error, commands ...string) *stopError {
	stop := n.replaceError(cause, commands...)
	stop.note.Stop.HasLastCopy = true
	return stop
}

// The file datadir.LastCopyFile marks a data directory that may have the last copy of acknowledged
// writes, or that is itself a copy. It contains the error. Start refuses the directory: the newest
// entry may not be known as applied after a restart, and then an entry of the leader would replace
// it.

// positionLine follows the error of a last copy in datadir.LastCopyFile, for the notices of later
// starts. Version 0.4.0 doesn't write it, and skips it.
const positionLine = "\napplied up to entry %d of term %d, written at %d\n"

// stopWithLastCopy ends this replica for good. It adds the position of the last applied entry to
// the note, by which the other members tell whether a restored backup is complete.
func (n *Node) stopWithLastCopy(stop *stopError) {
	note := stop.note
	appliedByLog, _ := n.logs.Applied() // after an error, the ledger knows nearly the same index
	note.Applied = max(n.store.Applied(), appliedByLog)
	var entry raft.Log
	if n.logs.GetLog(note.GetApplied(), &entry) == nil {
		note.Term = entry.Term
		note.WrittenUs = entry.AppendedAt.UnixMicro()
	}

	position := fmt.Sprintf(positionLine, note.GetApplied(), note.GetTerm(), note.GetWrittenUs())
	writeErr := n.dir.Write(datadir.LastCopyFile, stop.Error()+position)
	n.failStop.Report(errors.Join(stop, writeErr))
}

// refuseForGood records an error that all later starts return too, and returns it.
func (n *Node) refuseForGood(err error) error {
	return errors.Join(err, n.dir.Write(datadir.LastCopyFile, err.Error()))
}

// CheckLastCopy returns ErrDataDir or ErrRemoved if this replica has stopped for good. It rebuilds
// the error from the text of datadir.LastCopyFile, with commands that fit the current options.
func (n *Node) checkLastCopy() error {
	text, err := n.dir.Read(datadir.LastCopyFile)
	if text == "" {
		return datadir.Explain(err)
	}
	reason, _, _ := strings.Cut(text, ". ") // the commands follow

	// A clone or an old copy that was refused at its start has no writes of its own.
	if why, isClone := strings.CutPrefix(text, ErrRemoved.Error()); isClone {
		return fmt.Errorf("%w%s", ErrRemoved, why)
	}
	if why, isOldCopy := strings.CutPrefix(reason, errOldCopy.Error()); isOldCopy {
		return n.replaceError(fmt.Errorf("%w%s", errOldCopy, why))
	}

	// The remaining texts are from stopWithLastCopy, which stops a replica for lost writes or for
	// different records.
	cause := fmt.Errorf("%w: %s", ErrDataDir, reason)
	var stop *stopError
	if strings.HasPrefix(reason, raftfix.ErrCommittedLost.Error()) {
		stop = n.lostError(cause)
	} else {
		stop = n.differsError(cause)
	}

	// Without a valid positionLine the figures stay 0, which means that they are unknown.
	if i := strings.LastIndex(text, "\napplied"); i >= 0 {
		note := stop.note
		_, _ = fmt.Sscanf(text[i:], positionLine, &note.Applied, &note.Term, &note.WrittenUs)
	}
	return stop
}

// command returns a command of 'consentd cluster' that works on the machine of this replica while
// the replica is stopped. So the command names the addresses of the other replicas.
func (n *Node) command(arguments string) string {
	text := "consentd cluster " + arguments
	others := slices.DeleteFunc(slices.Clone(n.options.Join), n.isOwnAPIAddress)
	if len(others) > 0 {
		text += " --addr " + strings.Join(others, ",")
	}
	return text
}

// isOwnAPIAddress reports whether an address has the host that this replica advertises, and a port
// on which its API listens.
func (n *Node) isOwnAPIAddress(address string) bool {
	ownHost, _, _ := net.SplitHostPort(string(n.address())) // empty after an error
	host, port, err := net.SplitHostPort(address)
	if err != nil || host != ownHost {
		return false
	}
	return slices.ContainsFunc(n.options.Listen, func(listen string) bool {
		return strings.HasSuffix(listen, ":"+port)
	})
}

// announceStop tells the other members why this replica stops, within stopNoticeTimeout or
// lossNoticeTimeout. It reads no disk, because that may hang.
func (n *Node) announceStop(err error) {
	// The directory is nil if New has failed to open it. A replica that isn't a member yet has
	// acknowledged nothing that the other members could miss.
	isMember := n.dir != nil && n.dir.Binding().State == datadir.StateMember
	if !isMember {
		return
	}
	// A removed replica or a clone doesn't speak for a member. A replica that refuses an outdated
	// peer has nothing wrong with it.
	if nodeerr.IsAny(err, ErrRemoved, ErrOutdatedPeer) {
		return
	}
	note := n.stopNote(err)

	// A start may fail before the mux has the identity that its connections need.
	if wire := n.options.Wire; wire != nil {
		if err := wire.SetIdentity(n.dir.Binding().ClusterID, n.dir.NodeID()); err != nil {
			return
		}
	}

	if membernotes.IsLoss(note.GetStop()) {
		n.announceLoss(note)
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), stopNoticeTimeout)
	defer cancel()
	_ = async.Wait(ctx, func() error { return n.sendStopNotice(ctx, note) }) // all may be dead
}

// stopNote returns the note that tells the other members about this replica's fatal error.
func (n *Node) stopNote(err error) *peerv1.StoppedMember {
	var note *peerv1.StoppedMember
	switch stop, hasCommands := errors.AsType[*stopError](err); {
	case hasCommands:
		note = stop.note
	case errors.Is(err, datadir.ErrDamaged):
		// A damaged directory doesn't recover, so the replica has to be replaced.
		note = n.replaceError(err).note
	default:
		// Other faults, such as a full or hanging disk, may be gone at the next start.
		note = &peerv1.StoppedMember{Stop: &consentv1.MemberStop{Error: err.Error()}}
	}

	note.NodeId = n.dir.NodeID()
	note.Stop.Time = timestamppb.New(n.now())
	note.Start = n.dir.Start()
	note.Rules = uint32(n.options.tuning.rules.Newest)
	note.Version = n.options.Version
	return note
}

// announceLoss repeats a stop notice until one member has it. That member tells the other members.
func (n *Node) announceLoss(note *peerv1.StoppedMember) {
	ctx, cancel := context.WithTimeout(context.Background(), lossNoticeTimeout)
	defer cancel()

	for {
		attempt, cancelAttempt := context.WithTimeout(ctx, bootstrap.DiscoveryTimeout)
		err := async.Wait(ctx, func() error { return n.sendStopNotice(attempt, note) })
		cancelAttempt()
		if err == nil || pause.For(ctx, election.MaxBackoff) != nil {
			return
		}
	}
}

// sendStopNotice sends a note to all other members. It returns an error if no member has taken the
// note, and another attempt may help.
func (n *Node) sendStopNotice(ctx context.Context, note *peerv1.StoppedMember) error {
	notice := &peerv1.ChangeMembershipRequest{
		Change: peerv1.MembershipChange_MEMBERSHIP_CHANGE_STOPPED, NodeId: n.dir.NodeID(),
		Stopped: note,
	}
	answers := async.Map(n.notes.Peers(*n.lastMembers.Load()), func(peer Peer) error {
		return n.peers.ChangeMembership(ctx, peer, notice)
	})
	if slices.Contains(answers, nil) {
		return nil
	}

	// A member that has removed this replica will refuse the next attempt too.
	return errors.Join(slices.DeleteFunc(answers, func(err error) bool {
		return errors.Is(err, consent.ErrUnknownMember)
	})...)
}

// noteStop remembers why another member has stopped.
func (n *Node) noteStop(notice *peerv1.StoppedMember) error {
	id := notice.GetNodeId()
	stop := notice.GetStop()
	listed, _ := raftconf.Split(n.servers(), id)

	// A notice without a stop would erase the known note. A replica that isn't a member mustn't
	// stop the checks of this cluster.
	if stop == nil || listed.ID == "" {
		return fmt.Errorf("%w: %s", consent.ErrUnknownMember, id)
	}
	if n.notes.IsRetired(notice) {
		return fmt.Errorf("%w: the writes of this data directory of %s were restored or given up",
			consent.ErrUnknownMember, id)
	}
	n.log.Error("another replica has stopped", "replica", id, "error", membernotes.DescribeStop(stop))

	// A service manager may start the replica again, which then repeats its notice. The first note
	// stays, with its time: a newer note would replace the note about a restore that this replica
	// hasn't seen yet.
	if n.notes.StopOf(id).GetHasLastCopy() {
		return nil
	}

	// The operator needs to know since when writes are missing. After a loss, this replica's log
	// may show that. A replica with different records has the same log, so only its own
	// stateChecker can know the time.
	if membernotes.IsLoss(stop) && stop.GetMissingSince() == nil {
		stop = proto.CloneOf(stop)
		stop.MissingSince = n.lastCommonTime(notice)
	}

	n.notes.NoteStop(notice, stop)
	return nil
}

// lastCommonTime returns the time of the newest entry that this replica's log has in common with
// the log of a stopped replica, or nil if the log doesn't reach back to it. All later entries here
// are from a later term, or were written after the last write of the stopped replica.
func (n *Node) lastCommonTime(stopped *peerv1.StoppedMember) *timestamppb.Timestamp {
	first, last := n.logs.Bounds()
	entries := int(last - first + 1) //nolint:gosec // it fits in memory

	// The binary search moves on to newer entries after each common entry. So the last common entry
	// that it visits is the newest.
	var common *timestamppb.Timestamp
	sort.Search(entries, func(i int) (isLater bool) {
		var entry raft.Log
		err := n.logs.GetLog(first+uint64(i), &entry) //nolint:gosec // at least 0
		if entry.Term > stopped.GetTerm() || entry.AppendedAt.UnixMicro() > stopped.GetWrittenUs() {
			return true
		}

		// An entry without a time leaves the result unknown, unless a newer common entry follows.
		common = nil
		if err == nil && !entry.AppendedAt.IsZero() {
			common = timestamppb.New(entry.AppendedAt)
		}
		return false
	})
	return common
}
