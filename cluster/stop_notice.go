package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"path/filepath"
	"slices"
	"sort"
	"strings"
	"time"

	"github.com/consentd/consentd/cluster/internal/raftfix"
	"github.com/consentd/consentd/consent"
	"github.com/consentd/consentd/internal/pause"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// A replica that stops by itself tells the others why, before its process ends. Otherwise only its
// own log would have the reason, and a replica with the last copy of acknowledged writes would look
// like any dead one. The others remember the reason (memberNotes), show it in the cluster's status,
// and don't remove such a replica until a backup of its data was restored.

// stopNoticeTimeout limits how long the others may delay the end of a process.
const stopNoticeTimeout = 300 * time.Millisecond

// lossNoticeTimeout limits how long a replica tries to tell at least one other member that writes
// are lost. The cluster goes on answering ALLOW without that notice, so it is worth a wait.
const lossNoticeTimeout = 5 * time.Second

// stopError is the error of a replica that stops and knows the commands that fix it.
type stopError struct {
	cause error
	note  *peerv1.StoppedMember
}

func (e *stopError) Error() string { return describeStop(e.note.GetStop()) }

func (e *stopError) Unwrap() error { return e.cause }

// describeStop returns the cause of a stop and the remedy.
func describeStop(s *consentv1.MemberStop) string {
	text := s.GetError()
	if s.GetHasLastCopy() {
		text += ". This replica may have the last copy of acknowledged writes, withdrawals too"
		if since := s.GetMissingSince(); since != nil {
			text += ", since " + since.AsTime().Format(time.RFC3339)
		}
	}
	if commands := s.GetCommands(); len(commands) > 0 {
		text += ". Run '" + strings.Join(commands, "', then '") + "' on its machine, and start it " +
			"with an empty data directory and the same pseudonym key"
		if s.GetHasLastCopy() {
			text += ". Don't repeat the restore later: it would undo consents given since"
		}
		text += ". If nobody leads, first do what 'consentd cluster status' says about that"
	}
	return text
}

// needsReplacement reports whether a member has stopped for good: it can only return with an empty
// data directory. The last of its commands removes it.
func needsReplacement(s *consentv1.MemberStop) bool { return len(s.GetCommands()) > 0 }

// withoutRemoval returns the commands of a stop that save its data.
func withoutRemoval(commands []string) []string { return commands[:max(0, len(commands)-1)] }

// replaceError returns the error of a replica that has to be replaced, after the given commands.
func (n *Node) replaceError(cause error, commands ...string) *stopError {
	return &stopError{cause, &peerv1.StoppedMember{Stop: &consentv1.MemberStop{
		Error: cause.Error(), Commands: append(commands, n.command("remove "+n.dir.nodeID)),
	}}}
}

// lostError returns the error of a replica with acknowledged writes that the leader's log lacks.
func (n *Node) lostError(cause error) *stopError {
	return n.lastCopyError(cause, "consentd cluster backup lost.backup "+n.dataDirFlag(),
		n.command("restore lost.backup --replace"))
}

// differsError returns the error of a replica with other records than most voters.
func (n *Node) differsError(cause error) *stopError {
	return n.lastCopyError(cause, n.command("backup now.backup"),
		"consentd cluster backup other.backup "+n.dataDirFlag(),
		n.command("restore other.backup --replace"), n.command("restore now.backup --replace"))
}

// lastCopyError returns the error of a replica that may have the last copy of acknowledged writes.
func (n *Node) lastCopyError(cause error, commands ...string) *stopError {
	e := n.replaceError(cause, commands...)
	e.note.Stop.HasLastCopy = true
	return e
}

// lastCopyFile marks a data directory that may have the last copy of acknowledged writes, or that
// is itself a copy. It contains the error. Start refuses the directory: the newest entry may not be
// known as applied after a restart, and then the leader's would replace it.
const lastCopyFile = "DIFFERS"

// positionLine follows the error of a last copy in lastCopyFile, for the notices of later starts.
// Version 0.4.0 doesn't write it, and skips it.
const positionLine = "\napplied up to entry %d of term %d, written at %d\n"

// stopWithLastCopy ends this replica for good.
func (n *Node) stopWithLastCopy(e *stopError) {
	before, _ := n.logs.Applied() // the ledger knows nearly the same index
	e.note.Applied = max(n.store.Applied(), before)
	var entry raft.Log
	if n.logs.GetLog(e.note.GetApplied(), &entry) == nil {
		e.note.Term, e.note.WrittenUs = entry.Term, entry.AppendedAt.UnixMicro()
	}

	position := fmt.Sprintf(positionLine, e.note.GetApplied(), e.note.GetTerm(), e.note.GetWrittenUs())
	n.failStop.report(errors.Join(e, n.dir.write(lastCopyFile, e.Error()+position)))
}

// refuseForGood records an error that all later starts return too, and returns it.
func (n *Node) refuseForGood(err error) error {
	return errors.Join(err, n.dir.write(lastCopyFile, err.Error()))
}

// checkLastCopy returns ErrDataDir if this replica has stopped for good.
func (n *Node) checkLastCopy() error {
	text, err := n.dir.read(lastCopyFile)
	if text == "" {
		return dataDirError(err)
	}
	reason, _, _ := strings.Cut(text, ". ") // the commands follow
	if why, found := strings.CutPrefix(text, ErrRemoved.Error()); found {
		return fmt.Errorf("%w%s", ErrRemoved, why)
	}
	if why, found := strings.CutPrefix(reason, errOldCopy.Error()); found {
		return n.replaceError(fmt.Errorf("%w%s", errOldCopy, why))
	}
	cause := fmt.Errorf("%w: %s", ErrDataDir, reason)
	stop := n.differsError(cause)
	if strings.HasPrefix(reason, raftfix.ErrCommittedLost.Error()) {
		stop = n.lostError(cause)
	}
	if at := strings.LastIndex(text, "\napplied"); at >= 0 {
		note := stop.note
		_, _ = fmt.Sscanf(text[at:], positionLine, &note.Applied, &note.Term, &note.WrittenUs) // or 0
	}
	return stop
}

// command returns a command of 'consentd cluster' that works on the machine of this replica while
// the replica is stopped.
func (n *Node) command(arguments string) string {
	host, _, _ := net.SplitHostPort(string(n.address())) // an empty host fits none
	others := slices.DeleteFunc(slices.Clone(n.options.Join), func(address string) bool {
		other, port, err := net.SplitHostPort(address)
		return err == nil && other == host &&
			slices.ContainsFunc(n.options.Listen, func(own string) bool {
				return strings.HasSuffix(own, ":"+port)
			})
	})
	text := "consentd cluster " + arguments
	if len(others) > 0 {
		text += " --addr " + strings.Join(others, ",")
	}
	return text
}

// dataDirFlag returns the flag of commands that read this replica's data while it is stopped.
func (n *Node) dataDirFlag() string {
	dir, _ := filepath.Abs(n.options.DataDir) // empty after an error
	return "--data-dir " + cmp.Or(dir, n.options.DataDir)
}

// announceStop tells the other members why this replica stops, within stopNoticeTimeout or
// lossNoticeTimeout. It reads no disk, because that may hang.
func (n *Node) announceStop(err error) {
	if n.dir == nil || n.dir.binding().state != stateMember || isAny(err, ErrRemoved, ErrOutdatedPeer) {
		return
	}
	note := &peerv1.StoppedMember{Stop: &consentv1.MemberStop{Error: err.Error()}}
	if known, ok := errors.AsType[*stopError](err); ok {
		note = known.note
	} else if errors.Is(err, errDamaged) {
		note = n.replaceError(err).note
	}
	note.NodeId, note.Stop.Time = n.dir.nodeID, timestamppb.New(n.now())
	note.Start = n.dir.start()
	note.Rules, note.Version = uint32(n.options.tuning.rules.Newest), n.options.Version
	if n.options.Wire != nil && n.options.Wire.SetIdentity(
		n.dir.binding().clusterID, n.dir.nodeID) != nil {
		return
	}

	if isLoss(note.GetStop()) {
		n.announceLoss(note)
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), stopNoticeTimeout)
	defer cancel()
	_ = waitUntil(ctx, func() error { return n.sendStopNotice(ctx, note) }) // others may be dead
}

// announceLoss repeats a stop notice until one member has it. The others learn it from that one.
func (n *Node) announceLoss(note *peerv1.StoppedMember) {
	ctx, cancel := context.WithTimeout(context.Background(), lossNoticeTimeout)
	defer cancel()
	for {
		attempt, end := context.WithTimeout(ctx, discoveryTimeout)
		err := waitUntil(ctx, func() error { return n.sendStopNotice(attempt, note) })
		end()
		if err == nil || pause.For(ctx, maxBackoff) != nil {
			return
		}
	}
}

// sendStopNotice sends a note to all other members. It returns an error if none has taken it, unless
// none ever will.
func (n *Node) sendStopNotice(ctx context.Context, note *peerv1.StoppedMember) error {
	notice := &peerv1.ChangeMembershipRequest{
		Change: peerv1.MembershipChange_MEMBERSHIP_CHANGE_STOPPED, NodeId: n.dir.nodeID, Stopped: note,
	}
	answers := askAll(n.notes.peers(*n.lastMembers.Load()), func(peer Peer) error {
		return n.peers.ChangeMembership(ctx, peer, notice)
	})
	if slices.Contains(answers, nil) {
		return nil
	}

	// A member that has removed this replica refuses each notice.
	return errors.Join(slices.DeleteFunc(answers, func(err error) bool {
		return errors.Is(err, consent.ErrUnknownMember)
	})...)
}

// noteStop remembers why another member has stopped.
func (n *Node) noteStop(s *peerv1.StoppedMember) error {
	id := s.GetNodeId()
	if listed, _ := splitMembers(n.servers(), id); s.GetStop() == nil || listed.ID == "" {
		return fmt.Errorf("%w: %s", consent.ErrUnknownMember, id)
	}
	if n.notes.isRetired(s) {
		return fmt.Errorf("%w: the writes of this data directory of %s were restored or given up",
			consent.ErrUnknownMember, id)
	}
	n.log.Error("another replica has stopped", "replica", id, "error", describeStop(s.GetStop()))

	// A service manager may start the replica again. The first reason stays, and so does the time of
	// its note: a newer note would replace one about a restore that this replica hasn't seen yet.
	if n.notes.stopOf(id).GetHasLastCopy() {
		return nil
	}

	if s.GetStop().GetHasLastCopy() && s.GetStop().GetMissingSince() == nil {
		s = proto.CloneOf(s)
		s.Stop.MissingSince = n.lastCommonTime(s)
	}
	n.notes.update(id, func(note *peerv1.StoppedMember) {
		note.Rules, note.Version = s.GetRules(), s.GetVersion()
		note.Stop, note.Applied = s.GetStop(), max(s.GetApplied(), note.GetApplied())
		note.Start = s.GetStart()
	})
	return nil
}

// lastCommonTime returns the time of the newest entry that this replica's log has in common with
// that of a stopped one, or nil if the log doesn't reach back to it. All other entries here are
// from a later term, or were written after the last write of the stopped replica.
func (n *Node) lastCommonTime(with *peerv1.StoppedMember) *timestamppb.Timestamp {
	first, last := n.logs.Bounds()
	var common *timestamppb.Timestamp                 // of the newest entry that the search has found in common
	sort.Search(int(last-first+1), func(i int) bool { //nolint:gosec // it fits in memory
		var entry raft.Log
		err := n.logs.GetLog(first+uint64(i), &entry) //nolint:gosec // at least 0
		if entry.Term > with.GetTerm() || entry.AppendedAt.UnixMicro() > with.GetWrittenUs() {
			return true
		}
		if common = nil; err == nil && !entry.AppendedAt.IsZero() {
			common = timestamppb.New(entry.AppendedAt)
		}
		return false
	})
	return common
}
