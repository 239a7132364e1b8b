package cluster

import (
	"cmp"
	"fmt"
	"path/filepath"
	"regexp"
	"slices"

	"github.com/consentd/consentd/cluster/internal/datadir"
	"github.com/consentd/consentd/cluster/internal/membership/health"
	"github.com/consentd/consentd/cluster/internal/membership/peerstate"
	"github.com/consentd/consentd/cluster/internal/raftconf"
	"github.com/consentd/consentd/cluster/repair"
	peerv1 "github.com/consentd/consentd/proto/peer/v1"
)

// forceNewAdvice is the recovery advice in the status after a loss of quorum. It is zero while the
// cluster has a quorum.
type forceNewAdvice struct {
	survivor string // the id of the voter to run force-new on
	// text is the advice. It continues a sentence that begins with that voter's id.
	text string

	// isRequired is true if so many voters have stopped permanently that only force-new can restore
	// a quorum.
	isRequired bool
}

// adviseForceNew recommends a replica to run force-new on if the quorum is lost: the reachable
// voter with the newest log. It assumes that permanently stopped voters can't rejoin, because they
// and the recommended replica may each hold opt-outs that the other lacks.
func (n *Node) adviseForceNew(h *health.Cluster) forceNewAdvice {
	var answering, silent, stoppedForGood []health.Member
	for _, m := range h.Voters() {
		switch {
		case m.Report != nil:
			answering = append(answering, m)
		case peerstate.NeedsReplacement(n.notes.StopOf(m.ID)):
			stoppedForGood = append(stoppedForGood, m)
		default:
			silent = append(silent, m)
		}
	}

	majority := raftconf.QuorumSize(len(h.Voters()))
	if len(answering) == 0 || len(answering) >= majority {
		return forceNewAdvice{}
	}

	// Compare logs, not applied indexes, which lag after a crash until a leader is elected.
	survivor := slices.MaxFunc(answering, func(a, b health.Member) int {
		return compareLogs(a.Report, b.Report)
	})

	flags := "--data-dir DIR --pseudonym-key-file FILE"
	if survivor.ID == n.dir.NodeID() {
		flags = n.offlineFlags()
	}

	const newest = "has the newest log of the reachable voters, but no quorum without"
	steps := fmt.Sprintf("stop %s, run 'consentd cluster force-new %s' on its machine, and start "+
		"it again. Then replace each other replica, and never start it with its old data. %s",
		survivor.ID, flags, repair.MergeFirst(repair.Merge(repair.AnyDirectory)))

	switch {
	case len(answering)+len(silent) < majority:
		// There would be no quorum even if all unreachable voters returned.
		return forceNewAdvice{
			survivor:   survivor.ID,
			isRequired: true,
			text: fmt.Sprintf("%s %s. First %s", newest, health.JoinIDs(stoppedForGood, " and "),
				steps),
		}
	case h.Leader == "":
		return forceNewAdvice{
			survivor: survivor.ID,
			text: fmt.Sprintf("%s %s. Restore the quorum if you can. Only if their data is "+
				"permanently lost, %s", newest, health.JoinIDs(silent, " or "), steps),
		}
	default:
		// A leader exists, so there is a quorum, even though this replica can't reach it.
		return forceNewAdvice{}
	}
}

// offlineFlags returns the CLI flags for accessing a stopped replica's data. It omits the key file
// if it is the default.
func offlineFlags(dataDir, keyPath string) string {
	flags := "--data-dir " + pathArgument(dataDir)
	if keyPath == "" || keyPath == filepath.Join(dataDir, datadir.KeyFile) {
		return flags
	}
	return flags + " --pseudonym-key-file " + pathArgument(keyPath)
}

// offlineFlags returns the CLI flags for accessing this replica's data while it is stopped.
func (n *Node) offlineFlags() string {
	return offlineFlags(n.options.DataDir, n.options.PseudonymKeyFile)
}

// shellSpecial matches the characters that a shell might interpret.
var shellSpecial = regexp.MustCompile(`[^\pL\pN_./:@+-]`)

// pathArgument formats a path for a command in a message. It uses backslashes, because messages
// put the whole command in quotes.
func pathArgument(path string) string {
	return shellSpecial.ReplaceAllString(filepath.ToSlash(absolutePath(path)), `\$0`)
}

// absolutePath returns the absolute form of path, or path itself on error.
func absolutePath(path string) string {
	absolute, _ := filepath.Abs(path) // empty after an error
	return cmp.Or(absolute, path)
}

// compareLogs orders two replicas' logs by Raft's "more up-to-date" rule.
func compareLogs(a, b *peerv1.ReportResponse) int {
	return cmp.Or(cmp.Compare(a.GetLastTerm(), b.GetLastTerm()),
		cmp.Compare(a.GetLastIndex(), b.GetLastIndex()))
}
