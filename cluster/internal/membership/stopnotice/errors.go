package stopnotice

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"time"

	"github.com/consentd/consentd/cluster/internal/datadir"
	"github.com/consentd/consentd/cluster/internal/membership"
	"github.com/consentd/consentd/cluster/internal/membership/clonecheck"
	"github.com/consentd/consentd/cluster/internal/membership/peerstate"
	"github.com/consentd/consentd/cluster/internal/raftlog"
	"github.com/consentd/consentd/cluster/repair"
	consentv1 "github.com/consentd/consentd/proto/consent/v1"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
	"github.com/hashicorp/raft"
	"google.golang.org/protobuf/types/known/timestamppb"
)

// Error is a fatal error that includes the recovery commands.
type Error struct {
	cause error
	note  *peerv1.StoppedMember
}

func (e *Error) Error() string { return peerstate.DescribeStop(e.note.GetStop()) }

func (e *Error) Unwrap() error { return e.cause }

// replaceError returns an Error that tells the operator to run the given commands and then remove
// this replica from the cluster.
func (n *Notifier) replaceError(cause error, commands ...string) *Error {
	return &Error{cause, &peerv1.StoppedMember{Stop: &consentv1.MemberStop{
		Error:    cause.Error(),
		Commands: append(commands, n.removeCommand()),
	}}}
}

// LastCopy returns the fatal error for a replica that may hold the only copy of acknowledged
// writes, because the leader's log lacks them, or because the records have diverged. since is when
// the records last matched, or zero if unknown.
func (n *Notifier) LastCopy(cause error, since time.Time) *Error {
	stop := n.replaceError(cause, n.MergeCommand())
	stop.note.Stop.HasLastCopy = true
	if !since.IsZero() {
		stop.note.Stop.MissingSince = timestamppb.New(since)
	}
	return stop
}

// positionLine follows the error text in datadir.LastCopyFile, so that later starts can include the
// log position in their notices. Version 0.4.0 neither writes nor reads it.
const positionLine = "\napplied up to entry %d of term %d, written at %d\n"

// RefuseCopy adds recovery advice to the error for a cloned (membership.ErrRemoved) or rolled-back
// (clonecheck.ErrOldCopy) data directory. It persists the error, so that later starts fail too.
func (n *Notifier) RefuseCopy(cause error) error {
	err := n.copyError(cause)
	return errors.Join(err, n.dir.Write(datadir.LastCopyFile, err.Error()))
}

// copyError adds recovery advice to the cause of RefuseCopy.
func (n *Notifier) copyError(cause error) error {
	if !errors.Is(cause, membership.ErrRemoved) {
		return n.replaceError(cause, n.MergeCommand())
	}
	return fmt.Errorf("%w. To use this copy as a test server, run 'consentd cluster backup "+
		"FILE %s', start with an empty data directory and without --join and "+
		"--bootstrap-expect, and restore FILE. If this is the original replica, stop its clone. %s",
		cause, n.options.OfflineFlags, repair.MergeFirst(n.MergeCommand(), n.removeCommand()))
}

// MarkLastCopy marks the data directory as possibly holding the only copy of some writes. It saves
// the fatal error stop, so that later starts fail too, and returns it. It adds the last applied log
// position to the notice for the other members, so that they can tell whether a restored backup is
// complete. applied is the store's applied index.
func (n *Notifier) MarkLastCopy(stop *Error, log *raftlog.Store, applied uint64) error {
	note := stop.note
	appliedByLog, _ := log.Applied() // on error, fall back to the store's applied index
	note.Applied = max(applied, appliedByLog)
	var entry raft.Log
	if log.GetLog(note.GetApplied(), &entry) == nil {
		note.Term = entry.Term
		note.WrittenUs = entry.AppendedAt.UnixMicro()
	}

	position := fmt.Sprintf(positionLine, note.GetApplied(), note.GetTerm(), note.GetWrittenUs())
	return errors.Join(stop, n.dir.Write(datadir.LastCopyFile, stop.Error()+position))
}

// CheckLastCopy returns datadir.ErrUnusable or membership.ErrRemoved if this replica has stopped
// permanently. It rebuilds the error from the text of datadir.LastCopyFile, with commands that fit
// the current options.
//
// That file marks a data directory that failed the clone check, or may hold the only copy of
// acknowledged writes. Starting Raft on it isn't safe: after a restart, the last entry may look
// unapplied, and the leader could overwrite it.
func (n *Notifier) CheckLastCopy() error {
	text, err := n.dir.Read(datadir.LastCopyFile)
	if text == "" {
		return datadir.Explain(err)
	}
	reason, _, _ := strings.Cut(text, ". ") // strip the recovery commands

	for _, refusal := range []error{membership.ErrRemoved, clonecheck.ErrOldCopy} {
		if why, isCopy := strings.CutPrefix(reason, refusal.Error()); isCopy {
			return n.copyError(fmt.Errorf("%w%s", refusal, why))
		}
	}

	// Any other message was written by MarkLastCopy, after lost writes or divergence.
	stop := n.LastCopy(fmt.Errorf("%w: %s", datadir.ErrUnusable, reason), time.Time{})

	// If the file contains no valid log position, leave the fields at 0, meaning unknown.
	if i := strings.LastIndex(text, "\napplied"); i >= 0 {
		note := stop.note
		_, _ = fmt.Sscanf(text[i:], positionLine, &note.Applied, &note.Term, &note.WrittenUs)
	}
	return stop
}

// MergeCommand returns the command that merges this replica's data into the running cluster.
func (n *Notifier) MergeCommand() string {
	return n.addressed(repair.Merge(n.options.OfflineFlags))
}

func (n *Notifier) removeCommand() string {
	return n.addressed("consentd cluster remove " + n.dir.NodeID())
}

// addressed adds --addr with the other replicas' addresses to a command, because this replica will
// be stopped when the command runs.
func (n *Notifier) addressed(command string) string {
	others := slices.DeleteFunc(slices.Clone(n.options.Join), n.isOwnAPIAddress)
	if len(others) == 0 {
		return command
	}
	return command + " --addr " + strings.Join(others, ",")
}

// isOwnAPIAddress reports whether address matches this replica's advertised host and one of its API
// ports.
func (n *Notifier) isOwnAPIAddress(address string) bool {
	ownHost, _, _ := net.SplitHostPort(string(n.options.Address)) // empty after an error
	host, port, err := net.SplitHostPort(address)
	if err != nil || host != ownHost {
		return false
	}
	return slices.ContainsFunc(n.options.Listen, func(listen string) bool {
		return strings.HasSuffix(listen, ":"+port)
	})
}
